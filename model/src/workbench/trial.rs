//! Connects workbench protocols to claims: the faults, the guarantee and the expected verdict of each check.
//!
//! [`crate::protocols`] explains claims, sizes and mutants. Messages can be delayed or lost under every fault profile.

use std::fmt::{self, Display, Formatter};

use stateright::Model;

use super::guarantee::Guarantee;
use super::measure::sheet::{Sheet, sheet};
use super::measure::zones::Zones;
use super::world::{Action, Bench, FaultProfile, Purge, Suspicion};
use super::{Protocol, State};
use crate::operations::script::Script;
use crate::search::check::{Report, Rng, Search};
use crate::search::trail;
use crate::story::explorer;
use crate::story::walk::{ReplayError, Replayable, Scenario, Walk};
use crate::worlds::rows::{Fusion, Table};

/// Only delayed and lost messages. For a protocol with fixed membership, this also covers crashes.
pub const NO_CRASHES: FaultProfile = faults(0, 0, Suspicion::Right);
/// One node crashes and is then removed.
pub const FAILOVER: FaultProfile = faults(1, 1, Suspicion::Right);
/// Two nodes crash and are then removed.
pub const TWO_FAILOVERS: FaultProfile = faults(2, 2, Suspicion::Right);
/// One node is removed although it may be alive.
pub const FALSE_SUSPICION: FaultProfile = faults(0, 1, Suspicion::Wrong);
/// Two nodes are removed although they may be alive.
pub const TWO_SUSPICIONS: FaultProfile = faults(0, 2, Suspicion::Wrong);
/// Two nodes are removed although they may be alive, and one node crashes.
pub const TWO_SUSPICIONS_AND_CRASH: FaultProfile = faults(1, 2, Suspicion::Wrong);
/// The last node is not a member at first, and joins later.
pub const JOINED: FaultProfile = joined(NO_CRASHES);
/// A node joins, and one node, possibly the new one, crashes and is then removed.
pub const JOINED_FAILOVER: FaultProfile = joined(FAILOVER);
/// A node joins, and two nodes crash and are then removed.
pub const JOINED_FAILOVERS: FaultProfile = joined(TWO_FAILOVERS);
/// A node joins, and two nodes are removed although they may be alive.
pub const JOINED_TWO_SUSPICIONS: FaultProfile = joined(TWO_SUSPICIONS);

const fn joined(base: FaultProfile) -> FaultProfile {
    FaultProfile { newcomers: 1, ..base }
}

const fn faults(crashes: u8, removals: u8, suspicion: Suspicion) -> FaultProfile {
    FaultProfile { crashes, removals, suspicion, newcomers: 0 }
}

/// A check of one guarantee of a protocol under some faults.
#[derive(Clone, Copy)]
pub struct Trial {
    /// The protocol, or one of its mutants.
    pub subject: &'static dyn Subject,
    /// The faults that can occur.
    pub harm: FaultProfile,
    /// The guarantee to check.
    pub guarantee: Guarantee,
    /// The expected verdict.
    pub verdict: Verdict,
    /// The reductions of the state space, as far as the protocol [permits](Protocol::REDUCTIONS) them.
    pub reductions: Reductions,
}

/// A trial with its script and its number of nodes.
#[derive(Clone, Copy)]
pub struct Case {
    /// The trial.
    pub trial: Trial,
    /// The clients' operations.
    pub script: &'static str,
    /// The number of nodes.
    pub nodes: u8,
}

/// Whether a search uses the optional reductions of [`super::world`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reductions {
    /// A client receives a response in the step that sends it (*fusion*), and messages without effect are discarded
    /// (*purging*).
    All,
    /// Receiving a response is a separate step, and messages without effect are kept.
    None,
}

/// Whether a guarantee holds. It is used both as a claim's expectation and as the result for a state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The guarantee holds.
    Kept,
    /// The guarantee is violated. In a claim, the violation is expected.
    Broken,
}

impl Display for Verdict {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Verdict::Kept => "kept",
            Verdict::Broken => "broken",
        })
    }
}

