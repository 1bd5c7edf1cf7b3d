//! The chunk checksums of recently used blocks.
//!
//! Linux cannot read an extended attribute without possibly waiting for the disk, even if the file's data is cached.
//! Network threads therefore use only these copies. A block's checksums never change, so nothing invalidates them.

use std::collections::BTreeMap;
use std::sync::Arc;

use trellis_locks::{Mutex, MutexGuard};

use super::BlockName;
use crate::residency::Residency;

/// The blocks in each of the two generations. One needs 130 to 220 bytes.
const GENERATION_BLOCKS: usize = 16 << 10;

/// The checksums by the start of a block's hash. A collision only causes a failed check, and then an ordinary read.
type Generation = BTreeMap<u64, Arc<KnownBlock>>;

/// What the node keeps in memory about a block.
pub(super) struct KnownBlock {
    pub(super) checksums: Box<[u8]>,
    /// The state of the block's file. It is kept here because every download opens the file again.
    pub(super) residency: Residency,
}

/// The newer generation, and the older one.
#[derive(Default)]
pub(super) struct ChecksumCache(Mutex<[Generation; 2]>);

impl ChecksumCache {
    pub(super) fn get(&self, name: BlockName) -> Option<Arc<KnownBlock>> {
        let mut generations = self.generations();
        if let Some(block) = generations[0].get(&key_of(name)) {
            return Some(block.clone());
        }
        let block = generations[1].remove(&key_of(name))?;
        drop(generations);
        self.add(name, block.clone());
        Some(block)
    }

    /// Adds a block unless it is known with these checksums, and returns its entry.
    pub(super) fn insert(&self, name: BlockName, checksums: &[u8]) -> Arc<KnownBlock> {
        let known = self.get(name).filter(|block| *block.checksums == *checksums);
        known.unwrap_or_else(|| {
            let (checksums, residency) = (checksums.into(), Residency::default());
            let block = Arc::new(KnownBlock { checksums, residency });
            self.add(name, block.clone());
            block
        })
    }

    fn add(&self, name: BlockName, block: Arc<KnownBlock>) {
        let [newer, older] = &mut *self.generations();
        if newer.len() == GENERATION_BLOCKS {
            *older = std::mem::take(newer);
        }
        newer.insert(key_of(name), block);
    }

    fn generations(&self) -> MutexGuard<'_, [Generation; 2]> {
        self.0.lock()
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
            cache.insert(name(number), &[]);
            assert!(number % 1000 != 0 || cache.get(name(0)).is_some());
        }
        assert!(cache.get(name(1)).is_none());
    }
}
