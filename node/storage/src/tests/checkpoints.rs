//! The index on disk and the log that it belongs to.

use std::path::Path;

use super::subjects::{open_engine, small};
use super::work::{content, rows};
use super::{Seeded, put, remove};
use crate::engine::{Engine, Step};
use crate::files::{Files, replace_file};
use crate::memory::{Loss, SimDisk};
use crate::{IndexStart, OpenError, Room, RowsConfig, Taking};

fn finish(engine: &Engine) {
    while [engine.write_step(), engine.settle_step(), engine.clean_step()].contains(&Step::Worked) {}
}

fn crashed(disk: &SimDisk) -> SimDisk {
    disk.after_power_cut(disk.steps(), Loss::Everything, 1)
}

/// What a crash leaves of a store with so many rows of this size.
fn holding(rows: usize, bytes: usize) -> SimDisk {
    let disk = SimDisk::new();
    let (engine, _) = open_engine(&disk, small()).unwrap();
    for row in 0..rows {
        engine.apply(vec![put(format!("key{row}"), vec![1; bytes])]).unwrap();
        finish(&engine);
        disk.forget_synced();
    }
    crashed(&disk)
}

#[test]
fn a_start_after_a_crash_reads_a_memtable_or_some_segments_at_most() {
    for (bytes, most) in [(20, 8), (5000, 4)] {
        for count in 100..109 {
            let (engine, opened) = open_engine(&holding(count, bytes), small()).unwrap();
            let is_short = matches!(opened.index, IndexStart::Resumed { rows } if rows < most);
            assert!(is_short || opened.index == IndexStart::Kept, "{opened:?}");
            assert_eq!(rows(&engine).len(), count);
        }
    }
}

#[test]
fn a_flipped_bit_in_the_index_costs_a_restart_at_most() {
    let disk = holding(60, 20);
    let state = rows(&open_engine(&crashed(&disk), small()).unwrap().0);
    for path in disk.files(Path::new("/index")) {
        for bit in (0..content(&disk, &path).len() * 8).step_by(61) {
            let rotten = crashed(&disk);
            rotten.rot(&path, bit).unwrap();
            let (mut engine, mut opened) = open_engine(&rotten, small()).unwrap();
            if let Err(error) = engine.scan(b"", b"z", 1000) {
                assert!(error.to_string().contains(path.to_str().unwrap()), "{error}");
                (engine, opened) = open_engine(&rotten, small()).unwrap();
            }
            assert_eq!(opened.index, IndexStart::Rebuilt { rows: 60 }, "{path:?}, bit {bit}");
            assert_eq!(rows(&engine), state, "{path:?}, bit {bit}");
        }
    }
}

#[test]
fn a_log_that_ends_before_its_checkpoint_is_refused_until_the_index_is_removed() {
    for rows_before in [30, 300] {
        let (older, newer) = (holding(10, 20), holding(rows_before, 20));
        for path in newer.files(Path::new("/index")) {
            replace_file(&older, &path, &content(&newer, &path)).unwrap();
        }
        assert!(matches!(open_engine(&older, small()), Err(OpenError::Damaged { .. })));
        older.remove(Path::new("/index/manifest")).unwrap();
        assert_eq!(rows(&open_engine(&older, small()).unwrap().0).len(), 10);
    }
}

#[test]
fn a_lost_oldest_segment_is_noticed_after_a_crash() {
    let disk = holding(20, 5000);
    disk.remove(Path::new("/log/00000001.log")).unwrap();
    for _ in 0..2 {
        assert!(matches!(open_engine(&disk, small()), Err(OpenError::Damaged { .. })));
    }
}

/// The cleaner has to copy all older rows first, and each copy is one more entry in the index.
#[test]
fn a_disk_full_of_small_rows_has_room_again_when_the_newest_are_deleted() {
    let disk = SimDisk::new();
    let config = RowsConfig {
        min_free_bytes: 256 << 10,
        reserve_bytes: 192 << 10,
        segment_bytes: 32 << 10,
        ..small()
    };
    let (engine, _) = open_engine(&disk, config).unwrap();
    disk.set_capacity(2 << 20);
    let keys = |batch: u32| (0..10).map(move |row| format!("{:08x}", (batch * 10 + row).reverse_bits()));
    let work = || {
        finish(&engine);
        disk.forget_synced();
    };
    let (mut batches, random) = (0, Seeded::new(1));
    while engine
        .apply(
            keys(batches)
                .map(|key| put(key, [0; 200].map(|_: u8| random.next() as u8)))
                .collect(),
        )
        .is_ok()
    {
        batches += 1;
        work();
    }
    for batch in batches / 2..batches {
        engine
            .apply_within(keys(batch).map(remove).collect(), Room::Upkeep)
            .unwrap();
        engine.write_step();
    }
    work();
    assert_eq!(engine.taking(), Taking::Everything);
    assert_eq!(
        engine.scan(b"", b"z", usize::MAX).unwrap().value.len(),
        batches as usize / 2 * 10
    );
}
