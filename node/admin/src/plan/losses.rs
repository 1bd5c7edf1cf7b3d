//! The effects of a force on buckets: which of them lose what.
//!
//! Partitions are lost, and operators know buckets. All rows of an object's bucket lie in one partition (one for each shard
//! of its index), the blocks of large objects in all. So a bucket loses everything, or about as many objects as have a block
//! in a partition that is gone, and those are counted on some of its rows. Bucket rows, names and access keys share one
//! partition: where it is gone, nobody can read anything any more, and names cannot be told.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::StreamExt;
use serde::{Deserialize, Serialize};
use trellis_cluster::coordinator::Coordinator;
use trellis_cluster::transition::remains::{holders, scan_remains};
use trellis_cluster::wire::{has_items, shard_map_in};
use trellis_env::Boxed;
use trellis_spec::layout::{Forced, Layout, Partition};
use trellis_spec::quorum::NodeId;
use trellis_spec::row::{
    Body, BucketId, BucketState, ITEM_SHARDS, Object, Placement, Row, RowKey, bucket_of, successor,
};
use trellis_spec::shard::{ShardId, ShardMap};

/// How long all rows may be looked at. What was not looked at then is not known.
const WITHIN: Duration = Duration::from_secs(5);
/// Rows of a bucket that are looked at: the share that is lost is about that of all.
const SAMPLE: u64 = 5_000;
/// Buckets or partitions that are looked at, at a time.
const AT_A_TIME: usize = 8;
/// About the size of a block.
const BLOCK_BYTES: u64 = 1 << 20;
/// With more blocks than this an object is as good as lost where any are.
const BLOCKS_MAX: u64 = 10_000;
/// All of an object, or of a bucket.
const ALL: u64 = 1_000_000;

/// The effects of a forced layout on buckets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Losses {
    /// The outcome for bucket metadata, bucket names and access keys.
    pub names_and_keys: Fate,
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
    pub objects: Fate,
    /// The estimated percentage of objects that are lost, or null if it is unknown.
    pub lost_percent: Option<u8>,
    /// The outcome for the K2V items in the bucket, or null if it has never had any.
    #[serde(default)]
    pub items: Option<Fate>,
}

/// The effect of a forced layout on a set of data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "LossOutcome"))]
#[serde(rename_all = "kebab-case")]
pub enum Fate {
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

/// Who is asked, and what is lost.
struct Look<'a> {
    coordinator: &'a Coordinator,
    newest: &'a Layout,
    forced: &'a Forced,
    up: &'a BTreeSet<NodeId>,
    /// Partitions of blocks, and how many of them are gone.
    blocks: (u64, u64),
}

