//! Activity tracking and timeouts of client connections.
//!
//! hyper limits the time to receive HTTP/1 request headers, but not the time until the HTTP version is detected, and
//! has no such limits for HTTP/2. The server therefore enforces its own timeouts, in the same way for all versions: the
//! socket reports transferred bytes, the server reports requests, and [`State::deadline`] computes when to close the
//! connection.

use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use hyper::body::{Body, Frame, SizeHint};
use hyper::header::CONTENT_LENGTH;
use hyper::{Response, Version};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use super::now;
use super::yielding::record_small_request;

/// How long a connection may transfer nothing in either direction while a request is in progress. The limit is generous
/// because a client may pause a download to process the data, and a stalled connection is evicted anyway when its slot
/// is needed. It exists so that a client that vanished does not hold its slot forever.
const STALLED_MAX_MS: u64 = 24 * 3600 * 1000;
/// How long a connection with a request in progress must be stalled before it can be evicted.
const STALLED_MIN_MS: u64 = 60_000;
/// How long an idle connection must be silent before it can be evicted, because a request may be in transit.
const IDLE_MIN_MS: u64 = 1_000;
/// A response body above this size counts as a download. For a smaller one, moving to another thread costs more than it
/// saves.
const DOWNLOAD_BYTES: u64 = 1 << 20;

/// The activity of one connection. Clones share the state.
#[derive(Clone)]
pub(crate) struct Activity(Arc<Shared>);

struct Shared {
    limits: Limits,
    state: Mutex<State>,
    eviction: Notify,
}

/// The timeouts of a connection.
#[derive(Debug, Clone, Copy)]
struct Limits {
    /// The time allowed for receiving the request headers.
    headers: Duration,
    /// The time allowed between two requests.
    idle: Duration,
}

#[derive(Debug)]
struct State {
    /// The number of requests in progress.
    requests: usize,
    /// The HTTP version, once the client has sent a request.
    version: Option<Version>,
    /// When the last response ended or, before the first request, when the connection was accepted.
    idle_since: Instant,
    /// When the first byte of the next request arrived. Unused in HTTP/2, where frames also arrive between requests.
    headers_since: Option<Instant>,
    /// When the last byte was transferred in either direction.
    last_transfer: Instant,
    /// Whether a write is waiting for the client to read.
    blocked: bool,
    /// Whether the client may still be sending a body that no operation reads.
    has_unread_body: bool,
    /// Whether the connection was evicted.
    evicted: bool,
    /// Whether the connection closes after the next response.
    closing: bool,
    /// Whether the connection's only request is a download. Never set in HTTP/2, where other requests share the
    /// connection.
    downloading: bool,
}

/// A response body that keeps its request in progress until it is dropped.
pub(crate) struct OpenBody<B> {
    body: B,
    _request: OpenRequest,
}

/// A guard that counts a request as in progress.
pub(crate) struct OpenRequest(Activity);

/// Orders connections for eviction, highest first: idle ones before busy ones, then by how long they have been silent.
pub(crate) type EvictionPriority = (bool, Duration);

impl Activity {
    /// Starts tracking a newly accepted connection.
    pub(crate) fn new(header_timeout_ms: u64, idle_timeout_ms: u64) -> Activity {
        let limits = Limits {
            headers: Duration::from_millis(header_timeout_ms),
            idle: Duration::from_millis(idle_timeout_ms),
        };
        Activity(Arc::new(Shared {
            limits,
            state: Mutex::new(State::new(now())),
            eviction: Notify::new(),
        }))
    }

    /// Records that bytes were received.
    pub(crate) fn record_received(&self) {
        self.state().record_received(now());
    }

    /// Records that bytes were sent.
    pub(crate) fn record_sent(&self) {
        let mut state = self.state();
        state.last_transfer = now();
        state.blocked = false;
    }

    /// Records that a write could not proceed.
    pub(crate) fn record_blocked(&self) {
        self.state().blocked = true;
    }

