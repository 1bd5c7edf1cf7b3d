//! Limits background work to a share of the disks' time while clients are being served.
//!
//! A limit in bytes per second cannot do that: the same rate is a tenth of a hard disk's time for large blocks, and
//! more than all of it for small ones. Each step of background work therefore holds a [`DiskPermit`]. The time during
//! which any permit is held adds to a *debt*, which rest pays off. All workers and all disks of a node share one debt.

use std::time::Duration;

use tokio::sync::{Semaphore, SemaphorePermit};
use trellis_env::Env;
use trellis_locks::{Mutex, MutexGuard};

/// The default share, in percent.
pub const DISK_PERCENT_DEFAULT: u8 = 30;
/// The debt up to which work is not delayed, so that short jobs finish at full speed.
const CREDIT: Duration = Duration::from_secs(2);
/// The limit of the debt, so that a disk which has stalled for an hour does not delay work for several more.
const DEBT_MAX: Duration = Duration::from_secs(30);
/// The shortest delay. It lets several steps start together, so that their writes share flushes.
const DELAY_MIN: Duration = Duration::from_millis(50);
/// The interval at which a delayed step checks whether clients are still being served.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The number of concurrent steps while the credit is running out. A client's request can be queued behind all of them.
const CONCURRENT_STEPS: usize = 8;
/// A new read contributes one part in this many to the mean time of a read.
const READ_SMOOTHING: u32 = 16;

/// The use of a node's disks by its background work.
#[derive(Debug)]
pub struct DiskShare {
    usage: Mutex<Usage>,
    slots: Semaphore,
}

#[derive(Debug, Default)]
struct Usage {
    percent: u32,
    /// The number of permits that are held.
    steps: u32,
    debt: Duration,
    /// The monotonic time up to which the debt has been calculated.
    updated_at: Duration,
    /// The number of reads for other nodes that are in progress, and the mean time of one.
    reads: u32,
    read_time: Duration,
}

/// One step of background work. Its time counts until it is dropped.
#[must_use]
pub struct DiskPermit<'a> {
    share: &'a DiskShare,
    env: &'a Env,
    _slot: Option<SemaphorePermit<'a>>,
}

/// A read whose duration is measured until it is dropped.
pub(crate) struct TimedRead<'a> {
    share: &'a DiskShare,
    env: &'a Env,
    started: Duration,
}

impl Default for DiskShare {
    fn default() -> Self {
        DiskShare {
            usage: Mutex::new(Usage { percent: DISK_PERCENT_DEFAULT.into(), ..Usage::default() }),
            slots: Semaphore::new(CONCURRENT_STEPS),
        }
    }
}

impl DiskShare {
    /// Sets the share, from 1 to 100 percent.
    pub fn configure(&self, percent: u8) {
        self.usage().percent = percent.clamp(1, 100).into();
    }

    /// Waits until the next step may start. `is_busy` returns whether clients are being served.
    pub(crate) async fn permit<'a>(&'a self, env: &'a Env, is_busy: impl Fn() -> bool) -> DiskPermit<'a> {
        let is_indebted = self.usage_now(env).debt > CREDIT / 2;
        let slot = if is_indebted && is_busy() { self.slots.acquire().await.ok() } else { None };
        loop {
            let is_busy = is_busy();
            let delay = self.usage_now(env).delay(is_busy);
            if delay < DELAY_MIN {
                return self.start_step(env, slot);
            }
            env.clock.sleep(delay.min(RECHECK_INTERVAL)).await;
        }
    }

    /// Counts a step that must not wait, because another node's request would time out.
    pub(crate) fn immediate_permit<'a>(&'a self, env: &'a Env) -> DiskPermit<'a> {
        self.start_step(env, None)
    }

    fn start_step<'a>(&'a self, env: &'a Env, slot: Option<SemaphorePermit<'a>>) -> DiskPermit<'a> {
        self.usage_now(env).steps += 1;
        DiskPermit { share: self, env, _slot: slot }
    }

    /// Measures a read for another node. The request does not show whether it is background work.
    pub(crate) fn time_read<'a>(&'a self, env: &'a Env) -> TimedRead<'a> {
        self.usage().reads += 1;
        TimedRead { share: self, env, started: env.clock.monotonic() }
    }

    /// The mean time of the reads that [`Self::time_read`] has measured.
    pub(crate) fn block_read_time(&self) -> Duration {
        self.usage().read_time
    }

    /// Counts time that another node has used for background work. Returns how long that node must rest.
    pub(crate) fn charge(&self, env: &Env, time: Duration, is_busy: bool) -> Duration {
        let mut usage = self.usage_now(env);
        if usage.percent < 100 {
            usage.debt = DEBT_MAX.min(usage.debt.saturating_add(time));
        }
        usage.delay(is_busy)
    }

    /// The usage, with the debt as of now.
    fn usage_now(&self, env: &Env) -> MutexGuard<'_, Usage> {
        let mut usage = self.usage();
        let now = env.clock.monotonic();
        let elapsed = now.saturating_sub(std::mem::replace(&mut usage.updated_at, now));
        let worked = if usage.steps > 0 { elapsed } else { Duration::ZERO };
        let allowed = elapsed * usage.percent / 100;
        usage.debt = DEBT_MAX.min((usage.debt + worked).saturating_sub(allowed));
        usage
    }

    fn usage(&self) -> MutexGuard<'_, Usage> {
        // Every field is valid on its own, so a panic leaves the state consistent.
        self.usage.lock()
    }
}

impl Usage {
    /// The rest after which the debt is within the credit. Work without clients uses up only the credit, so the limit
    /// applies as soon as a client arrives.
    fn delay(&mut self, is_busy: bool) -> Duration {
        if !is_busy {
            self.debt = self.debt.min(CREDIT);
        }
        self.debt.saturating_sub(CREDIT) * 100 / self.percent
    }
}

impl Drop for DiskPermit<'_> {
    fn drop(&mut self) {
        self.share.usage_now(self.env).steps -= 1;
    }
}

impl Drop for TimedRead<'_> {
    fn drop(&mut self) {
        let mut usage = self.share.usage();
        // Concurrent reads wait for each other.
        let read_time = self.env.clock.monotonic().saturating_sub(self.started) / usage.reads;
        usage.read_time = (usage.read_time * (READ_SMOOTHING - 1) + read_time) / READ_SMOOTHING;
        usage.reads -= 1;
    }
}
