//! Scans return every existing key exactly once, in byte order.

use std::ops::Bound;

use trellis_s3api::body::Body;
use trellis_s3api::object::Metadata;
use trellis_s3api::store::listing::{Entry, Query, list_objects};
use trellis_s3api::store::scan::{Scan, UploadBound, UploadScan};
use trellis_s3api::store::{NewUpload, PutObject};

use super::{CaseResult, Fixture, Suite, check_eq, check_ok, key};

pub(crate) async fn run(suite: &mut Suite<'_>) {
    suite.case("any key is kept", unusual_keys).await;
    suite.case("scans are ordered", ordered).await;
    suite.case("scans see writes and deletes", writes_and_deletes).await;
    suite.case("scans skip deleted keys", deleted_keys).await;
    suite.case("scans report storage classes", storage_classes).await;
}

async fn unusual_keys(fixture: Fixture<'_>) -> CaseResult {
    let long = "\u{e9}".repeat(512);
    let mut names = vec![
        "/",
        "//",
        "//a",
        ".",
        "..",
        "../a",
        "a",
        "a/",
        "a//b",
        "a\u{0}b",
        "a\nb",
        " ",
        "%2f",
        "a+b",
        "?x=y",
        "#",
        "<&>\"'",
        "\u{7f}",
        "\u{ff}",
        "\u{7ff}",
        "\u{800}",
        "\u{d7ff}",
        "\u{e000}",
        "\u{fffd}",
        "\u{10000}",
        "\u{10ffff}",
        "\u{1f333}",
        "e\u{301}",
        "\u{e9}",
        long.as_str(),
    ];
    for name in &names {
        check_ok(&format!("write {name:?}"), fixture.put(name, name.as_bytes().to_vec()).await)?;
    }
    for name in &names {
        let bytes = check_ok(&format!("read {name:?}"), fixture.get(name).await)?;
        check_eq("bytes", bytes, name.as_bytes().to_vec())?;
    }
    names.sort_unstable();
    for limit in [1, 7, 1000] {
        check_eq("keys in byte order", check_ok("list", fixture.keys("", limit).await)?, owned(&names))?;
    }
    Ok(())
}

async fn storage_classes(fixture: Fixture<'_>) -> CaseResult {
    let metadata = Metadata { storage_class: Some("ONEZONE_IA".to_owned()), ..Metadata::default() };
    let new_upload = NewUpload { metadata: metadata.clone(), checksum: None };
    let put = PutObject { metadata, ..PutObject::default() };
    let store = fixture.store;
    let origin = &fixture.origin;
    let bucket = &fixture.bucket;
    check_ok(
        "write",
        store.put_object(origin, bucket, &key("a"), put, Body::from_bytes("x")).await.map(|written| written.info),
    )?;
    check_ok("write without a class", fixture.put("b", "x").await)?;
    check_ok("initiate an upload", store.create_upload(origin, bucket, &key("a"), new_upload).await)?;
    let scan = Scan::first_page("", 10);
    let objects = check_ok("scan", store.scan(bucket, scan).await)?.entries;
    let classes: Vec<Option<&str>> = objects.iter().map(|object| object.storage_class.as_deref()).collect();
    check_eq("classes of objects", classes, vec![Some("ONEZONE_IA"), None])?;
    let scan = UploadScan::first_page("", 10);
    let uploads = check_ok("scan uploads", store.scan_uploads(bucket, scan).await)?.entries;
    let classes: Vec<Option<&str>> = uploads.iter().map(|upload| upload.storage_class.as_deref()).collect();
    check_eq("classes of uploads", classes, vec![Some("ONEZONE_IA")])
}

