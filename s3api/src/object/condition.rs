//! Preconditions (`If-Match` and related headers), as pure functions.
//!
//! A store evaluates a [`WriteCondition`] in the same atomic step as the write. The S3 server evaluates a
//! [`ReadCondition`] on the object that it is about to send.

use serde::{Deserialize, Serialize};

use super::{Etag, ObjectInfo, Timestamp};
use crate::error::StoreError;

/// The value of `If-Match` or `If-None-Match`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum EtagSet {
    /// `*`, which matches any object.
    Any,
    /// A list of ETags.
    Of(Vec<Etag>),
}

/// The preconditions of a write on the current object.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct WriteCondition {
    /// The current object must exist and have one of these ETags.
    pub if_match: Option<EtagSet>,
    /// The current object, if any, must have none of these ETags.
    pub if_none_match: Option<EtagSet>,
}

/// Why a write condition does not hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ConditionError {
    /// `If-Match` was given, but the key has no object.
    #[error("there is no object to match")]
    Missing,
    /// The current object does not match `If-Match`, or matches `If-None-Match`.
    #[error("the current object does not meet the condition")]
    Mismatch,
}

/// The preconditions of a read.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ReadCondition {
    /// `If-Match`.
    pub if_match: Option<EtagSet>,
    /// `If-None-Match`.
    pub if_none_match: Option<EtagSet>,
    /// `If-Modified-Since`.
    pub if_modified_since: Option<Timestamp>,
    /// `If-Unmodified-Since`.
    pub if_unmodified_since: Option<Timestamp>,
}

/// The outcome of evaluating a [`ReadCondition`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadVerdict {
    /// Send the object.
    Send,
    /// Respond with 304: the client's copy is current.
    NotModified,
    /// Respond with 412.
    Failed,
}

impl WriteCondition {
    /// Creates a condition that always holds.
    pub fn none() -> WriteCondition {
        WriteCondition::default()
    }

    /// Creates a condition that holds only if the key has no object.
    pub fn create() -> WriteCondition {
        WriteCondition { if_match: None, if_none_match: Some(EtagSet::Any) }
    }

    /// Creates a condition that holds only if the current object has this ETag.
    pub fn replace(etag: Etag) -> WriteCondition {
        WriteCondition { if_match: Some(EtagSet::Of(vec![etag])), if_none_match: None }
    }

    /// Whether the write is unconditional.
    pub fn is_none(&self) -> bool {
        self.if_match.is_none() && self.if_none_match.is_none()
    }

    /// Evaluates the condition on the ETag of the key's current object. Deletes follow the same rule as writes: a
    /// missing object fails `If-Match`, so a client that deletes by ETag learns whether its own request removed the
    /// object.
    pub fn holds(&self, current: Option<&Etag>) -> Result<(), ConditionError> {
        match (&self.if_match, current) {
            (Some(_), None) => return Err(ConditionError::Missing),
            (Some(required), Some(etag)) if !required.contains(etag) => return Err(ConditionError::Mismatch),
            (Some(_) | None, _) => {}
        }
        match (&self.if_none_match, current) {
            (Some(excluded), Some(etag)) if excluded.contains(etag) => Err(ConditionError::Mismatch),
            (Some(_) | None, _) => Ok(()),
        }
    }
}

impl ReadCondition {
    /// The name of the header that has caused this verdict, unless that is [`ReadVerdict::Send`].
    pub(crate) fn deciding_header(&self, verdict: ReadVerdict) -> &'static str {
        match verdict {
            ReadVerdict::Failed if self.if_match.is_some() => "If-Match",
            ReadVerdict::Failed => "If-Unmodified-Since",
            ReadVerdict::NotModified | ReadVerdict::Send if self.if_none_match.is_some() => "If-None-Match",
            ReadVerdict::NotModified | ReadVerdict::Send => "If-Modified-Since",
        }
    }

    /// Evaluates the condition at the time `now`, in the order of RFC 9110, section 13.2.2.
    ///
    /// Like S3, it ignores an `If-Modified-Since` in the future. The exception is the object's own modification time,
    /// which can come from a node whose clock is ahead.
    pub fn evaluate(&self, now: Timestamp, object: &ObjectInfo) -> ReadVerdict {
        // HTTP dates have a resolution of one second, so a modification within the same second does not count as later.
        let modified = object.modified.seconds();
        let has_failed = match (&self.if_match, self.if_unmodified_since) {
            (Some(required), _) => !required.contains(&object.etag),
            (None, Some(limit)) => modified > limit.seconds(),
            (None, None) => false,
        };
        if has_failed {
            return ReadVerdict::Failed;
        }
        let is_unmodified = match (&self.if_none_match, self.if_modified_since) {
            (Some(excluded), _) => excluded.contains(&object.etag),
            (None, Some(limit)) => (modified..=now.seconds().max(modified)).contains(&limit.seconds()),
            (None, None) => false,
        };
        if is_unmodified { ReadVerdict::NotModified } else { ReadVerdict::Send }
    }
}

