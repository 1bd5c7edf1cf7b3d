//! Limits the number of large replies that a replica holds.
//!
//! A reply waits in memory until the state that it reports is durable. Without a limit, a slow sync of the disk would
//! leave a page in memory for every request that arrives in the meantime. The holder of a slot waits only for this node's
//! disk.

use tokio::sync::{Semaphore, SemaphorePermit};
use trellis_spec::peer::Call;

/// The number of large replies that are built, or wait for the disk, at the same time.
const SLOTS: usize = 24;

/// The slots of one replica.
pub(super) struct PageSlots(Semaphore);

impl Default for PageSlots {
    fn default() -> Self {
        PageSlots(Semaphore::new(SLOTS))
    }
}

impl PageSlots {
    /// Waits for a slot if the reply to this call is a page of a client's listing.
    pub(super) async fn acquire_for(&self, call: &Call) -> Option<SemaphorePermit<'_>> {
        let is_page = matches!(
            call,
            Call::Scan { .. }
                | Call::Summarize { .. }
                | Call::ListCurrent(_)
                | Call::ListCurrentHeads(_)
                | Call::ListVersions { .. }
                | Call::Search(_)
        );
        if is_page { Some(self.acquire().await) } else { None }
    }

    /// Returns a slot if one is free.
    pub(super) fn try_acquire(&self) -> Option<SemaphorePermit<'_>> {
        self.0.try_acquire().ok()
    }

    /// Waits for a slot. The wait is rare, so its future is boxed.
    pub(super) async fn acquire(&self) -> SemaphorePermit<'_> {
        match self.try_acquire() {
            Some(slot) => slot,
            None => Box::pin(self.0.acquire()).await.expect("the semaphore is never closed"),
        }
    }
}
