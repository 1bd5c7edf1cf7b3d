//! The requests that wait for a disk.
//!
//! A request that needs the disk takes one of a few *slots*, and keeps it until it has all its data. It is rejected if
//! the queue for the slots is too long. Requests whose data is cached never enter that queue.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use tokio::sync::{Semaphore, SemaphorePermit};
use trellis_env::Env;
use trellis_locks::Mutex;

/// More concurrent reads would mainly delay the commits of a hard disk.
const SLOTS_PER_DISK: u32 = 8;
/// A request may always join a queue that is shorter than this.
const QUEUE_MIN: u32 = 64;

/// Too many requests are waiting for the disk. The request's change was not stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("too many requests are waiting for the disk")]
pub struct Overloaded;

/// The slots for the rows or the blocks of one node, and their queue.
pub(crate) struct DiskQueue {
    env: Env,
    /// The longest that a request waits for a slot.
    timeout: Duration,
    slot_count: u32,
    slots: Semaphore,
    /// The number of waiting requests.
    length: AtomicU32,
    times: Mutex<Times>,
}

#[derive(Default)]
struct Times {
    /// The moving average of the time for which a request holds a slot.
    mean_hold: Duration,
    /// The moving average of the disk time of a request for a single row or block.
    mean_single_load: Duration,
    /// When a request last got a slot, in monotonic time.
    advanced_at: Duration,
}

/// A request's place in the queue.
struct QueueEntry<'a>(&'a DiskQueue);

/// The permission to read from the disk.
pub(crate) struct Slot<'a> {
    queue: &'a DiskQueue,
    pub(super) acquired_at: Duration,
    is_page: bool,
    _permit: SemaphorePermit<'a>,
}

impl DiskQueue {
    /// A queue for requests whose senders wait for `deadline`.
    pub(crate) fn new(env: Env, disk_count: usize, deadline: Duration) -> Self {
        let slot_count = SLOTS_PER_DISK * u32::from(u16::try_from(disk_count.max(1)).unwrap_or(u16::MAX));
        DiskQueue {
            env,
            timeout: deadline / 2,
            slot_count,
            slots: Semaphore::new(slot_count as usize),
            length: AtomicU32::new(0),
            times: Mutex::default(),
        }
    }

    /// Waits for a slot. `is_page` is whether the request reads many rows.
    pub(crate) async fn acquire(&self, is_page: bool) -> Result<Slot<'_>, Overloaded> {
        let _entry = self.enqueue()?;
        let permit = match self.slots.try_acquire() {
            Ok(permit) => Some(permit),
            Err(_) => (self.env.timeout(self.timeout, self.slots.acquire()).await.ok()).and_then(Result::ok),
        };
        let slot = Slot { queue: self, acquired_at: self.now(), is_page, _permit: permit.ok_or(Overloaded)? };
        self.times.lock().advanced_at = slot.acquired_at;
        Ok(slot)
    }

    /// Whether a request would have to wait.
    pub(crate) fn is_full(&self) -> bool {
        self.slots.available_permits() == 0
    }

    /// The disk time that a request for a single row or block has recently needed.
    pub(crate) fn single_load_time(&self) -> Duration {
        self.times.lock().mean_single_load
    }

    /// The monotonic time.
    pub(super) fn now(&self) -> Duration {
        self.env.clock.monotonic()
    }

    /// Rejects a request at once if it would probably wait for more than half of the timeout. Waiting requests would
    /// otherwise fill the peer connections, and so delay cached reads.
    fn enqueue(&self) -> Result<QueueEntry<'_>, Overloaded> {
        let now = self.now();
        let times = self.times.lock();
        // A stalled disk releases no slot, which the average does not show.
        let hold = times.mean_hold.max(now.saturating_sub(times.advanced_at));
        let length = self.length.load(Ordering::Relaxed);
        if length >= QUEUE_MIN && hold * length / self.slot_count > self.timeout / 2 {
            return Err(Overloaded);
        }
        self.length.fetch_add(1, Ordering::Relaxed);
        Ok(QueueEntry(self))
    }
}

impl Drop for QueueEntry<'_> {
    fn drop(&mut self) {
        self.0.length.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        let hold = self.queue.now().saturating_sub(self.acquired_at);
        let mut times = self.queue.times.lock();
        times.mean_hold = (7 * times.mean_hold + hold) / 8;
        if !self.is_page {
            // Concurrent requests wait for each other.
            let free = u32::try_from(self.queue.slots.available_permits()).unwrap_or(0);
            let holders = self.queue.slot_count.saturating_sub(free).max(1);
            times.mean_single_load = (7 * times.mean_single_load + hold / holders) / 8;
        }
    }
}