    /// Whether the last write is still waiting for the client to read.
    pub(crate) fn is_blocked(&self) -> bool {
        self.state().blocked
    }

    /// Records the start of a request.
    pub(crate) fn open_request(&self, version: Version) -> OpenRequest {
        self.state().open(version);
        OpenRequest(self.clone())
    }

    /// Whether a request is in progress.
    pub(crate) fn has_open_request(&self) -> bool {
        self.state().requests > 0
    }

    /// Records that a response was sent before its request was completely received.
    pub(crate) fn mark_body_unread(&self) {
        self.state().has_unread_body = true;
    }

    /// Whether the client may still be sending when the connection ends.
    pub(crate) fn may_be_sending(&self) -> bool {
        self.state().may_be_sending()
    }

    /// Completes when the connection has timed out.
    pub(crate) async fn timed_out(&self) {
        let Limits { headers, idle } = self.0.limits;
        loop {
            let (now, deadline) = (now(), self.state().deadline(self.0.limits));
            if deadline <= now {
                return;
            }
            // Activity during the sleep cannot set a deadline that is nearer than the shortest timeout.
            sleep_until(deadline.min(now + headers.min(idle))).await;
        }
    }

    /// The connection's priority for eviction, or `None` if it must not be evicted.
    pub(crate) fn eviction_priority(&self) -> Option<EvictionPriority> {
        self.state().eviction_priority(now())
    }

    /// Evicts the connection to free its slot or its memory for another one.
    pub(crate) fn evict(&self) {
        self.state().evicted = true;
        self.0.eviction.notify_one();
    }

    /// Completes when the connection is evicted.
    pub(crate) async fn evicted(&self) {
        self.0.eviction.notified().await;
    }

    /// Starts a graceful shutdown: from now on, each HTTP/1 response announces that the connection will close.
    pub(crate) fn close_gracefully(&self) {
        self.state().closing = true;
    }

    /// Whether a response in this version must have `Connection: close`. HTTP/2 uses a GOAWAY frame instead.
    pub(crate) fn must_announce_close(&self, version: Version) -> bool {
        version < Version::HTTP_2 && self.state().closing
    }

    /// Whether the client is known to use HTTP/2.
    pub(crate) fn is_http2(&self) -> bool {
        self.state().is_http2()
    }

