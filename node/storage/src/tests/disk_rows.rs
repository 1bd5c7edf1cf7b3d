//! Tests of the row store on real files: its threads, its index files and its lock.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;

use super::subjects::{OnDisk, StoreUnderTest, small_config};
use super::{block_on, env, put, remove};
use crate::files::RealFiles;
use crate::index::{Entry, Index};
use crate::{
    Change, Flush, IndexStart, MemoryDisk, MemoryRows, OpenError, Position, Rows, RowsConfig, RowsError, SpaceClass,
};

/// A store with 300 rows, some of which were rewritten and removed, all durable.
fn filled_store(config: RowsConfig) -> (OnDisk, Vec<(Bytes, Bytes)>) {
    let subject = OnDisk::new(config);
    for round in 0..3 {
        for row in 0..300 {
            let size = 10 + (row * 37 + round * 11) % 1500;
            subject.store().apply(vec![put(format!("key{row:03}"), vec![round as u8; size])]).unwrap();
        }
    }
    subject.store().apply((0..300).step_by(7).map(|row| remove(format!("key{row:03}"))).collect()).unwrap();
    subject.flush();
    let rows = content(&subject);
    assert_eq!(rows.len(), 257);
    (subject, rows)
}

fn content(subject: &OnDisk) -> Vec<(Bytes, Bytes)> {
    subject.store().scan(b"", b"z", 10_000).unwrap().value
}

fn index_dir(subject: &OnDisk) -> PathBuf {
    subject.path().join("rows/index")
}

fn index_files(subject: &OnDisk) -> Vec<PathBuf> {
    let entries = fs::read_dir(index_dir(subject)).unwrap().map(|entry| entry.unwrap().path());
    entries.filter(|path| path.is_file()).collect()
}

fn copy_dir(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        if entry.file_type().unwrap().is_dir() {
            copy_dir(&entry.path(), &to.join(entry.file_name()));
        } else {
            fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
        }
    }
}

#[test]
fn start_replays_only_rows_after_checkpoint() {
    let (mut subject, _) = filled_store(RowsConfig::default());
    assert_eq!(subject.restart().index, IndexStart::Kept);
    assert_eq!(subject.crash().index, IndexStart::Kept);
    subject.store().apply(vec![put("key100", "newest"), remove("key101")]).unwrap();
    subject.flush();
    let rows = content(&subject);
    assert_eq!(rows.len(), 256);
    assert_eq!(subject.crash().index, IndexStart::Resumed { rows: 2 });
    assert_eq!(content(&subject), rows);
    assert_eq!(subject.restart().index, IndexStart::Kept);
    assert_eq!(content(&subject), rows);
}

/// Replaces the index of a closed store with the sled index of earlier versions, omitting `omitted` entries.
fn write_sled(subject: &OnDisk, omitted: usize) {
    let dir = index_dir(subject);
    let index = Index::open(Arc::new(RealFiles), &dir, subject.config.index_sizes()).unwrap();
    fs::remove_dir_all(&dir).unwrap();
    // sled's threads hold its lock briefly after it is dropped, so build it elsewhere and copy it.
    let scratch = tempfile::tempdir().unwrap();
    let db = sled::Config::new().path(scratch.path()).flush_every_ms(None).open().unwrap();
    for (key, Entry { location, value }) in index.range(b"", b"z", usize::MAX).unwrap().into_iter().skip(omitted) {
        let mut entry = location.segment.to_le_bytes().to_vec();
        entry.extend([location.offset, location.bytes].map(u32::to_le_bytes).as_flattened());
        entry.extend(value.iter().flat_map(|value| [&[1], &value[..]].concat()));
        db.insert(key, entry).unwrap();
    }
    let position = index.last_checkpoint().unwrap().position.to_le_bytes();
    db.open_tree("notes").unwrap().insert("closed at", &position).unwrap();
    db.flush().unwrap();
    copy_dir(scratch.path(), &dir);
}

#[test]
fn the_index_of_earlier_versions_is_converted_if_it_can_be_trusted() {
    let (mut subject, rows) = filled_store(RowsConfig::default());
    for (omitted, was_closed) in [(0, true), (1, true), (0, false)] {
        subject.store().close().unwrap();
        subject.kill();
        write_sled(&subject, omitted);
        if !was_closed {
            fs::remove_file(subject.path().join("rows/closed")).unwrap();
        }
        assert_eq!(subject.start().unwrap().index == IndexStart::Kept, omitted == 0 && was_closed);
        assert_eq!(content(&subject), rows);
        assert!(!subject.path().join("rows/index.old").exists() && !index_dir(&subject).join("db").exists());
    }
}

