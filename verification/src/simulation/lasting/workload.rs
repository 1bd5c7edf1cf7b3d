//! The buckets and clients of a run with lasting faults.

use futures_util::{StreamExt, stream};
use trellis_s3api::bucket::{BucketInfo, BucketName};
use trellis_s3api::object::ObjectKey;
use trellis_s3api::settings::versioning::{ObjectLock, Versioning};
use trellis_s3api::settings::{Setting, SettingsChange};
use trellis_s3api::store::ObjectStore;
use trellis_store::ClusterStore;

use super::keys::{Key, Kind, list, origin, send};
use super::plan::BLOCK_BYTES;
use crate::simulation::config::forced::Choice;
use crate::simulation::faults::relayout::newest_layout;
use crate::simulation::inspection::location::current_map;
use crate::simulation::operator::eventually;
use crate::simulation::{Feature, World};

/// The number of keys of each kind that are written before the faults.
const EARLY_KEYS: usize = 4;
/// The number of concurrent writers. Their batches must be small compared with the reserve, as on a real disk.
const WRITERS: usize = 2;
const READERS: usize = 16;
const TINY_BYTES: u64 = 200;

pub(super) struct Workload<'a> {
    world: &'a World,
    /// The bucket of each [`Kind`].
    pub(super) buckets: Vec<BucketInfo>,
    pub(super) keys: Vec<Key>,
}

impl<'a> Workload<'a> {
    /// Creates the buckets and their first keys.
    pub(super) async fn create(world: &'a World) -> Result<Self, String> {
        let buckets = Vec::new();
        let keys = Vec::new();
        let mut workload = Workload { world, buckets, keys };
        for kind in Kind::ALL {
            workload.buckets.push(create_bucket(world, kind).await?);
            for number in 0..EARLY_KEYS {
                let bytes = if number == 0 { BLOCK_BYTES + TINY_BYTES } else { TINY_BYTES };
                let key = workload.add_key(kind);
                key.is_recent = false;
                key.write(world, 0, bytes).await?;
            }
        }
        let assignment = newest_layout(world).0.assignment;
        let can_spread = assignment.iter().flatten().any(|owner| !assignment[0].contains(owner));
        if can_spread && world.params.has(Feature::Shards) {
            split(world, &workload.buckets[Kind::Sharded as usize]).await?;
        }
        Ok(workload)
    }

    fn add_key(&mut self, kind: Kind) -> &mut Key {
        let index = self.keys.len();
        let name = format!("{}-{index:04}", self.world.sim.below(10));
        self.keys.push(Key::new(kind, self.buckets[kind as usize].clone(), name));
        &mut self.keys[index]
    }

    /// Writes new keys and overwrites some early ones, and reads a part of them back. Any request may fail.
    pub(super) async fn fill(&mut self, writes: usize) {
        let world = self.world;
        let sim = &self.world.sim;
        for _ in 0..writes {
            let kind = sim.choose(Choice::LastingTarget, *sim.pick(&Kind::ALL));
            let is_overwrite = kind != Kind::Item && sim.percent(25);
            let early = &mut self.keys[kind as usize * EARLY_KEYS + EARLY_KEYS / 2 + sim.below(EARLY_KEYS / 2)];
            if is_overwrite && !early.is_recent {
                early.is_recent = true;
            } else {
                _ = self.add_key(kind);
            }
        }
        let mut keys: Vec<&mut Key> = self.keys.iter_mut().filter(|key| key.is_recent).collect();
        keys.sort_by_cached_key(|_| sim.below(writes));
        let write = async |key: &mut Key| {
            let bytes = match sim.below(10) {
                0 => TINY_BYTES,
                1 | 2 if key.kind != Kind::Item => sim.between(BLOCK_BYTES + TINY_BYTES, 3 * BLOCK_BYTES),
                _ => sim.between(BLOCK_BYTES / 2, BLOCK_BYTES),
            };
            _ = key.write(world, world.running_node(), bytes).await;
            if sim.percent(20) {
                _ = key.read(world, world.running_node()).await;
            }
        };
        stream::iter(keys).map(write).buffer_unordered(WRITERS).count().await;
    }

    /// Writes new objects of two or three blocks. No request may fail.
    pub(super) async fn write_large(&mut self, objects: usize) -> Result<(), String> {
        let world = self.world;
        let sim = &self.world.sim;
        for _ in 0..objects {
            let kind = *sim.pick(&[Kind::Plain, Kind::Versioned, Kind::Locked, Kind::Sharded]);
            let bytes = sim.between(2 * BLOCK_BYTES, 3 * BLOCK_BYTES);
            self.add_key(kind).write(world, world.running_node(), bytes).await?;
        }
        Ok(())
    }

