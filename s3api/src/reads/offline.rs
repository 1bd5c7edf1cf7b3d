//! Marks the requests that a site without a quorum may serve.
//!
//! Such a request needs its bucket, the bucket's settings and possibly an access key before it reads the object. The scope
//! travels with the request's task, and allows the store to use local copies for those lookups, if the bucket's
//! [`Consistency`](crate::settings::consistency::Consistency) allows it. No other request is ever authorised by stale data.

use std::cell::{Cell, RefCell};

use crate::bucket::BucketName;

/// A request that may be served offline.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Candidate {
    /// The names that the request's bucket may have, in order of precedence. A website's host can stand for two.
    pub names: Vec<BucketName>,
    /// Whether the request is signed.
    pub is_signed: bool,
}

struct Scope {
    candidate: RefCell<Candidate>,
    /// The staleness limit in milliseconds, once the store has started to use local copies.
    limit_ms: Cell<Option<u64>>,
}

tokio::task_local! {
    static SCOPE: Option<Scope>;
}

/// Runs an anonymous read of an object in a bucket with one of these names. Without names, it is not served offline.
pub fn scope<F: Future>(names: Vec<BucketName>, read: F) -> impl Future<Output = F::Output> {
    let is_signed = false;
    let scope = (!names.is_empty()).then(|| Scope {
        candidate: RefCell::new(Candidate { names, is_signed }),
        limit_ms: Cell::new(None),
    });
    SCOPE.scope(scope, read)
}

/// Marks the current request as signed.
pub fn mark_signed() {
    with_scope(|scope| scope.candidate.borrow_mut().is_signed = true);
}

/// The current request, if it may be served offline.
pub fn candidate() -> Option<Candidate> {
    with_scope(|scope| scope.candidate.borrow().clone())
}

/// Records that the current request uses local copies with at most this staleness from now on.
pub fn enter(limit_ms: u64) {
    with_scope(|scope| scope.limit_ms.set(Some(limit_ms)));
}

/// The staleness limit in milliseconds, if the current request uses local copies. They must not be cached for other requests.
pub fn limit_ms() -> Option<u64> {
    with_scope(|scope| scope.limit_ms.get()).flatten()
}

fn with_scope<T>(read: impl FnOnce(&Scope) -> T) -> Option<T> {
    SCOPE.try_with(|scope| scope.as_ref().map(read)).ok().flatten()
}
