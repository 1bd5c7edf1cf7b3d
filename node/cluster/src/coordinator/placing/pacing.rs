//! Admits blocks to slow links at the rate at which they are delivered.
//!
//! A connection sends its blocks in order. If every upload queued all that it has read, a new one would wait for
//! minutes. Blocks wait here instead, where the uploads are served round-robin.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::Notify;
use trellis_env::Env;
use trellis_link::RateEstimate;
use trellis_locks::Mutex;

/// The admitted blocks take about this many seconds to send. That covers full router queues and a slow disk.
const ADMITTED_SECONDS: u64 = 2;
/// This many blocks are always admitted, so that the link stays busy while a replica writes one of them.
const ADMITTED_BLOCKS_MIN: usize = 3;

#[derive(Default)]
pub(super) struct Pacer {
    /// Held by the first waiting block. The mutex is fair.
    queue_lock: tokio::sync::Mutex<()>,
    released: Notify,
    state: Mutex<State>,
    is_active: AtomicBool,
}

#[derive(Default)]
struct State {
    blocks: usize,
    bytes: usize,
    rate: RateEstimate,
    /// Whether the latest block failed. All blocks are then admitted, so that they do not time out one after another.
    is_failing: bool,
}

/// A block's share of the slow links. Released on drop.
pub struct Admission(Option<PacedBlock>);

struct PacedBlock {
    pacer: Arc<Pacer>,
    bytes: usize,
    admitted_at: Duration,
}

impl Pacer {
    pub(super) fn is_active(&self) -> bool {
        self.is_active.load(Ordering::Relaxed)
    }

    /// Waits for capacity if the block has to cross a slow link.
    pub(super) async fn admit(self: &Arc<Self>, env: &Env, bytes: usize, is_slow: bool) -> Admission {
        self.is_active.store(is_slow, Ordering::Relaxed);
        if !is_slow {
            return Admission::unpaced();
        }
        let _guard = self.queue_lock.lock().await;
        while !self.try_admit(bytes) {
            self.released.notified().await;
        }
        Admission(Some(PacedBlock { pacer: self.clone(), bytes, admitted_at: env.clock.monotonic() }))
    }

    fn try_admit(&self, bytes: usize) -> bool {
        let mut state = self.state.lock();
        let budget = state.rate.bytes_per_second().unwrap_or(0).saturating_mul(ADMITTED_SECONDS);
        // One block may exceed the budget, so that the measured rate can grow even if the budget is smaller than a
        // block.
        let has_capacity = state.blocks < ADMITTED_BLOCKS_MIN
            || state.bytes as u64 <= budget.saturating_add(bytes as u64)
            || state.is_failing;
        if has_capacity {
            state.blocks += 1;
            state.bytes += bytes;
        }
        has_capacity
    }
}

impl Admission {
    pub(super) fn unpaced() -> Self {
        Admission(None)
    }

    /// Releases the share, and records whether the block was delivered. Further calls have no effect.
    pub(super) fn finish(&mut self, now: Duration, is_delivered: bool) {
        let Some(paced) = self.0.take() else { return };
        let mut state = paced.pacer.state.lock();
        state.is_failing = !is_delivered;
        if is_delivered {
            state.rate.record(paced.bytes, paced.admitted_at, now);
        }
    }
}

impl Drop for PacedBlock {
    fn drop(&mut self) {
        let mut state = self.pacer.state.lock();
        state.blocks -= 1;
        state.bytes -= self.bytes;
        drop(state);
        self.pacer.released.notify_one();
    }
}
