//! A cache of the index pages that were recently read and verified.
//!
//! Each page belongs to one small set, in which it replaces the least recently used page. With a single possible
//! position per page, pages would evict each other long before the cache was full, and every miss decompresses a page.

use std::sync::{Mutex, MutexGuard, PoisonError};

use super::page::Page;

const PAGES_MAX: u64 = 1 << 20;
const SET_PAGES: usize = 4;

/// The number of a table, and the checksum and offset of a page in it.
pub(super) type PageId = (u64, u32, u32);

/// One set of the cache, with its most recently used page first.
type Set = [Option<(PageId, Page)>; SET_PAGES];

pub(super) struct Cache(Vec<Mutex<Set>>);

impl Cache {
    /// A cache with fewer pages than one set stores nothing.
    pub(super) fn new(pages: u64) -> Self {
        let sets = pages.min(PAGES_MAX) / SET_PAGES as u64;
        Self((0..sets).map(|_| Mutex::default()).collect())
    }

    pub(super) fn get(&self, id: PageId) -> Option<Page> {
        let mut set = self.set(id)?;
        let at = position(&set, id)?;
        set[..=at].rotate_right(1);
        set[0].as_ref().map(|(_, page)| page.clone())
    }

    pub(super) fn insert(&self, id: PageId, page: Page) {
        let Some(mut set) = self.set(id) else { return };
        let replaced = position(&set, id).unwrap_or(SET_PAGES - 1);
        set[..=replaced].rotate_right(1);
        set[0] = Some((id, page));
    }

    fn set(&self, (_, checksum, _): PageId) -> Option<MutexGuard<'_, Set>> {
        let set = &self.0[(checksum as usize).checked_rem(self.0.len())?];
        Some(set.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

fn position(set: &Set, id: PageId) -> Option<usize> {
    set.iter()
        .position(|entry| entry.as_ref().is_some_and(|(cached_id, _)| *cached_id == id))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_replaces_the_least_recently_used_page_of_its_set() {
        let cache = Cache::new(SET_PAGES as u64);
        let insert = |table: u8| cache.insert((table.into(), 0, 0), Page(vec![table].into()));
        let get = |table: u8| cache.get((table.into(), 0, 0)).map(|page| page.0[0]);
        [1, 2, 3, 4, 4].into_iter().for_each(insert);
        assert_eq!(get(1), Some(1));
        insert(5);
        assert_eq!([1, 2, 3, 4, 5].map(get), [Some(1), None, Some(3), Some(4), Some(5)]);
    }
}
