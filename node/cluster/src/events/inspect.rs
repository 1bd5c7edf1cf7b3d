//! The operator's view of the queues: their status, the events in them, and dropping events.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use trellis_storage::RowsError;

use super::backlog::{Backlog, Entry};
use super::queue::{BATCH_EVENTS, Outbox, Queue, number_of};

/// The queue of one webhook on one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct WebhookStatus {
    /// The name of the webhook.
    pub name: String,
    /// The number of queued events.
    pub waiting: u64,
    /// The maximum number of queued events of one bucket. All buckets together hold at most twice as many.
    pub queue_max: u64,
    /// The time of the oldest queued event, in milliseconds since the Unix epoch.
    pub waiting_since_ms: Option<u64>,
    /// The number of events that were discarded since the node started because the queue was full.
    pub lost: u64,
    /// When delivery started to fail for `failing_bucket`, in milliseconds since the Unix epoch.
    pub failing_since_ms: Option<u64>,
    /// The last error of `failing_bucket`.
    pub problem: Option<String>,
    /// The bucket for which delivery has been failing longest.
    #[serde(default)]
    pub failing_bucket: Option<String>,
    /// The number of buckets for which delivery is failing.
    #[serde(default)]
    pub failing_buckets: u64,
    /// The number of buckets with queued events whose new events are being discarded.
    #[serde(default)]
    pub full_buckets: u64,
    /// The number of events that were dropped since the node started, by an operator or because they were corrupt.
    #[serde(default)]
    pub dropped: u64,
}

/// A webhook, and the buckets that have events queued for it on one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct WebhookQueue {
    /// The name of the webhook.
    pub name: String,
    /// The buckets, sorted by name.
    pub buckets: Vec<BucketQueue>,
}

/// The events of one bucket that are queued for one webhook.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct BucketQueue {
    /// The name of the bucket.
    pub bucket: String,
    /// The number of queued events.
    pub waiting: u64,
    /// The time of the oldest queued event, in milliseconds since the Unix epoch.
    pub waiting_since_ms: Option<u64>,
    /// Whether new events of the bucket are being discarded.
    pub is_full: bool,
    /// When delivery started to fail, in milliseconds since the Unix epoch.
    pub failing_since_ms: Option<u64>,
    /// The last error, while delivery is failing.
    pub problem: Option<String>,
}

/// One queued event.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct QueuedEvent {
    /// Identifies the event in the queue of this node.
    pub id: String,
    /// The event type, such as `s3:ObjectCreated:Put`.
    pub event: String,
    /// The key of the object.
    pub key: String,
    /// The time of the change, in milliseconds since the Unix epoch.
    pub time_ms: u64,
    /// The `sequencer` of the message.
    pub sequencer: String,
}

/// The result of dropping events.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DroppedEvents {
    /// The number of events that were removed from the queue.
    pub dropped: u64,
}

/// Why queued events could not be listed or dropped.
#[derive(Debug, thiserror::Error)]
pub enum QueueError {
    #[error("this node has no webhook named {0:?}; run `trellis webhook list` to see its webhooks")]
    NoSuchWebhook(String),
    #[error(
        "event {0:?} is not queued on this node; it may have been delivered. Run `trellis webhook events` to see the \
         queued events"
    )]
    NoSuchEvent(String),
    #[error("cannot access the event queue: {0}")]
    Rows(#[from] RowsError),
}

impl Queue {
    /// A summary of each webhook.
    pub fn status(&self) -> Vec<WebhookStatus> {
        self.outboxes().map(Outbox::status).collect()
    }

    /// Each webhook with its buckets.
    pub fn queues(&self) -> Vec<WebhookQueue> {
        let queue = |outbox: &Outbox| WebhookQueue {
            name: outbox.webhook.name.clone(),
            buckets: bucket_queues(&outbox.backlog()),
        };
        self.outboxes().map(queue).collect()
    }

