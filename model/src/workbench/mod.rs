//! The workbench: checks and measures replication protocols that are each written in one small file.
//!
//! A [`Protocol`] defines how a node handles a message, how a client starts an operation, and how it handles the
//! responses. From that definition, the workbench provides:
//!
//! - a world for the model checker, with crashes, delays, lost responses and suspected nodes ([`world::Bench`]);
//! - guarantees to check in that world ([`guarantee::Guarantee`]), and counterexamples as transcripts and diagrams;
//! - a simulation with message delays ([`Run`](measure::run::Run)), and the costs and availability that it measures
//!   ([`Sheet`](measure::sheet::Sheet)).
//!
//! [`check`] checks a protocol that is defined in another crate, as in `examples/own_protocol.rs`.
//!
//! Each file in [`protocols`](crate::protocols) ends with its claims, including the guarantees that the protocol is
//! known to violate, and its mutants. [`compare`](crate::protocols::compare) tabulates the results. The protocols
//! provide registers to their clients; manifests and bulk data transfers are out of scope.

pub mod causality;
mod check;
pub mod context;
mod diagram;
pub mod guarantee;
pub mod measure;
mod narrate;
pub mod show;
pub mod state;
pub mod trial;
pub mod world;

use std::fmt::{self, Debug, Formatter};
use std::hash::Hash;

pub use check::{Finding, check};
pub use context::{Config, Context, Nodes, Party, Place, Sent};
use show::{fields, words};
pub use state::State;
pub use trial::Reductions;
use world::Action;

use crate::operations::coordinator::Outcome;
use crate::operations::script::{Kind, Script};
use crate::operations::value::OpIndex;

