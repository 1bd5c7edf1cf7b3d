//! Writes that use an encryption key, concurrent with the deletion of that key.
//!
//! The key, the intents and the rows are linearizable registers, as claims C1 to C5 and C11 allow. To *settle* a row is
//! to have its value accepted again under a new ballot. The row then rejects a write whose stamps are all lower, as in
//! claim C10. Any step can be delayed indefinitely, and a proposal can arrive after its writer has timed out. An Object
//! Lock is never released. The scan for locked versions is one step, because no lock can appear once the pending writes
//! are blocked.
//!
//! A writer records an *intent* before it uses the key. The deletion fences each intent by settling its row, so that
//! the write can no longer take effect. See `docs/design/key-deletion.md`.

use serde::{Deserialize, Serialize};
use stateright::{Model, Property};

use trellis_spec::flaw::Flaw;
use trellis_spec::key_deletion::{
    Admission, AdmissionStep, Deletion, DeletionStep, KeyState, WriteEnd, may_reuse_intent,
};

use super::rules::{MutantRules, select_rules};
use crate::story::elements::{Event, Party};
use crate::story::narrated::{Lifeline, Narrated};
use crate::workbench::show::words;

/// Writes to different rows, and the node that coordinates each.
#[derive(Clone, Debug)]
pub struct KeyWorld {
    nodes: Vec<u8>,
    /// Whether each write locks a version.
    locks: Vec<bool>,
    missing_guard: Option<Flaw>,
}

/// The progress of a writer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Stage {
    Admitting(Admission),
    Proposed,
    Acknowledged,
    Failed,
}

/// The state of one write, and of its intent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Write {
    stage: Stage,
    /// Its intent is stored.
    has_intent: bool,
    /// Its node may overwrite the intent.
    is_reusable: bool,
    /// The deletion has listed the intent, and has yet to fence it.
    is_listed: bool,
    is_fenced: bool,
    is_in_flight: bool,
    /// The state of the key when the write took effect.
    applied_under: Option<KeyState>,
}

/// A state of the world.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct State {
    key: KeyState,
    deletion: Deletion,
    writes: Vec<Write>,
}

/// One step. A number identifies a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// The writer takes its next step.
    Writer(usize),
    /// The writer stops waiting for its proposal.
    Timeout(usize),
    /// The proposal reaches the row.
    Deliver(usize),
    /// The deletion takes its next step.
    Deletion,
}

impl KeyWorld {
    /// `AAB` is three writes, the first two through the same node. A write in lower case locks a version.
    pub(crate) fn new(script: &str, missing_guard: Option<Flaw>) -> Self {
        let nodes = script.to_ascii_uppercase().into_bytes();
        let locks = script.chars().map(char::is_lowercase).collect();
        KeyWorld { nodes, locks, missing_guard }
    }

    fn has_locked_version(&self, state: &State) -> bool {
        let mut writes = state.writes.iter().zip(&self.locks);
        writes.any(|(write, locks)| *locks && write.applied_under.is_some())
    }

    fn write(&self, state: &mut State, index: usize) {
        let mut write = state.writes[index];
        match &mut write.stage {
            Stage::Admitting(admission) => match admission.step::<MutantRules>() {
                AdmissionStep::RecordIntent => {
                    let mut others = state.writes.iter_mut().zip(&self.nodes);
                    if let Some((other, _)) =
                        others.find(|(other, node)| other.is_reusable && **node == self.nodes[index])
                    {
                        (other.has_intent, other.is_reusable) = (false, false);
                    }
                    write.has_intent = true;
                    admission.on_recorded();
                }
                AdmissionStep::ReadKey => admission.on_key(state.key),
                AdmissionStep::Propose => (write.stage, write.is_in_flight) = (Stage::Proposed, true),
                AdmissionStep::Reject => write.end(Stage::Failed, WriteEnd::Decided),
            },
            Stage::Proposed if write.applied_under.is_some() => write.end(Stage::Acknowledged, WriteEnd::Decided),
            Stage::Proposed | Stage::Acknowledged | Stage::Failed => {}
        }
        state.writes[index] = write;
    }
}

impl Write {
    fn end(&mut self, stage: Stage, end: WriteEnd) {
        (self.stage, self.is_reusable) = (stage, may_reuse_intent::<MutantRules>(end));
    }
}

fn delete(state: &mut State, has_locked_version: bool) {
    let step = state.deletion.step::<MutantRules>();
    match step {
        DeletionStep::ScanLocks if has_locked_version => return state.deletion.on_lock_found(),
        DeletionStep::ScanLocks => {}
        DeletionStep::Abandon => state.key = KeyState::Active,
        DeletionStep::Mark => state.key = KeyState::Marked,
        DeletionStep::ListIntents => {
            for write in &mut state.writes {
                write.is_listed = write.has_intent;
            }
        }
        DeletionStep::Fence => {
            if let Some(write) = state.writes.iter_mut().find(|write| write.is_listed) {
                (write.is_listed, write.is_fenced) = (false, true);
                return;
            }
        }
        DeletionStep::Erase => state.key = KeyState::Erased,
    }
    state.deletion.on_done(step);
}

