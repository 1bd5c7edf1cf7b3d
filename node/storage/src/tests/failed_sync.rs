//! After a kill or a failed sync, the next process sees data that exists only in the page cache. These tests check that
//! such data is never lost once that process has seen it, even if the cache is lost.

use std::path::Path;

use super::subjects::{open_engine, small_config};
use super::workload::{Run, check, rows, run_workload};
use super::{SeededRandom, put};
use crate::OpenError;
use crate::engine::{Engine, OpenReport, Step};
use crate::files::{Files, OpenFor, force_dir_sync, read_file, replace_file};
use crate::memory::{LOSSES, Loss, SimDisk};

/// An upper bound on the disk operations of a start.
const START_OPERATIONS_MAX: usize = 60;

/// Starts the store until that succeeds. Each attempt may suffer a failed operation or a cache eviction.
fn start(disk: &SimDisk, random: &SeededRandom) -> (Engine, OpenReport) {
    loop {
        if random.below(2) == 0 {
            disk.fail_after(random.below(START_OPERATIONS_MAX));
        }
        if random.below(4) == 0 {
            disk.evict_cache();
        }
        let report = open_engine(disk, small_config());
        disk.fail_after(usize::MAX);
        match report {
            Ok(report) => return report,
            Err(OpenError::Io { .. }) => {}
            Err(damaged) => panic!("{damaged}"),
        }
    }
}

/// Checks a power failure at every step since the start of `run`.
fn check_power_cut_at_every_step(run: &Run, recovered_position: u64, context: &str) {
    for steps in 0..=run.disk.steps() {
        let loss = LOSSES[steps % LOSSES.len()];
        let crashed_disk = run.disk.after_power_cut(steps, loss, steps as u64);
        let context = format!("{context}, then {steps} steps, {loss:?}");
        check(run, &crashed_disk, run.acknowledged(steps).max(recovered_position), &context);
    }
}

#[test]
fn repeated_restarts_lose_no_recovered_or_acknowledged_rows() {
    for seed in 0..30 {
        let random = SeededRandom::new(seed);
        let mut run = run_workload(seed, 60);
        for incarnation in 0..5 {
            let context = format!("seed {seed}, incarnation {incarnation}");
            match random.below(4) {
                0 => run.close(),
                1 | 2 => {
                    run.disk.fail_after(random.below(6));
                    run.work_until_failure();
                }
                _ => {}
            }
            let steps = run.disk.steps() - random.below(4);
            let disk = run.disk.after_kill(steps);
            let (engine, report) = start(&disk, &random);
            let recovered_position = report.commit_counter - 1;
            let rows = rows(&engine);
            // Rows that the cache lost were never acknowledged. Each failed attempt to open the store can also use up a
            // log position.
            let mut possible = run.acknowledged(steps)..=recovered_position;
            assert!(possible.any(|last| run.state_at(last) == rows), "{context}: {rows:?}");
            disk.compact_steps();
            run = Run::after_restart(disk, engine, recovered_position, seed + incarnation);
            for _ in 0..40 {
                run.step();
            }
            check_power_cut_at_every_step(&run, recovered_position, &context);
        }
    }
}

/// A store with one durable row, and one whose sync failed.
fn disk_after_failed_sync() -> SimDisk {
    let disk = SimDisk::new();
    let (engine, _) = open_engine(&disk, small_config()).unwrap();
    for (key, successes) in [("durable", usize::MAX), ("doubtful", 1)] {
        engine.apply(vec![put(key, [1; 1000])]).unwrap();
        disk.fail_after(successes);
        engine.write_step();
    }
    assert!(engine.get(b"durable").is_err(), "the sync failed");
    disk
}

fn keys(disk: &SimDisk) -> Vec<String> {
    let (engine, _) = open_engine(disk, small_config()).unwrap();
    let keys = rows(&engine).into_keys();
    keys.map(|key| String::from_utf8(key.to_vec()).unwrap()).collect()
}

#[test]
fn row_with_failed_sync_is_durable_before_it_is_served() {
    let disk = disk_after_failed_sync();
    assert_eq!(keys(&disk), ["doubtful", "durable"]);
    disk.evict_cache();
    assert_eq!(keys(&disk), ["doubtful", "durable"]);
    let crashed_disk = disk.after_power_cut(disk.steps(), Loss::Everything, 1);
    assert_eq!(keys(&crashed_disk), ["doubtful", "durable"]);
}

#[test]
fn row_with_failed_sync_is_absent_after_cache_eviction() {
    let disk = disk_after_failed_sync();
    disk.evict_cache();
    assert_eq!(keys(&disk), ["durable"]);
}

#[test]
fn end_of_full_segment_is_durable_before_next_one_starts() {
    let disk = SimDisk::new();
    let (engine, _) = open_engine(&disk, small_config()).unwrap();
    engine.apply(vec![put("killed before the sync", [1; 5000])]).unwrap();
    assert_eq!(engine.write_step(), Step::Worked);
    let unsynced = disk.steps() - 2;
    let killed = disk.after_kill(unsynced);
    assert_eq!(keys(&killed), ["killed before the sync"]);
    assert_eq!(killed.files(Path::new("/log")).len(), 2, "the start created a new segment");
    let crashed_disk = killed.after_power_cut(killed.steps(), Loss::Everything, 1);
    assert_eq!(keys(&crashed_disk), ["killed before the sync"]);
}

#[test]
fn start_without_space_to_rewrite_last_segment_fails_without_loss() {
    let disk = disk_after_failed_sync();
    let in_use = disk.in_use();
    disk.set_capacity(in_use + 1000);
    for _ in 0..2 {
        let rejection = open_engine(&disk, small_config()).map(drop);
        assert!(matches!(rejection, Err(OpenError::Io { .. })), "{rejection:?}");
        assert_eq!(disk.in_use(), in_use);
    }
    disk.set_capacity(u64::MAX);
    assert_eq!(keys(&disk), ["doubtful", "durable"]);
}

#[test]
fn sealed_segment_is_not_rewritten() {
    let disk = SimDisk::new();
    let (engine, _) = open_engine(&disk, small_config()).unwrap();
    let log = || disk.open(Path::new("/log/00000001.log"), OpenFor::Read).unwrap();
    let before = log();
    engine.apply(vec![put("key", "value")]).unwrap();
    engine.write_step();
    drop(engine);
    let (engine, _) = open_engine(&disk, small_config()).unwrap();
    engine.apply(vec![put("key", "another")]).unwrap();
    engine.write_step();
    assert_eq!(before.read_at(0, 4096).unwrap(), log().read_at(0, 4096).unwrap());
}

#[test]
fn forced_directory_sync_persists_entries_after_failed_sync() {
    let disk = SimDisk::new();
    let survives_power_cut = || {
        let crashed_disk = disk.after_power_cut(disk.steps(), Loss::Everything, 1);
        read_file(&crashed_disk, Path::new("/file")).unwrap().is_some()
    };
    // The open, write, sync and rename succeed, and the sync of the directory fails.
    disk.fail_after(4);
    replace_file(&disk, Path::new("/file"), b"content").unwrap_err();
    disk.sync_dir(Path::new("/")).unwrap();
    assert!(!survives_power_cut(), "a sync has nothing to write");
    for _ in 0..2 {
        force_dir_sync(&disk, Path::new("/scratch")).unwrap();
        assert!(survives_power_cut());
        assert_eq!(disk.list(Path::new("/")).unwrap(), ["file"]);
        // Leave the scratch file behind, as an interrupted call would.
        disk.open(Path::new("/scratch"), OpenFor::Create).unwrap();
    }
}
