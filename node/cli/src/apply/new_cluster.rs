//! Prepares a new cluster for the configuration in a snapshot.
//!
//! A node's first start creates a key, and the buckets of `TRELLIS_BUCKETS`. They can collide with those of the snapshot, but
//! are not later changes that a restore must preserve. No key is deleted, because its ID could never be used again.

use trellis_admin::{BucketRedundancy, BucketReport, BucketSummary, Client, ClientError, KeyRename, routes};
use trellis_s3api::access::PublicAccessBlock;
use trellis_s3api::bucket::EVERYONE;
use trellis_store::KeySummary;

use super::block;
use super::plan::CurrentState;
use crate::backup::keys::{is_empty, is_first_key, unused_name};
use crate::declared::{DeclaredKey, DeclaredState};
use crate::terminal::output::note;

/// The changes that precede those of the configuration.
#[derive(Default)]
pub(super) struct Preparation {
    /// Whether the cluster has nothing of the snapshot, apart from what a first start creates.
    pub(super) is_new_cluster: bool,
    /// The empty buckets that are deleted and created again, so that none is public while its objects are restored.
    buckets: Vec<String>,
    /// The IDs of first keys, with their new names.
    renames: Vec<(String, String)>,
}

fn declaration<'d>(declared: &'d DeclaredState, key: &KeySummary) -> Option<&'d DeclaredKey> {
    declared.key.iter().find(|other| other.id.as_ref() == Some(&key.id))
}

fn is_declared(declared: &DeclaredState, bucket: &BucketSummary) -> bool {
    declared.bucket.iter().any(|other| other.name == bucket.name)
}

impl Preparation {
    /// Plans the changes, and makes them in `current`. `declared` must not have deleted keys.
    pub(super) async fn plan(
        node: &mut Client,
        declared: &DeclaredState,
        snapshot_ms: u64,
        current: &mut CurrentState,
    ) -> Result<Preparation, ClientError> {
        let mut preparation = Preparation::default();
        if is_new_cluster(node, declared, snapshot_ms, current).await? {
            preparation.is_new_cluster = true;
            for bucket in current.buckets.extract_if(.., |bucket| is_declared(declared, bucket)) {
                current.exposure.remove(&bucket.name);
                current.blocks.remove(&bucket.name);
                current.versioning.remove(&bucket.name);
                current.documents.remove(&bucket.name);
                preparation.buckets.push(bucket.name);
            }
        }
        for index in 0..current.keys.len() {
            if let Some(name) = preparation.new_name(&current.keys[index], declared, current) {
                let key = &mut current.keys[index];
                key.name.clone_from(&name);
                preparation.renames.push((key.id.clone(), name));
            }
        }
        Ok(preparation)
    }

    /// The name that a first key needs, so that the names of the snapshot mean the keys of the snapshot.
    fn new_name(&self, key: &KeySummary, declared: &DeclaredState, current: &CurrentState) -> Option<String> {
        if !is_first_key(key) {
            return None;
        } else if let Some(declaration) = declaration(declared, key) {
            let name = declaration.name_in_cluster();
            return (self.is_new_cluster && declaration.bucket.is_none() && *name != key.name).then(|| name.clone());
        }
        let is_declared_name =
            |name: &str| (declared.key.iter()).any(|other| other.bucket.is_none() && other.name_in_cluster() == name);
        let is_in_use = (current.buckets.iter())
            .any(|bucket| bucket.owner == key.id && !is_empty(bucket) && !is_declared(declared, bucket));
        let is_taken = |name: &str| is_declared_name(name) || current.keys.iter().any(|other| other.name == name);
        (is_declared_name(&key.name) && !is_in_use).then(|| unused_name("first", is_taken))
    }

    /// Prints the changes on standard error and, unless this is a dry run, makes them.
    pub(super) async fn execute(&self, node: &mut Client, is_dry_run: bool) -> Result<(), ClientError> {
        for name in &self.buckets {
            if !is_dry_run {
                // The node rejects this if a client has stored anything meanwhile.
                node.send(routes::DeleteBucket { bucket: name }).await?;
            }
            note(format!("- bucket {name}, which is empty"));
        }
        for (id, name) in &self.renames {
            if !is_dry_run {
                node.call(routes::RenameKey { key: id }, &KeyRename { name: name.clone() }).await?;
            }
            note(format!("~ key {id}, renamed to {name}"));
        }
        Ok(())
    }
}

async fn is_new_cluster(
    node: &mut Client,
    declared: &DeclaredState,
    snapshot_ms: u64,
    current: &CurrentState,
) -> Result<bool, ClientError> {
    // Each key of a snapshot either exists in its source cluster, or is known to be deleted there.
    let mut declared_ids = declared.key.iter().filter_map(|key| key.id.as_ref());
    let is_other_cluster = declared_ids.any(|id| current.keys.iter().all(|key| key.id != *id));
    let is_new_key = |key: &KeySummary| {
        is_first_key(key) && (is_other_cluster || key.created_ms > snapshot_ms || declaration(declared, key).is_none())
    };
    let mut shared_keys = current.keys.iter().filter(|key| declaration(declared, key).is_some());
    if !shared_keys.all(is_new_key) {
        return Ok(false);
    }
    for bucket in current.buckets.iter().filter(|bucket| is_declared(declared, bucket)) {
        let has_new_owner = current.keys.iter().any(|key| key.id == bucket.owner && is_new_key(key));
        if !has_new_owner {
            return Ok(false);
        }
        let report = node.send(routes::GetBucket { bucket: &bucket.name }).await?;
        if !is_untouched(&report, block::read(node, &bucket.name).await?) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Whether a bucket is empty, and has only the settings that its creation and variables can give it.
fn is_untouched(report: &BucketReport, block: PublicAccessBlock) -> bool {
    let bucket = &report.summary;
    is_empty(bucket)
        && report.counts.is_some_and(|counts| counts.items == 0)
        && report.settings.iter().all(|name| name == "cors" || name == "public-access-block")
        && PublicAccessBlock::NEW_BUCKET.includes(block)
        && report.redundancy != BucketRedundancy::Coded
        && report.bucket_keys.is_empty()
        && bucket.aliases.is_empty()
        && bucket.rights.iter().all(|right| right.key == EVERYONE)
}
