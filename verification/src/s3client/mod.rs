//! A small S3 client that records every request in a history.
//!
//! SDKs retry, which hides the real outcome of a conditional write. By default this client sends each request once, and
//! distinguishes a definite failure from an unknown outcome. If it is configured to retry as SDKs do, the history also
//! records the uncertain earlier attempts ([`attempts`]).

pub mod attempts;
mod recorder;
pub(crate) mod sign;
pub(crate) mod transport;
mod upload;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hyper::{Method, StatusCode};
use md5::{Digest, Md5};

pub use recorder::{ClientImpact, Recorder};
pub use sign::{Credentials, CredentialsError};
pub use transport::{Connection, Endpoint, Failure, Payload, Reply, Request, health};
pub use upload::PART_MIN_BYTES;

use crate::history::{Action, Condition, Outcome};

/// How long to wait for a response before the outcome counts as unknown.
const RESPONSE_TIMEOUT_MS: u64 = 10_000;
/// The number of keys that are requested for each listing page.
const PAGE_KEYS_MAX: usize = 1000;

/// The store, bucket and credentials that clients use.
#[derive(Clone, Debug)]
pub struct Target {
    /// The endpoints, each of which serves the entire store.
    pub endpoints: Vec<Endpoint>,
    /// The credentials that sign the requests.
    pub credentials: Credentials,
    /// The bucket.
    pub bucket: String,
    /// The maximum number of attempts of a request. A connection failure or a transient error is retried on the next
    /// endpoint.
    pub attempts: u32,
}

/// The outcome of deleting a bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BucketDeletion {
    /// The bucket was deleted, by this request or another one.
    Deleted,
    /// The bucket was not deleted, because it is not empty.
    NotEmpty,
    /// The bucket may have been deleted, or may be at any later time.
    Unknown,
}

/// A client with one request in flight at a time. It uses the endpoints in rotation.
pub struct Session {
    client: u32,
    target: Target,
    connections: Vec<Connection>,
    endpoint_index: usize,
    recorder: Arc<Recorder>,
    operations: u64,
}

impl Session {
    /// Creates the client with this number, which also selects its first endpoint.
    pub fn new(client: u32, target: &Target, recorder: &Arc<Recorder>) -> Self {
        let connections = target.endpoints.iter().cloned().map(Connection::new).collect();
        let target = target.clone();
        let recorder = Arc::clone(recorder);
        Session { client, target, connections, endpoint_index: client as usize, recorder, operations: 0 }
    }

    /// Creates the bucket unless it exists.
    pub async fn create_bucket(&mut self) -> Result<(), String> {
        let reply = self.send(&self.request(Method::PUT, "")).await.response.map_err(|failure| failure.to_string())?;
        match reply.status {
            StatusCode::OK | StatusCode::CONFLICT => Ok(()),
            _ => Err(reply.describe()),
        }
    }

    /// Uses this bucket for all later requests.
    pub fn use_bucket(&mut self, bucket: &str) {
        bucket.clone_into(&mut self.target.bucket);
    }

    /// Deletes the bucket. Exactly the keys of this bucket must start with `prefix`. A successful deletion is recorded
    /// as two empty listings of the prefix: one during the deletion and one after it.
    pub async fn delete_bucket(&mut self, prefix: &str) -> BucketDeletion {
        let call = self.recorder.now();
        let deletion = match self.send(&self.request(Method::DELETE, "")).await.response {
            Ok(reply) => match reply.status {
                StatusCode::NO_CONTENT | StatusCode::OK | StatusCode::NOT_FOUND => BucketDeletion::Deleted,
                StatusCode::CONFLICT if reply.has_code("BucketNotEmpty") => BucketDeletion::NotEmpty,
                _ => BucketDeletion::Unknown,
            },
            Err(_) => BucketDeletion::Unknown,
        };
        if deletion == BucketDeletion::Deleted {
            for call in [call, self.recorder.now()] {
                let prefix = prefix.to_owned();
                let after = String::new();
                let empty = Outcome::Page { entries: Vec::new(), until: None };
                self.recorder.record(self.client, call, Action::List { prefix, after }, empty);
            }
        }
        deletion
    }

