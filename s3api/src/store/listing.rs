//! S3 listings, with delimiters, common prefixes and page limits, built on a store's ordered scan.
//!
//! [`ListingBuilder`] does no I/O: it returns the next scan to run and consumes the resulting page. After a common
//! prefix, the scan resumes at the prefix's successor, so that listing "directories" does not read their contents.

use std::ops::Bound;

use super::ObjectStore;
use super::scan::{ListedObject, Page, Scan, UploadBound, UploadId, UploadInfo, UploadScan};
use crate::bucket::BucketInfo;
use crate::error::StoreError;

/// The maximum number of entries on a page.
pub const PAGE_MAX_ENTRIES: usize = 1000;
/// The maximum limit of a scan: a full page, plus one entry to detect truncation. If a store can return this many
/// entries at once, a page without common prefixes needs only one scan.
pub const SCAN_MAX_ENTRIES: usize = PAGE_MAX_ENTRIES + 1;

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

/// Builds one page of a listing from successive scans.
#[derive(Debug)]
pub struct ListingBuilder<T> {
    query: Query,
    entries: Vec<Entry<T>>,
    /// The first entry that did not fit.
    following: Option<Entry<T>>,
    state: Progress,
}

#[doc(hidden)]
pub use ListingBuilder as Fold;

#[derive(Debug, Clone, PartialEq, Eq)]
enum Progress {
    From(UploadBound),
    Full,
    End,
}

/// Lists objects.
pub async fn list_objects<S: ObjectStore>(
    store: &S,
    bucket: &BucketInfo,
    query: Query,
) -> Result<Listing<ListedObject>, StoreError> {
    let mut builder = ListingBuilder::new(query);
    while let Some((prefix, from, limit)) = builder.next_scan() {
        let from = match from {
            UploadBound::Key(bound) => bound,
            UploadBound::After(key, _) => Bound::Excluded(key),
        };
        let page = store.scan(bucket, Scan { prefix, from, limit }).await?;
        let resume = page.resume.map(|key| UploadBound::Key(Bound::Excluded(key)));
        builder.add_page(Page {
            entries: page.entries,
            resume,
        });
    }
    Ok(builder.finish())
}

/// Lists uploads.
pub async fn list_uploads<S: ObjectStore>(
    store: &S,
    bucket: &BucketInfo,
    query: Query,
) -> Result<Listing<UploadInfo>, StoreError> {
    let mut builder = ListingBuilder::new(query);
    while let Some((prefix, from, limit)) = builder.next_scan() {
        let page = store.scan_uploads(bucket, UploadScan { prefix, from, limit }).await?;
        let resume = page.resume.map(|(key, id)| UploadBound::After(key, id));
        builder.add_page(Page {
            entries: page.entries,
            resume,
        });
    }
    Ok(builder.finish())
}

impl<T: Listed> ListingBuilder<T> {
    /// Starts a listing.
    pub fn new(query: Query) -> ListingBuilder<T> {
        let state = if query.limit == 0 {
            Progress::End
        } else {
            Progress::From(query.start())
        };
        ListingBuilder {
            query,
            entries: Vec::new(),
            following: None,
            state,
        }
    }

    /// The prefix, start and limit of the next scan, or `None` if the page is complete.
    pub fn next_scan(&self) -> Option<(String, UploadBound, usize)> {
        match &self.state {
            // The extra entry shows whether the listing is truncated.
            Progress::From(from) => Some((
                self.query.prefix.clone(),
                from.clone(),
                self.query.limit - self.entries.len() + 1,
            )),
            Progress::Full | Progress::End => None,
        }
    }

    /// Adds the result of the scan that [`next_scan`](Self::next_scan) returned.
    pub fn add_page(&mut self, page: Page<T, UploadBound>) {
        for item in page.entries {
            if !self.push(item) {
                self.state = Progress::Full;
                return;
            }
        }
        self.state = match (page.resume, self.entries.last()) {
            (None, _) => Progress::End,
            (Some(resume), Some(Entry::Prefix(prefix))) if resume.key().is_some_and(|key| key.starts_with(prefix)) => {
                successor(prefix).map_or(Progress::End, |next| {
                    Progress::From(UploadBound::Key(Bound::Included(next)))
                })
            }
            (Some(resume), _) => Progress::From(resume),
        };
    }

    #[doc(hidden)]
    pub fn wants(&self) -> Option<(String, UploadBound, usize)> {
        self.next_scan()
    }

