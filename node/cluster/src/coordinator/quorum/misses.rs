//! Notes which replicas did not take a write ([`crate::inventory::misses`]).

use std::collections::BTreeSet;
use std::sync::Arc;

use trellis_spec::layout::Partition;
use trellis_spec::peer::Answer;
use trellis_spec::quorum::NodeId;
use trellis_spec::register::Reply;
use trellis_spec::version::Response;

use super::calls::Calls;
use crate::coordinator::routing::place::Place;
use crate::coordinator::routing::route::ShardRoute;
use crate::inventory::misses::Miss;

/// The replicas that have not yet taken a write that a majority took. Those that have not when this is dropped have
/// missed it.
pub(crate) struct Owed {
    calls: Calls,
    partition: Partition,
    route: Option<Arc<ShardRoute>>,
    nodes: BTreeSet<NodeId>,
}

impl Owed {
    /// None of the replicas is known to have taken it.
    pub fn new(calls: &Calls, place: &Place) -> Self {
        Owed {
            calls: calls.clone(),
            partition: place.partition,
            route: place.route.clone(),
            nodes: place.sets.members().into_iter().collect(),
        }
    }

    /// What one of them answered.
    pub fn hear(&mut self, node: NodeId, took: Result<(), Miss>) {
        if self.nodes.remove(&node)
            && let Err(why) = took
        {
            self.note(node, why);
        }
    }

    fn note(&self, node: NodeId, why: Miss) {
        let (misses, at_us) = (&self.calls.replica.repairs().misses, self.calls.env.clock.wall_us());
        let replica = self.route.as_ref().and_then(|route| route.destination_replica(node));
        let (node, partition) = replica.unwrap_or((node, self.partition));
        misses.note(node, partition, why, at_us);
    }
}

impl Drop for Owed {
    fn drop(&mut self) {
        for node in std::mem::take(&mut self.nodes) {
            self.note(node, Miss::Unreached);
        }
    }
}

/// Did a replica take what it was sent? Who holds or promised something newer has no need of it, unless the one that got
/// the promise changes nothing: what that leaves behind is found when copies are compared next.
pub(crate) fn took(answer: &Answer) -> Result<(), Miss> {
    match answer {
        Answer::Row { reply, .. } => took_value(reply),
        Answer::Key { response, .. } => match response {
            Response::Current { reply, .. } | Response::Version { reply, .. } => took_value(reply),
            Response::Scan(_) => Err(Miss::Unreached),
        },
        Answer::Current(_) | Answer::Versions { .. } => Err(Miss::Unreached),
        Answer::Searched(_) | Answer::CurrentHeads(_) => Err(Miss::Unreached),
        Answer::Stored | Answer::Items { is_rejected: false, .. } => Ok(()),
        Answer::Full => Err(Miss::Full),
        Answer::Failed => Err(Miss::Failed),
        Answer::Refused(_) | Answer::NeedData | Answer::Items { .. } => Err(Miss::Unreached),
        Answer::Scanned(_)
        | Answer::Summaries(_)
        | Answer::Deleted(_)
        | Answer::Block
        | Answer::NoBlock
        | Answer::Pulled(_) => Err(Miss::Unreached),
        Answer::References { .. } | Answer::Digest { .. } | Answer::Leaves(_) => Err(Miss::Unreached),
        Answer::Reported(_) | Answer::Forgotten(_) => Err(Miss::Unreached),
        Answer::Resharded { .. } | Answer::Move(_) | Answer::Local(_) => Err(Miss::Unreached),
    }
}

fn took_value<V>(reply: &Reply<V>) -> Result<(), Miss> {
    match reply {
        Reply::Accept | Reply::Nack { .. } => Ok(()),
        Reply::TooFarAhead => Err(Miss::Clock),
        Reply::Gated | Reply::Row { .. } | Reply::Promise { .. } => Err(Miss::Unreached),
    }
}
