//! Marks the requests that may be served *offline*: from local replicas, by a site that cannot reach a quorum.
//!
//! Such a request needs its bucket, the bucket's settings and possibly an access key before it reads the object. The
//! mark travels with the request's task, and allows the store to use local copies for those lookups, if the bucket's
//! [`Consistency`](crate::settings::consistency::Consistency) allows it. No other request is ever authorised by stale
//! data.

use crate::bucket::BucketName;
use crate::task_context;

/// A request that may be served offline.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Candidate {
    /// The names that the request's bucket may have, in order of precedence. A website's host can stand for two.
    pub names: Vec<BucketName>,
    /// Whether the request is signed.
    pub is_signed: bool,
}

/// The state of a request that may be served offline.
#[derive(Clone)]
pub(crate) struct Offline {
    candidate: Candidate,
    /// The staleness limit in milliseconds, once the store has started to use local copies.
    limit_ms: Option<u64>,
}

impl Offline {
    /// The state of an anonymous read in a bucket with one of these names, unless there are none.
    pub(crate) fn for_buckets(names: Vec<BucketName>) -> Option<Offline> {
        let is_signed = false;
        (!names.is_empty()).then_some(Offline { candidate: Candidate { names, is_signed }, limit_ms: None })
    }
}

/// Runs an anonymous read of an object in a bucket with one of these names. Without names, it is not served offline.
pub async fn scope<F: Future>(names: Vec<BucketName>, read: F) -> F::Output {
    task_context::with_field(|context| &mut context.offline, Offline::for_buckets(names), read).await.0
}

/// Marks the current request as signed.
pub fn mark_signed() {
    with_scope(|scope| scope.candidate.is_signed = true);
}

/// The current request, if it may be served offline.
pub fn candidate() -> Option<Candidate> {
    with_scope(|scope| scope.candidate.clone())
}

/// Records that the current request uses local copies with at most this staleness from now on.
pub fn enter(limit_ms: u64) {
    with_scope(|scope| scope.limit_ms = Some(limit_ms));
}

/// The staleness limit in milliseconds, if the current request uses local copies. They must not be cached for other
/// requests.
pub fn limit_ms() -> Option<u64> {
    with_scope(|scope| scope.limit_ms).flatten()
}

fn with_scope<T>(access: impl FnOnce(&mut Offline) -> T) -> Option<T> {
    task_context::with(|context| context.offline.as_mut().map(access)).flatten()
}
