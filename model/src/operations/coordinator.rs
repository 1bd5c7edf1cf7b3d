//! A common interface to the attempts of `trellis-spec`, so that a world can hold any operation in flight.
//!
//! An *attempt* is a state machine of the register protocol. An operation on one row is one attempt. A listing and a
//! bucket deletion are sequences of attempts. Between two attempts, they take the same steps in the same order as the
//! node's driver.

use std::any::Any;
use std::fmt::Debug;
use std::hash::{Hash, Hasher};
use std::ops::Deref;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use trellis_spec::digest::comparison::Summary;
use trellis_spec::digest::leaves::Tree;
use trellis_spec::layout::{GatedRow, Pulled, Refusal, Sources};
use trellis_spec::listing::Scanned;
use trellis_spec::quorum::{NodeId, ReplicaSets};
use trellis_spec::register::{Accepted, Attempt, Audience, Reply, Request, RoundRequest, Step};
use trellis_spec::stamp::Stamp;

use super::value::{Key, OpIndex, RowValue};

/// A request from a coordinator to a replica.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Call {
    /// A register request for one row.
    Row(Key, Request<RowValue>),
    /// Lists the objects, starting at this key.
    Scan(Key),
    /// A request of a sync.
    Pull(Pull),
}

/// A request from a sync to its sources.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Pull {
    /// Requests the digest of the source's rows.
    Summary,
    /// Requests all rows, including their promises, starting at this key.
    Rows(Key),
}

/// A source's reply to a [`Pull`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum PullReply {
    /// The reply to [`Pull::Summary`].
    Summary(Summary),
    /// The reply to [`Pull::Rows`].
    Rows(Pulled<Key, RowValue>),
}

/// A replica's reply to a [`Call`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum CallReply {
    /// The reply to [`Call::Row`].
    Row(Reply<RowValue>),
    /// The reply to [`Call::Scan`].
    Scanned(Scanned<Key, RowValue>),
    /// The reply to [`Call::Pull`].
    Pulled(PullReply),
    /// The replica rejected the request because of its layout state, without executing it.
    Refused(Refusal),
    /// The reply to a sync's [`Call::Row`] from a full replica, which has not stored its vote.
    Unstored(Reply<RowValue>),
}

/// The consequences of a newer view for a coordinator.
#[derive(Clone, Debug)]
pub struct ViewChange {
    /// The replica sets. Each phase needs a majority of every set.
    pub sets: ReplicaSets,
    /// The nodes from which a new owner pulls.
    pub sources: Sources,
    /// The digest of a new owner's rows, if it compares them before it pulls.
    pub own: Option<Tree>,
}

/// The reason why a coordinator requests a fresh stamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StampReason {
    /// It met a newer stamp. Worlds limit the number of these retries.
    Competing,
    /// It starts the next attempt of an operation that consists of several, or restarts in a new view.
    NextAttempt,
}

/// The next action of a coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Move {
    /// Wait for more replies.
    Wait,
    /// Send a request.
    Ask {
        /// The round to which the replies belong.
        round: u32,
        /// The recipients.
        audience: Audience,
        /// The request.
        call: Call,
    },
    /// Obtain a fresh stamp, then call [`Coordinator::stamped`].
    Stamp {
        /// The newest stamp seen, which the fresh stamp must exceed.
        above: Stamp,
        /// Why the stamp is needed.
        why: StampReason,
    },
    /// Raise the local purge watermark to this stamp, then call [`Coordinator::on_raised`].
    Raise(Stamp),
    /// Store these rows locally, then call [`Coordinator::on_copied`].
    Copy(Vec<(Key, Accepted<RowValue>)>),
    /// Find out whether the bucket of this row still exists, then call [`Coordinator::on_gated`].
    Gated(Key),
    /// The operation has finished.
    Done(Outcome),
}

impl Move {
    /// Returns the round, the recipients and the request, if the action is to send one.
    pub fn into_request(self) -> Option<(u32, Audience, Call)> {
        match self {
            Move::Ask { round, audience, call } => Some((round, audience, call)),
            Move::Wait | Move::Stamp { .. } | Move::Raise(_) | Move::Copy(_) => None,
            Move::Gated(_) | Move::Done(_) => None,
        }
    }
}

