//! Declares and plans the expiry, rate limits and state of access keys, keys that belong to one bucket, and encryption keys.

use std::fmt;

use serde::{Deserialize, Deserializer, de};
use serde_json::Value;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use trellis_admin::{Client, ClientError, ImportedBucketKey, KeyExpiry, NewRight, NewSecret};
use trellis_env::units::parse_size;
use trellis_s3api::bucket::{Rate, Secret};
use trellis_store::{KeyReport, RightChange, SecretSummary};

use super::file::{DeclaredKey, DeclaredState};
use super::keys::find_existing;
use super::plan::{CurrentState, Edit, PlanError, check_unique, rejected};
use crate::credentials::key::url_encode;
use crate::terminal::output::utc_time;

const ENCRYPTION_KEY_NAME_MAX_BYTES: usize = 64;

/// An expiry time in milliseconds since the Unix epoch, or `None` for never.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct DeclaredExpiry(Option<u64>);

/// The rate limits of a key, per second and node. An omitted limit has the configured default, and 0 means unlimited.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct DeclaredRate {
    requests: Option<u64>,
    #[serde(deserialize_with = "bytes")]
    bytes: Option<u64>,
}

/// A named key for SSE-KMS. The cluster generates its material.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct DeclaredEncryptionKey {
    name: String,
}

/// The state that the declarations of this module depend on.
#[derive(Debug, Clone, Default)]
pub(super) struct CurrentKeys {
    /// The access keys, without the limits that they inherit.
    reports: Vec<KeyReport>,
    encryption_keys: Vec<SecretSummary>,
}

/// One step of a plan. A key is given by its ID, or by its name if the plan creates it without a declared ID.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum KeyEdit {
    ImportForBucket { id: String, secret: Secret, name: String, bucket: String, independent: bool },
    Disable(String),
    SetExpiry(String, Option<u64>),
    SetRate(String, Rate),
    CreateEncryptionKey(String),
}

impl<'de> Deserialize<'de> for DeclaredExpiry {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let value = toml::Value::deserialize(deserializer)?;
        let text = value.as_str().map(str::to_owned);
        let text = text.or_else(|| value.as_datetime().map(ToString::to_string)).unwrap_or_default();
        if text == "never" {
            return Ok(DeclaredExpiry(None));
        }
        let time = OffsetDateTime::parse(&text, &Rfc3339).ok();
        let time_ms = time.and_then(|time| u64::try_from(time.unix_timestamp_nanos() / 1_000_000).ok());
        let expected = "expected \"never\", or a time with its zone, such as 2030-01-31T00:00:00Z";
        Ok(DeclaredExpiry(Some(time_ms.ok_or_else(|| de::Error::custom(expected))?)))
    }
}

fn bytes<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u64>, D::Error> {
    let value = toml::Value::deserialize(deserializer)?;
    let count = match value.as_str() {
        Some(text) => Some(parse_size(text).map_err(de::Error::custom)?),
        None => value.as_integer().and_then(|count| u64::try_from(count).ok()),
    };
    let expected = "expected a number of bytes, or a size in quotes, such as \"10MB\"";
    count.map(Some).ok_or_else(|| de::Error::custom(expected))
}

impl CurrentKeys {
    /// Requests only what the file needs.
    pub(super) async fn read(node: &mut Client, declared: &DeclaredState) -> Result<CurrentKeys, ClientError> {
        let mut current = CurrentKeys::default();
        let has_state = |key: &DeclaredKey| key.disabled.is_some() || key.expires.is_some() || key.rate.is_some();
        if declared.key.iter().any(has_state) {
            current.reports = node.get("/v1/export/keys").await?;
        }
        if !declared.encryption_key.is_empty() {
            current.encryption_keys = node.get("/v1/secrets").await?;
        }
        Ok(current)
    }
}

