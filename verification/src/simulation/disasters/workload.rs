//! The clients of a run with disasters. Any request may fail, and a read may return any earlier value of its key.
//!
//! A copy shares the blocks of its source, so a block can outlive the version that first used it.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use serde::Deserialize;
use trellis_s3api::body::Body;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::Timestamp;
use trellis_s3api::object::condition::WriteCondition;
use trellis_s3api::object::version::VersionId;
use trellis_s3api::store::multipart::{Completion, NamedPart};
use trellis_s3api::store::{CompleteUpload, CopyObject, GetObject, NewUpload, ObjectStore, PartTarget};
use trellis_store::ClusterStore;

use crate::allowances::Allowance;
use crate::simulation::config::forced::Choice;
use crate::simulation::faults::relayout::newest_layout;
use crate::simulation::lasting::keys::{Key, Kind, Write, origin, send};
use crate::simulation::lasting::workload::{create_bucket, split};
use crate::simulation::{Feature, World, shares};

/// The size of a block, and of the largest inline object.
pub(super) const BLOCK_BYTES: usize = 512;
/// An object with this many blocks lists them in a separate page.
const PAGED_BLOCKS: usize = 65;
/// The time in which the first blocks are converted to shares.
const CONVERSION_TIME: Duration = Duration::from_secs(10);
const CLIENTS: usize = 8;

/// A client's request about a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Request {
    Write,
    Read,
    /// Copies another object to the key.
    Copy,
    /// Copies another object to the key, and deletes the version that was copied.
    Rename,
    /// Deletes the key with all its versions.
    Delete,
    /// Deletes one version by its ID, or adds a delete marker.
    DeleteVersion,
}

/// The requests, each with its weight.
const REQUESTS: [(Request, usize); 6] = [
    (Request::Write, 4),
    (Request::Read, 1),
    (Request::Copy, 2),
    (Request::Rename, 2),
    (Request::Delete, 1),
    (Request::DeleteVersion, 2),
];

/// How a value is stored.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Shape {
    Inline,
    Blocks,
    Paged,
    /// One part with blocks, and an inline one.
    Multipart,
}

/// The shapes of the keys of a bucket.
const SHAPES: [Shape; 8] = [
    Shape::Inline,
    Shape::Blocks,
    Shape::Inline,
    Shape::Multipart,
    Shape::Inline,
    Shape::Blocks,
    Shape::Inline,
    Shape::Blocks,
];

pub(super) struct Workload<'a> {
    world: &'a World,
    keys: Vec<TrackedKey>,
}

struct TrackedKey {
    /// Its writes include those that were deleted since.
    key: Key,
    shape: Shape,
}

impl<'a> Workload<'a> {
    /// Creates the buckets, and writes every key.
    pub(super) async fn create(world: &'a World) -> Result<Self, String> {
        let layout = newest_layout(world).0;
        let mut keys = Vec::new();
        for kind in [Kind::Plain, Kind::Versioned, Kind::Sharded, Kind::Item] {
            let bucket = create_bucket(world, kind).await?;
            for (number, shape) in SHAPES.into_iter().enumerate() {
                let shape = match (kind, number) {
                    (Kind::Item, _) => Shape::Inline,
                    (Kind::Plain, 1) if world.sim.percent(30) => Shape::Paged,
                    _ => shape,
                };
                let key = Key::new(kind, bucket.clone(), format!("{number}-{kind:?}"));
                let mut key = TrackedKey { key, shape };
                key.write(world).await?;
                keys.push(key);
            }
            let can_spread = (layout.assignment.iter().flatten()).any(|node| !layout.assignment[0].contains(node));
            if kind == Kind::Sharded && can_spread && world.params.has(Feature::Shards) {
                split(world, &bucket).await?;
            }
            if layout.code().is_some() && world.sim.percent(80) {
                shares::set_coded(world, 0, &bucket, true).await;
            }
        }
        world.sim.sleep(CONVERSION_TIME * u32::from(layout.has_shares())).await;
        Ok(Workload { world, keys })
    }

