//! Runs synchronous code that reads rows, and repeats it after loading any data that is not cached
//! ([`trellis_storage::cold`]).
//!
//! A request that needs the disk takes one of a few *slots*, and keeps it until it has all its data. It is rejected if
//! the queue for the slots is too long. Requests whose data is cached never enter that queue.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::{Semaphore, SemaphorePermit};
use trellis_env::{Boxed, Env};
use trellis_storage::Rows;
use trellis_storage::cold::{Attempts, Probing};

/// More concurrent reads would mainly delay the commits of a hard disk.
const SLOTS: u32 = 8;
/// A request may always join a queue that is shorter than this.
const QUEUE_MIN: u32 = 64;
/// With this many in the queue, requests [limit their probing](Probing::Recent) until they have a slot. A hard disk's
/// own queue has 64 places.
const CONGESTED_QUEUE: u32 = 16;
/// A page is shortened once it has been loading for this long, but not below this many rows.
const PAGE_TIME: Duration = Duration::from_millis(500);
const PAGE_MIN_ROWS: usize = 8;
/// The number of misses that are loaded together doubles while they take less than this.
const BATCH_TIME: Duration = Duration::from_millis(50);

/// Too many requests are waiting for the disk. The request's change was not stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("too many requests are waiting for the disk")]
pub struct Overloaded;

/// Reads the rows of one node.
pub(crate) struct RowReader {
    env: Env,
    rows: Arc<dyn Rows>,
    /// The longest that a request waits for a slot.
    timeout: Duration,
    slots: Semaphore,
    queue: Mutex<Queue>,
    /// Whether the queue has reached `CONGESTED_QUEUE`. Every request reads this, so it is outside the lock.
    is_congested: AtomicBool,
}

#[derive(Default)]
struct Queue {
    length: u32,
    /// The moving average of the time for which a request holds a slot.
    mean_hold: Duration,
    /// The moving average of the disk time of a request for a single row that is not cached.
    mean_row_load: Duration,
    /// When a request last got a slot, in monotonic time.
    advanced_at: Duration,
}

/// A request's place in the queue.
struct QueueEntry<'a>(&'a RowReader);

struct Slot<'a> {
    reader: &'a RowReader,
    acquired_at: Duration,
    is_page: bool,
    _permit: SemaphorePermit<'a>,
}

/// The state of one request between its attempts.
struct Request<'a> {
    attempts: Attempts,
    /// The number of rows to read; 0 unless the request reads a page.
    limit: usize,
    slot: Option<Slot<'a>>,
}

/// Runs `work` until its data is in memory. It is never rejected, so the number of callers must be bounded.
pub(crate) async fn read<T>(rows: &dyn Rows, mut work: impl FnMut() -> T) -> T {
    let mut attempts = Attempts::default();
    loop {
        if let Some(result) = attempts.run(&mut work) {
            return result;
        }
        load_all(rows, &mut attempts).await;
    }
}

fn load_all<'a>(rows: &'a dyn Rows, attempts: &'a mut Attempts) -> Boxed<'a, ()> {
    Box::pin(attempts.load(rows, usize::MAX))
}

impl RowReader {
    /// A reader for requests whose senders wait for `deadline`.
    pub(crate) fn new(env: Env, rows: Arc<dyn Rows>, deadline: Duration) -> Self {
        RowReader {
            env,
            rows,
            timeout: deadline / 2,
            slots: Semaphore::new(SLOTS as usize),
            queue: Mutex::default(),
            is_congested: AtomicBool::new(false),
        }
    }

