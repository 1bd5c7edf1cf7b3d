//! Notifies nodes of the writes that they missed ([`crate::inventory::misses`]).

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use trellis_spec::layout::Partition;
use trellis_spec::quorum::NodeId;

use crate::coordinator::Coordinator;
use crate::coordinator::routing::place::Spread;
use crate::health::condition::{ConditionReply, Inquiry};

/// Writes that are missed within this time are reported in one notification.
const BATCH_DELAY: Duration = Duration::from_secs(1);

/// The delay before further notifications, and before retries of failed ones.
const NOTIFY_INTERVAL: Duration = Duration::from_secs(5);

/// Notifies nodes of the writes that they missed. Never returns.
pub(crate) async fn report_missed_writes(coordinator: &Coordinator) {
    let misses = &coordinator.replica.repairs().contact.misses;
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
                    ConditionReply::Condition(_) => misses.record_notification(node, until),
                    // The notification is retried until the node replies.
                    ConditionReply::Nothing => forward(coordinator, node, until).await,
                }
            });
            join_all(notifications).await;
            coordinator.env.clock.sleep(NOTIFY_INTERVAL).await;
        }
    }
}

/// Requests that another replica of each partition notifies `node`, which this node cannot reach. `until` is the
/// logical time of the failed notification.
async fn forward(coordinator: &Coordinator, node: NodeId, until: u64) {
    let calls = &coordinator.calls;
    let misses = &coordinator.replica.repairs().contact.misses;
    let can_forward = |other: &NodeId| ![node, calls.me].contains(other) && calls.round_trip_to(*other).is_some();
    let mut by_forwarder: BTreeMap<NodeId, Vec<Partition>> = BTreeMap::new();
    for partition in misses.unforwarded(node) {
        let replicas = coordinator.place_of(partition, Spread::Majorities).sets.members();
        if let Some(forwarder) = replicas.into_iter().find(can_forward) {
            by_forwarder.entry(forwarder).or_default().push(partition);
        }
    }
    for (forwarder, partitions) in by_forwarder {
        let inquiry = Inquiry::MissedBy(node, partitions.clone());
        if calls.inquire(forwarder, &inquiry).await.condition().is_some() {
            misses.record_forwarding(node, &partitions, until);
        }
    }
}
