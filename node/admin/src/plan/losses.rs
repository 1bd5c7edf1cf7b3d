//! Estimates which buckets lose data when a layout is *forced*, which means that an operator declares nodes permanently
//! lost.
//!
//! Data is lost by partition, but operators think in buckets. The rows of each shard (key range) of a bucket are in one
//! partition, while the blocks of large objects are spread over all partitions. A shard therefore loses either all its
//! objects, or only the objects that have a block in a lost partition. The fraction of such objects is estimated from a
//! sample of rows.
//!
//! Buckets, bucket names and access keys share one partition. If it is lost, no object is readable, and the affected
//! buckets cannot be named.
//!
//! [`Forced`] lists the partitions that lost their quorum (`doubtful`) and those that lost all replicas (`gone`). The
//! first byte of a row key selects the table: `n` for bucket names, `b` for buckets, `o` for objects, `v` for versions
//! and `u` for uploads.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::StreamExt;
use serde::{Deserialize, Serialize};
use trellis_cluster::coordinator::Coordinator;
use trellis_cluster::transition::surviving_rows::{holders, scan_surviving_rows};
use trellis_cluster::wire::{has_been_coded, has_items, shard_map_in};
use trellis_env::{Boxed, CollectTree};
use trellis_spec::layout::{Forced, Layout, Partition, SurvivingData};
use trellis_spec::quorum::NodeId;
use trellis_spec::row::{
    Body, BucketId, BucketState, ITEM_SHARDS, Object, Placement, Row, RowKey, bucket_of, successor,
};
use trellis_spec::shard::{ShardId, ShardMap};

use super::{Survivors, UnrecoverableBlocks};

/// The time limit for all scans. The outcome for data that was not scanned in time is unknown.
const SCAN_TIMEOUT: Duration = Duration::from_secs(5);
/// The number of rows to sample from each table of a shard.
const SAMPLE_ROWS: u64 = 5_000;
/// The number of buckets or partitions that are scanned concurrently.
const CONCURRENT_SCANS: usize = 8;
/// The size of a small block. For an object with larger blocks, the estimated risk is too high rather than too low.
const BLOCK_BYTES: u64 = 1 << 20;
/// An object with more blocks than this is almost certainly lost if any block partition is.
const BLOCKS_MAX: u64 = 10_000;
/// The fixed-point representation of 1, for probabilities and fractions.
const PPM_SCALE: u64 = 1_000_000;

/// The effects of a forced layout on buckets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Losses {
    /// The outcome for bucket metadata, bucket names and access keys.
    pub names_and_keys: LossOutcome,
    /// Every bucket whose name can be read, sorted by name.
    pub buckets: Vec<BucketLoss>,
    /// The number of buckets that still have objects but whose names are lost.
    pub nameless_buckets: u64,
    /// The outcome `newest-in-doubt` applies to the writes after this time, in milliseconds since the Unix epoch. Null if no
    /// survivor of a partition that loses its quorum is verified.
    pub complete_until_ms: Option<u64>,
}

/// The effect of a forced layout on one bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct BucketLoss {
    /// The name of the bucket.
    pub name: String,
    /// The outcome for the objects in the bucket.
    pub objects: LossOutcome,
    /// The estimated percentage of objects that are lost, or null if it is unknown.
    pub lost_percent: Option<u8>,
    /// The outcome for the K2V items in the bucket, or null if it has never had any.
    pub items: Option<LossOutcome>,
}

/// The effect of a forced layout on a set of data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum LossOutcome {
    /// All acknowledged writes are preserved.
    Kept,
    /// The data is preserved, except that the latest writes may be lost or replaced by older versions.
    NewestInDoubt,
    /// Any of the data may be lost: the survivors are not known to be complete, or could not be checked in time.
    Unknown,
    /// Some of the data is lost.
    SomeLost,
    /// All of the data is lost.
    Lost,
}

