//! Tracks the parts of replies that an attempt's state machine does not see: rejections, full disks, gates, and the
//! replicas that missed a write.
//!
//! A *proposal* is a round that carries a value.

use std::collections::{BTreeMap, BTreeSet};

use trellis_spec::gate::Gate;
use trellis_spec::peer::{Call, CallReply};
use trellis_spec::quorum::{NodeId, ReplicaSets, Verdict, Vote};
use trellis_spec::register::{Purpose, Reply, ReplyKind, Request};
use trellis_spec::row::{Object, Row};
use trellis_spec::version::{self, Response, Version};
use trellis_storage::StorageFault;

use super::misses::ack_of;
use crate::coordinator::routing::route::is_redirection;
use crate::coordinator::rows::operations::ClusterError;
use crate::inventory::misses::Miss;
use crate::replica::fencing::CORRUPT_ROW;

/// For each replica that replied to a proposal, whether it stored the value, or why not.
pub(in crate::coordinator) type Acks = BTreeMap<NodeId, Result<(), Miss>>;

/// The reply of one replica in one round.
pub struct RoundReply {
    pub round: u32,
    pub node: NodeId,
    pub reply: CallReply,
    /// The fault for which the replica stored nothing, if it named one.
    fault: Option<StorageFault>,
    /// Whether the replica has abstained from a corrupt row.
    is_corrupt: bool,
    /// Whether an earlier copy of the request may have been served. Only a client's unconditional write sets it.
    pub(super) was_lost: bool,
    /// The vote that a full replica has not stored, if the attempt may count it.
    pub(super) unstored: Option<Box<Reply<Row>>>,
}

impl RoundReply {
    pub fn new(round: u32, node: NodeId, reply: CallReply, fault: Option<StorageFault>) -> Self {
        RoundReply { round, node, reply, fault, is_corrupt: false, was_lost: false, unstored: None }
    }

    /// A reply whose body may name the cause of a failure.
    pub(super) fn with_body(round: u32, node: NodeId, reply: CallReply, body: &[u8]) -> Self {
        RoundReply {
            is_corrupt: body == CORRUPT_ROW,
            ..RoundReply::new(round, node, reply, StorageFault::decode(body))
        }
    }

    /// The kind of a reply to a reservation or a value.
    pub(super) fn kind(&self) -> ReplyKind {
        let has_cause = self.fault.is_some() || self.is_corrupt;
        let kind = if let CallReply::Row { reply, .. } = &self.reply {
            ReplyKind::of(reply)
        } else if let Some(reply) = current_row_reply(&self.reply) {
            ReplyKind::of(reply)
        } else {
            // A failure without a cause can follow the change, for example if the flush has failed.
            let is_declined = self.reply == CallReply::Full
                || is_redirection(&self.reply)
                || (self.reply == CallReply::Failed && has_cause);
            is_declined.then_some(ReplyKind::Declined)
        };
        kind.unwrap_or(ReplyKind::Failed)
    }
}

/// What the rejections of its last round show about an attempt that failed.
#[derive(Clone, Copy, Default)]
pub struct Rejections {
    /// Whether every replica lacked the space or had a fault, so that nothing can have been written.
    pub(in crate::coordinator) by_all: bool,
    /// Whether a replica rejected a write because its K2V item is full.
    pub(in crate::coordinator) is_item_full: bool,
    /// Whether the replicas have omitted different K2V items from their pages.
    pub(in crate::coordinator) has_mismatch: bool,
    has_met_corruption: bool,
    /// The first fault that a replica named, if the rejections left no quorum.
    fault: Option<StorageFault>,
}

impl Rejections {
    /// The error of an attempt that may have stored its value.
    pub(in crate::coordinator) fn or_unknown(self) -> ClusterError {
        if self.by_all { self.or_no_quorum() } else { ClusterError::Unknown }
    }

    /// The error of a read of several rows or items that found no quorum.
    pub(in crate::coordinator) fn of_range(self) -> ClusterError {
        if self.fault == Some(StorageFault::Overloaded) { ClusterError::Overloaded } else { ClusterError::NoQuorum }
    }

