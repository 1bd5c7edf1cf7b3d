//! Linearizable reads of one row of a [versioned key](crate::version): its *current row*, which holds a copy of the
//! current version, or the row of one version.

use super::{Operation, Phase};
use crate::flaw::Rules;
use crate::register::{self, Fetch, Read, ReadOutcome, Value};
use crate::stamp::Stamp;
use crate::version::command::{Command, Condition, Outcome, Step};
use crate::version::row::{RowId, State, Version, VersionId, version_in};

/// Why a row is read.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum ReadGoal<P> {
    /// To return the current version. Any response that reports a disagreement with the version rows starts a repair of
    /// the key instead.
    Current,
    /// To return the version in the row.
    Version,
    /// To bring the row's value to a quorum.
    Repair,
    /// To establish that this pending version was chosen for the current row.
    Confirm(Version<P>),
    /// To return this version, which a scan returned without its inline body.
    Body(Version<P>),
    /// To copy the version, with its inline body, to the current row if that row still has this ballot.
    SetCurrent(Stamp),
}

impl<P: Value, C: Condition<P>, R: Rules> Operation<P, C, R> {
    pub(super) fn read(&mut self, row: RowId, fetch: Fetch, goal: ReadGoal<P>) -> Step<P> {
        self.enter(Phase::Reading(row, goal, Read::new(self.sets.clone(), fetch)));
        self.drive(register::Input::Start(self.stamp))
    }

    /// Settles a row under a fresh stamp that is greater than `above`. Its value is accepted again under that stamp,
    /// which is what a read does when it is resumed with one.
    pub(super) fn settle(&mut self, row: RowId, above: Stamp) -> Step<P> {
        let read = Read::new(self.sets.clone(), Fetch::Full);
        self.enter(Phase::Reading(row, ReadGoal::Repair, read));
        self.need_stamp(above, false)
    }

    pub(super) fn on_read(&mut self, outcome: ReadOutcome<Version<P>>) -> Step<P> {
        let row = match outcome {
            ReadOutcome::Found(row) => row,
            ReadOutcome::Gated => return Step::Done(Outcome::Gated),
            ReadOutcome::NoQuorum => return Step::Done(self.outcome_at_deadline()),
        };
        let Phase::Reading(_, goal, _) = core::mem::replace(&mut self.phase, Phase::Starting) else {
            return Step::Wait;
        };
        let version = version_in(row.as_ref()).cloned();
        let finish = |version| Step::Done(Outcome::Found(version));
        match goal {
            ReadGoal::Current if row.is_some() => {
                self.chosen = row.map(|row| (RowId::Current, row.ballot));
                finish(version.map(|version| version.with_state(State::Live)))
            }
            // Without a current row, the null version's row decides, provided that the whole quorum holds the same
            // value.
            ReadGoal::Current if self.evidence.ballots.len() > 1 => self.scan(),
            ReadGoal::Current => self.finish_with_legacy(),
            ReadGoal::Version => finish(version.filter(Version::is_live)),
            ReadGoal::Repair => self.next_repair(),
            ReadGoal::Confirm(pending) => match version.filter(|chosen| chosen.is_same(&pending)) {
                Some(chosen) => self.activate(chosen),
                None => self.next_repair(),
            },
            ReadGoal::Body(head) => match version.filter(|complete| head.is_copy_of::<R>(complete)) {
                Some(complete) => finish(Some(complete)),
                None => self.scan(),
            },
            ReadGoal::SetCurrent(expected) => match version.filter(Version::is_live) {
                Some(complete) => self.set_current(expected, Some(complete)),
                None => self.scan(),
            },
        }
    }

    /// Returns the null version, which a quorum has reported in place of a missing current row.
    fn finish_with_legacy(&mut self) -> Step<P> {
        let row = RowId::Version(VersionId::Null);
        let null = self.evidence.null.as_ref();
        match version_in(null).cloned() {
            // The replicas from which the inline body was requested have not responded.
            Some(head) if !head.is_whole() && matches!(self.command, Command::Get(Fetch::Full)) => {
                self.read(row, Fetch::Full, ReadGoal::Body(head))
            }
            version => {
                self.chosen = null.map(|null| (row, null.ballot));
                Step::Done(Outcome::Found(version))
            }
        }
    }
}
