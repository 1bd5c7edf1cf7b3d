//! Reading a range of keys.
//!
//! Removals stay in runs until a merge drops them. A caller that takes the first rows of a range and removes them, again and
//! again, would pass over all earlier ones each time. So long stretches without an entry are remembered, and skipped.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::atomic::Ordering;
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;

use super::cursor::{Merged, after};
use super::entry::Slot;
use super::{Entry, Index, IndexError, Layers};

/// So many removals in a row are passed one by one.
const PASSED_MAX: usize = 16;
const GAPS_MAX: usize = 1024;

/// Stretches without an entry, which do not overlap: the first key of each, and the first one behind it.
#[derive(Default)]
pub(super) struct Gaps(Mutex<BTreeMap<Vec<u8>, Vec<u8>>>);

impl Gaps {
    /// This key has an entry from now on.
    pub(super) fn fill(&mut self, key: &[u8]) {
        if let Some((from, to)) = self.around(key) {
            let mut gaps = self.all();
            gaps.insert(from, key.to_vec());
            if gaps.len() < GAPS_MAX && after(key) < to {
                gaps.insert(after(key), to);
            }
        }
    }

    fn around(&self, key: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
        let gaps = self.all();
        let mut before = gaps.range::<[u8], _>((Bound::Unbounded, Bound::Included(key)));
        let (from, to) = before.next_back()?;
        (*key < **to).then(|| (from.clone(), to.clone()))
    }

    fn note(&self, mut from: Vec<u8>, mut to: Vec<u8>) {
        let mut gaps = self.all();
        while let Some((begin, end)) = gaps.range::<Vec<u8>, _>(..=&to).next_back()
            && *end >= from
        {
            let begin = begin.clone();
            to = to.max(end.clone());
            gaps.remove(&begin);
            from = from.min(begin);
        }
        if gaps.len() >= GAPS_MAX {
            gaps.clear();
        }
        gaps.insert(from, to);
    }

    fn all(&self) -> MutexGuard<'_, BTreeMap<Vec<u8>, Vec<u8>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Index {
    /// The first `limit` entries with `from <= key < to`.
    pub fn range(&self, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<(Bytes, Entry)>, IndexError> {
        let layers = self.layers();
        let mut cursor = layers.seek(from)?;
        // All rows lie in one piece of memory: one for each would cost more than finding them.
        let (mut bytes, mut bounds, mut passed) = (Vec::new(), Vec::new(), 0);
        let mut stale = 0;
        while let Some((key, slot)) = cursor.now().filter(|(key, _)| *key < to && bounds.len() < limit) {
            if slot.is_live() {
                let begin = bytes.len();
                bytes.extend_from_slice(key);
                bytes.extend_from_slice(slot.0);
                bounds.push([begin, begin + key.len(), bytes.len()]);
                passed = 0;
            } else if passed < PASSED_MAX {
                passed += 1;
            } else {
                layers.skip_gap(key.to_vec(), &mut cursor, to)?;
                continue;
            }
            stale += cursor.advance()?;
        }
        self.stale_reads.fetch_add(stale as u64, Ordering::Relaxed);
        let (bytes, mut rows) = (Bytes::from(bytes), Vec::with_capacity(bounds.len()));
        for [key, slot, end] in bounds {
            let entry = Slot::decode(&bytes.slice(slot..end))?;
            rows.extend(entry.map(|entry| (bytes.slice(key..slot), entry)));
        }
        Ok(rows)
    }
}

impl Layers {
    fn seek(&self, from: &[u8]) -> Result<Merged<'_>, IndexError> {
        Merged::new(Some(&self.memtable), &self.runs, from)
    }

    /// Moves the cursor from the removal of `first` to the next entry, or to `to`.
    fn skip_gap<'a>(&'a self, first: Vec<u8>, cursor: &mut Merged<'a>, to: &[u8]) -> Result<(), IndexError> {
        let mut end = Vec::new();
        while let Some((key, _)) = cursor.now().filter(|(key, slot)| *key < to && !slot.is_live()) {
            if let Some((_, known)) = self.gaps.around(key) {
                end = known;
                *cursor = self.seek(&end)?;
            } else {
                end = after(key);
                cursor.advance()?;
            }
        }
        self.gaps.note(first, end);
        Ok(())
    }
}
