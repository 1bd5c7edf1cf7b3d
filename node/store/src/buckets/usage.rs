//! How much buckets hold.

use std::collections::BTreeMap;

use trellis_cluster::Usage;
use trellis_s3api::bucket::{BucketId, BucketInfo};

use super::Buckets;
use crate::common::ids::bucket_id;
use crate::common::index::BucketIndex;

impl Buckets {
    /// What buckets hold, in one round trip for all of them. One is missing where no replica can tell.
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
