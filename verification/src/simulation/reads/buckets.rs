//! The buckets of the [workload for local reads](super), their settings and their keys.

use std::time::Duration;

use bytes::Bytes;
use md5::Md5;
use sha2::{Digest, Sha256};
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::object::Etag;
use trellis_s3api::settings::consistency::{Consistency, ContentAddressing, ReadMode};
use trellis_s3api::settings::versioning::Versioning;
use trellis_s3api::settings::{Setting, Settings, SettingsChange};
use trellis_s3api::store::ObjectStore;
use trellis_store::ClusterStore;

use super::OPERATOR;
use crate::history::Condition;
use crate::simulation::clients::session::{ObjectPath, Session, Size, WaitMode};
use crate::simulation::clients::transient::{BucketLookup, bucket_name};
use crate::simulation::{Feature, World};

const CREATE_ATTEMPTS: usize = 5;
/// How often the keys of a content-addressed bucket change. An object in such a bucket is created only once, so they
/// change more often than those of other buckets.
const ADDRESS_INTERVAL: Duration = Duration::from_millis(300);
const SETUP_TIMEOUT: Duration = Duration::from_secs(60);

/// A bucket, and the reads that it allows.
#[derive(Clone)]
pub(super) struct Bucket {
    pub(super) info: BucketInfo,
    pub(super) consistency: Consistency,
    pub(super) kind: Kind,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Unversioned,
    /// No version is deleted by its ID, so the current version of a key behaves like a register.
    Versioned,
    ContentAddressed(ContentAddressing),
}

impl Bucket {
    pub(super) fn allows_deletion(&self) -> bool {
        self.kind != Kind::ContentAddressed(ContentAddressing { allow_delete: false })
    }

    /// A key that clients currently write. Older keys are only read, so that their tombstones are purged.
    pub(super) fn current_key(&self, world: &World) -> ObjectPath {
        self.key_from_earlier_set(world, 0)
    }

    /// A key that clients wrote recently.
    pub(super) fn earlier_key(&self, world: &World) -> ObjectPath {
        self.key_from_earlier_set(world, world.sim.between(1, 3).into())
    }

    fn key_from_earlier_set(&self, world: &World, sets_ago: u128) -> ObjectPath {
        let key = match self.kind {
            Kind::Unversioned | Kind::Versioned => {
                let key_set = world.key_set().saturating_sub(sets_ago);
                format!("{key_set:04}/{:02}", world.sim.below(world.params.hot_keys))
            }
            Kind::ContentAddressed(_) => {
                let age = 4 * sets_ago + u128::from(world.sim.between(0, 3));
                let number = (world.sim.now().as_millis() / ADDRESS_INTERVAL.as_millis()).saturating_sub(age);
                let prefix = format!("{number:05}/");
                let digits = Sha256::digest(content(&prefix)).into_iter();
                digits.fold(prefix, |key, byte| format!("{key}{byte:02x}"))
            }
        };
        let bucket = self.info.clone();
        ObjectPath { bucket, key }
    }
}

/// The body whose hash a content-addressed key contains, and its ETag.
pub(super) fn addressed_body(world: &World, path: &ObjectPath) -> (Bytes, String) {
    let body = content(path.key.split_inclusive('/').next().unwrap_or_default());
    let etag = Etag::of_md5(Md5::digest(&body).into()).as_str().to_owned();
    world.journal.add_body(&etag, &body);
    (body, etag)
}

/// The body for a key prefix. Some bodies are stored inline, and others in blocks.
fn content(prefix: &str) -> Bytes {
    let is_large = prefix.ends_with("0/") || prefix.ends_with("5/");
    prefix.repeat(if is_large { 200 } else { 10 }).into()
}

/// Creates the buckets. Offline reads have a weaker guarantee, so only some of the buckets allow them.
pub(super) async fn create(world: &World) -> Vec<Bucket> {
    let session = Session::new(OPERATOR, world, WaitMode::Forever);
    let params = &world.params;
    let offline_s = params.local_reads.map_or(0, |reads| reads.offline_s);
    let allow_delete = world.sim.percent(50);
    let has_addresses = params.has(Feature::ReadModes);
    let addressed = Kind::ContentAddressed(ContentAddressing { allow_delete });
    let mut buckets = Vec::new();
    for (name, kind, offline_s, is_used) in [
        ("online", Kind::Unversioned, 0, true),
        ("offline", Kind::Unversioned, offline_s, params.has(Feature::ReadModes)),
        ("versioned", Kind::Versioned, *world.sim.pick(&[0, 0, offline_s]), params.has(Feature::Versions)),
        ("addressed", addressed, 0, has_addresses),
    ] {
        if !is_used {
            continue;
        }
        let bucket = Bucket {
            info: create_empty(&session, name, kind).await,
            consistency: (params.local_reads)
                .map_or_else(Consistency::default, |reads| consistency(reads.max_stale_s, offline_s)),
            kind,
        };
        let mut change = bucket.consistency.change(&Settings::default());
        if kind == Kind::Versioned {
            // Write one object before versioning is enabled, to cover keys that have no separate row for their current
            // version.
            let path = bucket.current_key(world);
            let node = 0;
            session.put(node, &path, Size::Small, Condition::Always).await;
            change.insert(Setting::Versioning, Versioning::Enabled.document());
        }
        configure(&session, &bucket.info, change).await;
        buckets.push(bucket);
    }
    // The staleness bounds apply once no node has older settings in its cache.
    let cache_ttl = Duration::from_millis(world.params.limits.metadata_cache_ttl_ms);
    world.sim.sleep(cache_ttl).await;
    buckets
}

pub(in crate::simulation) fn consistency(max_stale_s: u32, offline_s: u32) -> Consistency {
    Consistency { mode: ReadMode::Bounded, max_stale_s, offline_s, ..Consistency::default() }
}

async fn create_empty(session: &Session, name: &str, kind: Kind) -> BucketInfo {
    for _ in 0..CREATE_ATTEMPTS {
        let origin = session.origin(None);
        let parsed_name = bucket_name(name);
        let create = |store: ClusterStore| async move {
            match kind {
                Kind::Unversioned | Kind::Versioned => store.create_bucket(&origin, &parsed_name, None).await,
                Kind::ContentAddressed(addressing) => {
                    store.create_bucket(&origin, &parsed_name, Some(addressing)).await
                }
            }
        };
        session.send(0, create).await;
        if let Some(BucketLookup::Bucket(bucket)) = session.find_bucket(0, name).await {
            return bucket;
        }
    }
    panic!("{name} cannot be created, although no fault has been injected yet")
}

async fn configure(session: &Session, bucket: &BucketInfo, change: SettingsChange) {
    let is_done = session.change_settings(bucket, change, session.world.sim.now() + SETUP_TIMEOUT).await;
    assert!(is_done, "no fault has been injected yet");
}
