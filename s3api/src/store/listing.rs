//! S3 listings, with delimiters, common prefixes and page limits, built on a store's ordered scan.
//!
//! After a common prefix, the scan resumes at the prefix's successor, so that listing "directories" does not read their
//! contents.

mod folders;

use std::ops::Bound;
use std::time::Duration;

use super::ObjectStore;
use super::scan::{DeleteMarkers, ListedObject, Page, Scan, UploadBound, UploadInfo, UploadScan};
use crate::bucket::BucketInfo;
use crate::error::StoreError;
use crate::http::connection::now;
pub(super) use folders::Guesses;

/// The maximum number of entries on a page.
pub const PAGE_MAX_ENTRIES: usize = 1000;

/// A server stops filling a page after this time, and returns it truncated.
const PAGE_TIME: Duration = Duration::from_secs(2);

/// Returns a function that reports whether the time for a page that starts now is up.
pub(crate) fn page_timer() -> impl Fn() -> bool {
    let deadline = now() + PAGE_TIME;
    move || now() >= deadline
}

/// The parameters of a listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Query {
    /// Only keys that start with this prefix.
    pub prefix: String,
    /// Keys that contain this text after the prefix are rolled up into common prefixes.
    pub delimiter: Option<String>,
    /// Where to start.
    pub from: UploadBound,
    /// The maximum number of entries, including common prefixes.
    pub limit: usize,
}

impl Query {
    /// A listing from the first key with this prefix, without a delimiter.
    pub fn first_page(prefix: &str, limit: usize) -> Self {
        Query { prefix: prefix.to_owned(), delimiter: None, from: UploadBound::Key(Bound::Unbounded), limit }
    }
}

/// A page of a listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listing<T> {
    /// Keys and prefixes in order.
    pub entries: Vec<Entry<T>>,
    /// Whether more entries follow. The next page starts after the last entry.
    pub truncated: bool,
}

/// An entry of a listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Entry<T> {
    /// A single object, version or upload.
    Item(T),
    /// A common prefix, including the delimiter. It represents all keys that start with it.
    Prefix(String),
}

/// An item that can appear in a listing.
pub trait Listed {
    /// The key by which the item is ordered and rolled up.
    fn key(&self) -> &str;
}

type ScanResult<T> = Result<Page<T, UploadBound>, StoreError>;

/// Builds one page of a listing from successive scans.
#[derive(Debug)]
pub(super) struct ListingBuilder<T> {
    query: Query,
    entries: Vec<Entry<T>>,
    /// The first entry that did not fit.
    following: Option<Entry<T>>,
    state: Progress,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Progress {
    From(UploadBound),
    Full,
    End,
}

/// Lists objects.
pub async fn list_objects(
    store: &dyn ObjectStore,
    bucket: &BucketInfo,
    query: Query,
) -> Result<Listing<ListedObject>, StoreError> {
    list_objects_until(store, bucket, query, || false).await
}

/// Like [`list_objects`], but truncates the page early once `is_late` returns true.
pub(crate) async fn list_objects_until(
    store: &dyn ObjectStore,
    bucket: &BucketInfo,
    query: Query,
    is_late: impl Fn() -> bool,
) -> Result<Listing<ListedObject>, StoreError> {
    let scan = |UploadScan { prefix, from, limit }, until| async move {
        let from = from.into_key();
        Ok(store.scan(bucket, Scan { prefix, from, limit, until }).await?.into())
    };
    let mut builder = ListingBuilder::new(query);
    let guesses = Guesses { store, bucket, markers: DeleteMarkers::Omit };
    builder.fill(Some(guesses), scan, is_late).await?;
    Ok(builder.finish())
}

/// Lists uploads.
pub async fn list_uploads(
    store: &dyn ObjectStore,
    bucket: &BucketInfo,
    query: Query,
) -> Result<Listing<UploadInfo>, StoreError> {
    list_uploads_until(store, bucket, query, || false).await
}

/// Like [`list_uploads`], but truncates the page early once `is_late` returns true.
pub(crate) async fn list_uploads_until(
    store: &dyn ObjectStore,
    bucket: &BucketInfo,
    query: Query,
    is_late: impl Fn() -> bool,
) -> Result<Listing<UploadInfo>, StoreError> {
    let scan = |scan, _| async move {
        let Page { entries, resume } = store.scan_uploads(bucket, scan).await?;
        let resume = resume.map(|(key, id)| UploadBound::After(key, id));
        Ok(Page { entries, resume })
    };
    let mut builder = ListingBuilder::new(query);
    builder.fill(None, scan, is_late).await?;
    Ok(builder.finish())
}

impl<T: Listed> ListingBuilder<T> {
    /// Starts a listing.
    pub(super) fn new(query: Query) -> ListingBuilder<T> {
        let state = if query.limit == 0 { Progress::End } else { Progress::From(query.start()) };
        ListingBuilder { query, entries: Vec::new(), following: None, state }
    }

