//! The queue of reservations for one node's uplink.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The class of a transfer. A block is as large as thousands of rows, so rows would barely progress behind blocks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum TransferSize {
    /// Rows and references, which wait only for each other.
    Small,
    /// Blocks, which wait for all earlier transfers.
    Large,
}

/// The reserved bytes that the limit has not covered yet. They are kept as bytes, not as times, so that a new limit
/// also applies to existing reservations.
#[derive(Debug, Default)]
pub struct Budget {
    all_bytes: u64,
    small_bytes: u64,
    updated: Duration,
}

impl Budget {
    /// Reserves `bytes` at the monotonic time `now`. Returns the number of bytes that the transfer must wait for.
    pub fn reserve(&mut self, bytes: u64, size: TransferSize, bytes_per_s: u64, now: Duration) -> u64 {
        let covered_bytes = now.saturating_sub(self.updated).as_micros().saturating_mul(bytes_per_s.into()) / 1_000_000;
        let covered_bytes = u64::try_from(covered_bytes).unwrap_or(u64::MAX);
        let all_backlog = self.all_bytes.saturating_sub(covered_bytes);
        let small_backlog = self.small_bytes.saturating_sub(covered_bytes);
        (self.all_bytes, self.small_bytes, self.updated) = (all_backlog.saturating_add(bytes), small_backlog, now);
        match size {
            TransferSize::Large => all_backlog,
            TransferSize::Small => {
                // While blocks are waiting, small transfers get half of the limit.
                let cost = if all_backlog > small_backlog { bytes.saturating_mul(2) } else { bytes };
                self.small_bytes = small_backlog.saturating_add(cost);
                small_backlog
            }
        }
    }
}
