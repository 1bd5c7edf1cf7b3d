//! The parts that all coordinators of the [K2V protocol](super) share: inputs, steps, and the *round*, which collects
//! the responses to one request.

use alloc::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::flaw::{Flaw, Rules};
use crate::quorum::{NodeId, ReplicaSets, Verdict, Vote};

/// An event for a coordinator. `T` is a replica's response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Input<T> {
    /// Starts the operation.
    Start,
    /// A replica responded to the request of this round.
    Response(u32, NodeId, T),
    /// The straggler timeout expired. From now on, the coordinator does not wait for more than a quorum.
    Timeout,
    /// The connection to a replica broke, which ends a watch there. The driver sends the current request again when it
    /// has reconnected.
    Disconnected(NodeId),
    /// The coordinator's view advanced to these replicas.
    View(ReplicaSets),
    /// The deadline passed.
    Deadline,
}

/// A coordinator's next action. `Q` is a request, and `O` an outcome.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step<Q, O> {
    /// Wait for the next event.
    Wait,
    /// Send this request to all replicas of the current view. Earlier requests are obsolete.
    Send {
        /// The number to pass back with the responses.
        round: u32,
        /// The request.
        request: Q,
    },
    /// The operation is finished, and receives no further input.
    Done(O),
}

/// The responses to one request under one view.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Round<T> {
    pub(super) number: u32,
    pub(super) responses: BTreeMap<NodeId, T>,
    pub(super) has_timed_out: bool,
    sets: ReplicaSets,
}

impl<T> Round<T> {
    pub(super) fn new(sets: ReplicaSets) -> Self {
        Round { number: 0, responses: BTreeMap::new(), has_timed_out: false, sets }
    }

    /// Starts the next round.
    pub(super) fn send<Q, O>(&mut self, request: Q) -> Step<Q, O> {
        self.responses.clear();
        self.advance(request)
    }

    /// Repeats the request under a new view. A node that is new to the partition may have responded before it had
    /// copied the data, so its response must not count once the older layouts are retired.
    pub(super) fn resend<Q, O, R: Rules>(&mut self, sets: ReplicaSets, request: Q) -> Step<Q, O> {
        self.sets = sets;
        if !R::has_flaw(Flaw::AnswersKeptAcrossViews) {
            self.responses.clear();
        }
        self.advance(request)
    }

    fn advance<Q, O>(&mut self, request: Q) -> Step<Q, O> {
        self.number += 1;
        let round = self.number;
        Step::Send { round, request }
    }

    pub(super) fn insert(&mut self, from: NodeId, response: T) {
        self.responses.entry(from).or_insert(response);
    }

    /// Tests for a quorum of matching responses. `is_quorum_reduced` accepts one response less, which only flawed rules
    /// do.
    pub(super) fn verdict(&self, is_quorum_reduced: bool, matches: &dyn Fn(&T) -> bool) -> Verdict {
        let vote = |node| match self.responses.get(&node) {
            Some(response) if matches(response) => Vote::Yes,
            Some(_) => Vote::No,
            None => Vote::Open,
        };
        self.sets.verdict_short_of(usize::from(is_quorum_reduced), vote)
    }

    pub(super) fn has_quorum(&self, is_quorum_reduced: bool, matches: &dyn Fn(&T) -> bool) -> bool {
        self.verdict(is_quorum_reduced, matches) == Verdict::Reached
    }

    /// Whether a replica that has not responded is still worth waiting for.
    pub(super) fn awaits_stragglers(&self) -> bool {
        !self.has_timed_out && !self.is_complete()
    }

    /// Whether every replica has responded.
    pub(super) fn is_complete(&self) -> bool {
        (self.sets.members().iter()).all(|node| self.responses.contains_key(node))
    }
}
