//! Collects the details of a request while it is served, and reports them to the access log when it ends.

use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::Response;
use hyper::body::{Body, Frame, SizeHint};
use hyper::header::USER_AGENT;
use hyper::http::request::Parts;
use tokio::time::Instant;
use trellis_locks::Mutex;

use super::clock::WallTime;
use super::connection::now;
use super::connection::peer::Peer;
use super::raw_body::RawBody;
use super::response::{REQUEST_ID, ResponseBody};
use super::uri::Target;
use crate::bucket::{AccessKey, BucketName, Caller, Credential, UserKey};
use crate::error::StoreError;
use crate::session::Session;

/// The status that is logged if the client disconnected before the response, as in nginx.
const CLIENT_DISCONNECTED: u16 = 499;

/// A request whose response was sent or aborted. Values from the client are not sanitized, and can contain line breaks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RequestRecord {
    /// When the request headers had been received.
    pub began: WallTime,
    /// The time from `began` to the end of the response.
    pub took: Duration,
    /// The address of the client; `None` if it is unknown, as for an in-process connection.
    pub address: Option<IpAddr>,
    /// The `X-Forwarded-For` header. It is not verified, and clients can forge it.
    pub forwarded_for: Option<String>,
    /// The access key that signed the request, if the signature was verified. For a session, this is
    /// its parent, and for a user's access key, the user.
    pub access_key: Option<String>,
    /// The access key that signed the request or obtained its session, if `access_key` is its user.
    pub signing_key: Option<String>,
    /// The session that signed the request, if its access key is temporary.
    pub session: Option<Arc<Session>>,
    /// The HTTP method.
    pub method: String,
    /// The percent-encoded path, starting with the bucket even in a virtual-hosted request. The query is omitted
    /// because it can contain a signature.
    pub path: String,
    /// The HTTP version, such as `HTTP/1.1`.
    pub protocol: String,
    /// The S3 operation, or `none` if the request was rejected before it was routed.
    pub operation: &'static str,
    /// The bucket.
    pub bucket: Option<String>,
    /// The key of the object.
    pub key: Option<String>,
    /// The response status, or 499 if the client disconnected before the response.
    pub status: u16,
    /// The error code, even if the error occurred after the response had started.
    pub error: Option<&'static str>,
    /// The number of request body bytes received.
    pub received_bytes: u64,
    /// The number of response body bytes sent.
    pub sent_bytes: u64,
    /// The `x-amz-request-id` of the response.
    pub request_id: String,
    /// The `User-Agent` header.
    pub user_agent: Option<String>,
}

/// A callback that is called once at the end of every request.
pub(crate) type RequestLog = Arc<dyn Fn(RequestRecord) + Send + Sync>;

/// The details of a request that are known so far. Clones share the state.
#[derive(Clone, Default)]
pub(crate) struct RequestDetails {
    /// The client.
    pub(crate) peer: Peer,
    /// The `x-amz-request-id` of the response.
    pub(crate) request_id: Arc<str>,
    collected: Arc<Mutex<Collected>>,
}

#[derive(Default)]
struct Collected {
    operation: Option<&'static str>,
    access_key: Option<AccessKey>,
    user_key: Option<Arc<UserKey>>,
    session: Option<Arc<Session>>,
    target: Option<Target>,
    path: Option<String>,
    error: Option<&'static str>,
    has_cors: Option<bool>,
    has_local_reads: bool,
}

impl RequestDetails {
    /// Discards what an abandoned attempt of the request has recorded.
    pub(crate) fn reset(&self) {
        self.update(|collected| *collected = Collected::default());
    }

    /// Records whether the bucket of the request has CORS rules.
    pub(crate) fn record_cors(&self, has_cors: bool) {
        self.update(|collected| collected.has_cors = Some(has_cors));
    }

    /// Whether the bucket of the request has CORS rules; `None` if the request ended before its bucket was looked up.
    pub(crate) fn has_cors(&self) -> Option<bool> {
        self.collected.lock().has_cors
    }

    /// Records whether the bucket of the request allows local reads, which a node serves without a quorum.
    pub(crate) fn record_local_reads(&self, are_allowed: bool) {
        self.update(|collected| collected.has_local_reads = are_allowed);
    }

    pub(crate) fn has_local_reads(&self) -> bool {
        let collected = self.collected.lock();
        collected.has_local_reads
    }

    /// Records the name of the operation.
    pub(crate) fn record_operation(&self, name: &'static str) {
        self.update(|collected| collected.operation = Some(name));
    }

    /// Records the target and the authenticated caller.
    pub(crate) fn record_request(&self, target: &Target, caller: &Caller) {
        let access_key = match caller {
            Caller::Key(key) => Some(key.clone()),
            Caller::Anonymous => None,
        };
        self.update(|collected| (collected.target, collected.access_key) = (Some(target.clone()), access_key));
    }

