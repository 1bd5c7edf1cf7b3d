//! Estimates which buckets lose data when a layout is forced.
//!
//! Data is lost by partition, but operators think in buckets. The rows of each shard of a bucket are in one partition,
//! while the blocks of large objects are spread over all partitions. A shard therefore loses either all its objects, or
//! those that have a block in a lost partition. The fraction of those is estimated from a sample of rows.
//!
//! Buckets, bucket names and access keys share one partition. If it is lost, no object is readable, and the affected
//! buckets cannot be named.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::StreamExt;
use serde::{Deserialize, Serialize};
use trellis_cluster::coordinator::Coordinator;
use trellis_cluster::transition::surviving_rows::{holders, scan_remains};
use trellis_cluster::wire::{has_items, shard_map_in};
use trellis_env::Boxed;
use trellis_spec::layout::{Forced, Layout, Partition};
use trellis_spec::quorum::NodeId;
use trellis_spec::row::{
    Body, BucketId, BucketState, ITEM_SHARDS, Object, Placement, Row, RowKey, bucket_of, successor,
};
use trellis_spec::shard::{ShardId, ShardMap};

/// The time limit for all scans. The outcome for data that was not scanned in time is unknown.
const SCAN_TIMEOUT: Duration = Duration::from_secs(5);
/// The number of rows to sample from each table of a shard.
const SAMPLE_ROWS: u64 = 5_000;
/// The number of buckets or partitions that are scanned concurrently.
const CONCURRENT_SCANS: usize = 8;
/// The approximate size of a block.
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
    #[serde(default)]
    pub items: Option<LossOutcome>,
}

/// The effect of a forced layout on a set of data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "LossOutcome"))]
#[serde(rename_all = "kebab-case")]
pub enum LossOutcome {
    /// All acknowledged writes are preserved.
    Kept,
    /// The data is preserved, except that the latest writes may be lost or replaced by older versions.
    NewestInDoubt,
    /// The data could not be checked in time.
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
    up: &'a BTreeSet<NodeId>,
    /// The total number of block partitions, and the number of lost ones.
    blocks: (u64, u64),
}

/// Estimates the effect of a forced layout on each bucket from the data on the surviving nodes. Only the nodes in `up`
/// are queried.
pub async fn losses(coordinator: &Coordinator, newest: &Layout, forced: &Forced, up: &BTreeSet<NodeId>) -> Losses {
    let gone = |partition: &Partition| forced.gone.contains(partition);
    let estimator = LossEstimator {
        coordinator,
        newest,
        forced,
        up,
        blocks: (
            newest.block_partitions().count() as u64,
            newest.block_partitions().filter(gone).count() as u64,
        ),
    };
    let system = Placement::System.partition(newest);
    let clock = &coordinator.env.clock;
    let until = clock.monotonic() + SCAN_TIMEOUT;
    let left = || until.saturating_sub(clock.monotonic());
    let names_and_keys = estimator.outcome(system);
    let named = coordinator.env.timeout(left(), estimator.named(system)).await;
    let Some(named) = named.ok().flatten() else {
        return Losses {
            names_and_keys: names_and_keys.max(LossOutcome::Unknown),
            buckets: Vec::new(),
            nameless_buckets: 0,
        };
    };
    let estimate = |(name, bucket): (&String, &Option<Index>)| estimator.loss(name.clone(), bucket.clone(), until);
    let scans: Vec<Boxed<'_, BucketLoss>> = named.iter().map(estimate).collect();
    let buckets = futures_util::stream::iter(scans)
        .buffered(CONCURRENT_SCANS)
        .collect()
        .await;
    let indexes = named.values().flatten();
    let known: BTreeSet<BucketId> = indexes
        .flat_map(|(id, shards, _)| shards.iter().chain([id]))
        .copied()
        .collect();
    let nameless_buckets = match names_and_keys {
        LossOutcome::Lost | LossOutcome::SomeLost => estimator.nameless(&known, left()).await,
        LossOutcome::Kept | LossOutcome::NewestInDoubt | LossOutcome::Unknown => 0,
    };
    Losses {
        names_and_keys,
        buckets,
        nameless_buckets,
    }
}

/// A bucket, the shards of its index, and whether it has K2V items.
type Index = (BucketId, Vec<ShardId>, bool);

