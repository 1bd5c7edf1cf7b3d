//! A simulated page cache that does not hold all data.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use fastrand::Rng;
use trellis_locks::Mutex;

use trellis_env::Env;

use crate::cold;

/// The behaviour of a simulated disk with a cold cache.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ColdCache {
    /// The percentage of reads that miss. At 100, the disk is like a file system that cannot report what it has cached.
    pub miss_percent: u8,
    /// The time for which each load occupies the disk.
    pub seek: Duration,
    /// Determines which reads miss.
    pub seed: u64,
    /// Whether every read of rows outside an [attempt](cold) panics. If not, only those under a partition's lock do.
    pub is_strict: bool,
}

/// The cache of one disk, and the queue of its loads.
#[derive(Debug, Default)]
pub(super) struct PageCache {
    /// `None` while everything is cached.
    cold: Mutex<Option<(ColdCache, Rng)>>,
    /// The monotonic time at which the last load finishes.
    busy_until: Mutex<Duration>,
    /// The number of reads that could wait for the disk.
    disk_reads: AtomicU64,
    loads: AtomicU64,
}

impl PageCache {
    pub(super) fn set_cold(&self, cache: Option<ColdCache>) {
        *self.cold.lock() = cache.map(|cache| (cache, Rng::with_seed(cache.seed)));
    }

    pub(super) fn settings(&self) -> Option<ColdCache> {
        let cold = self.cold.lock();
        cold.as_ref().map(|(cache, _)| *cache)
    }

    /// Draws whether a read finds its data.
    pub(super) fn is_hit(&self) -> bool {
        let mut cold = self.cold.lock();
        cold.as_mut().is_none_or(|(cache, random)| random.u8(..100) >= cache.miss_percent)
    }

    pub(super) fn count_disk_read(&self) {
        self.disk_reads.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn disk_reads(&self) -> u64 {
        self.disk_reads.load(Ordering::Relaxed)
    }

    pub(super) fn loads(&self) -> u64 {
        self.loads.load(Ordering::Relaxed)
    }

    /// Runs a job, and waits for as long as its reads take, after those of earlier jobs. Like a real disk, this
    /// one continues with the next job even if a caller does not poll its future.
    pub(super) async fn run(&self, env: &Env, job: Box<dyn FnOnce() + Send>) {
        let before = self.disk_reads();
        job();
        let reads = u32::try_from(self.disk_reads() - before).unwrap_or(u32::MAX);
        if let Some(cache) = self.settings() {
            self.loads.fetch_add(1, Ordering::Relaxed);
            let now = env.clock.monotonic();
            let finish = {
                let mut busy_until = self.busy_until.lock();
                *busy_until = now.max(*busy_until) + cache.seek * reads;
                *busy_until
            };
            env.clock.sleep(finish - now).await;
        }
    }

    /// Panics if a read of rows would wait for the disk where the settings forbid that.
    pub(super) fn check_reader(&self) {
        let is_forbidden = |cache: ColdCache| cache.is_strict || cold::holds_lock();
        assert!(
            cold::is_in_attempt() || !self.settings().is_some_and(is_forbidden),
            "a read of rows can block a request or a partition's lock; run it in `Replica::read`"
        );
    }
}