    /// The oldest events of a bucket, at most [`BATCH_EVENTS`].
    pub fn events(&self, webhook: &str, bucket: &str) -> Result<Vec<QueuedEvent>, QueueError> {
        let batch = self.batch(self.find(webhook)?, bucket)?;
        let events = batch.into_iter().map(|queued| QueuedEvent {
            id: event_id(&queued.key, &queued.entry),
            event: format!("s3:{}", queued.stored.event.event_type.name()),
            key: queued.stored.event.key,
            time_ms: queued.stored.event.time_ms,
            sequencer: queued.stored.event.sequencer,
        });
        Ok(events.collect())
    }

    /// Durably removes the event with this ID, or all events of the bucket. The remaining events are retried
    /// immediately.
    pub async fn drop_events(
        &self,
        webhook: &str,
        bucket: &str,
        id: Option<&str>,
    ) -> Result<DroppedEvents, QueueError> {
        let outbox = self.find(webhook)?;
        let keys: Vec<Bytes> = {
            let backlog = outbox.backlog();
            let events = backlog.get(bucket).into_iter().flat_map(|bucket| &bucket.events);
            let selected = events.filter(|(key, entry)| id.is_none_or(|id| id == event_id(key, entry)));
            selected.map(|(key, _)| key.clone()).collect()
        };
        if let Some(id) = id.filter(|_| keys.is_empty()) {
            return Err(QueueError::NoSuchEvent(id.to_owned()));
        }
        let mut dropped = 0;
        for chunk in keys.chunks(16 * BATCH_EVENTS) {
            let (count, position) = self.remove(outbox, bucket, chunk)?;
            outbox.count_dropped(count);
            dropped += count;
            self.rows.durable(position).await?;
        }
        if dropped > 0 {
            tracing::warn!(webhook, bucket, events = dropped, "operator dropped queued events");
        }
        if let Some(bucket) = outbox.backlog().get(bucket) {
            bucket.retry_now.notify_one();
        }
        Ok(DroppedEvents { dropped })
    }

    fn find(&self, webhook: &str) -> Result<&Outbox, QueueError> {
        let outbox = self.outboxes().find(|outbox| outbox.webhook.name == webhook);
        outbox.ok_or_else(|| QueueError::NoSuchWebhook(webhook.to_owned()))
    }
}

impl Outbox {
    fn status(&self) -> WebhookStatus {
        let buckets = bucket_queues(&self.backlog());
        let failing = || buckets.iter().filter(|bucket| bucket.problem.is_some());
        let longest = failing().min_by_key(|bucket| bucket.failing_since_ms);
        WebhookStatus {
            name: self.webhook.name.clone(),
            waiting: buckets.iter().map(|bucket| bucket.waiting).sum(),
            queue_max: self.webhook.queue_max,
            waiting_since_ms: buckets.iter().filter_map(|bucket| bucket.waiting_since_ms).min(),
            lost: self.lost(),
            failing_since_ms: longest.and_then(|bucket| bucket.failing_since_ms),
            problem: longest.and_then(|bucket| bucket.problem.clone()),
            failing_bucket: longest.map(|bucket| bucket.bucket.clone()),
            failing_buckets: failing().count() as u64,
            full_buckets: buckets.iter().filter(|bucket| bucket.is_full).count() as u64,
            dropped: self.dropped(),
        }
    }
}

fn bucket_queues(backlog: &Backlog) -> Vec<BucketQueue> {
    let queues = backlog.buckets().map(|(name, bucket)| BucketQueue {
        bucket: name.clone(),
        waiting: bucket.events.len() as u64,
        waiting_since_ms: bucket.events.values().next().map(|entry| entry.time_ms),
        is_full: !backlog.has_capacity(name),
        failing_since_ms: bucket.failure.as_ref().map(|failure| failure.since_ms),
        problem: bucket.failure.as_ref().map(|failure| failure.problem.clone()),
    });
    queues.collect()
}

/// The ID of an event for operators. Event numbers can be reused after a restart, so it also contains the time of the
/// event.
fn event_id(key: &[u8], entry: &Entry) -> String {
    format!("{:x}-{}", entry.time_ms, number_of(key))
}
