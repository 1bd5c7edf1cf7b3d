//! Quorum reads of bucket usage: one request to each node, regardless of the number of buckets.
//!
//! [`trellis_spec::usage`] decides which replicas are queried and when a result is exact. This module batches the requests,
//! and adds timeouts and retries.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{FuturesUnordered, StreamExt};
use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_env::tags::message::USAGE;
use trellis_link::{Message, SINCE_USAGE};
use trellis_spec::layout::{Partition, View};
use trellis_spec::quorum::{NodeId, ReplicaSets};
use trellis_spec::row::{BucketId, ITEM_SHARDS, Placement};
use trellis_spec::shard::{ShardId, ShardMap};
pub use trellis_spec::usage::Usage;
use trellis_spec::usage::{Report, estimate, voters};

use crate::coordinator::Coordinator;
use crate::coordinator::quorum::calls::Calls;
use crate::peers::standing::Standing;
use crate::replica::tallies::Tally;
use crate::replica::usage::{Answers, MapVersions, Question};
use crate::wire::{decode, encode};

/// Answers that come later are not waited for.
const PATIENCE: Duration = Duration::from_secs(1);
/// Where no majority agrees it is asked again, so many times in all, with these pauses.
const ROUNDS: u32 = 3;
const PAUSE: Duration = Duration::from_millis(20);
/// Buckets that are asked about at a time: a message has room for them.
const BUCKETS_MAX: usize = 10_000;

/// A partition that is asked about.
struct Asked {
    partition: Partition,
    view: View,
    voters: ReplicaSets,
    buckets: Vec<BucketId>,
    told: BTreeMap<NodeId, Vec<Tally>>,
}

impl Calls {
    async fn ask_usage(&self, node: NodeId, question: Question) -> (Answers, MapVersions) {
        if node != self.me {
            if !self.speaks(node, SINCE_USAGE) {
                return Default::default();
            }
            let head = [&[USAGE], &encode(&question)[..]].concat().into();
            let message = Message {
                head,
                body: Bytes::new(),
            };
            let answer = self.send_once(node, message).await;
            let decoded =
                |answer: Message| Some((decode(&answer.head).ok()?, decode(&answer.body).unwrap_or_default()));
            return answer.and_then(decoded).unwrap_or_default();
        }
        let is_welcome = match self.replica.standing() {
            Some(standing) => !Standing::is_refused(standing) && standing.is_welcome().await,
            None => true,
        };
        match is_welcome && self.layouts().now().fenced().is_none() {
            true => self.replica.tell_usage(&question).await,
            false => Default::default(),
        }
    }
}

impl Asked {
    fn question(&self) -> (Partition, View, Vec<BucketId>) {
        (self.partition, self.view, self.buckets.clone())
    }

    /// The usage of the bucket at this position in `buckets`; `None` if no replica has reported it.
    fn estimate(&self, bucket: usize) -> Option<Usage> {
        let reports = self.told.iter();
        let reports = reports.filter_map(|(node, tallies)| Some((*node, report(tallies.get(bucket)?))));
        estimate::<NodeRules>(&self.voters, reports)
    }

    fn is_agreed(&self) -> bool {
        (0..self.buckets.len()).all(|bucket| self.estimate(bucket).is_some_and(|usage| usage.is_exact))
    }
}

impl Coordinator {
    /// What buckets hold whose indexes have so many shards. One is missing where no replica can tell.
    pub async fn usage(&self, buckets: &[BucketId], shards: u16) -> BTreeMap<BucketId, Usage> {
        self.usage_with_items(buckets, shards, &BTreeSet::new()).await
    }

    /// The same, including the K2V items of the buckets in `with_items`.
    #[boxed]
    pub async fn usage_with_items(
        &self,
        buckets: &[BucketId],
        shards: u16,
        with_items: &BTreeSet<BucketId>,
    ) -> BTreeMap<BucketId, Usage> {
        let mut usage = BTreeMap::new();
        let at_a_time = match with_items.len() < BUCKETS_MAX / usize::from(ITEM_SHARDS) {
            true => BUCKETS_MAX,
            false => BUCKETS_MAX / usize::from(ITEM_SHARDS),
        };
        for some in buckets.chunks(at_a_time) {
            let (mut asked, mut maps) = self.ask_shards(some, shards, with_items).await;
            for _ in 1..ROUNDS {
                if asked.iter().all(Asked::is_agreed) {
                    break;
                }
                self.env.clock.sleep(PAUSE).await;
                (asked, maps) = self.ask_shards(some, shards, with_items).await;
            }
            usage.extend(by_bucket(summed(&asked), &maps));
        }
        usage
    }

    /// The same after one question, whether or not a majority agrees.
    pub async fn usage_now(&self, buckets: &[BucketId], shards: u16) -> BTreeMap<BucketId, Usage> {
        self.usage_now_with_items(buckets, shards, &BTreeSet::new()).await
    }

    /// The same, including the K2V items of the buckets in `with_items`.
    #[boxed]
    pub async fn usage_now_with_items(
        &self,
        buckets: &[BucketId],
        shards: u16,
        with_items: &BTreeSet<BucketId>,
    ) -> BTreeMap<BucketId, Usage> {
        let (asked, maps) = self.ask_shards(buckets, shards, with_items).await;
        by_bucket(summed(&asked), &maps)
    }

    /// The usage of individual shards, after one query. It includes rows that are moving in or out.
    #[boxed]
    pub async fn usage_of_shards(&self, shards: &[ShardId]) -> BTreeMap<ShardId, Usage> {
        summed(&self.ask(shards, 1, &BTreeSet::new()).await.0)
    }