    /// Records the user's access key and the session with which the caller has signed, if it has used either.
    pub(crate) fn record_signer(&self, credential: Option<&Credential>, session: Option<&Arc<Session>>) {
        let user_key = credential.and_then(|credential| credential.user_key.as_ref());
        if user_key.is_some() || session.is_some() {
            self.update(|collected| (collected.user_key, collected.session) = (user_key.cloned(), session.cloned()));
        }
    }

    /// The recorded access key that signs as a user.
    pub(crate) fn signing_key(&self) -> Option<AccessKey> {
        let collected = self.collected.lock();
        collected.user_key.as_ref().map(|user_key| user_key.id.clone())
    }

    /// The recorded session.
    pub(crate) fn session(&self) -> Option<Arc<Session>> {
        let collected = self.collected.lock();
        collected.session.clone()
    }

    /// The access key of the recorded caller.
    pub(crate) fn access_key(&self) -> Option<AccessKey> {
        let collected = self.collected.lock();
        collected.access_key.clone()
    }

    /// Records an anonymous request for `path` on the website of `bucket`.
    pub(crate) fn record_website_request(&self, bucket: &BucketName, path: &str) {
        let path = format!("/{bucket}{path}");
        if let Ok(target) = Target::parse(&path, "", None) {
            self.record_request(&target, &Caller::Anonymous);
        }
        self.update(|collected| collected.path = Some(path));
    }

    /// Records the error code.
    pub(crate) fn record_error(&self, code: &'static str) {
        self.update(|collected| collected.error = Some(code));
    }

    /// The name of the operation, or `none` if it is not known yet.
    pub(crate) fn operation_name(&self) -> &'static str {
        let collected = self.collected.lock();
        collected.operation.unwrap_or("none")
    }

    fn update(&self, update: impl FnOnce(&mut Collected)) {
        update(&mut self.collected.lock());
    }
}

/// The access log entry of a request in progress. It is written when it is dropped.
pub(crate) struct LogEntry {
    record: RequestRecord,
    started: Instant,
    raw_body: RawBody,
    log: RequestLog,
}

impl LogEntry {
    /// Starts the entry for a request. `path` starts with the bucket, even in a virtual-hosted request.
    pub(crate) fn begin(
        parts: &Parts,
        path: &str,
        received_at: WallTime,
        raw_body: RawBody,
        log: RequestLog,
    ) -> LogEntry {
        let text = |name: &str| {
            let value = parts.headers.get(name)?;
            Some(String::from_utf8_lossy(value.as_bytes()).into_owned())
        };
        let record = RequestRecord {
            began: received_at,
            took: Duration::ZERO,
            address: parts.extensions.get::<Peer>().and_then(|peer| peer.address),
            forwarded_for: text("x-forwarded-for"),
            access_key: None,
            signing_key: None,
            session: None,
            method: parts.method.to_string(),
            path: path.to_owned(),
            protocol: format!("{:?}", parts.version),
            operation: "none",
            bucket: None,
            key: None,
            status: CLIENT_DISCONNECTED,
            error: None,
            received_bytes: 0,
            sent_bytes: 0,
            request_id: String::new(),
            user_agent: text(USER_AGENT.as_str()),
        };
        LogEntry { record, started: now(), raw_body, log }
    }

    /// Attaches the entry to the response, so that it is written when the body ends.
    pub(crate) fn attach_to(mut self, response: Response<ResponseBody>) -> Response<ResponseBody> {
        self.record.status = response.status().as_u16();
        let id = response.headers().get(REQUEST_ID).and_then(|id| id.to_str().ok());
        self.record.request_id = id.unwrap_or_default().to_owned();
        response.map(|body| LoggedBody { body, entry: self }.boxed_unsync())
    }
}

/// A response body that counts its bytes for the access log.
struct LoggedBody {
    body: ResponseBody,
    entry: LogEntry,
}

impl Body for LoggedBody {
    type Data = Bytes;
    type Error = StoreError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, StoreError>>> {
        let frame = Pin::new(&mut self.body).poll_frame(cx);
        if let Poll::Ready(Some(Ok(frame))) = &frame {
            self.entry.record.sent_bytes += frame.data_ref().map_or(0, |data| data.len() as u64);
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for LogEntry {
    fn drop(&mut self) {
        let mut record = self.record.clone();
        self.raw_body.details.update(|collected| {
            record.operation = collected.operation.unwrap_or("none");
            record.access_key = collected.access_key.take().map(|key| key.0);
            record.signing_key = collected.user_key.as_ref().map(|user_key| user_key.id.0.clone());
            record.session = collected.session.clone();
            let target = collected.target.as_ref();
            record.bucket = target.and_then(Target::bucket).map(ToString::to_string);
            record.key = target.and_then(Target::key).map(ToString::to_string);
            record.error = collected.error;
            if let Some(path) = collected.path.take() {
                record.path = path;
            }
        });
        record.received_bytes = self.raw_body.received_bytes();
        record.took = now().saturating_duration_since(self.started);
        (self.log)(record);
    }
}
