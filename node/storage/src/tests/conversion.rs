//! The conversion of an index in which an earlier release stored only small values.

use bytes::Bytes;

use trellis_env::tags::table::{HEADS, INLINE_BODIES};

use super::put;
use super::subjects::{open_engine, small_config};
use crate::RowsConfig;
use crate::engine::{Conversion, Engine, Step};
use crate::memory::{LOSSES, SimDisk};

const ROWS: u8 = 60;

fn value(number: u8) -> Bytes {
    vec![number; 2000].into()
}

fn finish_work(engine: &Engine) {
    while [engine.write_step(), engine.index_step()].contains(&Step::Worked) {}
}

/// A disk with several segments of wide heads and of bodies, whose index has no values.
fn earlier_disk() -> SimDisk {
    let config = RowsConfig { segment_bytes: 32 << 10, ..small_config() };
    let disk = SimDisk::new();
    let (engine, _) = open_engine(&disk, config).unwrap();
    for number in 0..ROWS {
        let batch = [HEADS, INLINE_BODIES].map(|table| put([table, number], value(number)));
        engine.apply(batch.to_vec()).unwrap();
        finish_work(&engine);
    }
    engine.begin_close();
    engine.finish_close().unwrap();
    engine.with_index(|index| Ok(index.write_earlier_manifest()?)).unwrap();
    disk
}

/// Opens the store with pages that are large enough for the heads.
fn open(disk: &SimDisk) -> Engine {
    let config = RowsConfig { segment_bytes: 1 << 20, ..small_config() };
    open_engine(disk, config).unwrap().0
}

/// Runs at most `steps` steps of the conversion.
fn convert(engine: &Engine, steps: usize) {
    let mut conversion = Conversion::default();
    for _ in 0..steps {
        if engine.convert_step(&mut conversion).unwrap() == Step::Idle {
            return;
        }
        finish_work(engine);
    }
}

/// The number of rows of a table that a scan has to read from the log.
fn rows_only_in_log(engine: &Engine, table: u8) -> usize {
    let entries = engine.with_index(|index| index.range(&[table], &[table + 1], usize::MAX));
    entries.unwrap().iter().filter(|(_, entry)| entry.value.is_none()).count()
}

#[test]
fn conversion_adds_metadata_to_the_index_and_keeps_newer_writes() {
    let engine = open(&earlier_disk());
    assert!(engine.needs_conversion());
    assert_eq!(rows_only_in_log(&engine, HEADS), usize::from(ROWS));
    engine.apply(vec![put([HEADS, 0], "newer")]).unwrap();
    convert(&engine, 100);
    assert!(!engine.needs_conversion());
    assert_eq!(rows_only_in_log(&engine, HEADS), 0);
    assert_eq!(rows_only_in_log(&engine, INLINE_BODIES), usize::from(ROWS));
    assert_eq!(engine.get(&[HEADS, 0]).unwrap().value.unwrap(), "newer");
}

#[test]
fn conversion_resumes_after_a_power_failure_at_any_step() {
    let disk = earlier_disk();
    let engine = open(&disk);
    let first_step = disk.steps();
    convert(&engine, 100);
    for step in first_step..=disk.steps() {
        let disk = disk.after_power_cut(step, LOSSES[step % LOSSES.len()], step as u64);
        let engine = open(&disk);
        convert(&engine, 100);
        assert_eq!(rows_only_in_log(&engine, HEADS), 0, "step {step}");
        for number in 0..ROWS {
            assert_eq!(engine.get(&[HEADS, number]).unwrap().value, Some(value(number)));
        }
    }
    assert!(!open(&disk.after_kill(disk.steps())).needs_conversion());
}

#[test]
fn a_new_store_needs_no_conversion() {
    assert!(!open(&SimDisk::new()).needs_conversion());
}
