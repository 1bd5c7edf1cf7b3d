//! The limit on the total [memory](super::footprint) of the connections of all ports.
//!
//! Most of that memory is allocated by libraries and the kernel as data arrives, so it cannot be reserved in advance. It
//! is limited in two steps instead:
//!
//! 1. When it becomes [scarce](ConnectionMemory::is_scarce), few requests may wait for the
//!    [budget](crate::http::budget). The others fail with `SlowDown`.
//! 2. At the limit, connections are closed in the order of their [`Expendability`].
//!
//! The kernel's buffers for [new connections](super::arrivals) and for [fast uploads](super::unread) are limited
//! separately.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::time::Instant;
use tracing::warn;
use trellis_locks::Mutex;

use super::activity::{Activity, WeakActivity};
use super::now;
use crate::http::budget::account::{Account, Ledger};

/// The minimum time between two warnings.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The memory of the process's connections. It fits the most polls that the K2V port accepts.
pub(crate) static CONNECTIONS: ConnectionMemory = ConnectionMemory::new(144 << 20);

/// A limit, and the connections that share it.
pub(crate) struct ConnectionMemory {
    limit_bytes: usize,
    total_bytes: AtomicUsize,
    /// The part of the total that belongs to connections with a request in progress.
    busy_bytes: AtomicUsize,
    registry: Mutex<Registry>,
}

struct Registry {
    connections: BTreeMap<usize, WeakActivity>,
    warned_at: Option<Instant>,
}

/// The memory that is counted for one connection.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Charge {
    pub(super) bytes: usize,
    pub(super) is_busy: bool,
}

/// How a connection uses its memory.
pub(super) struct Usage {
    pub(super) account: Account,
    pub(super) bytes: usize,
    pub(super) requests: usize,
    /// Whether closing it interrupts no request.
    pub(super) is_idle: bool,
    /// Whether the server is waiting for a [slow](crate::http::budget::client) client.
    pub(super) is_slow: bool,
    /// How far the client has fallen behind. It is zero while the client waits for the server.
    pub(super) lag: Duration,
    pub(super) active_since: Instant,
}

/// Orders connections for closing, highest first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Expendability {
    is_idle: bool,
    is_slow: bool,
    /// The [load](crate::http::budget::account) of its account, so that a busy client displaces only its own requests.
    load: usize,
    lag: Duration,
    bytes_per_request: usize,
    /// Among equal requests, the newest is interrupted, so that the others finish even if its client keeps retrying.
    active_since: Instant,
}

impl Usage {
    fn expendability(&self, ledger: &Ledger) -> Expendability {
        Expendability {
            is_idle: self.is_idle,
            is_slow: self.is_slow,
            load: ledger.load(self.account),
            lag: self.lag,
            bytes_per_request: self.bytes / self.requests.max(1),
            active_since: self.active_since,
        }
    }
}

impl ConnectionMemory {
    pub(crate) const fn new(limit_bytes: usize) -> ConnectionMemory {
        ConnectionMemory {
            limit_bytes,
            total_bytes: AtomicUsize::new(0),
            busy_bytes: AtomicUsize::new(0),
            registry: Mutex::new(Registry { connections: BTreeMap::new(), warned_at: None }),
        }
    }

    /// Whether the connections with requests in progress use most of the memory.
    pub(crate) fn is_scarce(&self) -> bool {
        self.busy_bytes.load(Ordering::Relaxed) > self.limit_bytes / 4 * 3
    }

    pub(super) fn register(&self, id: usize, connection: WeakActivity) {
        self.registry.lock().connections.insert(id, connection);
    }

    pub(super) fn unregister(&self, id: usize) {
        self.registry.lock().connections.remove(&id);
    }

    /// Replaces the charge of a connection. Returns whether it has grown beyond the limit, in which case the caller must
    /// call [`Self::close_excess`] once it holds no lock.
    pub(super) fn replace(&self, old: Charge, new: Charge) -> bool {
        let busy_bytes = |charge: Charge| usize::from(charge.is_busy) * charge.bytes;
        // Atomic additions wrap, so they can also subtract.
        (self.busy_bytes).fetch_add(busy_bytes(new).wrapping_sub(busy_bytes(old)), Ordering::Relaxed);
        let before = (self.total_bytes).fetch_add(new.bytes.wrapping_sub(old.bytes), Ordering::Relaxed);
        new.bytes > old.bytes && before + (new.bytes - old.bytes) > self.limit_bytes
    }

