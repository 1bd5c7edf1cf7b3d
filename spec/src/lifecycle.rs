//! Lifecycle rules on one key of a versioned bucket (model-checked as claim `lifecycle`).
//!
//! The bucket's rules are a [`Policy`], which maps a version and its [`Position`] to an action. This module determines
//! the positions from linearizable listings ([`History`]), and the conditions under which each action is applied
//! ([`KeyScan`]). Workers on several nodes can scan one key concurrently, while clients change it.
//!
//! - Every action is conditional on the object that was evaluated, so it applies neither twice nor to a newer object.
//! - A noncurrent version is changed only while a newer one exists. The newer version is in another row, so the scan
//!   [pins](crate::version::pin) it: it sets a flag with which a deletion of that version makes the change fail.
//!
//! The age and the number of newer versions are those that the listing showed.

use alloc::vec::Vec;

use crate::flaw::{Flaw, Rules};
use crate::row::{Object, ObjectChange};
use crate::version::pin::Clause;
use crate::version::{Listed, Version, VersionId, Window};

/// The position of a version in the history of its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Position {
    /// The newest version.
    Current {
        /// Whether the key is known to have no other version or delete marker.
        is_only_version: bool,
    },
    /// Any older version.
    Noncurrent {
        /// When the next newer version was written, in milliseconds since the Unix epoch.
        since_ms: u64,
        /// The number of newer noncurrent versions. Delete markers never displace content, so they count only for other
        /// delete markers, which would otherwise accumulate forever.
        newer_noncurrent: usize,
    },
}

/// The lifecycle rules of a bucket, for one key at one moment.
pub trait Policy {
    /// What a rule does with a version.
    type Action;

    /// The action that is due for a version.
    fn action(&self, version: &Version<Object>, position: Position) -> Option<Self::Action>;
}

/// When a version was written, in milliseconds since the Unix epoch.
pub fn created_ms(version: &Version<Object>) -> u64 {
    (version.body.object()).map_or(version.stamp.time / 1000, |object| object.modified_ms)
}

/// Determines the position of each version of a key. The versions are visited newest first, and can span several pages.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct History {
    /// The first version that was visited.
    current: Option<Version<Object>>,
    /// When the last visited version was written.
    last_created_ms: u64,
    /// The number of noncurrent versions that were visited, without delete markers.
    objects: usize,
    /// The number of noncurrent delete markers that were visited.
    markers: usize,
}

impl History {
    /// Returns the position of the next version.
    pub fn visit<R: Rules>(&mut self, version: &Version<Object>) -> Position {
        let successor_ms = core::mem::replace(&mut self.last_created_ms, created_ms(version));
        if self.current.is_none() {
            self.current = Some(version.clone());
            return Position::Current { is_only_version: false };
        }
        let is_marker = version.body.object().is_none();
        let newer_noncurrent = if is_marker || R::has_flaw(Flaw::MarkersDisplaceVersions) {
            self.objects + self.markers
        } else {
            self.objects
        };
        *(if is_marker { &mut self.markers } else { &mut self.objects }) += 1;
        let since_ms = if R::has_flaw(Flaw::NoncurrentAgeFromCreation) { self.last_created_ms } else { successor_ms };
        Position::Noncurrent { since_ms, newer_noncurrent }
    }

    /// After all versions have been visited: the delete marker that is the key's only version, with the action that is
    /// due for it.
    pub fn expired_marker<P: Policy, R: Rules>(&self, policy: &P) -> Option<(&Version<Object>, P::Action)> {
        let is_only_version = self.objects + self.markers == 0 || R::has_flaw(Flaw::MarkerRemovedAboveVersions);
        let is_expired = |current: &&Version<Object>| is_only_version && current.body.object().is_none();
        let marker = self.current.as_ref().filter(is_expired)?;
        Some((marker, policy.action(marker, Position::Current { is_only_version })?))
    }
}

/// An action, and the conditions under which it is applied.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Change<A> {
    /// The version that was evaluated.
    pub version: Version<Object>,
    /// The action.
    pub action: A,
    /// The condition of the command. For a new delete marker, it concerns the current version.
    pub condition: ObjectChange,
    /// The additional condition on the version's revision, for a command that deletes or amends the version.
    pub clause: Clause,
}

/// The next command of a [`KeyScan`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step<A> {
    /// List this window, and call [`KeyScan::on_listed`].
    List(Window),
    /// Pin this version, and call [`KeyScan::on_current`].
    Pin(VersionId),
    /// Read this version, and call [`KeyScan::on_current`].
    Read(VersionId),
    /// Apply this change, and call [`KeyScan::on_applied`] whether or not its conditions held.
    Apply(Change<A>),
    /// The scan has finished.
    Done,
}

/// What is known about the current version since the last listing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum CurrentState {
    Listed,
    /// It was pinned or read for the next change.
    Verified,
    /// It was pinned for an earlier change.
    Pinned,
}

/// One pass over the versions of a key.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct KeyScan<A> {
    history: History,
    /// The next window, unless the last one has been listed.
    window: Option<Window>,
    /// The actions that remain from the last window, newest version first. They are applied oldest first, because the
    /// age of a noncurrent version depends on its successor.
    due: Vec<(Version<Object>, A)>,
    current_state: CurrentState,
}

