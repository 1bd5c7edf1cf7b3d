//! The memory with which a store speeds up transfers: the blocks that it prefetches for downloads, and those that it is
//! still replicating while an upload continues.
//!
//! A few transfers need such buffers to be fast, whereas many transfers keep the disks and links busy without them. The
//! buffers therefore share a pool with the transfers, and get only memory that the transfers do not need.

use std::sync::atomic::{AtomicBool, Ordering};

use super::account::Account;
use super::pool::Reservation;
use super::{STREAMS, STREAMS_BYTES};

/// The memory that buffers leave free for new transfers.
pub(super) const SPARE_BYTES: usize = 32 << 20;

/// Whether buffers are charged. Simulated nodes do not set it, so that they do not affect each other.
static IS_SHARED: AtomicBool = AtomicBool::new(false);

/// The memory for a buffer of the store. It is released on drop.
pub struct BufferMemory {
    _reservation: Reservation,
}

/// Makes the budget of the process fit the store's limit for its buffers, so that transfers can use that memory instead.
/// A later call replaces the limit.
pub fn share_buffer_memory(limit_bytes: usize) {
    STREAMS.set_total(STREAMS_BYTES.max(SPARE_BYTES.saturating_add(limit_bytes)));
    IS_SHARED.store(true, Ordering::Relaxed);
}

/// Reserves memory for a buffer. If it returns `None`, the transfer must continue with one block at a time.
pub fn try_reserve_buffer(bytes: usize) -> Option<BufferMemory> {
    let mut reservation = Reservation::default();
    let is_available = !IS_SHARED.load(Ordering::Relaxed)
        || STREAMS.try_resize(&mut reservation, Account::default(), bytes, SPARE_BYTES);
    is_available.then_some(BufferMemory { _reservation: reservation })
}
