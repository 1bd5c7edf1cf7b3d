//! Decides when a fetch may send its request, and to which source.
//!
//! A source has a window of about one second of data at its measured rate. Further requests wait here instead of in the
//! source's send queue, so that they can still go to whichever source has capacity first. Waiting downloads are served
//! round-robin, and all background work together counts as one download. The first block of a new download therefore
//! does not wait for the prefetched blocks of the others.
//!
//! Windows and thresholds are measured in [small blocks](crate::Limits::small_block_bytes).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::{Semaphore, SemaphorePermit, oneshot};
use trellis_env::Env;
use trellis_locks::{Mutex, MutexGuard};
use trellis_spec::quorum::NodeId;
use trellis_storage::BLOCK_MAX_BYTES;

use super::read_ahead::DiskOrder;
use super::sources::Source;

/// The smallest window, in blocks. With two, the next request has arrived before the source finishes a reply.
const WINDOW_MIN_BLOCKS: u64 = 2;
/// The rate at which an unmeasured source is compared with others: 100 Mbit/s. It is tried before a slow source, but
/// does not displace a fast one.
const ASSUMED_BYTES_PER_S: u64 = 12_500_000;
/// The age at which a measurement is discarded, so that a source that was once slow is tried again.
const MEASUREMENT_MAX_AGE: Duration = Duration::from_secs(300);
/// A reply below this fraction of a block measures latency rather than bandwidth.
const SAMPLE_MIN_FRACTION: u64 = 32;
/// A request for at most this fraction of a block is short. A client's short request never waits.
const SHORT_FRACTION: u64 = 4;
/// The memory for the blocks that all syncs and repairs have requested and not yet stored.
const SYNC_MEMORY_BYTES: usize = 32 << 20;
/// The total size of the blocks that are reconstructed for clients at once, in blocks. Their fragments need as much again.
const RECONSTRUCTED_BLOCKS: usize = 24;

/// Identifies the fetches of one download. Downloads are served round-robin, and clones count as the same download.
#[derive(Debug, Clone, Default)]
pub struct Download(pub(super) Arc<DownloadState>);

#[derive(Debug, Default)]
pub(super) struct DownloadState {
    pub(super) disk_order: DiskOrder,
    /// The scheduler's sequence number when the download first queued or was last served; 0 before that.
    last_served: AtomicU64,
}

/// What a fetch needs from the scheduler.
#[derive(Debug, Clone)]
pub(super) struct Demand {
    /// The expected size of the reply.
    pub(super) bytes: u64,
    pub(super) is_background: bool,
    download: Download,
    /// The fetches of one download are served in this order.
    position: u64,
}

impl Demand {
    /// The same demand for another amount of data.
    pub(super) fn resized(&self, bytes: u64) -> Demand {
        Demand { bytes, ..self.clone() }
    }
}

/// The requests of one node to all sources. Clones share their state.
#[derive(Clone)]
pub(crate) struct Scheduler(Arc<Shared>);

struct Shared {
    env: Env,
    block_bytes: u64,
    background: Download,
    sync_memory: Semaphore,
    reconstruction_memory: Semaphore,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    loads: BTreeMap<NodeId, Load>,
    /// The waiting requests, by sequence number.
    waiters: BTreeMap<u64, Waiter>,
    sequence: u64,
    /// A moving average of the size of the blocks that syncs have fetched.
    synced_block_bytes: Option<u64>,
}

/// The requests in flight to one source, and its measured rate.
#[derive(Debug, Default, Clone, Copy)]
struct Load {
    bytes: u64,
    /// The part of `bytes` that counts against the window.
    window_bytes: u64,
    /// Decaying sums of the sizes of recent replies, and of the time that the source spent on them.
    sampled_bytes: u64,
    sampled_time: Duration,
    sampled_at: Duration,
}

struct Waiter {
    demand: Demand,
    sources: Vec<Source>,
    grant: oneshot::Sender<Slot>,
}

/// An entry in the queue. Dropping it withdraws the request.
pub(super) struct Queued {
    scheduler: Scheduler,
    number: u64,
    grant: oneshot::Receiver<Slot>,
}

/// The permission for one request to a source. Dropping it lets the next request in.
pub(super) struct Slot {
    scheduler: Scheduler,
    pub(super) node: NodeId,
    /// The size of this reply, and of all that the source owed when the slot was granted.
    pub(super) due_bytes: u64,
    bytes: u64,
    window_bytes: u64,
    pub(super) granted_at: Duration,
}