impl<A: Clone> KeyScan<A> {
    /// Starts a scan that lists `limit` rows at a time.
    pub fn new(limit: u32) -> Self {
        KeyScan {
            history: History::default(),
            window: Some(Window::newest(limit)),
            due: Vec::new(),
            current_state: CurrentState::Listed,
        }
    }

    /// The next command.
    pub fn step<R: Rules>(&self) -> Step<A> {
        let Some((version, action)) = self.due.last() else {
            return self.window.map_or(Step::Done, Step::List);
        };
        let newer = (self.history.current.as_ref()).filter(|current| current.stamp != version.stamp);
        // No action on a current object depends on its revision, which this scan's own pin may have changed.
        let is_current_object = newer.is_none() && version.body.object().is_some();
        match (newer, self.current_state) {
            (Some(current), CurrentState::Listed) if !R::has_flaw(Flaw::ExpiryWithoutPin) => Step::Pin(current.id),
            // Check that the current version still exists. Its deletion changes the positions of all others, and ends
            // the scan.
            (Some(current), CurrentState::Listed | CurrentState::Pinned) => Step::Read(current.id),
            (None, _) | (_, CurrentState::Verified) => Step::Apply(Change {
                version: version.clone(),
                action: action.clone(),
                condition: ObjectChange {
                    expected: (!R::has_flaw(Flaw::ExpiryIgnoresObject)).then(|| version.body.object().cloned()),
                    ..ObjectChange::default()
                },
                clause: if is_current_object || R::has_flaw(Flaw::ExpiryIgnoresRevision) {
                    Clause::None
                } else {
                    Clause::if_unchanged(version)
                },
            }),
        }
    }

    /// Reports the versions in the window, and evaluates them.
    pub fn on_listed<P: Policy<Action = A>, R: Rules>(&mut self, listed: &Listed<Object>, policy: &P) {
        let Some(window) = self.window.take() else { return };
        let is_noncurrent = |first: &Version<Object>| listed.current != Some(first.stamp);
        if self.history.current.is_none() && listed.versions.first().is_some_and(is_noncurrent) {
            // The first window held only tombstones, and a newer version has been added since. The positions would be
            // wrong, so the scan ends.
            return;
        }
        for version in &listed.versions {
            let action = policy.action(version, self.history.visit::<R>(version));
            self.due.extend(action.map(|action| (version.clone(), action)));
        }
        self.window = listed.bound.map(|bound| Window::at_or_below(bound, window.limit));
        if self.window.is_none()
            && let Some((marker, action)) = self.history.expired_marker::<P, R>(policy)
        {
            self.due.insert(0, (marker.clone(), action));
        }
        if !R::has_flaw(Flaw::PinPrecedesListing) {
            self.current_state = CurrentState::Listed;
        }
    }

    /// Reports the version that was pinned or read, or `None` if it no longer exists or the outcome is unknown. A newer
    /// null version can take the place of the one that was listed.
    pub fn on_current(&mut self, found: Option<&Version<Object>>) {
        let versions = found.zip(self.history.current.as_ref());
        if versions.is_some_and(|(found, listed)| found.stamp >= listed.stamp) {
            self.current_state = CurrentState::Verified;
        } else {
            (self.window, self.due) = (None, Vec::new());
        }
    }

    /// Reports that the change has been attempted.
    pub fn on_applied(&mut self) {
        self.due.pop();
        if self.current_state == CurrentState::Verified {
            self.current_state = CurrentState::Pinned;
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;
    use crate::flaw::Sound;
    use crate::stamp::Stamp;
    use crate::version::Body;

    /// A rule that applies to the versions in this position.
    struct Rule(Position);

    impl Policy for Rule {
        type Action = ();

        fn action(&self, _: &Version<Object>, position: Position) -> Option<()> {
            (position == self.0).then_some(())
        }
    }

    fn object() -> Version<Object> {
        let stamp = Stamp::new(5, 1);
        Version { id: VersionId::Stamped(stamp), stamp, ..Version::legacy(Object::test()) }
    }

    /// The clause of the change that follows a listing of one version, if there is a change.
    fn clause_after(version: &Version<Object>, current: Stamp, is_only_version: bool) -> Option<Clause> {
        let listed = Listed { versions: vec![version.clone()], current: Some(current), bound: None };
        let mut scan = KeyScan::new(8);
        scan.on_listed::<_, Sound>(&listed, &Rule(Position::Current { is_only_version }));
        let Step::Apply(change) = scan.step::<Sound>() else {
            return None;
        };
        Some(change.clause)
    }

    #[test]
    fn action_on_the_current_object_ignores_its_revision() {
        assert_eq!(clause_after(&object(), object().stamp, false), Some(Clause::None));
    }

    #[test]
    fn first_listed_version_is_not_evaluated_if_another_is_current() {
        assert_eq!(clause_after(&object(), Stamp::new(6, 1), false), None);
    }

    #[test]
    fn only_a_delete_marker_expires_as_the_only_version_of_its_key() {
        let body = Body::DeleteMarker;
        let marker = Version { body, ..object() };
        assert_eq!(clause_after(&marker, marker.stamp, true), Some(Clause::if_unchanged(&marker)));
        assert_eq!(clause_after(&object(), object().stamp, true), None);
    }
}
