use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use tempfile::TempDir;

use super::key::{CHUNK_BYTES, STORED_CHUNK_BYTES};
use super::names::{FileId, HEADER, PACKS};
use super::writer::PACK_MAX_BYTES;
use super::*;
use crate::Options;

const NEWEST: Option<Retention> = Some(Retention { daily: 1, monthly: 0 });

struct Fixture(TempDir);

impl Fixture {
    async fn new() -> (Fixture, Repository) {
        let fixture = Fixture(tempfile::tempdir().unwrap());
        fixture.init("key").await.unwrap();
        let repository = fixture.open().await.unwrap();
        (fixture, repository)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join("disk").join(name)
    }

    fn pack(&self, segment: &Segment) -> PathBuf {
        self.path(&segment.packs[0].0.name(PACKS))
    }

    fn destination(&self) -> Destination {
        Destination::new(&Env::real(), &Address::Directory(self.path("")), None, Options::default()).unwrap()
    }

    async fn init(&self, key: &str) -> Result<InitReport> {
        Repository::init(self.destination(), &self.0.path().join(key)).await
    }

    async fn open(&self) -> Result<Repository> {
        Repository::open(self.destination(), Key::read(&self.0.path().join("key"))?).await
    }
}

fn content(size: usize) -> Vec<u8> {
    (0..251).collect::<Vec<u8>>().repeat(size / 251 + 1)[..size].to_vec()
}

/// Stores a body, and a segment whose entries are its extents.
async fn store(run: &Run, size: usize) -> Segment {
    let mut writer = run.body(size as u64).await;
    writer.write(&content(size)).await.unwrap();
    let extents = writer.finish().await.unwrap();
    run.segment(Label::default(), &extents, &extents).await.unwrap()
}

fn snapshot(segments: &[Segment]) -> Snapshot {
    Snapshot { segments: segments.to_vec(), ..Snapshot::default() }
}

async fn start(repository: &Repository) -> Run {
    repository.start().await.unwrap().0
}

async fn back_up(repository: &Repository, sizes: &[usize]) -> Vec<Segment> {
    let run = start(repository).await;
    let mut segments = Vec::new();
    for size in sizes {
        segments.push(store(&run, *size).await);
    }
    run.finish(snapshot(&segments)).await.unwrap();
    segments
}

async fn load(repository: &Repository, segment: &Segment, range: std::ops::Range<usize>) -> Result<Vec<u8>> {
    let extents: Vec<Extent> = repository.entries(segment).await?;
    let mut reader = repository.body(&extents, range.start as u64..range.end as u64);
    let mut body = Vec::new();
    while let Some(chunk) = reader.chunk().await? {
        body.extend_from_slice(&chunk);
    }
    Ok(body)
}

async fn problems(repository: &Repository, percent: u8) -> Vec<Problem> {
    repository.check(percent).await.unwrap().problems
}

fn corrupt(path: PathBuf) {
    let mut bytes = fs::read(&path).unwrap();
    bytes[20] ^= 1;
    fs::write(path, bytes).unwrap();
}

#[track_caller]
fn assert_fails<T>(result: Result<T>, text: &str) {
    let error = result.map(drop).unwrap_err().to_string();
    assert!(error.contains(text), "{error}");
}

#[test]
fn key_file_is_read_as_users_save_it() {
    let directory = tempfile::tempdir().unwrap();
    let digits = "ab".repeat(32);
    let read = |bytes: &[u8]| {
        fs::write(directory.path().join("key"), bytes).unwrap();
        Key::read(&directory.path().join("key")).map(|key| key.0)
    };
    let windows = format!("\u{feff}{digits}\r\n");
    let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    assert_eq!(read(&utf16).unwrap(), [0xab; 32]);
    let base64 = base64_simd::STANDARD.encode_to_string([0xab; 32]);
    for text in [windows, base64, format!("# USB disk\n\"{digits}\""), "ABAB-abab\u{a0}\n".repeat(8)] {
        assert_eq!(read(text.as_bytes()).unwrap(), [0xab; 32], "{text}");
    }
    for text in [&digits[1..], &digits[32..], "a password"] {
        assert_fails(read(text.as_bytes()), "64 hexadecimal digits");
    }
}

