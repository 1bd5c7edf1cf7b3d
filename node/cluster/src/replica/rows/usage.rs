//! Reports the usage of buckets on this replica to a coordinator.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use trellis_link::Message;
use trellis_spec::causal::index::Totals;
use trellis_spec::layout::{LayoutMark, Partition, View};
use trellis_spec::row::BucketId;
use trellis_storage::Position;

use super::RowReplica;
use crate::common::keyspace::PartitionEpoch;
use crate::framing::{Framing, FramingError, MessageVisitor};
use crate::replica::Replica;
use crate::replica::cells::counters::UsageCounters;
use crate::replica::cells::object_counts::ObjectCounts;
use crate::replica::fencing::{ReplicaError, RequestContext};
use crate::replica::serve::Serve;
use crate::wire::{decode, encode};

/// A query for the usage of buckets, grouped by partition.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct UsageRequest {
    pub newest: LayoutMark,
    pub partitions: Vec<(Partition, View, Vec<BucketId>)>,
}

/// A [`UsageRequest`] and its body, which is empty or [`WITH_COUNTS`].
pub(crate) type UsageQuery = (UsageRequest, Bytes);

/// The counters for each partition of a query; `None` if the replica cannot report them.
pub(crate) type UsageReports = Vec<Option<Vec<UsageCounters>>>;

/// The highest version among the fences of the queried shards, for each bucket that has any. If it is above that of the
/// sender's shard map, the query has missed a shard. It is the body of the response.
pub(crate) type MapVersions = BTreeMap<BucketId, u64>;

/// The body of a query that also requests [`ObjectCounts`]. The body of its response is then the pair of [`MapVersions`] and
/// [`CountReports`].
pub(crate) const WITH_COUNTS: &[u8] = &[1];

/// The counts for each partition of a query; `None` if the replica cannot report them.
pub(crate) type CountReports = Vec<Option<Vec<ObjectCounts>>>;

/// A replica's reply to a [`UsageRequest`].
#[derive(Debug, Default)]
pub(crate) struct UsageReply {
    pub reports: UsageReports,
    pub versions: MapVersions,
    /// `None` unless counts were requested.
    pub counts: Option<CountReports>,
}

impl UsageReply {
    /// A reply without any reports, to a query with this body.
    pub(crate) fn empty_for(body: &[u8]) -> Self {
        UsageReply { counts: (body == WITH_COUNTS).then(Vec::new), ..UsageReply::default() }
    }
}

/// The head has the reports, without a tag. The body has the versions and any counts, or is empty if there are neither.
pub(crate) struct UsageFraming;

impl Framing<UsageReply> for UsageFraming {
    fn encode(&self, _: u8, reply: &UsageReply) -> Message {
        let body = match &reply.counts {
            Some(counts) => encode(&(&reply.versions, counts)),
            None if reply.versions.is_empty() => Bytes::new(),
            None => encode(&reply.versions),
        };
        Message { head: encode(&reply.reports), body }
    }

    fn decode(&self, _: u8, message: &Message) -> Result<UsageReply, FramingError> {
        let reports = decode(&message.head)?;
        // Even an empty list of counts has a length, so a body without counts does not decode as a pair.
        Ok(match decode::<(MapVersions, CountReports)>(&message.body) {
            Ok((versions, counts)) => UsageReply { reports, versions, counts: Some(counts) },
            Err(_) => UsageReply { reports, versions: decode(&message.body).unwrap_or_default(), counts: None },
        })
    }

    fn visit(&self, visitor: &mut impl MessageVisitor, name: &str) {
        visitor.postcard::<UsageReports>(name);
        visitor.postcard::<(MapVersions, CountReports)>(&format!("{name}-body"));
    }
}

impl Serve for UsageQuery {
    async fn serve(self, replica: &Replica) -> Option<UsageReply> {
        let (request, body) = self;
        Some(replica.rows().report_usage(&request, &body).await)
    }
}

/// The report on the queried buckets of one partition.
struct PartitionUsage {
    counters: Vec<UsageCounters>,
    counts: Option<Vec<ObjectCounts>>,
}

impl RowReplica<'_> {
    async fn report_usage(&self, request: &UsageRequest, body: &[u8]) -> UsageReply {
        let mut reply = UsageReply::empty_for(body);
        let with_counts = reply.counts.is_some();
        for (partition, view, buckets) in &request.partitions {
            let context = RequestContext::of_reader(*partition, *view, request.newest);
            let usage = self.usage_in(context, buckets, with_counts, &mut reply.versions).await;
            let mut usage = usage.unwrap_or_else(|error| {
                tracing::debug!(refused = %error, "rejected a bucket usage query");
                None
            });
            if let Some(counts) = &mut reply.counts {
                counts.push(usage.as_mut().and_then(|usage| usage.counts.take()));
            }
            reply.reports.push(usage.map(|usage| usage.counters));
        }
        reply
    }

    async fn usage_in(
        &self,
        context: RequestContext,
        buckets: &[BucketId],
        with_counts: bool,
        versions: &mut MapVersions,
    ) -> Result<Option<PartitionUsage>, ReplicaError> {
        let read_usage = || self.read_usage(context, buckets, with_counts, versions);
        let Some((usage, written_at)) = self.replica.serve_read(read_usage).await? else {
            return Ok(None);
        };
        self.replica.durable(written_at).await?;
        Ok(Some(usage))
    }

    /// The usage, and the position that must be durable before it is reported.
    fn read_usage(
        &self,
        context: RequestContext,
        buckets: &[BucketId],
        with_counts: bool,
        versions: &mut MapVersions,
    ) -> Result<Option<(PartitionUsage, Position)>, ReplicaError> {
        let (epoch, counters, mut object_counts) = {
            let mut rows = self.replica.cells.lock(context.partition);
            let epoch = PartitionEpoch::of(&self.replica.admit(context)?);
            let object_counts: Option<Vec<ObjectCounts>> = if with_counts {
                buckets.iter().map(|bucket| rows.object_counts(epoch, *bucket)).collect()
            } else {
                None
            };
            (epoch, rows.counters(epoch, buckets)?, object_counts)
        };
        let Some(mut counters) = counters else { return Ok(None) };
        // A K2V item with a live value counts as an object.
        for (index, (usage, bucket)) in counters.value.iter_mut().zip(buckets).enumerate() {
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
            if let Some(object_counts) = &mut object_counts {
                object_counts[index].items = counts.entries;
            }
            counters.written_at = counters.written_at.max(items.written_at);
        }
        let usage = PartitionUsage { counters: counters.value, counts: object_counts };
        Ok(Some((usage, counters.written_at)))
    }
}
