//! Reports the requests that create or delete a bucket or change its settings, for an audit trail.

use std::net::IpAddr;
use std::sync::Arc;

use hyper::Method;
use hyper::http::request::Parts;

use crate::bucket::{AccessKey, BucketName};
use crate::http::error::S3Error;
use crate::http::request_log::RequestDetails;
use crate::http::response::S3Response;
use crate::http::uri::{Query, Target};
use crate::routing::operation::Operation;
use crate::session::Session;

/// A request to create or delete a bucket, or to change one of its settings. It may have failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BucketChange {
    /// The S3 operation.
    pub operation: &'static str,
    /// The bucket, as the request names it.
    pub bucket: BucketName,
    /// The key, user or role that sent the request, if the signature was verified.
    pub access_key: Option<AccessKey>,
    /// The access key that signed the request or obtained its session, if `access_key` is its user.
    pub signing_key: Option<AccessKey>,
    /// The session that signed the request.
    pub session: Option<Arc<Session>>,
    /// The address of the client, if it is known.
    pub address: Option<IpAddr>,
    /// The response status; `None` if the request was interrupted, and may still take effect.
    pub status: Option<u16>,
}

/// A callback that is called once at the end of every [`BucketChange`].
pub type ChangeLog = Arc<dyn Fn(&BucketChange) + Send + Sync>;

/// A change in progress. It is reported when it is dropped, so that a client cannot hide it by disconnecting.
pub(crate) struct PendingChange {
    change: BucketChange,
    details: RequestDetails,
    log: ChangeLog,
}

impl PendingChange {
    /// Starts to track a request, if it is a [`BucketChange`].
    pub(crate) fn begin(
        log: &ChangeLog,
        parts: &Parts,
        target: &Target,
        query: &Query,
        details: &RequestDetails,
    ) -> Option<Box<PendingChange>> {
        let bucket = target.bucket().filter(|_| is_change(&parts.method, target))?;
        let change = BucketChange {
            operation: Operation::from_request(&parts.method, target, query, &parts.headers).ok()?.name,
            bucket: bucket.clone(),
            access_key: None,
            signing_key: None,
            session: None,
            address: details.peer.address,
            status: None,
        };
        Some(Box::new(PendingChange { change, details: details.clone(), log: Arc::clone(log) }))
    }

    pub(crate) fn record_result(&mut self, result: &Result<S3Response, S3Error>) {
        let status = match result {
            Ok(response) => response.status,
            Err(error) => error.code.status(),
        };
        self.change.status = Some(status.as_u16());
    }
}

impl Drop for PendingChange {
    fn drop(&mut self) {
        self.change.access_key = self.details.access_key();
        self.change.signing_key = self.details.signing_key();
        self.change.session = self.details.session();
        (self.log)(&self.change);
    }
}

/// Whether a request changes a bucket itself. A POST to a bucket uploads or deletes objects instead.
pub(crate) fn is_change(method: &Method, target: &Target) -> bool {
    matches!(target, Target::Bucket(_)) && (method == Method::PUT || method == Method::DELETE)
}
