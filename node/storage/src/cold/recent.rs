//! The places in real files that were read recently, and are therefore probably in the page cache.
//!
//! The table is lossy. A wrong answer only costs one query of the page cache, or one wait in the queue for the disk.

use std::sync::atomic::{AtomicU32, Ordering};

use crate::files::FileHandle;

const SLOT_BITS: u32 = 14;

/// The hashes of the places. All row stores of the process share them, like the page cache.
static HASHES: [AtomicU32; 1 << SLOT_BITS] = [const { AtomicU32::new(0) }; 1 << SLOT_BITS];

pub(super) fn insert(file: &dyn FileHandle, offset: u64) {
    // Threads that read the same place would otherwise contend for its cache line.
    if let Some((slot, hash)) = slot_of(file, offset)
        && slot.load(Ordering::Relaxed) != hash
    {
        slot.store(hash, Ordering::Relaxed);
    }
}

pub(super) fn contains(file: &dyn FileHandle, offset: u64) -> bool {
    slot_of(file, offset).is_some_and(|(slot, hash)| slot.load(Ordering::Relaxed) == hash)
}

/// The slot of a place and its hash, which is never 0.
fn slot_of(file: &dyn FileHandle, offset: u64) -> Option<(&'static AtomicU32, u32)> {
    const GOLDEN_RATIO: u64 = 0x9E37_79B9_7F4A_7C15;
    let place = (u64::try_from(file.descriptor()?).ok()? << 32) ^ offset;
    let hash = (place.wrapping_mul(GOLDEN_RATIO) >> 32) as u32;
    Some((&HASHES[(hash >> (u32::BITS - SLOT_BITS)) as usize], hash | 1))
}
