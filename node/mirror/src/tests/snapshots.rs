//! Snapshots of servers in this process. `verification/migration/history.py` tests the commands with real nodes.

use std::collections::BTreeMap;

use hyper::Method;

use super::disk::{DAY_S, Disk, all_buckets, files};
use super::support::{Fault, Store, losses, options, with};
use super::{LIFECYCLE, MIB};
use crate::backup::{Retention, Scope, Selector};

pub(super) async fn fill(is_versioned: bool, count: u32) -> (Disk, Store) {
    let source = Store::with_bucket("source", is_versioned).await;
    for number in 0..count {
        source.put(&format!("{number:02}"), &[], &format!("content {number}")).await;
    }
    (Disk::new().await, source)
}

/// Makes one random change. `versions` are the keys and IDs of the versions that exist.
pub(super) async fn change(source: &Store, random: &mut fastrand::Rng, versions: &mut Vec<(String, String)>) {
    let spread = random.u8(1..60);
    let key = format!("k\u{1}{}", random.u8(..spread));
    let value = random.u8(..4).to_string();
    match random.u8(..12) {
        0 => {
            source.send("DELETE", &key, &[], &[], "").await;
            versions.retain(|version| version.0 != key || version.1 != "null");
        }
        1 | 2 if !versions.is_empty() => {
            let (key, id) = versions.swap_remove(random.usize(..versions.len()));
            source.send("DELETE", &key, &[("versionId", &id)], &[], "").await;
        }
        3 if !versions.is_empty() => {
            let (key, id) = &versions[random.usize(..versions.len())];
            let tags = format!("<Tagging><TagSet><Tag><Key>n</Key><Value>{value}</Value></Tag></TagSet></Tagging>");
            source.send("PUT", key, &[("tagging", ""), ("versionId", id)], &[], tags).await;
        }
        4..=6 => {
            let text = value.repeat(400);
            source.insert(&key, &[(value != "0").then_some(text.as_str())], random.bool()).await;
        }
        7 => source.put_with_customer_key("sse-c", &value).await,
        _ => {
            let headers = [("x-amz-meta-colour", "gr\u{fc}n"), ("x-amz-acl", "public-read"), ("x-amz-tagging", "a=b")];
            let id = source.put(&key, &headers[..random.usize(..4)], &value).await;
            versions.retain(|version| version.0 != key || version.1 != id);
            versions.push((key, id));
        }
    }
}

async fn check_random_history(seed: u64) {
    let mut random = fastrand::Rng::with_seed(seed);
    let (disk, source) = fill(seed.is_multiple_of(2), 1).await;
    let repository = disk.repository().await;
    let mut states = BTreeMap::new();
    let mut versions = Vec::new();
    let mut day = 0;
    for _ in 0..10 {
        for _ in 0..random.u8(..30) {
            Box::pin(change(&source, &mut random, &mut versions)).await;
        }
        day += random.u64(1..20);
        let summary = match random.u8(..4) {
            0 | 1 => Some(disk.create(&source, day).await.0),
            kind => disk.abandon(&source, day, random.u32(..30), kind == 2).await,
        };
        if summary.is_some() {
            states.insert(day, source.contents().await);
        }
        if random.bool() {
            let report = repository.prune(Some(Retention { daily: 2, monthly: 3 }), false).await.unwrap();
            states.retain(|day, _| report.kept.iter().any(|kept| kept.time_ms == day * DAY_S * 1000));
        }
    }
    disk.create(&source, day + 1).await;
    states.insert(day + 1, source.contents().await);
    for (day, expected) in states {
        let (target, report) = disk.restore_all(day).await;
        assert!(report.complete, "seed {seed}, day {day}: {report:#?}");
        assert_eq!(target.contents().await, expected, "seed {seed}, day {day}");
    }
    assert!(repository.check(100).await.unwrap().problems.is_empty(), "seed {seed}");
}

#[tokio::test]
async fn every_kept_snapshot_restores_the_state_of_its_day() {
    for seed in 0..2 {
        Box::pin(check_random_history(seed)).await;
    }
}

mod extended {
    #[tokio::test]
    #[ignore = "extended"]
    async fn every_kept_snapshot_restores_the_state_of_its_day() {
        for seed in 2..12 {
            Box::pin(super::check_random_history(seed)).await;
        }
    }
}

