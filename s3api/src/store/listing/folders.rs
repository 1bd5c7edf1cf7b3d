//! Scans ahead in a listing with large folders.
//!
//! Each scan that ends within a common prefix is followed by one that starts after it. To run those scans concurrently, and
//! to read only one entry of a large folder, the listing is first rehearsed with the store's
//! [guesses](ObjectStore::guess_scan). A scan is used only if the real listing arrives at its start, so a wrong guess
//! changes no result.

use std::ops::Bound;

use futures_util::future::try_join_all;

use super::{Entry, Listed, ListingBuilder, Progress, Query, ScanResult};
use crate::bucket::BucketInfo;
use crate::error::StoreError;
use crate::http::budget::meter::unless_exceeded;
use crate::store::ObjectStore;
use crate::store::scan::{DeleteMarkers, Page, Scan, UploadBound, UploadScan};

/// A folder with at least this many keys is *large*: reading past it would cost more than another scan.
const LARGE_FOLDER_KEYS: usize = 32;
/// After a large folder, this many keys suffice to take the next one for large too.
const SIBLING_FOLDER_KEYS: usize = 8;
/// The limit of a scan that does not start in a large folder. Most of a longer page might be in one.
const SCAN_ENTRIES: usize = 128;
/// The maximum number of concurrent scans, and the maximum sum of their limits.
const SCANS_MAX: usize = 128;
const ENTRIES_MAX: usize = 16 * SCAN_ENTRIES;

/// The source of guesses about the keys of a bucket.
#[derive(Clone, Copy)]
pub(in crate::store) struct Guesses<'a> {
    pub(in crate::store) store: &'a dyn ObjectStore,
    pub(in crate::store) bucket: &'a BucketInfo,
    pub(in crate::store) markers: DeleteMarkers,
}

impl Guesses<'_> {
    /// The first `limit` keys that the scan probably returns.
    async fn first_keys(self, scan: &UploadScan, limit: usize) -> Option<Page<String, String>> {
        let scan = Scan {
            prefix: scan.prefix.clone(),
            from: scan.from.clone().into_key(),
            limit: scan.limit.min(limit),
            until: None,
        };
        self.store.guess_scan(self.bucket, scan, self.markers).await
    }
}

struct GuessedKey(String);

impl Listed for GuessedKey {
    fn key(&self) -> &str {
        &self.0
    }
}

impl Query {
    /// Whether the page is truncated, and all its keys are in one folder.
    fn is_within_folder(&self, page: &Page<String, String>) -> bool {
        let folder = page.entries.first().and_then(|first| self.common_prefix(first));
        let last = page.resume.as_ref();
        folder.zip(last).is_some_and(|(folder, last)| last.starts_with(folder))
    }
}

impl<T: Listed> ListingBuilder<T> {
    /// Whether the next scan skips the rest of a folder, or is the first and could read much of one.
    pub(super) fn may_skip_folder(&self, is_first: bool) -> bool {
        if is_first {
            return self.query.delimiter.is_some() && self.query.limit > LARGE_FOLDER_KEYS;
        }
        let is_after_folder = matches!(self.entries.last(), Some(Entry::Prefix(_)));
        is_after_folder && matches!(self.state, Progress::From(UploadBound::Key(Bound::Included(_))))
    }

    /// Runs these scans concurrently, and adds their pages. Returns whether the guesses have helped.
    pub(super) async fn scan_ahead<F: Future<Output = ScanResult<T>>>(
        &mut self,
        scans: Vec<UploadScan>,
        run: impl Fn(UploadScan, Option<String>) -> F,
    ) -> Result<bool, StoreError> {
        // If the guessed folders have been deleted, a scan without an end would pass the rows of all later ones.
        let running = Vec::from_iter(scans.iter().enumerate().map(|(index, scan)| {
            let until = scans.get(index + 1).and_then(|next| next.from.key());
            unless_exceeded(run(scan.clone(), until.map(str::to_owned)))
        }));
        let pages = try_join_all(running).await?;
        let mut used_pages = 0;
        for (scan, page) in scans.iter().zip(pages) {
            if matches!(&self.state, Progress::From(from) if *from == scan.from) {
                self.add_page(page);
                used_pages += 1;
            }
        }
        Ok(used_pages > 1)
    }

    /// The scans that probably come next. There are none without guesses, or if the listing starts with small folders,
    /// which one long scan may cover.
    pub(super) async fn rehearse(&self, guesses: Guesses<'_>, is_first: bool) -> Vec<UploadScan> {
        let mut rehearsal = ListingBuilder {
            query: self.query.clone(),
            entries: Vec::new(),
            following: None,
            state: self.state.clone(),
        };
        rehearsal.query.limit -= self.entries.len();
        let mut scans = Vec::new();
        let mut entries = 0;
        let mut probe_keys = LARGE_FOLDER_KEYS;
        while scans.len() < SCANS_MAX
            && entries < ENTRIES_MAX
            && let Some(mut scan) = rehearsal.next_scan()
            && let Some(mut page) = guesses.first_keys(&scan, probe_keys).await
        {
            scan.limit = scan.limit.min(SCAN_ENTRIES);
            if self.query.is_within_folder(&page) {
                scan.limit = 1;
                probe_keys = SIBLING_FOLDER_KEYS;
            } else if is_first && scans.is_empty() {
                break;
            } else {
                if page.resume.is_some() && scan.limit > probe_keys {
                    page = guesses.first_keys(&scan, scan.limit).await.unwrap_or(page);
                }
                probe_keys = LARGE_FOLDER_KEYS;
            }
            entries += scan.limit;
            scans.push(scan);
            let keys = Page { entries: page.entries.into_iter().map(GuessedKey).collect(), resume: page.resume };
            rehearsal.add_page(keys.into());
        }
        // A lone scan saves no round trip, and a long one may save the next.
        if scans.len() < 2 {
            scans.clear();
        }
        scans
    }
}
