//! Pages that were read and checked lately.
//!
//! Each page has one place, and takes it from what was there. That is enough: the kernel has a cache behind this one.

use std::sync::{Mutex, MutexGuard, PoisonError};

use super::page::Page;

const PLACES_MAX: u64 = 1 << 20;

/// The number of a table, and the checksum and offset of a page in it.
pub(super) type PageId = (u64, u32, u32);

pub(super) struct Cache(Vec<Mutex<Option<(PageId, Page)>>>);

impl Cache {
    pub(super) fn new(pages: u64) -> Self {
        Self((0..pages.clamp(1, PLACES_MAX)).map(|_| Mutex::default()).collect())
    }

    pub(super) fn get(&self, id: PageId) -> Option<Page> {
        let place = self.place(id);
        let (kept, page) = place.as_ref()?;
        (*kept == id).then(|| page.clone())
    }

    pub(super) fn keep(&self, id: PageId, page: Page) {
        *self.place(id) = Some((id, page));
    }

    fn place(&self, (_, sum, _): PageId) -> MutexGuard<'_, Option<(PageId, Page)>> {
        let place = &self.0[sum as usize % self.0.len()];
        place.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
