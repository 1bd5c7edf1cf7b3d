//! Message size limits, flow control and timeouts of peer connections.
//!
//! The limits of each [`Lane`] are part of the protocol. The calling side respects them by making callers wait, and the
//! serving side closes a connection that exceeds them. A slow peer therefore costs the caller a bounded amount of
//! memory, and so does a hostile member on the serving side.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore, TryAcquireError};

use crate::backlog::QueuedReply;
use crate::{Lane, Message};

/// The maximum size of a control message, including head and body. It fits a row with an inline body of 64 KiB, or a
/// page of a listing.
const CONTROL_MESSAGE_MAX_BYTES: usize = 1 << 20;
/// The maximum size of a bulk message. It fits a K2V item that merges the values of several replicas.
const BULK_MESSAGE_MAX_BYTES: usize = 8 << 20;

/// Messages up to this size overtake longer ones.
const CONTROL_SHORT_MAX_BYTES: usize = 16 << 10;
const BULK_SHORT_MAX_BYTES: usize = 256 << 10;

/// The maximum number of requests in flight on one connection.
const CONTROL_CALLS_MAX: u32 = 4096;
const BULK_CALLS_MAX: u32 = 64;

/// The maximum total size of the requests in flight on one connection. The bulk limit allows 300 MB/s at a round-trip
/// time of 100 ms.
const CONTROL_CALL_MAX_BYTES: u32 = 16 << 20;
const BULK_CALL_MAX_BYTES: u32 = 32 << 20;

/// The maximum number of requests per connection that are executing, or whose reply is queued. Further requests wait
/// before they start: a waiting block read holds a few bytes, whereas its reply holds megabytes.
const CONTROL_CONCURRENCY_MAX: usize = 512;
const BULK_CONCURRENCY_MAX: usize = 32;

impl Lane {
    /// The maximum size of a message on this lane, including head and body.
    pub const fn message_max_bytes(self) -> usize {
        match self {
            Lane::Control => CONTROL_MESSAGE_MAX_BYTES,
            Lane::Bulk => BULK_MESSAGE_MAX_BYTES,
        }
    }

    /// Whether a message of this size is long, which means that shorter ones overtake it.
    pub const fn is_long(self, bytes: usize) -> bool {
        match self {
            Lane::Control => bytes > CONTROL_SHORT_MAX_BYTES,
            Lane::Bulk => bytes > BULK_SHORT_MAX_BYTES,
        }
    }

    pub(crate) const fn concurrency_max(self) -> usize {
        match self {
            Lane::Control => CONTROL_CONCURRENCY_MAX,
            Lane::Bulk => BULK_CONCURRENCY_MAX,
        }
    }

    const fn calls_max(self) -> u32 {
        match self {
            Lane::Control => CONTROL_CALLS_MAX,
            Lane::Bulk => BULK_CALLS_MAX,
        }
    }

    const fn call_max_bytes(self) -> u32 {
        match self {
            Lane::Control => CONTROL_CALL_MAX_BYTES,
            Lane::Bulk => BULK_CALL_MAX_BYTES,
        }
    }
}

impl Message {
    /// The total size of head and body.
    pub fn size_bytes(&self) -> usize {
        self.head.len() + self.body.len()
    }
}

/// Timeouts and intervals of peer connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Timing {
    /// A peer that sends nothing for this long is considered unreachable. The timeout is rounded down to a multiple of
    /// the heartbeat interval.
    ///
    /// The connection then closes. It waits for at least two heartbeat intervals.
    pub peer_timeout_ms: u64,
    /// Interval between heartbeats. At most half of the peer timeout. [Idle connections](networking.md#idle-traffic)
    /// send fewer.
    pub heartbeat_interval_ms: u64,
    /// Timeout for opening a TCP connection, and again for the handshake on it.
    pub handshake_timeout_ms: u64,
    /// Minimum backoff between connection attempts.
    pub reconnect_min_ms: u64,
    /// Maximum backoff between connection attempts.
    pub reconnect_max_ms: u64,
    /// Time for which a stopping node keeps replying to its peers.
    pub close_grace_ms: u64,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            peer_timeout_ms: 2_000,
            heartbeat_interval_ms: 400,
            handshake_timeout_ms: 5_000,
            reconnect_min_ms: 20,
            reconnect_max_ms: 2_000,
            close_grace_ms: 1_000,
        }
    }
}

impl Timing {
    pub(crate) fn handshake_timeout(&self) -> Duration {
        Duration::from_millis(self.handshake_timeout_ms)
    }

    /// The interval between two attempts to replace a relayed connection with a direct one.
    pub(crate) fn relayed_redial_interval(&self) -> Duration {
        Duration::from_millis(self.reconnect_max_ms.saturating_mul(RELAYED_BACKOFF_FACTOR))
    }

    /// The number of heartbeat intervals without incoming data after which a connection closes.
    pub(crate) fn silent_beats_max(&self) -> u64 {
        (self.peer_timeout_ms / self.heartbeat_interval_ms.max(1)).max(2)
    }

    /// The exponential backoff before attempt number `attempt`, counted from 0. `random` is a uniformly random value
    /// for jitter.
    pub fn backoff(&self, attempt: u32, random: u64) -> Duration {
        let doubled = self.reconnect_min_ms.saturating_mul(1 << attempt.min(16));
        let longest = doubled.clamp(self.reconnect_min_ms, self.reconnect_max_ms.max(self.reconnect_min_ms));
        let jitter_ms = random % (longest - self.reconnect_min_ms + 1);
        Duration::from_millis(self.reconnect_min_ms + jitter_ms)
    }

