//! The checks after the faults have ended: all versions are readable, also after garbage collection, and deleting them
//! releases everything that they stored.
//!
//! docs/design/versioning.md describes the rows of a versioned key, such as its *attempt log* and its *current row*.
//! The *owner* of a block is the row that refers to it.

use std::time::Duration;

use trellis_node::cluster::decode;
use trellis_node::storage::Blocks;
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::object::lock::{Bypass, LockChange};
use trellis_s3api::store::ObjectStore;
use trellis_spec::register::Cell;
use trellis_spec::row::Row;

use super::buckets::{self, Buckets, EXPIRING, OPERATOR};
use super::requests::id_of;
use super::{Requester, Workload};
use crate::history::versions::{Id, Outcome};
use crate::simulation::checks::redundancy;
use crate::simulation::clients::session::{ObjectPath, WaitMode};
use crate::simulation::cluster::Response;
use crate::simulation::inspection::location::{current_map, is_unrouted};
use crate::simulation::{World, shards};
use crate::stored;

/// The amount by which all clocks are advanced in each round. It is longer than all retention periods, upload
/// deadlines, clock errors and tombstone ages.
const CLOCK_STEP: Duration = Duration::from_secs(2 * 24 * 60 * 60);
/// The time that the garbage collectors need to remove an attempt log, the parts that it owns, and their blocks.
const COLLECTION_TIME: Duration = Duration::from_secs(8);
/// The number of rounds within which all data must be reclaimed. A replica whose own row is stale examines an owner
/// only in some rounds.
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

pub(super) async fn verify(workload: &Workload, buckets: &Buckets) {
    let (operator, world) = (Requester::new(OPERATOR, workload, WaitMode::Forever), &workload.world);
    let verifier = Verifier {
        operator,
        world,
        buckets,
    };
    let mut offsets = (1..).map(|steps| CLOCK_STEP * steps);
    let mut collect = async || {
        workload.log.advance_clocks(offsets.next().unwrap_or_default());
        world.sim.sleep(COLLECTION_TIME).await;
    };
    collect().await;
    verifier.read_all().await;
    redundancy::verify(world).await;
    shards::verify(world).await;
    verifier.compare_listings().await;
    verifier.expire().await;

    // Restored versions must survive the collection of their sources.
    verifier.delete(50).await;
    collect().await;
    verifier.read_all().await;

    for bucket in buckets.all() {
        verifier.operator.session.abort_uploads(0, bucket).await;
    }
    for round in 1..=RECLAIM_ROUNDS {
        verifier.delete(100).await;
        collect().await;
        match verifier.leftover().await {
            None => return verifier.delete_buckets().await,
            Some(leftover) if round == RECLAIM_ROUNDS => verifier.fail(&format!("{leftover} after all deletions")),
            Some(_) => {}
        }
    }
}

