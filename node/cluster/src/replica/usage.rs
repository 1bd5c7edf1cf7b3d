//! Tells a coordinator how much buckets hold at this replica.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use trellis_env::tags::message::USAGE;
use trellis_link::Message;
use trellis_spec::causal::index::Totals;
use trellis_spec::layout::{LayoutMark, Partition, View};
use trellis_spec::row::BucketId;

use super::Replica;
use super::fencing::{Refused, RequestContext};
use super::tallies::Tally;
use crate::common::keyspace::PartitionEpoch;
use crate::wire::{decode, encode};

/// What a node is asked.
#[derive(Debug, Serialize, Deserialize)]
pub struct Question {
    pub newest: LayoutMark,
    pub partitions: Vec<(Partition, View, Vec<BucketId>)>,
}

/// What it says to each partition; nothing where it cannot tell.
pub(crate) type Answers = Vec<Option<Vec<Tally>>>;

/// The highest version among the fences of the queried shards, for each bucket that has any. If it is above that of the sender's
/// shard map, the query has missed a shard. It is the body of the response, which earlier versions ignore.
pub(crate) type MapVersions = BTreeMap<BucketId, u64>;

impl Replica {
    /// Answers a question of a peer; nothing if the message is none.
    pub(super) async fn answer_usage(&self, message: &Message) -> Option<Message> {
        let question = decode(message.head.strip_prefix(&[USAGE])?);
        let (answers, versions) = match question {
            Ok(question) => self.tell_usage(&question).await,
            Err(_) => Default::default(),
        };
        Some(Message {
            head: encode(&answers),
            body: if versions.is_empty() {
                Bytes::new()
            } else {
                encode(&versions)
            },
        })
    }

    pub(crate) async fn tell_usage(&self, question: &Question) -> (Answers, MapVersions) {
        let (mut answers, mut versions) = (Answers::with_capacity(question.partitions.len()), MapVersions::new());
        for (partition, view, buckets) in &question.partitions {
            let at = RequestContext::of_reader(*partition, *view, question.newest);
            let told = self.usage_in(at, buckets, &mut versions).await;
            answers.push(told.unwrap_or_else(|refused| {
                tracing::debug!(%refused, "rejected a bucket usage query");
                None
            }));
        }
        (answers, versions)
    }

    async fn usage_in(
        &self,
        at: RequestContext,
        buckets: &[BucketId],
        versions: &mut MapVersions,
    ) -> Result<Option<Vec<Tally>>, Refused> {
        let (epoch, told) = {
            let mut rows = self.cells.lock(at.partition);
            let epoch = PartitionEpoch::of(&self.enter(at)?);
            (epoch, rows.tallies(epoch, buckets)?)
        };
        let Some(mut told) = told else { return Ok(None) };
        // A K2V item with a live value counts as an object.
        for (tally, bucket) in told.value.iter_mut().zip(buckets) {
            if let Some(fence) = self.fence(epoch, *bucket)? {
                let version = versions.entry(fence.bucket).or_default();
                *version = fence.version.max(*version);
            }
            let items = self.item_sums(epoch, *bucket)?;
            let Totals { counts, digest } = items.value.totals;
            *tally = tally.plus(Tally {
                objects: counts.entries,
                bytes: counts.bytes,
                uploads: 0,
                written_by: digest,
            });
            told.written_at = told.written_at.max(items.written_at);
        }
        self.durable(told.written_at).await?;
        Ok(Some(told.value))
    }
}
