//! A listing that skips deleted versions, in every state of a small versioned bucket.
//!
//! The rows are those on which a majority agrees; C11 checks how replicas establish a run of tombstones. Each key can
//! have two stamped versions, and a null version that is older than both or between them. A key's *current row* holds a
//! copy of its current version. A deletion leaves that row unchanged until a later step *reconciles* the key. Clients
//! can write between the skip and the page that follows it. See [`trellis_spec::version::skip`].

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
    listing: Listing,
}

/// The progress of the listing.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Listing {
    NotStarted,
    /// It has skipped only tombstones, and reads a page at `end` next.
    Skipped {
        start: Position,
        end: Position,
    },
    Finished(Outcome),
}

/// The live rows of a key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Key {
    stamped: BTreeSet<u64>,
    null: Option<u64>,
    has_current_version: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Outcome {
    Correct,
    CorrectAfterRestart,
    SkippedVersion,
    SkippedCurrentRow,
    NoLatestVersion,
    RepeatedVersion,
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
    /// The listing reads the page after the skipped rows.
    ReadPage,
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
    fn skip(&self, below: Option<u64>) -> Listing {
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
        let key = vec![0];
        let below = below.map(stamp);
        let start = Position { key, below };
        let end = runs.resume::<MutantRules>(&start, self.keys[0].null.map(stamp));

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
            Listing::Finished(Outcome::SkippedVersion)
        } else if keys().any(|(index, key)| key.has_current_version && is_passed(index)) {
            Listing::Finished(Outcome::SkippedCurrentRow)
        } else {
            // A node skips from the end of a page, which `Position::at` never places below the time zero.
            let end = end.filter(|_| start.below != Some(Stamp::ZERO));
            end.map_or(Listing::Finished(Outcome::Correct), |end| Listing::Skipped { start, end })
        }
    }

    /// Lists the versions of the key at which a skip ended.
    fn read_page(&self, start: &Position, end: &Position) -> Outcome {
        let key = &self.keys[usize::from(end.key[0])];
        let versions = || key.stamped.iter().copied().chain(key.null).map(stamp);
        let current = versions().max();
        let restarts = end.requires_restart::<MutantRules>(start, current);
        let is_listed = |version: &Stamp| restarts || end.below.is_none_or(|below| *version < below);
        let newest_listed = versions().filter(is_listed).max();
        match start.below.filter(|_| start.key == end.key) {
            Some(marker) if newest_listed >= Some(marker) => Outcome::RepeatedVersion,
            None if newest_listed.is_some() && newest_listed != current => Outcome::NoLatestVersion,
            Some(_) | None if restarts => Outcome::CorrectAfterRestart,
            Some(_) | None => Outcome::Correct,
        }
    }

    fn ends_with(&self, outcome: Outcome) -> bool {
        self.listing == Listing::Finished(outcome)
    }
}

impl Model for SkipWorld {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let keys = vec![Key::default(); self.keys.into()];
        let listing = Listing::NotStarted;
        vec![State { keys, listing }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        let times = STAMPED.into_iter().chain(NULL);
        match state.listing {
            Listing::NotStarted => actions.extend(times.clone().map(Some).chain([None]).map(Action::Skip)),
            Listing::Skipped { .. } => actions.push(Action::ReadPage),
            Listing::Finished(_) => return,
        }
        for time in times {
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
                if NULL.contains(&time) {
                    key.null = Some(time);
                } else {
                    _ = key.stamped.insert(time);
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
            Action::Skip(below) => next.listing = last.skip(below),
            Action::ReadPage => {
                let Listing::Skipped { start, end } = &last.listing else {
                    return None;
                };
                next.listing = Listing::Finished(last.read_page(start, end));
            }
        }
        (next != *last).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("no version is skipped", |_, state: &State| !state.ends_with(Outcome::SkippedVersion)),
            Property::always("no current row that holds a version is skipped", |_, state: &State| {
                !state.ends_with(Outcome::SkippedCurrentRow)
            }),
            Property::always("the first entry of a key is its current version", |_, state: &State| {
                !state.ends_with(Outcome::NoLatestVersion)
            }),
            Property::always("no version of an earlier page is listed", |_, state: &State| {
                !state.ends_with(Outcome::RepeatedVersion)
            }),
            Property::sometimes("a listing skips", |_, state: &State| state.ends_with(Outcome::Correct)),
            Property::sometimes("a listing reads a key again", |_, state: &State| {
                state.ends_with(Outcome::CorrectAfterRestart)
            }),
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
        let progress = match state.listing {
            Listing::NotStarted => None,
            Listing::Skipped { .. } => Some("has skipped only tombstones"),
            Listing::Finished(Outcome::Correct) => Some("has a correct page"),
            Listing::Finished(Outcome::CorrectAfterRestart) => Some("has a correct page after reading a key again"),
            Listing::Finished(Outcome::SkippedVersion) => Some("has skipped a version"),
            Listing::Finished(Outcome::SkippedCurrentRow) => Some("has skipped a current row"),
            Listing::Finished(Outcome::NoLatestVersion) => Some("has listed a key without its latest version"),
            Listing::Finished(Outcome::RepeatedVersion) => Some("has listed a version of an earlier page"),
        };
        let client = Lifeline::new(Party::client(0), "client").with_facts(progress);
        [client].into_iter().chain(state.keys.iter().enumerate().map(key)).collect()
    }

    fn messages(&self, _: &State, action: Action) -> Vec<Event> {
        let (key, request) = match action {
            Action::Put(key, time) => (key, format!("put the version at {time}")),
            Action::Delete(key, time) => (key, format!("delete the version at {time}")),
            Action::Reconcile(key) => (key, "reconcile".to_owned()),
            Action::Skip(Some(time)) => (0, format!("skip below {time}")),
            Action::Skip(None) => (0, "skip from the newest version".to_owned()),
            Action::ReadPage => (0, "read the next page".to_owned()),
        };
        vec![Party::client(0).sends(Party::node(key.into()), request)]
    }
}