    /// The error of an attempt that has stored no value.
    pub(in crate::coordinator) fn or_no_quorum(self) -> ClusterError {
        match (self.fault, self.by_all) {
            (Some(StorageFault::Overloaded), _) => ClusterError::Overloaded,
            (Some(fault), _) => ClusterError::Unwritable(fault),
            (None, true) => ClusterError::Full,
            (None, false) if self.has_met_corruption => ClusterError::Corrupt,
            (None, false) => ClusterError::NoQuorum,
        }
    }
}

/// The rejections and acknowledgements that one attempt has received.
#[derive(Default)]
pub struct ReplyTracker {
    round: u32,
    /// The number of rounds in which a replica may have stored a value.
    proposals: u32,
    rejecting: BTreeSet<NodeId>,
    /// The rejecting replicas whose disks are full or have a fault.
    full: BTreeSet<NodeId>,
    /// The first fault that a replica named in this round.
    fault: Option<StorageFault>,
    /// The last round that carried a value, and the replies to it.
    proposal: Option<(u32, Acks)>,
    /// Whether a replica has abstained from a corrupt row.
    pub(super) has_met_corruption: bool,
    pub gate: Gate,
    /// Whether a gate rejected a request that carried no value. Attempts ignore such a reply.
    pub is_gated: bool,
}

/// Whether a request carries a value.
pub(in crate::coordinator) fn proposes<V>(request: &Request<V>) -> bool {
    match request {
        Request::Read(_) | Request::Prepare { .. } => false,
        Request::Write(_) | Request::WriteBack(_) | Request::Accept(_) => true,
    }
}

/// Whether a call writes back or starts to settle an existing value.
pub(super) fn repairs_row(call: &Call) -> bool {
    fn is_repair<V>(request: &Request<V>) -> bool {
        matches!(request, Request::WriteBack(_) | Request::Prepare { purpose: Purpose::Settle, .. })
    }
    matches!(call, Call::Row { request, .. } if is_repair(request))
        || matches!(call, Call::Key { request: version::Request::Row(_, request), .. } if is_repair(request))
}

impl ReplyTracker {
    pub fn next_round(&mut self, round: u32, is_proposal: bool) {
        self.round = round;
        if is_proposal {
            self.proposals += 1;
            self.proposal = Some((round, BTreeMap::new()));
        }
        self.rejecting.clear();
        self.full.clear();
        self.fault = None;
    }

    /// Records a reply, and returns whether it contains an input for the attempt.
    pub fn record(&mut self, received: &RoundReply) -> bool {
        let round = received.round;
        let node = received.node;
        let call_reply = &received.reply;
        self.has_met_corruption |= received.is_corrupt;
        let proposal = self.proposal.as_mut().filter(|(proposal_round, _)| *proposal_round == round);
        let is_proposal = proposal.map(|(_, acks)| acks.insert(node, ack_of(call_reply))).is_some();
        if let Some((gate, is_gated)) = gate_in(call_reply) {
            self.gate = self.gate.combined(gate);
            if !is_gated || is_proposal {
                return true;
            }
            self.is_gated |= round == self.round;
        } else if let CallReply::Refused(refusal) = call_reply {
            tracing::warn!(?node, ?refusal, "a replica rejected a request");
        } else if (*call_reply == CallReply::Full || received.fault.is_some()) && round == self.round {
            self.full.insert(node);
            self.fault = self.fault.or(received.fault);
        }
        if round == self.round {
            self.rejecting.insert(node);
        }
        false
    }

    /// The replicas that could not store this round, if they are a quorum, and there are others.
    pub(super) fn full_quorum(&self, sets: &ReplicaSets) -> Option<BTreeSet<NodeId>> {
        let vote = |node| if self.full.contains(&node) { Vote::Yes } else { Vote::No };
        let is_quorum = self.fault.is_none() && sets.verdict(vote) == Verdict::Reached;
        (is_quorum && self.full.len() < sets.members().len()).then(|| self.full.clone())
    }

