//! What stands in the way of an attempt, as its driver notices it: replicas that refuse, and disks that are full. And who has
//! not taken what was written.

use std::collections::{BTreeMap, BTreeSet};

use trellis_spec::gate::Gate;
use trellis_spec::peer::Answer;
use trellis_spec::quorum::{NodeId, ReplicaSets, Verdict, Vote};
use trellis_spec::register::{Reply, Request};
use trellis_spec::version::Response;

use super::misses::took;
use crate::inventory::misses::Miss;

/// What replicas said to a value: whether they took it, or why not.
pub(in crate::coordinator) type Said = BTreeMap<NodeId, Result<(), Miss>>;

/// What the replicas answered besides replies.
#[derive(Default)]
pub(crate) struct Trouble {
    round: u32,
    /// Rounds in which a replica may have taken a value.
    proposals: u32,
    refusing: BTreeSet<NodeId>,
    /// Those of them that have no room.
    full: BTreeSet<NodeId>,
    /// The last round that brought a value, and what those said who answered.
    proposal: Option<(u32, Said)>,
    pub gate: Gate,
    /// Whether a gate rejected a request that carried no value. Attempts ignore such a reply.
    pub(in crate::coordinator) is_gated: bool,
}

/// Whether a request carries a value.
pub(in crate::coordinator) fn proposes<V>(request: &Request<V>) -> bool {
    match request {
        Request::Read(_) | Request::Prepare { .. } => false,
        Request::Write(_) | Request::WriteBack(_) | Request::Accept(_) => true,
    }
}

impl Trouble {
    pub(in crate::coordinator) fn next_round(&mut self, round: u32, is_proposal: bool) {
        self.round = round;
        if is_proposal {
            self.proposals += 1;
            self.proposal = Some((round, BTreeMap::new()));
        }
        self.refusing.clear();
        self.full.clear();
    }

    /// Records an answer, and returns whether it contains a reply for the attempt.
    pub fn note(&mut self, round: u32, node: NodeId, answer: &Answer) -> bool {
        let proposal = self.proposal.as_mut().filter(|(proposed, _)| *proposed == round);
        let is_proposal = proposal.map(|(_, said)| said.insert(node, took(answer))).is_some();
        if let Some((gate, is_gated)) = gate_in(answer) {
            self.gate = self.gate.combined(gate);
            if !is_gated || is_proposal {
                return true;
            }
            self.is_gated |= round == self.round;
        } else if let Answer::Refused(refusal) = answer {
            tracing::warn!(?node, ?refusal, "a replica rejected a request");
        } else if *answer == Answer::Full && round == self.round {
            self.full.insert(node);
        }
        if round == self.round {
            self.refusing.insert(node);
        }
        false
    }

    /// Was any replica sent a value?
    pub(in crate::coordinator) fn has_proposed(&self) -> bool {
        self.proposals > 0
    }

    /// The round that brought the last value, and what was said to it so far, if a majority took it.
    pub fn taken(self, sets: &ReplicaSets) -> Option<(u32, Said)> {
        let (round, said) = self.proposal?;
        let vote = |node| match said.get(&node) {
            Some(Ok(())) => Vote::Yes,
            Some(Err(_)) => Vote::No,
            None => Vote::Open,
        };
        (sets.verdict(vote) == Verdict::Reached).then_some((round, said))
    }

    /// Is it certain that nobody took anything, for want of room?
    pub fn is_full(&self, sets: &ReplicaSets) -> bool {
        self.proposals <= 1 && sets.members().iter().all(|node| self.full.contains(node))
    }

    /// Is nothing more worth waiting for? When all refusals so far are for want of room, the others' answers are: they
    /// make the difference between "no space" and "unknown".
    pub(crate) fn is_over(&self, sets: &ReplicaSets) -> bool {
        let may_be_full = self.proposals <= 1 && self.full == self.refusing;
        self.is_hopeless(sets) && (!may_be_full || self.is_full(sets))
    }

    /// Can the round never complete?
    pub(in crate::coordinator) fn is_hopeless(&self, sets: &ReplicaSets) -> bool {
        let vote = |node| {
            if self.refusing.contains(&node) {
                Vote::No
            } else {
                Vote::Open
            }
        };
        sets.verdict(vote) == Verdict::Impossible
    }
}

/// The gate in an answer that contains a reply, and whether the gate rejected the request.
fn gate_in(answer: &Answer) -> Option<(Gate, bool)> {
    if let Answer::Row { reply, gate } = answer {
        return Some((*gate, matches!(reply, Reply::Gated)));
    }
    if let Answer::Items { gate, .. } = answer {
        return Some((*gate, false));
    }
    let Answer::Key { response, gate } = answer else {
        return None;
    };
    let is_gated = match response {
        Response::Current { reply, .. } | Response::Version { reply, .. } => matches!(reply, Reply::Gated),
        Response::Scan(_) => false,
    };
    Some((*gate, is_gated))
}
