//! The guarantees that a protocol can give to its clients.
//!
//! The consistency guarantees differ only in which real-time orderings, of the form "this operation completed before
//! that one started", they respect. A history satisfies a guarantee if its operations have a total order that respects
//! those orderings, and in which each read returns the result of the preceding writes. [`crate::search::history`]
//! searches for that order.

use trellis_spec::register::WriteMode;

use super::state::Progress;
use super::{Protocol, State};
use crate::operations::script::{Kind, Script, ScriptOp};
use crate::operations::value::OpIndex;
use crate::search::history::{self, Entry};

/// A property that is checked in every state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Guarantee {
    /// All real-time orderings are respected.
    Linearizable,
    /// Only the order of each client's own operations is respected. Clients can detect the difference from
    /// linearizability only by communicating with each other.
    Sequential,
    /// An operation that starts after a write was acknowledged is ordered after that write.
    ReadAfterWrite,
    /// A read that starts after another read has returned does not return an older value.
    MonotonicReads,
    /// When nothing is in flight, all live members of the newest configuration hold the same value.
    Converges,
    /// The protocol's own invariant with this name. See [`Protocol::satisfies`].
    Invariant(&'static str),
}

impl Guarantee {
    /// The name that is used in output.
    pub fn name(self) -> &'static str {
        match self {
            Guarantee::Linearizable => "linearizable",
            Guarantee::Sequential => "sequentially consistent",
            Guarantee::ReadAfterWrite => "reads follow writes",
            Guarantee::MonotonicReads => "reads follow reads",
            Guarantee::Converges => "copies converge",
            Guarantee::Invariant(sentence) => sentence,
        }
    }

    /// Whether the guarantee holds in a state.
    pub fn holds<P: Protocol>(self, protocol: &P, script: &Script, state: &State<P>) -> bool {
        match self {
            Guarantee::Converges => converged(state),
            Guarantee::Invariant(name) => protocol.satisfies(name, script, state),
            Guarantee::Linearizable | Guarantee::Sequential | Guarantee::ReadAfterWrite | Guarantee::MonotonicReads => {
                history::is_valid(&self.entries(script, state), script.keys(), WriteMode::Strict)
            }
        }
    }

    fn respects_order(self, earlier: &ScriptOp, later: &ScriptOp) -> bool {
        match self {
            Guarantee::Linearizable => true,
            Guarantee::Sequential => earlier.client == later.client,
            Guarantee::ReadAfterWrite => !is_read(earlier),
            Guarantee::MonotonicReads => is_read(earlier) == is_read(later),
            Guarantee::Converges | Guarantee::Invariant(_) => false,
        }
    }

    fn entries<P: Protocol>(self, script: &Script, state: &State<P>) -> Vec<Entry> {
        let numbered = (0_u8..).zip(script.ops.iter().zip(&state.ops));
        let entry = |(op, (script_op, progress)): (u8, (&ScriptOp, &Progress<P::Client>))| {
            let (outcome, after) = match progress {
                Progress::Waiting => return None,
                Progress::Running { after, .. } => (None, *after),
                Progress::Responded { outcome, after } => (Some(outcome.clone()), *after),
            };
            Some(Entry {
                op: OpIndex(op),
                kind: script_op.kind,
                key: script_op.key,
                author: OpIndex(op),
                outcome,
                after: after & self.ordered_before(script, script_op),
                attempts: 1,
            })
        };
        numbered.filter_map(entry).collect()
    }

    /// A bit mask of the operations that must be ordered before `later` if they completed before it started.
    fn ordered_before(self, script: &Script, later: &ScriptOp) -> u16 {
        let earlier = script.ops.iter().enumerate();
        let respected = earlier.filter(|(_, earlier)| self.respects_order(earlier, later));
        respected.map(|(op, _)| 1 << op).sum()
    }
}

fn is_read(script_op: &ScriptOp) -> bool {
    matches!(script_op.kind, Kind::Read | Kind::Head)
}

fn converged<P: Protocol>(state: &State<P>) -> bool {
    let mut values = state.members().map(|member| P::value(&member.kept));
    let first = values.next();
    !state.is_quiescent() || values.all(|value| Some(value) == first)
}
