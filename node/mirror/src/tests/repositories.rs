//! The space that a repository uses, and the faults of its destination.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use hyper::Method;
use tokio::sync::Notify;
use trellis_locks::Mutex;

use super::MIB;
use super::disk::{Disk, all_buckets, files};
use super::snapshots::fill;
use super::support::{Fault, Store, losses, options, with};
use crate::backup::Retention;

const NEWEST: Retention = Retention { daily: 1, monthly: 0 };

/// Each night replaces a dump, and adds a small object that stays.
async fn check_growth(nights: u64, retention: Retention) {
    let (disk, source) = fill(false, 0).await;
    let repository = disk.repository().await;
    let sizes = [("video", 8 * MIB + 50_000), ("dump", MIB + 1000), ("note", 150_000)];
    let [video_bytes, dump_bytes, note_bytes] = sizes.map(|(_, size)| size as u64);
    source.put("video", &[], &"v".repeat(sizes[0].1)).await;
    let mut uploaded = 0;
    for night in 1..=nights {
        source
            .put("dump", &[], &format!("{night:08}").repeat(sizes[1].1 / 8))
            .await;
        source
            .put(&format!("notes/{night:03}"), &[], &"n".repeat(sizes[2].1))
            .await;
        uploaded += disk.create(&source, night).await.0.added_bytes;
        let report = repository.prune(retention, false).await.unwrap();
        let stored: u64 = files(&disk.path("backup"))
            .iter()
            .map(|file| file.metadata().unwrap().len())
            .sum();
        let lasting = video_bytes + night * note_bytes;
        assert!(
            stored * 10 <= (lasting + report.kept.len() as u64 * dump_bytes) * 12,
            "night {night}: {stored} bytes"
        );
        assert!(
            uploaded * 10 <= (lasting + night * dump_bytes) * 12,
            "night {night}: {uploaded} bytes"
        );
    }
    assert_eq!(
        disk.restore_all(nights).await.0.contents().await,
        source.contents().await
    );
}

#[tokio::test]
async fn unchanged_data_is_uploaded_once() {
    Box::pin(check_growth(8, NEWEST)).await;
}

mod extended {
    #[tokio::test]
    #[ignore = "extended"]
    async fn year_of_backups_stores_little_more_than_the_data_and_its_changes() {
        Box::pin(super::check_growth(365, super::Retention { daily: 30, monthly: 12 })).await;
    }
}

#[tokio::test]
async fn prune_stops_the_compaction_that_does_not_fit() {
    let (_, source) = fill(false, 0).await;
    let provider = Store::with_bucket("provider", false).await;
    let is_full = Arc::new(AtomicBool::new(false));
    let rejects_packs = Arc::clone(&is_full);
    let proxy = provider.behind_proxy(move |method, uri| {
        let is_pack = method == Method::PUT && uri.contains("/packs/");
        Fault::Reject(507).only_if(is_pack && rejects_packs.load(Ordering::Relaxed))
    });
    let disk = Disk::at(Some(proxy.await)).await;
    let repository = disk.repository().await;
    source.put("deleted", &[], &"d".repeat(MIB)).await;
    source.put("kept", &[], &"k".repeat(MIB / 10)).await;
    disk.create(&source, 1).await;
    source.send("DELETE", "deleted", &[], &[], "").await;
    disk.create(&source, 2).await;
    repository.prune(NEWEST, false).await.unwrap();

    is_full.store(true, Ordering::Relaxed);
    assert!(disk.try_create(&source.profile, 3).await.0.is_none());
    for day in 4..7 {
        let report = repository.prune(NEWEST, false).await.unwrap();
        assert!(report.notes[0].contains("has been full"), "day {day}: {report:#?}");
        disk.create(&source, day).await;
    }

    // Growth shows that the destination has been enlarged.
    is_full.store(false, Ordering::Relaxed);
    source.put("later", &[], &"l".repeat(MIB / 2)).await;
    disk.create(&source, 7).await;
    repository.prune(NEWEST, false).await.unwrap();
    disk.create(&source, 8).await;
    assert!(repository.prune(NEWEST, false).await.unwrap().bytes > MIB as u64);
    assert_eq!(disk.restore_all(8).await.0.contents().await, source.contents().await);
}

