//! Quorum reads of bucket usage: one request to each node, regardless of the number of buckets.
//!
//! [`trellis_spec::usage`] decides which replicas are queried and when a result is exact. This module batches the
//! requests, and adds timeouts and retries.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{FuturesUnordered, StreamExt};
use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_spec::layout::{Partition, View};
use trellis_spec::quorum::{NodeId, ReplicaSets};
use trellis_spec::row::{BucketId, ITEM_SHARDS, Placement};
use trellis_spec::shard::{ShardId, ShardMap};
pub use trellis_spec::usage::Usage;
use trellis_spec::usage::{Report, estimate, voters};

use super::object_counts::counts_by_bucket;
use crate::coordinator::Coordinator;
use crate::coordinator::quorum::calls::Calls;
use crate::replica::cells::counters::UsageCounters;
use crate::replica::cells::object_counts::ObjectCounts;
use crate::replica::rows::usage::{MapVersions, UsageReply, UsageRequest, WITH_COUNTS};

/// The timeout for the replies of one round.
const REPLY_TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum number of rounds while no majority agrees.
const ROUNDS: u32 = 3;
/// The delay between two rounds.
const ROUND_DELAY: Duration = Duration::from_millis(20);
/// The maximum number of buckets in one query, so that it fits into a message.
const BUCKETS_MAX: usize = 10_000;

/// What a query covers of each bucket.
#[derive(Clone, Copy)]
pub(super) struct Scope<'a> {
    /// The number of hash shards of an index.
    pub shards: u16,
    /// The buckets whose K2V items are included.
    pub with_items: &'a BTreeSet<BucketId>,
    /// Whether the replicas also report [`ObjectCounts`].
    pub with_counts: bool,
}

impl<'a> Scope<'a> {
    fn without_counts(shards: u16, with_items: &'a BTreeSet<BucketId>) -> Self {
        Scope { shards, with_items, with_counts: false }
    }
}

/// The query about one partition, and the replies to it.
pub(super) struct PartitionQuery {
    partition: Partition,
    view: View,
    voters: ReplicaSets,
    buckets: Vec<BucketId>,
    replies: BTreeMap<NodeId, Vec<UsageCounters>>,
    counts: BTreeMap<NodeId, Vec<ObjectCounts>>,
}

impl Calls {
    async fn query_usage(&self, node: NodeId, request: UsageRequest, with_counts: bool) -> UsageReply {
        if node == self.me && !self.may_report_own_usage().await {
            return UsageReply::default();
        }
        let body = Bytes::from_static(if with_counts { WITH_COUNTS } else { &[] });
        self.ask(node, (request, body)).await.unwrap_or_default()
    }

    async fn may_report_own_usage(&self) -> bool {
        let is_trusted = match self.replica.peer_trust() {
            Some(peer_trust) => !peer_trust.is_refused() && peer_trust.is_accepted().await,
            None => true,
        };
        is_trusted && self.layouts().now().fenced().is_none()
    }
}

impl PartitionQuery {
    fn request_entry(&self) -> (Partition, View, Vec<BucketId>) {
        (self.partition, self.view, self.buckets.clone())
    }

    /// The usage of the bucket at this position in `buckets`; `None` if no replica has reported it.
    fn estimate(&self, bucket: usize) -> Option<Usage> {
        let reports = self.replies.iter();
        let reports = reports.filter_map(|(node, counters)| Some((*node, report(counters.get(bucket)?))));
        estimate::<NodeRules>(&self.voters, reports)
    }

    /// The counts of each bucket, from a replica that reported the estimated usage.
    pub(super) fn object_counts(&self) -> impl Iterator<Item = (BucketId, Option<ObjectCounts>)> {
        let counts_at = move |index: usize| {
            let usage = self.estimate(index)?;
            self.counts.iter().find_map(|(node, counts)| {
                let counters = self.replies.get(node)?.get(index)?;
                let is_estimate = (counters.objects, counters.bytes) == (usage.objects, usage.bytes);
                counts.get(index).copied().filter(|_| is_estimate)
            })
        };
        let buckets = self.buckets.iter().enumerate();
        buckets.map(move |(index, bucket)| (*bucket, counts_at(index)))
    }

    fn is_agreed(&self) -> bool {
        (0..self.buckets.len()).all(|bucket| self.estimate(bucket).is_some_and(|usage| usage.is_exact))
    }
}