#[test]
fn rows_survive_any_damage_to_index() {
    let (mut subject, rows) = filled_store(small_config());
    let older = subject.path().join("older");
    subject.kill();
    copy_dir(&index_dir(&subject), &older);
    subject.start().unwrap();
    subject.store().apply(vec![put("key100", "newest")]).unwrap();
    subject.flush();
    let damages: [&dyn Fn(&OnDisk); 6] = [
        &|subject| fs::remove_dir_all(index_dir(subject)).unwrap(),
        &|subject| index_files(subject).iter().for_each(|file| fs::remove_file(file).unwrap()),
        &|subject| index_files(subject).iter().for_each(|file| fs::write(file, vec![0x5a; 100_000]).unwrap()),
        &|subject| index_files(subject).iter().for_each(|file| fs::write(file, b"").unwrap()),
        &|subject| fs::write(index_dir(subject).join("manifest.new"), b"half a manif").unwrap(),
        &|subject| {
            fs::remove_dir_all(index_dir(subject)).unwrap();
            copy_dir(&older, &index_dir(subject));
        },
    ];
    for damage in damages {
        subject.kill();
        damage(&subject);
        subject.start().unwrap();
        let found = content(&subject);
        assert_eq!(found.len(), rows.len());
        assert_eq!(subject.store().get(b"key100").unwrap().value.unwrap(), "newest");
    }
}

#[test]
fn stale_or_missing_index_is_updated_after_clean_shutdown() {
    let (mut subject, _) = filled_store(small_config());
    subject.restart();
    subject.store().close().unwrap();
    subject.kill();
    let older = subject.path().join("older");
    copy_dir(&index_dir(&subject), &older);
    subject.start().unwrap();
    subject.store().apply(vec![put("key100", "newest")]).unwrap();
    let rows = content(&subject);
    for damage in 0..2 {
        subject.store().close().unwrap();
        subject.kill();
        fs::remove_dir_all(index_dir(&subject)).unwrap();
        if damage == 0 {
            copy_dir(&older, &index_dir(&subject));
        }
        assert_ne!(subject.start().unwrap().index, IndexStart::Kept);
        assert_eq!(content(&subject), rows);
    }
}

#[test]
fn second_open_fails_and_names_locked_directory() {
    let subject = OnDisk::new(small_config());
    let mut second = OnDisk::new(small_config());
    let error = crate::DataDirectory::open(subject.path()).unwrap_err();
    assert!(matches!(&error, OpenError::Locked { directory: dir } if dir == subject.path()));
    second.kill();
    second.start().unwrap();
}

#[test]
fn damaged_log_is_rejected_with_its_path() {
    let (mut subject, _) =
        filled_store(RowsConfig { segment_bytes: 1 << 24, compaction_min_garbage_bytes: 1 << 30, ..small_config() });
    // One more commit, which proves that those before it were on disk.
    subject.flush();
    subject.kill();
    let log = subject.path().join("rows/log");
    let mut names: Vec<PathBuf> = fs::read_dir(&log).unwrap().map(|entry| entry.unwrap().path()).collect();
    names.sort();
    let mut data = fs::read(&names[0]).unwrap();
    let middle = data.iter().rposition(|byte| *byte != 0).unwrap() / 2;
    data[200..middle].fill(1);
    fs::write(&names[0], data).unwrap();
    let error = subject.start().unwrap_err();
    assert!(matches!(&error, OpenError::Damaged { directory: dir, .. } if *dir == log), "{error}");
}

#[test]
fn corrupt_row_does_not_affect_other_rows() {
    let (mut subject, _) =
        filled_store(RowsConfig { segment_bytes: 1 << 24, compaction_min_garbage_bytes: 1 << 30, ..small_config() });
    subject.store().apply(vec![put("broken", vec![0xaa; 9000])]).unwrap();
    subject.restart();
    let path = subject.path().join("rows/log/00000001.log");
    let mut data = fs::read(&path).unwrap();
    let at = data.windows(5000).position(|window| window == [0xaa; 5000]).unwrap();
    data[at + 100] ^= 1;
    fs::write(&path, data).unwrap();
    assert!(matches!(subject.store().get(b"broken"), Err(RowsError::Corrupt)));
    assert!(subject.store().get(b"key001").is_ok());
    subject.restart();
    assert!(matches!(subject.store().get(b"broken"), Err(RowsError::Corrupt)));
}

#[test]
fn full_disk_rejects_writes_and_serves_reads() {
    let (mut subject, rows) = filled_store(small_config());
    subject.kill();
    let mut full = OnDisk { config: RowsConfig { min_free_bytes: u64::MAX, ..small_config() }, ..subject };
    full.start().unwrap();
    assert!(matches!(full.store().apply(vec![put("a", "1")]), Err(RowsError::Full { .. })));
    assert_eq!(content(&full), rows);
}

#[test]
fn many_threads_share_commits_while_the_log_is_cleaned() {
    let mut subject = OnDisk::new(small_config());
    let oldest = subject.path().join("rows/log/00000001.log");
    std::thread::scope(|scope| {
        for thread in 0..4u8 {
            let rows = subject.store();
            scope.spawn(move || {
                for round in 0..150u32 {
                    let key = format!("thread{thread}key{}", round % 10);
                    let at =
                        rows.apply(vec![put(&key, round.to_be_bytes()), put(format!("{key}body"), vec![thread; 700])]);
                    block_on(rows.durable(at.unwrap())).unwrap();
                    let found = rows.get(key.as_bytes()).unwrap();
                    assert_eq!(found.value.unwrap(), round.to_be_bytes().as_slice());
                }
            });
        }
    });
    let rows = content(&subject);
    assert_eq!(rows.len(), 80);
    subject.flush();
    subject.crash();
    assert_eq!(content(&subject), rows);
    assert!(!oldest.exists(), "600 rounds of 700 bytes in segments of 4096 are cleaned");
}

