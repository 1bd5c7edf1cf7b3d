//! A listing that skips deleted versions, in every state of a small versioned bucket.
//!
//! The rows are those on which a majority agrees; C11 checks how replicas establish a run of tombstones. Each key can
//! have two stamped versions, and a null version that is older than both or between them. A key's *current row* holds a
//! copy of its current version. A deletion leaves that row unchanged until a later step *reconciles* the key. See
//! [`trellis_spec::version::skip`].

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use stateright::{Model, Property};

use trellis_spec::flaw::Flaw;
use trellis_spec::stamp::Stamp;
use trellis_spec::version::skip::{Position, Runs};

use super::rules::{MutantRules, select_rules};
use crate::story::elements::{Event, Party};
use crate::story::narrated::{Lifeline, Narrated};

/// The times of the stamps that versions can have. A null version with the time zero is from before versioning.
const STAMPED: [u64; 2] = [10, 30];
const NULL: [u64; 2] = [0, 20];

/// The number of keys, and the guard that is missing, if any.
#[derive(Clone, Debug)]
pub struct SkipWorld {
    keys: u8,
    missing_guard: Option<Flaw>,
}

/// A state of the world.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct State {
    keys: Vec<Key>,
    /// What a listing has skipped.
    skipped: Option<Skipped>,
}

/// The live rows of a key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Key {
    stamped: BTreeSet<u64>,
    null: Option<u64>,
    has_current_version: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Skipped {
    OnlyTombstones,
    Version,
    CurrentRow,
}

/// One step. Keys are identified by their index, and versions by the time of their stamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// A client writes this version of this key.
    Put(u8, u64),
    /// A client deletes this version of this key.
    Delete(u8, u64),
    /// The current row of this key is brought up to date.
    Reconcile(u8),
    /// A listing skips from the first key's versions below this one, or else from its newest version.
    Skip(Option<u64>),
}

impl SkipWorld {
    /// The script has one letter for each key.
    pub(crate) fn new(script: &str, missing_guard: Option<Flaw>) -> Self {
        let keys = script.len() as u8;
        SkipWorld { keys, missing_guard }
    }
}

fn stamp(time: u64) -> Stamp {
    Stamp::new(time, 0)
}

impl State {
    fn skip(&self, below: Option<u64>) -> Skipped {
        let keys = || (0_u8..).zip(&self.keys);
        let follows_start = |index: u8, time: u64| index > 0 || below.is_none_or(|below| time < below);
        let first_key = |has_row: fn(&Key) -> bool| keys().find(|(_, key)| has_row(key)).map(|(index, _)| vec![index]);
        let first_version = |(index, key): (u8, &Key)| {
            let time = key.stamped.iter().rfind(|time| follows_start(index, **time))?;
            Some(Position::at(vec![index], stamp(*time)))
        };
        let runs = Runs {
            versions: keys().find_map(first_version),
            nulls: first_key(|key| key.null.is_some()),
            currents: first_key(|key| key.has_current_version),
        };
        let (key, below) = (vec![0], below.map(stamp));
        let end = runs.resume::<MutantRules>(&Position { key, below }, self.keys[0].null.map(stamp));

        let is_passed = |index: u8| end.as_ref().is_none_or(|end| index < end.key[0]);
        let precedes_end = |index: u8, time: u64| {
            let is_above = |end: &Position| end.key == [index] && end.below.is_some_and(|below| stamp(time) >= below);
            is_passed(index) || end.as_ref().is_some_and(is_above)
        };
        let misses_version = |(index, key): (u8, &Key)| {
            let mut times = key.stamped.iter().copied().chain(key.null);
            times.any(|time| follows_start(index, time) && precedes_end(index, time))
        };
        if keys().any(misses_version) {
            Skipped::Version
        } else if keys().any(|(index, key)| key.has_current_version && is_passed(index)) {
            Skipped::CurrentRow
        } else {
            Skipped::OnlyTombstones
        }
    }
}

impl Model for SkipWorld {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let (keys, skipped) = (vec![Key::default(); self.keys.into()], None);
        vec![State { keys, skipped }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        if state.skipped.is_some() {
            return;
        }
        actions.push(Action::Skip(None));
        for time in STAMPED.into_iter().chain(NULL) {
            actions.push(Action::Skip(Some(time)));
            actions.extend((0..self.keys).flat_map(|key| [Action::Put(key, time), Action::Delete(key, time)]));
        }
        actions.extend((0..self.keys).map(Action::Reconcile));
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        select_rules(self.missing_guard);
        let mut next = last.clone();
        match action {
            Action::Put(index, time) => {
                let key = &mut next.keys[usize::from(index)];
                match NULL.contains(&time) {
                    true => key.null = Some(time),
                    false => _ = key.stamped.insert(time),
                }
                key.has_current_version |= time > 0;
            }
            Action::Delete(index, time) => {
                let key = &mut next.keys[usize::from(index)];
                key.stamped.remove(&time);
                key.null.take_if(|null| *null == time);
            }
            Action::Reconcile(index) => {
                let key = &mut next.keys[usize::from(index)];
                key.has_current_version = key.null.is_some() || !key.stamped.is_empty();
            }
            Action::Skip(below) => next.skipped = Some(last.skip(below)),
        }
        (next != *last).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("no version is skipped", |_, state: &State| {
                state.skipped != Some(Skipped::Version)
            }),
            Property::always("no current row that holds a version is skipped", |_, state: &State| {
                state.skipped != Some(Skipped::CurrentRow)
            }),
            Property::sometimes("a listing skips", |_, state: &State| state.skipped.is_some()),
        ]
    }
}

impl Narrated for SkipWorld {
    fn lifelines(&self, state: &State) -> Vec<Lifeline> {
        let key = |(index, key): (usize, &Key)| {
            Lifeline::node(index, "key")
                .with_facts(key.stamped.iter().map(|time| format!("version {time}")))
                .with_facts(key.null.map(|time| format!("null version at {time}")))
                .with_facts(key.has_current_version.then_some("the current row holds a version"))
        };
        let skipped = state.skipped.map(|skipped| match skipped {
            Skipped::OnlyTombstones => "has skipped only tombstones",
            Skipped::Version => "has skipped a version",
            Skipped::CurrentRow => "has skipped a current row",
        });
        let client = Lifeline::new(Party::client(0), "client").with_facts(skipped);
        [client]
            .into_iter()
            .chain(state.keys.iter().enumerate().map(key))
            .collect()
    }

    fn messages(&self, _: &State, action: Action) -> Vec<Event> {
        let (key, request) = match action {
            Action::Put(key, time) => (key, format!("put the version at {time}")),
            Action::Delete(key, time) => (key, format!("delete the version at {time}")),
            Action::Reconcile(key) => (key, "reconcile".to_owned()),
            Action::Skip(Some(time)) => (0, format!("skip below {time}")),
            Action::Skip(None) => (0, "skip from the newest version".to_owned()),
        };
        vec![Party::client(0).sends(Party::node(key.into()), request)]
    }
}
