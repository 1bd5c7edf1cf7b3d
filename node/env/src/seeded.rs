//! Deliberate defects, with which the tests show that their checkers detect bugs. Each bug disables one *guard*, a
//! condition in the code that correctness depends on.
//!
//! A build with debug assertions, or with the feature `seeded-bugs`, reads a switch that is off until [`select`] is
//! called. In any other build, the rules are [`Sound`](trellis_spec::flaw::Sound) and every check is the constant
//! `false`. A release build therefore omits the bugs, unless it has the feature `trellis-node/seeded-bugs`.
//!
//! Only `trellis-seeded` and the simulator enable a bug, from the variable `TRELLIS_SEEDED_BUG`, or skew the clock,
//! from `TRELLIS_CLOCK_SKEW_MS`. The `trellis` binary contains neither the names of the bugs nor the variables that
//! select them (`node/tests/command_line/no_mutants.rs`).

use std::sync::OnceLock;

use trellis_spec::flaw::Flaw;

/// Whether this build reads the switch.
const IS_SELECTABLE: bool = cfg!(any(debug_assertions, feature = "seeded-bugs"));

static SELECTED: OnceLock<Defects> = OnceLock::new();

/// The defects of all nodes in a process.
#[derive(Clone, Copy, Debug, Default)]
pub struct Defects {
    /// The guard that is disabled.
    pub bug: Option<Bug>,
    /// The error of the wall clock, in microseconds.
    pub clock_skew_us: i64,
    /// The environment variables that selected the defects, which the node must not report as misspelt.
    pub variables: &'static [&'static str],
}

/// A disabled guard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// A guard of a protocol.
    Protocol(Flaw),
    /// A guard of the code that runs the protocols.
    Driver(NodeFlaw),
}

/// A guard of the code that runs the protocols. The comment of each variant states the guard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeFlaw {
    /// The state that a reply reports is durable before the reply is sent.
    AnswersBeforeDurable,
    /// A promise is stored.
    PromisesForgotten,
    /// Every change that a rule makes is stored.
    ChangesLost,
    /// Every process issues its own stamps.
    StampsShared,
    /// A node that pulls rows receives all of them.
    EmptyPulls,
    /// A block counts as stored only when a majority has it.
    BlocksAtOneNode,
    /// A row is not reported as absent if too few replicas replied.
    UnreachedIsAbsent,
    /// A write with an unknown outcome is not acknowledged.
    UnknownIsDone,
    /// A node that restarts with less state than it had is rejected.
    OldCopyUnnoticed,
    /// Redundancy is not reported as full until it has been verified.
    FullUnseen,
    /// A transfer of blocks times out only when it makes no progress, however long it takes.
    FixedBlockDeadline,
    /// The data that reads write back leaves most of the reserve of a full disk free.
    WriteBacksUseReserve,
    /// A sync counts the vote of a full replica in the older layouts.
    FullReplicaBlocksSync,
    /// A sync sets a failing row aside, and continues.
    SyncStopsAtFirstRow,
    /// A row of which no remaining replica has an intact copy is declared lost.
    LossNeverDeclared,
}

/// Why defects could not be selected. The process has none of them.
#[derive(Debug, thiserror::Error)]
pub enum SelectError {
    /// The build ignores the switch.
    #[error("this build cannot have seeded defects; build it with --features trellis-node/seeded-bugs")]
    NotSelectable,
    /// The switch can be set only once.
    #[error("the defects of this process were already selected")]
    AlreadySelected,
}

/// Gives every node in this process the defects. Call it before the first node starts.
pub fn select(defects: Defects) -> Result<(), SelectError> {
    if !IS_SELECTABLE {
        return Err(SelectError::NotSelectable);
    }
    SELECTED.set(defects).map_err(|_| SelectError::AlreadySelected)
}

/// The defects of this process, if any were selected.
#[inline]
pub fn selected() -> Option<&'static Defects> {
    if IS_SELECTABLE { SELECTED.get() } else { None }
}

/// The rules of the protocols, as this node runs them: sound, except for the selected bug.
#[cfg(any(debug_assertions, feature = "seeded-bugs"))]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeRules;

#[cfg(any(debug_assertions, feature = "seeded-bugs"))]
impl trellis_spec::flaw::Rules for NodeRules {
    fn has_flaw(flaw: Flaw) -> bool {
        is_selected(Bug::Protocol(flaw))
    }
}

/// The rules of the protocols, as this node runs them.
#[cfg(not(any(debug_assertions, feature = "seeded-bugs")))]
pub type NodeRules = trellis_spec::flaw::Sound;

// A build for deployment runs the sound rules. `.ci/run lints` compiles this assertion.
#[cfg(not(any(debug_assertions, feature = "seeded-bugs")))]
const _: NodeRules = {
    assert!(!IS_SELECTABLE);
    trellis_spec::flaw::Sound
};

/// Whether this guard is disabled.
#[inline]
pub fn has_flaw(flaw: NodeFlaw) -> bool {
    is_selected(Bug::Driver(flaw))
}

#[inline]
fn is_selected(bug: Bug) -> bool {
    selected().is_some_and(|defects| defects.bug == Some(bug))
}

/// Logs that this node has a bug, if it has one.
pub fn log_selected_bug() {
    if selected().is_some_and(|defects| defects.bug.is_some()) {
        tracing::error!("this node has a seeded bug and must only be used for tests");
    }
}
