//! Range scans of the index.
//!
//! Removals stay in runs until a merge drops them. A caller that repeatedly reads and removes the first rows of a range
//! would have to step over all earlier removals each time. Long ranges without an entry (*gaps*) are therefore cached
//! and skipped.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use trellis_locks::{Mutex, MutexGuard};

use super::cursor::{MergingCursor, next_key};
use super::entry::Slot;
use super::{Entry, Index, IndexError, Layers};

/// The number of consecutive removals after which a scan uses the cache of gaps.
const REMOVALS_BEFORE_SKIP: usize = 16;
const GAPS_MAX: usize = 1024;

/// Disjoint key ranges without entries, as a map from inclusive start to exclusive end.
#[derive(Default)]
pub(super) struct Gaps(Mutex<BTreeMap<Vec<u8>, Vec<u8>>>);

impl Gaps {
    /// Splits any gap that contains `key`, which now has an entry.
    pub(super) fn fill(&mut self, key: &[u8]) {
        if let Some((from, to)) = self.gap_containing(key) {
            let mut gaps = self.lock();
            gaps.insert(from, key.to_vec());
            if gaps.len() < GAPS_MAX && next_key(key) < to {
                gaps.insert(next_key(key), to);
            }
        }
    }

    fn gap_containing(&self, key: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
        let gaps = self.lock();
        let mut before = gaps.range::<[u8], _>((Bound::Unbounded, Bound::Included(key)));
        let (from, to) = before.next_back()?;
        (*key < **to).then(|| (from.clone(), to.clone()))
    }

    fn insert_gap(&self, mut from: Vec<u8>, mut to: Vec<u8>) {
        let mut gaps = self.lock();
        while let Some((start, end)) = gaps.range::<Vec<u8>, _>(..=&to).next_back()
            && *end >= from
        {
            let start = start.clone();
            to = to.max(end.clone());
            gaps.remove(&start);
            from = from.min(start);
        }
        if gaps.len() >= GAPS_MAX {
            gaps.clear();
        }
        gaps.insert(from, to);
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Vec<u8>, Vec<u8>>> {
        self.0.lock()
    }
}

impl Index {
    /// The first `limit` entries with `from <= key < to`.
    pub(crate) fn range(&self, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<(Bytes, Entry)>, IndexError> {
        let layers = self.layers();
        let mut cursor = layers.seek(from)?;
        // All rows share one buffer, because an allocation per row would cost more than the scan.
        let mut bytes = Vec::new();
        let mut bounds = Vec::new();
        let mut removals = 0;
        let mut stale = 0;
        while let Some((key, slot)) = cursor.current().filter(|(key, _)| *key < to && bounds.len() < limit) {
            if slot.is_live() {
                let start = bytes.len();
                bytes.extend_from_slice(key);
                bytes.extend_from_slice(slot.0);
                bounds.push([start, start + key.len(), bytes.len()]);
                removals = 0;
            } else if removals < REMOVALS_BEFORE_SKIP {
                removals += 1;
            } else {
                layers.skip_gap(key.to_vec(), &mut cursor, to)?;
                continue;
            }
            stale += cursor.advance()?;
        }
        self.stale_reads.fetch_add(stale as u64, Ordering::Relaxed);
        let bytes = Bytes::from(bytes);
        let mut rows = Vec::with_capacity(bounds.len());
        for [key, slot, end] in bounds {
            let entry = Slot::decode(&bytes.slice(slot..end))?;
            rows.extend(entry.map(|entry| (bytes.slice(key..slot), entry)));
        }
        Ok(rows)
    }
}

impl Layers {
    fn seek(&self, from: &[u8]) -> Result<MergingCursor<'_>, IndexError> {
        MergingCursor::new(Some(&self.memtable), &self.runs, from)
    }

    /// Moves the cursor from the removal of `first` to the next entry, or to `to`.
    fn skip_gap<'a>(&'a self, first: Vec<u8>, cursor: &mut MergingCursor<'a>, to: &[u8]) -> Result<(), IndexError> {
        let mut end = Vec::new();
        let mut result = Ok(());
        while result.is_ok()
            && let Some((key, _)) = cursor.current().filter(|(key, slot)| *key < to && !slot.is_live())
        {
            if let Some((_, gap_end)) = self.gaps.gap_containing(key) {
                end = gap_end;
                result = self.seek(&end).map(|moved| *cursor = moved);
            } else {
                end = next_key(key);
                result = cursor.advance().map(drop);
            }
        }
        // The gap is cached even if a page was not, so that the next attempt continues from there.
        self.gaps.insert_gap(first, end);
        result
    }
}