/// The edits that restrict a key. They directly follow its creation, and so precede all of its permissions.
pub(super) fn plan(declared: &DeclaredKey, current: &CurrentState) -> Result<Vec<KeyEdit>, PlanError> {
    if declared.disabled == Some(false) {
        return Err(rejected(format!(
            "key {}: applying a file never enables a key; remove `disabled = false`, and run `trellis key enable`",
            declared.name
        )));
    }
    let id = find_existing(declared, &current.keys)?.map(|existing| &existing.id);
    let report = current.key_state.reports.iter().find(|report| Some(&report.key.id) == id);
    let report = report.cloned().unwrap_or_default();
    let key = || id.or(declared.id.as_ref()).unwrap_or(&declared.name).clone();
    let expiry = declared.expires.filter(|expiry| expiry.0 != report.key.ends_ms);
    let rate = declared.rate.map(|DeclaredRate { requests, bytes }| Rate { requests, bytes });
    let edits = [
        (declared.disabled.is_some() && !report.disabled).then(|| KeyEdit::Disable(key())),
        expiry.map(|expiry| KeyEdit::SetExpiry(key(), expiry.0)),
        rate.filter(|rate| *rate != report.key.rate).map(|rate| KeyEdit::SetRate(key(), rate)),
    ];
    Ok(edits.into_iter().flatten().collect())
}

pub(super) fn plan_encryption_keys(declared: &DeclaredState, current: &CurrentKeys) -> Result<Vec<KeyEdit>, PlanError> {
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
    Ok(new_names.cloned().map(KeyEdit::CreateEncryptionKey).collect())
}

/// Moves the creation of each bucket before that of the keys that belong to it.
pub(super) fn create_buckets_first(steps: &mut [Edit], current: &CurrentState) -> Result<(), PlanError> {
    for position in 0..steps.len() {
        let Edit::Key(KeyEdit::ImportForBucket { id, bucket, .. }) = &steps[position] else {
            continue;
        };
        let is_transfer = |step: &Edit| matches!(step, Edit::ChangePermission(name, NewRight { change: RightChange::Own, .. }) if name == bucket);
        if steps.iter().any(is_transfer) {
            return Err(rejected(format!(
                "key {id} cannot be created while bucket {bucket} changes its owner; apply the new owner first"
            )));
        }
        let is_creation = |step: &Edit| matches!(step, Edit::CreateBucket(new) if new.name == *bucket);
        match steps.iter().position(is_creation) {
            Some(creation) if creation > position => steps[position..=creation].rotate_right(1),
            None if current.buckets.iter().all(|existing| existing.name != *bucket) => {
                return Err(rejected(format!(
                    "key {id} belongs to bucket {bucket}, which does not exist; add a [[bucket]] for it, or correct the name"
                )));
            }
            Some(_) | None => {}
        }
    }
    Ok(())
}

impl KeyEdit {
    pub(super) async fn execute(&self, node: &mut Client) -> Result<(), ClientError> {
        let route = |key: &str, action: &str| format!("/v1/keys/{}/{action}", url_encode(key));
        let _: Value = match self.clone() {
            KeyEdit::ImportForBucket { id, secret, name, bucket, independent } => {
                let request = ImportedBucketKey { id, secret: secret.0, name, bucket, independent };
                node.post("/v1/keys/import/bucket", &request).await?
            }
            KeyEdit::Disable(key) => node.post(&route(&key, "disable"), &()).await?,
            KeyEdit::SetExpiry(key, expires_ms) => node.post(&route(&key, "expiry"), &KeyExpiry { expires_ms }).await?,
            KeyEdit::SetRate(key, rate) => node.post(&route(&key, "rate"), &rate).await?,
            KeyEdit::CreateEncryptionKey(name) => node.post("/v1/secrets", &NewSecret { name }).await?,
        };
        Ok(())
    }
}

impl fmt::Display for KeyEdit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let limit = |limit: Option<u64>| match limit {
            None => "default".to_owned(),
            Some(0) => "unlimited".to_owned(),
            Some(count) => format!("{count}/s"),
        };
        match self {
            KeyEdit::ImportForBucket { id, name, bucket, .. } => write!(f, "+ key {bucket}/{name}, ID {id}"),
            KeyEdit::Disable(key) => write!(f, "~ key {key}, disabled"),
            KeyEdit::SetExpiry(key, None) => write!(f, "~ key {key}, never expires"),
            KeyEdit::SetExpiry(key, Some(time_ms)) => write!(f, "~ key {key}, expires {}", utc_time(*time_ms)),
            KeyEdit::SetRate(key, rate) => {
                write!(f, "~ key {key}, requests: {}, bytes: {}", limit(rate.requests), limit(rate.bytes))
            }
            KeyEdit::CreateEncryptionKey(name) => write!(f, "+ encryption key {name}"),
        }
    }
}
