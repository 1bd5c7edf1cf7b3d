//! The lifecycle rules of a bucket, and what they mean for one version or upload at one moment.
//!
//! Nothing here deletes. A worker calls [`Lifecycle::action`] for each version and [`Lifecycle::due`] for each upload, and
//! must ensure that it acts on the version that it evaluated, not on one that was written since.

mod action;
mod document;
mod minimum_size;
mod version_actions;

pub use action::{Action, Position, VersionSubject};
pub(crate) use document::accept;
pub(crate) use minimum_size::MinimumSize;

use crate::object::Timestamp;
use crate::tags::{Tag, Tags};

/// The most rules of a bucket.
pub const RULES_MAX: usize = 1000;
/// A day in milliseconds. Tests take shorter ones.
pub const DAY_MS: u64 = 24 * 60 * 60 * 1000;

/// The rules of a bucket.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Lifecycle {
    rules: Vec<Rule>,
    /// One entry for each rule.
    actions: Vec<action::VersionActions>,
    minimum_size: MinimumSize,
}

/// One rule. It says what shall end, and when.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rule {
    /// Its name, unlike that of any other rule of the bucket.
    pub id: String,
    /// Whether it is in force.
    pub enabled: bool,
    /// What it is about.
    pub filter: Filter,
    /// When objects end, if it lets them.
    pub expiration: Option<Expiration>,
    /// After how many days unfinished uploads end, if it lets them.
    pub upload_days: Option<u32>,
}

/// What a rule is about: what meets all of this.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Filter {
    /// How the key begins.
    pub prefix: String,
    /// Tags that the object has.
    pub tags: Vec<Tag>,
    /// The object has more bytes than this.
    pub larger_than: Option<u64>,
    /// The object has fewer bytes than this.
    pub smaller_than: Option<u64>,
}

/// When objects end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Expiration {
    /// So many days after they were written.
    Days(u32),
    /// From this midnight on, also those that are written later.
    From(Timestamp),
}

/// What a rule may be about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Subject<'s> {
    /// An object.
    Object {
        /// Its key.
        key: &'s str,
        /// Its length in bytes.
        size: u64,
        /// When it was written.
        modified: Timestamp,
        /// Its tags.
        tags: &'s Tags,
    },
    /// An unfinished upload.
    Upload {
        /// The key of the object that it will make.
        key: &'s str,
        /// When it began.
        initiated: Timestamp,
    },
}

impl Lifecycle {
    /// The rules in a document that [`Setting::Lifecycle`](super::Setting::Lifecycle) keeps. Nothing if this version
    /// does not understand all of it: then nothing may be deleted by it.
    pub fn parse(text: &str) -> Option<Lifecycle> {
        let (document, minimum_size) = MinimumSize::split(text);
        let (_, lifecycle) = document::parse(document.as_bytes(), document::Source::Stored).ok()?;
        Some(Lifecycle {
            minimum_size,
            ..lifecycle
        })
    }

    /// The rule by which `subject` has to end, if its time has come. `day_ms` is [`DAY_MS`], but for tests.
    pub fn due(&self, subject: Subject<'_>, now: Timestamp, day_ms: u64) -> Option<&Rule> {
        let (end, rule) = self.end(subject, day_ms)?;
        (end <= now).then_some(rule)
    }

    /// When `subject` ends, and by which rule: the first one to end it.
    pub fn end(&self, subject: Subject<'_>, day_ms: u64) -> Option<(Timestamp, &Rule)> {
        let ends = self
            .rules
            .iter()
            .filter_map(|rule| Some((rule.end(subject, day_ms)?, rule)));
        ends.min_by_key(|(end, _)| *end)
    }

    /// Its rules, in the order of the document.
    pub fn rules(&self) -> &[Rule] {
        &self.rules
    }
}

impl Rule {
    fn end(&self, subject: Subject<'_>, day_ms: u64) -> Option<Timestamp> {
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
    /// Uploads have neither tags nor a size yet; a rule that asks for them is about objects alone.
    fn matches(&self, subject: Subject<'_>) -> bool {
        match subject {
            Subject::Object { key, size, tags, .. } => {
                key.starts_with(&self.prefix)
                    && self.tags.iter().all(|tag| tags.get(&tag.key) == Some(&tag.value))
                    && self.larger_than.is_none_or(|limit| size > limit)
                    && self.smaller_than.is_none_or(|limit| size < limit)
            }
            Subject::Upload { key, .. } => {
                let by_key_alone = self.tags.is_empty() && self.larger_than.is_none() && self.smaller_than.is_none();
                by_key_alone && key.starts_with(&self.prefix)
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
