//! Finding objects in snapshots: listings, previews, and restores of deleted objects.

use std::time::{Duration, UNIX_EPOCH};

use super::disk::{DAY_S, Disk, files};
use super::snapshots::fill;
use super::support::{options, with};
use crate::Report;
use crate::backup::{Place, Retention, RunId, Scope, Selector};

fn only(prefix: &str) -> Scope {
    Scope { bucket: Some("photos".to_owned()), prefix: prefix.to_owned(), with_settings: false }
}

/// The key, the size and the snapshot of each listed object, and the number of problems.
async fn list(disk: &Disk, selector: Option<Selector>, prefix: &str) -> (Vec<(String, u64, RunId)>, usize) {
    let repository = disk.repository().await;
    let mut contents = repository.contents(selector.as_ref(), Some("photos"), prefix).await.unwrap();
    let mut objects = Vec::new();
    while let Some(object) = contents.next_object().await.unwrap() {
        objects.push((object.key, object.size, object.snapshot));
    }
    (objects, contents.problems.len())
}

async fn restore_files(disk: &Disk, scope: Scope, dry_run: bool) -> Report {
    let backup = disk.open(with(|options| options.dry_run = dry_run)).await;
    let restore = backup.select(&Selector::Newest, scope, |_| ()).await.unwrap();
    std::fs::create_dir_all(disk.path("files")).unwrap();
    restore.write_directory(&disk.path("files")).await;
    backup.report()
}

fn changed_keys(report: &Report) -> Vec<&str> {
    let mut keys = Vec::from_iter(report.changes.iter().filter_map(|change| change.key.as_deref()));
    keys.sort_unstable();
    keys
}

#[tokio::test]
async fn listing_has_each_object_once_with_its_latest_snapshot() {
    for is_versioned in [false, true] {
        let (disk, source) = fill(is_versioned, 30).await;
        let first = disk.create(&source, 1).await.0.id;
        source.put("11", &[], "a longer content").await;
        let second = disk.create(&source, 2).await.0.id;
        source.send("DELETE", "12", &[], &[], "").await;
        let third = disk.create(&source, 3).await.0.id;

        let object = |number: u32, size, snapshot| (number.to_string(), size, snapshot);
        let mut expected = vec![object(10, 10, third), object(11, 16, third)];
        expected.extend((13..20).map(|number| object(number, 10, third)));
        assert_eq!(list(&disk, Some(Selector::Newest), "1").await, (expected.clone(), 0));
        expected.insert(1, object(11, 10, first));
        expected.insert(3, object(12, 10, second));
        assert_eq!(list(&disk, None, "1").await, (expected, 0));
        let (objects, _) = list(&disk, Some(Selector::Time(DAY_S)), "11").await;
        assert_eq!(objects, [object(11, 10, first)]);
        assert_eq!(list(&disk, None, "").await.0.len(), 31);

        std::fs::write(files(&disk.path("backup/catalogue")).iter().max().unwrap(), "damage").unwrap();
        let (objects, problems) = list(&disk, Some(Selector::Newest), "").await;
        assert!(problems == 1 && (1..29).contains(&objects.len()), "{objects:?}");
    }
}

#[tokio::test]
async fn restore_of_only_deleted_objects_fails_and_names_the_latest_snapshot_with_them() {
    for is_versioned in [false, true] {
        let (disk, source) = fill(is_versioned, 3).await;
        disk.create(&source, 1).await;
        let last = disk.create(&source, 2).await.0.id;
        source.send("DELETE", "01", &[], &[], "").await;
        source.put("brief", &[], "never current in a snapshot").await;
        source.send("DELETE", "brief", &[], &[], "").await;
        disk.create(&source, 3).await;
        disk.create(&source, 4).await;

        for (prefix, advice) in [("01", format!("--at {last}")), ("brief", "no other readable snapshot".to_owned())] {
            for report in [
                disk.restore(4, only(prefix), &source, options()).await,
                restore_files(&disk, only(prefix), false).await,
            ] {
                assert!(!report.complete && report.failures[0].detail.contains(&advice), "{report:#?}");
            }
        }
        assert!(restore_files(&disk, only("00"), false).await.complete);
        let options = with(|options| options.overwrite = is_versioned);
        assert!(disk.restore(2, only("01"), &source, options).await.complete);
        assert_eq!(source.text("01", &[]).await, "content 1");
    }
}

