//! Compare-and-swap on one row of a [versioned key](crate::version): deletions, lock changes and repairs.

use core::marker::PhantomData;

use super::{Operation, Phase};
use crate::flaw::{Flaw, Rules};
use crate::register::stale::choose;
use crate::register::{self, Accepted, Conditional, ConditionalOutcome, Value};
use crate::stamp::Stamp;
use crate::version::change::{Update, UpdateKind};
use crate::version::command::{Command, Condition, Outcome, Step};
use crate::version::pin::Clause;
use crate::version::row::{RowId, Version, VersionId, op_id, version_in};

impl<P: Value, C: Condition<P>, R: Rules> Operation<P, C, R> {
    /// Starts an update under the most recent stamp, which must be unused. Each update has a separate operation ID, so
    /// that it does not mistake the result of an earlier one for its own proposal.
    pub(super) fn update(&mut self, row: RowId, kind: UpdateKind<P, C>) -> Step<P> {
        // A conditional PUT that is ordered before this update may have written its null version to only a minority.
        let is_null = row == RowId::Version(VersionId::Null);
        let settles_null = is_null && !R::has_flaw(Flaw::NullRefusalUnsettled);
        let settles_refusals = kind.is_from_client() && (settles_null || self.clause == Clause::Settle);
        let change = Update { kind, clause: self.clause, rules: PhantomData, now_ms: 0 };
        let mut update = Conditional::new(self.sets.clone(), op_id(self.stamp), change, u64::MAX);
        update.settles_refusals = settles_refusals;
        self.enter(Phase::Updating(row, update));
        self.drive(register::Input::Start(self.stamp))
    }

    /// Starts an update under a fresh stamp that is greater than `above`.
    pub(super) fn update_above(&mut self, above: Stamp, row: RowId, kind: UpdateKind<P, C>) -> Step<P> {
        self.enter(Phase::StartingUpdate(row, kind));
        self.need_stamp(above, false)
    }

    /// Records the clock and the value of a promise for a version row.
    pub(super) fn record_version_promise(&mut self, row: Option<&Accepted<Version<P>>>, clock_ms: u64) {
        let earlier_ms = self.evidence.clock_ms.unwrap_or(clock_ms);
        self.evidence.clock_ms = Some(if R::has_flaw(Flaw::LockUsesLatestClock) {
            earlier_ms.max(clock_ms)
        } else {
            earlier_ms.min(clock_ms)
        });
        self.evidence.promised.extend(row.map(Accepted::head));
    }

    /// Records the version that a deletion would remove, if `step` is a new proposal of one.
    pub(super) fn record_removal<O>(&mut self, step: &register::Step<Version<P>, O>) {
        let old = choose::<_, R>(self.evidence.promised.iter());
        if matches!(self.command, Command::DeleteVersion(..) | Command::DeleteVersionIf(..))
            && let register::Step::Ask(round_request) = step
            && let register::Request::Accept(new) = &round_request.request
            && old.is_none_or(|old| old.op != new.op)
        {
            self.removed.insert(new.base, live_head(old));
        }
    }

    pub(super) fn on_updated(&mut self, outcome: ConditionalOutcome<Version<P>>) -> Step<P> {
        let Phase::Updating(_, update) = &self.phase else {
            return Step::Wait;
        };
        let kind = &update.change.kind;
        let is_final = kind.is_from_client();
        let (row, is_written) = match outcome {
            ConditionalOutcome::Written(row) => (Some(row), true),
            ConditionalOutcome::Refused(row) => (row, false),
            ConditionalOutcome::Gated => return Step::Done(Outcome::Gated),
            ConditionalOutcome::Unknown | ConditionalOutcome::NoQuorum if is_final => {
                return Step::Done(Outcome::Unknown);
            }
            ConditionalOutcome::Unknown | ConditionalOutcome::NoQuorum => return self.on_activated(None),
        };
        Step::Done(match (kind, live_head(row.as_ref())) {
            (UpdateKind::Reserve, _) => return self.on_null_reserved(row.as_ref()),
            // Any other update activates the command's version or reconciles the key.
            (_, live) if !is_final => return self.on_activated(live.map(|version| version.stamp)),
            (UpdateKind::Delete(..), None) => {
                let tombstone = row.filter(|_| is_written);
                Outcome::Deleted(tombstone.and_then(|tombstone| self.removed.remove(&tombstone.base)?))
            }
            (UpdateKind::Delete(..), Some(version)) if !self.clause.permits::<P, R>(&version) => {
                Outcome::PreconditionFailed(Some(version))
            }
            (UpdateKind::Delete(_, Some(condition)), Some(version)) if !condition.holds(version.body.object()) => {
                Outcome::PreconditionFailed(Some(version))
            }
            (UpdateKind::Delete(..) | UpdateKind::Lock(_), Some(version)) if !is_written => Outcome::Denied(version),
            (UpdateKind::Lock(_) | UpdateKind::Amend(_), None) => Outcome::NoSuchVersion,
            (UpdateKind::Amend(_), Some(version)) if is_written => Outcome::Amended(version),
            (UpdateKind::Amend(_), version) => Outcome::PreconditionFailed(version),
            _ => Outcome::Completed,
        })
    }
}

fn live_head<P: Value>(row: Option<&Accepted<Version<P>>>) -> Option<Version<P>> {
    version_in(row).filter(|version| version.is_live()).map(Value::head)
}