    /// Whether any round has carried a value.
    pub(in crate::coordinator) fn has_proposed(&self) -> bool {
        self.proposals > 0
    }

    /// Whether this is the last round that carried a value.
    pub(super) fn is_proposal(&self, round: u32) -> bool {
        self.proposal.as_ref().is_some_and(|(last, _)| *last == round)
    }

    /// The last round that carried a value and the replies to it so far, if a majority has stored that value.
    pub fn acknowledged(self, sets: &ReplicaSets) -> Option<(u32, Acks)> {
        let (round, acks) = self.proposal?;
        let vote = |node| match acks.get(&node) {
            Some(Ok(())) => Vote::Yes,
            Some(Err(_)) => Vote::No,
            None => Vote::Open,
        };
        (sets.verdict(vote) == Verdict::Reached).then_some((round, acks))
    }

    pub(in crate::coordinator) fn rejections(&self, sets: &ReplicaSets) -> Rejections {
        Rejections {
            by_all: self.is_full(sets),
            is_item_full: false,
            has_mismatch: false,
            has_met_corruption: self.has_met_corruption,
            fault: self.fault.filter(|_| self.is_quorum_impossible(sets)),
        }
    }

    /// The error of a write that is known to have stored nothing. The disks are its cause if they alone prevent a quorum.
    pub(super) fn unwritten_error(&self, sets: &ReplicaSets) -> ClusterError {
        let by_all = sets.lacks_quorum_without(|node| self.full.contains(&node)) && !self.full.is_empty();
        let rejections = self.rejections(sets);
        Rejections { by_all, ..rejections }.or_no_quorum()
    }

    /// Whether it is certain that no replica stored anything, because all disks are full or have a fault.
    fn is_full(&self, sets: &ReplicaSets) -> bool {
        self.proposals <= 1 && !self.full.is_empty() && sets.members().iter().all(|node| self.full.contains(node))
    }

    /// Whether further waiting is pointless. While all rejections are due to disks, the remaining replies still
    /// matter: they distinguish that cause from an unknown outcome.
    pub fn should_give_up(&self, sets: &ReplicaSets) -> bool {
        let may_be_full = self.proposals <= 1 && self.full == self.rejecting;
        self.is_quorum_impossible(sets) && (!may_be_full || self.is_full(sets))
    }

    /// Whether too many replicas have rejected the round for it to reach a quorum.
    pub fn is_quorum_impossible(&self, sets: &ReplicaSets) -> bool {
        self.is_quorum_impossible_without(sets, |_| false)
    }

    /// Like [`Self::is_quorum_impossible`], if the replicas that are offline do not reply.
    pub(super) fn is_quorum_impossible_without(&self, sets: &ReplicaSets, is_offline: impl Fn(NodeId) -> bool) -> bool {
        let is_excluded = |node| self.rejecting.contains(&node) || is_offline(node);
        sets.lacks_quorum_without(is_excluded)
    }
}

/// The reply of a versioned key's current row, if the call has one.
pub(super) fn current_row_reply(call_reply: &CallReply) -> Option<&Reply<Version<Object>>> {
    let CallReply::Key { response, .. } = call_reply else {
        return None;
    };
    match response {
        Response::Current { reply, .. } => Some(reply),
        Response::Version { .. } | Response::Scan(_) => None,
    }
}

/// The gate in a reply about a row, key or item, and whether the gate rejected the request.
fn gate_in(call_reply: &CallReply) -> Option<(Gate, bool)> {
    if let CallReply::Row { reply, gate } = call_reply {
        return Some((*gate, matches!(reply, Reply::Gated)));
    }
    if let CallReply::Items { gate, .. } = call_reply {
        return Some((*gate, false));
    }
    let CallReply::Key { response, gate } = call_reply else {
        return None;
    };
    let is_gated = match response {
        Response::Current { reply, .. } | Response::Version { reply, .. } => matches!(reply, Reply::Gated),
        Response::Scan(_) => false,
    };
    Some((*gate, is_gated))
}
