//! The grace period of one block on a single node whose clock jumps ([`Calendar::collection_us`]).
//!
//! | Letter | Actor |
//! |---|---|
//! | `T` | Lets a minute of running time pass. |
//! | `J` | Sets the clock to the true time, or one or two years ahead. |
//! | `R` | Restarts the node. |
//! | `G` | Marks the block, and deletes it when the grace period has ended. |

use trellis_spec::block::{Mark, ReferenceState, removable};
use trellis_spec::date::{Calendar, Now, Record};

use super::{Action, Findings, System};
use crate::worlds::rules::MutantRules;

const KEEPS_GRACE: &str = "a block is deleted only after a grace period of running time";
const COLLECTED: &str = "a block that was marked during the pause is deleted during it";

const MINUTE_US: u64 = 60_000_000;
const YEAR_US: u64 = 365 * 24 * 60 * MINUTE_US;
const TODAY_US: u64 = 50 * YEAR_US;
const SKEW_US: u64 = 10_000_000;
const GRACE_US: u64 = 2 * MINUTE_US;
const RUNNING_MAX_US: u64 = 5 * MINUTE_US;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Node {
    calendar: Calendar<usize>,
    running_us: u64,
    years_ahead: u64,
    /// The deletion mark, and the running time at which it was stored.
    mark: Option<(Mark, u64)>,
    is_deleted: bool,
}

fn start_calendar(record: Record, now: Now) -> Calendar<usize> {
    let mut calendar = Calendar::new(SKEW_US, vec![Vec::new()], now);
    calendar.restore(record, now);
    calendar
}

fn clocks(running_us: u64, years_ahead: u64) -> Now {
    Now { wall_us: TODAY_US + years_ahead * YEAR_US + running_us, monotonic_us: running_us }
}

impl Node {
    fn now(&self) -> Now {
        clocks(self.running_us, self.years_ahead)
    }

    fn collect(&mut self, findings: &mut Findings) -> Option<&'static str> {
        let now = self.now();
        let dates = self.calendar.dates::<MutantRules>(now);
        if !dates.trust.allows_collection() {
            return None;
        }
        let Some((mark, marked_at_us)) = self.mark else {
            let since_us = dates.creation_us;
            self.mark = Some((Mark { since_us }, self.running_us));
            return Some("mark the block");
        };
        let now_us = self.calendar.collection_us::<MutantRules>(now, GRACE_US);
        self.is_deleted = removable(ReferenceState::Marked(mark), now_us, GRACE_US);
        findings.require(KEEPS_GRACE, !self.is_deleted || self.running_us >= marked_at_us + GRACE_US);
        findings.witness(COLLECTED, self.is_deleted && mark.since_us > dates.due_us);
        self.is_deleted.then_some("delete the block")
    }
}

impl System for Node {
    const INVARIANTS: &[&str] = &[KEEPS_GRACE];
    const WITNESSES: &[&str] = &[COLLECTED];

    fn new(_: &str, _: usize) -> Self {
        Node {
            calendar: start_calendar(Record::at(TODAY_US), clocks(0, 0)),
            running_us: 0,
            years_ahead: 0,
            mark: None,
            is_deleted: false,
        }
    }

    fn role(letter: char) -> (&'static str, usize) {
        match letter {
            'T' => ("time", 1),
            'J' => ("clock", 3),
            'R' => ("restart", 1),
            _ => ("collector", 1),
        }
    }

    fn step(&mut self, letter: char, Action { choice, .. }: Action, findings: &mut Findings) -> Option<&'static str> {
        match letter {
            _ if self.is_deleted => None,
            'T' => {
                self.running_us += MINUTE_US;
                (self.running_us <= RUNNING_MAX_US).then_some("let a minute pass")
            }
            'J' => {
                self.years_ahead = choice as u64;
                Some("set the clock")
            }
            'R' => {
                let now = self.now();
                self.calendar.dates::<MutantRules>(now);
                self.calendar = start_calendar(self.calendar.record()?, now);
                Some("restart the node")
            }
            _ => self.collect(findings),
        }
    }

    fn facts(&self) -> Vec<String> {
        let block = match (self.is_deleted, self.mark) {
            (true, _) => "the block is deleted".to_owned(),
            (false, Some((_, at_us))) => format!("the block was marked in minute {}", at_us / MINUTE_US),
            (false, None) => "the block is not marked".to_owned(),
        };
        let minute = self.running_us / MINUTE_US;
        let clock = format!("in minute {minute}, the clock is {} years ahead", self.years_ahead);
        vec![clock, block]
    }
}
