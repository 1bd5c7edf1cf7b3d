//! The chunk checksums of recently used blocks.
//!
//! Linux cannot read an extended attribute without possibly waiting for the disk, even if the file's data is cached.
//! Network threads therefore use only these copies. A block's checksums never change, so nothing invalidates them.

use std::collections::BTreeMap;
use std::sync::Arc;

use trellis_locks::{Mutex, MutexGuard};

use super::BlockName;

/// The memory of each of the two generations.
const GENERATION_BYTES: usize = 2 << 20;
/// The approximate memory of an entry without its checksums.
const ENTRY_BYTES: usize = 72;

/// The start of a name, which identifies the block, and its end, which distinguishes the copy and the fragments. A
/// collision only causes a failed check, and then a read that verifies the hash.
type Key = (u64, u16);

#[derive(Default)]
struct Generation {
    blocks: BTreeMap<Key, Arc<[u8]>>,
    bytes: usize,
}

/// The newer generation, and the older one.
#[derive(Default)]
pub(super) struct ChecksumCache(Mutex<[Generation; 2]>);

impl ChecksumCache {
    pub(super) fn get(&self, name: BlockName) -> Option<Arc<[u8]>> {
        let mut generations = self.generations();
        if let Some(checksums) = generations[0].blocks.get(&key_of(name)) {
            return Some(checksums.clone());
        }
        let checksums = generations[1].blocks.remove(&key_of(name))?;
        drop(generations);
        self.insert(name, &checksums);
        Some(checksums)
    }

    /// Whether the checksums of the block or of one of its fragments are cached.
    pub(super) fn has_any_file_of(&self, name: BlockName) -> bool {
        let (block, _) = key_of(name);
        let has_any =
            |generation: &Generation| generation.blocks.range((block, 0)..=(block, u16::MAX)).next().is_some();
        self.generations().iter().any(has_any)
    }

    pub(super) fn insert(&self, name: BlockName, checksums: &[u8]) {
        let [newer, older] = &mut *self.generations();
        if newer.bytes >= GENERATION_BYTES {
            *older = std::mem::take(newer);
        }
        if newer.blocks.insert(key_of(name), checksums.into()).is_none() {
            newer.bytes += ENTRY_BYTES + checksums.len();
        }
    }

    fn generations(&self) -> MutexGuard<'_, [Generation; 2]> {
        self.0.lock()
    }
}

fn key_of(name: BlockName) -> Key {
    let [a, b, c, d, e, f, g, h, .., y, z] = name.0;
    (u64::from_le_bytes([a, b, c, d, e, f, g, h]), u16::from_le_bytes([y, z]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_blocks_that_are_not_used_are_evicted() {
        let cache = ChecksumCache::default();
        let name = |number: usize| BlockName::of(&number.to_le_bytes());
        for number in 0..3 * GENERATION_BYTES / 256 {
            cache.insert(name(number), &[0; 256]);
            assert!(number % 1000 != 0 || cache.get(name(0)).is_some());
        }
        assert!(cache.get(name(1)).is_none());
    }
}