/// Estimates losses by scanning the surviving nodes.
struct LossEstimator<'a> {
    coordinator: &'a Coordinator,
    newest: &'a Layout,
    forced: &'a Forced,
    connected: &'a BTreeSet<NodeId>,
    block_partitions: u64,
    /// The block partitions whose full copies are lost.
    lost_copies: BTreeSet<Partition>,
    /// The block partitions whose coded blocks are lost.
    lost_coded: BTreeSet<Partition>,
    /// The partitions whose survivors have only some of the rows or full copies.
    unsynced: BTreeSet<Partition>,
    /// The partitions whose survivors have only some of the rows or coded blocks.
    unsynced_coded: BTreeSet<Partition>,
    /// The partitions whose survivors are not known to have the rows or full copies.
    unverified: BTreeSet<Partition>,
    /// The partitions whose survivors are not known to have the rows or coded blocks.
    unverified_coded: BTreeSet<Partition>,
}

/// Estimates the effect of a forced layout on each bucket from the data on the surviving nodes. Only the nodes in
/// `connected` are queried.
pub async fn losses(
    coordinator: &Coordinator,
    newest: &Layout,
    survivors: &Survivors<'_>,
    connected: &BTreeSet<NodeId>,
) -> Losses {
    let forced = survivors.forced;
    let complete_until_ms = survivors.complete_until_us().map(|until_us| until_us / 1000);
    let is_lost = |partition: &Partition| forced.gone.contains(partition);
    let snapshot = coordinator.layouts().now();
    let unrecoverable = UnrecoverableBlocks::of(&snapshot.peer.knowledge, forced);
    let lost_copies: BTreeSet<Partition> =
        newest.block_partitions().filter(is_lost).chain(unrecoverable.only_witness).collect_tree();
    let estimator = LossEstimator {
        coordinator,
        newest,
        forced,
        connected,
        block_partitions: newest.block_partitions().count() as u64,
        lost_coded: &lost_copies | &unrecoverable.too_few_fragments,
        lost_copies,
        unsynced: survivors.partitions(SurvivingData::Unsynced, false),
        unsynced_coded: survivors.partitions(SurvivingData::Unsynced, true),
        unverified: survivors.partitions(SurvivingData::Unverified, false),
        unverified_coded: survivors.partitions(SurvivingData::Unverified, true),
    };
    let system_partition = Placement::System.partition(newest);
    let clock = &coordinator.env.clock;
    let deadline = clock.monotonic() + SCAN_TIMEOUT;
    let time_left = || deadline.saturating_sub(clock.monotonic());
    let names_and_keys = estimator.outcome(system_partition);
    let indexes_by_name = coordinator.env.timeout(time_left(), estimator.buckets_by_name(system_partition)).await;
    let Some(indexes_by_name) = indexes_by_name.ok().flatten() else {
        return Losses {
            names_and_keys: names_and_keys.max(LossOutcome::Unknown),
            buckets: Vec::new(),
            nameless_buckets: 0,
            complete_until_ms,
        };
    };
    let estimate =
        |(name, bucket): (&String, &Option<BucketIndex>)| estimator.bucket_loss(name.clone(), bucket.clone(), deadline);
    let scans: Vec<Boxed<'_, BucketLoss>> = indexes_by_name.iter().map(estimate).collect();
    let buckets = futures_util::stream::iter(scans).buffered(CONCURRENT_SCANS).collect().await;
    let indexes = indexes_by_name.values().flatten();
    let named_ids: BTreeSet<BucketId> =
        indexes.flat_map(|index| index.shards.iter().chain([&index.id])).copied().collect_tree();
    let nameless_buckets = match names_and_keys {
        LossOutcome::Lost | LossOutcome::SomeLost => estimator.count_nameless_buckets(&named_ids, time_left()).await,
        LossOutcome::Kept | LossOutcome::NewestInDoubt | LossOutcome::Unknown => 0,
    };
    Losses { names_and_keys, buckets, nameless_buckets, complete_until_ms }
}

/// The properties of a bucket that determine where its data is.
#[derive(Clone)]
struct BucketIndex {
    id: BucketId,
    shards: Vec<ShardId>,
    has_items: bool,
    has_been_coded: bool,
}

