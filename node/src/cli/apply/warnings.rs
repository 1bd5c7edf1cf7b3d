//! Warns about the policies that buckets will have once a file is applied.

use trellis_admin::{BucketDocuments, BucketReport, Client};
use trellis_s3api::front::document::Kind;
use trellis_s3api::settings::access::policy_warnings;
use trellis_s3api::settings::versioning::Versioning;
use trellis_s3api::settings::{Setting, SettingsChange};

use super::documents::bucket_with;
use super::file::WantedState;
use super::inputs::Inputs;
use super::plan::CurrentState;
use crate::cli::CliResult;
use crate::cli::bucket::warn_about_policy;

/// Covers the buckets for which the file declares a policy or versioning. The other of the two may already be set.
pub(super) async fn print(
    node: &mut Client,
    wanted: &WantedState,
    inputs: &Inputs,
    present: &CurrentState,
) -> CliResult {
    for bucket in &wanted.bucket {
        let name = &bucket.name;
        let declared = inputs
            .documents
            .get(name)
            .and_then(|declared| declared.get(&Kind::Policy));
        let mut policy = declared.and_then(Option::as_ref).map(|policy| policy.text.clone());
        let mut is_versioned = bucket.versioning == Some(true) || bucket.object_lock == Some(true);
        let exists = present.buckets.iter().any(|existing| existing.name == *name);
        if exists && (policy.is_some() || is_versioned) {
            let now: BucketReport = node.get(&format!("/v1/buckets/{name}")).await?;
            is_versioned |= now.versioning.versioning.is_some();
            if declared.is_none() && now.details.settings.iter().any(|set| set == Setting::Policy.name()) {
                let now: BucketDocuments = node.get(&format!("/v1/buckets/{name}/documents")).await?;
                policy = now.documents.policy;
            }
        }
        let versioning = Versioning::Enabled.document().filter(|_| is_versioned);
        let change = SettingsChange::from([(Setting::Policy, policy), (Setting::Versioning, versioning)]);
        let (bucket, settings) = bucket_with(name, &change)?;
        warn_about_policy(name, &policy_warnings(&bucket, &settings));
    }
    Ok(())
}
