//! Sends a client's requests to nodes, and records them with their outcomes in the history.

use std::future::Future;
use std::ops::Bound;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use md5::{Digest, Md5};
use trellis_s3api::body::{Body, stream_of};
use trellis_s3api::bucket::{AccessKey, BucketInfo};
use trellis_s3api::error::StoreError;
use trellis_s3api::object::condition::{EtagSet, WriteCondition};
use trellis_s3api::object::{Etag, Metadata, ObjectInfo, ObjectKey};
use trellis_s3api::store::scan::{ListedObject, Scan};
use trellis_s3api::store::versions::DeleteObject;
use trellis_s3api::store::{GetObject, ObjectStore, Origin, PutObject, Reader};
use trellis_store::ClusterStore;

use super::encryption::unlock;
use crate::allowances::Allowance;
use crate::history::{Action, Condition, Entry, Outcome};
use crate::simulation::cluster::Response;
use crate::simulation::faults::cuts::Change;
use crate::simulation::records::journal::scope;
use crate::simulation::{World, inspection};

/// The percentage of requests that have a timeout in [`WaitMode::MayAbandon`].
const ABANDON_PERCENT: u32 = 3;
/// The longest such timeout.
const TIMEOUT_MAX: Duration = Duration::from_millis(300);
/// The most attempts of a request whose outcome is unknown. SDKs retry in the same way.
const ATTEMPTS_MAX: usize = 3;

const LISTED_PLACEHOLDER: &str = "a listed object is corrupt";

/// Fails if a page has the placeholder of a corrupt row, which is a failed read rather than a value.
pub(crate) fn require_metadata<'a>(objects: impl IntoIterator<Item = &'a ListedObject>) -> Result<(), StoreError> {
    if objects.into_iter().any(|object| object.etag.as_str() == "0".repeat(32)) {
        Err(StoreError::Unavailable(LISTED_PLACEHOLDER.to_owned()))
    } else {
        Ok(())
    }
}

/// One client's connection to the cluster.
pub(crate) struct Session {
    pub(crate) number: u32,
    pub(crate) world: World,
    wait_mode: WaitMode,
}

/// Whether a client waits for every response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WaitMode {
    /// It abandons a few requests after a short timeout.
    MayAbandon,
    /// It waits without a timeout.
    Forever,
}

/// A key in a bucket.
#[derive(Clone, Debug)]
pub(crate) struct ObjectPath {
    pub(crate) bucket: BucketInfo,
    pub(crate) key: String,
}

/// The size class of an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Size {
    /// Stored inline in its row.
    Small,
    /// Split into blocks.
    Large,
}

impl ObjectPath {
    /// The key's name in the history. It includes the bucket's ID, so a recreated bucket has different keys.
    pub(crate) fn name(&self) -> String {
        format!("{}{}", scope(&self.bucket), self.key)
    }
}

impl Session {
    pub(crate) fn new(number: u32, world: &World, wait_mode: WaitMode) -> Self {
        Session { number, world: world.clone(), wait_mode }
    }

    /// Runs `work` on the store of the node with this index.
    pub(crate) async fn send<T, F>(&self, node: usize, work: impl FnOnce(ClusterStore) -> F) -> Response<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, StoreError>> + Send + 'static,
    {
        let sim = &self.world.sim;
        let may_abandon = self.wait_mode == WaitMode::MayAbandon && sim.percent(ABANDON_PERCENT);
        let timeout = may_abandon.then(|| sim.up_to(TIMEOUT_MAX));
        self.world.cluster.send(node, timeout, work).await
    }

    pub(crate) fn record(&self, call: u64, action: Action, outcome: Outcome) {
        inspection::acknowledge(&self.world, &action, &outcome);
        self.world.journal.record(self.number, call, action, outcome);
    }

    pub(crate) fn origin(&self, invocation: Option<String>) -> Origin {
        Origin { caller: caller(), invocation, request: None }
    }

