//! Tests of compaction on a full disk.

use std::ops::Range;

use super::subjects::{open_engine, small_config};
use super::workload::rows;
use super::{put, remove};
use crate::engine::{Engine, Step};
use crate::files::Files;
use crate::memory::{Loss, SimDisk};
use crate::{RowsConfig, SpaceClass, WriteAdmission};

const SEGMENT_BYTES: u64 = 32 << 10;

struct Store {
    disk: SimDisk,
    engine: Engine,
    config: RowsConfig,
}

impl Store {
    fn with_rows(count: usize, bytes: usize) -> Self {
        let config = RowsConfig {
            min_free_bytes: 32 * SEGMENT_BYTES,
            reserve_bytes: 16 * SEGMENT_BYTES,
            segment_bytes: SEGMENT_BYTES,
            compaction_min_garbage_bytes: u64::MAX,
            ..small_config()
        };
        Self::with_config(config, count, bytes)
    }

    fn with_config(config: RowsConfig, count: usize, bytes: usize) -> Self {
        let disk = SimDisk::new();
        let (engine, _) = open_engine(&disk, config.clone()).unwrap();
        let store = Store { disk, engine, config };
        for row in 0..count {
            store.engine.apply(vec![put(row.to_string(), vec![1; bytes])]).unwrap();
            store.settle();
        }
        store
    }

    fn step(&self) -> bool {
        let engine = &self.engine;
        [engine.write_step(), engine.index_step(), engine.clean_step()].contains(&Step::Worked)
    }

    fn settle(&self) {
        assert!((0..10_000).any(|_| !self.step()), "compaction does not finish");
    }

    fn delete(&self, rows: Range<usize>) {
        let batch = rows.map(|row| remove(row.to_string())).collect();
        self.engine.apply_within(batch, SpaceClass::Upkeep).unwrap();
        self.engine.write_step();
        self.engine.index_step();
    }

    fn set_free(&self, bytes: u64) {
        self.disk.set_capacity(self.disk.in_use() + bytes);
    }

    fn reclaimable(&self) -> u64 {
        self.engine.reclaimable().iter().map(|(_, bytes)| bytes).sum()
    }
}

#[test]
fn reported_space_is_reclaimed_wherever_the_garbage_is() {
    for deleted in [0..30, 100..130, 170..200] {
        let store = Store::with_rows(200, 5000);
        store.set_free(store.config.min_free_bytes - SEGMENT_BYTES);
        assert_eq!(store.reclaimable(), 0);
        store.delete(deleted);
        let reported = store.reclaimable();
        let before = store.disk.in_use();
        assert!(reported >= 28 * 5000, "{reported}");
        store.settle();
        // The newest segment is preallocated.
        assert!(store.disk.in_use() + reported <= before + 2 * SEGMENT_BYTES);
        assert_eq!(store.engine.admission(), WriteAdmission::Everything);
        assert_eq!((store.reclaimable(), rows(&store.engine).len()), (0, 170));
    }
}

#[test]
fn power_cut_does_not_restore_the_preallocation_of_finished_segments() {
    let Store { disk, config, .. } = &Store::with_rows(100, 5000);
    let crashed = disk.after_power_cut(disk.steps(), Loss::Everything, 0);
    open_engine(&crashed, config.clone()).unwrap();
    assert!(crashed.in_use() <= disk.in_use() + SEGMENT_BYTES, "{} instead of {}", crashed.in_use(), disk.in_use());
}

#[test]
fn only_segment_is_compacted_and_survives_a_power_cut_at_every_step() {
    let store = Store::with_rows(5, 5000);
    store.set_free(store.config.min_free_bytes - 2 * SEGMENT_BYTES);
    store.delete(1..5);
    assert!(store.reclaimable() >= 20_000);
    let first_step = store.disk.steps();
    store.settle();
    assert!(store.engine.wasted_bytes() < 1000);
    for step in first_step..=store.disk.steps() {
        let crashed = store.disk.after_power_cut(step, Loss::Everything, 1);
        let (engine, _) = open_engine(&crashed, store.config.clone()).unwrap();
        assert_eq!(rows(&engine), rows(&store.engine));
    }
}

#[test]
fn framing_and_negligible_garbage_are_neither_reported_nor_compacted() {
    // Even in copies, framing takes a large part of the space of such small rows.
    let store = Store::with_rows(2000, 1);
    store.set_free(store.config.min_free_bytes / 4 * 3);
    store.delete(0..500);
    store.settle();
    store.delete(500..501);
    let position = store.engine.durable_so_far();
    assert_eq!(store.reclaimable(), 0);
    store.settle();
    assert_eq!(store.engine.durable_so_far(), position);
    assert_eq!(store.engine.admission(), WriteAdmission::Upkeep);
}

#[test]
fn compaction_continues_below_the_reserve_while_a_segment_fits() {
    let store = Store::with_rows(200, 5000);
    store.delete(100..200);
    store.set_free(SEGMENT_BYTES);
    assert_eq!(store.reclaimable(), 0);
    store.settle();
    store.set_free(6 * SEGMENT_BYTES);
    assert!(store.reclaimable() >= 490_000);
    store.settle();
    assert!(store.engine.free_bytes().unwrap() >= 600_000);
}

#[test]
fn compaction_below_the_reserve_leaves_space_to_rewrite_the_newest_segment() {
    let store = Store::with_config(RowsConfig::default(), 24, 2 << 20);
    store.delete(16..24);
    store.set_free(45 << 20);
    assert!(store.reclaimable() >= 16 << 20);
    while store.step() {
        let segments = store.disk.files("/log".as_ref());
        let newest_bytes = store.disk.size(segments.last().unwrap()).unwrap();
        assert!(newest_bytes.unwrap() <= store.engine.free_bytes().unwrap());
    }
    assert!(store.engine.wasted_bytes() < 1 << 20);
}

#[test]
fn obsolete_segments_are_removed_while_the_writer_is_stalled() {
    let store = Store::with_rows(50, 5000);
    store.delete(0..40);
    store.set_free(0);
    let position = store.engine.apply(vec![put("late", vec![1; 40_000])]).unwrap();
    assert_eq!(store.engine.write_step(), Step::Stalled);
    store.settle();
    assert!(store.engine.durable_so_far() >= position);
}