impl EtagSet {
    /// Whether `etag` is in the set.
    pub fn contains(&self, etag: &Etag) -> bool {
        match self {
            EtagSet::Any => true,
            EtagSet::Of(listed) => listed.contains(etag),
        }
    }
}

impl From<ConditionError> for StoreError {
    fn from(error: ConditionError) -> StoreError {
        match error {
            ConditionError::Missing => StoreError::NoSuchKey,
            ConditionError::Mismatch => StoreError::PreconditionFailed,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object::Metadata;

    fn etag(text: &str) -> Etag {
        Etag::parse(text)
    }

    #[test]
    fn write_conditions_are_evaluated_on_the_current_etag() {
        let a = etag("a");
        assert_eq!(WriteCondition::none().holds(None), Ok(()));
        assert_eq!(WriteCondition::create().holds(None), Ok(()));
        assert_eq!(WriteCondition::create().holds(Some(&a)), Err(ConditionError::Mismatch));
        assert_eq!(WriteCondition::replace(a.clone()).holds(Some(&a)), Ok(()));
        assert_eq!(WriteCondition::replace(a.clone()).holds(Some(&etag("b"))), Err(ConditionError::Mismatch));
        assert_eq!(WriteCondition::replace(a.clone()).holds(None), Err(ConditionError::Missing));
        let any_object = WriteCondition { if_match: Some(EtagSet::Any), if_none_match: None };
        assert_eq!(any_object.holds(None), Err(ConditionError::Missing));
        assert_eq!(any_object.holds(Some(&a)), Ok(()));
    }

    #[test]
    fn read_conditions_follow_the_precedence_of_rfc_9110() {
        let object = ObjectInfo {
            size: 0,
            etag: etag("a"),
            modified: Timestamp::from_ms(10_500),
            metadata: Metadata::default(),
            checksum: None,
            parts: Vec::new(),
        };
        let set = |tag| Some(EtagSet::Of(vec![etag(tag)]));
        let at = |seconds: u64| Some(Timestamp::from_ms(seconds * 1000));
        let none = ReadCondition::default();
        let cases = [
            (none.clone(), ReadVerdict::Send),
            (ReadCondition { if_match: set("b"), ..none.clone() }, ReadVerdict::Failed),
            (ReadCondition { if_unmodified_since: at(9), ..none.clone() }, ReadVerdict::Failed),
            (ReadCondition { if_unmodified_since: at(10), ..none.clone() }, ReadVerdict::Send),
            // `If-Match` takes precedence over `If-Unmodified-Since`.
            (ReadCondition { if_match: set("a"), if_unmodified_since: at(1), ..none.clone() }, ReadVerdict::Send),
            (ReadCondition { if_none_match: set("a"), ..none.clone() }, ReadVerdict::NotModified),
            (ReadCondition { if_none_match: Some(EtagSet::Any), ..none.clone() }, ReadVerdict::NotModified),
            (ReadCondition { if_modified_since: at(10), ..none.clone() }, ReadVerdict::NotModified),
            (ReadCondition { if_modified_since: at(9), ..none.clone() }, ReadVerdict::Send),
            // `If-None-Match` takes precedence over `If-Modified-Since`.
            (ReadCondition { if_none_match: set("b"), if_modified_since: at(20), ..none.clone() }, ReadVerdict::Send),
            (ReadCondition { if_match: set("b"), if_none_match: set("a"), ..none }, ReadVerdict::Failed),
        ];
        for (condition, verdict) in cases {
            assert_eq!(condition.evaluate(Timestamp::from_ms(u64::MAX), &object), verdict, "{condition:?}");
            let now = Timestamp::from_ms(20_000);
            assert_eq!(condition.evaluate(now, &object), verdict, "{condition:?}");
        }
        // A date in the future is ignored, unless it is the object's modification time.
        let since = |seconds| ReadCondition { if_modified_since: at(seconds), ..ReadCondition::default() };
        let verdict_at = |now: u64, seconds| since(seconds).evaluate(Timestamp::from_ms(now * 1000), &object);
        assert_eq!(verdict_at(20, 20), ReadVerdict::NotModified);
        assert_eq!(verdict_at(20, 21), ReadVerdict::Send);
        assert_eq!(verdict_at(5, 10), ReadVerdict::NotModified);
        assert_eq!(verdict_at(5, 11), ReadVerdict::Send);
    }
}