    #[doc(hidden)]
    pub fn take(&mut self, page: Page<T, UploadBound>) {
        self.add_page(page);
    }

    /// The last entry of a truncated page, and the first entry of the next page.
    pub(super) fn boundary(&self) -> Option<(&Entry<T>, &Entry<T>)> {
        self.entries.last().zip(self.following.as_ref())
    }

    /// Returns the page.
    pub fn finish(self) -> Listing<T> {
        Listing {
            entries: self.entries,
            truncated: self.state == Progress::Full,
        }
    }

    /// Adds an item, or its common prefix unless that is already listed. Returns `false` if the entry does not fit.
    fn push(&mut self, item: T) -> bool {
        let entry = match self.query.common_prefix(item.key()) {
            Some(common) => {
                if self
                    .entries
                    .last()
                    .is_some_and(|last| matches!(last, Entry::Prefix(prefix) if prefix == common))
                {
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

impl UploadBound {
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

/// The position of an upload in a listing.
pub fn upload_position(upload: &UploadInfo) -> (String, UploadId) {
    (upload.key.as_str().to_owned(), upload.id.clone())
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
mod tests {
    use super::*;

    #[derive(Debug, Clone, PartialEq, Eq)]
    struct Key(String);

    impl Listed for Key {
        fn key(&self) -> &str {
            &self.0
        }
    }

    /// Lists `keys` with scans of at most `scan_limit` rows. Returns the names, whether the page is truncated, and the
    /// number of scans. Keys in [`DELETED`] count towards a scan's limit but are not returned.
    fn list(keys: &[&str], query: Query, scan_limit: usize) -> (Vec<String>, bool, usize) {
        let mut builder = ListingBuilder::<Key>::new(query);
        let mut scans = 0;
        while let Some((prefix, from, limit)) = builder.next_scan() {
            scans += 1;
            let scan = UploadScan { prefix, from, limit };
            let id = UploadId(String::new());
            let mut rows: Vec<Key> = keys
                .iter()
                .filter(|key| scan.matches(key, &id))
                .map(|key| Key((*key).to_owned()))
                .collect();
            let has_more = rows.len() > limit.min(scan_limit);
            rows.truncate(limit.min(scan_limit));
            let resume = rows
                .last()
                .filter(|_| has_more)
                .map(|last| UploadBound::Key(Bound::Excluded(last.0.clone())));
            rows.retain(|key| !DELETED.contains(&key.0.as_str()));
            builder.add_page(Page { entries: rows, resume });
        }
        let listing = builder.finish();
        let names = listing.entries.iter().map(|entry| entry.name().to_owned()).collect();
        (names, listing.truncated, scans)
    }

    fn query(prefix: &str, delimiter: &str, after: Option<&str>, limit: usize) -> Query {
        let delimiter = (!delimiter.is_empty()).then(|| delimiter.to_owned());
        let from = after.map_or(Bound::Unbounded, |after| Bound::Excluded(after.to_owned()));
        Query {
            prefix: prefix.to_owned(),
            delimiter,
            from: UploadBound::Key(from),
            limit,
        }
    }

    const DELETED: [&str; 7] = ["a-1", "a-2", "a-3", "b/0", "b/2-", "x", "y"];
    const KEYS: [&str; 8] = ["a", "b/1", "b/2", "b/3", "b/c/4", "c", "d/", "e"];

    #[test]
    fn keys_are_rolled_up_into_prefixes_for_any_scan_limit() {
        for scan_limit in 1..10 {
            let (all, truncated, _) = list(&KEYS, query("", "/", None, 1000), scan_limit);
            assert_eq!(
                (all, truncated),
                (
                    vec!["a", "b/", "c", "d/", "e"].into_iter().map(str::to_owned).collect(),
                    false
                )
            );
            let (inner, _, _) = list(&KEYS, query("b/", "/", None, 1000), scan_limit);
            assert_eq!(inner, ["b/1", "b/2", "b/3", "b/c/"]);
            let (plain, _, _) = list(&KEYS, query("b", "", None, 1000), scan_limit);
            assert_eq!(plain, ["b/1", "b/2", "b/3", "b/c/4"]);
            let (none, truncated, scans) = list(&KEYS, query("", "", None, 0), scan_limit);
            assert_eq!((none.len(), truncated, scans), (0, false, 0));
        }
    }

    #[test]
    fn concatenated_pages_equal_the_complete_listing() {
        for limit in 1..6 {
            for delimiter in ["", "/"] {
                let (complete, _, _) = list(&KEYS, query("", delimiter, None, 1000), 1000);
                let (mut joined, mut marker) = (Vec::new(), None);
                loop {
                    let (page, truncated, _) = list(&KEYS, query("", delimiter, marker.as_deref(), limit), 3);
                    marker = page.last().cloned();
                    joined.extend(page);
                    if !truncated {
                        break;
                    }
                }
                assert_eq!(joined, complete, "pages of {limit} with delimiter {delimiter:?}");
            }
        }
    }

    #[test]
    fn marker_within_a_common_prefix_skips_the_prefix() {
        for scan_limit in 1..10 {
            for marker in ["b/", "b/1", "b/3", "b/zzz"] {
                let (rest, _, _) = list(&KEYS, query("", "/", Some(marker), 1000), scan_limit);
                assert_eq!(rest, ["c", "d/", "e"], "{marker}");
                let (inner, _, _) = list(&KEYS, query("b/", "/", Some(marker), 1000), scan_limit);
                let keys = ["b/1", "b/2", "b/3", "b/c/"].into_iter();
                assert_eq!(inner, keys.filter(|key| *key > marker).collect::<Vec<_>>(), "{marker}");
            }
            // A marker that sorts before a common prefix does not hide it.
            let (all, _, _) = list(&KEYS, query("", "/", Some("b"), 1000), scan_limit);
            assert_eq!(all, ["b/", "c", "d/", "e"]);
            let after = UploadBound::After("b/1".to_owned(), UploadId("1".to_owned()));
            let from = Query {
                from: after,
                ..query("", "/", None, 1000)
            };
            assert_eq!(list(&KEYS, from, scan_limit).0, ["c", "d/", "e"]);
        }
    }

    #[test]
    fn deleted_keys_do_not_affect_the_listing() {
        let mut rows = [KEYS.as_slice(), &DELETED].concat();
        rows.sort_unstable();
        for delimiter in ["", "/"] {
            for limit in 1..10 {
                let (expected, expected_truncated, _) = list(&KEYS, query("", delimiter, None, limit), 1000);
                for scan_limit in 1..5 {
                    let (actual, truncated, _) = list(&rows, query("", delimiter, None, limit), scan_limit);
                    assert_eq!(
                        (&actual, truncated),
                        (&expected, expected_truncated),
                        "{delimiter:?} {limit} {scan_limit}"
                    );
                }
            }
        }
        assert_eq!(list(&DELETED, query("", "", None, 5), 2), (Vec::new(), false, 4));
    }

    #[test]
    fn a_full_page_costs_one_scan() {
        let keys: Vec<String> = (0..PAGE_MAX_ENTRIES * 2).map(|n| format!("{n:05}")).collect();
        let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
        let (names, truncated, scans) = list(&keys, query("", "", None, PAGE_MAX_ENTRIES), SCAN_MAX_ENTRIES);
        assert_eq!((names.len(), truncated, scans), (PAGE_MAX_ENTRIES, true, 1));
    }

    #[test]
    fn a_full_page_at_the_very_end_is_not_truncated() {
        let (page, truncated, _) = list(&KEYS, query("", "/", None, 5), 1000);
        assert_eq!((page.len(), truncated), (5, false));
        let (page, truncated, _) = list(&["b/1", "b/2"], query("", "/", None, 1), 1);
        assert_eq!((page.len(), truncated), (1, false));
    }

    #[test]
    fn large_common_prefix_is_skipped_without_scanning_it() {
        let keys: Vec<String> = (0..5000)
            .map(|n| format!("big/{n:05}"))
            .chain(["z".to_owned()])
            .collect();
        let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
        let (names, _, scans) = list(&keys, query("", "/", None, 10), 1000);
        assert_eq!((names, scans), (vec!["big/".to_owned(), "z".to_owned()], 2));
    }

    #[test]
    fn successor_is_the_first_string_after_the_prefix() {
        assert_eq!(successor("a/").as_deref(), Some("a0"));
        assert_eq!(successor("\u{d7ff}").as_deref(), Some("\u{e000}"));
        assert_eq!(successor("a\u{10ffff}").as_deref(), Some("b"));
        assert_eq!(successor("\u{10ffff}"), None);
        assert_eq!(successor(""), None);
    }
}
