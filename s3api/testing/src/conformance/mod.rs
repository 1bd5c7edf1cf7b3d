//! The conformance suite, which every [`ObjectStore`] must pass, whether it is in memory, on one node or on a cluster.
//!
//! [`run_all`] creates a bucket named `conformance-…` for each case and deletes it afterwards. It needs only an access
//! key that may create buckets. The cases do not depend on timing or on each other.

mod annotations;
mod buckets;
mod conditions;
mod deletion;
mod encryption;
mod locks;
mod multipart;
mod objects;
mod scans;
mod version_helpers;
mod versions;

use std::fmt::Debug;
use std::future::Future;
use std::ops::{Bound, Range};

use bytes::Bytes;
use futures_util::StreamExt as _;
use trellis_s3api::body::Body;
use trellis_s3api::bucket::{AccessKey, BucketInfo, BucketName};
use trellis_s3api::error::StoreError;
use trellis_s3api::object::condition::WriteCondition;
use trellis_s3api::object::lock::Bypass;
use trellis_s3api::object::{ObjectInfo, ObjectKey};
use trellis_s3api::store::scan::{Scan, UploadScan};
use trellis_s3api::store::versions::DeleteObject;
use trellis_s3api::store::{GetObject, HeadObject, ObjectStore, Origin, PutObject, Reader};

/// A guarantee that a store violated.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{case}: {what}")]
pub struct Violation {
    /// The name of the failed case.
    pub case: &'static str,
    /// The failed step, with the expected and the actual result.
    pub what: String,
}

/// Runs the cases without versioning, with the access key `caller`, and returns the violations.
pub async fn run_all(store: &dyn ObjectStore, caller: &AccessKey) -> Vec<Violation> {
    let mut suite = Suite { store, caller, violations: Vec::new() };
    buckets::run(&mut suite).await;
    objects::run(&mut suite).await;
    conditions::run(&mut suite).await;
    scans::run(&mut suite).await;
    multipart::run(&mut suite).await;
    encryption::run(&mut suite).await;
    annotations::run(&mut suite).await;
    deletion::run(&mut suite).await;
    suite.violations
}

/// Runs the cases for versioning and Object Lock, and returns the violations.
///
/// The bucket `conformance-locks-compliance` remains, because its version cannot be deleted.
pub async fn run_versioning(store: &dyn ObjectStore, caller: &AccessKey) -> Vec<Violation> {
    let mut suite = Suite { store, caller, violations: Vec::new() };
    versions::run(&mut suite).await;
    locks::run(&mut suite).await;
    suite.violations
}

/// The result of a case. An error describes the step that failed.
type CaseResult = Result<(), String>;

struct Suite<'s> {
    store: &'s dyn ObjectStore,
    caller: &'s AccessKey,
    violations: Vec<Violation>,
}

/// The store and the initially empty bucket on which one case runs.
struct Fixture<'s> {
    store: &'s dyn ObjectStore,
    origin: Origin,
    bucket: BucketInfo,
}

impl<'s> Suite<'s> {
    /// Runs one case in a new bucket, which is named after the case, and deletes the bucket afterwards.
    async fn case<F: Future<Output = CaseResult>>(&mut self, case: &'static str, run: impl FnOnce(Fixture<'s>) -> F) {
        let result = match self.fixture(case).await {
            Ok(fixture) => {
                let cleanup =
                    Fixture { store: fixture.store, origin: fixture.origin.clone(), bucket: fixture.bucket.clone() };
                let result = run(fixture).await;
                let cleaned = cleanup.clear().await;
                result.and(cleaned)
            }
            Err(message) => Err(message),
        };
        self.record(case, result);
    }

    fn record(&mut self, case: &'static str, result: CaseResult) {
        self.violations.extend(result.err().map(|message| Violation { case, what: message }));
    }

    async fn fixture(&self, case: &str) -> Result<Fixture<'s>, String> {
        let name = BucketName::parse(&format!("conformance-{}", case.replace(' ', "-")));
        let name = name.map_err(|error| format!("{case}: {error}"))?;
        let origin = Origin::new(self.caller.clone());
        let bucket = check_ok("create the bucket", self.store.create_bucket(&origin, &name, None).await)?;
        Ok(Fixture { store: self.store, origin, bucket })
    }
}

