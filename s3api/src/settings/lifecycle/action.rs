//! Decides what the lifecycle rules do with one version of an object.

use super::{Expiration, Lifecycle, Rule, Subject, days_after};
use crate::object::Timestamp;
use crate::tags::Tags;

/// The storage classes that a transition can target, from the warmest to the coldest.
pub(super) const TRANSITION_CLASSES: [&str; 6] =
    ["STANDARD_IA", "INTELLIGENT_TIERING", "ONEZONE_IA", "GLACIER_IR", "GLACIER", "DEEP_ARCHIVE"];

/// A version or a delete marker. An object in a bucket without versioning is the only, current version of its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct VersionSubject<'s> {
    /// The key.
    pub key: &'s str,
    /// When the version was written.
    pub modified: Timestamp,
    /// The size in bytes, the tags and the storage class (`None` for `STANDARD`); `None` for a delete marker.
    pub object: Option<(u64, &'s Tags, Option<&'s str>)>,
    /// The position of the version in the history of its key.
    pub position: Position,
}

/// The position of a version in the history of its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Position {
    /// The newest version.
    Current {
        /// Whether the key has no other version or delete marker.
        is_only_version: bool,
    },
    /// Any older version.
    Noncurrent {
        /// When the next newer version was written.
        since: Timestamp,
        /// The number of newer noncurrent versions, which excludes the current one. Delete markers are counted only if
        /// the subject is a delete marker too.
        newer_noncurrent: usize,
    },
}

/// What a rule does with a version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Delete the current object without a version ID, which creates a delete marker in a versioned bucket.
    Expire,
    /// Permanently delete a noncurrent version or an expired delete marker.
    DeleteVersion,
    /// Change the reported storage class to this colder one.
    Transition(&'static str),
}

/// The actions of a rule that [`Rule`] has no fields for.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct VersionActions {
    pub(super) removes_expired_markers: bool,
    pub(super) noncurrent_expiration: Option<NoncurrentAge>,
    pub(super) transitions: Vec<(Expiration, &'static str)>,
    pub(super) noncurrent_transitions: Vec<(NoncurrentAge, &'static str)>,
}

/// When an action applies to a noncurrent version. Both limits must be reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct NoncurrentAge {
    /// The days since the version was replaced; `None` if only the number of versions matters.
    pub(super) days: Option<u32>,
    /// The number of newest noncurrent versions that are exempt.
    pub(super) retained: usize,
}

impl Lifecycle {
    /// The action that is due for a version, and its rule. Deletion takes precedence over transitions, and the coldest
    /// transition over the others. Object Lock is not considered. `day_ms` is [`DAY_MS`](super::DAY_MS) except in
    /// tests.
    pub fn action(&self, subject: VersionSubject<'_>, now: Timestamp, day_ms: u64) -> Option<(Action, &Rule)> {
        let no_tags = Tags::default();
        let (size, tags, class) = subject.object.unwrap_or((0, &no_tags, None));
        let filtered = Subject::Object { key: subject.key, size, modified: subject.modified, tags };
        let deadlines = DeadlineCheck { subject, now, day_ms };
        let mut transition = None;
        let mut coldest = class.and_then(coldness);
        for (rule, actions) in self.enabled().filter(|(rule, _)| rule.filter.matches(filtered)) {
            if let Some(deletion) = deadlines.deletion(rule, actions) {
                return Some((deletion, rule));
            }
            let has_size_filter = rule.filter.larger_than.is_some() || rule.filter.smaller_than.is_some();
            for target in deadlines.transitions(actions) {
                if coldness(target) > coldest && (has_size_filter || self.minimum_size.admits(size, target)) {
                    coldest = coldness(target);
                    transition = Some((Action::Transition(target), rule));
                }
            }
        }
        transition
    }

    /// Whether an enabled rule filters by tags. If not, [`action`](Self::action) can be given empty tags.
    pub fn needs_tags(&self) -> bool {
        self.enabled().any(|(rule, _)| !rule.filter.tags.is_empty())
    }

    /// The key prefixes of the enabled rules that can act on an object or a version. Other keys need not be scanned.
    pub fn prefixes(&self) -> impl Iterator<Item = &str> {
        self.enabled()
            .filter(|(rule, actions)| rule.expiration.is_some() || **actions != VersionActions::default())
            .map(|(rule, _)| rule.filter.prefix.as_str())
    }

    fn enabled(&self) -> impl Iterator<Item = (&Rule, &VersionActions)> {
        self.rules.iter().zip(&self.actions).filter(|(rule, _)| rule.enabled)
    }
}

/// Orders storage classes. Classes that no transition can target are `None`, which is the warmest.
pub(super) fn coldness(class: &str) -> Option<usize> {
    TRANSITION_CLASSES.iter().position(|candidate| *candidate == class)
}

/// Evaluates the time limits of rules for one version at one moment.
struct DeadlineCheck<'s> {
    subject: VersionSubject<'s>,
    now: Timestamp,
    day_ms: u64,
}

impl DeadlineCheck<'_> {
    fn deletion(&self, rule: &Rule, actions: &VersionActions) -> Option<Action> {
        let has_expired = rule.expiration.is_some_and(|limit| self.has_reached(limit));
        match (self.subject.position, self.subject.object) {
            (Position::Current { .. }, Some(_)) => has_expired.then_some(Action::Expire),
            (Position::Current { is_only_version }, None) => {
                let is_old = has_expired && matches!(rule.expiration, Some(Expiration::Days(_)));
                (is_only_version && (actions.removes_expired_markers || is_old)).then_some(Action::DeleteVersion)
            }
            (Position::Noncurrent { .. }, _) => {
                let age = actions.noncurrent_expiration?;
                self.has_reached_noncurrent(age).then_some(Action::DeleteVersion)
            }
        }
    }

    fn transitions(&self, actions: &VersionActions) -> impl Iterator<Item = &'static str> {
        let is_current = matches!(self.subject.position, Position::Current { .. });
        let current = actions.transitions.iter();
        let current =
            current.filter_map(move |(limit, class)| (is_current && self.has_reached(*limit)).then_some(*class));
        let noncurrent = actions.noncurrent_transitions.iter();
        let noncurrent = noncurrent.filter_map(|(age, class)| self.has_reached_noncurrent(*age).then_some(*class));
        current.chain(noncurrent).filter(|_| self.subject.object.is_some())
    }

    fn has_reached(&self, limit: Expiration) -> bool {
        match limit {
            Expiration::Days(days) => days_after(self.subject.modified, days, self.day_ms) <= self.now,
            Expiration::From(date) => date <= self.now,
        }
    }

    fn has_reached_noncurrent(&self, age: NoncurrentAge) -> bool {
        match self.subject.position {
            Position::Current { .. } => false,
            Position::Noncurrent { since, newer_noncurrent } => {
                let is_old = |days| days_after(since, days, self.day_ms) <= self.now;
                newer_noncurrent >= age.retained && age.days.is_none_or(is_old)
            }
        }
    }
}