    /// Reads an object, and compares its bytes with those that were written under its ETag.
    pub(crate) async fn get(&self, node: usize, path: &ObjectPath) -> Outcome {
        let call = self.world.journal.now();
        let bucket = path.bucket.clone();
        let key = key(path);
        let response = self
            .send(node, |store| async move {
                download(&store, store.get_object(GetObject::current(&bucket, &key)).await.result?).await
            })
            .await;
        let outcome = self.read_outcome(response.map(|(info, bytes)| {
            self.record_download(&path.bucket, &info);
            let value = info.etag.as_str().to_owned();
            if self.world.journal.body(&value).is_some_and(|written| written != bytes) {
                self.world.journal.fail_key(path.name(), format!("the bytes are not those of {value}"));
            }
            Outcome::Found { value }
        }));
        let action = Action::Get { key: path.name(), condition: Condition::Always };
        self.record(call, action, outcome.clone());
        outcome
    }

    /// Writes an object.
    pub(crate) async fn put(&self, node: usize, path: &ObjectPath, size: Size, condition: Condition) -> Outcome {
        self.put_body(node, path, self.body(size), condition).await
    }

    /// Writes a body whose ETag the caller has computed.
    pub(crate) async fn put_body(
        &self,
        node: usize,
        path: &ObjectPath,
        (body, etag): (Bytes, String),
        condition: Condition,
    ) -> Outcome {
        let chunks = self.chunks(&body);
        let call = self.world.journal.now();
        let attempts = match condition {
            // The expected value is never written again, so the write takes effect at most once however often it is
            // retried.
            Condition::Is(_) if self.wait_mode == WaitMode::MayAbandon => ATTEMPTS_MAX,
            Condition::Is(_) | Condition::Always | Condition::Absent | Condition::Present | Condition::IsNot(_) => 1,
        };
        let invocation = format!("{}-{call}", self.number);
        let mut node = node;
        let mut outcome = Outcome::Unknown { reason: String::new() };
        for attempt in 0..attempts {
            let origin = self.origin((attempts > 1).then(|| invocation.clone()));
            let response = self.put_once(node, origin, path, chunks.clone(), body.len(), &condition).await;
            let attempt_outcome = self.write_outcome(response, &condition);
            self.world.counters.allow_if(attempt > 0, Allowance::RetryIsSecondWrite);
            outcome = match (attempt, attempt_outcome) {
                (0, outcome) => outcome,
                (_, Outcome::Done) => {
                    self.world.counters.count("a retried conditional write succeeded");
                    Outcome::Done
                }
                // An earlier attempt may have succeeded and then been overwritten.
                (_, _) => unknown("no definite response to a retry"),
            };
            if !matches!(outcome, Outcome::Unknown { .. }) {
                break;
            }
            node = self.world.sim.below(self.world.cluster.len());
        }
        let action = Action::Put { key: path.name(), value: etag, condition };
        self.record(call, action, outcome.clone());
        outcome
    }

    async fn put_once(
        &self,
        node: usize,
        origin: Origin,
        path: &ObjectPath,
        chunks: Vec<Bytes>,
        size: usize,
        condition: &Condition,
    ) -> Response<ObjectInfo> {
        let _exposure = self.expose(Change::Put, node);
        let bucket = path.bucket.clone();
        let key = key(path);
        let condition = write_condition(condition);
        let encryption = self.encryption();
        let mut put = PutObject { metadata: Metadata::default(), condition, ..PutObject::default() };
        self.send(node, |store| async move {
            let body_key = encryption.seal(&store, &mut put.metadata).await?;
            let body = Body::from_stream(stream_of(chunks), size as u64).encrypted(body_key.as_ref());
            store.put_object(&origin, &bucket, &key, put, body).await.map(|written| written.info)
        })
        .await
    }

    /// Sends only half of an object's body. The object must never appear.
    pub(crate) async fn put_truncated(&self, node: usize, path: &ObjectPath) -> Outcome {
        let (body, etag) = self.body(Size::Large);
        let call = self.world.journal.now();
        let chunks = self.chunks(&body.slice(..body.len() / 2));
        let response = self.put_once(node, self.origin(None), path, chunks, body.len(), &Condition::Always).await;
        let outcome = match response {
            Response::Received(Ok(_)) => {
                self.world.journal.fail_key(path.name(), "half a body was accepted".to_owned());
                unknown("half a body was accepted")
            }
            Response::Received(Err(_)) | Response::NotSent | Response::Crashed | Response::Abandoned => {
                Outcome::Failed { reason: "the body was truncated".to_owned() }
            }
        };
        self.record(call, Action::Put { key: path.name(), value: etag, condition: Condition::Always }, outcome.clone());
        outcome
    }

