//! Sorts a listing by key, because not every store lists keys in byte order.

use super::{Entry, Listed, NULL_VERSION, oldest_first};
use crate::error::Result;
use crate::settings::is_record_key;
use crate::sorter::{ExternalSorter, SortedRecords};

/// The approximate memory of an entry without its key.
const ENTRY_BYTES: usize = 200;

/// The entries of a listing, in the order in which they arrived.
#[derive(Default)]
pub(crate) struct Sorter {
    /// The entries by their keys, and whether each is marked as the latest.
    entries: ExternalSorter<String, (Entry, bool)>,
    /// The number of entries.
    pub(crate) count: u64,
    /// The number of entries that are records of a backup's settings.
    pub(crate) record_count: u64,
    /// Whether an entry has a version ID other than `null`.
    pub(crate) has_version_ids: bool,
    /// The first entry that arrived.
    pub(crate) first: Option<(String, Entry)>,
}

impl Sorter {
    pub(super) fn push(&mut self, (key, entry, is_latest): Listed) -> Result<()> {
        self.first.get_or_insert_with(|| (key.clone(), entry.clone()));
        self.count += 1;
        self.record_count += u64::from(is_record_key(&key));
        self.has_version_ids |= &*entry.version != NULL_VERSION;
        let bytes = ENTRY_BYTES + key.len();
        self.entries.push(key, (entry, is_latest), bytes)
    }

    pub(super) fn finish(self) -> Result<Sorted> {
        self.entries.finish().map(Sorted)
    }
}

/// The keys of a listing in byte order.
pub(super) struct Sorted(SortedRecords<String, (Entry, bool)>);

impl Sorted {
    pub(super) fn peek(&self) -> Option<&str> {
        self.0.peek().map(String::as_str)
    }

    /// Removes the versions of a key if it is the next one, and returns them oldest first.
    pub(super) fn take(&mut self, key: &str) -> Result<Vec<Entry>> {
        let mut entries = Vec::new();
        while self.peek() == Some(key) {
            entries.extend(self.0.pop()?);
        }
        Ok(oldest_first(entries))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn unordered_listing_is_sorted_across_runs_and_keeps_the_order_of_versions() {
        let mut random = fastrand::Rng::with_seed(1);
        let mut sorter = Sorter::default();
        let mut expected = BTreeMap::<String, Vec<Entry>>::new();
        for number in 0..2000_u64 {
            let key = format!("{}{}", ["a", "a/", "a-", "é"][random.usize(..4)], random.u8(..40));
            let entry = Entry {
                version: number.to_string().into(),
                etag: random.bool().then(|| "etag".into()),
                size: number,
                modified_ms: random.u64(..),
                token: None,
            };
            expected.entry(key.clone()).or_default().insert(0, entry.clone());
            sorter.push((key, entry, false)).unwrap();
        }
        let mut sorted = sorter.finish().unwrap();
        for (key, entries) in expected {
            assert_eq!(sorted.take(&key).unwrap(), entries, "{key}");
        }
        assert_eq!(sorted.peek(), None);
    }
}
