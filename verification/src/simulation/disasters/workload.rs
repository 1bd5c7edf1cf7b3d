//! The clients of a run with disasters. Any request may fail, and a read may return any earlier value of its key.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use trellis_node::store::ClusterStore;
use trellis_s3api::body::Body;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::Timestamp;
use trellis_s3api::object::condition::WriteCondition;
use trellis_s3api::object::version::VersionId;
use trellis_s3api::store::multipart::{Completion, NamedPart};
use trellis_s3api::store::{NewUpload, ObjectStore, PartTarget};

use crate::simulation::faults::relayout::newest_layout;
use crate::simulation::lasting::keys::{Key, Kind, Write, origin, send};
use crate::simulation::lasting::running_node;
use crate::simulation::lasting::workload::{create_bucket, split};
use crate::simulation::{Feature, World, shares};

/// The size of a block, and of the largest inline object.
pub(super) const BLOCK_BYTES: usize = 512;
/// An object with this many blocks lists them in a separate page.
const PAGED_BLOCKS: usize = 65;
/// The time in which the first blocks are converted to shares.
const CONVERSION_TIME: Duration = Duration::from_secs(10);
const CLIENTS: usize = 8;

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
        let (layout, mut keys) = (newest_layout(world).0, Vec::new());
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
        let (world, sim) = (self.world, &self.world.sim);
        let selected = BTreeSet::from_iter((0..requests).map(|_| sim.below(self.keys.len())));
        let keys = (self.keys.iter_mut().enumerate()).filter(|(index, _)| selected.contains(index));
        let request = async |(_, key): (usize, &mut TrackedKey)| match sim.below(10) {
            0..6 => _ = key.write(world).await,
            6..8 => _ = send(world, running_node(world), |store| key.key.clone().remove(store)).await,
            _ => key.read(world).await,
        };
        stream::iter(keys).for_each_concurrent(CLIENTS, request).await;
    }

    /// Deletes the object with this key, unless it has versions, of which the others may be intact.
    pub(super) async fn delete(&self, name: &str) {
        let mut keys = self.keys.iter().map(|tracked| &tracked.key);
        if let Some(key) = keys.find(|key| key.name == name && !key.kind.has_versions()) {
            _ = send(self.world, running_node(self.world), |store| key.clone().remove(store)).await;
        }
    }

    pub(super) async fn read_all(&self) {
        (stream::iter(&self.keys).for_each_concurrent(None, |key| key.read(self.world))).await;
    }
}

impl TrackedKey {
    /// Writes a body that shares no block with any other.
    async fn write(&mut self, world: &World) -> Result<(), String> {
        let full_blocks = match self.shape {
            Shape::Inline => 0,
            Shape::Blocks | Shape::Multipart => 2,
            Shape::Paged => PAGED_BLOCKS,
        };
        let mut body = vec![0; full_blocks * BLOCK_BYTES + BLOCK_BYTES / 2];
        fastrand::Rng::with_seed(world.journal.next_body_number()).fill(&mut body);
        let (key, body, node) = (self.key.clone(), Bytes::from(body), running_node(world));
        let result = match self.shape {
            Shape::Multipart => send(world, node, |store| upload(store, key, body.clone())).await,
            Shape::Inline | Shape::Blocks | Shape::Paged => {
                send(world, node, |store| key.put(store, body.clone(), Timestamp::from_ms(0))).await
            }
        };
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
                let mut writes = writes
                    .iter()
                    .filter(|write| version.is_none() || write.version == version);
                writes.any(|write| write.body == found) || version.is_none() && failed.contains(found)
            };
            let node = running_node(world);
            match send(world, node, |store| self.key.clone().get(store, version.clone())).await {
                Ok(Some(found)) if !is_written(&found) => world.journal.fail(format!(
                    "node {node} returns {} bytes that no client wrote to {}, version {version:?}",
                    found.len(),
                    self.key
                )),
                Ok(Some(_)) => world.counters.count("disasters: a read returned data"),
                Ok(None) => {}
                Err(_) => world.counters.count("disasters: a read failed"),
            }
        }
    }
}

/// Uploads a body in two parts, of which the second is inline.
async fn upload(store: ClusterStore, key: Key, body: Bytes) -> Result<Write, StoreError> {
    let (bucket, key, origin) = (store.bucket(&key.bucket.name).await?, key.object_key(), origin());
    let upload = store
        .create_upload(&origin, &bucket, &key, NewUpload::default())
        .await?;
    let (mut completion, boundary) = (Completion::default(), body.len() - BLOCK_BYTES / 2);
    for (number, bytes) in [(1, body.slice(..boundary)), (2, body.slice(boundary..))] {
        let target = PartTarget {
            key: key.clone(),
            upload: upload.clone(),
            number,
        };
        let part = store
            .put_part(&origin, &bucket, &target, Body::from_bytes(bytes))
            .await?;
        completion.parts.push(NamedPart {
            number,
            etag: part.etag,
            checksum: None,
        });
    }
    let info = (store.complete_upload(&origin, &bucket, &key, &upload, completion, WriteCondition::default())).await?;
    let (etag, version) = (info.etag.as_str().to_owned(), VersionId::from_metadata(&info.metadata));
    Ok(Write { body, etag, version })
}
