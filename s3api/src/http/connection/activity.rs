//! Activity tracking and timeouts of client connections.
//!
//! hyper limits the time to receive HTTP/1 request headers, but not the time until the HTTP version is detected, and
//! has no such limits for HTTP/2. The server therefore enforces its own timeouts, in the same way for all versions: the
//! socket reports transferred bytes, the server reports requests, and [`State::deadline`] computes when to close the
//! connection.

use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use hyper::body::{Body, Frame, SizeHint};
use hyper::header::CONTENT_LENGTH;
use hyper::{Response, Version};
use tokio::sync::{Notify, OwnedSemaphorePermit};
use tokio::time::{Instant, sleep_until};
use trellis_locks::Mutex;

use super::arrivals::FIRST_REQUEST_WAIT;
use super::footprint::{Footprint, RequestSize};
use super::memory::{CONNECTIONS, Charge, ConnectionMemory, Usage};
use super::now;
use super::yielding::record_small_request;
use crate::http::budget::account::Account;
use crate::http::budget::client::{Client, SLOW_LAG};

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

/// A reference that does not keep a connection's state alive.
pub(super) struct WeakActivity(Weak<Shared>);

struct Shared {
    limits: Limits,
    memory: &'static ConnectionMemory,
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
    /// Whether the connection was evicted.
    evicted: bool,
    /// Whether the connection closes after the next response.
    closing: bool,
    /// Whether the connection's only request is a download. Never set in HTTP/2, where other requests share the
    /// connection.
    downloading: bool,
    /// The connection's slot among the [new connections](super::arrivals) of its port.
    arrival: Option<OwnedSemaphorePermit>,
    /// The account of the latest authenticated request.
    account: Account,
    /// The clients of the bodies that are being transferred.
    transfers: Vec<Weak<Client>>,
    footprint: Footprint,
    /// What is counted for the connection in its [`ConnectionMemory`].
    charge: Charge,
}

/// A response body that keeps its request in progress until it is dropped.
pub(crate) struct OpenBody<B> {
    body: B,
    _request: OpenRequest,
}

/// A guard that counts a request as in progress.
pub(crate) struct OpenRequest(Activity, RequestSize);

/// Orders connections for eviction, highest first: idle ones before busy ones, then by how long they have been silent.
pub(crate) type EvictionPriority = (bool, Duration);

impl Activity {
    /// Starts tracking a newly accepted connection.
    pub(crate) fn new(header_timeout_ms: u64, idle_timeout_ms: u64) -> Activity {
        Activity::with_memory(header_timeout_ms, idle_timeout_ms, &CONNECTIONS)
    }

    /// Like [`Self::new`], for a connection that counts against this limit.
    pub(crate) fn with_memory(
        header_timeout_ms: u64,
        idle_timeout_ms: u64,
        memory: &'static ConnectionMemory,
    ) -> Activity {
        let limits =
            Limits { headers: Duration::from_millis(header_timeout_ms), idle: Duration::from_millis(idle_timeout_ms) };
        let shared = Arc::new(Shared { limits, memory, state: Mutex::new(State::new(now())), eviction: Notify::new() });
        memory.register(shared.id(), WeakActivity(Arc::downgrade(&shared)));
        let activity = Activity(shared);
        activity.update(|_| {});
        activity
    }

    /// Keeps a slot until the first request has been read, or the client has failed to send it promptly.
    pub(super) fn hold_until_first_request(&self, slot: OwnedSemaphorePermit) {
        self.0.state.lock().arrival = Some(slot);
    }

    /// Attributes the memory of the connection to this account.
    pub(crate) fn record_account(&self, account: Account) {
        self.0.state.lock().account = account;
    }

    /// Records a transfer, whose lag counts as that of the connection until the client is dropped.
    pub(crate) fn record_transfer(&self, client: &Arc<Client>) {
        let transfers = &mut self.0.state.lock().transfers;
        transfers.retain(|transfer| transfer.strong_count() > 0);
        transfers.push(Arc::downgrade(client));
    }

    /// Records that the connection uses TLS.
    pub(crate) fn record_tls(&self) {
        self.update(|state| state.footprint.has_tls = true);
    }

