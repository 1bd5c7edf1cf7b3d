//! Reports the usage of buckets on this replica to a coordinator.
//!
//! A *fence* is the row that records a shard's key range and the version of its shard map (`docs/design/sharding.md`).

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use trellis_link::Message;
use trellis_spec::causal::index::Totals;
use trellis_spec::layout::{LayoutMark, Partition, View};
use trellis_spec::row::BucketId;

use super::RowReplica;
use crate::common::keyspace::PartitionEpoch;
use crate::replica::cells::counters::UsageCounters;
use crate::replica::fencing::{ReplicaError, RequestContext};
use crate::wire::{decode, encode};

/// A query for the usage of buckets, grouped by partition.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct UsageRequest {
    pub newest: LayoutMark,
    pub partitions: Vec<(Partition, View, Vec<BucketId>)>,
}

/// The counters for each partition of a query; `None` if the replica cannot report them.
pub(crate) type UsageReports = Vec<Option<Vec<UsageCounters>>>;

/// The highest version among the fences of the queried shards, for each bucket that has any. If it is above that of the
/// sender's shard map, the query has missed a shard. It is the body of the response, which earlier versions ignore.
pub(crate) type MapVersions = BTreeMap<BucketId, u64>;

impl RowReplica<'_> {
    /// Serves a peer's usage query, given without its tag.
    pub(in crate::replica) async fn serve_usage(&self, encoded: &[u8]) -> Message {
        let (reports, versions) = match decode(encoded) {
            Ok(request) => self.report_usage(&request).await,
            Err(_) => Default::default(),
        };
        Message {
            head: encode(&reports),
            body: if versions.is_empty() {
                Bytes::new()
            } else {
                encode(&versions)
            },
        }
    }

    pub(crate) async fn report_usage(&self, request: &UsageRequest) -> (UsageReports, MapVersions) {
        let (mut reports, mut versions) = (
            UsageReports::with_capacity(request.partitions.len()),
            MapVersions::new(),
        );
        for (partition, view, buckets) in &request.partitions {
            let context = RequestContext::of_reader(*partition, *view, request.newest);
            let counters = self.usage_in(context, buckets, &mut versions).await;
            reports.push(counters.unwrap_or_else(|error| {
                tracing::debug!(refused = %error, "rejected a bucket usage query");
                None
            }));
        }
        (reports, versions)
    }

    async fn usage_in(
        &self,
        context: RequestContext,
        buckets: &[BucketId],
        versions: &mut MapVersions,
    ) -> Result<Option<Vec<UsageCounters>>, ReplicaError> {
        let (epoch, counters) = {
            let mut rows = self.replica.cells.lock(context.partition);
            let epoch = PartitionEpoch::of(&self.replica.admit(context)?);
            (epoch, rows.counters(epoch, buckets)?)
        };
        let Some(mut counters) = counters else { return Ok(None) };
        // A K2V item with a live value counts as an object.
        for (usage, bucket) in counters.value.iter_mut().zip(buckets) {
            if let Some(fence) = self.replica.shards().fence(epoch, *bucket)? {
                let version = versions.entry(fence.bucket).or_default();
                *version = fence.version.max(*version);
            }
            let items = self.replica.items().item_sums(epoch, *bucket)?;
            let Totals { counts, digest } = items.value.totals;
            *usage = usage.plus(UsageCounters {
                objects: counts.entries,
                bytes: counts.bytes,
                uploads: 0,
                written_by: digest,
            });
            counters.written_at = counters.written_at.max(items.written_at);
        }
        self.replica.durable(counters.written_at).await?;
        Ok(Some(counters.value))
    }
}