impl Scheduler {
    pub(crate) fn new(env: Env, block_bytes: usize) -> Self {
        Scheduler(Arc::new(Shared {
            env,
            block_bytes: block_bytes as u64,
            background: Download::default(),
            sync_memory: Semaphore::new(SYNC_MEMORY_BYTES),
            reconstruction_memory: Semaphore::new(RECONSTRUCTED_BLOCKS * block_bytes),
            state: Mutex::default(),
        }))
    }

    /// The demand of a client for the block at `position` in its download.
    pub(super) fn foreground(download: Download, position: u64, bytes: u64) -> Demand {
        Demand { bytes, is_background: false, download, position }
    }

    /// The demand of background work. Inline bodies go before blocks, because one block is as large as many rows.
    pub(super) fn background(&self, bytes: u64) -> Demand {
        Demand {
            bytes,
            is_background: true,
            download: self.0.background.clone(),
            position: if self.is_short(bytes) { 0 } else { self.0.state.lock().next_number() },
        }
    }

    pub(super) fn is_short(&self, bytes: u64) -> bool {
        bytes <= self.0.block_bytes / SHORT_FRACTION
    }

    /// The expected size of a block that a sync fetches. A reference does not record the size.
    pub(crate) fn expected_block_bytes(&self) -> u64 {
        self.0.state.lock().synced_block_bytes.unwrap_or(self.0.block_bytes)
    }

    /// Waits for the memory to sync one more block. Until a block has been synced, it assumes the size `max_bytes`.
    pub(crate) async fn reserve_sync_memory(&self, max_bytes: usize) -> SemaphorePermit<'_> {
        let bytes = self.0.state.lock().synced_block_bytes.unwrap_or(max_bytes as u64);
        let bytes = u32::try_from(bytes.min(BLOCK_MAX_BYTES as u64)).expect("blocks are at most a few MiB");
        let permit = self.0.sync_memory.acquire_many(bytes).await;
        permit.expect("the semaphore is never closed")
    }

    /// Waits for the memory to reconstruct a block. A download is charged only for its range, which can be one byte.
    pub(super) async fn reserve_reconstruction_memory(&self, block_bytes: u32) -> SemaphorePermit<'_> {
        // The block may have been written with a much larger `limits.block_bytes`.
        let total = u32::try_from(RECONSTRUCTED_BLOCKS as u64 * self.0.block_bytes).unwrap_or(u32::MAX);
        let permit = self.0.reconstruction_memory.acquire_many(block_bytes.min(total)).await;
        permit.expect("the semaphore is never closed")
    }

    /// Records the size of a block that a sync has fetched. The estimate rises faster than it falls, because a low one
    /// lets too many requests into a window.
    pub(crate) fn record_block_bytes(&self, bytes: u64) {
        let mut state = self.0.state.lock();
        let average = state.synced_block_bytes.get_or_insert(bytes.max(self.0.block_bytes));
        let weight = if bytes > *average { 2 } else { 8 };
        *average = (*average * (weight - 1) + bytes).div_ceil(weight);
    }

    /// The measured rate of a source, which is at least 1.
    pub(super) fn bytes_per_s(&self, node: NodeId) -> Option<u64> {
        let now = self.now();
        self.0.state.lock().loads.get(&node)?.bytes_per_s(now)
    }

    /// Queues a request for any one of these sources.
    pub(super) fn enqueue(&self, demand: &Demand, sources: Vec<Source>) -> Queued {
        let (sender, grant) = oneshot::channel();
        let mut state = self.0.state.lock();
        let number = state.next_number();
        if demand.download.0.last_served.load(Ordering::Relaxed) == 0 {
            demand.download.0.last_served.store(number, Ordering::Relaxed);
        }
        let waiter = Waiter { demand: demand.clone(), sources, grant: sender };
        state.waiters.insert(number, waiter);
        self.dispatch(state);
        Queued { scheduler: self.clone(), number, grant }
    }

    /// Grants slots until no waiting request has a source with capacity.
    fn dispatch(&self, mut state: MutexGuard<'_, State>) {
        let now = self.now();
        let mut grants = Vec::new();
        while let Some((waiter, source)) = self.take_next(&mut state, now) {
            let Waiter { demand, grant, .. } = waiter;
            demand.download.0.last_served.store(state.next_number(), Ordering::Relaxed);
            let window_bytes = if self.is_exempt(&demand, &source) { 0 } else { demand.bytes };
            let load = state.loads.entry(source.node).or_default();
            load.bytes += demand.bytes;
            load.window_bytes += window_bytes;
            let slot = Slot {
                scheduler: self.clone(),
                node: source.node,
                due_bytes: load.bytes,
                bytes: demand.bytes,
                window_bytes,
                granted_at: now,
            };
            grants.push((grant, slot));
        }
        // A slot whose request has just been withdrawn is dropped, which needs the lock.
        drop(state);
        for (grant, slot) in grants {
            drop(grant.send(slot));
        }
    }

    /// Removes the next request in round-robin order among those that can be sent, and chooses its source.
    fn take_next(&self, state: &mut State, now: Duration) -> Option<(Waiter, Source)> {
        let ready = state.waiters.iter().filter_map(|(number, waiter)| {
            let source = self.choose(&state.loads, waiter, now)?;
            let last_served = waiter.demand.download.0.last_served.load(Ordering::Relaxed);
            Some(((last_served, waiter.demand.position, *number), source))
        });
        let ((_, _, number), source) = ready.min_by_key(|(order, _)| *order)?;
        Some((state.waiters.remove(&number)?, source))
    }

    /// Among the request's sources with capacity, the one that is expected to deliver it first.
    fn choose(&self, loads: &BTreeMap<NodeId, Load>, waiter: &Waiter, now: Duration) -> Option<Source> {
        let block_bytes = self.0.block_bytes;
        let offers = waiter.sources.iter().filter_map(|source| {
            let load = loads.get(&source.node).copied().unwrap_or_default();
            let rate = load.bytes_per_s(now);
            let window = rate.map_or(block_bytes, |rate| rate.max(WINDOW_MIN_BLOCKS * block_bytes));
            let has_capacity = load.window_bytes < window;
            let queue_us = (load.bytes + waiter.demand.bytes) * 1_000_000 / rate.unwrap_or(ASSUMED_BYTES_PER_S);
            let arrival = source.round_trip.unwrap_or_default() + Duration::from_micros(queue_us);
            (has_capacity || self.is_exempt(&waiter.demand, source)).then_some((arrival, *source))
        });
        let best = offers.min_by_key(|(arrival, source)| (source.rank, *arrival, source.node));
        best.map(|(_, source)| source)
    }

    /// Whether a request may be sent regardless of the source's window.
    fn is_exempt(&self, demand: &Demand, source: &Source) -> bool {
        source.is_local() || !demand.is_background && self.is_short(demand.bytes)
    }

    fn now(&self) -> Duration {
        self.0.env.clock.monotonic()
    }
}

