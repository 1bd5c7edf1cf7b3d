//! Collects the requests and responses of all clients in a run.

use std::collections::BTreeMap;

use trellis_locks::Mutex;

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
    contradictions: Vec<String>,
    /// The MD5 of the complete body of each multipart object, by ETag.
    multipart_md5s: BTreeMap<String, String>,
    client_impact: ClientImpact,
}

/// The effects of node failures that were visible to clients.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientImpact {
    /// The number of retries.
    pub retries: u64,
    /// The errors that remained after all retries.
    pub errors: Vec<String>,
}

impl Recorder {
    /// An empty history whose clock starts now.
    pub fn start() -> Self {
        Recorder { clock: Clock::start(), records: Mutex::default() }
    }

    /// Continues a history that was taken from this recorder.
    pub fn resume(&self, history: Vec<Operation>) {
        self.records.lock().history = history;
    }

    /// Nanoseconds since the start.
    pub fn now(&self) -> u64 {
        self.clock.nanoseconds()
    }

    /// Records an operation that started at `call` and has just finished.
    pub fn record(&self, client: u32, call: u64, action: Action, outcome: Outcome) {
        let response_time = Some(self.now());
        self.records.lock().history.push(Operation { client, call, response_time, action, outcome });
    }

    /// Records the MD5 of the complete body of the multipart object with this ETag.
    pub fn record_multipart_md5(&self, etag: &str, body_md5: String) {
        self.records.lock().multipart_md5s.insert(etag.to_owned(), body_md5);
    }

    /// Whether this ETag belongs to a multipart object whose body has this MD5.
    pub fn has_multipart_md5(&self, etag: &str, body_md5: &str) -> bool {
        self.records.lock().multipart_md5s.get(etag).is_some_and(|recorded| recorded == body_md5)
    }

    /// Records a response that contradicts itself.
    pub fn record_contradiction(&self, description: String) {
        self.records.lock().contradictions.push(description);
    }

    /// Counts a retry.
    pub(super) fn record_retry(&self) {
        self.records.lock().client_impact.retries += 1;
    }

    /// Records an error that remained after the last attempt.
    pub(super) fn record_error(&self, error: String) {
        self.records.lock().client_impact.errors.push(error);
    }

    /// Returns and clears the retries and errors.
    pub fn take_client_impact(&self) -> ClientImpact {
        std::mem::take(&mut self.records.lock().client_impact)
    }

    /// Returns and clears the history and the self-contradictory responses.
    pub fn take(&self) -> (Vec<Operation>, Vec<String>) {
        let mut records = self.records.lock();
        (std::mem::take(&mut records.history), std::mem::take(&mut records.contradictions))
    }
}
