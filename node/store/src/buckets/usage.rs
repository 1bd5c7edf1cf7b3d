//! Queries the usage counters of buckets.

use std::collections::BTreeMap;

use trellis_cluster::Usage;
use trellis_s3api::bucket::{BucketId, BucketInfo};

use super::Buckets;
use crate::common::ids::bucket_id;
use crate::common::index::BucketIndex;

impl Buckets {
    /// The usage of these buckets, in one round trip. A bucket is omitted if no replica can report its usage.
    pub async fn usage(&self, buckets: &[BucketInfo]) -> BTreeMap<BucketId, Usage> {
        let ids: Vec<_> = buckets.iter().map(bucket_id).collect();
        let with_items = self.marked_among(&ids);
        let usage = self
            .coordinator
            .usage_with_items(&ids, BucketIndex::SHARDS, &with_items)
            .await;
        usage.into_iter().map(|(id, usage)| (BucketId(id.0), usage)).collect()
    }
}