    /// Completes the page with the results of `scan`, whose second argument is [`Scan::until`]. With `guesses`, it
    /// skips several folders in one round trip.
    pub(super) async fn fill<F: Future<Output = ScanResult<T>>>(
        &mut self,
        mut guesses: Option<Guesses<'_>>,
        scan: impl Fn(UploadScan, Option<String>) -> F,
        is_late: impl Fn() -> bool,
    ) -> Result<(), StoreError> {
        let mut is_first = true;
        while let Some(next) = self.next_scan() {
            let planned = match guesses.filter(|_| self.may_skip_folder(is_first)) {
                Some(guesses) => Box::pin(self.rehearse(guesses, is_first)).await,
                None => Vec::new(),
            };
            if planned.is_empty() {
                self.add_page(scan(next, None).await?);
            } else if !Box::pin(self.scan_ahead(planned, &scan)).await? {
                // The pages are short, so guesses that have not helped would slow down the rest of the listing.
                guesses = None;
            }
            is_first = false;
            self.shorten_if(is_late());
        }
        Ok(())
    }

    /// The next scan, or `None` if the page is complete.
    fn next_scan(&self) -> Option<UploadScan> {
        match &self.state {
            // The extra entry shows whether the listing is truncated.
            Progress::From(from) => Some(UploadScan {
                prefix: self.query.prefix.clone(),
                from: from.clone(),
                limit: self.query.limit - self.entries.len() + 1,
            }),
            Progress::Full | Progress::End => None,
        }
    }

    /// Adds the result of the scan that [`next_scan`](Self::next_scan) returned.
    fn add_page(&mut self, page: Page<T, UploadBound>) {
        for item in page.entries {
            if !self.push(item) {
                self.state = Progress::Full;
                return;
            }
        }
        self.state = match (page.resume, self.entries.last()) {
            (None, _) => Progress::End,
            (Some(resume), Some(Entry::Prefix(prefix))) if resume.key().is_some_and(|key| key.starts_with(prefix)) => {
                successor(prefix).map_or(Progress::End, |next| Progress::From(UploadBound::Key(Bound::Included(next))))
            }
            (Some(resume), _) => Progress::From(resume),
        };
    }

    /// Adds no further entries, unless the page is empty. One more scan still shows whether it is truncated.
    fn shorten_if(&mut self, is_late: bool) {
        if is_late && !self.entries.is_empty() {
            self.query.limit = self.entries.len();
        }
    }

    /// The last entry of a truncated page, and the first entry of the next page.
    pub(super) fn boundary(&self) -> Option<(&Entry<T>, &Entry<T>)> {
        self.entries.last().zip(self.following.as_ref())
    }

    /// Returns the page.
    pub(super) fn finish(self) -> Listing<T> {
        Listing { entries: self.entries, truncated: self.state == Progress::Full }
    }

