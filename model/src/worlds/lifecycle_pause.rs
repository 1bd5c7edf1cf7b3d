//! A lifecycle rule in the row of a bucket, which forced layouts roll back to any earlier value.
//!
//! The row is an atomic register. A *force* imposes a layout after a majority was lost (see
//! `docs/design/forced-layouts.md`). A node learns of it at the latest when it reads the row, because the survivors
//! reply with their view. A request reads the row and then replaces it by compare-and-swap, so it is one step, but its
//! knowledge of the last force can date from any earlier time.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use stateright::{Model, Property};

use trellis_spec::flaw::Flaw;
use trellis_spec::layout::LayoutVersion;
use trellis_spec::recovery::LifecycleConfirmation;

use super::rules::{MutantRules, select_rules};
use crate::story::elements::{Event, Party};
use crate::story::narrated::{Lifeline, Narrated};
use crate::workbench::show::words;

/// The requests and forces, which occur in any order.
#[derive(Clone, Debug)]
pub struct LifecycleWorld {
    script: Vec<char>,
    missing_guard: Option<Flaw>,
}

/// The part of the bucket's row that concerns the lifecycle rule.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Row {
    has_rule: bool,
    confirmation: LifecycleConfirmation,
}

/// A state of the world.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct State {
    /// The letters of the script that have not occurred yet.
    pending: Vec<char>,
    row: Row,
    earlier_rows: BTreeSet<Row>,
    metadata_lost: LayoutVersion,
    /// Whether the last request that concerned the rule wrote or confirmed it.
    is_wanted: bool,
    /// The row that the worker has cached, and `is_wanted` when it read that row.
    cached: Option<(Row, bool)>,
    /// The last force that the worker's node knows.
    known_force: LayoutVersion,
    /// `is_wanted` of the row whose rule the worker has applied last.
    applied: Option<bool>,
}

/// One step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// The request with this letter takes effect. Its node knew of this force.
    Request(char, LayoutVersion),
    /// A force rolls the row back to the earlier value with this index.
    Force(usize),
    /// The worker reads the row.
    Read,
    /// The worker's node learns of the last force.
    Learn,
    /// The worker applies the rule in its cache.
    Apply,
}

impl LifecycleWorld {
    /// `W` writes the rule, `R` removes it, `C` confirms it, `S` changes another setting, and `F` is a force.
    pub(crate) fn new(script: &str, missing_guard: Option<Flaw>) -> Self {
        let script = script.chars().collect();
        LifecycleWorld { script, missing_guard }
    }
}

impl State {
    fn consume(&mut self, letter: char) -> Option<()> {
        let position = self.pending.iter().position(|pending| *pending == letter)?;
        self.pending.remove(position);
        Some(())
    }

    fn request(&mut self, letter: char, known_force: LayoutVersion) -> Option<()> {
        self.consume(letter)?;
        let names_rules = letter != 'S';
        if names_rules {
            self.row.has_rule = letter == 'W' || (letter == 'C' && self.row.has_rule);
            self.is_wanted = self.row.has_rule;
        }
        self.row.confirmation = if self.row.has_rule {
            self.row.confirmation.after_change::<MutantRules>(names_rules, known_force)
        } else {
            LifecycleConfirmation::default()
        };
        self.earlier_rows.insert(self.row);
        Some(())
    }
}

impl Model for LifecycleWorld {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State { pending: self.script.clone(), earlier_rows: BTreeSet::from([Row::default()]), ..State::default() }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        for known_force in (0..=state.metadata_lost.0).map(LayoutVersion) {
            actions.extend(['W', 'R', 'C', 'S'].map(|letter| Action::Request(letter, known_force)));
        }
        actions.extend((0..state.earlier_rows.len()).map(Action::Force));
        actions.extend([Action::Read, Action::Learn, Action::Apply]);
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        select_rules(self.missing_guard);
        let mut next = last.clone();
        match action {
            Action::Request(letter, known_force) => next.request(letter, known_force)?,
            Action::Force(index) => {
                next.consume('F')?;
                next.row = *last.earlier_rows.iter().nth(index)?;
                next.metadata_lost = last.metadata_lost.next();
            }
            Action::Read => (next.cached, next.known_force) = (Some((last.row, last.is_wanted)), last.metadata_lost),
            Action::Learn => next.known_force = last.metadata_lost,
            Action::Apply => {
                let (row, was_wanted) = last.cached?;
                if row.has_rule && row.confirmation.allows_rules::<MutantRules>(last.known_force) {
                    next.applied = Some(was_wanted);
                }
            }
        }
        (next != *last).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("a removed rule is not applied", |_, state: &State| state.applied != Some(false)),
            Property::sometimes("a rule is confirmed after a force", |_, state: &State| {
                state.row.has_rule && state.row.confirmation != LifecycleConfirmation::default()
            }),
            Property::sometimes("a rule is applied", |_, state: &State| state.applied.is_some()),
        ]
    }
}

const CLIENT: Party = Party::Client(0);
const ROW: Party = Party::Node('R');
const WORKER: Party = Party::Node('W');

fn describe_row(row: Row) -> String {
    if row.has_rule { format!("a rule ({})", words(&row.confirmation)) } else { "no rule".to_owned() }
}

impl Narrated for LifecycleWorld {
    fn lifelines(&self, state: &State) -> Vec<Lifeline> {
        let intent = if state.is_wanted { "requires" } else { "does not require" };
        let applied = state
            .applied
            .map(|was_wanted| if was_wanted { "has applied a valid rule" } else { "has applied a removed rule" });
        vec![
            Lifeline::new(CLIENT, "client").with_facts([format!("{intent} the rule")]),
            Lifeline::new(ROW, "bucket's row")
                .with_facts([describe_row(state.row), format!("{} forces", state.metadata_lost.0)]),
            Lifeline::new(WORKER, "lifecycle worker")
                .with_facts(state.cached.map(|(row, _)| format!("has cached {}", describe_row(row))))
                .with_facts([format!("knows of {} forces", state.known_force.0)])
                .with_facts(applied),
        ]
    }

    fn messages(&self, _: &State, action: Action) -> Vec<Event> {
        vec![match action {
            Action::Request(letter, known_force) => {
                let request = match letter {
                    'W' => "write the rule",
                    'R' => "remove the rule",
                    'C' => "confirm the rule",
                    _ => "change another setting",
                };
                CLIENT.sends(ROW, format!("{request}, knowing of {} forces", known_force.0))
            }
            Action::Force(index) => ROW.note(format!("a forced layout restores earlier row {index}")),
            Action::Read => WORKER.sends(ROW, "read"),
            Action::Learn => WORKER.note("learns of the last force"),
            Action::Apply => WORKER.note("evaluates the cached rule"),
        }]
    }
}
