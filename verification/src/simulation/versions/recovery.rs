//! The checks after the faults have ended: all versions are readable, also after garbage collection, and deleting them
//! releases everything that they stored.
//!
//! docs/design/versioning.md describes the rows of a versioned key, such as its *attempt log* and its *current row*.
//! The *owner* of a block is the row that refers to it.

use std::time::Duration;

use trellis_cluster::decode;
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::lock::{Bypass, LockChange};
use trellis_s3api::store::ObjectStore;
use trellis_spec::register::Cell;
use trellis_spec::row::{BlockName, BlockReference, Row};
use trellis_spec::shard::{ShardMap, shard_of_row};

use super::buckets::{Buckets, LIFECYCLE_ACTIONS, OPERATOR};
use super::requests::id_of;
use super::{Requester, Workload};
use crate::allowances::Allowance;
use crate::history::versions::{Id, Outcome};
use crate::simulation::clients::session::{ObjectPath, WaitMode};
use crate::simulation::cluster::Response;
use crate::simulation::collection::may_retain;
use crate::simulation::inspection::location::{are_rows_retained, current_map, is_unrouted};
use crate::simulation::lifecycle::{self, EXPIRING};
use crate::simulation::{Feature, World, items};
use crate::stored;

/// The time that the garbage collectors need to remove an attempt log, the parts that it owns, and their blocks.
const COLLECTION_TIME: Duration = Duration::from_secs(8);
/// The number of rounds within which all data must be reclaimed. A replica whose own row is stale checks the owner of a
/// block only in some rounds.
const RECLAIM_ROUNDS: u32 = 12;
/// The tables of annotations, current rows, attempt logs, manifests, null versions, parts and versions.
const OBJECT_TABLES: &[u8] = b"aclmopv";
/// The number of attempts of a deletion. Background repairs can make a request lose a race.
const DELETE_ATTEMPTS: usize = 3;

struct Verifier<'a> {
    operator: Requester,
    world: &'a World,
    buckets: &'a Buckets,
}

impl Workload {
    fn verifier(&self) -> Verifier<'_> {
        Verifier { operator: self.requester(OPERATOR, WaitMode::Forever), world: &self.world, buckets: &self.buckets }
    }

    /// Advances the clocks past all deadlines of garbage collection, and checks that every version is still readable.
    pub(in crate::simulation) async fn read_after_collection(&self) {
        let verifier = self.verifier();
        verifier.collect().await;
        verifier.read_all().await;
    }

    /// Checks listings, expiry and the deletion of all versions. Full redundancy must have been reported.
    pub(in crate::simulation) async fn verify_deletion(&self) {
        let verifier = self.verifier();
        verifier.compare_listings().await;
        if self.world.params.has(Feature::Lifecycle) {
            for bucket in self.buckets.all() {
                verifier.expire(bucket).await;
            }
        }

        // Restored versions must survive the collection of their sources.
        verifier.delete(50).await;
        self.read_after_collection().await;

        for bucket in self.buckets.all() {
            verifier.operator.session.abort_uploads(0, bucket).await;
        }
        let item_bucket = (self.world.params.has(Feature::K2v)).then(|| self.shared_bucket());
        for round in 1..=RECLAIM_ROUNDS {
            verifier.delete(100).await;
            verifier.collect().await;
            match verifier.leftover().await {
                None => return verifier.delete_buckets(item_bucket).await,
                Some(leftover) if round == RECLAIM_ROUNDS => verifier.fail(&format!("{leftover} after all deletions")),
                Some(_) => {}
            }
        }
    }
}