    /// Reads the selected keys, through random nodes unless one is given. Returns an error if intact data is unavailable.
    pub(super) async fn read(&self, node: Option<usize>, is_selected: impl Fn(&Key) -> bool) -> Result<(), String> {
        let keys = stream::iter(self.keys.iter().filter(|key| is_selected(key)));
        let reads = keys.map(|key| key.read(self.world, node.unwrap_or_else(|| self.world.running_node())));
        let results: Vec<_> = reads.buffer_unordered(READERS).collect().await;
        results.into_iter().collect()
    }

    /// Lists the objects and versions of every bucket. A wrong listing fails the run. Returns an error if a listing is
    /// unavailable.
    pub(super) async fn list(&self) -> Result<(), String> {
        let world = self.world;
        let mut result = Ok(());
        let of_objects = [Kind::Plain, Kind::Versioned, Kind::Locked, Kind::Sharded].map(|kind| (kind, false));
        for (kind, of_versions) in of_objects.into_iter().chain([(Kind::Versioned, true), (Kind::Locked, true)]) {
            let bucket = self.buckets[kind as usize].clone();
            let node = world.running_node();
            let listing = format!("the {} of {}", if of_versions { "versions" } else { "objects" }, bucket.name);
            let names = match send(world, node, |store| list(store, bucket, of_versions)).await {
                Ok(names) => names,
                Err(error) => {
                    result = Err(format!("{listing}: {error}"));
                    continue;
                }
            };
            for key in self.keys.iter().filter(|key| key.kind == kind) {
                let listed = names.iter().filter(|name| **name == key.name).count();
                let expected = key.writes.len().min(if of_versions { usize::MAX } else { 1 });
                if listed < expected || listed > 0 && expected == 0 && key.failed.is_empty() {
                    let problem = format!("lasting: node {node} lists {key} {listed} times among {listing}");
                    world.journal.fail(problem);
                }
            }
        }
        result
    }

    /// Deletes the selected keys. A key that cannot be deleted yet does not hold up the others.
    pub(super) async fn delete(&mut self, is_selected: impl Fn(&Key) -> bool) -> Result<(), String> {
        let world = self.world;
        let mut remaining: Vec<&mut Key> = self.keys.iter_mut().filter(|key| is_selected(key)).collect();
        let delete_remaining = async || {
            let keys = stream::iter(std::mem::take(&mut remaining));
            let deletions = keys.map(|key| async move { (key.delete(world, world.running_node()).await, key) });
            let mut deletions = deletions.buffer_unordered(READERS);
            let mut result = Ok(());
            while let Some((deletion, key)) = deletions.next().await {
                remaining.extend(deletion.is_err().then_some(key));
                result = result.and(deletion);
            }
            result
        };
        eventually(world, "a key cannot be deleted", delete_remaining).await
    }

    /// Waits until every bucket accepts a small write, and one accepts a large object.
    pub(super) async fn await_writes(&mut self) -> Result<(), String> {
        let world = self.world;
        let small = Kind::ALL.map(|kind| (kind, TINY_BYTES));
        for (kind, bytes) in small.into_iter().chain([(Kind::Plain, BLOCK_BYTES + TINY_BYTES)]) {
            let write = async || self.add_key(kind).write(world, world.running_node(), bytes).await;
            eventually(world, "writes do not resume", write).await?;
        }
        Ok(())
    }
}

pub(crate) async fn create_bucket(world: &World, kind: Kind) -> Result<BucketInfo, String> {
    create_named_bucket(world, kind, &format!("{kind:?}").to_lowercase()).await
}

pub(crate) async fn create_named_bucket(world: &World, kind: Kind, name: &str) -> Result<BucketInfo, String> {
    let name = BucketName::parse(name).expect("the name is valid");
    let create = |store: ClusterStore| async move {
        let bucket = store.create_bucket(&origin(), &name, None).await?;
        if kind.has_versions() {
            let change = SettingsChange::from([(Setting::Versioning, Versioning::Enabled.document())]);
            store.change_settings(&origin(), &bucket, change).await?;
        }
        if kind == Kind::Locked {
            let change = SettingsChange::from([(Setting::ObjectLock, Some(ObjectLock::default().document()))]);
            store.change_settings(&origin(), &bucket, change).await?;
        }
        Ok(bucket)
    };
    send(world, 0, create).await
}

pub(crate) async fn split(world: &World, bucket: &BucketInfo) -> Result<(), String> {
    let target = bucket.clone();
    let middle = ObjectKey::parse("5").expect("the key is short");
    let request = |store: ClusterStore| async move { Ok(store.sharding.split(&target, Some(&middle)).await) };
    send(world, 0, request).await?.map_err(|error| error.to_string())?;
    let check_finished = async || match current_map(world, bucket).current_move() {
        Some(_) => Err(bucket.name.to_string()),
        None => Ok(()),
    };
    eventually(world, "a split does not finish", check_finished).await?;
    world.counters.count("lasting: a bucket was split");
    Ok(())
}
