//! Queries the usage counters of buckets.

use std::collections::BTreeMap;
use std::sync::Arc;

use trellis_cluster::{ObjectCounts, Usage};
use trellis_s3api::bucket::{BucketId, BucketInfo};
use trellis_s3api::settings::Settings;
use trellis_s3api::settings::versioning::Versioning;

use super::Buckets;
use crate::common::ids::bucket_id;
use crate::common::index::BucketIndex;

impl Buckets {
    /// The usage of these buckets, in one round trip. A bucket is omitted if no replica can report its usage.
    pub async fn usage(&self, buckets: &[BucketInfo]) -> BTreeMap<BucketId, Usage> {
        let ids: Vec<_> = buckets.iter().map(bucket_id).collect();
        let with_items = self.marked_among(&ids);
        let usage = self.coordinator.usage(&ids, BucketIndex::SHARDS, &with_items).await;
        usage.into_iter().map(|(id, usage)| (BucketId(id.0), usage)).collect()
    }

    /// Like [`Self::usage`], with the objects of each bucket by kind.
    pub async fn usage_with_counts(
        &self,
        buckets: &[(BucketInfo, Arc<Settings>)],
    ) -> BTreeMap<BucketId, (Usage, Option<ObjectCounts>)> {
        let ids: Vec<_> = buckets.iter().map(|(bucket, _)| bucket_id(bucket)).collect();
        let with_items = self.marked_among(&ids);
        let reports = self.coordinator.usage_with_counts(&ids, BucketIndex::SHARDS, &with_items).await;
        let describe = |(bucket, settings): &(BucketInfo, Arc<Settings>)| {
            let (usage, mut counts) = *reports.get(&bucket_id(bucket))?;
            // Such a bucket has only current objects, so its counts are known even if no replica reports them.
            if settings.versioning() == Versioning::Unversioned && !with_items.contains(&bucket_id(bucket)) {
                counts = Some(ObjectCounts { current_objects: usage.objects, ..ObjectCounts::default() });
            }
            Some((bucket.id, (usage, counts)))
        };
        buckets.iter().filter_map(describe).collect()
    }
}