impl Verifier<'_> {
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

    /// The versions in both buckets, by pages of `limit` entries.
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
                let (bucket, key) = (bucket.clone(), entry.key.to_string());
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
        self.fail(&format!(
            "{operation} of {}/{} ended with {outcome:?}",
            path.bucket.name, path.key
        ));
        outcome
    }

    async fn read_all(&self) {
        let operator = &self.operator;
        for path in operator.log.paths() {
            self.require("GET", &path, 1, async |node| operator.get(node, &path, None).await)
                .await;
        }
        for (path, id) in self.versions(1000).await {
            let get = async |node| operator.get(node, &path, Some(id)).await;
            self.require(&format!("GET of version {id:?}"), &path, 1, get).await;
        }
        for bucket in self.buckets.all() {
            if !operator
                .list_objects(self.random_node(), &self.paths(bucket), "", 5)
                .await
            {
                self.fail(&format!("the objects in {} cannot be listed", bucket.name));
            }
        }
    }

    /// Checks that pagination neither skips nor repeats a version. All replicas are in sync, so no earlier attempt can
    /// still appear.
    async fn compare_listings(&self) {
        let names = |versions: Vec<(ObjectPath, Id)>| versions.into_iter().map(|(path, id)| (path.name(), id));
        let unpaginated: Vec<_> = names(self.versions(1000).await).collect();
        let paginated: Vec<_> = names(self.versions(2).await).collect();
        if unpaginated != paginated {
            self.fail(&format!(
                "pagination changes the listing {unpaginated:?} to {paginated:?}"
            ));
        }
    }

    /// Checks that the lifecycle rule removes all noncurrent versions that have no legal hold.
    async fn expire(&self) {
        let is_expiring = |(path, _): &(ObjectPath, Id)| path.key.starts_with(EXPIRING);
        let before = self.versions(1000).await.into_iter().filter(is_expiring).count();
        buckets::apply_lifecycle(self.world, self.world.sim.now() + COLLECTION_TIME).await;
        let after: Vec<_> = self.versions(1000).await.into_iter().filter(is_expiring).collect();
        let expired = before.saturating_sub(after.len());
        self.world
            .counters
            .add("versions: a version expired after the faults", expired);
        for pair in after.windows(2).filter(|pair| pair[0].0.name() == pair[1].0.name()) {
            let (path, id) = &pair[1];
            let outcome = self.operator.get(self.random_node(), path, Some(*id)).await;
            if !matches!(&outcome, Outcome::Found(.., Some(attributes)) if attributes.lock.legal_hold) {
                self.fail(&format!(
                    "a noncurrent version of {} did not expire: {outcome:?}",
                    path.key
                ));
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
                let release = async |node| {
                    operator
                        .change_lock(node, &path, id, LockChange::LegalHold(false))
                        .await
                };
                self.require("the removal of a legal hold", &path, DELETE_ATTEMPTS, release)
                    .await;
                self.require("DELETE", &path, DELETE_ATTEMPTS, &delete).await;
            }
        }
    }

    /// Describes something that a node still stores or counts.
    async fn leftover(&self) -> Option<String> {
        let cluster = &self.world.cluster;
        let maps = self.buckets.all().map(|bucket| current_map(self.world, bucket));
        for node in 0..cluster.len() {
            let rows = cluster
                .row_store(node)?
                .scan(&[stored::ROWS], &[stored::ROWS + 1], usize::MAX)
                .ok()?;
            for (storage_key, value) in rows.value {
                let key = stored::parse(&storage_key).map(|(.., key)| key).unwrap_or_default();
                let accepted = decode::<Cell<Row>>(&value).ok().and_then(|cell| cell.accepted);
                let is_object = key.first().is_some_and(|table| OBJECT_TABLES.contains(table));
                // The destination of an abandoned move keeps its copies if its last fence never arrived.
                if let Some(accepted) = accepted
                    .filter(|accepted| is_object && !is_unrouted(&maps, &key) && accepted.content.live().is_some())
                {
                    return Some(format!(
                        "node {node} stores the row {} ({accepted:?})",
                        key.escape_ascii()
                    ));
                }
            }
            if let Some(block) = cluster.blocks(node)?.list(None, 1).await.ok()?.found.first() {
                return Some(format!("node {node} stores the block {block}"));
            }
        }
        let buckets = self.buckets.all().map(BucketInfo::clone);
        let usage = cluster.send(0, None, |store| async move { Ok(store.usage(&buckets).await) });
        let Response::Received(Ok(usage)) = usage.await else {
            return Some("the usage is unavailable".to_owned());
        };
        let unused = usage.values().filter(|usage| (usage.objects, usage.bytes) == (0, 0));
        (unused.count() != self.buckets.all().len()).then(|| format!("the usage is {usage:?}"))
    }

    async fn delete_buckets(&self) {
        self.world
            .counters
            .count("versions: all rows and blocks were reclaimed");
        for bucket in self.buckets.all() {
            let (session, target) = (&self.operator.session, bucket.clone());
            let origin = session.origin(None);
            let response = session.send(self.random_node(), |store| async move {
                store.delete_bucket(&origin, &target).await
            });
            if let Response::Received(Err(error)) = response.await {
                self.fail(&format!("deleting the empty bucket {} failed: {error}", bucket.name));
            }
        }
    }
}
