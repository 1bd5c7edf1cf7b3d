//! The space that a repository uses, and the faults of its destination.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use hyper::Method;
use serde_json::json;
use trellis_locks::Mutex;

use super::MIB;
use super::disk::{Disk, all_buckets, files};
use super::restores::{has_note, policy};
use super::snapshots::fill;
use super::support::{Fault, Store, losses, options, with};
use crate::backup::Retention;

const NEWEST: Option<Retention> = Some(Retention { daily: 1, monthly: 0 });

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

/// An empty repository whose destination has room for two packs, and its source.
async fn small_repository() -> (Disk, Store, Store) {
    let (_, source) = fill(false, 0).await;
    let provider = Store::with_bucket("provider", false).await;
    let packs = Mutex::new(BTreeSet::new());
    let proxy = provider.behind_proxy(move |method, uri| {
        let mut packs = packs.lock();
        if method == Method::DELETE {
            packs.remove(uri);
        }
        let is_new_pack = method == Method::PUT && uri.contains("/packs/");
        let is_full = is_new_pack && packs.len() >= 2;
        packs.extend((is_new_pack && !is_full).then(|| uri.to_owned()));
        Fault::Reject(507).only_if(is_full)
    });
    (Disk::at(Some(proxy.await)).await, source, provider)
}

#[tokio::test]
async fn advice_for_a_full_destination_keeps_all_snapshots_and_states_if_it_is_too_small() {
    let (disk, source, _provider) = small_repository().await;
    let repository = disk.repository().await;
    source.put("kept", &[], "content").await;
    let mut snapshots = Vec::new();
    // Both snapshots are of one day, so any retention would delete the first.
    for is_too_small in [true, false] {
        snapshots.push(disk.create(&source, 1).await.0);
        source.put("mistake", &[], &"m".repeat(8 * MIB + 1)).await;
        let (_, report) = disk.try_create(&source.profile, 2).await;
        let detail = &report.failures[0].detail;
        assert!(detail.contains("`trellis backup prune`") && !detail.contains("version"), "{detail}");
        assert_eq!(has_note(&report, "The destination is too small"), is_too_small, "{report:#?}");

        let report = repository.prune(None, false).await.unwrap();
        assert_eq!(report.kept, snapshots);
        assert_eq!(report.notes.concat().contains("too small"), is_too_small, "{report:#?}");
        source.send("DELETE", "mistake", &[], &[], "").await;
    }
    source.put("later", &[], "fits into the freed space").await;
    disk.create(&source, 3).await;
}

#[tokio::test]
async fn only_the_response_to_get_bucket_versioning_causes_a_warning() {
    let provider = Store::with_bucket("provider", true).await;
    // The responses to writes have version IDs in all cases.
    for (fault, is_versioned) in
        [(Fault::None, true), (Fault::Reject(200), false), (Fault::Reject(403), false), (Fault::Reject(501), false)]
    {
        let proxy = provider.behind_proxy(move |_, uri| fault.only_if(uri.contains("?versioning")));
        let disk = Disk::at(Some(proxy.await)).await;
        let report = disk.repository().await.prune(NEWEST, true).await.unwrap();
        assert_eq!(report.notes.concat().contains("versioning"), is_versioned);
        provider.send("DELETE", "backup/repository", &[], &[], "").await;
    }
}

#[tokio::test]
async fn denied_backup_fails_and_names_an_exemption_that_admits_it() {
    for resource in ["arn:aws:s3:::photos", "arn:aws:s3:::photos/*"] {
        let (disk, source) = fill(false, 1).await;
        let mut denial = json!({
            "Effect": "Deny", "Principal": "*", "Action": "s3:*", "Resource": resource,
            "Condition": {"Bool": {"aws:SecureTransport": "false"}},
        });
        source.set("", "policy", &policy(&[denial.clone()])).await;
        let (summary, report) = disk.try_create(&source.profile, 1).await;
        assert!(!report.complete && has_note(&report, "https://"), "{report:#?}");
        assert!(summary.unwrap().failures > 0);

        let notes = report.notes.concat();
        let (_, rest) = notes.split_once("\"StringNotEquals\": ").unwrap();
        let (exemption, _) = rest.split_once(" to the Condition").unwrap();
        denial["Condition"]["StringNotEquals"] = serde_json::from_str(exemption).unwrap();
        source.set("", "policy", &policy(&[denial])).await;
        assert_eq!(disk.create(&source, 2).await.1.counts.versions, 1);
    }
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
    restored.send("PUT", "", &[], &[("x-amz-bucket-object-lock-enabled", "true")], "").await;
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
    assert!(counts.unchanged >= 20 && counts.unchanged + counts.versions == 40, "{counts:?}");
    assert_eq!(disk.restore_all(1).await.0.contents().await, source.contents().await);
}

#[tokio::test]
async fn only_the_files_of_a_repository_are_left_out_of_a_backup_of_all_buckets() {
    let (disk, source) = fill(false, 1).await;
    let (_, neighbour) = fill(false, 1).await;
    Disk::at(Some(source.profile.clone())).await.create(&neighbour, 1).await;
    let others = ["00", "backup/notes", "backup/packs/a/b", "other/packs/00000001-00000000-0/1"];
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
    assert_eq!((summary.objects, summary.failures), (source.objects().await.len() as u64, 0));
}

#[tokio::test]
async fn errors_in_transit_are_retried_and_an_undeletable_file_stops_no_other_deletion() {
    let (_, source) = fill(false, 1).await;
    let provider = Store::with_bucket("provider", true).await;
    let uploads = AtomicU32::new(0);
    let proxy = provider.behind_proxy(move |method, uri| match (method.as_str(), uri.contains("/packs/00000001")) {
        ("PUT", true) => match uploads.fetch_add(1, Ordering::Relaxed) {
            0 => Fault::Reject(522),
            1 => Fault::BadRequest("BadDigest", "The Content-MD5 did not match."),
            _ => Fault::None,
        },
        ("DELETE", true) => Fault::Reject(403),
        _ => Fault::None,
    });
    let disk = Disk::at(Some(proxy.await)).await;
    let backup = disk.open(with(|options| options.retries = 2)).await;
    assert!(backup.create(&all_buckets(&source.profile, 1)).await.is_some());
    source.put("00", &[], "changed").await;
    disk.create(&source, 2).await;
    let report = disk.repository().await.prune(NEWEST, false).await.unwrap();
    assert_eq!((report.files, report.problems.len()), (1, 1), "{report:#?}");
    assert!(report.notes[0].contains("pruning frees no space"), "{report:#?}");
}
