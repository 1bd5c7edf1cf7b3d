//! The checker for histories of versioned keys (claims V1 to V5 of [`trellis_spec::version`]).
//!
//! Each response bounds the times at which a version was created and deleted, and the checker reports bounds that
//! contradict each other. These are necessary conditions for linearizability, so a valid history is never rejected.
//!
//! A history must end with a listing of each key, and each body must be uploaded only once.
//!
//! The checker allows for the greatest clock error of the run when it evaluates retention periods and lifecycle rules.

// Most rules concern a few kinds of requests and responses, and do not constrain the others.
#![allow(clippy::wildcard_enum_match_arm)]

mod allowances;
mod creators;
mod evidence;
mod lifetime;
mod register;
mod rules;
#[cfg(test)]
mod tests;

use std::fmt::{self, Debug, Formatter};

use trellis_s3api::object::lock::{Bypass, Lock, LockChange};
use trellis_s3api::settings::versioning::Versioning;

use super::Condition;
use crate::allowances::Allowance;

/// The operations on one key.
#[derive(Clone, Debug, Default)]
pub struct KeyHistory {
    /// The operations, in any order.
    pub operations: Vec<Operation>,
    /// If a lifecycle rule expires the key's noncurrent versions and its last delete marker, the nanoseconds for which
    /// a version must have been noncurrent.
    pub noncurrent_expiry: Option<u64>,
    /// The Unix time at which the history starts, in milliseconds.
    pub start_ms: u64,
    /// The maximum error of a node's clock, in nanoseconds.
    pub clock_error: u64,
    /// Whether a minority of the clocks can be arbitrarily wrong. A node with such a clock may then deny a request
    /// because of a retention period that has ended, but must not permit one early.
    pub has_wrong_clocks: bool,
}

/// One request and its result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operation {
    /// From the start of the request to the end of the response.
    pub span: Span,
    /// The request.
    pub action: Action,
    /// The response.
    pub outcome: Outcome,
}

/// An interval, in nanoseconds since the start of the history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    /// The start.
    pub start: u64,
    /// The end.
    pub end: u64,
}

/// A version ID.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Id {
    /// The null version.
    Null,
    /// Any other version. A newer version has a greater number.
    Stamped(u128),
}

/// What a version stores.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Content {
    /// A delete marker.
    Marker,
    /// An object with this ETag.
    Object(String),
}

/// The properties of a version that can change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Attributes {
    /// The encoded tags.
    pub tags: Option<String>,
    /// The retention and the legal hold.
    pub lock: Lock,
}

/// The origin of a new version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// A PUT or a multipart upload of the body with this ETag.
    Upload(String, Attributes),
    /// A DELETE without a version ID.
    Marker,
    /// A restore of this version.
    Restore(Id),
}

/// A request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Adds a version. The bucket's state is `None` if it may have changed during the request.
    Write(Source, Condition, Option<Versioning>),
    /// Reads a version, by default the current one.
    Get(Option<Id>),
    /// Lists objects in a range that contains the key.
    ListObjects,
    /// Lists the key's versions.
    ListVersions(Window),
    /// Deletes a version permanently.
    Delete(Id, Bypass),
    /// Replaces the tags of a version.
    SetTags(Id, String),
    /// Changes the lock of a version.
    ChangeLock(Id, LockChange),
}

/// The part of a key's versions that one page covers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Window {
    /// The page has only versions with a number below this one, if it starts within the key's versions.
    pub below: Option<u128>,
    /// The page ends with the version that has this number, if it ends within the key's versions.
    pub down_to: Option<u128>,
}

/// A response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The write created this version. A bucket without versioning writes the null version.
    Written(Id, Content),
    /// The request found this version. A delete marker has no attributes.
    Found(Id, Content, Option<Attributes>),
    /// The ETag with which the key was listed.
    Current(Option<String>),
    /// The listed versions, each with its `IsLatest` flag.
    Versions(Vec<(Id, Content, bool)>),
    /// The request succeeded without creating a version.
    Done,
    /// The key or the version does not exist.
    Missing,
    /// The precondition failed.
    Refused,
    /// Object Lock forbids the request.
    Locked,
    /// The request had no effect, and never will.
    Failed,
    /// The request may have taken effect, or may do so later.
    Unknown(String),
}