impl Verifier<'_> {
    async fn collect(&self) {
        self.world.advance_clocks();
        self.world.sim.sleep(COLLECTION_TIME).await;
    }

    fn fail(&self, problem: &str) {
        self.world.journal.fail(format!("without faults, {problem}"));
    }

    fn random_node(&self) -> usize {
        self.world.sim.below(self.world.cluster.len())
    }

    fn paths(&self, bucket: &BucketInfo) -> Vec<ObjectPath> {
        let paths = self.operator.log.paths().into_iter();
        paths.filter(|path| path.bucket.id == bucket.id).collect()
    }

    /// The versions in all buckets, by pages of `limit` entries.
    async fn versions(&self, limit: usize) -> Vec<(ObjectPath, Id)> {
        let mut versions = Vec::new();
        for bucket in self.buckets.all() {
            let paths = self.paths(bucket);
            let Some(listed) = self.operator.list_versions(self.random_node(), &paths, "", limit).await else {
                if !paths.is_empty() {
                    self.fail(&format!("the versions in {} cannot be listed", bucket.name));
                }
                continue;
            };
            for entry in listed {
                let bucket = bucket.clone();
                let key = entry.key.to_string();
                versions.push((ObjectPath { bucket, key }, id_of(&entry.version)));
            }
        }
        versions
    }

    /// Returns the first definite outcome of a request.
    async fn require(
        &self,
        operation: &str,
        path: &ObjectPath,
        attempts: usize,
        request: impl AsyncFn(usize) -> Outcome,
    ) -> Outcome {
        let mut outcome = Outcome::Failed;
        for _ in 0..attempts {
            outcome = request(self.random_node()).await;
            if !matches!(outcome, Outcome::Unknown(_) | Outcome::Failed) {
                return outcome;
            }
        }
        self.fail(&format!("{operation} of {}/{} ended with {outcome:?}", path.bucket.name, path.key));
        outcome
    }

    async fn read_all(&self) {
        let operator = &self.operator;
        for path in operator.log.paths() {
            self.require("GET", &path, 1, async |node| operator.get(node, &path, None).await).await;
        }
        for (path, id) in self.versions(1000).await {
            let get = async |node| operator.get(node, &path, Some(id)).await;
            self.require(&format!("GET of version {id:?}"), &path, 1, get).await;
        }
        for bucket in self.buckets.all() {
            if !operator.list_objects(self.random_node(), &self.paths(bucket), "", 5).await {
                self.fail(&format!("the objects in {} cannot be listed", bucket.name));
            }
        }
    }

    /// Checks that pagination neither skips nor repeats a version. All replicas are in sync, so no version from an
    /// earlier attempt of a write can still appear.
    async fn compare_listings(&self) {
        let names = |versions: Vec<(ObjectPath, Id)>| versions.into_iter().map(|(path, id)| (path.name(), id));
        let unpaginated: Vec<_> = names(self.versions(1000).await).collect();
        let paginated: Vec<_> = names(self.versions(2).await).collect();
        if unpaginated != paginated {
            self.fail(&format!("pagination changes the listing {unpaginated:?} to {paginated:?}"));
        }
    }

    /// Checks that the lifecycle rule removes all noncurrent versions that have no legal hold.
    async fn expire(&self, bucket: &BucketInfo) {
        let is_expiring = |path: &ObjectPath| path.bucket.id == bucket.id && path.key.starts_with(EXPIRING);
        let versions = async || {
            let mut versions = self.versions(1000).await;
            versions.retain(|(path, _)| is_expiring(path));
            versions
        };
        let unexpired = async || {
            let versions = versions().await;
            for pair in versions.windows(2).filter(|pair| pair[0].0.key == pair[1].0.key) {
                let (path, id) = &pair[1];
                let outcome = self.operator.get(self.random_node(), path, Some(*id)).await;
                if !matches!(&outcome, Outcome::Found(.., Some(attributes)) if attributes.lock.legal_hold) {
                    return Some(format!("a noncurrent version of {} did not expire: {outcome:?}", path.key));
                }
            }
            None
        };
        let is_done = async || unexpired().await.is_none();
        lifecycle::expire(&self.operator.session, bucket, LIFECYCLE_ACTIONS, is_done).await;
        if let Some(problem) = unexpired().await {
            self.fail(&problem);
        }
        let remaining = versions().await;
        for path in self.paths(bucket).iter().filter(|path| is_expiring(path)) {
            let mut written = self.operator.log.undeleted_versions(path).into_iter();
            if written.any(|id| !remaining.iter().any(|(other, other_id)| other.key == path.key && *other_id == id)) {
                self.world.counters.count("versions: a version expired");
                self.world.journal.record_use(Feature::Lifecycle, bucket);
            }
        }
    }

    /// Deletes this percentage of the versions. All retention periods have expired.
    async fn delete(&self, percent: u32) {
        let operator = &self.operator;
        for (path, id) in self.versions(1000).await {
            if !self.world.sim.percent(percent) {
                continue;
            }
            let delete = async |node| operator.delete(node, &path, id, Bypass::None).await;
            if self.require("DELETE", &path, DELETE_ATTEMPTS, &delete).await == Outcome::Locked {
                let release = async |node| operator.change_lock(node, &path, id, LockChange::LegalHold(false)).await;
                self.require("the removal of a legal hold", &path, DELETE_ATTEMPTS, release).await;
                self.require("DELETE", &path, DELETE_ATTEMPTS, &delete).await;
            }
        }
    }

    /// Describes something that a node still stores or counts. Parts, manifests and blocks do not name their bucket, so
    /// they are checked directly only if no other workload stores objects.
    async fn leftover(&self) -> Option<String> {
        let cluster = &self.world.cluster;
        let params = &self.world.params;
        let is_alone = !(params.workloads.ordinary
            || params.workloads.reads
            || params.has(Feature::WrongClocks)
            || params.has(Feature::Snapshots));
        let maps = self.buckets.all().into_iter();
        let maps: Vec<ShardMap> = maps.map(|bucket| current_map(self.world, bucket)).collect();
        // The workload for attributes keeps its inline objects and their annotations.
        let may_be_kept =
            |row: &[u8]| params.changes_attributes && (shard_of_row(row).is_some() || row.starts_with(b"a"));
        let is_routed = |row: &[u8]| shard_of_row(row).is_some() && !is_unrouted(&maps, row);
        let is_own = |row: &[u8]| is_alone && !may_be_kept(row) || is_routed(row);
        for node in 0..cluster.len() {
            let rows = cluster.row_store(node)?.scan(&[stored::ROWS], &[stored::ROWS + 1], usize::MAX).ok()?;
            for (storage_key, value) in rows.value {
                let row = stored::parse(&storage_key)
                    .filter(|(partition, entered, _)| !are_rows_retained(self.world, node, *partition, *entered));
                let key = row.map(|(.., key)| key).unwrap_or_default();
                let accepted = decode::<Cell<Row>>(&value).ok().and_then(|cell| cell.accepted);
                let is_object = key.first().is_some_and(|table| OBJECT_TABLES.contains(table)) && is_own(&key);
                // Rows that no shard map points to are ignored. If the move of a key range was abandoned and the
                // destination shard never learned that, the shard keeps its copies.
                let is_abandoned =
                    || (self.world.counters).allow_if(is_unrouted(&maps, &key), Allowance::AbandonedMoveLeftRows);
                if let Some(accepted) =
                    accepted.filter(|accepted| is_object && accepted.content.live().is_some() && !is_abandoned())
                {
                    return Some(format!("node {node} stores the row {} ({accepted:?})", key.escape_ascii()));
                }
            }
            let references =
                (cluster.row_store(node)?).scan(&[stored::REFERENCES], &[stored::REFERENCES + 1], usize::MAX);
            let references = references.ok()?.value.into_iter();
            let mut references = references.filter_map(|(_, value)| decode::<BlockReference>(&value).ok());
            let is_collected = |block: &BlockName| !may_retain(self.world, node, block);
            if let Some(reference) =
                references.find(|reference| is_own(&reference.owner.key) && is_collected(&reference.block))
            {
                return Some(format!("node {node} stores {reference:?}"));
            }
            let blocks = cluster.blocks(node)?.list(None, usize::MAX).await.ok()?.found;
            if let Some(block) = blocks.iter().find(|block| is_alone && is_collected(block)) {
                return Some(format!("node {node} stores the block {block}"));
            }
        }
        for bucket in self.buckets.all().into_iter().cloned() {
            let response = cluster.send(0, None, |store| async move {
                let usage = store.buckets.usage(std::slice::from_ref(&bucket)).await.remove(&bucket.id);
                Ok((usage, items::usage(&store, &bucket).await?))
            });
            let Response::Received(Ok((Some(usage), item_usage))) = response.await else {
                return Some("the usage is unavailable".to_owned());
            };
            if (usage.objects, usage.bytes) != item_usage {
                return Some(format!("the usage is {usage:?}, of which K2V items are {item_usage:?}"));
            }
        }
        None
    }

    /// Deletes the buckets. The one that has K2V items must not count as empty.
    async fn delete_buckets(&self, item_bucket: Option<BucketInfo>) {
        self.world.counters.count("versions: all rows and blocks were reclaimed");
        for bucket in self.buckets.all() {
            let session = &self.operator.session;
            let target = bucket.clone();
            let origin = session.origin(None);
            let response =
                session.send(self.random_node(), |store| async move { store.delete_bucket(&origin, &target).await });
            let has_items = item_bucket.as_ref().is_some_and(|other| other.id == bucket.id);
            let expected = if has_items { Err(StoreError::BucketNotEmpty) } else { Ok(()) };
            if let Response::Received(result) = response.await
                && result != expected
            {
                self.fail(&format!("deleting {} returned {result:?}, not {expected:?}", bucket.name));
            }
        }
    }
}
