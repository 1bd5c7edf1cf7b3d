//! A cache of the index pages that were recently read and verified.
//!
//! Each page belongs to one small set, in which it replaces the least recently used page. With a single possible
//! position per page, pages would evict each other long before the cache was full, and every miss decompresses a page.

use trellis_locks::{Mutex, MutexGuard};

use super::page::Page;

const PAGES_MAX: u64 = 1 << 20;
const SET_PAGES: usize = 4;

/// The number of a table, and the checksum and offset of a page in it.
pub(super) type PageId = (u64, u32, u32);

/// One set of the cache, with its most recently used page first.
type Set = [Option<(PageId, Page)>; SET_PAGES];

pub(super) struct Cache {
    sets: Vec<Mutex<Set>>,
    /// The memory of one set. Pages with large values exceed the page size, so their set holds fewer of them.
    set_bytes: usize,
}

impl Cache {
    /// A cache with fewer pages than one set stores nothing.
    pub(super) fn new(bytes: u64, page_bytes: usize) -> Self {
        let sets = (bytes / page_bytes as u64).min(PAGES_MAX) / SET_PAGES as u64;
        Self { sets: (0..sets).map(|_| Mutex::default()).collect(), set_bytes: SET_PAGES * page_bytes }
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
        let mut bytes = page.0.len();
        set[0] = Some((id, page));
        for entry in &mut set[1..] {
            bytes += entry.as_ref().map_or(0, |(_, page)| page.0.len());
            entry.take_if(|_| bytes > self.set_bytes);
        }
    }

    fn set(&self, (_, checksum, _): PageId) -> Option<MutexGuard<'_, Set>> {
        let set = &self.sets[(checksum as usize).checked_rem(self.sets.len())?];
        Some(set.lock())
    }
}

fn position(set: &Set, id: PageId) -> Option<usize> {
    set.iter().position(|entry| entry.as_ref().is_some_and(|(cached_id, _)| *cached_id == id))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_replaces_the_least_recently_used_page_of_its_set() {
        let cache = Cache::new(SET_PAGES as u64, 1);
        let insert = |table: u8| cache.insert((table.into(), 0, 0), Page(vec![table].into()));
        let get = |table: u8| cache.get((table.into(), 0, 0)).map(|page| page.0[0]);
        [1, 2, 3, 4, 4].into_iter().for_each(insert);
        assert_eq!(get(1), Some(1));
        insert(5);
        assert_eq!([1, 2, 3, 4, 5].map(get), [Some(1), None, Some(3), Some(4), Some(5)]);
        cache.insert((6, 0, 0), Page(vec![6; SET_PAGES - 1].into()));
        assert_eq!([4, 5, 6].map(get), [None, Some(5), Some(6)], "a large page replaces several");
    }
}
