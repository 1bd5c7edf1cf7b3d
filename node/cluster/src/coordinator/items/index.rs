//! Operations on all shards of a bucket's K2V items: reading its index of partition keys, and checking that it is empty
//! before it is deleted.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_s3api::store::items::KeyRange;
use trellis_spec::causal::Counts;
use trellis_spec::causal::index::{EmptinessCheck, IndexPage, IndexReport, IndexScan, Occupancy};
use trellis_spec::gate::Emptiness;
use trellis_spec::quorum::ReplicaSets;
use trellis_spec::row::{BucketId, ITEM_SHARDS, Placement, RowKey};
use trellis_spec::stamp::Stamp;
use trellis_spec::trace::items::ItemRecord;

use super::driver::Exchange;
use super::traced::RunOf;
use super::{ItemClient, ItemError, ItemPage};
use crate::common::item_keys::{DirectedKey, ItemRange, bucket_in};
use crate::coordinator::Coordinator;
use crate::coordinator::routing::place::Place;
use crate::coordinator::rows::operations::ClusterError;
use crate::replica::items::message::{ItemCall, ItemReply};

/// A page requests twice its average share from each partition, and this many keys more, so that it is rarely short.
const EXTRA_KEYS: usize = 4;
/// The number of partition keys whose items are counted concurrently.
const CONCURRENT_COUNTS: usize = 16;

impl Coordinator {
    /// The places of a bucket's item shards, by shard. Shards that share the partition of an earlier one are omitted.
    pub fn item_places(&self, bucket: BucketId) -> Vec<(u16, Place)> {
        let mut places: Vec<(u16, Place)> = Vec::new();
        for shard in 0..ITEM_SHARDS {
            let place = self.place(&Placement::Items(bucket, shard));
            if places.iter().all(|(_, earlier)| earlier.partition != place.partition) {
                places.push((shard, place));
            }
        }
        places
    }
}

impl ItemClient<'_> {
    /// Reads the counts of the first partition keys of a range: at most `limit`.
    #[boxed]
    pub async fn read_index(&self, range: &ItemRange, limit: usize) -> Result<ItemPage<Counts>, ItemError> {
        let places = self.coordinator.item_places(bucket_in(&range.parent));
        let keys_per_partition = ((limit / places.len()).saturating_mul(2).saturating_add(EXTRA_KEYS)).min(limit);
        let keys_per_partition = u32::try_from(keys_per_partition).unwrap_or(u32::MAX);
        let scans = places.into_iter().map(|(_, place)| {
            let call_for = move |()| ItemCall::Index(range.clone(), keys_per_partition);
            (self.coordinator).exchange::<IndexScan<DirectedKey, NodeRules>>(place, (), call_for, None)
        });
        let mut merged = BTreeMap::new();
        let mut bound = None;
        for result in join_all(scans).await {
            let error = result.rejections.of_range();
            let mut page = self.record_gate(result).ok_or(error)?;
            merged.append(&mut page.counts);
            bound = bound.into_iter().chain(page.bound).min();
        }
        let bound = bound.into_iter().chain(merged.keys().nth(limit).cloned()).min();
        merged.retain(|key, _| bound.as_ref().is_none_or(|bound| key < bound));
        let counts = stream::iter(merged).map(|(key, agreed_counts)| self.count(key.into_key(), agreed_counts));
        let mut entries: Vec<(RowKey, Counts)> = counts.buffered(CONCURRENT_COUNTS).try_collect().await?;
        entries.retain(|(_, counts)| counts.entries > 0);
        let next = bound.map(DirectedKey::into_key);
        Ok(ItemPage { entries, next })
    }

    /// Counts the items of a partition key by reading them, unless a quorum has agreed on its counts.
    async fn count(&self, prefix: RowKey, agreed_counts: Option<Counts>) -> Result<(RowKey, Counts), ItemError> {
        if let Some(counts) = agreed_counts {
            return Ok((prefix, counts));
        }
        let mut range = ItemRange::new(prefix.clone(), &KeyRange::default());
        let mut total = Counts::default();
        loop {
            let page = self.read_page(&range, usize::MAX, true).await?;
            for counts in page.entries.iter().map(|(_, siblings)| siblings.counts()) {
                total.entries += counts.entries;
                total.conflicts += counts.conflicts;
                total.values += counts.values;
                total.bytes += counts.bytes;
            }
            match page.next {
                Some(next) => range.advance_to(next),
                None => return Ok((prefix, total)),
            }
        }
    }

    /// Checks whether a bucket has a live value, for the deletion of the bucket that has blocked further writes under
    /// `ballot`.
    #[boxed]
    pub async fn emptiness(&self, bucket: BucketId, ballot: Stamp) -> Result<Emptiness, ClusterError> {
        let checks = self.coordinator.item_places(bucket).into_iter().map(|(_, place)| {
            let call_for = move |()| ItemCall::Occupancy(bucket);
            (self.coordinator).exchange::<EmptinessCheck<NodeRules>>(place, ballot, call_for, None)
        });
        let outcomes: Vec<_> = join_all(checks).await.into_iter().map(|result| result.outcome).collect();
        Emptiness::of_all::<NodeRules>(&outcomes).ok_or(ClusterError::NoQuorum)
    }
}

impl Exchange for IndexScan<DirectedKey, NodeRules> {
    type Argument = ();
    type Request = ();
    type Response = IndexReport<DirectedKey>;
    type Outcome = Option<IndexPage<DirectedKey>>;

    fn create((): (), sets: ReplicaSets) -> Self {
        Self::new(sets)
    }

    fn record(run: RunOf<Self>) -> ItemRecord {
        ItemRecord::Index(run)
    }

    fn response(reply: ItemReply) -> Option<Self::Response> {
        let ItemReply::Index(totals, bound) = reply else {
            return None;
        };
        Some(IndexReport { totals, bound })
    }
}

impl Exchange for EmptinessCheck<NodeRules> {
    type Argument = Stamp;
    type Request = ();
    type Response = Occupancy;
    type Outcome = Option<Emptiness>;

    fn create(ballot: Stamp, sets: ReplicaSets) -> Self {
        Self::new(ballot, sets)
    }

    fn record(run: RunOf<Self>) -> ItemRecord {
        ItemRecord::Emptiness(run)
    }

    fn response(reply: ItemReply) -> Option<Self::Response> {
        let ItemReply::Occupancy(occupancy) = reply else {
            return None;
        };
        Some(occupancy)
    }
}