    /// Sends one request each for about this many keys.
    pub(super) async fn run(&mut self, requests: usize) {
        let world = self.world;
        let sim = &self.world.sim;
        let selected = BTreeSet::from_iter((0..requests).map(|_| sim.below(self.keys.len())));
        let is_source = |tracked: &&TrackedKey| tracked.shape != Shape::Inline || sim.percent(20);
        let sources = Vec::from_iter(self.keys.iter().filter(is_source).map(|tracked| tracked.key.clone()));
        let requests = REQUESTS.map(|(request, weight)| vec![request; weight]).concat();
        let keys = (self.keys.iter_mut().enumerate()).filter(|(index, _)| selected.contains(index));
        let request = async |(_, key): (usize, &mut TrackedKey)| {
            let request = sim.choose(Choice::DisasterRequest, *sim.pick(&requests));
            _ = Box::pin(key.request(world, request, sim.pick(&sources))).await;
        };
        stream::iter(keys).for_each_concurrent(CLIENTS, request).await;
    }

    /// Tries to delete half of the keys or all of them, with all their versions.
    pub(super) async fn delete_objects(&self) {
        let world = self.world;
        let percent = *world.sim.pick(&[50, 100, 100]);
        for tracked in self.keys.iter().filter(|_| world.sim.percent(percent)) {
            _ = send(world, world.running_node(), |store| tracked.key.clone().remove(store)).await;
        }
    }

    pub(super) async fn read_all(&self) {
        (stream::iter(&self.keys).for_each_concurrent(None, |key| key.read(self.world))).await;
    }
}

impl TrackedKey {
    /// Sends a request. An item is written or deleted instead of a request that only objects support.
    async fn request(&mut self, world: &World, request: Request, source: &Key) -> Result<(), String> {
        let is_item = self.key.kind == Kind::Item;
        match request {
            Request::Read => self.read(world).await,
            Request::Copy | Request::Rename if !is_item && source.kind != Kind::Item => {
                let version = self.copy(world, source).await?;
                world.counters.count("disasters: an object was copied");
                if request == Request::Rename && source.name != self.key.name {
                    delete_version(world, source.clone(), version).await?;
                    world.counters.count("disasters: an object was renamed");
                }
            }
            Request::Write | Request::Copy | Request::Rename => self.write(world).await?,
            Request::DeleteVersion if self.key.kind.has_versions() => {
                let version = world.sim.pick(&self.key.writes).version.clone();
                delete_version(world, self.key.clone(), version.filter(|_| world.sim.percent(60))).await?;
            }
            Request::Delete | Request::DeleteVersion => {
                send(world, world.running_node(), |store| self.key.clone().remove(store)).await?;
            }
        }
        Ok(())
    }

    /// Copies the current version of `source` to this key, and returns the ID of that version.
    async fn copy(&mut self, world: &World, source: &Key) -> Result<Option<VersionId>, String> {
        let node = world.running_node();
        let bucket = source.bucket.name.clone();
        let key = source.object_key();
        let open = |store: ClusterStore| async move {
            store.get_object(GetObject::current(&store.bucket(&bucket).await?, &key)).await.result
        };
        let opened = send(world, node, open).await?;
        let version = VersionId::from_metadata(&opened.info().metadata);
        let mut writes = source.writes.iter();
        let original = writes.find(|write| write.etag == opened.info().etag.as_str());
        let body = original.ok_or("the source is not an acknowledged write")?.body.clone();
        let bucket = self.key.bucket.name.clone();
        let key = self.key.object_key();
        let request = CopyObject { condition: WriteCondition::default(), ..CopyObject::default() };
        let copy = |store: ClusterStore| async move {
            let bucket = store.bucket(&bucket).await?;
            store.copy_object(&origin(), opened, &bucket, &key, request).await.map(|written| written.info)
        };
        let result = send(world, node, copy).await;
        self.record(result.map(|info| Write::of(body.clone(), &info)), body)?;
        Ok(version)
    }

