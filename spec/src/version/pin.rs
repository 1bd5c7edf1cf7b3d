//! Pins, which order the expiry of noncurrent versions with deletions by ID (model-checked as claim `lifecycle`).
//!
//! A [lifecycle rule](crate::lifecycle) deletes a version because a newer one exists. The two are in different rows, so
//! no single compare-and-swap covers both. Instead, the deletion is conditional on the version's revision, and this
//! invariant holds: *as long as such a deletion can succeed, a newer version is pinned.*
//!
//! - The lifecycle worker lists the versions, *then* pins the current one, and deletes only the revisions that it listed.
//! - A client that deletes a pinned version first pins the next older one ([`VersionDeletion`]). That changes the older
//!   version's revision, so its expiry fails, and keeps the invariant for all versions below it. The client then deletes
//!   only the revision that it found before, because a worker may have pinned the version again since.
//!
//! A pin is the highest bit of the [revision](Version::revision), so every change of the version preserves it. It is
//! never removed, and is invisible to clients. A PUT replaces the null version without reading it, so a null version
//! always counts as pinned, unless it is from before versioning and thus the oldest.

use super::row::{Version, VersionId};
use super::window::{Listed, Window};
use crate::flaw::{Flaw, Rules};
use crate::register::Value;
use crate::stamp::Stamp;

const PINNED: u32 = 1 << 31;
/// The number of rows in the first and in later windows of the search for the next older version.
const SEARCH_ROWS: [u32; 2] = [8, 1000];

/// An addition to a command that deletes or amends one version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Clause {
    /// The command is unchanged.
    #[default]
    None,
    /// The command fails its precondition if the version is pinned and can have an older one.
    IfUnpinned,
    /// The command fails its precondition unless the version has this creation stamp and this revision.
    IfUnchanged(Stamp, u32),
    /// [`Command::Amend`](super::Command::Amend) pins the version instead of changing its payload. The version can be a
    /// delete marker.
    Pin,
    /// The command fails its precondition, and settles the row. No earlier proposal for the row can take effect later.
    Settle,
}

impl Clause {
    /// The clause that requires this revision of this version.
    pub fn if_unchanged<P>(version: &Version<P>) -> Self {
        Clause::IfUnchanged(version.stamp, version.revision)
    }

    /// Whether the command may change this version.
    pub fn permits<P: Value, R: Rules>(self, version: &Version<P>) -> bool {
        match self {
            Clause::None | Clause::Pin => true,
            Clause::Settle => false,
            Clause::IfUnpinned => {
                let is_null = version.id == VersionId::Null && !R::has_flaw(Flaw::ReplacedNullLosesPin);
                version.is_legacy() || !(is_null || version.revision & PINNED != 0)
            }
            Clause::IfUnchanged(stamp, revision) => (version.stamp, version.revision) == (stamp, revision),
        }
    }
}

/// The next revision of a version, with a pin.
pub(super) fn pinned<P: Value>(version: &Version<P>) -> Version<P> {
    let mut next = version.revised(version.body.clone(), version.lock);
    next.revision |= PINNED;
    next
}

/// The next command of a [`VersionDeletion`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum DeletionStep {
    /// Run the client's command with this clause. Its outcome is final unless [`VersionDeletion::on_rejected`] continues.
    Delete(Clause),
    /// List this window.
    List(Window),
    /// Pin this version.
    Pin(VersionId),
}

/// A client's deletion of a version by its ID. It is a single command unless the version is pinned.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct VersionDeletion {
    step: DeletionStep,
    /// The clause of the next attempt to delete the version.
    clause: Clause,
    /// The window that holds the next older version, or in which the search for it continues.
    window: Window,
    /// The creation stamp of the version that is being pinned.
    older: Stamp,
}

impl VersionDeletion {
    /// Starts a deletion.
    pub fn new<R: Rules>() -> Self {
        let clause = if R::has_flaw(Flaw::PinNotPassedOn) { Clause::None } else { Clause::IfUnpinned };
        VersionDeletion {
            step: DeletionStep::Delete(clause),
            clause,
            window: Window::newest(SEARCH_ROWS[0]),
            older: Stamp::ZERO,
        }
    }

    /// The next command.
    pub fn step(&self) -> DeletionStep {
        self.step
    }

    /// Reports the version on which the command's precondition failed. Returns whether the deletion continues; if not,
    /// the client's own condition has failed.
    pub fn on_rejected<P: Value, R: Rules>(&mut self, version: &Version<P>) -> bool {
        if self.clause.permits::<P, R>(version) {
            return false;
        }
        self.clause =
            if R::has_flaw(Flaw::RepinnedVersionDeleted) { Clause::None } else { Clause::if_unchanged(version) };
        self.window = Window { below: Some(version.stamp), limit: SEARCH_ROWS[0] };
        self.step = DeletionStep::List(self.window);
        true
    }

    /// Reports the versions in the window.
    pub fn on_listed<P>(&mut self, listed: &Listed<P>) {
        self.step = match (listed.versions.first(), listed.bound) {
            (Some(older), _) => {
                self.older = older.stamp;
                DeletionStep::Pin(older.id)
            }
            (None, Some(bound)) => {
                self.window = Window::at_or_below(bound, SEARCH_ROWS[1]);
                DeletionStep::List(self.window)
            }
            (None, None) => DeletionStep::Delete(self.clause),
        };
    }

    /// Reports the version that was pinned, or `None` if it no longer exists or the outcome is unknown.
    pub fn on_pinned<P, R: Rules>(&mut self, pinned: Option<&Version<P>>) {
        let is_pinned = pinned.is_some_and(|version| version.stamp == self.older);
        self.step = if is_pinned || R::has_flaw(Flaw::MissingVersionTakesPin) {
            DeletionStep::Delete(self.clause)
        } else {
            DeletionStep::List(self.window)
        };
    }
}
