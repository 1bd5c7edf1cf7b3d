//! The chunk checksums of recently used blocks.
//!
//! Linux cannot read an extended attribute without possibly waiting for the disk, even if the file's data is cached.
//! Network threads therefore use only these copies. A block's checksums never change, so nothing invalidates them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::BlockName;

/// The blocks in each of the two generations. One needs 70 to 130 bytes.
const GENERATION_BLOCKS: usize = 16 << 10;

/// The checksums by the start of a block's hash. A collision only causes a failed check, and then an ordinary read.
type Generation = BTreeMap<u64, Arc<[u8]>>;

/// The newer generation, and the older one.
#[derive(Default)]
pub(super) struct ChecksumCache(Mutex<[Generation; 2]>);

impl ChecksumCache {
    pub(super) fn get(&self, name: BlockName) -> Option<Arc<[u8]>> {
        let mut generations = self.generations();
        if let Some(checksums) = generations[0].get(&key_of(name)) {
            return Some(checksums.clone());
        }
        let checksums = generations[1].remove(&key_of(name))?;
        drop(generations);
        self.insert(name, checksums.clone());
        Some(checksums)
    }

    pub(super) fn insert(&self, name: BlockName, checksums: Arc<[u8]>) {
        let [newer, older] = &mut *self.generations();
        if newer.len() == GENERATION_BLOCKS {
            *older = std::mem::take(newer);
        }
        newer.insert(key_of(name), checksums);
    }

    fn generations(&self) -> MutexGuard<'_, [Generation; 2]> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn key_of(name: BlockName) -> u64 {
    let [a, b, c, d, e, f, g, h, ..] = name.0;
    u64::from_le_bytes([a, b, c, d, e, f, g, h])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_blocks_that_are_not_used_are_evicted() {
        let (cache, name) = (ChecksumCache::default(), |number: usize| {
            BlockName::of(&number.to_le_bytes())
        });
        for number in 0..3 * GENERATION_BLOCKS {
            cache.insert(name(number), Arc::new([]));
            assert!(number % 1000 != 0 || cache.get(name(0)).is_some());
        }
        assert!(cache.get(name(1)).is_none());
    }
}
