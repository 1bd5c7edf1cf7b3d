//! Busy keys on a healthy cluster whose sites are 100 ms apart: no read, listing or tag change may fail.
//!
//! Clients at several sites overwrite one key without pause, while another deletes more than a page of versions of one
//! key and hundreds of other keys. The seed selects the bucket's versioning state, and whether the writes are
//! conditional. Writers may fail because of each other, but must not be starved by the readers.
//!
//! Use `--no-shrink` with this profile, because shrinking such a run takes many minutes.

use std::cell::Cell;
use std::ops::Bound;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{StreamExt, TryStreamExt, stream};
use trellis_cluster::Limits;
use trellis_s3api::body::Body;
use trellis_s3api::bucket::{AccessKey, BucketInfo, BucketName};
use trellis_s3api::error::StoreError;
use trellis_s3api::object::condition::{EtagSet, WriteCondition};
use trellis_s3api::object::version::VersionId;
use trellis_s3api::object::{InternalMetadataChange, ObjectKey};
use trellis_s3api::settings::versioning::Versioning;
use trellis_s3api::settings::{Setting, SettingsChange};
use trellis_s3api::store::listing::{Entry, Listed, Listing, PAGE_MAX_ENTRIES, Query, list_objects};
use trellis_s3api::store::scan::UploadBound;
use trellis_s3api::store::versions::{DeleteObject, list_versions};
use trellis_s3api::store::{GetObject, ObjectAddress, ObjectStore, Origin, PutObject};
use trellis_s3api::tags::HEADER as TAGS;
use trellis_store::ClusterStore;

use super::World;
use super::cluster::Response;
use super::config::forced::Choice;
use super::config::params::{ClockSkew, Params};
use crate::allowances::Allowance;

const ROUND_TRIP: Duration = Duration::from_millis(100);
const FLUSH_MAX: Duration = Duration::from_millis(30);
/// The key that is overwritten.
const HOT: &str = "hot";
/// The key of which all versions but the first are deleted.
const RESTORED: &str = "restored";
/// The minimum and maximum number of deleted versions of that key.
const DELETED_VERSIONS: (u64, u64) = (1_100, 1_500);
/// The number of other keys that are deleted.
const DELETED_KEYS: usize = 300;
const CONCURRENT_DELETIONS: usize = 128;

/// The bucket of a run.
struct Workload<'a> {
    world: &'a World,
    bucket: BucketInfo,
    /// Whether the clients must stop.
    is_done: Cell<bool>,
}

/// Gives the cluster the default limits, correct clocks and healthy disks.
pub(super) fn adjust(params: &mut Params) {
    params.limits = Limits::default();
    params.clocks = ClockSkew::None;
    params.flush = params.flush.min(FLUSH_MAX);
    params.replicas = u8::try_from(params.nodes.min(3)).unwrap_or(3);
}

pub(super) async fn run_workload(world: &World, seed: u64) {
    let versioning = [Versioning::Enabled, Versioning::Unversioned, Versioning::Suspended][(seed % 3) as usize];
    let name = BucketName::parse("busy").expect("the name is valid");
    let create = |store: ClusterStore| async move { store.create_bucket(&origin(), &name, None).await };
    let Some(bucket) = require(world, 0, "CreateBucket", create).await else {
        return;
    };
    let is_done = Cell::new(false);
    let workload = &Workload { world, bucket, is_done };
    let doomed = workload.fill(versioning).await;

    let cluster = &world.cluster;
    for (node, other) in (0..cluster.len()).flat_map(|node| (0..node).map(move |other| (node, other))) {
        (cluster.network()).set_distance(cluster.peer(node), cluster.peer(other), ROUND_TRIP / 2);
    }
    let is_conditional = world.sim.decide(Choice::BusyConditional, 30);
    let writers = (0..2 + world.sim.below(2)).map(|node| workload.overwrite(node % cluster.len(), is_conditional));
    let readers = (0..cluster.len()).map(|node| workload.read_until_done(node));
    let (writes, ..) = tokio::join!(join_all(writers), join_all(readers), workload.delete(doomed));
    if writes.iter().sum::<u32>() == 0 {
        world.journal.fail("the readers starved every writer".to_owned());
    }
    for node in 0..cluster.len() {
        workload.verify(node).await;
    }
}

