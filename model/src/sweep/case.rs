//! One case of the register: a script, an initial state, a write mode and an assumption about clocks.
//!
//! A [sweep](super) searches every short script on one key of the [world of rows](crate::worlds::rows), whose *columns* are its
//! replicas.

use std::collections::BTreeSet;
use std::fmt::{self, Display, Formatter};

use stateright::Model;

use trellis_spec::flaw::Flaw;
use trellis_spec::register::WriteMode;

use super::configuration::worlds_like;
use super::scripts::{distinct_scripts, scripts};
use crate::claim::{self, Mutant};
use crate::operations::script::Script;
use crate::worlds::rows::{Action, Clocks, Collection, World};

/// The number of operations in the longest scripts.
pub const MAX_OPERATIONS: usize = 3;
const REPLICAS: u8 = 3;

/// Two replicas acknowledge the first write. Columns are sorted, so column 0 is a different replica each time.
static FIRST_WRITE: [Action; 2] = [Action::Deliver { op: 0, column: 0 }; 2];

/// What the replicas hold before the script starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum InitialState {
    /// No replica has a row.
    Empty,
    /// Two replicas hold an acknowledged object. The third receives it at any later time, or never.
    PartlyReplicated,
}

/// One configuration to search.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Case {
    /// The clients' operations, in script notation.
    pub script: String,
    /// What the replicas hold at first.
    pub initial_state: InitialState,
    /// The mode of unconditional writes.
    pub mode: WriteMode,
    /// Whether the clients' clocks follow the order of the script, or have every possible order.
    pub clocks: Clocks,
}

/// A guard of the specification that a sweep leaves out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RemovedGuard {
    pub(super) name: &'static str,
    pub(super) flaw: Flaw,
}

impl Case {
    /// Returns all cases of up to `max_operations` operations, shortest scripts first.
    ///
    /// The cases with clocks in any order include the behaviours of those with ordered clocks. The latter have up to 24
    /// times fewer states, so the same budget searches them to a greater depth.
    pub fn all(max_operations: usize) -> Vec<Case> {
        let cases_of_length = |length| {
            let ordered = Case::for_scripts(scripts(length), Clocks::InOrder);
            [ordered, Case::for_scripts(distinct_scripts(length), Clocks::AnyOrder)].concat()
        };
        (1..=max_operations).flat_map(cases_of_length).collect()
    }

    fn for_scripts(scripts: Vec<String>, clocks: Clocks) -> Vec<Case> {
        let mut cases = Vec::new();
        for script in scripts {
            // The mode affects only unconditional writes and deletes.
            let is_unconditional = |operation| matches!(operation, "W" | "DEL");
            let modes: &[WriteMode] = if script.split([';', '|']).any(is_unconditional) {
                &[WriteMode::Available, WriteMode::Strict]
            } else {
                &[WriteMode::Available]
            };
            for initial_state in [InitialState::Empty, InitialState::PartlyReplicated] {
                cases.extend(modes.iter().map(|&mode| Case { script: script.clone(), initial_state, mode, clocks }));
            }
        }
        cases
    }

    /// The number of operations, not counting the write that creates the initial state.
    pub fn operations(&self) -> usize {
        self.script.split([';', '|']).count()
    }

    /// Describes the assumption about clocks.
    fn clock_order(&self) -> &'static str {
        match self.clocks {
            Clocks::InOrder => "order",
            Clocks::AnyOrder => "any order",
        }
    }

    /// The number of different kinds of operation.
    pub(super) fn variety(&self) -> usize {
        self.script.split([';', '|']).collect::<BTreeSet<_>>().len()
    }

    /// Builds the world: three replicas, all message faults and tombstone purging.
    pub fn world(&self, removed: Option<RemovedGuard>) -> World {
        let script = match self.initial_state {
            InitialState::Empty => self.script.clone(),
            InitialState::PartlyReplicated => format!("W;{}", self.script),
        };
        let script = Script::parse(&script).expect("enumerated scripts are well formed");
        let mut world = World::new(script, REPLICAS);
        (world.mode, world.clocks, world.collection) = (self.mode, self.clocks, Collection::On);
        if let Some(removed) = removed {
            world.protocol = world.protocol.without_guard(removed.flaw);
        }
        if self.initial_state == InitialState::PartlyReplicated {
            complete_first_write(&mut world);
        }
        world
    }
}

/// Starts the world after its first write is acknowledged. With a guard removed, that can take fewer steps.
fn complete_first_write(world: &mut World) {
    for (index, step) in FIRST_WRITE.iter().enumerate() {
        let mut possible = Vec::new();
        world.actions(&world.init_states()[0], &mut possible);
        if !possible.contains(step) {
            return;
        }
        world.prelude = &FIRST_WRITE[..=index];
    }
}

impl RemovedGuard {
    /// Returns the guard that a mutant removes. Only its rule and its kind of world are used, not the script or the
    /// options with which it is usually checked.
    pub fn named(name: &str) -> Result<Self, String> {
        let mutant = find_mutant(name).filter(|mutant| !worlds_like(&mutant.size).is_empty());
        let guard = mutant.and_then(|Mutant { name, flaw, .. }| Some(RemovedGuard { name, flaw: flaw? }));
        guard.ok_or_else(|| {
            format!(
                "{name} is not a mutant of a rule in the worlds of object keys; `trellis-model list` shows the mutants \
                 of each claim"
            )
        })
    }

    /// The names of the worlds that are of the same kind as that of the mutant.
    pub(super) fn worlds(self) -> Vec<&'static str> {
        find_mutant(self.name).map_or_else(Vec::new, |mutant| worlds_like(&mutant.size))
    }
}

fn find_mutant(name: &str) -> Option<Mutant> {
    let mut mutants = claim::all().into_iter().flat_map(|claim| claim.mutants);
    mutants.find(|mutant| mutant.name == name)
}

impl Display for InitialState {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            InitialState::Empty => "empty",
            InitialState::PartlyReplicated => "partly replicated",
        })
    }
}

impl Display for Case {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let mode = match self.mode {
            WriteMode::Available => "available",
            WriteMode::Strict => "strict",
        };
        let script = &self.script;
        let initial_state = self.initial_state;
        let clocks = self.clock_order();
        f.pad(&format!("{script} ({initial_state}, {mode}, clocks in {clocks})"))
    }
}