    /// Whether the connection is only sending a large response body.
    pub(crate) fn is_downloading(&self) -> bool {
        self.state().downloading
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn new(now: Instant) -> State {
        State {
            requests: 0,
            version: None,
            idle_since: now,
            headers_since: None,
            last_transfer: now,
            blocked: false,
            has_unread_body: false,
            evicted: false,
            closing: false,
            downloading: false,
        }
    }

    fn record_received(&mut self, now: Instant) {
        self.last_transfer = now;
        if self.requests == 0 && !self.is_http2() {
            self.headers_since.get_or_insert(now);
        }
    }

    fn open(&mut self, version: Version) {
        self.requests += 1;
        self.version = Some(version);
        self.headers_since = None;
    }

    fn close(&mut self, now: Instant) {
        self.requests -= 1;
        self.downloading = false;
        self.idle_since = now;
    }

    fn is_http2(&self) -> bool {
        self.version >= Some(Version::HTTP_2)
    }

    fn is_busy(&self) -> bool {
        self.requests > 0 || self.blocked
    }

    /// When the connection times out unless there is further activity.
    fn deadline(&self, limits: Limits) -> Instant {
        if self.is_busy() {
            self.last_transfer + Duration::from_millis(STALLED_MAX_MS)
        } else if self.version.is_none() {
            self.idle_since + limits.headers
        } else {
            self.headers_since
                .map_or(self.idle_since + limits.idle, |since| since + limits.headers)
        }
    }

    fn eviction_priority(&self, now: Instant) -> Option<EvictionPriority> {
        let min_silence_ms = if self.is_busy() { STALLED_MIN_MS } else { IDLE_MIN_MS };
        let silence = now - self.last_transfer;
        let is_evictable = !self.evicted && silence >= Duration::from_millis(min_silence_ms);
        is_evictable.then_some((!self.is_busy(), silence))
    }

    fn may_be_sending(&self) -> bool {
        self.has_unread_body || self.headers_since.is_some() || self.is_http2()
    }
}

impl OpenRequest {
    /// Keeps the request in progress until the response body has been handed to the connection.
    pub(crate) fn attach_to<B>(self, response: Response<B>) -> Response<OpenBody<B>> {
        let length = response.headers().get(CONTENT_LENGTH);
        if length.and_then(|length| length.to_str().ok()?.parse().ok()) > Some(DOWNLOAD_BYTES) {
            let mut state = self.0.state();
            state.downloading = !state.is_http2();
        } else {
            record_small_request();
        }
        response.map(|body| OpenBody { body, _request: self })
    }
}

impl Drop for OpenRequest {
    fn drop(&mut self) {
        self.0.state().close(now());
    }
}

impl<B: Body + Unpin> Body for OpenBody<B> {
    type Data = B::Data;
    type Error = B::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<B::Data>, B::Error>>> {
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: Limits = Limits {
        headers: Duration::from_secs(30),
        idle: Duration::from_secs(180),
    };

    /// Returns a new connection, and a function that converts seconds since its start to an instant.
    fn connection() -> (State, impl Fn(u64) -> Instant) {
        let start = now();
        (State::new(start), move |seconds| start + Duration::from_secs(seconds))
    }

    #[test]
    fn first_request_must_arrive_within_the_header_timeout() {
        let (mut state, at) = connection();
        assert_eq!(state.deadline(LIMITS), at(30));
        state.record_received(at(29));
        assert_eq!(
            state.deadline(LIMITS),
            at(30),
            "received bytes do not extend the deadline"
        );
    }

    #[test]
    fn header_timeout_of_a_later_request_starts_at_its_first_byte() {
        let (mut state, at) = connection();
        state.record_received(at(1));
        state.open(Version::HTTP_11);
        state.record_received(at(2));
        state.close(at(10));
        assert_eq!(state.deadline(LIMITS), at(190));
        state.record_received(at(100));
        state.record_received(at(120));
        assert_eq!(state.deadline(LIMITS), at(130));
    }

    #[test]
    fn http2_frames_do_not_start_the_header_timeout() {
        let (mut state, at) = connection();
        state.open(Version::HTTP_2);
        state.close(at(10));
        state.record_received(at(100));
        assert_eq!(state.deadline(LIMITS), at(190));
    }

    #[test]
    fn response_does_not_time_out_while_bytes_are_transferred() {
        let (mut state, at) = connection();
        state.open(Version::HTTP_11);
        state.last_transfer = at(1000);
        assert_eq!(state.deadline(LIMITS), at(1000 + 24 * 3600));
        state.close(at(1000));
        // The response is complete, but the client has not read all of it.
        state.blocked = true;
        assert_eq!(state.deadline(LIMITS), at(1000 + 24 * 3600));
    }

    #[test]
    fn eviction_prefers_idle_connections_then_the_longest_silence() {
        let (fresh, at) = connection();
        let (mut idle, mut busy, mut evicted) = (State::new(at(0)), State::new(at(0)), State::new(at(0)));
        assert_eq!(fresh.eviction_priority(at(0)), None);
        idle.record_received(at(50));
        busy.open(Version::HTTP_11);
        assert!(fresh.eviction_priority(at(59)) > idle.eviction_priority(at(59)));
        assert_eq!(busy.eviction_priority(at(59)), None);
        assert!(
            busy.eviction_priority(at(60)).is_some() && busy.eviction_priority(at(60)) < idle.eviction_priority(at(60))
        );
        evicted.evicted = true;
        assert_eq!(evicted.eviction_priority(at(60)), None);
    }
}