impl Coordinator {
    /// The usage of buckets whose indexes have `shards` shards, including the K2V items of those in `with_items`. A bucket
    /// is omitted if no replica can report it.
    #[boxed]
    pub async fn usage(
        &self,
        buckets: &[BucketId],
        shards: u16,
        with_items: &BTreeSet<BucketId>,
    ) -> BTreeMap<BucketId, Usage> {
        let reports = self.agreed_usage(buckets, Scope::without_counts(shards, with_items)).await;
        reports.into_iter().map(|(id, (usage, _))| (id, usage)).collect()
    }

    /// Queries the usage of buckets, and repeats the query a few times while no majority agrees.
    pub(super) async fn agreed_usage(
        &self,
        buckets: &[BucketId],
        scope: Scope<'_>,
    ) -> BTreeMap<BucketId, (Usage, Option<ObjectCounts>)> {
        let mut reports = BTreeMap::new();
        let chunk_size = if scope.with_items.len() < BUCKETS_MAX / usize::from(ITEM_SHARDS) {
            BUCKETS_MAX
        } else {
            BUCKETS_MAX / usize::from(ITEM_SHARDS)
        };
        for chunk in buckets.chunks(chunk_size) {
            let (mut queries, mut maps) = self.query_shards(chunk, scope).await;
            for _ in 1..ROUNDS {
                if queries.iter().all(PartitionQuery::is_agreed) {
                    break;
                }
                self.env.clock.sleep(ROUND_DELAY).await;
                (queries, maps) = self.query_shards(chunk, scope).await;
            }
            let counts = counts_by_bucket(&queries, &maps);
            let usage = by_bucket(sum_by_id(&queries), &maps).into_iter();
            reports.extend(usage.map(|(id, usage)| (id, (usage, counts.get(&id).copied()))));
        }
        reports
    }

    /// Like [`Self::usage`], but returns after one round even if no majority agrees.
    #[boxed]
    pub async fn usage_now(
        &self,
        buckets: &[BucketId],
        shards: u16,
        with_items: &BTreeSet<BucketId>,
    ) -> BTreeMap<BucketId, Usage> {
        let (queries, maps) = self.query_shards(buckets, Scope::without_counts(shards, with_items)).await;
        by_bucket(sum_by_id(&queries), &maps)
    }

    /// The usage of individual shards, after one query. It includes rows that are moving in or out.
    #[boxed]
    pub async fn usage_of_shards(&self, shards: &[ShardId]) -> BTreeMap<ShardId, Usage> {
        let no_items = BTreeSet::new();
        sum_by_id(&self.query_partitions(shards, Scope::without_counts(1, &no_items)).await.0)
    }