/// The result that a client receives.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Outcome {
    /// The write took effect.
    Wrote,
    /// The condition failed on the value that this operation wrote, or on a missing object.
    Refused(Option<OpIndex>),
    /// The read found the value that this operation wrote, or no object.
    Found(Option<OpIndex>),
    /// The listed objects, in key order.
    Listed(Vec<(Key, OpIndex)>),
    /// The bucket was deleted.
    Dropped,
    /// The node holds every value that was acknowledged under older layouts.
    Synced,
    /// The operation may have taken effect, may take effect later, or may never do so.
    Unknown,
    /// The operation had no effect and has no result.
    Nothing,
}

/// An outcome, with the details that the checker needs to validate it.
pub type Completion = (Outcome, Evidence);

/// Details of an outcome that the checker needs, but that are not part of the client's result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Evidence {
    /// The stamp of the value that the outcome refers to.
    At(Stamp),
    /// The outcome does not refer to a single value.
    None,
    /// A full read returned a value without its body, which is always a violation.
    Bodiless,
}

/// An operation in flight at its coordinator.
pub trait Coordinator: DynValue + Debug + Send + Sync {
    /// Starts the operation with a fresh stamp.
    fn start(&mut self, stamp: Stamp) -> Move;
    /// Continues with the stamp that [`Move::Stamp`] requested.
    fn stamped(&mut self, stamp: Stamp) -> Move;
    /// Handles a reply to the request of `round`.
    fn on_call_reply(&mut self, round: u32, from: NodeId, reply: CallReply) -> Move;
    /// Handles a replica that will not agree to the request of `round`. `is_conclusive` is whether it has certainly not
    /// applied the request.
    fn on_failure(&mut self, _round: u32, _from: NodeId, _is_conclusive: bool) -> Move {
        Move::Wait
    }
    /// Handles the straggler timeout: continues without the missing replies, if possible.
    fn on_straggler_timeout(&mut self) -> Move;
    /// Handles a newer view. Replies from the older view no longer count.
    fn on_view(&mut self, change: &ViewChange) -> Move;
    /// Continues after the purge watermark was raised for [`Move::Raise`].
    fn on_raised(&mut self) -> Move {
        Move::Wait
    }
    /// Continues after [`Move::Copy`]. The argument lists the rows that a promise blocked, each with the stamp to
    /// exceed.
    fn on_copied(&mut self, _: Vec<(Key, Stamp)>) -> Move {
        Move::Wait
    }
    /// Continues with the state of the bucket that [`Move::Gated`] requested.
    fn on_gated(&mut self, _: GatedRow) -> Move {
        Move::Wait
    }
    /// Returns the outcome if the operation is abandoned now.
    fn on_deadline(&self) -> Completion;
    /// Returns the evidence for the outcome in the last [`Move::Done`].
    fn evidence(&self) -> Evidence {
        Evidence::None
    }
}

/// Object-safe versions of `Clone`, `PartialEq` and `Hash` for coordinators.
pub trait DynValue {
    /// Clones the coordinator.
    fn fork(&self) -> Box<dyn Coordinator>;
    /// Allows the downcast in [`DynValue::equals`].
    fn as_any(&self) -> &dyn Any;
    /// Returns whether `other` has the same type and state.
    fn equals(&self, other: &dyn Coordinator) -> bool;
    /// Hashes all state that can affect future behaviour.
    fn digest(&self, hasher: &mut dyn Hasher);
}

impl<T: Coordinator + Clone + PartialEq + Hash + 'static> DynValue for T {
    fn fork(&self) -> Box<dyn Coordinator> {
        Box::new(self.clone())
    }

    fn as_any(&self) -> &dyn Any {
        self
    }

    fn equals(&self, other: &dyn Coordinator) -> bool {
        other.as_any().downcast_ref() == Some(self)
    }

    fn digest(&self, mut hasher: &mut dyn Hasher) {
        self.hash(&mut hasher);
    }
}

/// A coordinator within a model state. Successive states share it, because most steps do not change it.
#[derive(Clone, Debug)]
pub struct SharedCoordinator(Arc<dyn Coordinator>);

