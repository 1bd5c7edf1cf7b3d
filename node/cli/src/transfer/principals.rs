//! Removes deleted keys from a bucket policy or a trust policy.
//!
//! A policy's names are resolved when it is set. If a key was deleted since, setting the same text again would fail, or
//! would grant access to a later key with that name.

use std::collections::BTreeSet;

use trellis_admin::{BucketSummary, bucket_name};
use trellis_mirror::principals::remove;
use trellis_s3api::front::document::Kind;
use trellis_store::KeySummary;

use super::cluster::Keys;

/// The policy without the principals that no longer refer to one of `policy_keys`, and those principals. The text is
/// unchanged if there are none, and `None` if no statement remains.
pub(super) fn without_stale(
    policy: &str,
    bucket: &BucketSummary,
    policy_keys: &[String],
    keys: &Keys<'_>,
) -> (Option<String>, BTreeSet<String>) {
    // PutBucketPolicy keeps a byte order mark, with which `trellis apply` would take the text for a file name.
    let policy = policy.trim_start_matches('\u{feff}');
    let parsed = bucket_name(&bucket.name).ok().and_then(|name| Kind::Policy.parse(&name, policy).ok());
    let mut names = parsed.map(|document| document.principals).unwrap_or_default();
    names.retain(|name| {
        let has_name =
            |key: &KeySummary| key.id == *name || key.has_global_name(name) || key.has_name_in(&bucket.id, name);
        !policy_keys.iter().filter_map(|id| keys.get(id)).any(|report| has_name(&report.key))
    });
    match serde_json::from_str(policy) {
        Ok(document) if !names.is_empty() => (remove(document, &names).map(|document| document.to_string()), names),
        Ok(_) | Err(_) => (Some(policy.to_owned()), names),
    }
}