/// A replication protocol for one register.
pub trait Protocol: Clone + Debug + PartialEq + Eq + Hash + Send + Sync + 'static {
    /// A message between two parties.
    type Message: Datum + Ord;
    /// A node's state. The default value is the initial state.
    type Node: Datum + Default;
    /// The state of an operation in flight, on its client or coordinator.
    type Client: Datum;

    /// The protocol's assumption about message order.
    const LINKS: Links;
    /// How failed nodes are replaced.
    const MEMBERSHIP: Membership;
    /// The position of a joining node, if nodes can join.
    const NEWCOMERS: Place = Place::Last;
    /// Whether the protocol supports conditional writes.
    const CONDITIONS: Conditions;
    /// Whether a client keeps its state from one operation to the next. See [`Protocol::resume`].
    const SESSIONS: bool = false;
    /// The reductions that searches may use. [`Reductions::All`] gives fewer states, but can hide violations unless the
    /// protocol has two properties, which the search does not verify:
    ///
    /// 1. If a message changes neither its recipient nor, through the responses, any client, it will not do so later
    ///    either. Worlds discard such messages.
    /// 2. The result of a client's round does not depend on the order of the responses.
    const REDUCTIONS: Reductions = Reductions::None;

    /// Starts an operation on a client.
    fn begin(&self, request: Request, ctx: &mut Context<'_, Self::Message>) -> Self::Client;
    /// Starts a later operation of a session, given the client's state at the end of its previous operation.
    fn resume(&self, _session: Self::Client, request: Request, ctx: &mut Context<'_, Self::Message>) -> Self::Client {
        self.begin(request, ctx)
    }
    /// Handles a message on a node.
    fn serve(&self, node: &mut Self::Node, from: Party, message: Self::Message, ctx: &mut Context<'_, Self::Message>);
    /// Handles a message on a client. Returns the outcome if the operation has finished.
    fn hear(
        &self,
        client: &mut Self::Client,
        from: Party,
        message: Self::Message,
        ctx: &mut Context<'_, Self::Message>,
    ) -> Option<Outcome>;
    /// Handles a configuration that is newer than `old`, the one that the node knew before. A joining node is not in
    /// `old`, and is still in its initial state.
    fn reconfigured(&self, _node: &mut Self::Node, _old: &Config, _ctx: &mut Context<'_, Self::Message>) {}
    /// The value that a node holds. If the node has a field named `value`, this must match it, because only one of the
    /// two is displayed.
    fn value(node: &Self::Node) -> Option<OpIndex>;
    /// The number of values that a message carries.
    fn payload(message: &Self::Message) -> usize;
    /// The protocol's own invariant, which is checked in addition to the guarantees to clients.
    fn invariant(&self, _state: &State<Self>) -> bool {
        true
    }
    /// Evaluates the invariant with this name. Override it if there are several invariants, or if one needs the script.
    fn satisfies(&self, _invariant: &str, _script: &Script, state: &State<Self>) -> bool {
        self.invariant(state)
    }
    /// Whether the protocol's assumptions allow this step. The search skips the steps that they exclude.
    fn allows(&self, _state: &State<Self>, _action: Action) -> bool {
        true
    }

    /// Formats a message. Override the `show_` methods only if the default text from [`show`] is hard to read.
    fn show_message(message: &Self::Message) -> String {
        words(message)
    }
    /// Formats a node's state as pairs of a column name and a cell. A cell is empty if its field has the default value.
    fn show_node(node: &Self::Node) -> Vec<(String, String)> {
        fields(node)
    }
    /// Formats the progress of an operation.
    fn show_client(client: &Self::Client) -> String {
        words(client)
    }
}

/// The trait bounds that every component of a state must satisfy.
pub trait Datum: Clone + Debug + Eq + Hash + Send + Sync + 'static {}

impl<T: Clone + Debug + Eq + Hash + Send + Sync + 'static> Datum for T {}

/// A protocol's assumption about message order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Links {
    /// Messages can overtake each other.
    Unordered,
    /// Messages from one party to another arrive in order. If one is lost, all later ones are lost too.
    Ordered,
}

/// How failed nodes are replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Membership {
    /// Nodes are never replaced. The protocol tolerates the failure of a minority instead.
    Fixed,
    /// A configuration service removes the nodes that it suspects, and may add nodes. It is modelled as one process
    /// that never fails.
    Service,
    /// The nodes manage the membership themselves. The world's configurations only record which nodes are suspected. A
    /// node can learn of a suspicion at any moment, and the protocol decides how to react.
    Shards,
}

/// Whether a protocol supports conditional writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Conditions {
    /// It does: of several clients that create the value, only one succeeds.
    Offered,
    /// It does not, because it cannot choose between two writers that have read the same value.
    NotOffered,
}

/// An operation that a client requests.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Request {
    /// The operation's index, which also identifies the value that it writes.
    pub op: OpIndex,
    /// The kind of operation.
    pub kind: Kind,
}

impl Debug for Request {
    /// Uses the notation of transcripts.
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{} by {:?}", self.kind, self.op)
    }
}

impl Request {
    /// Applies the request to a register that holds `current`. Returns the new value and the client's outcome.
    pub fn apply(self, current: Option<OpIndex>) -> (Option<OpIndex>, Outcome) {
        match self.kind {
            Kind::Write => (Some(self.op), Outcome::Wrote),
            Kind::Delete => (None, Outcome::Wrote),
            Kind::Put(condition) if condition.holds(current) => (Some(self.op), Outcome::Wrote),
            Kind::Remove(condition) if condition.holds(current) => (None, Outcome::Wrote),
            Kind::Put(_) | Kind::Remove(_) => (current, Outcome::Refused(current)),
            Kind::Read | Kind::Head => (current, Outcome::Found(current)),
            Kind::Again(_) | Kind::List | Kind::DropBucket | Kind::Elect => (current, Outcome::Nothing),
        }
    }

    /// Whether the request is a read.
    pub fn is_read(self) -> bool {
        matches!(self.kind, Kind::Read | Kind::Head)
    }
}
