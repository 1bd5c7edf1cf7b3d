//! Objects whose content the repository already has under another key.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use hyper::Method;

use super::MIB;
use super::disk::{Disk, files};
use super::snapshots::fill;
use super::support::{Fault, Store};
use crate::backup::Retention;

const NEWEST: Option<Retention> = Some(Retention { daily: 1, monthly: 0 });

pub(super) async fn rename(store: &Store, from: &str, to: &str) {
    store.put(to, &[], &store.text(from, &[]).await).await;
    store.send("DELETE", from, &[], &[], "").await;
}

#[tokio::test]
async fn moved_and_copied_objects_neither_write_nor_read_a_pack() {
    for is_versioned in [false, true] {
        let (_, source) = fill(is_versioned, 40).await;
        let provider = Store::with_bucket("provider", false).await;
        let requests = Arc::new(AtomicU32::new(0));
        let counted = Arc::clone(&requests);
        let proxy = provider.behind_proxy(move |_, uri| {
            counted.fetch_add(uri.contains("/packs/").into(), Ordering::Relaxed);
            Fault::None
        });
        let disk = Disk::at(Some(proxy.await)).await;
        disk.create(&source, 1).await;
        source.put("copy", &[("x-amz-meta-own", "value")], "content 7").await;
        // The new keys first follow the old ones, and then precede them.
        for (day, from, to) in [(2, "", "z/"), (3, "z/", "-/")] {
            for number in 0..40 {
                rename(&source, &format!("{from}{number:02}"), &format!("{to}{number:02}")).await;
            }
            requests.store(0, Ordering::Relaxed);
            disk.create(&source, day).await;
            assert_eq!(requests.load(Ordering::Relaxed), 0, "day {day}");
            disk.repository().await.prune(NEWEST, false).await.unwrap();
            assert_eq!(disk.restore_all(day).await.0.contents().await, source.contents().await);
        }
    }
}

#[tokio::test]
async fn multipart_object_is_found_although_its_copy_has_another_etag() {
    let (disk, source) = fill(false, 0).await;
    source.put_parts("parts", &[], &[5 * MIB, 3]).await;
    source.put_parts("one part", &[], &[5 * MIB + 3]).await;
    disk.create(&source, 1).await;
    rename(&source, "parts", "first").await;
    rename(&source, "one part", "second").await;
    source.put("same size", &[], &"s".repeat(5 * MIB + 3)).await;
    let counts = disk.create(&source, 2).await.1.counts;
    assert_eq!((counts.updated, counts.versions), (2, 1));
    assert_eq!(disk.restore_all(2).await.0.contents().await, source.contents().await);
}

#[tokio::test]
async fn object_with_the_etag_of_another_key_and_other_content_is_copied() {
    let (disk, source) = fill(false, 1).await;
    disk.create(&source, 1).await;
    rename(&source, "00", "moved").await;
    // The first read stands for content whose MD5 collides.
    let is_first = AtomicBool::new(true);
    let proxy = source.behind_proxy(move |method, uri| {
        Fault::Corrupt
            .only_if(method == Method::GET && uri == "/photos/moved" && is_first.swap(false, Ordering::Relaxed))
    });
    assert_eq!(disk.try_create(&proxy.await, 2).await.1.counts.versions, 1);
}

#[tokio::test]
async fn object_is_copied_again_if_only_an_older_snapshot_or_a_missing_pack_has_it() {
    let (disk, source) = fill(false, 2).await;
    disk.create(&source, 1).await;
    let pack = files(&disk.path("backup/packs")).remove(0);
    source.send("DELETE", "00", &[], &[], "").await;
    disk.create(&source, 2).await;
    source.put("returned", &[], "content 0").await;
    assert_eq!(disk.create(&source, 3).await.1.counts.versions, 1);

    std::fs::remove_file(pack).unwrap();
    rename(&source, "01", "moved").await;
    assert_eq!(disk.create(&source, 4).await.1.counts.versions, 1);
    assert_eq!(disk.restore_all(4).await.0.contents().await, source.contents().await);
}

#[tokio::test]
async fn copies_keep_sharing_their_content_when_its_pack_is_replaced() {
    let (disk, source) = fill(false, 0).await;
    let content = "k".repeat(50_000);
    source.put("deleted", &[], &"d".repeat(MIB)).await;
    source.put("kept", &[], &content).await;
    disk.create(&source, 1).await;
    source.send("DELETE", "deleted", &[], &[], "").await;
    for key in ["copy", "other copy"] {
        source.put(key, &[], &content).await;
    }
    disk.create(&source, 2).await;
    disk.repository().await.prune(NEWEST, false).await.unwrap();
    let added = disk.create(&source, 3).await.0.added_bytes;
    assert!((50_000..60_000).contains(&added), "{added} bytes");
    disk.repository().await.prune(NEWEST, false).await.unwrap();
    assert_eq!(disk.restore_all(3).await.0.contents().await, source.contents().await);
}