/// A repository with three mostly unused packs, whose destination has room for four packs. The next backup needs two more.
/// Each upload of a pack notifies `uploads`.
async fn nearly_full_repository(uploads: Arc<Notify>) -> (Disk, Store, Store) {
    let (_, source) = fill(false, 0).await;
    let provider = Store::with_bucket("provider", false).await;
    let packs = Mutex::new(BTreeSet::new());
    let proxy = provider.behind_proxy(move |method, uri| {
        let mut packs = packs.lock();
        if method == Method::DELETE {
            packs.remove(uri);
        }
        let is_new_pack = method == Method::PUT && uri.contains("/packs/");
        let is_full = is_new_pack && packs.len() >= 4;
        packs.extend((is_new_pack && !is_full).then(|| uri.to_owned()));
        if is_new_pack {
            uploads.notify_waiters();
        }
        Fault::Reject(507).only_if(is_full)
    });
    let disk = Disk::at(Some(proxy.await)).await;
    for day in 1..4 {
        source.put(&format!("deleted-{day}"), &[], &"d".repeat(MIB)).await;
        source
            .put(&format!("kept-{day}"), &[], &day.to_string().repeat(1000))
            .await;
        let annotation = [("annotation", ""), ("annotationName", "label")];
        source
            .send("PUT", &format!("kept-{day}"), &annotation, &[], "cat")
            .await;
        disk.create(&source, day).await;
    }
    for day in 1..4 {
        source.send("DELETE", &format!("deleted-{day}"), &[], &[], "").await;
    }
    disk.create(&source, 4).await;
    (disk, source, provider)
}

async fn add_two_packs(source: &Store) {
    for key in ["x", "y"] {
        source.put(key, &[], &key.repeat(4 * MIB)).await;
    }
}

#[tokio::test]
async fn prune_frees_mostly_unused_packs_of_a_full_destination() {
    let (disk, source, _provider) = nearly_full_repository(Arc::default()).await;
    let repository = disk.repository().await;
    let saved = source.contents().await;
    add_two_packs(&source).await;
    assert!(disk.try_create(&source.profile, 5).await.0.is_none());
    // An older snapshot still uses the packs, so copies would only take more space.
    let report = repository
        .prune(Retention { daily: 2, monthly: 0 }, false)
        .await
        .unwrap();
    assert!(report.notes.concat().contains("keep fewer snapshots"), "{report:#?}");
    let original = report.kept[1].clone();

    let preview = repository.prune(NEWEST, true).await.unwrap();
    assert!(preview.notes.concat().contains("(packs: 3)"), "{preview:#?}");
    let report = repository.prune(NEWEST, false).await.unwrap();
    assert!(
        report.problems.is_empty() && report.bytes > 3 * MIB as u64,
        "{report:#?}"
    );
    let [copy] = report.kept.as_slice() else {
        panic!("{report:#?}")
    };
    assert_eq!((copy.time_ms, copy.objects), (original.time_ms, original.objects));
    assert!(report.notes.concat().contains(&copy.id.to_string()), "{report:#?}");
    let (restored, _) = disk.restore_all(4).await;
    assert_eq!(restored.contents().await, saved);
    let annotation = [("annotation", ""), ("annotationName", "label")];
    assert_eq!(restored.text("kept-2", &annotation).await, "cat");

    let (summary, _) = disk.create(&source, 5).await;
    assert!(summary.added_bytes < 8 * MIB as u64 + 100_000, "{summary:?}");
    assert_eq!(disk.restore_all(5).await.0.contents().await, source.contents().await);
}

#[tokio::test]
async fn prune_continues_after_an_interrupted_repack() {
    let uploads = Arc::new(Notify::new());
    let (disk, source, provider) = nearly_full_repository(Arc::clone(&uploads)).await;
    let repository = disk.repository().await;
    add_two_packs(&source).await;
    assert!(disk.try_create(&source.profile, 5).await.0.is_none());
    tokio::select! {
        biased;
        () = uploads.notified() => {}
        report = repository.prune(NEWEST, false) => panic!("{report:#?}"),
    }
    // The upload continues in its own task.
    let pack_count = async || {
        provider
            .objects()
            .await
            .iter()
            .filter(|(key, _)| key.contains("/packs/"))
            .count()
    };
    while pack_count().await < 4 {}
    // The interrupted run's pack takes the last space, so the first rerun can only explain how to free that.
    let notes = repository.prune(NEWEST, false).await.unwrap().notes.concat();
    let (path, _) = notes.split_once(".cancelled").unwrap();
    let (_, name) = path.rsplit_once("snapshots/").unwrap();
    provider
        .put(&format!("backup/snapshots/{name}.cancelled"), &[], "")
        .await;
    let report = repository.prune(NEWEST, false).await.unwrap();
    assert!(report.bytes > 3 * MIB as u64, "{report:#?}");
    disk.create(&source, 5).await;
}

#[tokio::test]
async fn prune_does_not_rewrite_a_snapshot_if_deletions_free_nothing() {
    let (disk, source, provider) = nearly_full_repository(Arc::default()).await;
    let versioning = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    provider.set("", "versioning", versioning).await;
    add_two_packs(&source).await;
    assert!(disk.try_create(&source.profile, 5).await.0.is_none());
    let repository = disk.repository().await;
    let newest = repository.snapshots().await.unwrap().snapshots.pop().unwrap();
    assert_eq!(repository.prune(NEWEST, false).await.unwrap().kept, [newest]);
}

#[tokio::test]
async fn prune_does_not_rewrite_a_snapshot_while_a_backup_may_be_running() {
    let (disk, source, _provider) = nearly_full_repository(Arc::default()).await;
    let repository = disk.repository().await;
    add_two_packs(&source).await;
    assert!(disk.abandon(&source, 5, 0, true).await.is_none());
    assert!(disk.try_create(&source.profile, 5).await.0.is_none());
    let newest = repository.snapshots().await.unwrap().snapshots.pop().unwrap();
    assert_eq!(repository.prune(NEWEST, false).await.unwrap().kept, [newest]);
}