#[tokio::test]
async fn restore_of_a_deleted_key_fails_although_another_is_below_it() {
    for is_versioned in [false, true] {
        let (disk, source) = fill(is_versioned, 3).await;
        source.put("01/bak", &[], "copy").await;
        source.put("dir/", &[], "").await;
        source.put("dir/file", &[], "content").await;
        disk.create(&source, 1).await;
        let last = disk.create(&source, 2).await.0.id;
        source.send("DELETE", "01", &[], &[], "").await;
        source.send("DELETE", "dir/", &[], &[], "").await;
        disk.create(&source, 3).await;
        disk.create(&source, 4).await;

        for report in
            [disk.restore(4, only("01"), &source, options()).await, restore_files(&disk, only("01"), false).await]
        {
            assert!(!report.complete && report.failures[0].detail.ends_with(&format!("--at {last}")), "{report:#?}");
        }
        assert!(disk.path("files/photos/01/bak").exists());
        for prefix in ["01/", "02", "dir", "dir/"] {
            assert!(restore_files(&disk, only(prefix), false).await.complete, "{prefix}");
        }
    }
}

#[tokio::test]
async fn restore_of_an_emptied_bucket_fails_unless_it_has_another_purpose() {
    for is_versioned in [false, true] {
        let (disk, source) = fill(is_versioned, 0).await;
        disk.create(&source, 1).await;
        assert!(disk.restore(1, only(""), &source, options()).await.complete);
        source.put("00", &[], "content").await;
        let last = disk.create(&source, 2).await.0.id;
        source.send("DELETE", "00", &[], &[], "").await;
        disk.create(&source, 3).await;
        let report = disk.restore(3, only(""), &source, options()).await;
        assert!(report.failures[0].detail.contains(&format!("--at {last}")), "{report:#?}");

        let with_settings = Scope { with_settings: true, ..only("") };
        for scope in [Scope::default(), with_settings] {
            assert!(disk.restore(3, scope, &source, options()).await.complete);
        }
        source.insert("item", &[Some("AAAA")], false).await;
        disk.create(&source, 4).await;
        assert!(disk.restore(4, only(""), &source, options()).await.complete);
    }
}

#[tokio::test]
async fn dry_run_names_exactly_the_objects_that_would_change() {
    let (disk, source) = fill(false, 4).await;
    disk.create(&source, 1).await;
    source.send("DELETE", "00", &[], &[], "").await;
    source.put("01", &[], "changed").await;
    let tags = "<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>";
    source.set("02", "tagging", tags).await;
    let before = source.contents().await;
    for (overwrite, keys) in [(false, &["00"][..]), (true, &["00", "01", "02"])] {
        let options = with(|options| (options.dry_run, options.overwrite) = (true, overwrite));
        assert_eq!(changed_keys(&disk.restore(1, only(""), &source, options).await), keys);
    }
    assert_eq!(source.contents().await, before);

    assert!(restore_files(&disk, only("03"), false).await.changes.is_empty());
    assert_eq!(changed_keys(&restore_files(&disk, only(""), true).await), ["00", "01", "02"]);
}

#[tokio::test]
async fn path_selects_its_key_and_those_below_it_but_not_longer_names() {
    let (disk, source) = fill(false, 0).await;
    for key in ["a.doc", "a.doc/below", "a.docx", "a.doc-old/below"] {
        source.put(key, &[], "saved").await;
    }
    disk.create(&source, 1).await;
    for (path, keys) in [("a.doc", &["a.doc", "a.doc/below"][..]), ("a.doc/", &["a.doc/below"]), ("a.do", &[])] {
        let report = restore_files(&disk, only(path), true).await;
        assert_eq!(changed_keys(&report), keys);
        assert_eq!(report.complete, !keys.is_empty());
        assert!(report.failures.iter().all(|failure| !failure.detail.contains("--at")));
    }
}