    /// Adds an item, or its common prefix unless that is already listed. Returns `false` if the entry does not fit.
    fn push(&mut self, item: T) -> bool {
        let entry = match self.query.common_prefix(item.key()) {
            Some(common) => {
                if self.entries.last().is_some_and(|last| matches!(last, Entry::Prefix(prefix) if prefix == common)) {
                    return true;
                }
                Entry::Prefix(common.to_owned())
            }
            None => Entry::Item(item),
        };
        let fits = self.entries.len() < self.query.limit;
        if fits {
            self.entries.push(entry);
        } else {
            self.following = Some(entry);
        }
        fits
    }
}

impl Query {
    /// The common prefix into which `key` is rolled up, if any.
    pub fn common_prefix<'k>(&self, key: &'k str) -> Option<&'k str> {
        let delimiter = self.delimiter.as_deref().filter(|delimiter| !delimiter.is_empty())?;
        let rest = key.strip_prefix(self.prefix.as_str())?;
        let end = self.prefix.len() + rest.find(delimiter)? + delimiter.len();
        key.get(..end)
    }

    /// The start of the first scan. A common prefix is listed only if it sorts after the marker, so a marker that
    /// starts with a common prefix skips all of its keys.
    fn start(&self) -> UploadBound {
        let marker = match &self.from {
            UploadBound::Key(Bound::Excluded(marker)) | UploadBound::After(marker, _) => Some(marker),
            UploadBound::Key(Bound::Unbounded | Bound::Included(_)) => None,
        };
        match marker.and_then(|marker| self.common_prefix(marker)) {
            Some(common) => {
                let next = successor(common).unwrap_or_else(|| common.to_owned());
                UploadBound::Key(Bound::Included(next))
            }
            None => self.from.clone(),
        }
    }
}

impl<T> From<Page<T, String>> for Page<T, UploadBound> {
    fn from(Page { entries, resume }: Page<T, String>) -> Self {
        let resume = resume.map(|key| UploadBound::Key(Bound::Excluded(key)));
        Page { entries, resume }
    }
}

impl UploadBound {
    /// The position in a listing with one item per key.
    fn into_key(self) -> Bound<String> {
        match self {
            UploadBound::Key(bound) => bound,
            UploadBound::After(key, _) => Bound::Excluded(key),
        }
    }

    fn key(&self) -> Option<&str> {
        match self {
            UploadBound::Key(Bound::Included(key) | Bound::Excluded(key)) | UploadBound::After(key, _) => Some(key),
            UploadBound::Key(Bound::Unbounded) => None,
        }
    }
}

impl<T> Entry<T> {
    /// The item, unless this entry is a common prefix.
    pub fn item(&self) -> Option<&T> {
        match self {
            Entry::Item(item) => Some(item),
            Entry::Prefix(_) => None,
        }
    }

    /// The common prefix, unless this entry is an item.
    pub fn prefix(&self) -> Option<&str> {
        match self {
            Entry::Item(_) => None,
            Entry::Prefix(prefix) => Some(prefix),
        }
    }
}

impl<T: Listed> Entry<T> {
    /// The key or common prefix.
    pub fn name(&self) -> &str {
        match self {
            Entry::Item(item) => item.key(),
            Entry::Prefix(prefix) => prefix,
        }
    }
}

impl Listed for ListedObject {
    fn key(&self) -> &str {
        self.key.as_str()
    }
}

impl Listed for UploadInfo {
    fn key(&self) -> &str {
        self.key.as_str()
    }
}

/// The smallest string that sorts after all strings that start with `prefix`, or `None` if there is none.
pub fn successor(prefix: &str) -> Option<String> {
    let mut chars: Vec<char> = prefix.chars().collect();
    while let Some(last) = chars.pop() {
        // UTF-8 sorts by code point, and a range of `char` skips the surrogates.
        if let Some(next) = (last..=char::MAX).nth(1) {
            chars.push(next);
            return Some(chars.into_iter().collect());
        }
    }
    None
}

#[cfg(test)]
mod tests;