impl Model for KeyWorld {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let write = Write {
            stage: Stage::Admitting(Admission::default()),
            has_intent: false,
            is_reusable: false,
            is_listed: false,
            is_fenced: false,
            is_in_flight: false,
            applied_under: None,
        };
        vec![State { key: KeyState::Active, deletion: Deletion::default(), writes: vec![write; self.nodes.len()] }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        actions.push(Action::Deletion);
        for (index, write) in state.writes.iter().enumerate() {
            actions.push(Action::Writer(index));
            actions.extend((write.stage == Stage::Proposed).then_some(Action::Timeout(index)));
            actions.extend(write.is_in_flight.then_some(Action::Deliver(index)));
        }
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        select_rules(self.missing_guard);
        let mut next = last.clone();
        match action {
            Action::Writer(index) => self.write(&mut next, index),
            Action::Timeout(index) => next.writes[index].end(Stage::Failed, WriteEnd::Unknown),
            Action::Deliver(index) => {
                let write = &mut next.writes[index];
                write.is_in_flight = false;
                write.applied_under = (!write.is_fenced).then_some(last.key);
            }
            Action::Deletion => delete(&mut next, self.has_locked_version(last)),
        }
        (next != *last).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("no write takes effect after its key was erased", |_, state: &State| {
                let mut writes = state.writes.iter();
                writes.all(|write| write.applied_under != Some(KeyState::Erased))
            }),
            Property::always("a locked version keeps its key", |world: &KeyWorld, state: &State| {
                state.key != KeyState::Erased || !world.has_locked_version(state)
            }),
            Property::always("only a lock stops the deletion", |world: &KeyWorld, state: &State| {
                let is_abandoned = state.key == KeyState::Active && world.has_locked_version(state);
                state.key == KeyState::Erased || is_abandoned || world.next_state(state, Action::Deletion).is_some()
            }),
            Property::sometimes("every write is acknowledged", |_, state: &State| {
                state.writes.iter().all(|write| write.stage == Stage::Acknowledged)
            }),
            Property::sometimes("a proposal outlives its key", |_, state: &State| {
                state.key == KeyState::Erased && state.writes.iter().any(|write| write.is_in_flight)
            }),
        ]
    }
}

const DELETION: Party = Party::Node('D');
const KEY: Party = Party::Node('K');
const ROWS: Party = Party::Node('R');

impl Narrated for KeyWorld {
    fn lifelines(&self, state: &State) -> Vec<Lifeline> {
        let mut rows = Lifeline::new(ROWS, "intents and objects");
        let mut lifelines = Vec::new();
        for (index, write) in state.writes.iter().enumerate() {
            let verb = if self.locks[index] { "lock" } else { "write" };
            let label = format!("#{index} {verb} through {}", char::from(self.nodes[index]));
            let has_ended = matches!(write.stage, Stage::Acknowledged | Stage::Failed);
            let result = has_ended.then(|| format!("#{index} {}", words(&write.stage)));
            lifelines.push(Lifeline::client(index, label).with_facts(result));
            let applied = |key: KeyState| format!("#{index} took effect while the key was {}", words(&key));
            rows = rows
                .with_facts(write.has_intent.then(|| format!("intent of #{index}")))
                .with_facts(write.is_fenced.then(|| format!("#{index} is fenced")))
                .with_facts(write.applied_under.map(applied));
        }
        let key = Lifeline::new(KEY, "encryption key").with_facts([words(&state.key)]);
        lifelines.extend([rows, key, Lifeline::new(DELETION, "key deletion")]);
        lifelines
    }

    fn messages(&self, last: &State, action: Action) -> Vec<Event> {
        select_rules(self.missing_guard);
        vec![match action {
            Action::Writer(index) => {
                let writer = Party::client(index);
                match last.writes[index].stage {
                    Stage::Admitting(admission) => match admission.step::<MutantRules>() {
                        AdmissionStep::RecordIntent => writer.sends(ROWS, "record the intent"),
                        AdmissionStep::ReadKey => writer.sends(KEY, "read"),
                        AdmissionStep::Propose => writer.note("sends its proposal"),
                        AdmissionStep::Reject => writer.note("rejects the write"),
                    },
                    Stage::Proposed | Stage::Acknowledged | Stage::Failed => ROWS.replies(writer, "accepted", true),
                }
            }
            Action::Timeout(index) => Party::client(index).note("times out"),
            Action::Deliver(index) => Party::client(index).sends(ROWS, "proposal"),
            Action::Deletion => match last.deletion.step::<MutantRules>() {
                step @ (DeletionStep::Abandon | DeletionStep::Mark | DeletionStep::Erase) => {
                    DELETION.sends(KEY, words(&step))
                }
                step @ (DeletionStep::ScanLocks | DeletionStep::ListIntents | DeletionStep::Fence) => {
                    DELETION.sends(ROWS, words(&step))
                }
            },
        }]
    }
}