impl LossEstimator<'_> {
    /// The outcome for the rows of a partition.
    fn outcome(&self, partition: Partition) -> LossOutcome {
        if self.forced.gone.contains(&partition) {
            // New owners may have copied some data before the old owners were lost.
            let holders = holders(self.coordinator, partition);
            return match holders.iter().all(|node| self.forced.lost.contains(node)) {
                true => LossOutcome::Lost,
                false => LossOutcome::SomeLost,
            };
        }
        match self.forced.doubtful.contains(&partition) {
            true => LossOutcome::NewestInDoubt,
            false => LossOutcome::Kept,
        }
    }

    /// Calls `each` for the surviving rows that start with `prefix`. It can stop the scan, or skip to another key.
    /// Returns `None` if no surviving replica responds.
    async fn rows(
        &self,
        partition: Partition,
        prefix: &[u8],
        mut each: impl FnMut(&RowKey, &Row) -> ScanStep,
    ) -> Option<()> {
        let holders = holders(self.coordinator, partition);
        let left = holders.iter().filter(|node| !self.forced.lost.contains(node));
        let left: Vec<NodeId> = left.copied().collect();
        if left.is_empty() {
            return Some(());
        }
        let reachable: Vec<NodeId> = left.into_iter().filter(|node| self.up.contains(node)).collect();
        let (mut from, to) = (prefix.to_vec(), successor(prefix)?);
        'pages: loop {
            let page = scan_remains(self.coordinator, partition, &reachable, &from, &to).await?;
            for (key, held) in &page.rows {
                let Some(row) = held.content.live() else { continue };
                match each(key, row) {
                    ScanStep::Row => {}
                    ScanStep::From(next) => {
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
    async fn named(&self, system: Partition) -> Option<BTreeMap<String, Option<Index>>> {
        let (mut names, mut buckets) = (Vec::new(), BTreeMap::new());
        self.rows(system, b"n", |key, row| {
            if let (Row::Name(name), Some((_, text))) = (row, key.split_first()) {
                names.push((String::from_utf8_lossy(text).into_owned(), name.bucket));
            }
            ScanStep::Row
        })
        .await?;
        self.rows(system, b"b", |_, row| {
            if let Some(bucket) = row.bucket() {
                let map = shard_map_in(row).unwrap_or_else(|| ShardMap::single(bucket.id));
                let shards = map.shards().iter().map(|shard| shard.id).collect();
                let index: Index = (bucket.id, shards, has_items(row));
                buckets.insert(bucket.id, (index, bucket.state == BucketState::Deleted));
            }
            ScanStep::Row
        })
        .await?;
        let indexed = names.into_iter().filter_map(|(name, id)| match buckets.get(&id) {
            Some((_, true)) => None,
            Some((index, false)) => Some((name, Some(index.clone()))),
            None => Some((name, None)),
        });
        Some(indexed.collect())
    }

    fn loss(&self, name: String, index: Option<Index>, until: Duration) -> Boxed<'_, BucketLoss> {
        let env = &self.coordinator.env;
        Box::pin(async move {
            let left = until.saturating_sub(env.clock.monotonic());
            let (objects, lost_percent) = match env.timeout(left, self.bucket(index.as_ref())).await {
                Ok(found) => found,
                Err(_) => (LossOutcome::Unknown, None),
            };
            BucketLoss {
                name,
                objects,
                lost_percent,
                items: index.and_then(|(id, _, has_items)| has_items.then(|| self.items(id))),
            }
        })
    }

    /// The outcome for the shards of a bucket's K2V items.
    fn items(&self, bucket: BucketId) -> LossOutcome {
        let shards = (0..ITEM_SHARDS).map(|shard| self.outcome(Placement::Items(bucket, shard).partition(self.newest)));
        let outcomes: BTreeSet<LossOutcome> = shards.collect();
        match outcomes.last() {
            Some(LossOutcome::Lost) if outcomes.len() > 1 => LossOutcome::SomeLost,
            worst => worst.copied().unwrap_or(LossOutcome::Kept),
        }
    }

    async fn bucket(&self, index: Option<&Index>) -> (LossOutcome, Option<u8>) {
        let Some((_, shards, _)) = index else {
            return (LossOutcome::Lost, Some(100));
        };
        let (mut worst, mut lost, mut is_known) = (LossOutcome::Kept, 0, true);
        for &shard in shards {
            let partition = Placement::Index(shard, 0).partition(self.newest);
            let outcome = self.outcome(partition);
            worst = worst.max(outcome);
            match outcome {
                LossOutcome::Lost => lost += PPM_SCALE,
                LossOutcome::SomeLost | LossOutcome::Unknown => is_known = false,
                LossOutcome::Kept | LossOutcome::NewestInDoubt if self.blocks.1 == 0 => {}
                LossOutcome::Kept | LossOutcome::NewestInDoubt => match self.lost_objects(partition, shard).await {
                    Some(some) => lost += some,
                    None => return (LossOutcome::Unknown, None),
                },
            }
        }
        if !is_known {
            return (LossOutcome::SomeLost, None);
        }
        let lost = lost / shards.len().max(1) as u64;
        let mut blocks = self.newest.block_partitions();
        match lost {
            PPM_SCALE.. => (LossOutcome::Lost, Some(100)),
            // A partial loss is never rounded to 0 or 100 percent.
            1.. => (
                LossOutcome::SomeLost,
                u8::try_from((lost * 100 / PPM_SCALE).clamp(1, 99)).ok(),
            ),
            0 if blocks.any(|partition| self.forced.doubtful.contains(&partition)) => {
                (worst.max(LossOutcome::NewestInDoubt), Some(0))
            }
            0 => (worst, Some(0)),
        }
    }

    /// Estimates the fraction of a shard's objects and versions that have lost a block, in parts per million. Current
    /// rows are copies of versions, and are not counted.
    async fn lost_objects(&self, partition: Partition, bucket: BucketId) -> Option<u64> {
        let (mut seen, mut lost) = (0, 0);
        for table in [bucket.objects_from(b""), bucket.versions_from(b"")] {
            let limit = seen + SAMPLE_ROWS;
            self.rows(partition, &table, |_, row| {
                if let Some(object) = row.object() {
                    seen += 1;
                    lost += self.loss_probability(object);
                }
                match seen < limit {
                    true => ScanStep::Row,
                    false => ScanStep::Stop,
                }
            })
            .await?;
        }
        Some(match (lost, seen) {
            (0, _) | (_, 0) => 0,
            (lost, seen) => (lost / seen).max(1),
        })
    }

    /// The probability that an object is lost, in parts per million.
    fn loss_probability(&self, object: &Object) -> u64 {
        let is_gone = |partition| self.forced.gone.contains(&partition);
        match &object.body {
            Body::Inline(_) => 0,
            Body::Blocks(blocks) => {
                let mut names = blocks.iter().map(|block| self.newest.block_partition_of(&block.name.0));
                if names.any(is_gone) { PPM_SCALE } else { 0 }
            }
            Body::Paged(pages) if is_gone(Placement::Manifest(pages.manifest).partition(self.newest)) => PPM_SCALE,
            // The block list is in other rows, so assume that the blocks are spread evenly over all partitions.
            Body::Paged(_) => {
                let (all, gone) = self.blocks;
                let keeps = |kept: u64, _| kept * all.saturating_sub(gone) / all.max(1);
                PPM_SCALE - (0..object.size.div_ceil(BLOCK_BYTES).min(BLOCKS_MAX)).fold(PPM_SCALE, keeps)
            }
        }
    }

    /// Counts the buckets that still have objects or uploads, but are not among the `known` ones, which have names.
    async fn nameless(&self, known: &BTreeSet<BucketId>, within: Duration) -> u64 {
        let mut found = BTreeSet::new();
        let partitions = self.newest.row_partitions();
        let scans: Vec<Boxed<'_, BTreeSet<BucketId>>> =
            partitions.map(|partition| self.buckets_in(partition)).collect();
        let mut scans = futures_util::stream::iter(scans).buffer_unordered(CONCURRENT_SCANS);
        let all = async {
            while let Some(more) = scans.next().await {
                found.extend(more);
            }
        };
        // After a timeout, the buckets found so far are counted.
        let _ = self.coordinator.env.timeout(within, all).await;
        found.difference(known).count() as u64
    }

    /// The buckets that have objects, versions or uploads in a partition.
    fn buckets_in(&self, partition: Partition) -> Boxed<'_, BTreeSet<BucketId>> {
        Box::pin(async move {
            let mut found = BTreeSet::new();
            for table in [b"o", b"v", b"u"] {
                // A partition that cannot be scanned contributes no buckets.
                self.rows(partition, table, |key, _| {
                    let Some(bucket) = bucket_of(key) else {
                        return ScanStep::Row;
                    };
                    found.insert(bucket);
                    let bucket_end = key.get(..1 + bucket.0.len()).and_then(successor);
                    bucket_end.map_or(ScanStep::Stop, ScanStep::From)
                })
                .await;
            }
            found
        })
    }
}

/// How a scan continues after a row.
enum ScanStep {
    Row,
    From(RowKey),
    Stop,
}
