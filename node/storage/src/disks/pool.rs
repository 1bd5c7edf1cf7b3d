//! A thread pool that keeps blocking work off the network threads.
//!
//! A pool starts with one thread. When the last idle thread takes a job, it starts another, up to the limit. Callers
//! never start threads, because a thread inherits its parent's nice value, and download threads have a lower priority
//! (`node/server/src/runtime.rs`).

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::{self, Builder, JoinHandle, Scope};

use tokio::sync::{Semaphore, oneshot};
use trellis_locks::Mutex;

use crate::blocks::BlocksError;

/// The queue length per thread. When the queue is full, callers wait before submitting a job.
const WAITING_PER_THREAD: usize = 8;

type Job = Box<dyn FnOnce() + Send>;

/// The job panicked, or the pool has shut down.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the job did not finish")]
pub(crate) struct Unfinished;

impl From<Unfinished> for BlocksError {
    fn from(unfinished: Unfinished) -> Self {
        Self::failed_write(unfinished.to_string())
    }
}

/// A bounded thread pool. Dropping it waits for all submitted jobs.
pub(crate) struct Pool {
    jobs: Option<Sender<Job>>,
    slots: Arc<Semaphore>,
    /// The first thread, which joins all others before it exits.
    first: Option<JoinHandle<()>>,
}

impl Pool {
    pub(crate) fn new(name: &str, threads_max: usize) -> io::Result<Self> {
        let (jobs, queue) = channel();
        let workers = Workers {
            name: name.to_owned(),
            queue: Mutex::new(queue),
            counts: Mutex::new(Counts { idle: 1, unstarted: threads_max.saturating_sub(1) }),
        };
        let first = workers.builder().spawn(move || thread::scope(|scope| workers.work(scope)))?;
        Ok(Self {
            jobs: Some(jobs),
            slots: Arc::new(Semaphore::new(threads_max * (1 + WAITING_PER_THREAD))),
            first: Some(first),
        })
    }

    /// Runs `job` on a pool thread. Once submitted, the job runs even if this future is dropped.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Unfinished> {
        let slot = self.slots.clone().acquire_owned().await.map_err(|_| Unfinished)?;
        let (sender, receiver) = oneshot::channel();
        let job: Job = Box::new(move || {
            let result = job();
            drop(slot);
            // The caller may have been cancelled.
            let _ = sender.send(result);
        });
        self.jobs.as_ref().ok_or(Unfinished)?.send(job).map_err(|_| Unfinished)?;
        receiver.await.map_err(|_| Unfinished)
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        self.jobs = None;
        // Threads catch the panics of their jobs.
        let _ = self.first.take().map(JoinHandle::join);
    }
}

/// The state that the threads of a pool share.
struct Workers {
    name: String,
    queue: Mutex<Receiver<Job>>,
    counts: Mutex<Counts>,
}

struct Counts {
    idle: usize,
    unstarted: usize,
}

impl Workers {
    fn builder(&self) -> Builder {
        Builder::new().name(self.name.clone())
    }

    fn work<'scope>(&'scope self, scope: &'scope Scope<'scope, '_>) {
        while let Some(job) = self.next_job() {
            self.become_busy(scope);
            // A panic drops the job's result channel, which reports the failure to the caller.
            let _ = catch_unwind(AssertUnwindSafe(job));
            self.counts.lock().idle += 1;
        }
    }

    fn next_job(&self) -> Option<Job> {
        self.queue.lock().recv().ok()
    }

    /// Starts a thread if no idle one is left. If that fails, the next job retries.
    fn become_busy<'scope>(&'scope self, scope: &'scope Scope<'scope, '_>) {
        let mut counts = self.counts.lock();
        counts.idle -= 1;
        if counts.idle == 0 && counts.unstarted > 0 && self.builder().spawn_scoped(scope, || self.work(scope)).is_ok() {
            counts.idle += 1;
            counts.unstarted -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;
    use std::sync::Barrier;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures_util::FutureExt;
    use futures_util::future::join_all;
    use rustix::process::{getpriority_process, nice};

    use super::*;

    /// Runs `jobs` jobs that each wait until `concurrency` of them are running. Returns the result of `probe` in each.
    async fn run_concurrently<T: Send + 'static>(
        pool: &Pool,
        jobs: usize,
        concurrency: usize,
        probe: fn() -> T,
    ) -> Vec<T> {
        let barrier = Arc::new(Barrier::new(concurrency));
        let job = |_| {
            let barrier = barrier.clone();
            pool.run(move || {
                barrier.wait();
                probe()
            })
        };
        let results = join_all((0..jobs).map(job)).await;
        results.into_iter().map(Result::unwrap).collect()
    }

    #[tokio::test]
    async fn concurrency_reaches_but_never_exceeds_limit() {
        let pool = Pool::new("limit", 5).unwrap();
        let threads = run_concurrently(&pool, 100, 5, || thread::current().id()).await;
        assert_eq!(HashSet::<_>::from_iter(threads).len(), 5);
    }

    #[test]
    fn threads_do_not_inherit_nice_value_of_callers() {
        let niceness = || getpriority_process(None).unwrap();
        let pool = Pool::new("nice", 3).unwrap();
        let caller = move || {
            nice(1).unwrap();
            let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
            runtime.block_on(run_concurrently(&pool, 3, 3, niceness))
        };
        assert_eq!(thread::spawn(caller).join().unwrap(), [niceness(); 3]);
    }

    #[tokio::test]
    async fn thread_survives_panicking_job() {
        let pool = Pool::new("panic", 2).unwrap();
        for _ in 0..3 {
            assert_eq!(pool.run::<()>(|| panic!("deliberate panic")).await, Err(Unfinished));
        }
        assert_eq!(run_concurrently(&pool, 2, 2, || 7).await, [7, 7]);
    }

    #[test]
    fn dropping_waits_for_all_jobs() {
        let pool = Pool::new("drop", 4).unwrap();
        let done = Arc::new(AtomicUsize::new(0));
        let barrier = Arc::new(Barrier::new(4));
        for _ in 0..20 {
            let barrier = barrier.clone();
            let done = done.clone();
            let job = move || {
                barrier.wait();
                done.fetch_add(1, Ordering::SeqCst);
            };
            // One poll submits the job.
            let _ = pool.run(job).now_or_never();
        }
        drop(pool);
        assert_eq!(done.load(Ordering::SeqCst), 20);
    }
}
