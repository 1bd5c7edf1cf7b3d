//! The amount of data that a download prefetches.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use trellis_cluster::Coordinator;
use trellis_s3api::budget;

use super::download::PageReads;

/// The window of one download.
pub(super) struct Window {
    /// The maximum size of a fetch.
    pub(super) range_bytes: usize,
    /// The maximum number of fetches in progress.
    pub(super) concurrency: usize,
    /// A fetch takes one slot for each multiple of this size.
    slot_bytes: usize,
    /// The free slots, if a fetch can take several. The sizes of blocks are not known in advance.
    slots: Option<Arc<Semaphore>>,
    memory: Option<(OwnedSemaphorePermit, budget::BufferMemory)>,
}

impl Window {
    /// Reserves the memory for a download of `length` bytes. Without it, the download fetches one range at a time.
    pub(super) fn reserve(coordinator: &Coordinator, reads: PageReads, length: u64) -> Window {
        let limits = &coordinator.limits;
        let small_bytes = limits.small_block_bytes();
        let (range_bytes, ranges, slot_bytes) = match reads {
            // Each range would fetch the whole block.
            PageReads::Verified => (limits.block_bytes, limits.download_window_blocks, limits.block_bytes),
            PageReads::Quorum | PageReads::Nearest
                if length > small_bytes as u64 && coordinator.prefers_whole_blocks() =>
            {
                (limits.block_bytes, limits.download_window_blocks.div_ceil(2), small_bytes)
            }
            PageReads::Quorum | PageReads::Nearest => (small_bytes, limits.download_window_blocks, small_bytes),
        };
        let needed_slots = usize::try_from(length.div_ceil(slot_bytes as u64)).unwrap_or(usize::MAX);
        let slots = needed_slots.min(ranges * range_bytes.div_ceil(slot_bytes));
        let reserve = || {
            let kib = u32::try_from(slots * (slot_bytes >> 10)).ok()?;
            let permit = coordinator.download_memory.clone().try_acquire_many_owned(kib).ok()?;
            Some((permit, budget::try_reserve_buffer(slots * slot_bytes)?))
        };
        let memory = (slots > 1).then(reserve).flatten();
        let concurrency = if memory.is_some() { slots } else { 1 };
        Window {
            range_bytes,
            concurrency,
            slot_bytes,
            slots: (concurrency > 1 && range_bytes > slot_bytes).then(|| Arc::new(Semaphore::new(concurrency))),
            memory,
        }
    }

    pub(super) fn is_reserved(&self) -> bool {
        self.memory.is_some()
    }

    /// Waits until a fetch of this size fits. Fetches are admitted in order, so the oldest never waits for a later one.
    pub(super) fn space_for(&self, bytes: u64) -> impl Future<Output = Option<OwnedSemaphorePermit>> + use<> {
        let slots = self.slots.clone();
        let needed = bytes.div_ceil(self.slot_bytes as u64).min(self.concurrency as u64);
        async move { slots?.acquire_many_owned(u32::try_from(needed).ok()?).await.ok() }
    }
}
