//! The usage of buckets together with their [`ObjectCounts`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use trellis_env::boxed;
use trellis_spec::row::BucketId;
use trellis_spec::shard::ShardMap;

use super::usage::{PartitionQuery, Scope, Usage};
use crate::coordinator::Coordinator;
use crate::replica::cells::object_counts::ObjectCounts;

impl Coordinator {
    /// Like [`Self::usage`], and also divides the objects of each bucket by kind. The counts are `None` while
    /// the replicas are counting their rows after a start, or store a moving range twice.
    #[boxed]
    pub async fn usage_with_counts(
        &self,
        buckets: &[BucketId],
        shards: u16,
        with_items: &BTreeSet<BucketId>,
    ) -> BTreeMap<BucketId, (Usage, Option<ObjectCounts>)> {
        let scope = Scope { shards, with_items, with_counts: true };
        self.agreed_usage(buckets, scope).await
    }
}

/// Adds up the counts of all partitions and range shards of each bucket. A bucket is omitted if one of them is missing.
pub(super) fn counts_by_bucket(queries: &[PartitionQuery], maps: &[Arc<ShardMap>]) -> BTreeMap<BucketId, ObjectCounts> {
    let plus = |sum: Option<ObjectCounts>, part: Option<ObjectCounts>| Some(sum?.plus(part?));
    let mut sums: BTreeMap<BucketId, Option<ObjectCounts>> = BTreeMap::new();
    for (id, counts) in queries.iter().flat_map(PartitionQuery::object_counts) {
        let sum = sums.entry(id).or_insert(Some(ObjectCounts::default()));
        *sum = plus(*sum, counts);
    }
    for map in maps {
        let shards = map.counted_ids().into_iter().map(|shard| sums.remove(&shard).flatten());
        let total = shards.fold(Some(ObjectCounts::default()), plus);
        let has_overlap = map.current_move().is_some_and(|moving| moving.overlap.is_some());
        sums.insert(map.bucket(), total.filter(|_| !has_overlap));
    }
    sums.into_iter().filter_map(|(id, sum)| Some((id, sum?))).collect()
}