    /// Deletes an object.
    pub(crate) async fn delete(&self, node: usize, path: &ObjectPath, condition: Condition) -> Outcome {
        let _exposure = self.expose(Change::Delete, node);
        let call = self.world.journal.now();
        let bucket = path.bucket.clone();
        let key = key(path);
        let origin = self.origin(None);
        let precondition = write_condition(&condition);
        let response = self
            .send(node, |store| async move {
                store.delete_object(&origin, &bucket, &key, DeleteObject::current(precondition)).await.map(drop)
            })
            .await;
        let outcome = self.write_outcome(response, &condition);
        self.record(call, Action::Delete { key: path.name(), condition }, outcome.clone());
        outcome
    }

    /// Requests one page of a listing, starting after `from`.
    pub(crate) async fn list(&self, node: usize, from: &ObjectPath, prefix: &str, limit: usize) -> Outcome {
        let call = self.world.journal.now();
        let bucket = from.bucket.clone();
        let start = if from.key.is_empty() { Bound::Unbounded } else { Bound::Excluded(from.key.clone()) };
        let scan = Scan { prefix: prefix.to_owned(), from: start, limit, until: None };
        let response = self
            .send(node, |store| async move {
                let page = store.scan(&bucket, scan).await?;
                require_metadata(&page.entries).map(|()| page)
            })
            .await;
        let scope = scope(&from.bucket);
        let outcome = match response {
            Response::Received(Err(StoreError::NoSuchBucket)) => Outcome::Page { entries: Vec::new(), until: None },
            response @ (Response::Received(_) | Response::NotSent | Response::Crashed | Response::Abandoned) => self
                .read_outcome(response.map(|page| Outcome::Page {
                    entries:
                        page.entries.iter().map(|listed| entry(&scope, listed.key.as_str(), &listed.etag)).collect(),
                    until: page.resume.map(|key| format!("{scope}{key}")),
                })),
        };
        let action = Action::List { prefix: format!("{scope}{prefix}"), after: from.name() };
        self.record(call, action, outcome.clone());
        outcome
    }

    /// Generates a body that is unique within the run, and returns it with its ETag.
    pub(crate) fn body(&self, size: Size) -> (Bytes, String) {
        let number = self.world.journal.next_body_number();
        let limits = &self.world.params.limits;
        let length = match size {
            Size::Small => self.world.sim.below(200),
            Size::Large => limits.inline_max_bytes + self.world.sim.below(3 * limits.block_bytes),
        };
        let mut body = format!("{}-{number} ", self.number).into_bytes();
        let prefix_len = body.len();
        body.extend(
            (prefix_len..length).map(|offset| b'a' + u8::try_from((offset * 7 + offset / 251) % 26).unwrap_or(0)),
        );
        let body = Bytes::from(body);
        let etag = Etag::of_md5(Md5::digest(&body).into()).as_str().to_owned();
        self.world.journal.add_body(&etag, &body);
        (body, etag)
    }

    /// Splits a body into chunks of a random size.
    fn chunks(&self, body: &Bytes) -> Vec<Bytes> {
        let size = self.world.sim.below(body.len()) + 1;
        body.chunks(size).map(|chunk| body.slice_ref(chunk)).collect()
    }

    pub(crate) fn read_outcome(&self, response: Response<Outcome>) -> Outcome {
        match response {
            Response::Received(Ok(outcome)) => outcome,
            // A key in a deleted bucket is absent.
            Response::Received(Err(StoreError::NoSuchKey | StoreError::NoSuchBucket)) => Outcome::NotFound,
            Response::Received(Err(StoreError::DeleteMarker { .. })) => Outcome::NotFound,
            Response::Received(Err(error)) => {
                self.count_error(&error);
                unknown(&error.to_string())
            }
            Response::NotSent | Response::Crashed | Response::Abandoned => unknown("no response"),
        }
    }

