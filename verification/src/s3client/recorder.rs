//! Collects the requests and responses of all clients in a run.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::clock::Clock;
use crate::history::{Action, Operation, Outcome};

/// A history that is being recorded.
#[derive(Debug)]
pub struct Recorder {
    clock: Clock,
    records: Mutex<Records>,
}

#[derive(Debug, Default)]
struct Records {
    history: Vec<Operation>,
    complaints: Vec<String>,
    /// The MD5 of the complete body of each multipart object, by ETag.
    composed: BTreeMap<String, String>,
    noticed: ClientImpact,
}

/// The effects of node failures that were visible to clients.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientImpact {
    /// The number of retries.
    pub repeats: u64,
    /// The errors that remained after all retries.
    pub errors: Vec<String>,
}

impl Recorder {
    /// An empty history whose clock starts now.
    pub fn start() -> Self {
        Recorder {
            clock: Clock::start(),
            records: Mutex::default(),
        }
    }

    /// Continues a history that was taken from this recorder.
    pub fn resume(&self, history: Vec<Operation>) {
        self.records().history = history;
    }

    /// Nanoseconds since the start.
    pub fn now(&self) -> u64 {
        self.clock.nanoseconds()
    }

    /// Records an operation that started at `call` and has just finished.
    pub fn record(&self, client: u32, call: u64, action: Action, outcome: Outcome) {
        let answer = Some(self.now());
        self.records().history.push(Operation {
            client,
            call,
            answer,
            action,
            outcome,
        });
    }

    /// Records the MD5 of the complete body of the multipart object with this ETag.
    pub fn composed_of(&self, tag: &str, body_md5: String) {
        self.records().composed.insert(tag.to_owned(), body_md5);
    }

    /// Whether this ETag belongs to a multipart object whose body has this MD5.
    pub fn is_composed_of(&self, tag: &str, body_md5: &str) -> bool {
        self.records().composed.get(tag).is_some_and(|known| known == body_md5)
    }

    /// Records a response that contradicts itself.
    pub fn complain(&self, complaint: String) {
        self.records().complaints.push(complaint);
    }

    /// Counts a retry.
    pub(super) fn record_retry(&self) {
        self.records().noticed.repeats += 1;
    }

    /// Records an error that remained after the last attempt.
    pub(super) fn noticed(&self, error: String) {
        self.records().noticed.errors.push(error);
    }

    /// Returns and clears the retries and errors.
    pub fn take_noticed(&self) -> ClientImpact {
        std::mem::take(&mut self.records().noticed)
    }

    /// Returns and clears the history and the self-contradictory responses.
    pub fn take(&self) -> (Vec<Operation>, Vec<String>) {
        let mut records = self.records();
        (
            std::mem::take(&mut records.history),
            std::mem::take(&mut records.complaints),
        )
    }

    fn records(&self) -> MutexGuard<'_, Records> {
        self.records.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