impl LossEstimator<'_> {
    /// The outcome for the rows of a partition.
    fn outcome(&self, partition: Partition) -> LossOutcome {
        if self.forced.gone.contains(&partition) {
            // Nodes that were newly assigned the partition may have copied some data before its old replicas were lost.
            let holders = holders(self.coordinator, partition);
            return if holders.iter().all(|node| self.forced.lost.contains(node)) {
                LossOutcome::Lost
            } else {
                LossOutcome::SomeLost
            };
        }
        match self.forced.doubtful.contains(&partition) {
            true if self.unsynced.contains(&partition) => LossOutcome::SomeLost,
            true if self.unverified.contains(&partition) => LossOutcome::Unknown,
            true => LossOutcome::NewestInDoubt,
            false => LossOutcome::Kept,
        }
    }

    /// Calls `visit` for the surviving rows that start with `prefix`. `visit` can stop the scan, or skip to another
    /// key. Returns `None` if no surviving replica responds.
    async fn scan_rows(
        &self,
        partition: Partition,
        prefix: &[u8],
        mut visit: impl FnMut(&RowKey, &Row) -> ScanStep,
    ) -> Option<()> {
        let holders = holders(self.coordinator, partition);
        let survivors = holders.iter().filter(|node| !self.forced.lost.contains(node));
        let survivors: Vec<NodeId> = survivors.copied().collect();
        if survivors.is_empty() {
            return Some(());
        }
        let reachable: Vec<NodeId> = survivors.into_iter().filter(|node| self.connected.contains(node)).collect();
        let mut from = prefix.to_vec();
        let to = successor(prefix)?;
        'pages: loop {
            let page = scan_surviving_rows(self.coordinator, partition, &reachable, &from, &to).await?;
            for (key, stored_row) in &page.rows {
                let Some(row) = stored_row.content.live() else { continue };
                match visit(key, row) {
                    ScanStep::NextRow => {}
                    ScanStep::SkipTo(next) => {
                        from = next;
                        continue 'pages;
                    }
                    ScanStep::Stop => return Some(()),
                }
            }
            match page.next {
                Some(next) => from = next,
                None => return Some(()),
            }
        }
    }

    /// All buckets by name. The index is `None` if the bucket's row is lost.
    async fn buckets_by_name(&self, system: Partition) -> Option<BTreeMap<String, Option<BucketIndex>>> {
        let mut names = Vec::new();
        let mut buckets = BTreeMap::new();
        self.scan_rows(system, b"n", |key, row| {
            if let (Row::Name(name), Some((_, text))) = (row, key.split_first()) {
                names.push((String::from_utf8_lossy(text).into_owned(), name.bucket));
            }
            ScanStep::NextRow
        })
        .await?;
        self.scan_rows(system, b"b", |_, row| {
            if let Some(bucket) = row.bucket() {
                let map = shard_map_in(row).unwrap_or_else(|| ShardMap::single(bucket.id));
                let shards = map.shards().iter().map(|shard| shard.id).collect();
                let index = BucketIndex {
                    id: bucket.id,
                    shards,
                    has_items: has_items(row),
                    has_been_coded: has_been_coded(row),
                };
                buckets.insert(bucket.id, (index, bucket.state == BucketState::Deleted));
            }
            ScanStep::NextRow
        })
        .await?;
        let indexed = names.into_iter().filter_map(|(name, id)| match buckets.get(&id) {
            Some((_, true)) => None,
            Some((index, false)) => Some((name, Some(index.clone()))),
            None => Some((name, None)),
        });
        Some(indexed.collect_tree())
    }

    fn bucket_loss(&self, name: String, index: Option<BucketIndex>, deadline: Duration) -> Boxed<'_, BucketLoss> {
        let env = &self.coordinator.env;
        Box::pin(async move {
            let time_left = deadline.saturating_sub(env.clock.monotonic());
            let (objects, lost_percent) = match env.timeout(time_left, self.objects_outcome(index.as_ref())).await {
                Ok(estimate) => estimate,
                Err(_) => (LossOutcome::Unknown, None),
            };
            BucketLoss {
                name,
                objects,
                lost_percent,
                items: index.and_then(|index| index.has_items.then(|| self.items_outcome(index.id))),
            }
        })
    }

    /// The outcome for the shards of a bucket's K2V items.
    fn items_outcome(&self, bucket: BucketId) -> LossOutcome {
        let shards = (0..ITEM_SHARDS).map(|shard| self.outcome(Placement::Items(bucket, shard).partition(self.newest)));
        let outcomes: BTreeSet<LossOutcome> = shards.collect_tree();
        match outcomes.last() {
            Some(LossOutcome::Lost) if outcomes.len() > 1 => LossOutcome::SomeLost,
            worst => worst.copied().unwrap_or(LossOutcome::Kept),
        }
    }

    /// The outcome for the objects of a bucket, and the percentage that is lost if it can be estimated.
    async fn objects_outcome(&self, index: Option<&BucketIndex>) -> (LossOutcome, Option<u8>) {
        let Some(BucketIndex { shards, has_been_coded, .. }) = index else {
            return (LossOutcome::Lost, Some(100));
        };
        let (lost, unsynced, unverified) = if *has_been_coded {
            (&self.lost_coded, &self.unsynced_coded, &self.unverified_coded)
        } else {
            (&self.lost_copies, &self.unsynced, &self.unverified)
        };
        // An unknown part of the data in these partitions is lost, or may be lost.
        let incomplete = [(unsynced - lost, LossOutcome::SomeLost), (unverified - lost, LossOutcome::Unknown)];
        // The worst outcome whose extent cannot be estimated. An outdated row of the bucket can omit entire shards.
        let system_outcome = self.outcome(Placement::System.partition(self.newest));
        let mut unmeasured = (system_outcome >= LossOutcome::Unknown).then_some(LossOutcome::Unknown);
        let mut worst = LossOutcome::Kept;
        let mut lost_ppm = 0;
        for &shard in shards {
            let partition = Placement::Index(shard, 0).partition(self.newest);
            let outcome = self.outcome(partition);
            worst = worst.max(outcome);
            for (partitions, effect) in &incomplete {
                if unmeasured >= Some(*effect) || outcome > LossOutcome::Unknown || partitions.is_empty() {
                    continue;
                }
                match self.lost_fraction(partition, shard, partitions).await {
                    Some(0) => {}
                    Some(_) => unmeasured = Some(*effect),
                    None => return (LossOutcome::Unknown, None),
                }
            }
            if matches!(outcome, LossOutcome::SomeLost | LossOutcome::Unknown) {
                unmeasured = unmeasured.max(Some(outcome));
            }
            match outcome {
                LossOutcome::Lost => lost_ppm += PPM_SCALE,
                LossOutcome::SomeLost => {}
                LossOutcome::Kept | LossOutcome::NewestInDoubt | LossOutcome::Unknown if lost.is_empty() => {}
                LossOutcome::Kept | LossOutcome::NewestInDoubt | LossOutcome::Unknown => {
                    match self.lost_fraction(partition, shard, lost).await {
                        Some(shard_lost_ppm) => lost_ppm += shard_lost_ppm,
                        None => return (LossOutcome::Unknown, None),
                    }
                }
            }
        }
        match unmeasured {
            Some(_) if lost_ppm > 0 => return (LossOutcome::SomeLost, None),
            Some(outcome) => return (outcome, None),
            None => {}
        }
        let lost_ppm = lost_ppm / shards.len().max(1) as u64;
        let mut blocks = self.newest.block_partitions();
        match lost_ppm {
            PPM_SCALE.. => (LossOutcome::Lost, Some(100)),
            // A partial loss is never rounded to 0 or 100 percent.
            1.. => (LossOutcome::SomeLost, u8::try_from((lost_ppm * 100 / PPM_SCALE).clamp(1, 99)).ok()),
            0 if blocks.any(|partition| self.forced.doubtful.contains(&partition)) => {
                (worst.max(LossOutcome::NewestInDoubt), Some(0))
            }
            0 => (worst, Some(0)),
        }
    }

    /// Estimates the fraction of a shard's objects and versions that have lost a block, in parts per million. In a
    /// versioned bucket, the row of a key's current version is a copy of that version's row, and is not counted.
    async fn lost_fraction(&self, partition: Partition, bucket: BucketId, lost: &BTreeSet<Partition>) -> Option<u64> {
        let mut sampled = 0;
        let mut lost_ppm = 0;
        for table in [bucket.objects_from(b""), bucket.versions_from(b"")] {
            let limit = sampled + SAMPLE_ROWS;
            self.scan_rows(partition, &table, |_, row| {
                if let Some(object) = row.object() {
                    sampled += 1;
                    lost_ppm += self.loss_probability(object, lost);
                }
                if sampled < limit { ScanStep::NextRow } else { ScanStep::Stop }
            })
            .await?;
        }
        Some(match (lost_ppm, sampled) {
            (0, _) | (_, 0) => 0,
            (lost_ppm, sampled) => (lost_ppm / sampled).max(1),
        })
    }

    /// The probability that an object is lost with the partitions in `lost`, in parts per million.
    fn loss_probability(&self, object: &Object, lost: &BTreeSet<Partition>) -> u64 {
        let is_lost = |partition| lost.contains(&partition);
        match &object.body {
            Body::Inline(_) => 0,
            Body::Blocks(blocks) => {
                let mut names = blocks.iter().map(|block| self.newest.block_partition_of(&block.name.0));
                if names.any(is_lost) { PPM_SCALE } else { 0 }
            }
            Body::Paged(pages) => {
                let manifest = Placement::Manifest(pages.manifest).partition(self.newest);
                if is_lost(manifest) || self.forced.gone.contains(&manifest) {
                    return PPM_SCALE;
                }
                // The block list is in other rows, so assume that the blocks are spread evenly over all partitions.
                let lost_blocks = lost.iter().filter(|partition| self.newest.is_block_partition(**partition));
                let total = self.block_partitions;
                let lost = lost_blocks.count() as u64;
                let survive_block = |survival_ppm: u64, _| survival_ppm * total.saturating_sub(lost) / total.max(1);
                PPM_SCALE - (0..object.size.div_ceil(BLOCK_BYTES).min(BLOCKS_MAX)).fold(PPM_SCALE, survive_block)
            }
        }
    }

    /// Counts the buckets that still have objects or uploads, but are not in `named_ids`.
    async fn count_nameless_buckets(&self, named_ids: &BTreeSet<BucketId>, timeout: Duration) -> u64 {
        let mut found = BTreeSet::new();
        let partitions = self.newest.row_partitions();
        let scans: Vec<Boxed<'_, BTreeSet<BucketId>>> =
            partitions.map(|partition| self.buckets_in(partition)).collect();
        let mut scans = futures_util::stream::iter(scans).buffer_unordered(CONCURRENT_SCANS);
        let scan_all = async {
            while let Some(buckets) = scans.next().await {
                found.extend(buckets);
            }
        };
        // After a timeout, the buckets found so far are counted.
        let _ = self.coordinator.env.timeout(timeout, scan_all).await;
        found.difference(named_ids).count() as u64
    }

    /// The buckets that have objects, versions or uploads in a partition.
    fn buckets_in(&self, partition: Partition) -> Boxed<'_, BTreeSet<BucketId>> {
        Box::pin(async move {
            let mut found = BTreeSet::new();
            for table in [b"o", b"v", b"u"] {
                // A partition that cannot be scanned contributes no buckets.
                self.scan_rows(partition, table, |key, _| {
                    let Some(bucket) = bucket_of(key) else {
                        return ScanStep::NextRow;
                    };
                    found.insert(bucket);
                    let bucket_end = key.get(..1 + bucket.0.len()).and_then(successor);
                    bucket_end.map_or(ScanStep::Stop, ScanStep::SkipTo)
                })
                .await;
            }
            found
        })
    }
}

/// How a scan continues after a row.
enum ScanStep {
    NextRow,
    SkipTo(RowKey),
    Stop,
}
