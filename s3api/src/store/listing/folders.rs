//! Scans ahead in a listing with large folders.
//!
//! Each scan that ends within a common prefix is followed by one that starts after it. To run those scans concurrently, the
//! listing is first rehearsed with the store's [guesses](ObjectStore::guess_scan). A scan is used only if the real listing
//! arrives at its start, so a wrong guess changes no result.

use std::ops::Bound;

use futures_util::future::try_join_all;

use super::{Entry, Listed, ListingBuilder, Progress};
use crate::bucket::BucketInfo;
use crate::error::StoreError;
use crate::http::budget::meter::unless_exceeded;
use crate::store::ObjectStore;
use crate::store::scan::{ListedObject, Scan};

/// The maximum number of concurrent scans.
const SCANS_MAX: usize = 16;
/// Their limit. Most of a longer page would be in a folder that is skipped.
const SCAN_ENTRIES: usize = 128;

struct GuessedKey(String);

impl Listed for GuessedKey {
    fn key(&self) -> &str {
        &self.0
    }
}

impl ListingBuilder<ListedObject> {
    /// Whether the next scan skips the rest of a folder.
    pub(super) fn skips_folder(&self) -> bool {
        let is_after_folder = matches!(self.entries.last(), Some(Entry::Prefix(_)));
        is_after_folder
            && self
                .next_key_scan()
                .is_some_and(|scan| matches!(scan.from, Bound::Included(_)))
    }

    /// Runs the next scans concurrently, and adds their pages. Returns whether that has saved any round trips.
    pub(super) async fn scan_ahead(
        &mut self,
        store: &dyn ObjectStore,
        bucket: &BucketInfo,
    ) -> Result<bool, StoreError> {
        let scans = self.rehearse(store, bucket).await;
        if scans.len() < 2 {
            return Ok(false);
        }
        let run = |scan: &Scan| unless_exceeded(store.scan(bucket, scan.clone()));
        let pages = try_join_all(scans.iter().map(run).collect::<Vec<_>>()).await?;
        let mut used_pages = 0;
        for (scan, page) in scans.iter().zip(pages) {
            if self.next_key_scan().is_some_and(|next| next.from == scan.from) {
                self.add_key_page(page.entries, page.resume);
                used_pages += 1;
            }
        }
        Ok(used_pages > 1)
    }

    /// The scans that probably come next.
    async fn rehearse(&self, store: &dyn ObjectStore, bucket: &BucketInfo) -> Vec<Scan> {
        let mut rehearsal = ListingBuilder {
            query: self.query.clone(),
            entries: Vec::new(),
            following: None,
            state: self.state.clone(),
        };
        rehearsal.query.limit -= self.entries.len();
        debug_assert!(matches!(rehearsal.state, Progress::From(_)));
        let mut scans = Vec::new();
        while let Some(mut scan) = rehearsal.next_key_scan().filter(|_| scans.len() < SCANS_MAX) {
            scan.limit = scan.limit.min(SCAN_ENTRIES);
            scans.push(scan.clone());
            let Some(page) = store.guess_scan(bucket, scan).await else {
                break;
            };
            rehearsal.add_key_page(page.entries.into_iter().map(GuessedKey).collect(), page.resume);
        }
        scans
    }
}
