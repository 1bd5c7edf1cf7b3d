//! Tests of index checkpoints and their consistency with the log.

use std::path::Path;

use super::subjects::{open_engine, small_config};
use super::workload::{content, rows};
use super::{SeededRandom, put, remove};
use crate::engine::{Engine, Step};
use crate::files::{Files, replace_file};
use crate::memory::{Loss, SimDisk};
use crate::{IndexStart, OpenError, RowsConfig, SpaceClass, WriteAdmission};

fn finish_work(engine: &Engine) {
    while [engine.write_step(), engine.index_step(), engine.clean_step()].contains(&Step::Worked) {}
}

fn crashed(disk: &SimDisk) -> SimDisk {
    disk.after_power_cut(disk.steps(), Loss::Everything, 1)
}

/// The disk after a crash of a store with `rows` rows of `bytes` bytes each.
fn disk_with_rows(rows: usize, bytes: usize) -> SimDisk {
    let disk = SimDisk::new();
    let (engine, _) = open_engine(&disk, small_config()).unwrap();
    for row in 0..rows {
        engine.apply(vec![put(format!("key{row}"), vec![1; bytes])]).unwrap();
        finish_work(&engine);
        disk.compact_steps();
    }
    crashed(&disk)
}

#[test]
fn replay_after_crash_is_bounded_by_checkpoints() {
    for (bytes, max_rows) in [(20, 8), (5000, 4)] {
        for count in 100..109 {
            let (engine, report) = open_engine(&disk_with_rows(count, bytes), small_config()).unwrap();
            let is_short = matches!(report.index, IndexStart::Resumed { rows } if rows < max_rows);
            assert!(is_short || report.index == IndexStart::Kept, "{report:?}");
            assert_eq!(rows(&engine).len(), count);
        }
    }
}

#[test]
fn flipped_bit_in_index_causes_at_most_a_restart() {
    let disk = disk_with_rows(60, 20);
    let state = rows(&open_engine(&crashed(&disk), small_config()).unwrap().0);
    for path in disk.files(Path::new("/index")) {
        for bit in (0..content(&disk, &path).len() * 8).step_by(61) {
            let corrupt = crashed(&disk);
            corrupt.flip_bit(&path, bit).unwrap();
            let (mut engine, mut report) = open_engine(&corrupt, small_config()).unwrap();
            if let Err(error) = engine.scan(b"", b"z", 1000) {
                assert!(error.to_string().contains(path.to_str().unwrap()), "{error}");
                (engine, report) = open_engine(&corrupt, small_config()).unwrap();
            }
            assert_eq!(report.index, IndexStart::Rebuilt { rows: 60 }, "{path:?}, bit {bit}");
            assert_eq!(rows(&engine), state, "{path:?}, bit {bit}");
        }
    }
}

#[test]
fn log_behind_its_checkpoint_is_rejected_until_index_is_removed() {
    for rows_before in [30, 300] {
        let older = disk_with_rows(10, 20);
        let newer = disk_with_rows(rows_before, 20);
        for path in newer.files(Path::new("/index")) {
            replace_file(&older, &path, &content(&newer, &path)).unwrap();
        }
        assert!(matches!(open_engine(&older, small_config()), Err(OpenError::Damaged { .. })));
        older.remove(Path::new("/index/manifest")).unwrap();
        assert_eq!(rows(&open_engine(&older, small_config()).unwrap().0).len(), 10);
    }
}

#[test]
fn lost_oldest_segment_is_detected_after_crash() {
    let disk = disk_with_rows(20, 5000);
    disk.remove(Path::new("/log/00000001.log")).unwrap();
    for _ in 0..2 {
        assert!(matches!(open_engine(&disk, small_config()), Err(OpenError::Damaged { .. })));
    }
}

/// To reclaim the newest rows, the cleaner (log compaction) has to copy all older rows first, and each copy is one more
/// entry in the index.
#[test]
fn deleting_newest_small_rows_frees_space_on_full_disk() {
    let disk = SimDisk::new();
    let config =
        RowsConfig { min_free_bytes: 256 << 10, reserve_bytes: 192 << 10, segment_bytes: 32 << 10, ..small_config() };
    let (engine, _) = open_engine(&disk, config).unwrap();
    disk.set_capacity(2 << 20);
    let keys = |batch: u32| (0..10).map(move |row| format!("{:08x}", (batch * 10 + row).reverse_bits()));
    let work = || {
        finish_work(&engine);
        disk.compact_steps();
    };
    let mut batches = 0;
    let random = SeededRandom::new(1);
    while engine.apply(keys(batches).map(|key| put(key, [0; 200].map(|_: u8| random.next() as u8))).collect()).is_ok() {
        batches += 1;
        work();
    }
    for batch in batches / 2..batches {
        engine.apply_within(keys(batch).map(remove).collect(), SpaceClass::Upkeep).unwrap();
        engine.write_step();
    }
    work();
    assert_eq!(engine.admission(), WriteAdmission::Everything);
    assert_eq!(engine.scan(b"", b"z", usize::MAX).unwrap().value.len(), batches as usize / 2 * 10);
}