/// The kinds of violations.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rule {
    /// No write can have created the version with this content.
    UnwrittenVersion,
    /// A write created more than one version, or its null version returned after it had been replaced.
    RepeatedWrite,
    /// A version is missing, although nothing can have deleted it.
    LostVersion,
    /// A version was returned after it had been deleted.
    DeletedVersionReturned,
    /// An acknowledged version is older than one that existed before its write started.
    OutOfOrder,
    /// A read or a condition used a version that was not current.
    WrongCurrentVersion,
    /// The null version has a content that had been replaced or was never written.
    WrongNullVersion,
    /// The tags or the lock of a version had been replaced or were never written.
    WrongAttributes,
    /// A lock did not prevent a deletion or a change.
    LockIgnored,
    /// A request was denied although no lock applied.
    DeniedWithoutLock,
    /// A write ignored the bucket's versioning state.
    WrongVersioningState,
    /// A page is not sorted, exceeds its window or flags the wrong version as the latest.
    MalformedPage,
}

/// A violation, with the operations that show it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The kind.
    pub rule: Rule,
    /// The version concerned, if there is one.
    pub version: Option<Id>,
    /// The index of the operation whose response is impossible.
    pub operation: usize,
}

/// Returns the violations in the history of one key.
pub fn check(history: &KeyHistory) -> Vec<Violation> {
    rules::violations(&evidence::Evidence::of(history))
}

/// The allowances that a valid history has used.
pub fn allowances(history: &KeyHistory) -> impl Iterator<Item = Allowance> + use<> {
    allowances::used(&evidence::Evidence::of(history)).into_iter()
}

impl Span {
    /// The same start, without an end.
    fn open_ended(self) -> Span {
        Span { end: u64::MAX, ..self }
    }
}

impl Window {
    fn contains(self, stamp: u128) -> bool {
        self.below.is_none_or(|below| stamp < below) && self.down_to.is_none_or(|last| stamp >= last)
    }
}

impl Content {
    fn etag(&self) -> Option<&str> {
        match self {
            Content::Marker => None,
            Content::Object(etag) => Some(etag),
        }
    }
}

impl Operation {
    /// The version that the request addresses by its ID.
    pub fn target(&self) -> Option<Id> {
        match self.action {
            Action::Get(id) => id,
            Action::Write(Source::Restore(id), ..)
            | Action::Delete(id, _)
            | Action::SetTags(id, _)
            | Action::ChangeLock(id, _) => Some(id),
            Action::Write(..) | Action::ListObjects | Action::ListVersions(_) => None,
        }
    }

    /// The versions that existed at some time during the operation, according to its response.
    pub fn sightings(&self) -> Vec<(Id, Option<&Content>)> {
        let target = self.target().into_iter();
        match (&self.action, &self.outcome) {
            (_, Outcome::Written(id, content)) => target.chain([*id]).map(|id| (id, Some(content))).collect(),
            (_, Outcome::Found(id, content, _)) => vec![(*id, Some(content))],
            (_, Outcome::Versions(listed)) => listed.iter().map(|(id, content, _)| (*id, Some(content))).collect(),
            (Action::SetTags(..) | Action::ChangeLock(..), Outcome::Done) | (_, Outcome::Locked) => {
                target.map(|id| (id, None)).collect()
            }
            _ => Vec::new(),
        }
    }

    fn is_unknown(&self) -> bool {
        matches!(self.outcome, Outcome::Unknown(_))
    }

    /// The time in which the request can have taken effect.
    fn effect(&self) -> Span {
        if self.is_unknown() { self.span.open_ended() } else { self.span }
    }
}

impl Debug for Id {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Id::Null => f.write_str("null"),
            Id::Stamped(stamp) => write!(f, "{}.{:04x}", stamp >> 64, stamp & 0xffff),
        }
    }
}