#[tokio::test]
async fn interrupted_backup_continues_and_unchanged_one_adds_nothing() {
    let (disk, source) = fill(false, 40).await;
    assert_eq!(disk.abandon(&source, 1, 30, false).await, None);
    let counts = disk.create(&source, 1).await.1.counts;
    assert!(counts.unchanged >= 25 && counts.unchanged + counts.versions == 40, "{counts:?}");
    assert_eq!(disk.create(&source, 2).await.0.added_bytes, 0);

    let segments = files(&disk.path("backup/catalogue")).len();
    source.put("20", &[], "changed").await;
    assert_eq!(disk.create(&source, 3).await.1.counts.versions, 1);
    assert_eq!(files(&disk.path("backup/catalogue")).len(), segments + 1);
}

#[tokio::test]
async fn long_history_and_parts_are_restored_once() {
    let (disk, source) = fill(true, 0).await;
    for number in 0..40 {
        source.put("history", &[], &number.to_string()).await;
        if number % 9 == 0 {
            source.send("DELETE", "history", &[], &[], "").await;
        }
    }
    source.put_parts("composite", &[("x-amz-checksum-algorithm", "CRC32")], &[5 * MIB + 1, 3]).await;
    source.put_parts("empty", &[], &[0]).await;
    disk.create(&source, 1).await;
    let (target, _) = disk.restore_all(1).await;
    let report = disk.restore(1, Scope::default(), &target, options()).await;
    assert!(report.complete && report.counts.unchanged == 47, "{report:#?}");
    assert_eq!(target.contents().await, source.contents().await);
}

#[tokio::test]
async fn unreadable_data_is_named_by_backup_and_restore_and_is_read_again() {
    let (disk, source) = fill(false, 3).await;
    let faulty = source.behind_proxy(|method, uri| match uri {
        "/photos/00" => Fault::Reject(500),
        "/photos/01" if method == Method::GET => Fault::Corrupt,
        _ => Fault::None,
    });
    assert_eq!(disk.try_create(&faulty.await, 1).await.0.unwrap().failures, 2);
    let (target, report) = disk.restore_all(1).await;
    let mut named: Vec<_> = report.failures.iter().filter_map(|failure| failure.key.as_deref()).collect();
    named.sort_unstable();
    assert_eq!((named, target.contents().await.len()), (vec!["00", "01"], 1));

    let denied = source.behind_proxy(|_, uri| Fault::Reject(403).only_if(uri != "/"));
    assert_eq!(disk.try_create(&denied.await, 2).await.0.unwrap().failures, 1);
    let (_, report) = disk.restore_all(2).await;
    assert_eq!((report.failure_count, report.counts.versions), (1, 0));
    assert_eq!(disk.create(&source, 3).await.1.counts.versions, 2);
}

#[tokio::test]
async fn paused_lifecycle_rules_are_not_restored() {
    let (disk, store) = fill(false, 1).await;
    store.set("", "lifecycle", LIFECYCLE).await;
    disk.create(&store, 1).await;
    let mut source = all_buckets(&store.profile, 2);
    source.paused_buckets.push("photos".to_owned());
    disk.open(options()).await.create(&source).await.unwrap();
    assert!(disk.restore_all(1).await.0.has_setting("lifecycle").await);
    assert!(!disk.restore_all(2).await.0.has_setting("lifecycle").await);
}

#[tokio::test]
async fn later_lifecycle_rule_is_a_conflict_and_is_removed_on_request() {
    let (disk, source) = fill(false, 1).await;
    disk.create(&source, 1).await;
    source.set("", "lifecycle", LIFECYCLE).await;
    for overwrite in [false, true] {
        let scope = Scope { with_settings: true, ..Scope::default() };
        let report = disk.restore(1, scope, &source, with(|options| options.overwrite = overwrite)).await;
        assert_eq!((report.complete, source.has_setting("lifecycle").await), (overwrite, !overwrite));
    }
}

#[tokio::test]
async fn other_or_empty_source_is_rejected() {
    let (disk, source) = fill(false, 1).await;
    disk.create(&source, 1).await;
    for (other, cause) in [
        (Store::with_bucket("other", false).await, "holds snapshots of source"),
        (Store::start("source").await, "has no buckets"),
    ] {
        let (summary, report) = disk.try_create(&other.profile, 2).await;
        assert!(summary.is_none() && report.failures[0].detail.contains(cause), "{report:#?}");
    }
}