fn origin() -> Origin {
    Origin::new(AccessKey("busy".to_owned()))
}

fn key(name: &str) -> ObjectKey {
    ObjectKey::parse(name).expect("the key is valid")
}

pub(super) fn first_page(prefix: &str) -> Query {
    Query {
        prefix: prefix.to_owned(),
        delimiter: None,
        from: UploadBound::Key(Bound::Unbounded),
        limit: PAGE_MAX_ENTRIES,
    }
}

fn names<T: Listed>(listing: Listing<T>) -> Vec<String> {
    listing.entries.iter().map(Entry::name).map(str::to_owned).collect()
}

/// Sends a request through a node, and fails the run if it does not succeed.
async fn require<T, F>(world: &World, node: usize, name: &str, request: impl FnOnce(ClusterStore) -> F) -> Option<T>
where
    T: Send + 'static,
    F: Future<Output = Result<T, StoreError>> + Send + 'static,
{
    let problem = match world.cluster.send(node, None, request).await {
        Response::Received(Ok(result)) => return Some(result),
        Response::Received(Err(error)) => format!("{error:?}"),
        Response::NotSent | Response::Crashed | Response::Abandoned => "no response".to_owned(),
    };
    (world.journal).fail(format!("{name} through node {node} failed on a healthy cluster: {problem}"));
    None
}

async fn put(
    store: ClusterStore,
    bucket: BucketInfo,
    name: String,
    body: String,
    condition: WriteCondition,
) -> Result<Option<VersionId>, StoreError> {
    let origin = origin();
    let key = key(&name);
    let body = Body::from_bytes(body.into_bytes());
    let put = PutObject { condition, ..PutObject::default() };
    let info = store.put_object(&origin, &bucket, &key, put, body).await?.info;
    Ok(VersionId::from_metadata(&info.metadata))
}

