//! What happens on a connection, and how long it may stay as it is.
//!
//! The HTTP library limits how long the head of an HTTP/1 request may take, but not how long a client may leave open which
//! version it speaks, and nothing of HTTP/2. So the front door watches its connections itself, in one way for all
//! versions: the socket tells of bytes, the front door of requests, and [`State::deadline`] says when it has been
//! enough.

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
use super::yielding::note_small_request;

/// How long nothing may move, in either direction, while a request is answered. A client may well pause in the middle of a
/// download, to work on what it has, and its place is taken where others need it; one that has gone without a word must not
/// keep it forever.
const STALLED_MAX_MS: u64 = 24 * 3600 * 1000;
/// How long such a connection is left alone when others need its place.
const STALLED_MIN_MS: u64 = 60_000;
/// How long one without a request is left alone then: its request may be on its way.
const IDLE_MIN_MS: u64 = 1_000;
/// A longer body is a download. A shorter one is sent before moving to another thread would pay.
const DOWNLOAD_BYTES: u64 = 1 << 20;

/// What happens on one connection. Clones are about the same one.
#[derive(Clone)]
pub(crate) struct Activity(Arc<Shared>);

struct Shared {
    limits: Limits,
    state: Mutex<State>,
    dismissal: Notify,
}

/// How long a client may take.
#[derive(Debug, Clone, Copy)]
struct Limits {
    /// For the head of a request.
    head: Duration,
    /// Between two requests.
    idle: Duration,
}

#[derive(Debug)]
struct State {
    /// How many requests are being answered.
    requests: usize,
    /// What the client speaks, once it has sent a request.
    version: Option<Version>,
    /// When the last request was answered; before that, when the connection was made.
    idle_since: Instant,
    /// When the first byte behind that arrived. HTTP/2 has more than requests to send, so that it says nothing there.
    head_since: Option<Instant>,
    /// When the last byte moved, in either direction.
    moved: Instant,
    /// Whether the client takes no more bytes at the moment.
    blocked: bool,
    /// Whether the client may still be sending a body that nobody reads.
    unread: bool,
    /// Whether it was told to make room.
    dismissed: bool,
    /// Whether the next answer is the last one.
    leaving: bool,
    /// Whether its only request is a download. Those of HTTP/2 share their connection with others.
    downloading: bool,
}

/// The body of an answer; while it lives, its request is open.
pub(crate) struct OpenBody<B> {
    body: B,
    _request: OpenRequest,
}

/// A request that is being answered.
pub(crate) struct OpenRequest(Activity);

/// How readily a connection can be spared: those without a request first, and of these the one that is silent longest.
pub(crate) type Spare = (bool, Duration);

impl Activity {
    /// A connection that was made just now.
    pub(crate) fn new(head_timeout_ms: u64, idle_timeout_ms: u64) -> Activity {
        let limits = Limits {
            head: Duration::from_millis(head_timeout_ms),
            idle: Duration::from_millis(idle_timeout_ms),
        };
        Activity(Arc::new(Shared {
            limits,
            state: Mutex::new(State::new(now())),
            dismissal: Notify::new(),
        }))
    }

    /// Bytes came in.
    pub(crate) fn received(&self) {
        self.state().received(now());
    }

    /// Bytes went out.
    pub(crate) fn sent(&self) {
        let mut state = self.state();
        state.moved = now();
        state.blocked = false;
    }

    /// Bytes could not go out.
    pub(crate) fn blocked(&self) {
        self.state().blocked = true;
    }

    /// Whether the last write is still waiting for the client to read.
    pub(crate) fn is_blocked(&self) -> bool {
        self.state().blocked
    }

    /// A request begins.
    pub(crate) fn open(&self, version: Version) -> OpenRequest {
        self.state().open(version);
        OpenRequest(self.clone())
    }

    /// The last answer was given before the client had sent all of its request.
    pub(crate) fn leave_unread(&self) {
        self.state().unread = true;
    }

    /// Whether the client may still be sending when the connection ends.
    pub(crate) fn may_be_sending(&self) -> bool {
        self.state().may_be_sending()
    }

    /// Returns when the client has taken too long.
    pub(crate) async fn overdue(&self) {
        let Limits { head, idle } = self.0.limits;
        loop {
            let (now, deadline) = (now(), self.state().deadline(self.0.limits));
            if deadline <= now {
                return;
            }
            // Nothing that happens meanwhile sets a deadline nearer than the shortest limit.
            sleep_until(deadline.min(now + head.min(idle))).await;
        }
    }

    /// How readily it can be spared, if at all.
    pub(crate) fn spare(&self) -> Option<Spare> {
        self.state().spare(now())
    }

    /// Tells it to make room for another.
    pub(crate) fn dismiss(&self) {
        self.state().dismissed = true;
        self.0.dismissal.notify_one();
    }

    /// Returns when it is told to make room.
    pub(crate) async fn dismissed(&self) {
        self.0.dismissal.notified().await;
    }

    /// From now on each answer is the last of its connection, where the client can be told so.
    pub(crate) fn leave(&self) {
        self.state().leaving = true;
    }