    /// The backoff after other nodes have responded at all addresses of a peer in `rounds` consecutive rounds.
    pub(crate) fn wrong_node_backoff(&self, rounds: usize) -> Duration {
        let doubled = self.reconnect_max_ms.saturating_mul(1 << rounds.min(16));
        Duration::from_millis(doubled.min(WRONG_NODE_BACKOFF_MAX_MS.max(self.reconnect_max_ms)))
    }
}

/// A peer with a relayed connection is dialed this many times less often than an unreachable one, because the attempts
/// usually fail for as long as the cluster exists.
const RELAYED_BACKOFF_FACTOR: u64 = 15;

/// The maximum backoff for a peer at whose addresses other nodes respond.
const WRONG_NODE_BACKOFF_MAX_MS: u64 = 5 * 60 * 1000;

/// The flow-control window of one connection, which limits the number and total size of requests in flight.
pub(crate) struct Window {
    calls: Arc<Semaphore>,
    bytes: Arc<Semaphore>,
    calls_max: u32,
}

/// One request's share of a window. Released on drop.
pub(crate) struct Credit {
    _call: OwnedSemaphorePermit,
    _bytes: OwnedSemaphorePermit,
}

/// A request's credit, and its slot among the concurrently served requests. Released on drop.
pub(crate) struct ServingPermit {
    pub(crate) _credit: Credit,
    pub(crate) _slot: OwnedSemaphorePermit,
    /// The memory of the reply, if it is long.
    pub(crate) _queued: Option<QueuedReply>,
}

impl Window {
    pub(crate) fn new(lane: Lane) -> Self {
        let semaphore = |permits: u32| Arc::new(Semaphore::new(permits as usize));
        let calls_max = lane.calls_max();
        Self { calls: semaphore(calls_max), bytes: semaphore(lane.call_max_bytes()), calls_max }
    }

    /// Waits for credit. Returns `None` if the connection has closed.
    pub(crate) async fn enter(&self, message: &Message) -> Option<Credit> {
        let call = Arc::clone(&self.calls).acquire_owned().await.ok()?;
        let bytes = Arc::clone(&self.bytes).acquire_many_owned(permits(message)).await.ok()?;
        Some(Credit { _call: call, _bytes: bytes })
    }

    /// Acquires credit for an incoming request without waiting. Fails if the peer has exceeded the window.
    pub(crate) fn claim(&self, message: &Message) -> Result<Credit, TryAcquireError> {
        let call = Arc::clone(&self.calls).try_acquire_owned()?;
        let bytes = Arc::clone(&self.bytes).try_acquire_many_owned(permits(message))?;
        Ok(Credit { _call: call, _bytes: bytes })
    }

    /// Whether nothing is in flight.
    pub(crate) fn is_empty(&self) -> bool {
        self.calls.available_permits() == self.calls_max as usize
    }

    /// Waits until nothing is in flight.
    pub(crate) async fn wait_until_empty(&self) {
        // A closed window fails at once, and there is no need to wait in that case.
        let _ = self.calls.acquire_many(self.calls_max).await;
    }

    /// Fails all current and future waiters.
    pub(crate) fn close(&self) {
        self.calls.close();
        self.bytes.close();
    }
}

fn permits(message: &Message) -> u32 {
    u32::try_from(message.size_bytes()).expect("the message size has been checked")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_of_any_allowed_size_fits_into_its_window() {
        for lane in [Lane::Control, Lane::Bulk] {
            assert!(lane.message_max_bytes() <= lane.call_max_bytes() as usize);
        }
    }

    #[test]
    fn backoff_grows_within_its_bounds() {
        let timing = Timing::default();
        let min = Duration::from_millis(20);
        let max = Duration::from_millis(2_000);
        assert_eq!(timing.backoff(0, u64::MAX), min);
        for attempt in 0..100 {
            let backoffs = (0..3_000).map(|random| timing.backoff(attempt, random));
            assert!(backoffs.clone().all(|backoff| (min..=max).contains(&backoff)), "attempt {attempt}");
            assert!(attempt < 10 || backoffs.max() == Some(max), "attempt {attempt}");
        }
        let inverted = Timing { reconnect_min_ms: 5, reconnect_max_ms: 1, ..timing };
        assert_eq!(inverted.backoff(9, 1234), Duration::from_millis(5));
    }

    #[test]
    fn wrong_node_backoff_doubles_up_to_its_limit() {
        let backoff = |rounds| Timing::default().wrong_node_backoff(rounds).as_secs();
        assert_eq!([1, 2, 3, 7, 8, 1_000].map(backoff), [4, 8, 16, 256, 300, 300]);
    }

    #[test]
    fn peer_timeout_is_at_least_two_heartbeats() {
        let beats = |peer_timeout_ms, heartbeat_interval_ms| {
            Timing { peer_timeout_ms, heartbeat_interval_ms, ..Timing::default() }.silent_beats_max()
        };
        assert_eq!((beats(2_000, 400), beats(100, 400), beats(100, 0)), (5, 2, 100));
    }
}
