//! The memtable: the [slots](super::entry::Slot) (encoded index entries and removals) that have changed since the last
//! checkpoint.
//!
//! Most lookups are for keys that it does not hold. A Bloom filter rejects them without a search of the tree.

use std::collections::BTreeMap;
use std::collections::btree_map::Range;
use std::ops::Bound;

use bytes::Bytes;

use super::filter::KeyHash;

/// The memory that a slot uses, in addition to its key and its bytes.
const SLOT_OVERHEAD_BYTES: usize = 112;

pub(super) struct Memtable {
    slots: BTreeMap<Vec<u8>, Bytes>,
    bytes: usize,
    /// Contains every key that has had a slot.
    filter: Vec<u8>,
}

impl Memtable {
    /// A memtable whose filter has at least one byte per key until it holds `full_bytes`.
    pub(super) fn new(full_bytes: u64) -> Self {
        Memtable { slots: BTreeMap::new(), bytes: 0, filter: vec![0; full_bytes as usize / SLOT_OVERHEAD_BYTES + 1] }
    }

    /// The memory that the slots take.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes as u64
    }

    pub(super) fn get(&self, key: &[u8], key_hash: KeyHash) -> Option<&Bytes> {
        key_hash.may_be_in(&self.filter).then(|| self.slots.get(key))?
    }

    /// Sets or removes the slot of a key.
    pub(super) fn set(&mut self, key: &[u8], key_hash: KeyHash, slot: Option<Bytes>) {
        let bytes = |slot: &Bytes| key.len() + slot.len() + SLOT_OVERHEAD_BYTES;
        let replaced = match slot {
            Some(slot) => {
                self.bytes += bytes(&slot);
                key_hash.add_to(&mut self.filter);
                self.slots.insert(key.to_vec(), slot)
            }
            None => self.slots.remove(key),
        };
        self.bytes -= replaced.as_ref().map_or(0, bytes);
    }

    /// The slots of this key and all later ones, in order.
    pub(super) fn slots_from(&self, key: &[u8]) -> Range<'_, Vec<u8>, Bytes> {
        self.slots.range::<[u8], _>((Bound::Included(key), Bound::Unbounded))
    }
}
