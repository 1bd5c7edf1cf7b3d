//! The raw body of a request, and the handling of its unread remainder after an early response.
//!
//! An HTTP/1 connection can carry another request only after the end of the body. Clients pool connections and notice a
//! broken one only on its next use, so the server either discards a small remainder or sends `Connection: close`. In
//! the latter case it keeps reading after the response, because some clients read nothing until they have written
//! everything, and others, including proxies, treat a failed write as a failed request.

use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use hyper::body::{Body as _, Incoming};
use hyper::header::EXPECT;
use hyper::http::request::Parts;
use hyper::rt::Executor as _;
use hyper::{Response, Version};
use hyper_util::rt::TokioExecutor;
use tokio::time::timeout;
use trellis_locks::Mutex;

use super::budget::account::{Account, Requester};
use super::budget::transfer::{self, Upload};
use super::connection::activity::Activity;
use super::connection::peer::Peer;
use super::connection::socket::{LINGER_MAX_BYTES, LINGER_MAX_MS};
use super::request_log::RequestDetails;
use super::response::ResponseBody;
use super::throttle::Throttle;
use crate::bucket::Caller;
use crate::error::StoreError;

/// The largest remainder that is discarded to keep a connection open. Above this size, a new connection is cheaper.
const DRAIN_MAX_BYTES: usize = 256 << 10;
/// How long the response may be delayed while the remainder is discarded.
const DRAIN_TIMEOUT_MS: u64 = 500;

/// The body of a request, shared by the operation that reads it and the server, which handles any unread remainder.
#[derive(Clone)]
pub(crate) struct RawBody {
    inner: Arc<Mutex<Inner>>,
    /// The details of the request, collected while it is served.
    pub(crate) details: RequestDetails,
    connection: Activity,
}

struct Inner {
    incoming: Incoming,
    progress: Progress,
    received_bytes: u64,
    throttle: Option<Throttle>,
    upload: Option<Upload>,
    address: Option<IpAddr>,
    /// The account to which memory is charged, once the request has been authenticated.
    account: Option<Account>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Progress {
    /// The client is waiting for `100 Continue`, which the first read sends.
    AwaitingContinue,
    /// The client is sending the body.
    Receiving,
    /// The body was read completely.
    Ended,
    /// Reading failed, because the client disconnected or violated the protocol.
    Failed,
    /// The request has `Expect: 100-continue` but no body. Some clients (botocore) then misread the next response on
    /// the connection as the interim response.
    ExpectWithoutBody,
}

/// What happens to the connection after the response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum KeepAlive {
    /// The connection can carry another request.
    Reuse,
    /// The connection must be closed, because the next request could not be read reliably.
    Close,
}

impl RawBody {
    /// Wraps the body of a request. Nothing is read until the body is polled, because polling sends `100 Continue` to a
    /// client that is waiting for it.
    pub(crate) fn new(incoming: Incoming, parts: &Parts, connection: &Activity) -> RawBody {
        let progress = match (parts.headers.contains_key(EXPECT), incoming.is_end_stream()) {
            (true, true) => Progress::ExpectWithoutBody,
            (true, false) => Progress::AwaitingContinue,
            (false, _) => Progress::Receiving,
        };
        let inner = Inner {
            incoming,
            progress,
            received_bytes: 0,
            throttle: None,
            upload: None,
            address: parts.extensions.get::<Peer>().and_then(|peer| peer.address),
            account: None,
        };
        RawBody {
            inner: Arc::new(Mutex::new(inner)),
            details: RequestDetails::default(),
            connection: connection.clone(),
        }
    }

    /// Charges the memory of the request to this caller and operation from now on.
    pub(crate) fn open_account(&self, caller: &Caller, operation: &str) {
        let mut inner = self.inner.lock();
        let account = Account::new(caller, inner.address, operation);
        inner.account = Some(account);
        let body_bytes = usize::try_from(inner.incoming.size_hint().lower()).unwrap_or(usize::MAX);
        self.connection.record_account(account.with_size(body_bytes));
    }

    /// The account to which the memory of the request is charged.
    pub(crate) fn account(&self) -> Account {
        let inner = self.inner.lock();
        inner.account.unwrap_or_else(|| Account::anonymous(inner.address))
    }

    pub(crate) fn requester(&self) -> Requester {
        Requester { account: self.account(), connection: self.connection.clone() }
    }

    /// Charges the body of the request's response, if it is in memory, until it has been sent.
    pub(crate) fn charge_response(&self, response: Response<ResponseBody>) -> Response<ResponseBody> {
        transfer::charge_if_buffered(response, || self.requester())
    }