impl Fixture<'_> {
    async fn put(&self, name: &str, bytes: impl Into<Bytes>) -> Result<ObjectInfo, StoreError> {
        self.put_if(name, bytes, WriteCondition::none()).await
    }

    async fn put_if(
        &self,
        name: &str,
        bytes: impl Into<Bytes>,
        condition: WriteCondition,
    ) -> Result<ObjectInfo, StoreError> {
        let put = PutObject { condition, ..PutObject::default() };
        self.store
            .put_object(&self.origin, &self.bucket, &key(name), put, Body::from_bytes(bytes))
            .await
            .map(|written| written.info)
    }

    async fn head(&self, name: &str) -> Result<ObjectInfo, StoreError> {
        let key = key(name);
        let head = HeadObject { needs_parts: true, ..HeadObject::current(&self.bucket, &key) };
        self.store.head_object(head).await.result
    }

    async fn reader(&self, name: &str) -> Result<Reader, StoreError> {
        let key = key(name);
        let get = GetObject::current(&self.bucket, &key);
        self.store.get_object(get).await.result
    }

    async fn get(&self, name: &str) -> Result<Vec<u8>, StoreError> {
        let reader = self.reader(name).await?;
        let size = reader.info().size;
        read(reader, 0..size).await
    }

    async fn delete(&self, name: &str) -> Result<(), StoreError> {
        self.delete_if(name, WriteCondition::none()).await
    }

    async fn delete_if(&self, name: &str, condition: WriteCondition) -> Result<(), StoreError> {
        self.store
            .delete_object(&self.origin, &self.bucket, &key(name), DeleteObject::current(condition))
            .await
            .map(drop)
    }

    /// All keys that start with `prefix`, listed by scans of `limit` entries.
    async fn keys(&self, prefix: &str, limit: usize) -> Result<Vec<String>, StoreError> {
        let mut keys = Vec::new();
        let mut from = Bound::Unbounded;
        loop {
            let page =
                self.store.scan(&self.bucket, Scan { prefix: prefix.to_owned(), from, limit, until: None }).await?;
            keys.extend(page.entries.into_iter().map(|entry| entry.key.as_str().to_owned()));
            match page.resume {
                Some(key) => from = Bound::Excluded(key),
                None => return Ok(keys),
            }
        }
    }

    /// Empties and deletes the bucket, unless the case has already deleted it.
    async fn clear(&self) -> CaseResult {
        let remaining = match self.versions("", 1000).await {
            Err(StoreError::NoSuchBucket) => return Ok(()),
            remaining => check_ok("list remaining versions", remaining)?,
        };
        for listed in remaining {
            let deleted = self.remove(listed.key.as_str(), Some(&listed.version), Bypass::Governance).await;
            check_ok("delete remaining versions", deleted)?;
        }
        let all_uploads = UploadScan::first_page("", 1000);
        for upload in
            check_ok("list remaining uploads", self.store.scan_uploads(&self.bucket, all_uploads).await)?.entries
        {
            let aborted = self.store.abort_upload(&self.origin, &self.bucket, &upload.key, &upload.id).await;
            check_ok("abort remaining uploads", aborted)?;
        }
        match self.store.delete_bucket(&self.origin, &self.bucket).await {
            Ok(()) | Err(StoreError::NoSuchBucket) => Ok(()),
            Err(error) => Err(format!("delete the emptied bucket: {error}")),
        }
    }
}

async fn read(reader: Reader, range: Range<u64>) -> Result<Vec<u8>, StoreError> {
    let mut stream = reader.read(range);
    let mut bytes = Vec::new();
    while let Some(chunk) = stream.next().await {
        bytes.extend_from_slice(&chunk?);
    }
    Ok(bytes)
}

/// Bytes that vary with their offset, so that misordered blocks are detected.
fn pattern(len: usize, seed: u8) -> Vec<u8> {
    let byte = |index: usize| u8::try_from((index ^ (index >> 8) ^ (index >> 16)) & 0xff).unwrap_or(0) ^ seed;
    (0..len).map(byte).collect()
}

fn key(name: &str) -> ObjectKey {
    ObjectKey::parse(name).expect("the suite uses valid keys")
}

/// Checks that the step `step` succeeded, and returns its value.
fn check_ok<T, E: Debug>(step: &str, result: Result<T, E>) -> Result<T, String> {
    result.map_err(|error| format!("{step}: {error:?}"))
}

/// Checks that the step `step` failed with the error `expected`.
fn check_err<T: Debug>(step: &str, result: Result<T, StoreError>, expected: &StoreError) -> CaseResult {
    match result {
        Err(error) if error == *expected => Ok(()),
        Err(error) => Err(format!("{step}: expected {expected:?}, got {error:?}")),
        Ok(value) => Err(format!("{step}: expected {expected:?}, but it succeeded with {value:?}")),
    }
}

/// Checks that the step `step` produced the value `expected`.
fn check_eq<T: PartialEq + Debug>(step: &str, actual: T, expected: T) -> CaseResult {
    if actual == expected { Ok(()) } else { Err(format!("{step}: expected {expected:?}, got {actual:?}")) }
}

/// Like [`check_eq`] for bytes, without printing them.
fn check_bytes(step: &str, actual: &[u8], expected: &[u8]) -> CaseResult {
    let offset = actual.iter().zip(expected).position(|(a, b)| a != b);
    match (offset, actual.len() == expected.len()) {
        (None, true) => Ok(()),
        (offset, _) => {
            Err(format!("{step}: {} bytes, expected {}, first difference {offset:?}", actual.len(), expected.len()))
        }
    }
}