    /// Writes a body that shares no block with any other.
    async fn write(&mut self, world: &World) -> Result<(), String> {
        let full_blocks = match self.shape {
            Shape::Inline => 0,
            Shape::Blocks | Shape::Multipart => 2,
            Shape::Paged => PAGED_BLOCKS,
        };
        let mut body = vec![0; full_blocks * BLOCK_BYTES + BLOCK_BYTES / 2];
        fastrand::Rng::with_seed(world.journal.next_body_number()).fill(&mut body);
        let key = self.key.clone();
        let body = Bytes::from(body);
        let node = world.running_node();
        let result = match self.shape {
            Shape::Multipart => send(world, node, |store| upload(store, key, body.clone())).await,
            Shape::Inline | Shape::Blocks | Shape::Paged => {
                send(world, node, |store| key.put(store, body.clone(), Timestamp::from_ms(0))).await
            }
        };
        self.record(result, body)
    }

    fn record(&mut self, result: Result<Write, String>, body: Bytes) -> Result<(), String> {
        match result {
            Ok(write) => self.key.writes.push(write),
            Err(error) => {
                self.key.failed.push(body);
                return Err(error);
            }
        }
        Ok(())
    }

    /// Reads the current value and each version. Bytes that were not written there fail the run.
    async fn read(&self, world: &World) {
        let Key { writes, failed, .. } = &self.key;
        let versions = writes.iter().filter_map(|write| write.version.clone());
        for version in [None].into_iter().chain(versions.map(Some)) {
            let is_written = |found: &Bytes| {
                let mut writes = writes.iter().filter(|write| version.is_none() || write.version == version);
                writes.any(|write| write.body == found) || version.is_none() && failed.contains(found)
            };
            let node = world.running_node();
            match send(world, node, |store| self.key.clone().get(store, version.clone())).await {
                Ok(Some(found)) if !is_written(&found) => world.journal.fail(format!(
                    "node {node} returns {} bytes that no client wrote to {}, version {version:?}",
                    found.len(),
                    self.key
                )),
                Ok(found) => {
                    world.counters.add("disasters: a read returned data", found.is_some().into());
                    let is_latest = found.as_ref() == writes.last().map(|write| &write.body);
                    let is_unchecked = found.is_none() || version.is_none() && !is_latest;
                    world.counters.allow_if(is_unchecked, Allowance::DisasterRevertedKey);
                }
                Err(_) => world.counters.allow(Allowance::LostDataUnreadable),
            }
        }
    }
}

/// Sends `DeleteObject`, with a version ID if one is given.
async fn delete_version(world: &World, key: Key, version: Option<VersionId>) -> Result<(), String> {
    let event = match (&version, key.kind.has_versions()) {
        (Some(_), _) => "disasters: a version was deleted",
        (None, true) => "disasters: a delete marker was added",
        (None, false) => "disasters: an unversioned object was deleted",
    };
    let request = |store: ClusterStore| async move { key.remove_version(&store, version).await };
    send(world, world.running_node(), request).await?;
    world.counters.count(event);
    Ok(())
}

/// Uploads a body in two parts, of which the second is inline.
async fn upload(store: ClusterStore, key: Key, body: Bytes) -> Result<Write, StoreError> {
    let bucket = store.bucket(&key.bucket.name).await?;
    let key = key.object_key();
    let origin = origin();
    let upload = store.create_upload(&origin, &bucket, &key, NewUpload::default()).await?;
    let mut completion = Completion::default();
    let boundary = body.len() - BLOCK_BYTES / 2;
    for (number, bytes) in [(1, body.slice(..boundary)), (2, body.slice(boundary..))] {
        let target = PartTarget { key: key.clone(), upload: upload.clone(), number };
        let part = store.put_part(&origin, &bucket, &target, Body::from_bytes(bytes)).await?;
        completion.parts.push(NamedPart { number, etag: part.etag, checksum: None });
    }
    let info = (store.complete_upload(
        &origin,
        &bucket,
        &key,
        CompleteUpload::new(&upload, completion, WriteCondition::default()),
    ))
    .await?
    .info;
    Ok(Write::of(body, &info))
}
