//! Tests of the construction of pages from scans.

use super::*;
use crate::store::scan::UploadId;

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
    while let Some(scan) = builder.next_scan() {
        scans += 1;
        let limit = scan.limit;
        let id = UploadId(String::new());
        let mut rows: Vec<Key> =
            keys.iter().filter(|key| scan.matches(key, &id)).map(|key| Key((*key).to_owned())).collect();
        let has_more = rows.len() > limit.min(scan_limit);
        rows.truncate(limit.min(scan_limit));
        let resume = rows.last().filter(|_| has_more).map(|last| UploadBound::Key(Bound::Excluded(last.0.clone())));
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
    Query { prefix: prefix.to_owned(), delimiter, from: UploadBound::Key(from), limit }
}

#[test]
fn late_page_ends_after_its_first_entries_and_is_truncated_only_if_more_follow() {
    for (following, is_truncated) in [(vec![Key("b".to_owned())], true), (Vec::new(), false)] {
        let mut builder = ListingBuilder::new(query("", "", None, 1000));
        for entries in [Vec::new(), vec![Key("a".to_owned())]] {
            let resume = Some(UploadBound::Key(Bound::Excluded("a".to_owned())));
            builder.add_page(Page { entries, resume });
            builder.shorten_if(true);
        }
        assert_eq!(builder.next_scan().map(|scan| scan.limit), Some(1));
        builder.add_page(Page { entries: following, resume: None });
        let listing = builder.finish();
        assert_eq!((listing.entries.len(), listing.truncated), (1, is_truncated));
    }
}

const DELETED: [&str; 7] = ["a-1", "a-2", "a-3", "b/0", "b/2-", "x", "y"];
const KEYS: [&str; 8] = ["a", "b/1", "b/2", "b/3", "b/c/4", "c", "d/", "e"];

#[test]
fn keys_are_rolled_up_into_prefixes_for_any_scan_limit() {
    for scan_limit in 1..10 {
        let (all, truncated, _) = list(&KEYS, query("", "/", None, 1000), scan_limit);
        assert_eq!((all, truncated), (vec!["a", "b/", "c", "d/", "e"].into_iter().map(str::to_owned).collect(), false));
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
            let mut joined = Vec::new();
            let mut marker = None;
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
        let from = Query { from: after, ..query("", "/", None, 1000) };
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
                assert_eq!((&actual, truncated), (&expected, expected_truncated), "{delimiter:?} {limit} {scan_limit}");
            }
        }
    }
    assert_eq!(list(&DELETED, query("", "", None, 5), 2), (Vec::new(), false, 4));
}

#[test]
fn a_full_page_costs_one_scan() {
    let keys: Vec<String> = (0..PAGE_MAX_ENTRIES * 2).map(|n| format!("{n:05}")).collect();
    let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
    let (names, truncated, scans) = list(&keys, query("", "", None, PAGE_MAX_ENTRIES), PAGE_MAX_ENTRIES + 1);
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
    let keys: Vec<String> = (0..5000).map(|n| format!("big/{n:05}")).chain(["z".to_owned()]).collect();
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
