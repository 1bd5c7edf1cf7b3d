//! Records which replicas missed a write ([`crate::inventory::misses`]).

use std::sync::Arc;

use trellis_spec::layout::Partition;
use trellis_spec::peer::CallReply;
use trellis_spec::quorum::NodeId;
use trellis_spec::register::Reply;
use trellis_spec::version::Response;

use super::calls::Calls;
use crate::coordinator::routing::place::Place;
use crate::coordinator::routing::route::ShardRoute;
use crate::inventory::misses::Miss;
use crate::replica::Replica;

/// The replicas that have not yet acknowledged a write that a majority has stored. Dropping it records the remaining
/// ones as having missed the write.
pub(crate) struct PendingAcks {
    replica: Arc<Replica>,
    partition: Partition,
    route: Option<Arc<ShardRoute>>,
    nodes: Vec<NodeId>,
}

impl PendingAcks {
    /// Starts with all replicas of the partition outstanding.
    pub(crate) fn new(calls: &Calls, place: &Place) -> Self {
        PendingAcks {
            replica: calls.replica.clone(),
            partition: place.partition,
            route: place.route.clone(),
            nodes: place.sets.members(),
        }
    }

    /// Records the reply of one replica.
    pub(crate) fn record(&mut self, node: NodeId, ack: Result<(), Miss>) {
        let Some(index) = self.nodes.iter().position(|pending| *pending == node) else {
            return;
        };
        self.nodes.remove(index);
        if let Err(miss) = ack {
            self.record_miss(node, miss);
        }
    }

    fn record_miss(&self, node: NodeId, miss: Miss) {
        let misses = &self.replica.repairs().contact.misses;
        let replica = self.route.as_ref().and_then(|route| route.destination_replica(node));
        let (node, partition) = replica.unwrap_or((node, self.partition));
        misses.record(node, partition, miss);
    }
}

impl Drop for PendingAcks {
    fn drop(&mut self) {
        for node in std::mem::take(&mut self.nodes) {
            self.record_miss(node, Miss::NoReply);
        }
    }
}

/// Whether a reply shows that the replica stored the write, or why it did not.
///
/// A replica that holds or has promised something newer does not need the write. If the holder of that promise then
/// writes nothing, the next anti-entropy repair finds the gap.
pub(crate) fn ack_of(call_reply: &CallReply) -> Result<(), Miss> {
    match call_reply {
        CallReply::Row { reply, .. } => value_ack(reply),
        CallReply::Key { response, .. } => match response {
            Response::Current { reply, .. } | Response::Version { reply, .. } => value_ack(reply),
            Response::Scan(_) => Err(Miss::NoReply),
        },
        CallReply::Current(_) | CallReply::Versions { .. } => Err(Miss::NoReply),
        CallReply::Searched(_) | CallReply::CurrentHeads(_) => Err(Miss::NoReply),
        CallReply::Stored | CallReply::Items { is_rejected: false, .. } => Ok(()),
        CallReply::Full => Err(Miss::Full),
        CallReply::Failed => Err(Miss::Failed),
        CallReply::Refused(_) | CallReply::NeedData | CallReply::Items { .. } => Err(Miss::NoReply),
        CallReply::Scanned(_)
        | CallReply::Summaries(_)
        | CallReply::Deleted(_)
        | CallReply::Block
        | CallReply::NoBlock
        | CallReply::Pulled(_) => Err(Miss::NoReply),
        CallReply::References { .. } | CallReply::Digest { .. } | CallReply::Leaves(_) => Err(Miss::NoReply),
        CallReply::Reported(_) | CallReply::Forgotten(_) => Err(Miss::NoReply),
        CallReply::Resharded { .. } | CallReply::Move(_) | CallReply::Local(_) => Err(Miss::NoReply),
    }
}

fn value_ack<V>(reply: &Reply<V>) -> Result<(), Miss> {
    match reply {
        Reply::Accept | Reply::Nack { .. } => Ok(()),
        Reply::TooFarAhead => Err(Miss::Clock),
        Reply::Gated | Reply::Row { .. } | Reply::Promise { .. } => Err(Miss::NoReply),
    }
}
