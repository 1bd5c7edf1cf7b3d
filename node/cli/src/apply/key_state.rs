//! Plans the expiry, rate limits and state of access keys, keys that belong to one bucket, and encryption keys.

use trellis_admin::{Client, ClientError, ImportedBucketKey, KeyExpiry, NewSecret, routes};
use trellis_s3api::bucket::Rate;
use trellis_store::{KeyReport, RightChange, SecretSummary};

use super::edit::Edit;
use super::keys::find_existing;
use super::plan::{CurrentState, PlanError, check_unique, rejected};
use crate::declared::{DeclaredExpiry, DeclaredKey, DeclaredRate, DeclaredState};
use crate::terminal::output::utc_time;

const ENCRYPTION_KEY_NAME_MAX_BYTES: usize = 64;

/// The state that the declarations of this module depend on.
#[derive(Debug, Clone, Default)]
pub(super) struct CurrentKeys {
    /// The access keys, without the limits that they inherit.
    reports: Vec<KeyReport>,
    encryption_keys: Vec<SecretSummary>,
}

impl CurrentKeys {
    /// Requests only what the file needs.
    pub(super) async fn read(node: &mut Client, declared: &DeclaredState) -> Result<CurrentKeys, ClientError> {
        let mut current = CurrentKeys::default();
        let has_state = |key: &DeclaredKey| key.disabled.is_some() || key.expires.is_some() || key.rate.is_some();
        if declared.key.iter().any(has_state) {
            current.reports = node.send(routes::ExportKeys).await?;
        }
        if !declared.encryption_key.is_empty() {
            current.encryption_keys = node.send(routes::ListEncryptionKeys).await?;
        }
        Ok(current)
    }
}

/// The edits that restrict a key. They directly follow its creation, and so precede all of its permissions.
pub(super) fn plan(declared: &DeclaredKey, current: &CurrentState) -> Result<Vec<Edit>, PlanError> {
    if declared.disabled == Some(false) {
        return Err(rejected(format!(
            "key {}: applying a file never enables a key; remove `disabled = false`, and run `trellis key enable`",
            declared.name
        )));
    }
    let id = find_existing(declared, &current.keys)?.map(|existing| &existing.id);
    let report = current.key_state.reports.iter().find(|report| Some(&report.key.id) == id);
    let report = report.cloned().unwrap_or_default();
    let key = id.or(declared.id.as_ref()).unwrap_or(&declared.name);
    let mut edits = Vec::new();
    if declared.disabled.is_some() && !report.disabled {
        edits.push(Edit::call(format!("~ key {key}, disabled"), routes::DisableKey { key }, &()));
    }
    let expiry = declared.expires.as_ref().map(DeclaredExpiry::unix_ms).transpose().map_err(rejected)?;
    if let Some(expires_ms) = expiry.filter(|expires_ms| *expires_ms != report.key.ends_ms) {
        let line = match expires_ms {
            None => format!("~ key {key}, never expires"),
            Some(time_ms) => format!("~ key {key}, expires {}", utc_time(time_ms)),
        };
        edits.push(Edit::call(line, routes::SetKeyExpiry { key }, &KeyExpiry { expires_ms }));
    }
    let rate = declared.rate.map(|DeclaredRate { requests, bytes }| Rate { requests, bytes });
    if let Some(rate) = rate.filter(|rate| *rate != report.key.rate) {
        let line =
            format!("~ key {key}, requests: {}, bytes: {}", format_limit(rate.requests), format_limit(rate.bytes));
        edits.push(Edit::call(line, routes::SetKeyRate { key }, &rate));
    }
    Ok(edits)
}

fn format_limit(limit: Option<u64>) -> String {
    match limit {
        None => "default".to_owned(),
        Some(0) => "unlimited".to_owned(),
        Some(count) => format!("{count}/s"),
    }
}

pub(super) fn plan_encryption_keys(declared: &DeclaredState, current: &CurrentKeys) -> Result<Vec<Edit>, PlanError> {
    let names = || declared.encryption_key.iter().map(|key| &key.name);
    check_unique("encryption key", names())?;
    let is_valid = |name: &str| {
        (1..=ENCRYPTION_KEY_NAME_MAX_BYTES).contains(&name.len())
            && name.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
    };
    if let Some(name) = names().find(|name| !is_valid(name)) {
        return Err(rejected(format!(
            "encryption key {name:?}: a name must have 1 to {ENCRYPTION_KEY_NAME_MAX_BYTES} letters, digits, `.`, `_` and `-`"
        )));
    }
    let new_names = names().filter(|name| current.encryption_keys.iter().all(|key| key.name != **name));
    let create =
        |name: String| Edit::call(format!("+ encryption key {name}"), routes::CreateEncryptionKey, &NewSecret { name });
    Ok(new_names.cloned().map(create).collect())
}

/// Moves the creation of each bucket before that of the keys that belong to it.
pub(super) fn create_buckets_first(steps: &mut [Edit], current: &CurrentState) -> Result<(), PlanError> {
    for position in 0..steps.len() {
        let Some(ImportedBucketKey { id, bucket, .. }) = steps[position].body::<routes::ImportBucketKey>() else {
            continue;
        };
        let is_transfer = |step: &Edit| {
            let permission = step.bucket_and_body::<routes::SetBucketRights<'_>>();
            permission.is_some_and(|(name, permission)| *name == bucket && permission.change == RightChange::Own)
        };
        if steps.iter().any(is_transfer) {
            return Err(rejected(format!(
                "key {id} cannot be created while bucket {bucket} changes its owner; apply the new owner first"
            )));
        }
        let is_creation = |step: &Edit| step.body::<routes::CreateBucket>().is_some_and(|new| new.name == bucket);
        match steps.iter().position(is_creation) {
            Some(creation) if creation > position => steps[position..=creation].rotate_right(1),
            None if current.buckets.iter().all(|existing| existing.name != bucket) => {
                return Err(rejected(format!(
                    "key {id} belongs to bucket {bucket}, which does not exist; add a [[bucket]] for it, or correct the name"
                )));
            }
            Some(_) | None => {}
        }
    }
    Ok(())
}
