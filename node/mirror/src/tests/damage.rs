//! What checks, listings, prunes and restores claim about data that is damaged where they have not looked.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use hyper::Method;
use serde_json::Value;

use super::disk::{Disk, all_buckets, files};
use super::nights::corrupt;
use super::snapshots::fill;
use super::support::{Fault, Store, losses, options};
use crate::backup::{CheckReport, Damage, Place, Retention, Scope, Selector};

const OBJECT_BYTES: usize = 100_000;
/// Admits the sample, which is one pack and the catalogue.
const ONE_PACK: Option<u64> = Some(OBJECT_BYTES as u64 * 3 / 2);

/// Takes four snapshots that each add a pack. Only the last pack is due at the next run.
async fn add_four_packs(disk: &Disk, source: &Store) {
    for day in 1..=4 {
        let name = day.to_string();
        source.put(&name, &[], &name.repeat(OBJECT_BYTES)).await;
        disk.create(source, day).await;
    }
}

/// A repository with a bad sector in each of its packs, and its source.
async fn failing_disk() -> (Disk, Store) {
    let (disk, source) = fill(false, 0).await;
    add_four_packs(&disk, &source).await;
    for pack in files(&disk.path("backup/packs")) {
        corrupt(&pack);
    }
    (disk, source)
}

async fn night(disk: &Disk, source: &Store, day: u64, max_bytes: Option<u64>, earlier: Damage) -> CheckReport {
    let backup = disk.open(options()).await;
    let buckets = all_buckets(&source.profile, day);
    let (check, _) = Box::pin(backup.check_and_create(&buckets, max_bytes, earlier)).await;
    assert!(backup.report().complete, "{:#?}", backup.report());
    check.unwrap()
}

#[tokio::test]
async fn new_damage_makes_the_run_read_and_replace_the_rest_of_the_newest_snapshot() {
    // The damage can also have been found by another command, which has marked one pack.
    for is_marked in [false, true] {
        let (disk, source) = failing_disk().await;
        if is_marked {
            assert_eq!(disk.repository().await.check(1).await.unwrap().problems.len(), 1);
        }
        let check = night(&disk, &source, 5, None, Damage::Old).await;
        assert!(check.newest_is_whole && check.problems.len() == 4, "{check:#?}");
        assert_eq!(disk.restore_all(5).await.0.contents().await, source.contents().await);

        // Old damage does not make every run read everything. The new pack is due only at the first of these.
        night(&disk, &source, 6, None, Damage::Old).await;
        let check = night(&disk, &source, 7, None, Damage::Old).await;
        assert!(!check.newest_is_whole && !check.is_newest_in_doubt(Damage::Old));
    }
}

#[tokio::test]
async fn snapshot_stays_in_doubt_while_the_limit_keeps_runs_from_reading_it() {
    let (disk, source) = failing_disk().await;
    let check = night(&disk, &source, 5, ONE_PACK, Damage::None).await;
    assert!(check.is_newest_in_doubt(Damage::None), "{check:#?}");
    assert!(Some(check.bytes_read) <= ONE_PACK && check.problems.len() == 1);
    assert_eq!(disk.restore_all(5).await.1.failure_count, 3);

    let check = night(&disk, &source, 6, ONE_PACK, Damage::Recent).await;
    assert!(check.is_newest_in_doubt(Damage::Recent), "{check:#?}");
    assert!(night(&disk, &source, 7, None, Damage::Recent).await.newest_is_whole);
    assert_eq!(disk.restore_all(7).await.0.contents().await, source.contents().await);
}

#[tokio::test]
async fn unread_files_of_an_interrupted_run_do_not_count_as_verified() {
    let (disk, source) = fill(false, 40).await;
    assert_eq!(disk.abandon(&source, 1, 30, false).await, None);
    corrupt(&files(&disk.path("backup/packs"))[0]);
    assert!(!night(&disk, &source, 1, None, Damage::Recent).await.newest_is_whole);
    assert!(night(&disk, &source, 2, None, Damage::Recent).await.newest_is_whole);
    assert_eq!(disk.restore_all(2).await.0.contents().await, source.contents().await);
}

#[tokio::test]
async fn denied_read_neither_verifies_a_snapshot_nor_discards_the_damage_before_it() {
    let (_, source) = fill(false, 0).await;
    let provider = Store::with_bucket("provider", false).await;
    let is_denied = Arc::new(AtomicBool::new(false));
    let denies = Arc::clone(&is_denied);
    let proxy = provider.behind_proxy(move |method, uri| {
        let reads_first_pack = method == Method::GET && uri.contains("/packs/00000001");
        Fault::Reject(403).only_if(reads_first_pack && denies.load(Ordering::Relaxed))
    });
    let disk = Disk::at(Some(proxy.await)).await;
    add_four_packs(&disk, &source).await;
    let mut objects = provider.objects().await.into_iter();
    let (pack, size) = objects.find(|(key, _)| key.contains("/packs/00000004")).unwrap();
    provider.put(&pack, &[], &"x".repeat(size as usize)).await;

    is_denied.store(true, Ordering::Relaxed);
    let check = night(&disk, &source, 5, None, Damage::None).await;
    assert!(check.is_newest_in_doubt(Damage::None), "{check:#?}");
    assert!(check.problems.len() == 1 && check.notes[0].contains("ended early"));
    is_denied.store(false, Ordering::Relaxed);
    assert_eq!(disk.restore_all(5).await.0.contents().await, source.contents().await);
}

