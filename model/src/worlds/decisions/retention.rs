//! The snapshots that the prunes of a backup keep ([`trellis_spec::backup::retained`]).
//!
//! `T` advances the day, `B` adds intact, damaged and incomplete snapshots, and `P` prunes with a rule for three days.
//! A snapshot is damaged from the start, because a prune cannot distinguish that from later damage.

use std::collections::BTreeSet;

use trellis_spec::backup::{Dated, retained};

use super::{Action, Findings, System};
use crate::worlds::rules::MutantRules;

const KEEPS_FIRST: &str = "the first snapshot stays until the rule has its number of days";
const KEEPS_RECENT: &str = "the last snapshot of each recent day stays, and so do the last complete and intact ones";
const FIRST_DELETED: &str = "the first snapshot is deleted";

const KEPT_DAYS: usize = 3;
const LAST_DAY: u8 = 3;
const SNAPSHOTS_MAX: usize = 5;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct History {
    day: u8,
    /// Every snapshot that was ever written. Its ID is its index.
    written: Vec<Dated<usize, u8>>,
    remaining: BTreeSet<usize>,
}

/// A higher value is a better snapshot: incomplete, complete but damaged, or intact.
fn quality(snapshot: &Dated<usize, u8>) -> u8 {
    u8::from(snapshot.is_complete) + u8::from(snapshot.is_complete && !snapshot.is_damaged)
}

impl History {
    /// The number of days that have had such a snapshot.
    fn days(&self, condition: impl Fn(&Dated<usize, u8>) -> bool) -> usize {
        let snapshots = self.written.iter().filter(|snapshot| condition(snapshot));
        BTreeSet::from_iter(snapshots.map(|snapshot| snapshot.period)).len()
    }

    /// Whether a snapshot is the last one of a recent day. It competes only with those that are at least as good.
    fn is_recent(&self, snapshot: &Dated<usize, u8>) -> bool {
        let is_rival = |other: &Dated<usize, u8>| other.id > snapshot.id && quality(other) >= quality(snapshot);
        let is_replaced = self.days(|other| is_rival(other) && other.period == snapshot.period) > 0;
        !is_replaced && self.days(is_rival) < KEPT_DAYS
    }
}

impl System for History {
    const INVARIANTS: &[&str] = &[KEEPS_FIRST, KEEPS_RECENT];
    const WITNESSES: &[&str] = &[FIRST_DELETED];

    fn new(_: &str, _: usize) -> Self {
        History { day: 0, written: Vec::new(), remaining: BTreeSet::new() }
    }

    fn role(letter: char) -> (&'static str, usize) {
        match letter {
            'T' => ("clock", 1),
            'B' => ("backup", 3),
            _ => ("prune", 1),
        }
    }

    fn step(&mut self, letter: char, Action { choice, .. }: Action, findings: &mut Findings) -> Option<&'static str> {
        let description = match letter {
            'T' if self.day < LAST_DAY => {
                self.day += 1;
                "advance the day"
            }
            'B' if self.written.len() < SNAPSHOTS_MAX => {
                let id = self.written.len();
                self.written.push(Dated { id, period: self.day, is_complete: choice != 1, is_damaged: choice == 2 });
                self.remaining.insert(id);
                ["write an intact snapshot", "write an incomplete snapshot", "write a damaged snapshot"][choice]
            }
            'P' => {
                let listed = Vec::from_iter(self.remaining.iter().map(|id| self.written[*id]));
                self.remaining = retained::<MutantRules, _, _>(&listed, KEPT_DAYS);
                "prune"
            }
            _ => return None,
        };
        let is_first_deleted = !self.written.is_empty() && !self.remaining.contains(&0);
        findings.witness(FIRST_DELETED, is_first_deleted);
        findings.require(KEEPS_FIRST, !is_first_deleted || self.days(|_| true) >= KEPT_DAYS);
        let mut recent = self.written.iter().filter(|snapshot| self.is_recent(snapshot));
        findings.require(KEEPS_RECENT, recent.all(|snapshot| self.remaining.contains(&snapshot.id)));
        Some(description)
    }

    fn facts(&self) -> Vec<String> {
        let snapshots = self.remaining.iter().map(|id| format!("{:?}", self.written[*id]));
        snapshots.chain([format!("day {}", self.day)]).collect()
    }
}