impl Workload<'_> {
    /// Writes the objects, and returns the keys and versions to delete.
    async fn fill(&self, versioning: Versioning) -> Vec<(String, Option<VersionId>)> {
        let is_versioned = versioning != Versioning::Unversioned;
        if is_versioned {
            self.set_versioning(Versioning::Enabled).await;
        }
        let add = async |name: String, body: &str| {
            let bucket = self.bucket.clone();
            let body = body.to_owned();
            let request = |store| put(store, bucket, name.clone(), body, WriteCondition::none());
            let version = require(self.world, 0, "PutObject", request).await.flatten();
            (name, version)
        };
        for name in [HOT, RESTORED] {
            add(name.to_owned(), "first").await;
        }
        let versions = self.world.sim.between(DELETED_VERSIONS.0, DELETED_VERSIONS.1) as usize;
        let name =
            |number| if number < versions && is_versioned { RESTORED.to_owned() } else { format!("old/{number:04}") };
        let mut doomed = Vec::new();
        for number in 0..versions + DELETED_KEYS {
            doomed.push(add(name(number), "later").await);
        }
        if versioning == Versioning::Suspended {
            self.set_versioning(versioning).await;
        }
        if self.world.sim.percent(50) {
            doomed.reverse();
        }
        doomed
    }

    async fn set_versioning(&self, versioning: Versioning) {
        let change = SettingsChange::from([(Setting::Versioning, versioning.document())]);
        let bucket = self.bucket.clone();
        let request = |store: ClusterStore| async move { store.change_settings(&origin(), &bucket, change).await };
        require(self.world, 0, "PutBucketVersioning", request).await;
    }

    /// Overwrites the hot key until the clients must stop, and returns the number of successful writes.
    async fn overwrite(&self, node: usize, is_conditional: bool) -> u32 {
        let mut successes = 0;
        while !self.is_done.get() {
            let condition =
                WriteCondition { if_match: is_conditional.then_some(EtagSet::Any), ..WriteCondition::none() };
            let bucket = self.bucket.clone();
            let body = self.world.journal.next_body_number().to_string();
            let request = |store| put(store, bucket, HOT.to_owned(), body, condition);
            let response = self.world.cluster.send(node, None, request).await;
            let is_written = matches!(response, Response::Received(Ok(_)));
            successes += u32::from(is_written);
            self.world.counters.count(if is_written {
                "busy keys: a write succeeded"
            } else {
                Allowance::RacingWriteFailed.counter()
            });
        }
        successes
    }

    /// Runs the mass deletion, and stops the other clients once it has finished and the run's duration has passed.
    async fn delete(&self, doomed: Vec<(String, Option<VersionId>)>) {
        let until = self.world.sim.now() + self.world.params.fault_time;
        let delete = |(name, version): (String, Option<VersionId>)| {
            let bucket = self.bucket.clone();
            let node = self.world.sim.below(self.world.cluster.len());
            let delete = DeleteObject { version, ..DeleteObject::default() };
            let request = |store: ClusterStore| async move {
                let origin = origin();
                let key = key(&name);
                store.delete_object(&origin, &bucket, &key, delete).await
            };
            require(self.world, node, "DeleteObject", request)
        };
        let deletions = stream::iter(doomed).map(delete);
        deletions.buffer_unordered(CONCURRENT_DELETIONS).count().await;
        if let Some(remaining) = until.checked_sub(self.world.sim.now()) {
            self.world.sim.sleep(remaining).await;
        }
        self.is_done.set(true);
    }

    async fn read_until_done(&self, node: usize) {
        while !self.is_done.get() {
            self.world.sim.sleep_up_to(ROUND_TRIP).await;
            match self.world.sim.below(7) {
                0 => drop(self.get(node, HOT).await),
                1 => drop(self.get(node, RESTORED).await),
                2 => drop(self.list_keys(node).await),
                3 | 4 => drop(self.list_versions(node, "").await),
                5 => drop(self.list_versions(node, RESTORED).await),
                _ => self.tag(node).await,
            }
            self.world.counters.count("busy keys: a request ran beside the writers");
        }
    }

    /// Checks that exactly the deleted objects and versions are missing.
    async fn verify(&self, node: usize) {
        let body = self.get(node, RESTORED).await;
        let keys = self.list_keys(node).await;
        let mut versions = self.list_versions(node, "").await.unwrap_or_default();
        versions.retain(|name| name != HOT);
        if body.as_deref() != Some(&b"first"[..])
            || keys.as_ref().is_none_or(|keys| *keys != [HOT, RESTORED])
            || versions != [RESTORED]
        {
            let problem = format!("node {node} returns {body:?}, the keys {keys:?} and the versions {versions:?}");
            self.world.journal.fail(format!("after the deletions, {problem}"));
        }
    }

    async fn get(&self, node: usize, name: &str) -> Option<Vec<u8>> {
        let bucket = self.bucket.clone();
        let key = key(name);
        let request = |store: ClusterStore| async move {
            let reader = store.get_object(GetObject::current(&bucket, &key)).await.result?;
            let size = reader.info().size;
            Ok(reader.read(0..size).try_collect::<Vec<_>>().await?.concat())
        };
        require(self.world, node, "GetObject", request).await
    }

    async fn list_keys(&self, node: usize) -> Option<Vec<String>> {
        let bucket = self.bucket.clone();
        let request = |store: ClusterStore| async move { list_objects(&store, &bucket, first_page("")).await };
        require(self.world, node, "ListObjects", request).await.map(names)
    }

    async fn list_versions(&self, node: usize, prefix: &str) -> Option<Vec<String>> {
        let bucket = self.bucket.clone();
        let query = first_page(prefix);
        let request = |store: ClusterStore| async move { list_versions(&store, &bucket, query).await };
        require(self.world, node, "ListObjectVersions", request).await.map(names)
    }

    async fn tag(&self, node: usize) {
        let tags = format!("number={}", self.world.journal.next_body_number());
        let bucket = self.bucket.clone();
        let change = InternalMetadataChange::from([(TAGS.to_owned(), Some(tags))]);
        let request = |store: ClusterStore| async move {
            let origin = origin();
            let key = key(HOT);
            store
                .change_internal_metadata(&origin, ObjectAddress::current(&bucket, &key), change)
                .await
                .map(|written| written.info)
        };
        require(self.world, node, "PutObjectTagging", request).await;
    }
}