    /// Whether an answer in this version has to say that it is the last one. HTTP/2 has a frame for that.
    pub(crate) fn has_to_say_that_it_leaves(&self, version: Version) -> bool {
        version < Version::HTTP_2 && self.state().leaving
    }

    /// Whether the client speaks HTTP/2, as far as is known.
    pub(crate) fn has_streams(&self) -> bool {
        self.state().has_streams()
    }

    /// Whether it has nothing to do but to send a large body.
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
            head_since: None,
            moved: now,
            blocked: false,
            unread: false,
            dismissed: false,
            leaving: false,
            downloading: false,
        }
    }

    fn received(&mut self, now: Instant) {
        self.moved = now;
        if self.requests == 0 && !self.has_streams() {
            self.head_since.get_or_insert(now);
        }
    }

    fn open(&mut self, version: Version) {
        self.requests += 1;
        self.version = Some(version);
        self.head_since = None;
    }

    fn close(&mut self, now: Instant) {
        self.requests -= 1;
        self.downloading = false;
        self.idle_since = now;
    }

    fn has_streams(&self) -> bool {
        self.version >= Some(Version::HTTP_2)
    }

    fn is_busy(&self) -> bool {
        self.requests > 0 || self.blocked
    }

    /// When it has been enough, if nothing happens until then.
    fn deadline(&self, limits: Limits) -> Instant {
        if self.is_busy() {
            self.moved + Duration::from_millis(STALLED_MAX_MS)
        } else if self.version.is_none() {
            self.idle_since + limits.head
        } else {
            self.head_since
                .map_or(self.idle_since + limits.idle, |since| since + limits.head)
        }
    }

    fn spare(&self, now: Instant) -> Option<Spare> {
        let least = if self.is_busy() { STALLED_MIN_MS } else { IDLE_MIN_MS };
        let silent = now - self.moved;
        let spared = !self.dismissed && silent >= Duration::from_millis(least);
        spared.then_some((!self.is_busy(), silent))
    }

    fn may_be_sending(&self) -> bool {
        self.unread || self.head_since.is_some() || self.has_streams()
    }
}

impl OpenRequest {
    /// Keeps the request open until the answer is handed over.
    pub(crate) fn until_the_end_of<B>(self, response: Response<B>) -> Response<OpenBody<B>> {
        let length = response.headers().get(CONTENT_LENGTH);
        if length.and_then(|length| length.to_str().ok()?.parse().ok()) > Some(DOWNLOAD_BYTES) {
            let mut state = self.0.state();
            state.downloading = !state.has_streams();
        } else {
            note_small_request();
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
        head: Duration::from_secs(30),
        idle: Duration::from_secs(180),
    };

    /// A connection of the time 0, and a way to name later times by their seconds.
    fn connection() -> (State, impl Fn(u64) -> Instant) {
        let start = now();
        (State::new(start), move |seconds| start + Duration::from_secs(seconds))
    }

    #[test]
    fn a_first_request_has_the_time_of_a_head() {
        let (mut state, at) = connection();
        assert_eq!(state.deadline(LIMITS), at(30));
        state.received(at(29));
        assert_eq!(state.deadline(LIMITS), at(30), "no byte wins time");
    }

    #[test]
    fn a_later_one_may_wait_long_but_not_arrive_slowly() {
        let (mut state, at) = connection();
        state.received(at(1));
        state.open(Version::HTTP_11);
        state.received(at(2));
        state.close(at(10));
        assert_eq!(state.deadline(LIMITS), at(190));
        state.received(at(100));
        state.received(at(120));
        assert_eq!(state.deadline(LIMITS), at(130));
    }

    #[test]
    fn frames_of_http_2_are_no_requests() {
        let (mut state, at) = connection();
        state.open(Version::HTTP_2);
        state.close(at(10));
        state.received(at(100));
        assert_eq!(state.deadline(LIMITS), at(190));
    }

    #[test]
    fn an_answer_may_take_long_while_bytes_move() {
        let (mut state, at) = connection();
        state.open(Version::HTTP_11);
        state.moved = at(1000);
        assert_eq!(state.deadline(LIMITS), at(1000 + 24 * 3600));
        state.close(at(1000));
        // The answer has left the front door, but not the machine.
        state.blocked = true;
        assert_eq!(state.deadline(LIMITS), at(1000 + 24 * 3600));
    }

    #[test]
    fn the_one_that_is_silent_longest_goes_first_and_those_with_requests_last() {
        let (fresh, at) = connection();
        let (mut idle, mut busy, mut gone) = (State::new(at(0)), State::new(at(0)), State::new(at(0)));
        assert_eq!(fresh.spare(at(0)), None);
        idle.received(at(50));
        busy.open(Version::HTTP_11);
        assert!(fresh.spare(at(59)) > idle.spare(at(59)));
        assert_eq!(busy.spare(at(59)), None);
        assert!(busy.spare(at(60)).is_some() && busy.spare(at(60)) < idle.spare(at(60)));
        gone.dismissed = true;
        assert_eq!(gone.spare(at(60)), None);
    }
}
