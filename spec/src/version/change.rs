//! The compare-and-swap functions that operations run on the rows of a [versioned key](super).
//!
//! The key's *current row* holds a copy of its current version. The version of a conditional PUT is *pending*, and
//! invisible to clients, until its proposal is chosen and it is made *live*.

use core::marker::PhantomData;

use super::command::Condition;
use super::lock::{Bypass, LockChange};
use super::pin::{Clause, pinned};
use super::row::{Body, NewVersion, State, Version, VersionId, ballot_of, version_in};
use crate::flaw::Rules;
use crate::register::{Accepted, Change, Content, Decision, Value};
use crate::stamp::Stamp;

/// A conditional PUT, as a change of the current row.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Proposal<P, C> {
    pub(super) new: NewVersion<P>,
    pub(super) condition: C,
    pub(super) is_null: bool,
    /// The ballot in use, which becomes the creation stamp.
    pub(super) stamp: Stamp,
    /// The state in which replicas create the version's row.
    pub(super) state: State,
    /// Whether the replies fail to establish the current version, in which case nothing may be proposed.
    pub(super) is_blocked: bool,
}

/// Any other change of one row.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Update<P, C, R> {
    pub(super) kind: UpdateKind<P, C>,
    /// The additional condition on the version. It applies only to a client's command.
    pub(super) clause: Clause,
    pub(super) rules: PhantomData<R>,
    /// The time at which locks are evaluated.
    pub(super) now_ms: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum UpdateKind<P, C> {
    /// Deletes the version unless it is locked or the condition fails. A missing row also becomes a tombstone.
    Delete(Bypass, Option<C>),
    /// Changes the lock of a live object.
    Lock(LockChange),
    /// Changes the payload of a live object.
    Amend(C),
    /// Changes nothing, and leaves a quorum with a promise for the ballot.
    Reserve,
    /// Makes a pending version live.
    Activate,
    /// Replaces a pending version with a tombstone.
    Abort,
    /// Replaces the current row if it still has this ballot.
    SetCurrent(Stamp, Option<Version<P>>),
    /// Writes this content regardless of the row. Only flawed rules use it.
    Overwrite(Content<Version<P>>),
}

impl<P, C> UpdateKind<P, C> {
    /// Whether the update is a client's command, rather than a step of one or a repair.
    pub(super) fn is_from_client(&self) -> bool {
        matches!(self, UpdateKind::Delete(..) | UpdateKind::Lock(_) | UpdateKind::Amend(_))
    }
}

impl<P: Value, C: Condition<P>> Change<Version<P>> for Proposal<P, C> {
    fn decide(&self, row: Option<&Accepted<Version<P>>>) -> Decision<Version<P>> {
        let object = version_in(row).and_then(|version| version.body.object());
        if self.is_blocked || !self.condition.holds(object) {
            return Decision::Refuse;
        }
        let id = if self.is_null { VersionId::Null } else { VersionId::Stamped(self.stamp) };
        let version = self.new.to_version(id, self.stamp, self.state);
        Decision::Write(Content::Value(version))
    }
}

impl<P: Value, C: Condition<P>, R: Rules> Change<Version<P>> for Update<P, C, R> {
    fn decide(&self, row: Option<&Accepted<Version<P>>>) -> Decision<Version<P>> {
        let live = version_in(row).filter(|version| version.is_live());
        let pending = version_in(row).filter(|version| !version.is_live());
        if self.kind.is_from_client() && live.is_some_and(|live| !self.clause.permits::<P, R>(live)) {
            return Decision::Refuse;
        }
        let content = match &self.kind {
            UpdateKind::Delete(bypass, condition) => {
                let is_deleted = row.is_some_and(|row| row.content == Content::Tombstone);
                let is_permitted = live.is_none_or(|version| {
                    let holds = condition.as_ref().is_none_or(|condition| condition.holds(version.body.object()));
                    holds && version.lock.permits_deletion(self.now_ms, *bypass)
                });
                (!is_deleted && is_permitted).then_some(Content::Tombstone)
            }
            UpdateKind::Lock(change) => live.filter(|live| live.body.object().is_some()).and_then(|live| {
                let lock = live.lock.changed(*change, self.now_ms)?;
                Some(Content::Value(live.revised(live.body.clone(), lock)))
            }),
            UpdateKind::Amend(_) if self.clause == Clause::Pin => live.map(|live| Content::Value(pinned(live))),
            UpdateKind::Amend(change) => live.and_then(|live| {
                let payload = change.amend(live.body.object()?)?;
                Some(Content::Value(live.revised(Body::Object(payload), live.lock)))
            }),
            UpdateKind::Reserve => None,
            UpdateKind::Activate => pending.map(|version| Content::Value(version.clone().with_state(State::Live))),
            UpdateKind::Abort => pending.map(|_| Content::Tombstone),
            // The copy is pending, so a replica without the version's row cannot mistake the copy for the version as it
            // was created.
            UpdateKind::SetCurrent(expected, newest) => (ballot_of(row) == *expected).then(|| match newest {
                Some(version) => Content::Value(version.clone().with_state(State::Pending)),
                None => Content::Tombstone,
            }),
            UpdateKind::Overwrite(content) => Some(content.clone()),
        };
        content.map_or(Decision::Refuse, Decision::Write)
    }
}