/// The effects of forcing on each bucket, judged by what the remaining nodes hold; those that are `up` can be asked.
pub async fn losses(coordinator: &Coordinator, newest: &Layout, forced: &Forced, up: &BTreeSet<NodeId>) -> Losses {
    let gone = |partition: &Partition| forced.gone.contains(partition);
    let look = Look {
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
    let until = clock.monotonic() + WITHIN;
    let left = || until.saturating_sub(clock.monotonic());
    let names_and_keys = look.fate(system);
    let named = coordinator.env.timeout(left(), look.named(system)).await;
    let Some(named) = named.ok().flatten() else {
        return Losses {
            names_and_keys: names_and_keys.max(Fate::Unknown),
            buckets: Vec::new(),
            nameless_buckets: 0,
        };
    };
    let look_at = |(name, bucket): (&String, &Option<Index>)| look.loss(name.clone(), bucket.clone(), until);
    let looking: Vec<Boxed<'_, BucketLoss>> = named.iter().map(look_at).collect();
    let buckets = futures_util::stream::iter(looking).buffered(AT_A_TIME).collect().await;
    let indexes = named.values().flatten();
    let known: BTreeSet<BucketId> = indexes
        .flat_map(|(id, shards, _)| shards.iter().chain([id]))
        .copied()
        .collect();
    let nameless_buckets = match names_and_keys {
        Fate::Lost | Fate::SomeLost => look.nameless(&known, left()).await,
        Fate::Kept | Fate::NewestInDoubt | Fate::Unknown => 0,
    };
    Losses {
        names_and_keys,
        buckets,
        nameless_buckets,
    }
}

/// A bucket, the shards of its index, and whether it has K2V items.
type Index = (BucketId, Vec<ShardId>, bool);

impl Look<'_> {
    /// What becomes of the rows of a partition.
    fn fate(&self, partition: Partition) -> Fate {
        if self.forced.gone.contains(&partition) {
            // New owners may have copied something before the old ones were lost.
            let holders = holders(self.coordinator, partition);
            return match holders.iter().all(|node| self.forced.lost.contains(node)) {
                true => Fate::Lost,
                false => Fate::SomeLost,
            };
        }
        match self.forced.doubtful.contains(&partition) {
            true => Fate::NewestInDoubt,
            false => Fate::Kept,
        }
    }

    /// Rows that begin with `prefix`, as long as `each` wants more; it may name a key to go on from. Nothing if nobody
    /// answers.
    async fn rows(
        &self,
        partition: Partition,
        prefix: &[u8],
        mut each: impl FnMut(&RowKey, &Row) -> Next,
    ) -> Option<()> {
        let holders = holders(self.coordinator, partition);
        let left = holders.iter().filter(|node| !self.forced.lost.contains(node));
        let left: Vec<NodeId> = left.copied().collect();
        if left.is_empty() {
            return Some(());
        }
        let asked: Vec<NodeId> = left.into_iter().filter(|node| self.up.contains(node)).collect();
        let (mut from, to) = (prefix.to_vec(), successor(prefix)?);
        'pages: loop {
            let page = scan_remains(self.coordinator, partition, &asked, &from, &to).await?;
            for (key, held) in &page.rows {
                let Some(row) = held.content.live() else { continue };
                match each(key, row) {
                    Next::Row => {}
                    Next::From(next) => {
                        from = next;
                        continue 'pages;
                    }
                    Next::Enough => return Some(()),
                }
            }
            match page.next {
                Some(next) => from = next,
                None => return Some(()),
            }
        }
    }

    /// All buckets by name; without an index where the bucket's row is lost.
    async fn named(&self, system: Partition) -> Option<BTreeMap<String, Option<Index>>> {
        let (mut names, mut buckets) = (Vec::new(), BTreeMap::new());
        self.rows(system, b"n", |key, row| {
            if let (Row::Name(name), Some((_, text))) = (row, key.split_first()) {
                names.push((String::from_utf8_lossy(text).into_owned(), name.bucket));
            }
            Next::Row
        })
        .await?;
        self.rows(system, b"b", |_, row| {
            if let Some(bucket) = row.bucket() {
                let map = shard_map_in(row).unwrap_or_else(|| ShardMap::single(bucket.id));
                let shards = map.shards().iter().map(|shard| shard.id).collect();
                let index: Index = (bucket.id, shards, has_items(row));
                buckets.insert(bucket.id, (index, bucket.state == BucketState::Deleted));
            }
            Next::Row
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
                Err(_) => (Fate::Unknown, None),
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
    fn items(&self, bucket: BucketId) -> Fate {
        let shards = (0..ITEM_SHARDS).map(|shard| self.fate(Placement::Items(bucket, shard).partition(self.newest)));
        let fates: BTreeSet<Fate> = shards.collect();
        match fates.last() {
            Some(Fate::Lost) if fates.len() > 1 => Fate::SomeLost,
            worst => worst.copied().unwrap_or(Fate::Kept),
        }
    }

    async fn bucket(&self, index: Option<&Index>) -> (Fate, Option<u8>) {
        let Some((_, shards, _)) = index else {
            return (Fate::Lost, Some(100));
        };
        let (mut worst, mut lost, mut is_known) = (Fate::Kept, 0, true);
        for &shard in shards {
            let partition = Placement::Index(shard, 0).partition(self.newest);
            let fate = self.fate(partition);
            worst = worst.max(fate);
            match fate {
                Fate::Lost => lost += ALL,
                Fate::SomeLost | Fate::Unknown => is_known = false,
                Fate::Kept | Fate::NewestInDoubt if self.blocks.1 == 0 => {}
                Fate::Kept | Fate::NewestInDoubt => match self.lost_objects(partition, shard).await {
                    Some(some) => lost += some,
                    None => return (Fate::Unknown, None),
                },
            }
        }
        if !is_known {
            return (Fate::SomeLost, None);
        }
        let lost = lost / shards.len().max(1) as u64;
        let mut blocks = self.newest.block_partitions();
        match lost {
            ALL.. => (Fate::Lost, Some(100)),
            // Neither nothing nor all, however little it is.
            1.. => (Fate::SomeLost, u8::try_from((lost * 100 / ALL).clamp(1, 99)).ok()),
            0 if blocks.any(|partition| self.forced.doubtful.contains(&partition)) => {
                (worst.max(Fate::NewestInDoubt), Some(0))
            }
            0 => (worst, Some(0)),
        }
    }

    /// Estimates the share of a bucket's objects and versions in a partition whose blocks are gone. Current rows are copies
    /// of versions, and are not counted.
    async fn lost_objects(&self, partition: Partition, bucket: BucketId) -> Option<u64> {
        let (mut seen, mut lost) = (0, 0);
        for table in [bucket.objects_from(b""), bucket.versions_from(b"")] {
            let limit = seen + SAMPLE;
            self.rows(partition, &table, |_, row| {
                if let Some(object) = row.object() {
                    seen += 1;
                    lost += self.lost_of(object);
                }
                match seen < limit {
                    true => Next::Row,
                    false => Next::Enough,
                }
            })
            .await?;
        }
        Some(match (lost, seen) {
            (0, _) | (_, 0) => 0,
            (lost, seen) => (lost / seen).max(1),
        })
    }

    /// How likely an object is lost, of [`ALL`].
    fn lost_of(&self, object: &Object) -> u64 {
        let is_gone = |partition| self.forced.gone.contains(&partition);
        match &object.body {
            Body::Inline(_) => 0,
            Body::Blocks(blocks) => {
                let mut names = blocks.iter().map(|block| self.newest.block_partition_of(&block.name.0));
                if names.any(is_gone) { ALL } else { 0 }
            }
            Body::Paged(pages) if is_gone(Placement::Manifest(pages.manifest).partition(self.newest)) => ALL,
            // Its blocks are named elsewhere; they are spread over all partitions.
            Body::Paged(_) => {
                let (all, gone) = self.blocks;
                let keeps = |kept: u64, _| kept * all.saturating_sub(gone) / all.max(1);
                ALL - (0..object.size.div_ceil(BLOCK_BYTES).min(BLOCKS_MAX)).fold(ALL, keeps)
            }
        }
    }

    /// Buckets of which objects or uploads are left, beside those that are known by name.
    async fn nameless(&self, known: &BTreeSet<BucketId>, within: Duration) -> u64 {
        let mut found = BTreeSet::new();
        let partitions = self.newest.row_partitions();
        let looking: Vec<Boxed<'_, BTreeSet<BucketId>>> =
            partitions.map(|partition| self.buckets_in(partition)).collect();
        let mut looking = futures_util::stream::iter(looking).buffer_unordered(AT_A_TIME);
        let all = async {
            while let Some(more) = looking.next().await {
                found.extend(more);
            }
        };
        // Those that were found in time are told.
        let _ = self.coordinator.env.timeout(within, all).await;
        found.difference(known).count() as u64
    }

    /// The buckets of which a partition has objects, versions or uploads.
    fn buckets_in(&self, partition: Partition) -> Boxed<'_, BTreeSet<BucketId>> {
        Box::pin(async move {
            let mut found = BTreeSet::new();
            for table in [b"o", b"v", b"u"] {
                // Who does not answer shows none.
                self.rows(partition, table, |key, _| {
                    let Some(bucket) = bucket_of(key) else { return Next::Row };
                    found.insert(bucket);
                    let all_of_it = key.get(..1 + bucket.0.len()).and_then(successor);
                    all_of_it.map_or(Next::Enough, Next::From)
                })
                .await;
            }
            found
        })
    }
}

/// Where to go on.
enum Next {
    Row,
    From(RowKey),
    Enough,
}