/// A dyn-compatible interface to any [`Protocol`].
pub trait Subject: Sync {
    /// Searches the world of a case.
    fn search(&self, case: &Case, search: Search) -> Report<Vec<Action>>;
    /// Replays a scenario in the world of a case.
    fn replay(&self, case: &Case, scenario: &Scenario<Action>) -> Result<Walk<Verdict>, ReplayError>;
    /// Serves the world of a case to a browser, for interactive exploration.
    fn serve(&self, case: &Case, address: &str);
    /// Measures the protocol's costs in these zones.
    fn sheet(&self, zones: &Zones) -> Sheet;
    /// Samples states of the world of a case by random walks, and formats them as tables.
    fn tables(&self, case: &Case) -> Vec<Table>;
}

impl<P: Protocol> Subject for P {
    fn search(&self, case: &Case, search: Search) -> Report<Vec<Action>> {
        let world = bench(self, case);
        trail::search(&world, search).map(|trail| up_to_failure(&world, trail.steps))
    }

    fn replay(&self, case: &Case, scenario: &Scenario<Action>) -> Result<Walk<Verdict>, ReplayError> {
        scenario.replay_in(&bench(self, case))
    }

    fn serve(&self, case: &Case, address: &str) {
        explorer::serve(bench(self, case), address);
    }

    fn sheet(&self, zones: &Zones) -> Sheet {
        sheet(self, zones)
    }

    fn tables(&self, case: &Case) -> Vec<Table> {
        const STATES: usize = 200;
        let world = bench(self, case);
        let mut rng = Rng(7);
        let mut states = world.init_states();
        while states.len() < STATES {
            let next = world.next_states(&states[states.len() - 1]);
            let chosen = rng.below(next.len() as u64) as usize;
            states.extend(next.into_iter().nth(chosen).or_else(|| world.init_states().pop()));
        }
        states.iter().map(State::table).collect()
    }
}

fn bench<P: Protocol>(protocol: &P, case: &Case) -> Bench<P> {
    let trial = case.trial;
    let (fusion, purge) = match trial.reductions {
        Reductions::All => (Fusion::Fused, Purge::Purged),
        Reductions::None => (Fusion::Apart, Purge::Kept),
    };
    Bench {
        protocol: protocol.clone(),
        script: Script::parse(case.script).expect("a claim's script is valid"),
        nodes: case.nodes,
        harm: trial.harm,
        guarantee: trial.guarantee,
        fusion,
        purge,
    }
}

/// The actions up to the first state that violates the guarantee. A search may report a path that continues beyond that
/// state.
pub(super) fn up_to_failure<P: Protocol>(world: &Bench<P>, mut actions: Vec<Action>) -> Vec<Action> {
    let mut state = world.init_states().swap_remove(0);
    let mut taken = 0;
    while taken < actions.len() && world.verdict(&state) == Verdict::Kept {
        state = world.next_state(&state, actions[taken]).unwrap_or(state);
        taken += 1;
    }
    actions.truncate(taken);
    actions
}

impl Case {
    /// Searches the case's world.
    pub fn search(&self, search: Search) -> Report<Vec<Action>> {
        self.trial.subject.search(self, search)
    }

    /// Replays a scenario that a search found.
    pub(crate) fn replay(&self, scenario: &Scenario<Action>) -> Result<Walk<Verdict>, ReplayError> {
        self.trial.subject.replay(self, scenario)
    }

    /// Serves the case's world to a browser.
    pub(crate) fn serve(&self, address: &str) {
        self.trial.subject.serve(self, address);
    }
}

impl FaultProfile {
    /// A description of the faults, for the title of a size.
    pub fn description(self) -> &'static str {
        if self.newcomers > 0 {
            return match (self.removals, self.suspicion) {
                (0, _) => "the third node joins",
                (1, Suspicion::Right) => "the third node joins, one crashes and is removed",
                (_, Suspicion::Right) => "the third node joins, two crash and are removed",
                (_, Suspicion::Wrong) => "the third node joins, two are removed, perhaps alive",
            };
        }
        match (self.crashes, self.removals, self.suspicion) {
            (0, 0, _) => "messages late or lost",
            (1, _, Suspicion::Right) => "one node crashes and is removed",
            (_, _, Suspicion::Right) => "two nodes crash and are removed",
            (0, 2, Suspicion::Wrong) => "two nodes are removed, perhaps alive",
            (_, 2, Suspicion::Wrong) => "two nodes are removed, perhaps alive, and one crashes",
            (_, _, Suspicion::Wrong) => "one node is removed, perhaps alive",
        }
    }
}
