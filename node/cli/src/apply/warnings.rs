//! Warns about the policies that buckets will have once a file is applied, and about declared keys that are disabled.

use std::path::Path;

use trellis_admin::{Client, routes};
use trellis_s3api::front::document::Kind;
use trellis_s3api::settings::access::policy_warnings;
use trellis_s3api::settings::versioning::Versioning;
use trellis_s3api::settings::{Setting, SettingsChange};
use trellis_store::KeyReport;

use super::documents::bucket_with;
use super::edit::Edit;
use super::inputs::Inputs;
use super::plan::CurrentState;
use crate::CliResult;
use crate::bucket::{access, warn_about_policy};
use crate::credentials::policy::warn_about_denials;
use crate::declared::{DeclaredKey, DeclaredState};
use crate::terminal::admin::AdminArgs;
use crate::terminal::output::{note, quoted};

/// Prints the warnings that depend on the result of all steps.
pub(super) async fn print_after(admin: &AdminArgs, node: &mut Client, steps: &[Edit]) -> CliResult {
    warn_about_denials(node).await;
    for step in steps {
        if let Some((bucket, quota)) = step.bucket_and_body::<routes::SetQuota<'_>>()
            && quota.bytes.or(quota.objects).is_some()
        {
            access::warn_about_quota(admin, node, bucket).await?;
        }
    }
    Ok(())
}

/// Prints a warning for each declared key that is disabled. Applying a file never enables a key, because a scheduled run
/// would undo the response to an incident.
pub(super) async fn print_disabled_keys(admin: &AdminArgs, node: &mut Client, declared: &DeclaredState) -> CliResult {
    let keys = node.send(routes::ListKeys).await?;
    for KeyReport { key, .. } in keys.iter().filter(|report| report.disabled) {
        let is_match = |declared: &DeclaredKey| key.has_global_name(&declared.name) || key.id == declared.name;
        if declared.key.iter().any(|declared| declared.disabled.is_none() && is_match(declared)) {
            let label = if key.name.is_empty() { &key.id } else { &key.name };
            let command = format!("trellis key enable {}{}", quoted(Path::new(&key.id)), admin.options());
            note(format!("warning: key {label} is disabled, and stays so until you run `{command}`"));
        }
    }
    Ok(())
}

/// Prints the warnings for each bucket for which the file declares a policy or versioning. The warnings depend on both
/// settings, so the bucket's current value is used for a setting that the file omits.
pub(super) async fn print(
    node: &mut Client,
    declared: &DeclaredState,
    inputs: &Inputs,
    current: &CurrentState,
) -> CliResult {
    for bucket in &declared.bucket {
        let name = &bucket.name;
        let declared_policy = inputs.documents.get(name).and_then(|documents| documents.get(&Kind::Policy));
        let mut policy = declared_policy.and_then(Option::as_ref).map(|policy| policy.text.clone());
        let mut is_versioned = bucket.versioning == Some(true) || bucket.object_lock == Some(true);
        let exists = current.buckets.iter().any(|existing| existing.name == *name);
        if exists && (policy.is_some() || is_versioned) {
            let stored = node.send(routes::GetConfiguration { bucket: name }).await?;
            is_versioned |= stored.versioning.is_some();
            if declared_policy.is_none() {
                policy = stored.documents.policy;
            }
        }
        let versioning = Versioning::Enabled.document().filter(|_| is_versioned);
        let change = SettingsChange::from([(Setting::Policy, policy), (Setting::Versioning, versioning)]);
        let (bucket, settings) = bucket_with(name, &change)?;
        warn_about_policy(name, &policy_warnings(&bucket, &settings));
    }
    Ok(())
}