    /// Records that bytes were received.
    pub(crate) fn record_received(&self, bytes: usize) {
        self.update(|state| {
            state.record_received(now());
            state.footprint.record_received(bytes);
        });
    }

    /// Records that bytes were sent.
    pub(crate) fn record_sent(&self, bytes: usize) {
        self.update(|state| {
            (state.last_transfer, state.blocked) = (now(), false);
            state.footprint.record_sent(bytes);
        });
    }

    /// Records that a write could not proceed.
    pub(crate) fn record_blocked(&self) {
        self.update(|state| state.blocked = true);
    }

    /// Records that the connection has been taken out of the HTTP library while a poll waits.
    pub(crate) fn record_parked(&self) {
        self.update(|state| state.footprint.park());
    }

    /// Whether the last write is still waiting for the client to read.
    pub(crate) fn is_blocked(&self) -> bool {
        self.0.state.lock().blocked
    }

    /// Records the start of a request.
    pub(crate) fn open_request(&self, version: Version, size: RequestSize) -> OpenRequest {
        self.update(|state| {
            state.footprint.open(size, state.requests == 0);
            state.open(version);
        });
        OpenRequest(self.clone(), size)
    }

    /// Whether a request is in progress.
    pub(crate) fn has_open_request(&self) -> bool {
        self.0.state.lock().requests > 0
    }

    /// Records that a response was sent before its request was completely received.
    pub(crate) fn mark_body_unread(&self) {
        self.update(|state| state.footprint.has_unread_body = true);
    }

    /// Whether the client may still be sending when the connection ends.
    pub(crate) fn may_be_sending(&self) -> bool {
        self.0.state.lock().may_be_sending()
    }

    /// Completes when the connection has timed out.
    pub(crate) async fn timed_out(&self) {
        let Limits { headers, idle } = self.0.limits;
        // The connection's own task frees the slot, so that it stays occupied while the server is too busy to read.
        if self.0.state.lock().arrival.is_some() {
            let accepted_at = self.0.state.lock().idle_since;
            sleep_until(accepted_at + FIRST_REQUEST_WAIT.min(headers).min(idle)).await;
            self.0.state.lock().arrival = None;
        }
        loop {
            let now = now();
            let deadline = self.0.state.lock().deadline(self.0.limits);
            if deadline <= now {
                return;
            }
            // Activity during the sleep cannot set a deadline that is nearer than the shortest timeout.
            sleep_until(deadline.min(now + headers.min(idle))).await;
        }
    }

    /// The connection's priority for eviction, or `None` if it must not be evicted.
    pub(crate) fn eviction_priority(&self) -> Option<EvictionPriority> {
        self.0.state.lock().eviction_priority(now())
    }

    /// How the connection uses its memory, or `None` if it has been evicted.
    pub(super) fn usage(&self, now: Instant) -> Option<Usage> {
        let state = self.0.state.lock();
        (!state.evicted).then(|| state.usage(now))
    }

    /// Evicts the connection to free its slot or its memory for another one.
    pub(crate) fn evict(&self) {
        self.update(|state| state.evicted = true);
        self.0.eviction.notify_one();
    }

    /// Whether the connection was evicted while its client was not reading a response.
    pub(super) fn has_abandoned_response(&self) -> bool {
        let state = self.0.state.lock();
        state.evicted && state.blocked
    }

    /// Completes when the connection is evicted.
    pub(crate) async fn evicted(&self) {
        self.0.eviction.notified().await;
    }

    /// Starts a graceful shutdown: from now on, each HTTP/1 response announces that the connection will close.
    pub(crate) fn close_gracefully(&self) {
        self.0.state.lock().closing = true;
    }

    /// Whether a response in this version must have `Connection: close`. HTTP/2 uses a GOAWAY frame instead.
    pub(crate) fn must_announce_close(&self, version: Version) -> bool {
        version < Version::HTTP_2 && self.0.state.lock().closing
    }

    /// Whether the client is known to use HTTP/2.
    pub(crate) fn is_http2(&self) -> bool {
        self.0.state.lock().is_http2()
    }