    /// Closes connections until a sixteenth of the memory is free, so that they are not sorted for every request.
    pub(super) fn close_excess(&self) {
        let now = now();
        let mut registry = self.registry.lock();
        if registry.warned_at.is_none_or(|last| now >= last + WARNING_INTERVAL) {
            registry.warned_at = Some(now);
            warn!("memory for connections exhausted; closing idle and slow connections first");
        }
        let connections: Vec<Activity> = (registry.connections.values()).filter_map(WeakActivity::upgrade).collect();
        // Dropping a connection needs the lock.
        drop(registry);
        let mut candidates: Vec<(&Activity, Usage)> =
            (connections.iter()).filter_map(|connection| Some((connection, connection.usage(now)?))).collect();
        let mut ledger = Ledger::new();
        for (_, usage) in &candidates {
            ledger.add(usage.account, usage.bytes);
        }
        candidates.sort_by_cached_key(|(_, usage)| Reverse(usage.expendability(&ledger)));
        let has_excess = || self.total_bytes.load(Ordering::Relaxed) > self.limit_bytes - self.limit_bytes / 16;
        (candidates.iter().take_while(|_| has_excess())).for_each(|(connection, _)| connection.evict());
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures_util::FutureExt as _;
    use http_body_util::Full;
    use hyper::{Request, Version};
    use tokio::time::sleep;

    use super::*;
    use crate::bucket::Caller;
    use crate::http::budget::client::Client;
    use crate::http::connection::activity::OpenRequest;
    use crate::http::connection::footprint::RequestSize;

    const MIB: usize = 1 << 20;

    fn new_memory(limit_bytes: usize) -> &'static ConnectionMemory {
        Box::leak(Box::new(ConnectionMemory::new(limit_bytes)))
    }

    /// A connection with a request in progress.
    fn open(memory: &'static ConnectionMemory, version: Version, sizes: (usize, usize)) -> (Activity, OpenRequest) {
        let request = Request::builder().header("x-padding", "x".repeat(sizes.0));
        let request = request.body(Full::new(Bytes::from(vec![0; sizes.1]))).unwrap();
        let connection = Activity::with_memory(1, 1, memory);
        connection.record_received(sizes.0);
        let open_request = connection.open_request(version, RequestSize::of(&request));
        (connection, open_request)
    }

    fn is_closed(connection: &Activity) -> bool {
        connection.evicted().now_or_never().is_some()
    }

    #[tokio::test(start_paused = true)]
    async fn idle_connections_are_closed_first_then_slow_then_large_and_then_new_ones() {
        let memory = new_memory(2 * MIB);
        let small = || open(memory, Version::HTTP_11, (0, 0));
        let old = small();
        let (idle, _) = small();
        let slow = small();
        slow.0.record_blocked();
        let headers = open(memory, Version::HTTP_11, (60_000, 0));
        let upload = open(memory, Version::HTTP_2, (0, MIB));
        let watched = [&idle, &slow.0, &upload.0, &headers.0, &old.0];
        let mut crowd = Vec::new();
        let mut closed = Vec::new();
        for _ in 0..100 {
            sleep(Duration::from_secs(1)).await;
            crowd.push(small());
            closed.extend((0..watched.len()).filter(|index| is_closed(watched[*index])));
            assert!(memory.total_bytes.load(Ordering::Relaxed) <= 2 * MIB);
        }
        assert_eq!(closed, [0, 1, 2, 3]);
        assert!(memory.is_scarce() && !is_closed(&crowd[0].0));
    }

    #[tokio::test(start_paused = true)]
    async fn crowd_of_requests_closes_slow_uploads_and_then_its_own_but_not_those_of_other_clients() {
        let memory = new_memory(4 * MIB);
        let request = |operation, body_bytes| {
            let request = open(memory, Version::HTTP_11, (0, body_bytes));
            (request.0).record_account(Account::new(&Caller::Anonymous, None, operation));
            request
        };
        let unread = Activity::with_memory(1, 1, memory);
        let slow = request("UploadPart", MIB);
        let slow_client = Client::new(&slow.0);
        slow_client.start_transfer();
        let mut crowd = Vec::new();
        let mut others = vec![request("ListObjects", 0)];
        sleep(Duration::from_secs(5)).await;
        for round in 0..200 {
            sleep(Duration::from_millis(1)).await;
            crowd.push(request("GetObject", 0));
            // These uploads are larger than the requests of the crowd, and newer than most.
            if round % 50 == 0 {
                others.push(request("PutObject", MIB));
            }
            assert!(memory.total_bytes.load(Ordering::Relaxed) <= 4 * MIB);
            let is_evicted = |connection: &Activity| connection.usage(now()).is_none();
            assert!(is_evicted(&slow.0) || !crowd.iter().any(|request| is_evicted(&request.0)));
        }
        assert!(is_closed(&slow.0) && !is_closed(&crowd[0].0));
        assert!(!is_closed(&unread) && !others.iter().any(|request| is_closed(&request.0)));
    }

    #[tokio::test]
    async fn body_of_a_rejected_request_counts_until_the_connection_closes() {
        let memory = new_memory(2 * MIB);
        let (connection, request) = open(memory, Version::HTTP_11, (0, MIB));
        connection.mark_body_unread();
        drop(request);
        assert_eq!(memory.total_bytes.load(Ordering::Relaxed) >> 10, 152);
    }

    #[tokio::test]
    async fn memory_is_released_with_requests_and_connections() {
        let memory = new_memory(2 * MIB);
        let bytes = || [&memory.total_bytes, &memory.busy_bytes].map(|bytes| bytes.load(Ordering::Relaxed) >> 10);
        let (connection, request) = open(memory, Version::HTTP_11, (100, MIB));
        assert_eq!(bytes(), [176, 176]);
        connection.record_parked();
        assert_eq!(bytes(), [8, 8]);
        connection.record_received(1);
        connection.record_sent(MIB);
        drop(request);
        assert_eq!(bytes(), [152, 0]);
        drop(connection);
        assert!(bytes() == [0, 0] && memory.registry.lock().connections.is_empty());
    }
}
