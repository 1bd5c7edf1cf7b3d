//! The expiry of an idle upload, while a part is in flight ([`trellis_spec::upload::IdlePeriods`]).
//!
//! `T` advances the time, `P` uploads a part, and `X` is the worker that aborts idle uploads. The clock of each node is
//! ahead or behind by the maximum skew.

use trellis_spec::upload::IdlePeriods;

use super::{Action, Findings, System};
use crate::worlds::rules::MutantRules;

const STORES_NO_PART: &str = "no part is acknowledged after its upload has expired";
const WAS_IDLE: &str = "an upload expires only after the idle period";
const EXPIRED: &str = "an upload with a part expires";

const PERIODS: IdlePeriods = IdlePeriods { idle_us: 4, part_us: 3, skew_us: 1 };
const END_US: u64 = 13;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Upload {
    now_us: u64,
    /// When the row was written, by its writer's clock. A part that renews the upload changes this time.
    row_us: u64,
    /// When the newest part was written: by its writer's clock, and by the true one.
    part_us: Option<(u64, u64)>,
    is_aborted: bool,
    actors: Vec<Progress>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Progress {
    Waiting,
    /// A part is in flight. Holds the choice of its node's clock, and the part's deadline by that clock.
    Uploading(usize, u64),
    /// The worker has read its clock and the row.
    Evaluating(u64, u64),
    /// The worker has found the upload expired. Holds the time in the row that it read.
    Aborting(u64),
    Done,
}

impl Upload {
    fn clock_us(&self, choice: usize) -> u64 {
        self.now_us + 2 * PERIODS.skew_us * choice as u64 - PERIODS.skew_us
    }
}

impl System for Upload {
    const INVARIANTS: &[&str] = &[STORES_NO_PART, WAS_IDLE];
    const WITNESSES: &[&str] = &[EXPIRED];

    fn new(_: &str, actors: usize) -> Self {
        Upload {
            now_us: PERIODS.skew_us,
            row_us: PERIODS.skew_us,
            part_us: None,
            is_aborted: false,
            actors: vec![Progress::Waiting; actors],
        }
    }

    fn role(letter: char) -> (&'static str, usize) {
        match letter {
            'T' => ("time", 1),
            'P' => ("part", 2),
            _ => ("worker", 2),
        }
    }

    fn step(
        &mut self,
        letter: char,
        Action { actor, choice }: Action,
        findings: &mut Findings,
    ) -> Option<&'static str> {
        let clock_us = self.clock_us(choice);
        let (progress, description) = match (self.actors[actor], letter) {
            (_, 'T') if self.now_us < END_US => {
                self.now_us += 1;
                return Some("advance");
            }
            (Progress::Waiting, 'P') if !self.is_aborted => {
                if PERIODS.needs_renewal::<MutantRules>(clock_us, self.row_us) {
                    self.row_us = clock_us;
                }
                (Progress::Uploading(choice, clock_us + PERIODS.part_us), "start")
            }
            (Progress::Uploading(clock, until_us), _) if clock == choice && clock_us <= until_us => {
                findings.require(STORES_NO_PART, !self.is_aborted);
                self.part_us = self.part_us.max(Some((clock_us, self.now_us)));
                (Progress::Done, "store the part")
            }
            (Progress::Waiting, 'X') => (Progress::Evaluating(clock_us, self.row_us), "read the row"),
            (Progress::Evaluating(now_us, row_us), _) => {
                let part_us = self.part_us.map_or(0, |(part_us, _)| part_us);
                let has_expired = PERIODS.has_expired::<MutantRules>(now_us, row_us, part_us);
                (has_expired.then_some(Progress::Aborting(row_us))?, "list the parts")
            }
            (Progress::Aborting(row_us), _) if row_us == self.row_us => {
                let is_old =
                    |(_, stored_us): (u64, u64)| self.now_us - stored_us + 2 * PERIODS.skew_us > PERIODS.idle_us;
                findings.require(WAS_IDLE, self.part_us.is_none_or(is_old));
                findings.witness(EXPIRED, self.part_us.is_some());
                self.is_aborted = true;
                (Progress::Done, "abort the upload")
            }
            _ => return None,
        };
        self.actors[actor] = progress;
        Some(description)
    }

    fn facts(&self) -> Vec<String> {
        let part = self.part_us.map(|(part_us, _)| format!("part written at {part_us}"));
        let times = [format!("time {}", self.now_us), format!("row written at {}", self.row_us)];
        let abort = self.is_aborted.then(|| "aborted".to_owned());
        times.into_iter().chain(part).chain(abort).collect()
    }
}
