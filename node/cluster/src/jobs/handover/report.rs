//! The data that this node still has of partitions that it has left, and the reasons.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use trellis_env::boxed;
use trellis_link::Message;
use trellis_locks::Mutex;
use trellis_spec::layout::LayoutVersion;
use trellis_spec::quorum::NodeId;

use crate::common::keyspace::PartitionEpoch;
use crate::coordinator::Coordinator;
use crate::events::WebhookFault;
use crate::health::condition::{Inquiry, StatusServer, decode_status, encode_status};

/// Why a node still has data that it no longer serves. The default is that it has none.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HandoverReport {
    /// Whether some data has not been checked yet, including marked blocks that the garbage collector has yet to delete.
    pub is_checking: bool,
    /// Whether some owner has not finished its sync.
    pub awaits_sync: bool,
    /// Whether some data is kept, because a forced layout may have lost it.
    pub is_retained: bool,
    /// The owners whose evidence is missing, because they are offline or fail.
    pub silent: BTreeSet<NodeId>,
    /// The number of block references, inline bodies and K2V values whose content the owners do not have intact.
    pub needed: u64,
    /// The number of rows and K2V values whose metadata the owners have lost.
    pub unidentified: u64,
    /// Describes the first of the needed or unidentified data.
    pub example: Option<String>,
    /// The error of the last check.
    pub error: Option<String>,
}

impl HandoverReport {
    /// Whether the node has handed over all its rows and blocks.
    pub fn is_complete(&self) -> bool {
        *self == HandoverReport::default()
    }

    /// The report about data that has not been checked.
    pub(super) fn checking() -> Self {
        HandoverReport { is_checking: true, ..HandoverReport::default() }
    }

    pub(super) fn add(&mut self, other: &HandoverReport) {
        self.is_checking |= other.is_checking;
        self.awaits_sync |= other.awaits_sync;
        self.is_retained |= other.is_retained;
        self.silent.extend(&other.silent);
        self.needed += other.needed;
        self.unidentified += other.unidentified;
        self.example = self.example.take().or_else(|| other.example.clone());
        self.error = self.error.take().or_else(|| other.error.clone());
    }
}

#[derive(Debug, Default)]
pub(super) struct HandoverState(Mutex<Reports>);

#[derive(Debug, Default)]
struct Reports {
    /// The newest layout under which the epochs were listed.
    layout: LayoutVersion,
    epochs: BTreeMap<PartitionEpoch, HandoverReport>,
    /// The members that were offline when the last pass found no quorum.
    offline: BTreeSet<NodeId>,
}

impl HandoverState {
    /// Replaces all reports.
    pub(super) fn set_all(&self, layout: LayoutVersion, epochs: BTreeMap<PartitionEpoch, HandoverReport>) {
        let mut reports = self.0.lock();
        reports.layout = layout;
        reports.epochs = epochs;
    }

    pub(super) fn set(&self, epoch: PartitionEpoch, report: HandoverReport) {
        self.0.lock().epochs.insert(epoch, report);
    }

    /// Records the members whose absence has prevented the last pass, if any.
    pub(super) fn set_offline(&self, offline: BTreeSet<NodeId>) {
        self.0.lock().offline = offline;
    }

    /// The sum of all reports. It is not complete unless the epochs were listed under the `newest` layout.
    pub(super) fn report(&self, newest: LayoutVersion) -> HandoverReport {
        let reports = self.0.lock();
        let mut total = HandoverReport { is_checking: reports.layout != newest, ..HandoverReport::default() };
        reports.epochs.values().for_each(|report| total.add(report));
        if total.is_checking && !reports.offline.is_empty() {
            total.is_checking = false;
            total.silent.extend(&reports.offline);
        }
        total
    }
}

/// A node's reply to the query for its handover.
#[derive(Debug, Serialize, Deserialize)]
pub struct HandoverReply {
    /// The report about its rows and blocks.
    pub handover: HandoverReport,
    /// The newest layout that it knows. Version 0.6.0 omits it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub layout: Option<LayoutVersion>,
    /// The number of events that it has yet to deliver, and that no other node has. Version 0.6.0 omits it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undelivered_events: Option<u64>,
    /// The faults of its webhooks, which no survey reports once it has left the layout. Version 0.6.0 omits them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub webhook_faults: Vec<WebhookFault>,
}

impl StatusServer<'_> {
    pub(crate) fn handover_reply(&self) -> Message {
        let newest = self.replica.layouts().now().newest();
        encode_status(&HandoverReply {
            handover: self.replica.private.get::<HandoverState>().report(newest),
            layout: Some(newest),
            undelivered_events: Some(self.replica.events.as_ref().map_or(0, |queue| queue.undelivered())),
            webhook_faults: self.replica.events.iter().flat_map(|queue| queue.faults()).collect(),
        })
    }
}

/// The reply of a node, which may be this one. `None` if the node does not reply.
#[boxed]
pub async fn query_handover(coordinator: &Coordinator, node: NodeId) -> Option<HandoverReply> {
    if node != coordinator.me() && !coordinator.is_connected(node) {
        return None;
    }
    let message = coordinator.calls.status_reply(node, &Inquiry::Handover).await?;
    let mut reply: HandoverReply = decode_status(&message)?;
    // A node that has not learned of its removal has left no partition, so it reports nothing to hand over.
    let newest = coordinator.layouts().now().newest();
    reply.handover.is_checking |= reply.layout.is_some_and(|layout| layout != newest);
    Some(reply)
}

/// Like [`query_handover`], for only the rows and blocks.
pub async fn handover_of(coordinator: &Coordinator, node: NodeId) -> Option<HandoverReport> {
    Some(query_handover(coordinator, node).await?.handover)
}
