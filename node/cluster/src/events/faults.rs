//! The faults of webhooks that need an operator: lost events, and deliveries that keep failing.

use std::sync::atomic::Ordering;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use trellis_env::tags::event_record::LOST;
use trellis_env::tags::table::EVENTS;
use trellis_storage::{Change as RowChange, SpaceClass};

use super::queue::{Outbox, Queue, json};

/// How long a loss is reported.
const LOSS_REPORTED_MS: u64 = 24 * 3600 * 1000;
/// The minimum interval between two records of a loss, each of which costs a disk sync.
const LOSS_RECORD_INTERVAL_MS: u64 = 60_000;
/// Deliveries *keep failing* once they have failed for this long, so that a restart of the webhook is no fault.
const FAILING_MIN: Duration = Duration::from_secs(60);

/// The faults of one webhook on one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct WebhookFault {
    /// The name of the webhook.
    pub name: String,
    /// Whether its full queue has discarded an event in the last day.
    pub has_lost_events: bool,
    /// Whether the deliveries of some bucket keep failing.
    pub keeps_failing: bool,
}

impl Queue {
    /// The webhooks that have a fault.
    pub fn faults(&self) -> Vec<WebhookFault> {
        let now_ms = self.env.clock.wall_us() / 1000;
        let faults = self.outboxes().map(|outbox| WebhookFault {
            name: outbox.webhook.name.clone(),
            has_lost_events: outbox.has_loss_within(LOSS_REPORTED_MS + LOSS_RECORD_INTERVAL_MS, now_ms),
            keeps_failing: outbox.keeps_failing(),
        });
        faults.filter(|fault| fault.has_lost_events || fault.keeps_failing).collect()
    }

    /// Counts an event for which the queue has no capacity. The time is persisted, because the remedy for a failing webhook
    /// often includes a restart.
    pub(super) async fn record_loss(&self, outbox: &Outbox, bucket: &str) {
        outbox.lost.fetch_add(1, Ordering::Relaxed);
        let now_ms = self.env.clock.wall_us() / 1000;
        if outbox.has_loss_within(LOSS_RECORD_INTERVAL_MS, now_ms) {
            return;
        }
        outbox.last_loss_ms.store(now_ms, Ordering::Relaxed);
        let webhook = outbox.webhook.name.as_str();
        tracing::error!(webhook, bucket, "event queue is full; discarding new events of the bucket");
        // Every release reads the last eight bytes of a key in this table as the number of an event.
        let key = [&[EVENTS, LOST][..], webhook.as_bytes(), &[0; 8]].concat();
        let batch = vec![(key.into(), RowChange::Put(json(&now_ms)))];
        // The client's write must not fail for this record, without which the loss is still reported until a restart.
        if let Ok(written) = self.rows.apply_within(batch, SpaceClass::Upkeep) {
            let _ = self.rows.durable(written).await;
        }
    }
}

impl Outbox {
    /// Records a failed attempt to deliver the events of a bucket, at the monotonic time `now`.
    pub(super) fn record_failure(&self, bucket: &str, now: Duration) {
        if let Some(queued) = self.backlog().get_mut(bucket) {
            queued.failed_attempts.get_or_insert(now..now).end = now;
        }
    }

    fn keeps_failing(&self) -> bool {
        let backlog = self.backlog();
        let mut failures = backlog.buckets().filter_map(|(_, bucket)| bucket.failed_attempts.as_ref());
        failures.any(|times| times.end.saturating_sub(times.start) >= FAILING_MIN)
    }

    fn has_loss_within(&self, period_ms: u64, now_ms: u64) -> bool {
        let loss_ms = self.last_loss_ms.load(Ordering::Relaxed);
        // A time in the future comes from a wrong clock, and must not keep the fault alive until then.
        loss_ms > 0 && now_ms.abs_diff(loss_ms) < period_ms
    }
}