impl State {
    fn next_number(&mut self) -> u64 {
        self.sequence += 1;
        self.sequence
    }
}

impl Load {
    fn bytes_per_s(&self, now: Duration) -> Option<u64> {
        let is_measured = self.sampled_bytes > 0 && now.saturating_sub(self.sampled_at) < MEASUREMENT_MAX_AGE;
        let rate = u128::from(self.sampled_bytes) * 1_000_000 / self.sampled_time.as_micros().max(1);
        is_measured.then(|| u64::try_from(rate).unwrap_or(u64::MAX).max(1))
    }

    /// Records a reply. A source sends one reply after another, so its time starts when the previous one ended.
    fn sample(&mut self, bytes: u64, granted_at: Duration, now: Duration) {
        if self.bytes_per_s(now).is_none() {
            (self.sampled_bytes, self.sampled_time) = (0, Duration::ZERO);
        }
        self.sampled_bytes = self.sampled_bytes * 3 / 4 + bytes;
        self.sampled_time = self.sampled_time * 3 / 4 + now.saturating_sub(granted_at.max(self.sampled_at));
        self.sampled_at = now;
    }
}

impl Queued {
    pub(super) async fn granted(&mut self) -> Slot {
        let granted = (&mut self.grant).await;
        granted.expect("a request stays queued until it is granted or withdrawn")
    }
}

impl Drop for Queued {
    fn drop(&mut self) {
        self.scheduler.0.state.lock().waiters.remove(&self.number);
    }
}

impl Slot {
    /// Releases the slot after a reply with `bytes` of data.
    pub(super) fn finish(self, bytes: u64) {
        if bytes > self.scheduler.0.block_bytes / SAMPLE_MIN_FRACTION {
            let now = self.scheduler.now();
            let mut state = self.scheduler.0.state.lock();
            let load = state.loads.entry(self.node).or_default();
            load.sample(bytes, self.granted_at, now);
        }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut state = self.scheduler.0.state.lock();
        let load = state.loads.entry(self.node).or_default();
        load.bytes -= self.bytes;
        load.window_bytes -= self.window_bytes;
        self.scheduler.dispatch(state);
    }
}