    /// Writes an object. Its ETag is known in advance, because it is the MD5 of the body.
    pub async fn put(&mut self, key: &str, body: Bytes, condition: Condition) -> Outcome {
        let value = etag_of(&body);
        let request = self.request(Method::PUT, key).with_condition(&condition).with_body(body);
        let action = Action::Put { key: key.to_owned(), value: value.clone(), condition };
        let (outcome, reply) = self.write(action, &request).await;
        if let Some(etag) = reply.as_ref().filter(|_| outcome == Outcome::Done).map(Reply::etag)
            && etag.as_deref() != Some(&value)
        {
            self.recorder
                .record_contradiction(format!("PUT {key}: the response has ETag {etag:?}, but the body is {value}"));
        }
        outcome
    }

    /// Deletes an object.
    pub async fn delete(&mut self, key: &str, condition: Condition) -> Outcome {
        let request = self.request(Method::DELETE, key).with_condition(&condition);
        self.write(Action::Delete { key: key.to_owned(), condition }, &request).await.0
    }

    /// Reads an object, and returns its body if it exists.
    pub async fn get(&mut self, key: &str, condition: Condition) -> (Outcome, Option<Bytes>) {
        let request = self.request(Method::GET, key).with_condition(&condition);
        let result = self.send(&request).await;
        let (outcome, body) = match result.response {
            Ok(reply) => self.read(key, &condition, reply),
            Err(failure) => (failure.outcome(), None),
        };
        self.recorder.record(
            self.client,
            result.last_start,
            Action::Get { key: key.to_owned(), condition },
            outcome.clone(),
        );
        (outcome, body)
    }

    /// Reads an object's ETag.
    pub async fn head(&mut self, key: &str) -> Outcome {
        let request = self.request(Method::HEAD, key);
        let result = self.send(&request).await;
        let outcome = match result.response {
            Ok(reply) => match (reply.status, reply.etag()) {
                (StatusCode::OK, Some(value)) => Outcome::Found { value },
                (StatusCode::NOT_FOUND, _) => Outcome::NotFound,
                _ => Outcome::Unknown { reason: reply.describe() },
            },
            Err(failure) => failure.outcome(),
        };
        let action = Action::Get { key: key.to_owned(), condition: Condition::Always };
        self.recorder.record(self.client, result.last_start, action, outcome.clone());
        outcome
    }

    /// Lists all keys with a prefix, and returns the outcome of each page.
    pub async fn list(&mut self, prefix: &str) -> Vec<Outcome> {
        let mut outcomes = Vec::new();
        let mut after = String::new();
        let mut token = None;
        loop {
            let (outcome, next) = self.list_page(prefix, &after, token.as_deref()).await;
            outcomes.push(outcome.clone());
            match (outcome, next) {
                (Outcome::Page { until: Some(until), .. }, Some(next)) => (after, token) = (until, Some(next)),
                _ => return outcomes,
            }
        }
    }

    async fn list_page(&mut self, prefix: &str, after: &str, token: Option<&str>) -> (Outcome, Option<String>) {
        let mut request = self.request(Method::GET, "").with_query("list-type", "2").with_query("prefix", prefix);
        request = request.with_query("max-keys", &PAGE_KEYS_MAX.to_string());
        if let Some(token) = token {
            request = request.with_query("continuation-token", token);
        }
        let result = self.send(&request).await;
        let (outcome, next) = match result.response {
            Ok(reply) if reply.status == StatusCode::OK => transport::parse_page(&reply, after),
            Ok(reply) if reply.status == StatusCode::NOT_FOUND => {
                (Outcome::Page { entries: vec![], until: None }, None)
            }
            Ok(reply) => (Outcome::Unknown { reason: reply.describe() }, None),
            Err(failure) => (failure.outcome(), None),
        };
        let action = Action::List { prefix: prefix.to_owned(), after: after.to_owned() };
        self.recorder.record(self.client, result.last_start, action, outcome.clone());
        (outcome, next)
    }