    /// Whether the connection is only sending a large response body.
    pub(crate) fn is_downloading(&self) -> bool {
        self.0.state.lock().downloading
    }

    /// Whether the connection is receiving a large request body over HTTP/1, which has no flow control of its own.
    pub(super) fn is_uploading(&self) -> bool {
        let state = self.0.state.lock();
        !state.is_http2() && state.footprint.expects_large_body()
    }

    /// Changes the state in a way that can affect the connection's memory.
    fn update(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.0.state.lock();
        change(&mut state);
        let new = state.current_charge();
        let old = std::mem::replace(&mut state.charge, new);
        let has_excess = new != old && self.0.memory.replace(old, new);
        drop(state);
        if has_excess {
            self.0.memory.close_excess();
        }
    }
}

impl WeakActivity {
    pub(super) fn upgrade(&self) -> Option<Activity> {
        self.0.upgrade().map(Activity)
    }
}

impl Shared {
    fn id(&self) -> usize {
        std::ptr::from_ref(self).addr()
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.memory.unregister(self.id());
        let state = self.state.get_mut();
        self.memory.replace(state.charge, Charge::default());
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
            evicted: false,
            closing: false,
            downloading: false,
            arrival: None,
            account: Account::default(),
            transfers: Vec::new(),
            footprint: Footprint::default(),
            charge: Charge::default(),
        }
    }

    /// An evicted connection counts for nothing, because its memory is about to be freed.
    fn current_charge(&self) -> Charge {
        if self.evicted {
            Charge::default()
        } else {
            Charge {
                bytes: self.footprint.bytes(self.requests, self.is_http2(), self.blocked),
                is_busy: self.is_busy(),
            }
        }
    }

    fn usage(&self, now: Instant) -> Usage {
        let silence = now.saturating_duration_since(self.last_transfer.max(self.idle_since));
        let is_silent = silence >= Duration::from_millis(IDLE_MIN_MS);
        // A new connection is neither idle nor slow, because its request may be waiting in the kernel.
        let is_new = self.version.is_none();
        let transfers = self.transfers.iter().filter_map(Weak::upgrade);
        let socket_lag = if self.blocked || is_new { silence } else { Duration::ZERO };
        let lag = transfers.map(|client| client.lag(now)).fold(socket_lag, Duration::max);
        Usage {
            account: self.account,
            bytes: self.charge.bytes,
            requests: self.requests,
            is_idle: !is_new && !self.is_busy() && (is_silent || self.footprint.has_unread_body),
            is_slow: !is_new && lag >= SLOW_LAG,
            lag,
            active_since: self.idle_since,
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
        self.arrival = None;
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
            self.headers_since.map_or(self.idle_since + limits.idle, |since| since + limits.headers)
        }
    }

    fn eviction_priority(&self, now: Instant) -> Option<EvictionPriority> {
        let min_silence_ms = if self.is_busy() { STALLED_MIN_MS } else { IDLE_MIN_MS };
        let silence = now - self.last_transfer;
        let is_evictable = !self.evicted && silence >= Duration::from_millis(min_silence_ms);
        is_evictable.then_some((!self.is_busy(), silence))
    }

    fn may_be_sending(&self) -> bool {
        self.footprint.has_unread_body || self.headers_since.is_some() || self.is_http2()
    }
}

impl OpenRequest {
    /// Keeps the request in progress until the response body has been handed to the connection.
    pub(crate) fn attach_to<B>(self, response: Response<B>) -> Response<OpenBody<B>> {
        let length = response.headers().get(CONTENT_LENGTH);
        if length.and_then(|length| length.to_str().ok()?.parse().ok()) > Some(DOWNLOAD_BYTES) {
            let mut state = self.0.0.state.lock();
            state.downloading = !state.is_http2();
        } else {
            record_small_request();
        }
        response.map(|body| OpenBody { body, _request: self })
    }
}

impl Drop for OpenRequest {
    fn drop(&mut self) {
        self.0.update(|state| {
            state.footprint.close(self.1);
            state.close(now());
        });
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
mod tests;