impl From<Box<dyn Coordinator>> for SharedCoordinator {
    fn from(coordinator: Box<dyn Coordinator>) -> Self {
        SharedCoordinator(Arc::from(coordinator))
    }
}

impl Deref for SharedCoordinator {
    type Target = dyn Coordinator;

    fn deref(&self) -> &Self::Target {
        &*self.0
    }
}

impl PartialEq for SharedCoordinator {
    fn eq(&self, other: &Self) -> bool {
        self.equals(&**other)
    }
}

impl Eq for SharedCoordinator {}

impl Hash for SharedCoordinator {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.digest(hasher);
    }
}

/// Converts the outcome of an attempt into the client's result.
pub trait OutcomeMapper<O>: Clone + Debug + PartialEq + Eq + Hash + Send + Sync + 'static {
    /// Returns the client's result for `outcome`.
    fn map_outcome(&self, outcome: O) -> Completion;
}

/// One attempt on one row.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct OnRow<A, T> {
    key: Key,
    attempt: A,
    mapper: T,
    evidence: Evidence,
}

impl<A, T> OnRow<A, T> {
    /// Creates a coordinator that runs `attempt` on the row `key`.
    pub fn new(key: Key, attempt: A, mapper: T) -> Self {
        OnRow { key, attempt, mapper, evidence: Evidence::None }
    }

    fn next_move<O>(&mut self, step: Step<RowValue, O>) -> Move
    where
        T: OutcomeMapper<O>,
    {
        match step {
            Step::Wait => Move::Wait,
            Step::Ask(round_request) => row_request(self.key, round_request),
            Step::Again { above } => Move::Stamp { above, why: StampReason::Competing },
            Step::Done(outcome) => {
                let (outcome, evidence) = self.mapper.map_outcome(outcome);
                self.evidence = evidence;
                Move::Done(outcome)
            }
        }
    }
}

/// Marks a request for a stamp as caused by a view change, so that it does not count as a retry under contention.
pub fn uncontested(step: Move) -> Move {
    match step {
        Move::Stamp { above, .. } => Move::Stamp { above, why: StampReason::NextAttempt },
        Move::Wait | Move::Ask { .. } | Move::Raise(_) | Move::Copy(_) | Move::Gated(_) | Move::Done(_) => step,
    }
}

/// Returns the action that sends an attempt's request for the row `key`.
pub fn row_request(key: Key, round_request: RoundRequest<RowValue>) -> Move {
    Move::Ask {
        round: round_request.round,
        audience: round_request.audience,
        call: Call::Row(key, round_request.request),
    }
}

impl<A, T> Coordinator for OnRow<A, T>
where
    A: Attempt<RowValue> + Clone + Debug + PartialEq + Eq + Hash + Send + Sync + 'static,
    T: OutcomeMapper<A::Outcome>,
{
    fn start(&mut self, stamp: Stamp) -> Move {
        let step = self.attempt.start(stamp);
        self.next_move(step)
    }

    fn stamped(&mut self, stamp: Stamp) -> Move {
        let step = self.attempt.again(stamp);
        self.next_move(step)
    }

    fn on_call_reply(&mut self, round: u32, from: NodeId, reply: CallReply) -> Move {
        match reply {
            CallReply::Row(reply) => {
                let step = self.attempt.on_reply(round, from, reply);
                self.next_move(step)
            }
            CallReply::Scanned(_) | CallReply::Pulled(_) | CallReply::Refused(_) | CallReply::Unstored(_) => Move::Wait,
        }
    }

    fn on_failure(&mut self, round: u32, from: NodeId, is_conclusive: bool) -> Move {
        let step = if is_conclusive {
            self.attempt.on_declined(round, from)
        } else {
            self.attempt.on_inconclusive(round, from)
        };
        self.next_move(step)
    }

    fn on_view(&mut self, change: &ViewChange) -> Move {
        let step = self.attempt.on_view(change.sets.clone());
        uncontested(self.next_move(step))
    }

    fn on_straggler_timeout(&mut self) -> Move {
        let step = self.attempt.on_straggler_timeout();
        self.next_move(step)
    }

    fn on_deadline(&self) -> Completion {
        self.mapper.map_outcome(self.attempt.on_deadline())
    }

    fn evidence(&self) -> Evidence {
        self.evidence
    }
}