    /// Queries all range shards of these buckets, and also returns the maps of those that have been split. A query under a stale
    /// map is repeated. If the map cannot be refreshed, the bucket is omitted.
    #[boxed]
    async fn ask_shards(
        &self,
        buckets: &[BucketId],
        shards: u16,
        with_items: &BTreeSet<BucketId>,
    ) -> (Vec<Asked>, Vec<Arc<ShardMap>>) {
        let (mut buckets, mut tries) = (buckets.to_vec(), 0);
        loop {
            let maps: Vec<_> = buckets.iter().filter_map(|id| self.shard_maps.get(*id)).collect();
            let others = maps.iter().flat_map(|map| map.counted().into_iter().skip(1));
            let counted: Vec<ShardId> = buckets.iter().copied().chain(others).collect();
            let (asked, mut stale) = self.ask(&counted, shards, with_items).await;
            for map in &maps {
                if stale
                    .get(&map.bucket())
                    .is_some_and(|version| *version <= map.version())
                {
                    stale.remove(&map.bucket());
                }
            }
            stale.retain(|bucket, _| buckets.contains(bucket));
            if stale.is_empty() {
                return (asked, maps);
            }
            tries += 1;
            if tries >= ROUNDS {
                buckets.retain(|bucket| !stale.contains_key(bucket));
                continue;
            }
            for (bucket, version) in stale {
                self.refresh_shard_map(bucket, version).await;
            }
        }
    }

    async fn ask(
        &self,
        buckets: &[BucketId],
        shards: u16,
        with_items: &BTreeSet<BucketId>,
    ) -> (Vec<Asked>, MapVersions) {
        let mut partitions: BTreeMap<Partition, Asked> = BTreeMap::new();
        for bucket in buckets {
            let item_shards = if with_items.contains(bucket) { ITEM_SHARDS } else { 0 };
            let of_items = (0..item_shards).map(|shard| Placement::Items(*bucket, shard));
            for placement in (0..shards)
                .map(|shard| Placement::Index(*bucket, shard))
                .chain(of_items)
            {
                let asked = self.asked(&placement);
                let asked = partitions.entry(asked.partition).or_insert(asked);
                if asked.buckets.last() != Some(bucket) {
                    asked.buckets.push(*bucket);
                }
            }
        }
        let mut asked: Vec<Asked> = partitions.into_values().collect();
        let newest = self.layouts().now().mark();
        let mut nodes: BTreeMap<NodeId, Vec<usize>> = BTreeMap::new();
        for (index, asked) in asked.iter().enumerate() {
            for node in asked.voters.members() {
                nodes.entry(node).or_default().push(index);
            }
        }
        let mut calls = FuturesUnordered::new();
        for (node, of) in nodes {
            let partitions = of.iter().map(|index| asked[*index].question()).collect();
            let (through, question) = (self.calls.clone(), Question { newest, partitions });
            calls.push(async move { (node, of, through.ask_usage(node, question).await) });
        }
        let mut versions = MapVersions::new();
        let listen = async {
            while let Some((node, of, (answers, fences))) = calls.next().await {
                for (bucket, version) in fences {
                    let highest = versions.entry(bucket).or_default();
                    *highest = version.max(*highest);
                }
                for (index, tallies) in of.into_iter().zip(answers) {
                    if let Some(tallies) = tallies {
                        asked[index].told.insert(node, tallies);
                    }
                }
                if asked.iter().all(Asked::is_agreed) {
                    break;
                }
            }
        };
        // Who did not answer in time has said nothing.
        let _ = self.env.timeout(PATIENCE, listen).await;
        (asked, versions)
    }

    fn asked(&self, placement: &Placement) -> Asked {
        let known = self.layouts().now();
        let knowledge = &known.peer.knowledge;
        let partition = knowledge
            .newest()
            .map_or(Partition(0), |layout| placement.partition(layout));
        let view = knowledge.view(partition);
        Asked {
            partition,
            view,
            voters: voters::<NodeRules>(knowledge, partition),
            buckets: Vec::new(),
            told: BTreeMap::new(),
        }
    }
}

/// Replaces the usage of range shards with that of their buckets. A bucket is omitted if one of its shards is missing.
fn by_bucket(mut usage: BTreeMap<ShardId, Usage>, maps: &[Arc<ShardMap>]) -> BTreeMap<BucketId, Usage> {
    for map in maps {
        let overlap = map.moving().and_then(|moving| moving.overlap);
        if let Some((overlap, reported)) = overlap.and_then(|overlap| Some((overlap, usage.get_mut(&overlap.shard)?))) {
            *reported = overlap.correct(*reported);
        }
        let shards = map.counted().into_iter().map(|shard| usage.remove(&shard));
        let total = shards.reduce(|sum, shard| Some(sum?.plus(shard?))).flatten();
        usage.extend(total.map(|total| (map.bucket(), total)));
    }
    usage
}

/// Adds up the partitions of each ID. An ID is omitted if no replica has reported one of its partitions.
fn summed(asked: &[Asked]) -> BTreeMap<BucketId, Usage> {
    let mut sums: BTreeMap<BucketId, Option<Usage>> = BTreeMap::new();
    for asked in asked {
        for (index, bucket) in asked.buckets.iter().enumerate() {
            let shard = asked.estimate(index);
            sums.entry(*bucket)
                .and_modify(|sum| *sum = sum.zip(shard).map(|(sum, shard)| sum.plus(shard)))
                .or_insert(shard);
        }
    }
    let usage = sums.into_iter().filter_map(|(bucket, sum)| Some((bucket, sum?)));
    usage.collect()
}

fn report(tally: &Tally) -> Report {
    Report {
        objects: tally.objects,
        bytes: tally.bytes,
        uploads: tally.uploads,
        written_by: tally.written_by,
    }
}
