//! The conditional PUT of the null version, which is a compare-and-swap on two registers under one ballot.
//!
//! 1. *Reserve*: a quorum promises the ballot for the null version's row, so that the version that is about to be
//!    replaced can no longer change under a lower ballot.
//! 2. *Propose*: as for any conditional PUT, except that the replicas leave the null version's row as it is.
//! 3. *Activate*: once the proposal is chosen, replicas whose current row still holds it write the null version's row.
//!
//! Only the writer activates. A reader that finds the proposal settles the null version's row instead, which either
//! completes the activation or prevents it. In the latter case, the writer starts again. If a newer version has replaced
//! the proposal, a scan still finds the promise of step 1, and settles the row for the same reason.
//!
//! The *current row* holds a copy of the key's current version; see the [protocol](crate::version).

use super::{Operation, Phase, WriteStep};
use crate::flaw::{Flaw, Rules};
use crate::register::{self, Accepted, Content, Value, Write, WriteMode, WriteOutcome};
use crate::stamp::Stamp;
use crate::version::change::UpdateKind;
use crate::version::command::{Condition, Outcome, Step};
use crate::version::row::{RowId, Version, VersionId, ballot_of};

impl<P: Value, C: Condition<P>, R: Rules> Operation<P, C, R> {
    pub(super) fn reserve_null(&mut self) -> Step<P> {
        if R::has_flaw(Flaw::NullRowNotReserved) {
            self.propose()
        } else {
            self.update(RowId::Version(VersionId::Null), UpdateKind::Reserve)
        }
    }

    /// Continues after a quorum has promised the ballot and holds `row`. If the row had to be settled first, that used
    /// up the ballot.
    pub(super) fn on_null_reserved(&mut self, row: Option<&Accepted<Version<P>>>) -> Step<P> {
        if ballot_of(row) < self.stamp { self.propose() } else { self.restart() }
    }

    /// Sends the chosen proposal again as a `Write`, which a replica treats as its activation.
    pub(super) fn activate_null(&mut self, version: Version<P>) -> Step<P> {
        let stamp = version.stamp;
        let write = Write::new(WriteMode::Available, self.sets.clone(), self.op, Content::Value(version), u64::MAX);
        // A later proposal is that of another request with the same operation ID, and implies nothing about the first
        // one.
        self.chosen_null.get_or_insert(stamp);
        self.enter(Phase::ActivatingNull(write));
        self.drive(register::Input::Start(stamp))
    }

    pub(super) fn on_null_activation_step(&mut self, step: WriteStep<P>) -> Step<P> {
        if matches!(step, register::Step::Again { .. }) {
            return self.scan();
        }
        self.forward(RowId::Current, step, |_, outcome| {
            Step::Done(match outcome {
                WriteOutcome::Written(stamp) => Outcome::Written(stamp),
                WriteOutcome::Gated => Outcome::Gated,
                WriteOutcome::Unknown => Outcome::Unknown,
            })
        })
    }

    /// Discards the chosen proposal if `row`, which a quorum holds, shows that it never was and never will be
    /// activated: the row has a higher ballot, and a value that precedes the proposal.
    pub(super) fn discard_void_null(&mut self, row: Option<&Accepted<Version<P>>>) {
        let is_void = |(stamp, row): (Stamp, &Accepted<Version<P>>)| {
            let precedes = match &row.content {
                Content::Value(version) => version.stamp < stamp,
                Content::Tombstone => row.base.is_some_and(|base| base < stamp),
            };
            (row.ballot > stamp && precedes) || R::has_flaw(Flaw::ActivatedNullRepeated)
        };
        if self.chosen_null.zip(row).is_some_and(is_void) {
            (self.proposal, self.chosen_null) = (None, None);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flaw::Sound;
    use crate::quorum::ReplicaSets;
    use crate::register::OpId;
    use crate::register::tests::Text;
    use crate::version::{Body, Command, NewVersion, State};

    #[derive(Clone)]
    struct Always;

    impl Condition<Text> for Always {
        fn holds(&self, _: Option<&Text>) -> bool {
            true
        }
    }

    #[test]
    fn chosen_proposal_is_void_only_if_an_older_value_has_a_higher_ballot() {
        let new = NewVersion::unlocked(Body::Object(Text("a")));
        let stamp = |time| Stamp::new(time, 1);
        let is_void = |ballot, base: Option<u64>, content| {
            let command = Command::PutNullIf(new.clone(), Always);
            let op = OpId::default();
            let mut operation = Operation::<_, _, Sound>::new(command, ReplicaSets::default(), op, u64::MAX);
            operation.chosen_null = Some(stamp(5));
            operation.discard_void_null(Some(&Accepted { ballot: stamp(ballot), op, base: base.map(stamp), content }));
            operation.chosen_null.is_none()
        };
        let version = |time| Content::Value(new.to_version(VersionId::Null, stamp(time), State::Live));
        assert!(is_void(9, None, version(4)) && is_void(9, Some(4), Content::Tombstone));
        assert!(!is_void(4, None, version(4)), "the proposal can still be activated");
        assert!(!is_void(9, None, version(5)), "the proposal was activated");
        assert!(!is_void(9, Some(5), Content::Tombstone), "it was activated, and then deleted");
    }
}