#[tokio::test]
async fn damage_costs_only_the_versions_in_the_damaged_files() {
    let (disk, source) = fill(true, 1).await;
    disk.create(&source, 1).await;
    let [first_pack, first_segment] =
        ["backup/packs", "backup/catalogue"].map(|area| files(&disk.path(area)).remove(0));
    for number in 0..40 {
        source.put(&format!("{number:02}"), &[], "later").await;
    }
    disk.create(&source, 2).await;
    std::fs::remove_file(first_pack).unwrap();
    std::fs::remove_file(first_segment).unwrap();
    let (target, report) = disk.restore_all(2).await;
    assert_eq!((report.failure_count, report.failures[0].key.as_deref()), (1, Some("00")));
    assert_eq!(target.contents().await, source.contents().await[1..]);

    std::fs::write(files(&disk.path("backup/catalogue")).iter().max().unwrap(), "damage").unwrap();
    let (target, report) = disk.restore_all(2).await;
    let missing = 40 - target.contents().await.len();
    let range = report.failures.iter().find(|failure| failure.key.is_none()).unwrap();
    assert!(range.detail.starts_with(&format!("{missing} versions with keys from")), "{report:#?}");

    disk.create(&source, 3).await;
    assert_eq!(disk.restore_all(3).await.0.contents().await, source.contents().await);
}

#[tokio::test]
async fn prefix_is_restored_over_newer_objects_only_on_request() {
    let (disk, source) = fill(false, 30).await;
    source.put("1/0", &[], "content 1/0").await;
    source.put("1/9", &[], "content 1/9").await;
    source.set("", "lifecycle", LIFECYCLE).await;
    disk.create(&source, 1).await;
    source.send("DELETE", "", &[("lifecycle", "")], &[], "").await;
    source.send("DELETE", "1/0", &[], &[], "").await;
    for key in ["09", "1/9", "10"] {
        source.put(key, &[], "encrypted").await;
    }
    disk.create(&source, 5).await;
    let scope = Scope { bucket: Some("photos".to_owned()), prefix: "1".to_owned(), with_settings: false };
    assert_eq!(losses(&disk.restore(3, scope.clone(), &source, options()).await), ["conflicts"]);
    assert_eq!(source.text("1/9", &[]).await, "encrypted");
    assert!(disk.restore(3, scope, &source, with(|options| options.overwrite = true)).await.complete);
    for (key, text) in [("09", "encrypted"), ("1/0", "content 1/0"), ("1/9", "content 1/9"), ("10", "encrypted")] {
        assert_eq!(source.text(key, &[]).await, text);
    }
    assert!(!source.has_setting("lifecycle").await);
}

#[tokio::test]
async fn every_key_gets_its_own_file_inside_the_directory() {
    let (disk, source) = fill(false, 0).await;
    let long = "\u{e9}".repeat(200);
    let keys = [".", "..", "../../a", "/a", "a", "a-b", "a/", "a//b", "a/b", "plain/file", long.as_str()];
    for key in keys.into_iter().chain(["link/file"]) {
        source.put(key, &[], key).await;
    }
    source.put("plain/", &[], "").await;
    disk.create(&source, 1).await;
    for name in ["files/photos", "outside"] {
        std::fs::create_dir_all(disk.path(name)).unwrap();
    }
    std::os::unix::fs::symlink(disk.path("outside"), disk.path("files/photos/link")).unwrap();
    for written in [12, 0] {
        let backup = disk.open(with(|options| options.concurrency = 1)).await;
        let restore = backup.select(&Selector::Newest, Scope::default(), |_| ()).await.unwrap();
        restore.write_directory(&disk.path("files")).await;
        let report = backup.report();
        assert_eq!((report.counts.versions, report.failure_count, report.losses.len()), (written, 1, 0), "{report:#?}");
    }
    let mut contents: Vec<String> =
        files(&disk.path("files/photos")).iter().map(|path| std::fs::read_to_string(path).unwrap()).collect();
    contents.sort();
    assert_eq!(contents, keys);
    assert!(disk.path("files/photos/plain/file").is_file());
}
