//! Runs synchronous code that reads rows, and repeats it after loading any data that is not cached
//! ([`trellis_storage::cold`]). A request loads that data when it has a slot of the `DiskQueue`.

use std::sync::Arc;
use std::time::Duration;

use trellis_env::{Boxed, Env};
use trellis_storage::Rows;
use trellis_storage::cold::Attempts;

use super::disk_queue::{DiskQueue, Overloaded, Slot};

/// A page is shortened once it has been loading for this long, but not below this many rows.
const PAGE_TIME: Duration = Duration::from_millis(500);
const PAGE_MIN_ROWS: usize = 8;
/// The number of misses that are loaded together doubles while they take less than this.
const BATCH_TIME: Duration = Duration::from_millis(50);

/// Reads the rows of one node.
pub(crate) struct RowReader {
    rows: Arc<dyn Rows>,
    queue: DiskQueue,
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
        let queue = DiskQueue::new(env, 1, deadline);
        RowReader { rows, queue }
    }

    /// Like [`read`], for a request. `work` receives `limit`, or a lower number of rows if the disk is slow.
    pub(crate) async fn serve<T, E: From<Overloaded>>(
        &self,
        limit: usize,
        mut work: impl FnMut(usize) -> Result<T, E>,
    ) -> Result<T, E> {
        let mut request = Request { attempts: Attempts::default(), limit, slot: None };
        loop {
            if let Some(result) = request.attempts.run(|| work(request.limit)) {
                return result;
            }
            self.prepare_retry(&mut request).await?;
        }
    }

    /// Loads the misses of the last attempt, or halves a page whose time is up.
    fn prepare_retry<'a: 'b, 'b>(&'a self, request: &'b mut Request<'a>) -> Boxed<'b, Result<(), Overloaded>> {
        Box::pin(async move {
            let started = match &request.slot {
                Some(slot) => slot.acquired_at,
                None => request.slot.insert(self.queue.acquire(request.limit > 0).await?).acquired_at,
            };
            let can_shorten = request.limit > PAGE_MIN_ROWS;
            let mut batch = 2_usize;
            while request.attempts.has_misses() {
                let now = self.queue.now();
                if can_shorten && now >= started + PAGE_TIME {
                    request.limit = (request.limit / 2).max(PAGE_MIN_ROWS);
                    break;
                }
                request.attempts.load(self.rows.as_ref(), batch).await;
                if self.queue.now() < now + BATCH_TIME {
                    batch = batch.saturating_mul(2);
                }
            }
            Ok(())
        })
    }

    /// The disk time that a request for a single row has recently needed if the row was not cached.
    pub(crate) fn row_load_time(&self) -> Duration {
        self.queue.single_load_time()
    }
}