#[tokio::test]
async fn file_gets_the_time_of_rclone_and_a_rerun_accepts_either_time_but_no_other_content() {
    let (disk, source) = fill(false, 0).await;
    source.put("a", &[("x-amz-meta-mtime", "1000000000.25")], "saved").await;
    disk.create(&source, 1).await;
    assert!(restore_files(&disk, only(""), false).await.complete);
    let path = disk.path("files/photos/a");
    let recorded = UNIX_EPOCH + Duration::from_millis(1_000_000_000_250);
    assert_eq!(path.metadata().unwrap().modified().unwrap(), recorded);

    let repository = disk.repository().await;
    let mut contents = repository.contents(None, None, "").await.unwrap();
    let uploaded = UNIX_EPOCH + Duration::from_millis(contents.next_object().await.unwrap().unwrap().modified_ms);
    let second = Duration::from_secs(1);
    for (time, content, is_copy) in [
        (recorded - 2 * second, "saved", true),
        (uploaded + 2 * second, "saved", true),
        (recorded + 3 * second, "saved", false),
        (recorded, "other", false),
    ] {
        std::fs::write(&path, content).unwrap();
        std::fs::File::open(&path).unwrap().set_modified(time).unwrap();
        let report = restore_files(&disk, only(""), false).await;
        assert_eq!((report.complete, report.counts.versions), (is_copy, 0), "{report:#?}");
    }
}

#[tokio::test]
async fn unfinished_restore_changes_its_snapshot_only_by_id() {
    let (disk, source) = fill(false, 2).await;
    std::fs::create_dir(disk.path("files")).unwrap();
    let run = async |selector: Selector, path: &str, target: &str, is_interrupted: bool| {
        let backup = disk.open(options()).await;
        let restore = backup.select(&selector, only(path), |_| ()).await.unwrap();
        let root = disk.path(target);
        let checked = backup.check_unfinished(&restore, &selector, Place::Directory(&root)).await;
        let unfinished = checked.map_err(|error| error.to_string())?;
        unfinished.start();
        if is_interrupted {
            backup.interrupt();
        }
        restore.write_directory(&root).await;
        unfinished.end(&backup, false);
        Ok::<bool, String>(backup.report().complete)
    };
    let first = disk.create(&source, 1).await.0.id;
    assert_eq!(run(Selector::Newest, "", "files", true).await, Ok(false));
    assert_eq!(run(Selector::Newest, "later", "files", false).await, Ok(false));
    source.put("later", &[], "content").await;
    let second = disk.create(&source, 2).await.0.id;

    for selector in [Selector::Newest, Selector::Time(2 * DAY_S)] {
        let error = run(selector, "", "files/../files/", false).await.unwrap_err();
        assert!([first, second].iter().all(|id| error.contains(&format!("--at {id}"))), "{error}");
    }
    // Other scopes are independent, and a run that has found nothing to restore is not unfinished.
    assert_eq!(run(Selector::Newest, "later", "files", false).await, Ok(true));
    let retention = Retention { daily: 1, monthly: 0 };
    disk.repository().await.prune(Some(retention), false).await.unwrap();
    let error = run(Selector::Newest, "", "files", false).await.unwrap_err();
    assert!(error.contains(&format!("{first}, which was pruned")), "{error}");

    assert_eq!(run(Selector::Id(second.to_string()), "", "files", false).await, Ok(true));
    disk.create(&source, 3).await;
    assert_eq!(run(Selector::Newest, "", "files", false).await, Ok(true));
    assert_eq!(disk.path("state").read_dir().unwrap().count(), 0);
}
