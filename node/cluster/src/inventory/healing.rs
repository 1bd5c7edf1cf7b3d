//! The part of a node's [observation](trellis_spec::healing::Observation) that its healing worker maintains.

use std::sync::atomic::{AtomicBool, Ordering};

use trellis_locks::{Mutex, MutexGuard};
use trellis_spec::healing::Timers;

/// The state that the healing worker shares with the service for peers.
#[derive(Debug, Default)]
pub struct HealingState {
    timers: Mutex<Timers>,
    /// Whether the node has yet to reconcile its buckets after a forced layout.
    pub(crate) is_reconciling: AtomicBool,
    /// Whether a peer has requested the observation, which it does only while healing is enabled.
    pub(crate) was_queried: AtomicBool,
}

impl HealingState {
    /// The current timers.
    pub fn timers(&self) -> MutexGuard<'_, Timers> {
        // The timers are replaced as a whole, so a panic leaves them consistent.
        self.timers.lock()
    }

    /// Whether a peer has requested the observation since the last call.
    pub fn take_queried(&self) -> bool {
        self.was_queried.swap(false, Ordering::Relaxed)
    }
}
