//! Copies let clients go first: while clients are served, here or by other nodes, they take no more than a set rate.
//!
//! Rows wait for other rows alone, and blocks for other blocks and for half of what rows take. A block is as large as
//! thousands of rows: in one queue with blocks, rows would hardly move, and as long as a node lacks them clients need the
//! replicas before it as well. But blocks go on however many rows there are.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use crate::common::amount::Amount;
use crate::coordinator::Coordinator;

/// The pace that all syncs of a node share.
#[derive(Debug, Default)]
pub struct Pace {
    next: Mutex<Next>,
}

/// When the next turns are, in monotonic time.
#[derive(Debug, Default)]
struct Next {
    /// Of a row: after all rows so far.
    row: Duration,
    /// Of a block: after all blocks so far, and half of the rows.
    block: Duration,
}

/// A waiting sync checks this often whether there is still anybody to wait for.
const ASK_AGAIN: Duration = Duration::from_secs(1);
/// Nobody waits for less. Timers are too coarse for a small row; what it took is waited for by those after it.
const WAIT_LEAST: Duration = Duration::from_millis(10);

impl Pace {
    /// When the turn is of what was copied. With nobody to wait for, that is at once, so that a sync ends.
    pub fn turn(&self, coordinator: &Coordinator, copied: Amount) -> Duration {
        let now = coordinator.env.clock.monotonic();
        if !coordinator.throttle.is_busy() {
            return now;
        }
        let per_s = coordinator.limits.sync_busy_bytes_per_s.max(1);
        let cost = Duration::from_nanos(1_000_000_000_u64.saturating_mul(copied.bytes) / per_s);
        let mut next = self.next.lock().unwrap_or_else(PoisonError::into_inner);
        next.turn(copied, cost, now)
    }

    /// How long to wait for a turn before asking again; nothing if it has come, or there is nobody to wait for any more.
    pub fn wait(&self, coordinator: &Coordinator, turn: Duration) -> Option<Duration> {
        let now = coordinator.env.clock.monotonic();
        let wait = turn.saturating_sub(now);
        (wait >= WAIT_LEAST && coordinator.throttle.is_busy()).then_some(wait.min(ASK_AGAIN))
    }
}

impl Next {
    /// The next turn, which takes so long.
    fn turn(&mut self, copied: Amount, cost: Duration, now: Duration) -> Duration {
        let (row, block) = (self.row.max(now), self.block.max(now));
        if copied.blocks > 0 {
            self.block = block + cost;
            return block;
        }
        self.block = block + cost / 2;
        self.row = row + cost;
        row
    }
}
