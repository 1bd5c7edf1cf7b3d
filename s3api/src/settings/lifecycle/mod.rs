//! The lifecycle rules of a bucket, and what they mean for one version or upload at one moment.
//!
//! Nothing here deletes. A worker calls [`Lifecycle::action`] for each version and [`Lifecycle::due`] for each upload,
//! and must ensure that it acts on the version that it evaluated, not on one that was written since.

mod action;
mod dialects;
mod document;
mod minimum_size;
mod version_actions;

pub use action::{Action, Position, VersionSubject};
pub(crate) use document::accept;
pub(crate) use minimum_size::MinimumSize;

use crate::object::Timestamp;
use crate::tags::{Tag, Tags};

/// The maximum number of rules per bucket.
pub const RULES_MAX: usize = 1000;
/// The length of a day in milliseconds. Tests use shorter days.
pub const DAY_MS: u64 = 24 * 60 * 60 * 1000;

/// The rules of a bucket.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Lifecycle {
    rules: Vec<Rule>,
    /// The transitions and the actions on versions, with one entry for each rule.
    actions: Vec<action::VersionActions>,
    minimum_size: MinimumSize,
}

/// One lifecycle rule: which objects and uploads expire, and when.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rule {
    /// The ID, which is unique within the bucket.
    pub id: String,
    /// Whether the rule is enabled.
    pub enabled: bool,
    /// The objects and uploads that the rule applies to.
    pub filter: Filter,
    /// When objects expire, if at all.
    pub expiration: Option<Expiration>,
    /// The number of days after which incomplete multipart uploads are aborted, if at all.
    pub upload_days: Option<u32>,
}

/// The filter of a rule. All its conditions must hold.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Filter {
    /// The required key prefix.
    pub prefix: String,
    /// The required tags.
    pub tags: Vec<Tag>,
    /// The exclusive lower bound of the object size, in bytes.
    pub larger_than: Option<u64>,
    /// The exclusive upper bound of the object size, in bytes.
    pub smaller_than: Option<u64>,
}

/// When objects expire.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Expiration {
    /// This many days after they were written.
    Days(u32),
    /// From this midnight on, including objects that are written later.
    From(Timestamp),
}

/// An object or upload that rules are evaluated on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Subject<'s> {
    /// An object.
    Object {
        /// The object key.
        key: &'s str,
        /// The size in bytes.
        size: u64,
        /// When the object was written.
        modified: Timestamp,
        /// The object's tags.
        tags: &'s Tags,
    },
    /// An incomplete multipart upload.
    Upload {
        /// The object key of the upload.
        key: &'s str,
        /// When the upload was initiated.
        initiated: Timestamp,
    },
}

impl Lifecycle {
    /// Parses the stored document of [`Setting::Lifecycle`](super::Setting::Lifecycle). Returns `None` if this release
    /// does not understand all of it, in which case none of its rules may delete anything.
    pub fn parse(text: &str) -> Option<Lifecycle> {
        let (document, minimum_size) = MinimumSize::split(text);
        let (_, lifecycle) = document::parse(document.as_bytes(), document::Source::Stored).ok()?;
        Some(Lifecycle { minimum_size, ..lifecycle })
    }

    /// The rule under which `subject` has expired at the time `now`, if any. `day_ms` is [`DAY_MS`] except in tests.
    pub fn due(&self, subject: Subject<'_>, now: Timestamp, day_ms: u64) -> Option<&Rule> {
        let (expires_at, rule) = self.expiration_time(subject, day_ms)?;
        (expires_at <= now).then_some(rule)
    }

    /// The earliest time at which `subject` expires, and the rule that causes it.
    pub fn expiration_time(&self, subject: Subject<'_>, day_ms: u64) -> Option<(Timestamp, &Rule)> {
        let expirations = self.rules.iter().filter_map(|rule| Some((rule.expiration_time(subject, day_ms)?, rule)));
        expirations.min_by_key(|(expires_at, _)| *expires_at)
    }

    /// Whether a rule sets the time at which the uploads of `key` are aborted.
    pub fn aborts_uploads_of(&self, key: &str) -> bool {
        let initiated = Timestamp::from_ms(0);
        self.expiration_time(Subject::Upload { key, initiated }, DAY_MS).is_some()
    }

    /// The rules, in document order.
    pub fn rules(&self) -> &[Rule] {
        &self.rules
    }
}

impl Rule {
    fn expiration_time(&self, subject: Subject<'_>, day_ms: u64) -> Option<Timestamp> {
        if !self.enabled || !self.filter.matches(subject) {
            return None;
        }
        match (subject, self.expiration) {
            (Subject::Upload { initiated, .. }, _) => Some(days_after(initiated, self.upload_days?, day_ms)),
            (Subject::Object { modified, .. }, Some(Expiration::Days(days))) => {
                Some(days_after(modified, days, day_ms))
            }
            (Subject::Object { .. }, Some(Expiration::From(date))) => Some(date),
            (Subject::Object { .. }, None) => None,
        }
    }
}

impl Filter {
    /// Whether the filter selects the subject. Uploads have no tags or size yet, so a filter on either matches only
    /// objects.
    fn matches(&self, subject: Subject<'_>) -> bool {
        match subject {
            Subject::Object { key, size, tags, .. } => {
                key.starts_with(&self.prefix)
                    && self.tags.iter().all(|tag| tags.get(&tag.key) == Some(&tag.value))
                    && self.larger_than.is_none_or(|limit| size > limit)
                    && self.smaller_than.is_none_or(|limit| size < limit)
            }
            Subject::Upload { key, .. } => {
                let has_only_prefix = self.tags.is_empty() && self.larger_than.is_none() && self.smaller_than.is_none();
                has_only_prefix && key.starts_with(&self.prefix)
            }
        }
    }
}

/// The midnight (UTC) that follows the moment `days` days after `start`.
fn days_after(start: Timestamp, days: u32, day_ms: u64) -> Timestamp {
    let day_ms = day_ms.max(1);
    let whole_days = start.ms() / day_ms;
    Timestamp::from_ms((whole_days + u64::from(days) + 1).saturating_mul(day_ms))
}

#[cfg(test)]
mod tests;