    /// Translates the response to a write into its outcome.
    pub(crate) fn write_outcome<T>(&self, response: Response<T>, condition: &Condition) -> Outcome {
        match response {
            Response::Received(Ok(_)) => Outcome::Done,
            Response::Received(Err(StoreError::PreconditionFailed | StoreError::NoSuchKey)) => {
                if condition.is_always() {
                    self.world.journal.fail("an unconditional write failed a precondition".to_owned());
                }
                self.world.counters.count_failed(condition);
                Outcome::Refused
            }
            Response::Received(Err(StoreError::Body(error))) => Outcome::Failed { reason: error.to_string() },
            Response::Received(Err(error)) => {
                self.count_error(&error);
                unknown(&error.to_string())
            }
            Response::NotSent => Outcome::Failed { reason: "the node was down".to_owned() },
            Response::Crashed | Response::Abandoned => unknown("no response"),
        }
    }

    /// Counts errors, and reports those that can only be bugs.
    pub(crate) fn count_error(&self, error: &StoreError) {
        let counters = &self.world.counters;
        counters.allow(Allowance::FailedRequest);
        match error {
            StoreError::PublicAclBlocked
            | StoreError::InvalidPart { .. }
            | StoreError::InvalidPartOrder
            | StoreError::EntityTooSmall { .. }
            | StoreError::EntityTooLarge
            | StoreError::BadDigest
            | StoreError::QuotaExceeded(_) => self.world.journal.fail(format!("a valid request was rejected: {error}")),
            StoreError::Internal(message) => self.world.journal.fail(format!("internal error: {message}")),
            StoreError::ConditionalConflict => counters.count("a conditional write ended in a conflict"),
            StoreError::OutcomeUnknown => counters.count("an outcome was unknown"),
            StoreError::Unavailable(why) if why == LISTED_PLACEHOLDER => counters.allow(Allowance::ListedPlaceholder),
            StoreError::Unavailable(_) => counters.count("the store was unavailable"),
            StoreError::SlowDown => counters.count("a client received SlowDown"),
            StoreError::StorageFull => counters.count("a client received StorageFull"),
            StoreError::NoSuchBucket => counters.count("a bucket did not exist"),
            StoreError::NoSuchKey
            | StoreError::NoSuchUpload
            | StoreError::NoSuchAnnotation
            | StoreError::TooManyAnnotations
            | StoreError::NoSuchVersion
            | StoreError::DeleteMarker { .. }
            | StoreError::ObjectLocked
            | StoreError::InvalidBucketState(_)
            | StoreError::InvalidVersionId
            | StoreError::BucketAlreadyOwnedByYou
            | StoreError::BucketAlreadyExists
            | StoreError::BucketNotEmpty
            | StoreError::InvalidRequest(_)
            | StoreError::PreconditionFailed
            | StoreError::Body(_) => {}
        }
    }
}

pub(crate) async fn download(store: &ClusterStore, reader: Reader) -> Result<(ObjectInfo, Vec<u8>), StoreError> {
    let reader = unlock(store, reader).await?;
    let info = reader.info().clone();
    let mut bytes = Vec::new();
    let mut stream = reader.read(0..info.size);
    while let Some(chunk) = stream.next().await {
        bytes.extend_from_slice(&chunk?);
    }
    Ok((info, bytes))
}

pub(crate) fn unknown(reason: &str) -> Outcome {
    Outcome::Unknown { reason: reason.to_owned() }
}

/// The access key that all clients use.
pub(crate) fn caller() -> AccessKey {
    AccessKey("caller".to_owned())
}

pub(crate) fn key(path: &ObjectPath) -> ObjectKey {
    ObjectKey::parse(path.key.clone()).expect("keys of the workload are short")
}

fn entry(scope: &str, key: &str, etag: &Etag) -> Entry {
    Entry { key: format!("{scope}{key}"), value: etag.as_str().to_owned() }
}

pub(crate) fn write_condition(condition: &Condition) -> WriteCondition {
    let etag_set = |etag: &String| Some(EtagSet::Of(vec![Etag::parse(etag)]));
    let (if_match, if_none_match) = match condition {
        Condition::Always => (None, None),
        Condition::Absent => (None, Some(EtagSet::Any)),
        Condition::Present => (Some(EtagSet::Any), None),
        Condition::Is(etag) => (etag_set(etag), None),
        Condition::IsNot(etag) => (None, etag_set(etag)),
    };
    WriteCondition { if_match, if_none_match }
}
