//! Histories of client requests and responses, and the checkers that validate them.
//!
//! A history is a list of [`Operation`]s, stored as JSON lines. The specification is:
//!
//! > Operations are linearizable per key. A write takes effect once between its call and its response. If its outcome
//! > is unknown, it takes effect at most once, at any time after its call.
//!
//! A listing page is a separate read of every key in its range, during the page's interval. It is not a snapshot of
//! several keys. Values are identified by their ETags. They may repeat, but the check is then slower and finds less.
//!
//! [`key`] splits a history into one list of steps per key, and [`linear`] decides each list exactly. [`brute`] is a
//! reference implementation for tests. [`anomaly`] names common violations, [`conflict`] finds the few operations that
//! contradict each other, and [`report`] formats the result.
//!
//! Keys of versioned buckets have a separate history and checker, in [`versions`]. So do K2V items, in [`items`].
//! [`reads`] reduces local reads and searches to this model.

pub mod anomaly;
pub mod brute;
pub mod conflict;
pub mod file;
pub mod items;
pub mod key;
pub mod linear;
pub mod reads;
pub mod report;
pub mod versions;

use serde::{Deserialize, Serialize};

/// One request of one client, and its result.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Operation {
    /// The client's number, which is used only in reports.
    pub client: u32,
    /// When the request started, in nanoseconds since the start of the run.
    pub call: u64,
    /// When the response was complete, or `None` if there was no response.
    #[serde(rename = "answer")]
    pub response_time: Option<u64>,
    /// The request.
    pub action: Action,
    /// The result, as far as the client knows it.
    pub outcome: Outcome,
}

/// A client's request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum Action {
    /// Read one object (GET or HEAD).
    Get {
        /// The object.
        key: String,
        /// The precondition.
        #[serde(default, skip_serializing_if = "Condition::is_always")]
        condition: Condition,
    },
    /// Write one object.
    Put {
        /// The object.
        key: String,
        /// The ETag of the body.
        value: String,
        /// The precondition.
        #[serde(default, skip_serializing_if = "Condition::is_always")]
        condition: Condition,
    },
    /// Delete one object.
    Delete {
        /// The object.
        key: String,
        /// The precondition.
        #[serde(default, skip_serializing_if = "Condition::is_always")]
        condition: Condition,
    },
    /// Request one page of a listing without a delimiter.
    List {
        /// Only keys that begin with this.
        #[serde(default)]
        prefix: String,
        /// Only keys after this one.
        #[serde(default)]
        after: String,
    },
}

/// The precondition of a request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum Condition {
    /// The request is unconditional.
    #[default]
    Always,
    /// `If-None-Match: *`
    Absent,
    /// `If-Match: *`
    Present,
    /// `If-Match` with an ETag.
    Is(String),
    /// `If-None-Match` with an ETag. If a read returns 304, record [`Outcome::Found`] instead.
    IsNot(String),
}

impl Condition {
    /// Whether the request is unconditional.
    pub fn is_always(&self) -> bool {
        *self == Condition::Always
    }

    /// Whether the condition holds for an object with this ETag or, with `None`, for a missing object.
    pub fn holds(&self, value: Option<&str>) -> bool {
        match self {
            Condition::Always => true,
            Condition::Absent => value.is_none(),
            Condition::Present => value.is_some(),
            Condition::Is(etag) => value == Some(etag),
            Condition::IsNot(etag) => value != Some(etag),
        }
    }
}

/// The result of a request, as far as its client knows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum Outcome {
    /// The write or deletion was acknowledged.
    Done,
    /// The read returned the object with this ETag, or a 304 confirmed it.
    Found {
        /// The ETag of the body that was received.
        value: String,
    },
    /// The read found no object.
    NotFound,
    /// The page of a listing.
    Page {
        /// Its entries, in the order of the response.
        entries: Vec<Entry>,
        /// The last key that the page covers, if more pages follow.
        until: Option<String>,
    },
    /// The condition did not hold (412, or 404 to `If-Match`).
    Refused,
    /// The request was rejected before it was executed, and will never take effect.
    Failed {
        /// The status or error, which is used only in reports.
        #[serde(rename = "why")]
        reason: String,
    },
    /// There was no response, or it leaves open whether the write has taken effect or still will.
    Unknown {
        /// The status or error, which is used only in reports.
        #[serde(rename = "why")]
        reason: String,
    },
}

/// One entry of a listing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Entry {
    /// The object.
    pub key: String,
    /// Its ETag.
    pub value: String,
}

/// The result of checking a history.
#[derive(Debug, Default)]
pub struct Verdict {
    /// The number of operations.
    pub operations: usize,
    /// The number of keys that they access.
    pub keys: usize,
    /// The violations, at most a few per key.
    pub findings: Vec<anomaly::Finding>,
    /// The keys for which the search of [`linear`] reached its limit.
    pub undecided: Vec<String>,
}

impl Verdict {
    /// Whether every key was decided, and no violation was found.
    pub fn is_good(&self) -> bool {
        self.findings.is_empty() && self.undecided.is_empty()
    }
}

/// Checks a history.
pub fn check(history: &[Operation]) -> Verdict {
    let keys = key::split(history);
    let mut verdict = Verdict { operations: history.len(), keys: keys.len(), ..Verdict::default() };
    verdict.findings = anomaly::pages(history);
    for (name, key) in &keys {
        match check_key(name, key, history) {
            KeyVerdict::Valid => {}
            KeyVerdict::Violated(findings) => verdict.findings.extend(findings),
            KeyVerdict::Undecided => verdict.undecided.push(name.clone()),
        }
    }
    verdict
}

enum KeyVerdict {
    Valid,
    Violated(Vec<anomaly::Finding>),
    Undecided,
}

/// Tries the named anomalies first, because they are easier to understand. If none matches, the exact checker decides.
fn check_key(name: &str, key: &key::KeyHistory, history: &[Operation]) -> KeyVerdict {
    let named = anomaly::of_key(name, key, history);
    if !named.is_empty() {
        return KeyVerdict::Violated(named);
    }
    match linear::check(&key.steps) {
        linear::Linearizability::Linearizable => KeyVerdict::Valid,
        linear::Linearizability::Undecided => KeyVerdict::Undecided,
        linear::Linearizability::Violated { step } => KeyVerdict::Violated(vec![conflict::explain(name, key, step)]),
    }
}