#[tokio::test]
async fn restored_store_is_not_copied_again() {
    let (disk, source) = fill(true, 5).await;
    source.put_with_customer_key("sse-c", "").await;
    source.put_parts("parts", &[], &[5 * MIB, 3]).await;
    disk.create(&source, 1).await;
    let packs = files(&disk.path("backup/packs")).len();
    let restored = Store::start("source").await;
    // This shifts the version IDs that the store assigns.
    restored
        .send("PUT", "", &[], &[("x-amz-bucket-object-lock-enabled", "true")], "")
        .await;
    restored.put("empty", &[], "").await;
    assert!(disk.restore(1, Default::default(), &restored, options()).await.complete);
    disk.create(&restored, 2).await;
    assert_eq!(files(&disk.path("backup/packs")).len(), packs);
    assert_eq!(disk.restore_all(2).await.0.contents().await, restored.contents().await);
}

#[tokio::test]
async fn version_with_a_known_etag_and_other_content_is_not_reused() {
    let (disk, source) = fill(true, 1).await;
    disk.create(&source, 1).await;
    source.put("00", &[], "content 0").await;
    // The first read stands for content whose MD5 collides.
    let is_first = AtomicBool::new(true);
    let proxy = source.behind_proxy(move |method, uri| {
        Fault::Corrupt.only_if(
            method == Method::GET && uri.starts_with("/photos/00?versionId") && is_first.swap(false, Ordering::Relaxed),
        )
    });
    assert_eq!(disk.try_create(&proxy.await, 2).await.1.counts.versions, 1);
    source.put("00", &[], "content 0").await;
    assert_eq!(disk.create(&source, 3).await.1.counts.versions, 0);
}

#[tokio::test]
async fn interrupted_backup_continues_within_the_versions_of_a_key() {
    let (disk, source) = fill(true, 0).await;
    for number in 0..40 {
        source.put("history", &[], &number.to_string()).await;
    }
    assert_eq!(disk.abandon(&source, 1, 30, false).await, None);
    let counts = disk.create(&source, 1).await.1.counts;
    assert!(
        counts.unchanged >= 20 && counts.unchanged + counts.versions == 40,
        "{counts:?}"
    );
    assert_eq!(disk.restore_all(1).await.0.contents().await, source.contents().await);
}

#[tokio::test]
async fn only_the_files_of_a_repository_are_left_out_of_a_backup_of_all_buckets() {
    let (disk, source) = fill(false, 1).await;
    let (_, neighbour) = fill(false, 1).await;
    Disk::at(Some(source.profile.clone())).await.create(&neighbour, 1).await;
    let others = [
        "00",
        "backup/notes",
        "backup/packs/a/b",
        "other/packs/00000001-00000000-0/1",
    ];
    for key in others {
        source.put(key, &[], "").await;
    }
    let (summary, report) = disk.try_create(&source.profile, 1).await;
    assert_eq!((summary.unwrap().objects, losses(&report)), (4, vec!["repositories"]));
    assert!(report.losses[0].examples[0].detail.contains("--exclude photos"));

    let mut one_bucket = all_buckets(&source.profile, 1);
    one_bucket.bucket = Some("photos".to_owned());
    let other_disk = Disk::new().await;
    let summary = other_disk.open(options()).await.create(&one_bucket).await.unwrap();
    assert_eq!(
        (summary.objects, summary.failures),
        (source.objects().await.len() as u64, 0)
    );
}

#[tokio::test]
async fn errors_in_transit_are_retried_and_an_undeletable_file_stops_no_other_deletion() {
    let (_, source) = fill(false, 1).await;
    let provider = Store::with_bucket("provider", true).await;
    let uploads = AtomicU32::new(0);
    let proxy = provider.behind_proxy(
        move |method, uri| match (method.as_str(), uri.contains("/packs/00000001")) {
            ("PUT", true) => match uploads.fetch_add(1, Ordering::Relaxed) {
                0 => Fault::Reject(522),
                1 => Fault::BadRequest("BadDigest", "The Content-MD5 did not match."),
                _ => Fault::None,
            },
            ("DELETE", true) => Fault::Reject(403),
            _ => Fault::None,
        },
    );
    let disk = Disk::at(Some(proxy.await)).await;
    let backup = disk.open(with(|options| options.retries = 2)).await;
    assert!(backup.create(&all_buckets(&source.profile, 1)).await.is_some());
    source.put("00", &[], "changed").await;
    disk.create(&source, 2).await;
    let report = disk.repository().await.prune(NEWEST, false).await.unwrap();
    assert_eq!((report.files, report.problems.len()), (1, 1), "{report:#?}");
    assert!(report.notes[0].contains("pruning frees no space"), "{report:#?}");
}
