//! What a process left in the page cache alone, because it was killed or a sync failed, is found by the next one like
//! everything else. Nothing of it may be missing later, even if the cache is lost.

use std::path::Path;

use super::subjects::{open_engine, small};
use super::work::{Run, at_work, check, rows};
use super::{Seeded, put};
use crate::OpenError;
use crate::engine::{Engine, Opened, Step};
use crate::files::{Files, OpenFor, read_file, renew_folder, replace_file};
use crate::memory::{LOSSES, Loss, SimDisk};

/// More changes of the disk than a start makes.
const CHANGES_OF_A_START: usize = 60;

/// Starts until that succeeds. Each time one of the changes may fail that this makes, and the cache be forgotten.
fn start(disk: &SimDisk, random: &Seeded) -> (Engine, Opened) {
    loop {
        if random.below(2) == 0 {
            disk.fail_after(random.below(CHANGES_OF_A_START));
        }
        if random.below(4) == 0 {
            disk.forget_cache();
        }
        let opened = open_engine(disk, small());
        disk.fail_after(usize::MAX);
        match opened {
            Ok(opened) => return opened,
            Err(OpenError::Io { .. }) => {}
            Err(damaged) => panic!("{damaged}"),
        }
    }
}

/// The power goes at every step of what a life did to the disk since it began.
fn cut_everywhere(run: &Run, found: u64, what: &str) {
    for steps in 0..=run.disk.steps() {
        let loss = LOSSES[steps % LOSSES.len()];
        let left = run.disk.after_power_cut(steps, loss, steps as u64);
        let what = format!("{what}, then {steps} steps, {loss:?}");
        check(run, &left, run.answered(steps).max(found), &what);
    }
}

#[test]
fn many_lives_lose_nothing_that_was_found_or_answered() {
    for seed in 0..30 {
        let random = Seeded::new(seed);
        let mut run = at_work(seed, 60);
        for life in 0..5 {
            let what = format!("seed {seed}, life {life}");
            match random.below(4) {
                0 => run.close(),
                1 | 2 => {
                    run.disk.fail_after(random.below(6));
                    run.work_on();
                }
                _ => {}
            }
            let steps = run.disk.steps() - random.below(4);
            let disk = run.disk.after_kill(steps);
            let (engine, opened) = start(&disk, &random);
            let (found, rows) = (opened.commit_counter - 1, rows(&engine));
            // What the cache lost was told to nobody; starts that failed have positions too.
            let mut possible = run.answered(steps)..=found;
            assert!(possible.any(|last| run.state_at(last) == rows), "{what}: {rows:?}");
            disk.forget_synced();
            run = Run::next(disk, engine, found, seed + life);
            for _ in 0..40 {
                run.step();
            }
            cut_everywhere(&run, found, &what);
        }
    }
}

/// A store with one durable row, and one whose sync failed.
fn after_a_failed_sync() -> SimDisk {
    let disk = SimDisk::new();
    let (engine, _) = open_engine(&disk, small()).unwrap();
    for (key, successes) in [("durable", usize::MAX), ("doubtful", 1)] {
        engine.apply(vec![put(key, [1; 1000])]).unwrap();
        disk.fail_after(successes);
        engine.write_step();
    }
    assert!(engine.get(b"durable").is_err(), "the sync failed");
    disk
}

fn keys(disk: &SimDisk) -> Vec<String> {
    let (engine, _) = open_engine(disk, small()).unwrap();
    let keys = rows(&engine).into_keys();
    keys.map(|key| String::from_utf8(key.to_vec()).unwrap()).collect()
}

#[test]
fn a_row_whose_sync_failed_is_on_disk_before_it_is_told_again() {
    let disk = after_a_failed_sync();
    assert_eq!(keys(&disk), ["doubtful", "durable"]);
    disk.forget_cache();
    assert_eq!(keys(&disk), ["doubtful", "durable"]);
    let left = disk.after_power_cut(disk.steps(), Loss::Everything, 1);
    assert_eq!(keys(&left), ["doubtful", "durable"]);
}

#[test]
fn a_row_that_the_cache_lost_with_its_sync_is_not_there() {
    let disk = after_a_failed_sync();
    disk.forget_cache();
    assert_eq!(keys(&disk), ["durable"]);
}

#[test]
fn the_end_of_a_full_segment_is_on_disk_before_the_next_one_begins() {
    let disk = SimDisk::new();
    let (engine, _) = open_engine(&disk, small()).unwrap();
    engine.apply(vec![put("killed before the sync", [1; 5000])]).unwrap();
    assert_eq!(engine.write_step(), Step::Worked);
    let unsynced = disk.steps() - 2;
    let killed = disk.after_kill(unsynced);
    assert_eq!(keys(&killed), ["killed before the sync"]);
    assert_eq!(killed.files(Path::new("/log")).len(), 2, "the start needed a new one");
    let left = killed.after_power_cut(killed.steps(), Loss::Everything, 1);
    assert_eq!(keys(&left), ["killed before the sync"]);
}

#[test]
fn without_room_to_write_the_end_again_nothing_is_told_and_nothing_lost() {
    let disk = after_a_failed_sync();
    let in_use = disk.in_use();
    disk.set_capacity(in_use + 1000);
    for _ in 0..2 {
        let refused = open_engine(&disk, small()).map(drop);
        assert!(matches!(refused, Err(OpenError::Io { .. })), "{refused:?}");
        assert_eq!(disk.in_use(), in_use);
    }
    disk.set_capacity(u64::MAX);
    assert_eq!(keys(&disk), ["doubtful", "durable"]);
}

#[test]
fn what_is_known_to_be_on_disk_is_not_written_again() {
    let disk = SimDisk::new();
    let (engine, _) = open_engine(&disk, small()).unwrap();
    let log = || disk.open(Path::new("/log/00000001.log"), OpenFor::Read).unwrap();
    let before = log();
    engine.apply(vec![put("key", "value")]).unwrap();
    engine.write_step();
    drop(engine);
    let (engine, _) = open_engine(&disk, small()).unwrap();
    engine.apply(vec![put("key", "another")]).unwrap();
    engine.write_step();
    assert_eq!(before.read_at(0, 4096).unwrap(), log().read_at(0, 4096).unwrap());
}

#[test]
fn names_are_on_disk_once_their_folder_is_renewed() {
    let disk = SimDisk::new();
    let is_left = || {
        let left = disk.after_power_cut(disk.steps(), Loss::Everything, 1);
        read_file(&left, Path::new("/file")).unwrap().is_some()
    };
    // Opened, written, synced, renamed.
    disk.fail_after(4);
    replace_file(&disk, Path::new("/file"), b"content").unwrap_err();
    disk.sync_folder(Path::new("/")).unwrap();
    assert!(!is_left(), "a sync has nothing to write");
    for _ in 0..2 {
        renew_folder(&disk, Path::new("/scratch")).unwrap();
        assert!(is_left());
        assert_eq!(disk.list(Path::new("/")).unwrap(), ["file"]);
        // As if it had been cut short.
        disk.open(Path::new("/scratch"), OpenFor::Create).unwrap();
    }
}