    fn request(&self, method: Method, key: &str) -> Request {
        let invocation = format!("{:08x}-{:016x}", self.client, self.operations);
        Request::new(method, &self.target.bucket, key).with_header("amz-sdk-invocation-id", invocation)
    }

    async fn write(&mut self, action: Action, request: &Request) -> (Outcome, Option<Reply>) {
        let result = self.send(request).await;
        let outcome = match &result.response {
            Ok(reply) => write_outcome(&action, reply),
            Err(failure) => failure.outcome(),
        };
        for (call, outcome) in result.entries(&outcome) {
            self.recorder.record(self.client, call, action.clone(), outcome);
        }
        (result.concluded_outcome(outcome), result.response.ok())
    }

    /// Interprets the response to a GET, and checks that the body matches the ETag.
    fn read(&self, key: &str, condition: &Condition, reply: Reply) -> (Outcome, Option<Bytes>) {
        match (reply.status, condition) {
            (StatusCode::OK, _) => {
                let body_md5 = etag_of(&reply.body);
                let etag = reply.etag().unwrap_or_default();
                // The ETag of a multipart object is not the MD5 of its body.
                if etag != body_md5 && !self.recorder.has_multipart_md5(&etag, &body_md5) {
                    self.recorder.record_contradiction(format!("GET {key}: ETag {etag}, but the body is {body_md5}"));
                }
                (Outcome::Found { value: etag }, Some(reply.body))
            }
            (StatusCode::NOT_MODIFIED, Condition::IsNot(value)) => (Outcome::Found { value: value.clone() }, None),
            (StatusCode::PRECONDITION_FAILED, _) if !condition.is_always() => (Outcome::Refused, None),
            // A missing bucket counts as a missing object, so that the checker detects a bucket that was lost.
            (StatusCode::NOT_FOUND, _) => (Outcome::NotFound, None),
            _ => (Outcome::Unknown { reason: reply.describe() }, None),
        }
    }

    /// Sends one attempt to the next endpoint.
    async fn send_once(&mut self, request: &Request) -> Result<Reply, Failure> {
        self.operations += 1;
        self.endpoint_index = (self.endpoint_index + 1) % self.connections.len();
        let timeout = Duration::from_millis(RESPONSE_TIMEOUT_MS);
        self.connections[self.endpoint_index].exchange(request, &self.target.credentials, timeout).await
    }
}

fn is_conditional(action: &Action) -> bool {
    match action {
        Action::Put { condition, .. } | Action::Delete { condition, .. } | Action::Get { condition, .. } => {
            !condition.is_always()
        }
        Action::List { .. } => false,
    }
}

/// Interprets the response to a write.
fn write_outcome(action: &Action, reply: &Reply) -> Outcome {
    let is_other_not_found = ["NoSuchBucket", "NoSuchUpload"].iter().any(|code| reply.has_code(code));
    let reason = reply.describe();
    match reply.status {
        StatusCode::OK | StatusCode::NO_CONTENT => Outcome::Done,
        StatusCode::PRECONDITION_FAILED | StatusCode::NOT_FOUND if is_conditional(action) && !is_other_not_found => {
            Outcome::Refused
        }
        StatusCode::CONFLICT | StatusCode::REQUEST_TIMEOUT => Outcome::Unknown { reason },
        status if status.is_client_error() || status == StatusCode::NOT_IMPLEMENTED => Outcome::Failed { reason },
        _ => Outcome::Unknown { reason },
    }
}

/// The ETag of a body that was written with a single PUT.
pub fn etag_of(body: &[u8]) -> String {
    Md5::digest(body).iter().map(|byte| format!("{byte:02x}")).collect()
}
