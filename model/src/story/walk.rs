//! Scenarios: paths through a world that can be saved and replayed.
//!
//! A [world](crate::worlds) is a model that the checker explores. Each belongs to a size or a mutant of a
//! [claim](crate::parts).

use std::fmt::{self, Debug, Display, Write as _};

use serde::{Deserialize, Serialize};
use stateright::{Expectation, Model, Path};

use super::elements::{Event, Names, Party, Table};
use super::mermaid::Diagram;

/// A world whose paths can be saved, replayed as transcripts and drawn as diagrams.
pub trait Replayable: Model<Action: Copy + PartialEq, State: Clone + PartialEq> + Sized {
    /// The checker's assessment of a state.
    type Verdict: Copy + Debug + Display;
    /// Returns the initial names of the nodes.
    fn names(&self) -> Names;
    /// Returns all participants, with their labels.
    fn parties(&self, first: &Self::State) -> Vec<(Party, String)>;
    /// Returns the diagram events for taking `action` in the state `last`.
    fn events(&self, last: &Self::State, action: Self::Action, names: &Names) -> Vec<Event>;
    /// Takes a step. Returns its description, the next state, and the names of the nodes in that state.
    fn step(&self, last: &Self::State, action: Self::Action, names: &Names) -> (String, Self::State, Names);
    /// Describes a state, using these names for the nodes.
    fn table(&self, state: &Self::State, names: &Names) -> Table;
    /// Assesses a state.
    fn verdict(&self, state: &Self::State) -> Self::Verdict;

    /// Returns whether `step` is enabled in `state`.
    fn is_possible(&self, state: &Self::State, step: Self::Action) -> bool {
        is_enabled(self, state, step)
    }

    /// Returns the initial state with this index.
    fn start_state(&self, index: usize) -> Option<Self::State> {
        self.init_states().into_iter().nth(index)
    }
}

/// Returns whether [`Model::actions`] lists `step` for `state`.
pub(super) fn is_enabled<M: Model<Action: PartialEq>>(world: &M, state: &M::State, step: M::Action) -> bool {
    let mut actions = Vec::new();
    world.actions(state, &mut actions);
    actions.contains(&step)
}

/// A replayable path: the name of a world, and the steps taken in it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scenario<A> {
    /// The claim to which the world belongs.
    pub claim: String,
    /// The title of the size, or the name of the mutant.
    pub world: String,
    /// The index of the initial state, which determines the order of the clocks.
    pub start: usize,
    /// The actions, in order.
    pub steps: Vec<A>,
}

/// The reason why a scenario cannot be replayed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReplayError {
    /// No claim has this name.
    NoClaim(String),
    /// The claim has no such world.
    NoWorld(String),
    /// The world has no such initial state.
    NoStart(usize),
    /// The step at this index is not enabled in the state that precedes it.
    Impossible(usize),
}

/// The result of replaying a scenario.
#[derive(Clone, Debug)]
pub struct Walk<V> {
    /// One line for each step, and the last state.
    pub text: String,
    /// The messages between clients and replicas.
    pub diagram: Diagram,
    /// The last state.
    pub state: Table,
    /// The verdict on the last state.
    pub verdict: V,
}

impl<A: Copy + PartialEq> Scenario<A> {
    /// Creates a scenario from a path through `world`, which is the size or mutant `name` of `claim`.
    pub fn of<W: Replayable<Action = A>>(claim: &str, name: &str, world: &W, trace: Path<W::State, A>) -> Self {
        let first = trace.clone().into_states().into_iter().next();
        let mut starts = world.init_states().into_iter();
        Scenario {
            claim: claim.to_owned(),
            world: name.to_owned(),
            start: starts.position(|state| Some(state) == first).unwrap_or(0),
            steps: trace.into_actions(),
        }
    }

    /// Replays the scenario in `world`, which need not be the world that the scenario names.
    pub fn replay_in<W: Replayable<Action = A>>(&self, world: &W) -> Result<Walk<W::Verdict>, ReplayError> {
        let start = world.start_state(self.start).ok_or(ReplayError::NoStart(self.start))?;
        walk(world, format!("{} {}", self.claim, self.world), start, &self.steps)
    }
}

/// Takes `steps` from the state `start`, and builds the transcript and the diagram.
pub fn walk<W: Replayable>(
    world: &W,
    title: String,
    start: W::State,
    steps: &[W::Action],
) -> Result<Walk<W::Verdict>, ReplayError> {
    let mut state = start;
    let mut names = world.names();
    let mut text = String::new();
    let mut diagram = Diagram::new(title, world.parties(&state));
    for (index, step) in steps.iter().enumerate() {
        if !world.is_possible(&state, *step) {
            return Err(ReplayError::Impossible(index));
        }
        diagram.step(index + 1, world.events(&state, *step, &names));
        let (line, next, next_names) = world.step(&state, *step, &names);
        // Writing to a string cannot fail.
        let _ = writeln!(text, "{:>3}. {line}", index + 1);
        (state, names) = (next, next_names);
        diagram.include(world.parties(&state));
    }
    let table = world.table(&state, &names);
    let verdict = world.verdict(&state);
    let _ = writeln!(text, "\n{table}");
    let violated = violated_properties(world, &state);
    if violated.is_empty() {
        diagram.conclude(verdict.to_string());
    } else {
        let _ = writeln!(text, "violated: {violated}");
        let verdict = verdict.to_string();
        diagram.conclude(if verdict.contains(&violated) {
            format!("violated: {violated}")
        } else {
            format!("{verdict}, violated: {violated}")
        });
    }
    Ok(Walk { text, diagram, state: table, verdict })
}

/// Lists the `always` properties that the state violates. A violation need not be visible in any client's result.
pub(super) fn violated_properties<W: Model>(world: &W, state: &W::State) -> String {
    let mut properties = world.properties();
    properties.retain(|property| property.expectation == Expectation::Always && !(property.condition)(world, state));
    let names: Vec<&str> = properties.iter().map(|property| property.name).collect();
    names.join(", ")
}

impl Display for ReplayError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ReplayError::NoClaim(name) => write!(f, "unknown claim {name}; `trellis-model list` shows the claims"),
            ReplayError::NoWorld(name) => {
                write!(f, "the claim has no size or mutant named {name}; `trellis-model list` shows them")
            }
            ReplayError::NoStart(start) => write!(f, "initial state {start} does not exist"),
            ReplayError::Impossible(step) => {
                write!(f, "step {} is not possible in the state that precedes it", step + 1)
            }
        }
    }
}

impl std::error::Error for ReplayError {}