async fn ordered(fixture: Fixture<'_>) -> CaseResult {
    let names = ["a", "a/1", "a/2", "a0", "b", "b/1", "c"];
    for name in names.iter().rev() {
        check_ok("write", fixture.put(name, *name).await)?;
    }
    check_eq("everything", check_ok("list", fixture.keys("", 2).await)?, owned(&names))?;
    check_eq("a prefix", check_ok("list", fixture.keys("a/", 1).await)?, owned(&["a/1", "a/2"]))?;
    check_eq("an unused prefix", check_ok("list", fixture.keys("x", 10).await)?, Vec::new())?;
    let bound = |key: &str| key.to_owned();
    let cases: [(&str, Bound<String>, &[&str]); 6] = [
        ("", Bound::Included(bound("a0")), &["a0", "b", "b/1", "c"]),
        ("", Bound::Excluded(bound("a0")), &["b", "b/1", "c"]),
        ("", Bound::Excluded(bound("a1")), &["b", "b/1", "c"]),
        ("b", Bound::Excluded(bound("a")), &["b", "b/1"]),
        ("a/", Bound::Excluded(bound("a/1")), &["a/2"]),
        ("a", Bound::Excluded(bound("c")), &[]),
    ];
    for (prefix, from, expected) in cases {
        let scan = Scan { prefix: prefix.to_owned(), from, limit: 100, until: None };
        let step = format!("{scan:?}");
        let page = check_ok(&step, fixture.store.scan(&fixture.bucket, scan).await)?;
        let keys: Vec<String> = page.entries.iter().map(|entry| entry.key.as_str().to_owned()).collect();
        check_eq(&step, keys, owned(expected))?;
    }
    Ok(())
}

async fn writes_and_deletes(fixture: Fixture<'_>) -> CaseResult {
    let mut present: Vec<String> = Vec::new();
    for step in 0..30_usize {
        let name = format!("key-{:02}", step * 7 % 10);
        if let Ok(index) = present.binary_search(&name) {
            check_ok("delete", fixture.delete(&name).await)?;
            present.remove(index);
        } else {
            let written = check_ok("write", fixture.put(&name, name.clone()).await)?;
            present.insert(present.partition_point(|other| *other < name), name.clone());
            let scan = Scan { prefix: name, from: Bound::Unbounded, limit: 1, until: None };
            let page = check_ok("list", fixture.store.scan(&fixture.bucket, scan).await)?;
            let listed = page.entries.first().map(|entry| (entry.size, entry.etag.clone(), entry.modified));
            check_eq("the listing entry", listed, Some((written.size, written.etag, written.modified)))?;
        }
        check_eq("keys", check_ok("list", fixture.keys("", 3).await)?, present.clone())?;
    }
    Ok(())
}

/// A store may keep tombstones, so a page of a scan can be empty without being the last.
async fn deleted_keys(fixture: Fixture<'_>) -> CaseResult {
    const KEYS: usize = 40;
    const STEP: usize = 13;
    let name = |number: usize| format!("folder-{}/{number:02}", number / 20);
    for number in 0..KEYS {
        check_ok("write", fixture.put(&name(number), "x").await)?;
    }
    for number in (0..KEYS).filter(|number| number % STEP != STEP - 1) {
        check_ok("delete", fixture.delete(&name(number)).await)?;
    }
    let remaining: Vec<String> = (0..KEYS).filter(|number| number % STEP == STEP - 1).map(name).collect();
    for limit in [1, 2, 5] {
        check_eq("keys", check_ok("scan", fixture.keys("", limit).await)?, remaining.clone())?;
        let page = |delimiter: Option<&str>| Query {
            prefix: String::new(),
            delimiter: delimiter.map(str::to_owned),
            from: UploadBound::Key(Bound::Unbounded),
            limit,
        };
        let listing = check_ok("list", list_objects(fixture.store, &fixture.bucket, page(None)).await)?;
        let names: Vec<String> = listing.entries.iter().map(|entry| entry.name().to_owned()).collect();
        check_eq("a page", names, remaining.iter().take(limit).cloned().collect())?;
        check_eq("more follows", listing.truncated, limit < remaining.len())?;
        let delimited =
            check_ok("list with a delimiter", list_objects(fixture.store, &fixture.bucket, page(Some("/"))).await)?;
        let prefixes: Vec<&str> = delimited.entries.iter().filter_map(Entry::prefix).collect();
        let expected: Vec<&str> = ["folder-0/", "folder-1/"].into_iter().take(limit).collect();
        check_eq("common prefixes", (prefixes, delimited.truncated), (expected, limit < 2))?;
    }
    Ok(())
}

fn owned(names: &[&str]) -> Vec<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}