#[tokio::test]
async fn renamed_truncated_or_reordered_file_is_rejected() {
    let key = Key([1; 32]);
    let plaintext = content(2 * CHUNK_BYTES);
    let stored = key.encrypt(&Env::real(), "a", plaintext.clone());
    assert_eq!(key.decrypt("a", stored.clone()).unwrap().concat(), plaintext);
    assert!(key.decrypt("b", stored.clone()).is_none());
    for end in [0, 5, STORED_CHUNK_BYTES, 2 * STORED_CHUNK_BYTES, stored.len() - 1] {
        assert!(key.decrypt("a", stored.slice(..end)).is_none());
    }
    let mut reordered = stored.to_vec();
    reordered[..2 * STORED_CHUNK_BYTES].rotate_left(STORED_CHUNK_BYTES);
    assert!(key.decrypt("a", reordered.into()).is_none());
}

#[test]
fn retention_follows_the_order_of_runs_and_keeps_complete_snapshots() {
    let kept_with = |daily, monthly, runs: &[(u64, u64)], damaged: &[u32]| -> Vec<u32> {
        let damaged = BTreeSet::from_iter(damaged.iter().map(|&sequence| RunId { sequence, nonce: 0 }));
        let summaries = (0..).zip(runs).map(|(sequence, &(day, failures))| Summary {
            id: RunId { sequence, nonce: 0 },
            time_ms: day * 86_400_000,
            failures,
            ..Summary::default()
        });
        let kept = Retention { daily, monthly }.select(&summaries.collect::<Vec<_>>(), &damaged);
        kept.iter().map(|run| run.sequence).collect()
    };
    let kept = |daily, monthly, runs: &[(u64, u64)]| kept_with(daily, monthly, runs, &[]);
    assert_eq!(kept_with(1, 0, &[(1, 0), (2, 0), (3, 0), (4, 1)], &[2]), [1, 2, 3]);
    // One pack can damage all complete snapshots.
    assert_eq!(kept_with(1, 0, &[(1, 0), (2, 0), (3, 1)], &[0, 1]), [1, 2]);
    assert_eq!(kept(2, 2, &[(1, 0), (2, 0), (40, 0), (41, 0), (50, 0), (50, 0)]), [1, 3, 5]);
    assert_eq!(kept(2, 0, &[(1, 0), (1, 0), (1, 0)]), [0, 2]);
    assert_eq!(kept(2, 0, &[(1, 0), (1, 0), (2, 0)]), [1, 2]);
    assert_eq!(kept(1, 2, &[(1, 0), (2, 0), (3, 0)]), [0, 2]);
    assert_eq!(kept(1, 0, &[(1, 0), (2, 1), (3, 1)]), [0, 2]);
    assert_eq!(kept(0, 0, &[(9000, 0), (2, 0)]), [1]);
}

#[tokio::test]
async fn ranges_are_read_across_chunks_and_packs() {
    let (_fixture, repository) = Fixture::new().await;
    let sizes = [0, CHUNK_BYTES, 1, 3 * CHUNK_BYTES, 3 << 20, 3 << 20, PACK_MAX_BYTES + (3 << 20)];
    for (segment, size) in back_up(&repository, &sizes).await.iter().zip(sizes) {
        for range in [0..size, size / 3..size - size / 7] {
            assert!(load(&repository, segment, range.clone()).await.unwrap() == content(size)[range]);
        }
    }
}

