//! One block whose owners replace their copies with [shares](trellis_spec::share), beside writes, reads, repair,
//! garbage collection, layout changes and faults.
//!
//! Messages are not queued. A request takes effect at any time after it could have been sent, any number of times, or
//! never. Other claims show that layouts are elected atomically, and that a dead version stays dead. The grace period
//! is zero. A rebuild reads its sources in one step, because it verifies the block's hash.
//!
//! A script is a list of words, with up to three layouts and two object versions:
//!
//! | Word | Meaning |
//! |---|---|
//! | `2+1:DBC`, `copies:ABC`, `witness:ABC` | The next layout, with its owners by slot. The witness is the last. |
//! | `2+2:EFCD-AB` | A forced layout that declares A and B lost. |
//! | `has=cs-` | A live version in a coded bucket, with one letter for the files of each owner. |
//! | `put`, `put-copies` | A version is written to a coded bucket, or to one that was never coded. |
//! | `uncode` | The coded bucket has returned to copies, but any step can still use the earlier setting. |
//! | `delete` | Versions can be deleted, and writes abandoned. |
//! | `read` | The first version is read from any one quorum, request by request. |
//! | `late` | Requests to store the block can arrive after their write has ended. |
//! | `parallel` | Syncs overlap. Otherwise, one runs at a time. |
//! | `full=AB` | These disks reject copies and rebuilds until they get space. A cut uses their reserve. |
//! | `faults=2` | The files of a node become corrupt or are lost, up to this many times. |
//! | `drain` | Convergence is checked: from every state, or from the last state of each walk. |
//!
//! In `has`, an owner has a copy (`c`), its share (`s`), a corrupt copy (`x`), its share beside a corrupt copy (`y`), or
//! a miscomputed share beside a copy (`m`), or it has missed the write (`-`).

mod apply;
mod check;
mod clients;
mod conversion;
mod describe;
mod layouts;
mod script;
mod state;
mod transition;
mod walk;

use stateright::{Model, Property};

use trellis_spec::flaw::Flaw;

use self::script::Script;
pub use self::state::{Action, Set, Setting, Span, State, Step};
use super::rules::select_rules;
use crate::search::check::{Report, Search};
use crate::search::trail::{self, Trail};

const CONVERGES: &str = "background work leaves each node with exactly the files that it needs";

/// A script, and the guard that is missing, if any.
#[derive(Clone, Debug)]
pub struct ShareWorld {
    script: Script,
    actions: Vec<Action>,
    missing_guard: Option<Flaw>,
}

impl ShareWorld {
    pub(crate) fn new(script: &str, missing_guard: Option<Flaw>) -> Self {
        select_rules(missing_guard);
        let script = Script::parse(script);
        ShareWorld { actions: script.actions(), script, missing_guard }
    }

    /// Selects the world's rules for the current thread, and returns its script.
    fn activate(&self) -> &Script {
        select_rules(self.missing_guard);
        &self.script
    }

    fn required_situations(&self) -> impl Iterator<Item = Property<Self>> {
        let Script { layouts, initial, .. } = &self.script;
        let has_copy = initial.nodes.iter().any(|node| node.intact().has_copy());
        let has_write = initial.versions.iter().any(|version| version.is_in_flight());
        let trim = Property::sometimes("a live block is trimmed", |_, state| check::trims_live_block(state));
        let retirement = Property::<Self>::sometimes("a live block reaches the last layout", |world, state| {
            check::has_finished_transitions(&world.script, state)
        });
        let loss = Property::<Self>::sometimes("the syncs finish without a lost block", |world, state| {
            check::has_finished_transitions(&world.script, state) && check::is_lost(&world.script, state)
        });
        let race = Property::<Self>::sometimes("a read needs its second round", |_, state| {
            state.live().has(0) && state.read.is_some_and(|read| read.finished_rounds > 0)
        });
        let situations = [
            (has_copy || has_write).then_some(trim),
            Some(retirement),
            layouts.exceed_tolerance(layouts.count() - 1).then_some(loss),
            // Walks through layout changes rarely reach this race.
            (self.script.has_reads && layouts.count() == 1).then_some(race),
        ];
        situations.into_iter().flatten()
    }
}

pub(crate) fn search(world: &ShareWorld, strategy: Search) -> Report<Trail<Action>> {
    if let Search::Biased { seed, walks } = strategy {
        walk::search(world, seed, walks)
    } else {
        trail::search(world, strategy)
    }
}

impl Model for ShareWorld {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![self.script.initial]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        let script = self.activate();
        let is_possible = |action: &&Action| apply::successor(script, state, **action).is_some();
        actions.extend(self.actions.iter().filter(is_possible));
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        apply::successor(self.activate(), last, action)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let always = Property::<Self>::always;
        let mut properties = vec![
            always("every quorum can decode a live block", |world, state| check::quorums_decode(&world.script, state)),
            always("a read from any quorum succeeds", |world, state| check::reads_succeed(world.activate(), state)),
            always("every quorum has a copy for a bucket that was never coded", |world, state| {
                check::quorums_have_copies(&world.script, state)
            }),
            always("a live block survives", |world, state| check::survives(&world.script, state)),
            always("the fragments of a lost block are kept", |world, state| check::keeps_remains(&world.script, state)),
        ];
        if self.script.checks_convergence {
            properties
                .push(always(CONVERGES, |world, state| check::converges(world.activate(), &world.actions, *state)));
        }
        properties.extend(self.required_situations());
        properties
    }
}