#[tokio::test]
async fn damaged_snapshot_is_listed_as_such_and_displaces_no_intact_one() {
    // A missing file needs no check to be known.
    for is_checked in [true, false] {
        let (disk, source) = fill(false, 1).await;
        let catalogue = || BTreeSet::<PathBuf>::from_iter(files(&disk.path("backup/catalogue")));
        disk.create(&source, 1).await;
        source.put("wedding", &[], "the only copy").await;
        let superseded = disk.create(&source, 28).await.0.id;
        let intact = disk.create(&source, 29).await.0.id;
        let before = catalogue();
        source.put("other", &[], "other").await;
        let damaged = disk.create(&source, 30).await.0.id;
        let segment = catalogue().difference(&before).next().unwrap().clone();
        source.send("DELETE", "wedding", &[], &[], "").await;
        disk.create(&source, 40).await;

        let repository = disk.repository().await;
        if is_checked {
            corrupt(&segment);
            assert_eq!(repository.check(0).await.unwrap().problems.len(), 1);
            let notes = repository.contents(None, None, "").await.unwrap().notes;
            assert!(notes[0].contains(&format!("{damaged} is damaged")), "{notes:?}");
        } else {
            fs::remove_file(segment).unwrap();
        }
        let list = repository.snapshots_with_damage().await.unwrap();
        assert_eq!(list.damaged, BTreeSet::from([damaged]));

        let retention = Retention { daily: 1, monthly: 12 };
        let kept = repository.prune(Some(retention), false).await.unwrap().kept;
        let is_kept = |id| kept.iter().any(|snapshot| snapshot.id == id);
        assert_eq!([superseded, intact, damaged].map(is_kept), [false, true, true]);
        assert_eq!(disk.restore_all(29).await.0.text("wedding", &[]).await, "the only copy");
    }
}

#[tokio::test]
async fn check_of_an_incomplete_snapshot_reports_that_it_lacks_data() {
    let (disk, source) = fill(false, 2).await;
    let faulty = source.behind_proxy(|_, uri| Fault::Reject(403).only_if(uri == "/photos/00"));
    assert_eq!(disk.try_create(&faulty.await, 1).await.0.unwrap().failures, 1);
    let report = disk.repository().await.check(100).await.unwrap();
    assert!(report.notes[0].contains("is incomplete"), "{report:#?}");
}

#[tokio::test]
async fn existing_file_is_compared_by_content_even_if_its_entry_has_no_hash() {
    let (disk, source) = fill(false, 1).await;
    let id = disk.create(&source, 1).await.0.id;
    // This writes the snapshot again as 0.5.0 would have.
    let repository = disk.repository().await;
    let mut snapshot = repository.snapshot(id).await.unwrap();
    let mut entries: Vec<Value> = repository.entries(&snapshot.segments[0]).await.unwrap();
    entries[0].as_object_mut().unwrap().remove("sha256").unwrap();
    let extents: Vec<_> = serde_json::from_value(entries[0]["body"].clone()).unwrap();
    let (run, _) = repository.start().await.unwrap();
    let label = snapshot.segments[0].label.clone();
    snapshot.segments[0] = run.segment(label, &entries, &extents).await.unwrap();
    run.finish(snapshot).await.unwrap();

    fs::create_dir(disk.path("files")).unwrap();
    let restore = async || {
        let backup = disk.open(options()).await;
        let restore = backup.select(&Selector::Newest, Scope::default(), |_| ());
        restore.await.unwrap().write_directory(&disk.path("files")).await;
        backup.report()
    };
    assert_eq!(restore().await.counts.versions, 1);
    assert_eq!(restore().await.counts.unchanged, 1);
    let path = disk.path("files/photos/00");
    let time = path.metadata().unwrap().modified().unwrap();
    fs::write(&path, "content 9").unwrap();
    fs::File::open(&path).unwrap().set_modified(time).unwrap();
    assert_eq!(losses(&restore().await), ["conflicts"]);
}

#[tokio::test]
async fn unfinished_restore_names_the_damage_of_its_snapshot() {
    let (disk, source) = fill(false, 0).await;
    source.put("a", &[], &"a".repeat(OBJECT_BYTES)).await;
    let root = disk.path("files");
    let start = async || {
        let backup = disk.open(options()).await;
        let selector = Selector::Newest;
        let restore = backup.select(&selector, Scope::default(), |_| ()).await.unwrap();
        let place = Place::Directory(&root);
        let checked = backup.check_unfinished(&restore, &selector, place).await;
        checked.map(|unfinished| unfinished.start())
    };
    disk.create(&source, 1).await;
    start().await.unwrap();
    for pack in files(&disk.path("backup/packs")) {
        fs::remove_file(pack).unwrap();
    }
    disk.create(&source, 2).await;
    let error = start().await.unwrap_err().to_string();
    assert!(error.contains("which is damaged"), "{error}");
}