    /// Like [`read`], for a request. `work` receives `limit`, or a lower number of rows if the disk is slow.
    pub(crate) async fn serve<T, E: From<Overloaded>>(
        &self,
        limit: usize,
        mut work: impl FnMut(usize) -> Result<T, E>,
    ) -> Result<T, E> {
        let mut request = Request {
            attempts: Attempts::default(),
            limit,
            slot: None,
        };
        loop {
            let probing = match request.slot.is_none() && self.is_congested.load(Ordering::Relaxed) {
                true => Probing::Recent,
                false => Probing::Everything,
            };
            if let Some(result) = request.attempts.run_with(probing, || work(request.limit)) {
                return result;
            }
            self.prepare_retry(&mut request, probing).await?;
        }
    }

    /// Loads the misses of the last attempt, or halves a page whose time is up.
    fn prepare_retry<'a: 'b, 'b>(
        &'a self,
        request: &'b mut Request<'a>,
        probing: Probing,
    ) -> Boxed<'b, Result<(), Overloaded>> {
        Box::pin(async move {
            let started = match &request.slot {
                Some(slot) => slot.acquired_at,
                None => request.slot.insert(self.acquire(request.limit > 0).await?).acquired_at,
            };
            // The data may be cached after all.
            if probing == Probing::Recent {
                return Ok(());
            }
            let can_shorten = request.limit > PAGE_MIN_ROWS;
            let mut batch = 2_usize;
            while request.attempts.has_misses() {
                let now = self.now();
                if can_shorten && now >= started + PAGE_TIME {
                    request.limit = (request.limit / 2).max(PAGE_MIN_ROWS);
                    break;
                }
                request.attempts.load(self.rows.as_ref(), batch).await;
                if self.now() < now + BATCH_TIME {
                    batch = batch.saturating_mul(2);
                }
            }
            Ok(())
        })
    }

    /// The disk time that a request for a single row has recently needed if the row was not cached.
    pub(crate) fn row_load_time(&self) -> Duration {
        self.queue().mean_row_load
    }

    async fn acquire(&self, is_page: bool) -> Result<Slot<'_>, Overloaded> {
        let _entry = self.enqueue()?;
        let permit = match self.slots.try_acquire() {
            Ok(permit) => Some(permit),
            Err(_) => (self.env.timeout(self.timeout, self.slots.acquire()).await.ok()).and_then(Result::ok),
        };
        let slot = Slot {
            reader: self,
            acquired_at: self.now(),
            is_page,
            _permit: permit.ok_or(Overloaded)?,
        };
        self.queue().advanced_at = slot.acquired_at;
        Ok(slot)
    }

    /// Rejects a request at once if it would probably wait for more than half of the timeout. Waiting requests would
    /// otherwise fill the peer connections, and so delay cached reads.
    fn enqueue(&self) -> Result<QueueEntry<'_>, Overloaded> {
        let (now, mut queue) = (self.now(), self.queue());
        // A stalled disk releases no slot, which the average does not show.
        let hold = queue.mean_hold.max(now.saturating_sub(queue.advanced_at));
        if queue.length >= QUEUE_MIN && hold * queue.length / SLOTS > self.timeout / 2 {
            return Err(Overloaded);
        }
        queue.length += 1;
        self.update_congestion(&queue);
        Ok(QueueEntry(self))
    }

    fn update_congestion(&self, queue: &Queue) {
        self.is_congested
            .store(queue.length >= CONGESTED_QUEUE, Ordering::Relaxed);
    }

    fn now(&self) -> Duration {
        self.env.clock.monotonic()
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for QueueEntry<'_> {
    fn drop(&mut self) {
        let mut queue = self.0.queue();
        queue.length -= 1;
        self.0.update_congestion(&queue);
    }
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        let hold = self.reader.now().saturating_sub(self.acquired_at);
        let mut queue = self.reader.queue();
        queue.mean_hold = (7 * queue.mean_hold + hold) / 8;
        if !self.is_page {
            // Concurrent requests wait for each other.
            let free = u32::try_from(self.reader.slots.available_permits()).unwrap_or(0);
            queue.mean_row_load = (7 * queue.mean_row_load + hold / SLOTS.saturating_sub(free).max(1)) / 8;
        }
    }
}