#[tokio::test]
async fn damaged_header_is_distinguished_from_a_wrong_key_and_replaced() {
    let (fixture, repository) = Fixture::new().await;
    back_up(&repository, &[1]).await;
    assert_fails(fixture.init("disk/key").await, "inside");
    assert_fails(fixture.init("other").await, "already has a repository");
    fs::write(fixture.0.path().join("other"), "0".repeat(64)).unwrap();
    assert_fails(fixture.init("other").await, "wrong key");
    corrupt(fixture.path(HEADER));
    assert_fails(fixture.init("other").await, "wrong key");
    let repository = fixture.open().await.unwrap();
    assert_eq!(problems(&repository, 100).await.len(), 1);
    assert_fails(repository.start().await, "backup init");
    assert!(!fixture.init("key").await.unwrap().created);
    assert!(problems(&fixture.open().await.unwrap(), 100).await.is_empty());
    fs::write(fixture.path(HEADER), r#"{"format":2}"#).unwrap();
    assert_fails(fixture.open().await, "upgrade");
}

#[tokio::test]
async fn corruption_affects_only_its_chunk_and_no_backup_after_a_check() {
    let (fixture, repository) = Fixture::new().await;
    back_up(&repository, &[1]).await;
    let segments = back_up(&repository, &[CHUNK_BYTES, 10]).await;
    corrupt(fixture.pack(&segments[0]));
    assert!(matches!(load(&repository, &segments[0], 0..10).await, Err(Error::Corrupt(_))));
    assert_eq!(load(&repository, &segments[1], 0..10).await.unwrap(), content(10));
    assert!(problems(&repository, 0).await.is_empty());
    assert!(start(&repository).await.can_reuse(&segments[0]));
    for percent in [100, 0] {
        assert_eq!(problems(&repository, percent).await[0].snapshots, BTreeSet::from([segments[0].file.run]));
    }
    assert!(!start(&repository).await.can_reuse(&segments[0]));
    assert!(repository.prune(NEWEST, false).await.unwrap().removed.is_empty());
}

#[tokio::test]
async fn truncated_or_missing_pack_is_found_without_reading_it() {
    let (fixture, repository) = Fixture::new().await;
    let segments = back_up(&repository, &[100]).await;
    fs::write(fixture.pack(&segments[0]), [0; 127]).unwrap();
    assert!(!start(&repository).await.can_reuse(&segments[0]));
    assert!(problems(&repository, 0).await[0].detail.ends_with("truncated"));
    fs::remove_file(fixture.pack(&segments[0])).unwrap();
    assert!(problems(&repository, 0).await[0].detail.ends_with("missing"));
}

#[tokio::test]
async fn corrupt_snapshot_keeps_the_files_that_it_may_use_and_stops_nothing() {
    let (fixture, repository) = Fixture::new().await;
    let old = back_up(&repository, &[1]).await;
    let run = start(&repository).await;
    let reusing = run.finish(snapshot(&[old[0].clone(), store(&run, 2).await])).await;
    let path = fixture.path(&record_name((reusing.unwrap().id, Kind::Snapshot)));
    let intact = fs::read(&path).unwrap();
    corrupt(path.clone());
    let report = repository.prune(NEWEST, false).await.unwrap();
    assert!(report.problems[0].contains("newest one is damaged"), "{report:#?}");
    assert!(!repository.check(0).await.unwrap().newest_is_whole);
    assert!(start(&repository).await.can_reuse(&old[0]));

    let later = back_up(&repository, &[3]).await;
    back_up(&repository, &[4]).await;
    let report = repository.prune(NEWEST, false).await.unwrap();
    assert!(report.problems.is_empty() && report.notes[0].contains(".snapshot is corrupt"), "{report:#?}");
    assert_eq!(report.removed.len(), 2);
    assert!(!fixture.pack(&later[0]).exists());
    // Such a file cannot be marked, so only the result of the earlier checks shows whether its damage is new.
    let report = repository.check(0).await.unwrap();
    assert!(report.is_newest_in_doubt(Damage::None) && !report.is_newest_in_doubt(Damage::Old));
    assert!(repository.check(100).await.unwrap().newest_is_whole);
    fs::write(path, intact).unwrap();
    assert!(problems(&repository, 100).await.is_empty());
}

#[tokio::test]
async fn check_advises_to_delete_snapshots_only_after_it_has_read_the_newest() {
    let (fixture, repository) = Fixture::new().await;
    let old = back_up(&repository, &[1]).await;
    back_up(&repository, &[2]).await;
    fs::remove_file(fixture.pack(&old[0])).unwrap();
    for (percent, advice) in [(0, "--read-data 100"), (100, "by deleting")] {
        let report = repository.check(percent).await.unwrap();
        assert!(report.notes[0].contains(advice), "{report:#?}");
        assert_eq!(report.newest_is_whole, percent == 100);
    }
}

#[tokio::test]
async fn check_reads_the_disk_although_the_backup_is_still_cached() {
    let disk_bytes = || -> usize {
        let counters = fs::read_to_string("/proc/self/io").unwrap();
        let count = counters.lines().find_map(|line| line.strip_prefix("read_bytes: "));
        count.unwrap().parse().unwrap()
    };
    let (_fixture, repository) = Fixture::new().await;
    back_up(&repository, &[2 << 20]).await;
    let before = disk_bytes();
    assert!(problems(&repository, 100).await.is_empty());
    assert!(disk_bytes() >= before + (1 << 20), "TMPDIR must be on a disk");
}

#[tokio::test]
async fn check_fails_without_a_snapshot_unless_it_precedes_a_backup() {
    let (_fixture, repository) = Fixture::new().await;
    let report = repository.check(100).await.unwrap();
    assert!(report.damage().unwrap().starts_with("nothing can be restored") && !report.newest_is_whole);
    assert_eq!(repository.check_due(u64::MAX, Damage::None).await.unwrap().damage(), None);
}

#[tokio::test]
async fn loss_of_the_newest_snapshots_is_reported_until_the_next_backup() {
    let (fixture, repository) = Fixture::new().await;
    back_up(&repository, &[1]).await;
    for lost in [back_up(&repository, &[2]).await, back_up(&repository, &[3]).await] {
        fs::remove_file(fixture.path(&record_name((lost[0].file.run, Kind::Snapshot)))).unwrap();
    }
    assert_eq!(problems(&repository, 0).await.len(), 2);
    assert_fails(repository.prune(NEWEST, false).await, "snapshot is missing");
    back_up(&repository, &[4]).await;
    assert!(problems(&repository, 0).await.is_empty());
    assert_eq!(repository.prune(NEWEST, false).await.unwrap().files, 6);
}

#[tokio::test]
async fn unmounted_disk_is_neither_written_nor_taken_for_damage() {
    let (fixture, repository) = Fixture::new().await;
    let segments = back_up(&repository, &[1]).await;
    let run = start(&repository).await;
    fs::rename(fixture.path(""), fixture.0.path().join("unmounted")).unwrap();
    fs::create_dir(fixture.path("")).unwrap();
    assert_fails(run.finish(snapshot(&[store(&run, 1).await])).await, "has disappeared");
    assert_fails(load(&repository, &segments[0], 0..1).await, "has disappeared");
    assert_fails(fixture.open().await, "no repository");
    assert_eq!(fs::read_dir(fixture.path("")).unwrap().count(), 0);
}

#[tokio::test]
async fn full_disk_leaves_no_snapshot_and_the_checkpoint_survives_a_prune() {
    let (fixture, repository) = Fixture::new().await;
    back_up(&repository, &[1]).await;
    let run = start(&repository).await;
    let saved = [store(&run, 2).await];
    run.checkpoint(&snapshot(&saved)).await.unwrap();
    let next = FileId { number: 2, ..saved[0].file };
    std::os::unix::fs::symlink("/dev/full", fixture.path(&next.name(PACKS)).with_extension("tmp")).unwrap();
    assert_fails(run.finish(snapshot(&[store(&run, 3).await])).await, "trellis backup prune");
    assert_eq!(repository.prune(NEWEST, false).await.unwrap().files, 0);
    let (resumed, bases) = repository.start().await.unwrap();
    resumed.finish(bases.checkpoint.unwrap()).await.unwrap();
    assert_eq!(repository.prune(NEWEST, false).await.unwrap().files, 3);
    assert_eq!(load(&repository, &saved[0], 0..2).await.unwrap(), content(2));
}

#[tokio::test]
async fn files_of_ended_runs_are_freed_only_if_the_destination_is_full() {
    let (fixture, repository) = Fixture::new().await;
    let stopped = start(&repository).await;
    stopped.checkpoint(&snapshot(&[store(&stopped, 1).await])).await.unwrap();
    stopped.end().await;
    assert_eq!(repository.prune(NEWEST, false).await.unwrap().files, 0);

    let killed = start(&repository).await;
    killed.checkpoint(&snapshot(&[store(&killed, 2).await])).await.unwrap();
    let name = names::ending_name(RunId { sequence: 3, nonce: 0 }, names::Ending::Full);
    fs::write(fixture.path(&name), "").unwrap();
    let report = repository.prune(NEWEST, false).await.unwrap();
    assert!(report.notes.iter().any(|note| note.contains(".cancelled")), "{report:#?}");
    // The start record of the second run reserves the files of the first.
    assert_eq!(report.files, 0);
    killed.end().await;
    assert_eq!(repository.prune(NEWEST, false).await.unwrap().files, 4);
}

#[tokio::test]
async fn prune_keeps_the_base_of_a_running_backup_and_cancels_a_superseded_one() {
    let (fixture, repository) = Fixture::new().await;
    let base = back_up(&repository, &[1]).await;
    let runs = [start(&repository).await, start(&repository).await, start(&repository).await];
    runs[1].finish(snapshot(&[])).await.unwrap();
    assert_eq!(repository.prune(NEWEST, false).await.unwrap().removed.len(), 1);
    assert_fails(runs[0].finish(snapshot(&base)).await, "cancelled");
    runs[2].finish(snapshot(&base)).await.unwrap();
    assert!(problems(&repository, 100).await.is_empty());

    let [temporary, foreign] = ["tmp", "txt"].map(|extension| fixture.pack(&base[0]).with_extension(extension));
    fs::write(&temporary, "").and(fs::write(&foreign, "")).unwrap();
    back_up(&repository, &[]).await;
    for dry_run in [true, false] {
        assert_eq!(repository.prune(NEWEST, dry_run).await.unwrap().files, 3);
    }
    assert!(foreign.exists() && !temporary.exists());
}

#[tokio::test]
async fn mostly_unused_pack_is_not_reused() {
    let (_fixture, repository) = Fixture::new().await;
    let segments = back_up(&repository, &[10, 1 << 20]).await;
    for (count, is_reused) in [(2, true), (1, false)] {
        start(&repository).await.finish(snapshot(&segments[..count])).await.unwrap();
        repository.prune(NEWEST, false).await.unwrap();
        assert_eq!(start(&repository).await.can_reuse(&segments[0]), is_reused);
    }
}

/// A prune of 0.4.0 could rewrite the newest snapshot, in a run that followed the one which had found the destination full.
#[tokio::test]
async fn rewrite_by_an_earlier_release_is_pruned_whether_it_finished_or_not() {
    for is_finished in [true, false] {
        let (fixture, repository) = Fixture::new().await;
        let original = back_up(&repository, &[10]).await;
        let full = names::ending_name(RunId { sequence: 2, nonce: 0 }, names::Ending::Full);
        fs::write(fixture.path(&full), "1000").unwrap();
        let rewrite = start(&repository).await;
        let copy = [store(&rewrite, 10).await];
        let start_record = Snapshot { details: serde_json::json!({"is_repack": true}), ..snapshot(&original) };
        if is_finished {
            rewrite.finish(snapshot(&copy)).await.unwrap();
        } else {
            rewrite.checkpoint(&snapshot(&copy)).await.unwrap();
            fs::remove_file(fixture.path(&record_name((copy[0].file.run, Kind::Checkpoint(1))))).unwrap();
        }
        // Even a finished rewrite could be killed before it deleted this record.
        repository.write_record((copy[0].file.run, Kind::Start), &start_record).await.unwrap();

        let repository = fixture.open().await.unwrap();
        let (kept, unused) = if is_finished { (&copy[0], &original[0]) } else { (&original[0], &copy[0]) };
        let report = repository.prune(NEWEST, false).await.unwrap();
        assert!(report.problems.is_empty(), "{report:#?}");
        assert_eq!(Vec::from_iter(report.kept.iter().map(|summary| summary.id)), [kept.file.run]);
        // Like any run that may be active, an unfinished one keeps its files until a later one has a snapshot.
        assert_eq!(fixture.pack(unused).exists(), !is_finished);
        let (run, bases) = repository.start().await.unwrap();
        run.finish(bases.snapshot.unwrap()).await.unwrap();
        repository.prune(NEWEST, false).await.unwrap();
        assert!(!fixture.pack(unused).exists());
        assert_eq!(load(&repository, kept, 0..10).await.unwrap(), content(10));
        assert!(problems(&repository, 100).await.is_empty());
    }
}