#[test]
fn scan_sees_batches_atomically_while_index_changes() {
    let subject = OnDisk::new(small_config());
    let between = (0..400).map(|row| put(format!("m{row}"), "between")).collect();
    subject.store().apply(between).unwrap();
    std::thread::scope(|scope| {
        let rows = subject.store();
        let writer = scope.spawn(move || {
            for round in 0..300 {
                let value = format!("{round}");
                let position = rows.apply(vec![put("a", &value), put("z", &value)]).unwrap();
                block_on(rows.durable(position)).unwrap();
            }
        });
        while !writer.is_finished() {
            let scanned = rows.scan(b"", b"zz", 1000).unwrap().value;
            let value_at = |end: &str| scanned.iter().find(|(key, _)| key == end).map(|(_, value)| value.clone());
            assert_eq!(value_at("a"), value_at("z"));
        }
    });
}

#[test]
fn memory_store_flushes_after_delay_and_injects_faults() {
    block_on(async {
        let disk = MemoryDisk::new();
        let flush = Flush::After { least: std::time::Duration::ZERO, most: std::time::Duration::from_micros(50) };
        let (rows, _) = MemoryRows::open(&disk, env(), flush).unwrap();
        for round in 0..20u8 {
            let position = rows.apply(vec![put("a", [round])]).unwrap();
            assert_eq!(rows.get(b"a").unwrap().written_at, position);
            rows.durable(position).await.unwrap();
            assert_eq!(rows.get(b"a").unwrap().written_at, Position::default());
        }
        let copy = disk.copy();
        disk.fail_soon(1);
        while let Ok(position) = rows.apply(vec![put("b", "lost or not")]) {
            let result = rows.durable(position).await;
            assert!(matches!(result, Ok(()) | Err(RowsError::Closed(_))));
        }
        assert!(matches!(rows.get(b"a"), Err(RowsError::Closed(_))));
        let (restarted, report) = MemoryRows::open(&disk, env(), flush).unwrap();
        assert_eq!(restarted.get(b"a").unwrap().value.unwrap(), [19].as_slice());
        assert!(matches!(rows.apply(vec![]), Err(RowsError::Closed(_))), "the crashed store rejects writes");
        let (_, older) = MemoryRows::open(&copy, env(), flush).unwrap();
        assert!(older.commit_counter <= report.commit_counter);
        disk.set_full(true);
        let position = restarted.apply(vec![put("a", "notices")]).unwrap();
        restarted.durable(position).await.unwrap();
        assert!(matches!(restarted.apply(vec![put("b", "")]), Err(RowsError::Full { .. })));
        let position = restarted.apply_within(vec![remove("a")], SpaceClass::Upkeep).unwrap();
        restarted.durable(position).await.unwrap();
    });
}

#[test]
fn memory_store_rejects_corrupt_log_until_bits_are_restored() {
    let disk = MemoryDisk::with_config(small_config());
    let open = || MemoryRows::open(&disk, env(), Flush::ByHand);
    let (rows, _) = open().unwrap();
    assert!(!disk.flip_bit_in_older_commit(1), "there is no older commit");
    for round in 0..12 {
        rows.apply(vec![put(format!("key{round}"), vec![round; 1000])]).unwrap();
        rows.flush();
    }
    assert!((0..5000).all(|seed| disk.flip_bit_in_older_commit(seed)));
    assert!(open().is_err());
    disk.restore_flipped_bits();
    let (rows, _) = open().unwrap();
    assert_eq!(rows.scan(b"", b"z", 100).unwrap().value.len(), 12);
}

#[test]
fn last_change_wins_if_batch_repeats_a_key() {
    let mut subject = OnDisk::new(small_config());
    let batch =
        vec![put("a", "1"), remove("a"), put("a", "3"), put("b", "1"), (Bytes::from_static(b"b"), Change::Remove)];
    subject.store().apply(batch).unwrap();
    subject.flush();
    subject.crash();
    assert_eq!(content(&subject), [(Bytes::from_static(b"a"), Bytes::from_static(b"3"))]);
}

#[test]
fn a_store_whose_log_was_removed_acknowledges_nothing_more() {
    for checks_first in [false, true] {
        let subject = OnDisk::new(small_config());
        subject.store().apply(vec![put("a", "1")]).unwrap();
        subject.flush();
        subject.store().check().unwrap();
        fs::remove_dir_all(subject.path().join("rows")).unwrap();
        if checks_first {
            subject.store().check().unwrap_err();
            assert!(subject.store().apply(vec![put("b", "2")]).is_err());
        } else {
            let written = subject.store().apply(vec![put("b", "2")]).unwrap();
            block_on(subject.store().durable(written)).unwrap_err();
        }
        assert!(subject.store().get(b"a").is_err(), "peers must not rely on removed data");
    }
}
