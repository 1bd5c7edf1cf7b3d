//! Notifies nodes of the writes that they missed ([`crate::inventory::misses`]).

use std::time::Duration;

use futures_util::future::join_all;

use super::condition::{ConditionReply, Inquiry};
use crate::coordinator::Coordinator;

/// Writes that are missed within this time are reported in one notification.
const BATCH_DELAY: Duration = Duration::from_secs(1);

/// The delay before further notifications, and before retries of failed ones.
const NOTIFY_INTERVAL: Duration = Duration::from_secs(5);

/// Notifies nodes of the writes that they missed. Never returns.
pub(crate) async fn report_missed_writes(coordinator: &Coordinator) {
    let misses = &coordinator.replica.repairs().misses;
    loop {
        misses.added.notified().await;
        coordinator.env.clock.sleep(BATCH_DELAY).await;
        loop {
            let (pending, until) = misses.pending_notifications();
            if pending.is_empty() {
                break;
            }
            let notifications = pending.into_iter().map(|(node, partitions)| async move {
                match coordinator.calls.inquire(node, &Inquiry::Missed(partitions)).await {
                    ConditionReply::Condition(_) => misses.record_notification(node, until, true),
                    ConditionReply::Unknown => misses.record_notification(node, until, false),
                    // The notification is retried until the node replies.
                    ConditionReply::Nothing => {}
                }
            });
            join_all(notifications).await;
            coordinator.env.clock.sleep(NOTIFY_INTERVAL).await;
        }
    }
}