    /// Waits for the memory to receive an object of this length. It stays reserved until the request ends.
    pub(crate) async fn reserve_memory(&self, length: Option<u64>) -> Result<(), StoreError> {
        if let Some(upload) = Upload::start(length, &self.requester()).await? {
            self.inner.lock().upload = Some(upload);
        }
        Ok(())
    }

    /// Limits the rate at which the rest of the body is read.
    pub(crate) fn set_throttle(&self, throttle: Throttle) {
        self.inner.lock().throttle = Some(throttle);
    }

    /// Polls for the next chunk. S3 does not use HTTP trailers, so they yield an empty chunk.
    pub(crate) fn poll_chunk(&self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, hyper::Error>>> {
        let mut inner = self.inner.lock();
        let chunk = Self::poll_incoming(&mut inner, cx);
        if let Some(upload) = &mut inner.upload {
            upload.record(match &chunk {
                Poll::Ready(Some(Ok(chunk))) => Some(chunk.len()),
                Poll::Ready(Some(Err(_)) | None) => Some(0),
                Poll::Pending => None,
            });
        }
        chunk
    }

    fn poll_incoming(inner: &mut Inner, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, hyper::Error>>> {
        let has_more = !inner.incoming.is_end_stream();
        if let Some(throttle) = inner.throttle.as_mut().filter(|_| has_more) {
            ready!(throttle.poll_ready(cx));
        }
        let polled = Pin::new(&mut inner.incoming).poll_frame(cx);
        inner.progress = match (inner.progress, &polled) {
            (Progress::ExpectWithoutBody, _) => Progress::ExpectWithoutBody,
            (Progress::Failed, _) | (_, Poll::Ready(Some(Err(_)))) => Progress::Failed,
            (_, Poll::Ready(None)) => Progress::Ended,
            (_, Poll::Ready(Some(Ok(_))) | Poll::Pending) => Progress::Receiving,
        };
        let chunk = polled.map(|frame| frame.map(|frame| frame.map(|frame| frame.into_data().unwrap_or_default())));
        if let Poll::Ready(Some(Ok(chunk))) = &chunk {
            inner.received_bytes += chunk.len() as u64;
            if let Some(throttle) = &mut inner.throttle {
                throttle.record(chunk.len());
            }
        }
        chunk
    }

    /// The number of body bytes received so far.
    pub(crate) fn received_bytes(&self) -> u64 {
        self.inner.lock().received_bytes
    }

    /// Handles the unread remainder of the body, and returns whether the connection can be reused.
    pub(crate) async fn discard_remainder(&self, version: Version) -> KeepAlive {
        let progress = self.progress();
        // HTTP/2 can end one stream without closing the connection.
        if version >= Version::HTTP_2 {
            if progress != Progress::Ended {
                TokioExecutor::new().execute(self.clone().linger());
            }
            return KeepAlive::Reuse;
        }
        match progress {
            Progress::Ended => KeepAlive::Reuse,
            Progress::AwaitingContinue | Progress::ExpectWithoutBody | Progress::Failed => KeepAlive::Close,
            Progress::Receiving if self.remaining_bytes() > DRAIN_MAX_BYTES as u64 => KeepAlive::Close,
            Progress::Receiving => {
                let limit = Duration::from_millis(DRAIN_TIMEOUT_MS);
                Box::pin(timeout(limit, self.drain(DRAIN_MAX_BYTES))).await.unwrap_or(KeepAlive::Close)
            }
        }
    }

    /// Discards the remainder while the response is sent. Dropping an unread HTTP/2 stream resets it, which some
    /// clients (curl 7.88) treat as a failure even if the response is complete.
    async fn linger(self) {
        let limit = Duration::from_millis(LINGER_MAX_MS);
        // Errors are ignored, because they do not affect the response.
        let _ = timeout(limit, self.drain(LINGER_MAX_BYTES)).await;
    }

    async fn drain(&self, limit_bytes: usize) -> KeepAlive {
        self.inner.lock().throttle = None;
        let mut drained = 0;
        while drained <= limit_bytes {
            match std::future::poll_fn(|cx| self.poll_chunk(cx)).await {
                Some(Ok(chunk)) => drained += chunk.len(),
                Some(Err(_)) => return KeepAlive::Close,
                None => return KeepAlive::Reuse,
            }
        }
        KeepAlive::Close
    }

    /// The number of bytes still to be received according to `Content-Length`, or 0 if that is unknown.
    fn remaining_bytes(&self) -> u64 {
        let inner = self.inner.lock();
        inner.incoming.size_hint().lower()
    }

    fn progress(&self) -> Progress {
        let inner = self.inner.lock();
        // A body of known length can be complete although no poll has returned its end.
        if inner.incoming.is_end_stream() && inner.progress != Progress::ExpectWithoutBody {
            Progress::Ended
        } else {
            inner.progress
        }
    }
}
