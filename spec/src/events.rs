//! Delivering the events of a row in the order of its changes (model-checked as claim C14).
//!
//! A row can be changed through any node, and each node delivers the events for its own changes. A node records a
//! change before it makes it, under an increasing local sequence number, and removes the record after delivery. Before
//! it delivers an event, it queries every node, including itself, for an older pending event ([`DeliveryBarrier`]). Any
//! change that a node records after this query is newer, because the queried change has already been acknowledged
//! (claim C1). The query therefore covers only the records that existed at that time, and continuous writes cannot
//! delay delivery indefinitely.

use alloc::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::flaw::{Flaw, Rules};
use crate::quorum::NodeId;
use crate::stamp::Stamp;

/// A node's record of a change to the row whose event has not been delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PendingChange {
    /// The change was recorded under this sequence number, and its outcome is still unknown.
    Unsettled(u64),
    /// The change took effect under this stamp.
    Made(Stamp),
}

/// A query for pending changes that are older than the change to be delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct OrderQuery {
    /// The stamp of the change to be delivered.
    pub made: Stamp,
    /// The highest sequence number to consider, from the node's first reply. `None` in the first query.
    pub noted_by: Option<u64>,
}

/// A node's reply to an [`OrderQuery`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum OrderReply {
    /// The node has no older pending change, and never will.
    Clear,
    /// An older change is pending, or may be. Later queries carry this sequence number.
    Waits(u64),
}

/// Serves a query from the node's pending changes to the row. `last_sequence` is the highest sequence number that the
/// node has assigned to a change of any row.
pub fn serve_query<R: Rules>(
    query: OrderQuery,
    last_sequence: u64,
    pending: impl IntoIterator<Item = PendingChange>,
) -> OrderReply {
    let sequence_limit = query.noted_by.unwrap_or(last_sequence);
    let is_older = |change| match change {
        PendingChange::Unsettled(number) => number <= sequence_limit && !R::has_flaw(Flaw::ToldBeforeUnsettled),
        PendingChange::Made(stamp) => stamp < query.made && !R::has_flaw(Flaw::ToldBeforeOlder),
    };
    if pending.into_iter().any(is_older) { OrderReply::Waits(sequence_limit) } else { OrderReply::Clear }
}

/// Holds back the event of a change until no node has an older pending change to the same row.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DeliveryBarrier {
    /// The stamp of the change whose event is held back.
    commit_stamp: Stamp,
    /// The nodes that may have an older change, each with the sequence number from its first reply.
    waits_for: BTreeMap<NodeId, Option<u64>>,
}

impl DeliveryBarrier {
    /// Creates the barrier for a change that the node `me` made under `commit_stamp`. `nodes` are all nodes that may
    /// have recorded changes.
    pub fn new<R: Rules>(commit_stamp: Stamp, me: NodeId, nodes: impl IntoIterator<Item = NodeId>) -> Self {
        let is_queried = |node: &NodeId| *node == me || !R::has_flaw(Flaw::ToldUnasked);
        let nodes = nodes.into_iter().filter(is_queried);
        DeliveryBarrier { commit_stamp, waits_for: nodes.map(|node| (node, None)).collect() }
    }

    /// The nodes that have not reported [`OrderReply::Clear`] yet, each with the query to send to it.
    pub fn queries(&self) -> impl Iterator<Item = (NodeId, OrderQuery)> {
        let commit_stamp = self.commit_stamp;
        let query = move |(node, sequence_limit): (&NodeId, &Option<u64>)| {
            (*node, OrderQuery { made: commit_stamp, noted_by: *sequence_limit })
        };
        self.waits_for.iter().map(query)
    }

    /// Records a node's reply.
    pub fn on_reply(&mut self, from: NodeId, reply: OrderReply) {
        match (reply, self.waits_for.get_mut(&from)) {
            (OrderReply::Clear, _) => _ = self.waits_for.remove(&from),
            (OrderReply::Waits(number), Some(sequence_limit)) => *sequence_limit = Some(number),
            (OrderReply::Waits(_), None) => {}
        }
    }

    /// Whether the event may be delivered.
    pub fn is_clear(&self) -> bool {
        self.waits_for.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flaw::Sound;

    #[test]
    fn changes_recorded_after_the_first_query_do_not_delay_delivery() {
        let me = NodeId(1);
        let other = NodeId(2);
        let mut barrier = DeliveryBarrier::new::<Sound>(Stamp::new(5, 0), me, [other]);
        let poll = |barrier: &mut DeliveryBarrier, last_sequence, pending: &[PendingChange]| {
            let (node, query) = barrier.queries().next().expect("a node has not reported yet");
            barrier.on_reply(node, serve_query::<Sound>(query, last_sequence, pending.iter().copied()));
            barrier.is_clear()
        };
        assert!(!poll(&mut barrier, 7, &[PendingChange::Unsettled(7)]));
        assert!(!poll(&mut barrier, 8, &[PendingChange::Unsettled(7), PendingChange::Unsettled(8)]));
        assert!(!poll(&mut barrier, 9, &[PendingChange::Made(Stamp::new(4, 0)), PendingChange::Unsettled(8)]));
        assert!(poll(&mut barrier, 9, &[PendingChange::Unsettled(8), PendingChange::Made(Stamp::new(6, 0))]));
    }
}