    /// Queries all range shards of these buckets, and also returns the maps of those that have been split. A query
    /// under a stale map is repeated. If the map cannot be refreshed, the bucket is omitted.
    #[boxed]
    async fn query_shards<'a>(
        &'a self,
        buckets: &'a [BucketId],
        scope: Scope<'a>,
    ) -> (Vec<PartitionQuery>, Vec<Arc<ShardMap>>) {
        let mut buckets = buckets.to_vec();
        let mut tries = 0;
        loop {
            let maps: Vec<_> = buckets.iter().filter_map(|id| self.shard_maps.get(*id)).collect();
            let other_shards = maps.iter().flat_map(|map| map.counted_ids().into_iter().skip(1));
            let shard_ids: Vec<ShardId> = buckets.iter().copied().chain(other_shards).collect();
            let (queries, mut stale_maps) = self.query_partitions(&shard_ids, scope).await;
            for map in &maps {
                if stale_maps.get(&map.bucket()).is_some_and(|version| *version <= map.version()) {
                    stale_maps.remove(&map.bucket());
                }
            }
            stale_maps.retain(|bucket, _| buckets.contains(bucket));
            if stale_maps.is_empty() {
                return (queries, maps);
            }
            tries += 1;
            if tries >= ROUNDS {
                buckets.retain(|bucket| !stale_maps.contains_key(bucket));
                continue;
            }
            for (bucket, version) in stale_maps {
                self.refresh_shard_map(bucket, version).await;
            }
        }
    }

    async fn query_partitions(&self, buckets: &[BucketId], scope: Scope<'_>) -> (Vec<PartitionQuery>, MapVersions) {
        let Scope { shards, with_items, with_counts } = scope;
        let mut partitions: BTreeMap<Partition, PartitionQuery> = BTreeMap::new();
        for bucket in buckets {
            let item_shards = if with_items.contains(bucket) { ITEM_SHARDS } else { 0 };
            let item_placements = (0..item_shards).map(|shard| Placement::Items(*bucket, shard));
            for placement in (0..shards).map(|shard| Placement::Index(*bucket, shard)).chain(item_placements) {
                let query = self.new_query(&placement);
                let query = partitions.entry(query.partition).or_insert(query);
                if query.buckets.last() != Some(bucket) {
                    query.buckets.push(*bucket);
                }
            }
        }
        let mut queries: Vec<PartitionQuery> = partitions.into_values().collect();
        let newest = self.layouts().now().mark();
        let mut nodes: BTreeMap<NodeId, Vec<usize>> = BTreeMap::new();
        for (index, query) in queries.iter().enumerate() {
            for node in query.voters.members() {
                nodes.entry(node).or_default().push(index);
            }
        }
        let mut calls = FuturesUnordered::new();
        for (node, query_indexes) in nodes {
            let partitions = query_indexes.iter().map(|index| queries[*index].request_entry()).collect();
            let sender = self.calls.clone();
            let request = UsageRequest { newest, partitions };
            calls.push(async move { (node, query_indexes, sender.query_usage(node, request, with_counts).await) });
        }
        let mut versions = MapVersions::new();
        let collect_replies = async {
            while let Some((node, query_indexes, reply)) = calls.next().await {
                for (bucket, version) in reply.versions {
                    let highest = versions.entry(bucket).or_default();
                    *highest = version.max(*highest);
                }
                for (index, counts) in query_indexes.iter().zip(reply.counts.unwrap_or_default()) {
                    queries[*index].counts.extend(counts.map(|counts| (node, counts)));
                }
                for (index, counters) in query_indexes.into_iter().zip(reply.reports) {
                    if let Some(counters) = counters {
                        queries[index].replies.insert(node, counters);
                    }
                }
                if queries.iter().all(PartitionQuery::is_agreed) {
                    break;
                }
            }
        };
        // After a timeout, the replies so far are the result.
        let _ = self.env.timeout(REPLY_TIMEOUT, collect_replies).await;
        (queries, versions)
    }

    fn new_query(&self, placement: &Placement) -> PartitionQuery {
        let snapshot = self.layouts().now();
        let knowledge = &snapshot.peer.knowledge;
        let partition = knowledge.newest().map_or(Partition(0), |layout| placement.partition(layout));
        let view = knowledge.view(partition);
        PartitionQuery {
            partition,
            view,
            voters: voters::<NodeRules>(knowledge, partition),
            buckets: Vec::new(),
            replies: BTreeMap::new(),
            counts: BTreeMap::new(),
        }
    }
}

/// Replaces the usage of range shards with that of their buckets. A bucket is omitted if one of its shards is missing.
fn by_bucket(mut usage: BTreeMap<ShardId, Usage>, maps: &[Arc<ShardMap>]) -> BTreeMap<BucketId, Usage> {
    for map in maps {
        let overlap = map.current_move().and_then(|moving| moving.overlap);
        if let Some((overlap, reported)) = overlap.and_then(|overlap| Some((overlap, usage.get_mut(&overlap.shard)?))) {
            *reported = overlap.correct(*reported);
        }
        let shards = map.counted_ids().into_iter().map(|shard| usage.remove(&shard));
        let total = shards.reduce(|sum, shard| Some(sum?.plus(shard?))).flatten();
        usage.extend(total.map(|total| (map.bucket(), total)));
    }
    usage
}

/// Adds up the partitions of each ID. An ID is omitted if no replica has reported one of its partitions.
fn sum_by_id(queries: &[PartitionQuery]) -> BTreeMap<BucketId, Usage> {
    let mut sums: BTreeMap<BucketId, Option<Usage>> = BTreeMap::new();
    for query in queries {
        for (index, bucket) in query.buckets.iter().enumerate() {
            let shard = query.estimate(index);
            sums.entry(*bucket)
                .and_modify(|sum| *sum = sum.zip(shard).map(|(sum, shard)| sum.plus(shard)))
                .or_insert(shard);
        }
    }
    let usage = sums.into_iter().filter_map(|(bucket, sum)| Some((bucket, sum?)));
    usage.collect()
}

fn report(counters: &UsageCounters) -> Report {
    Report {
        objects: counters.objects,
        bytes: counters.bytes,
        uploads: counters.uploads,
        written_by: counters.written_by,
    }
}
