//! Cuts the power at every step of a workload, with every kind of loss. The recovered rows must equal the result of all
//! batches up to some position, including every batch that was acknowledged as durable.

use std::path::{Path, PathBuf};

use bytes::Bytes;

use trellis_env::tags::table::CORRUPT_KEYS;

use super::subjects::{open_engine, small_config};
use super::workload::{Run, State, check, content, rows, run_workload};
use super::{SeededRandom, put, remove};
use crate::engine::Step;
use crate::files::{Files, OpenFor};
use crate::log::format::{GROUP_HEADER_BYTES, GroupHeader, GroupKind};
use crate::memory::{LOSSES, Loss, SimDisk};
use crate::{Batch, OpenError, RowsConfig, RowsError, SpaceClass, WriteAdmission};

#[test]
fn acknowledged_rows_survive_power_failure_at_every_step() {
    for seed in 0..6 {
        let run = run_workload(seed, 400);
        for steps in 0..=run.disk.steps() {
            for loss in LOSSES {
                let crashed_disk = run.disk.after_power_cut(steps, loss, seed ^ steps as u64);
                check(&run, &crashed_disk, run.acknowledged(steps), &format!("seed {seed}, {steps} steps, {loss:?}"));
            }
        }
        assert!(run.disk.files(Path::new("/log")).len() < 12, "the log is cleaned");
        assert!(
            !run.disk.files(Path::new("/log")).contains(&PathBuf::from("/log/00000001.log")),
            "the oldest segment is removed"
        );
    }
}

#[test]
fn rows_survive_second_power_failure_during_or_after_recovery() {
    for seed in 0..150 {
        let random = SeededRandom::new(seed);
        let run = run_workload(seed, 60 + random.below(200));
        let steps = random.below(run.disk.steps() + 1);
        let loss = LOSSES[random.below(LOSSES.len())];
        let crashed_disk = run.disk.after_power_cut(steps, loss, seed);
        let context = format!("seed {seed}, {steps} steps, {loss:?}");
        let (engine, report) = check(&run, &crashed_disk, run.acknowledged(steps), &context);
        let first_position = report.commit_counter - 1;

        // A second run, which starts with the recovered rows and uses one log position to record that the store was
        // opened.
        let mut second = Run::after_restart(crashed_disk.clone(), engine, first_position, seed + 1);
        for _ in 0..60 {
            second.step();
        }
        for steps in 0..=crashed_disk.steps() {
            let loss = LOSSES[random.below(LOSSES.len())];
            let crashed_again = crashed_disk.after_power_cut(steps, loss, seed + steps as u64);
            check(
                &second,
                &crashed_again,
                second.acknowledged(steps).max(first_position),
                &format!("{context}, then {steps} steps, {loss:?}"),
            );
        }
    }
}

#[test]
fn failed_write_closes_store_and_loses_no_acknowledged_rows() {
    for fails_after in 0..12 {
        let mut run = run_workload(fails_after as u64, 50);
        run.disk.fail_after(fails_after);
        for _ in 0..20 {
            if run
                .engine
                .apply(vec![put("last", "one")])
                .map(|at| run.applied.push((at, vec![put("last", "one")])))
                .is_err()
            {
                break;
            }
            run.engine.write_step();
            run.record_acks();
        }
        assert!(matches!(run.engine.get(b"key1"), Err(RowsError::Closed(_))), "the injected fault did not occur");
        assert!(matches!(run.engine.apply(Batch::new()), Err(RowsError::Closed(_))));
        assert_eq!(run.engine.write_step(), Step::Idle, "the write is not retried");
        for loss in LOSSES {
            let crashed_disk = run.disk.after_power_cut(run.disk.steps(), loss, 1);
            check(&run, &crashed_disk, run.acknowledged(usize::MAX), &format!("fault after {fails_after}, {loss:?}"));
        }
    }
}

#[test]
fn full_disk_rejects_batches_before_writes_fail_and_serves_reads() {
    let disk = SimDisk::new();
    let config = RowsConfig { min_free_bytes: 20_000, reserve_bytes: 15_000, ..small_config() };
    let (engine, _) = open_engine(&disk, config).unwrap();
    disk.set_capacity(60_000);
    let mut written = 0;
    let rejection = loop {
        match engine.apply(vec![put(format!("key{written}"), vec![1; 300])]) {
            Ok(_) => written += 1,
            Err(error) => break error,
        }
        engine.write_step();
        engine.index_step();
    };
    assert!(matches!(rejection, RowsError::Full { min_free_bytes: 20_000, .. }), "{rejection}");
    assert!(written > 50);
    assert_eq!(engine.get(b"key7").unwrap().value.unwrap(), vec![1; 300]);
    assert_eq!(engine.admission(), WriteAdmission::Upkeep);
    disk.set_capacity(90_000);
    assert_eq!(engine.admission(), WriteAdmission::Everything);
    engine.apply(vec![put("more", "data")]).unwrap();
}

#[test]
fn maintenance_uses_reserve_and_cleaner_uses_remaining_space() {
    let disk = SimDisk::new();
    let config = RowsConfig { min_free_bytes: 40_000, reserve_bytes: 20_000, ..small_config() };
    let (engine, _) = open_engine(&disk, config).unwrap();
    disk.set_capacity(120_000);
    let work = || [engine.write_step(), engine.index_step(), engine.clean_step()].contains(&Step::Worked);
    let fill = |class: SpaceClass, prefix: &str| {
        for written in 0.. {
            match engine.apply_within(vec![put(format!("{prefix}{written}"), vec![1; 300])], class) {
                Ok(_) => drop(work()),
                Err(RowsError::Full { min_free_bytes, .. }) => return (written, min_free_bytes),
                Err(error) => panic!("{error}"),
            }
        }
        unreachable!("the range is infinite")
    };
    let (new, limit) = fill(SpaceClass::New, "new");
    assert!(new > 100 && limit == 40_000, "{new}, {limit}");
    let (upkeep, limit) = fill(SpaceClass::Upkeep, "upkeep");
    assert!(upkeep > 30 && limit == 20_000, "{upkeep}, {limit}");
    assert_eq!(engine.admission(), WriteAdmission::Nothing);
    // Once one segment's worth of space is freed externally, deletes can reclaim the rest.
    disk.set_capacity(126_000);
    assert_eq!(engine.admission(), WriteAdmission::Upkeep);
    for written in 0..new {
        let deleted = engine.apply_within(vec![remove(format!("new{written}"))], SpaceClass::Upkeep);
        assert!(deleted.is_ok(), "{written}: {deleted:?}");
        while work() {}
    }
    assert_eq!(engine.admission(), WriteAdmission::Everything);
    engine.apply(vec![put("more", "data")]).unwrap();
}

#[test]
fn large_batch_does_not_exceed_its_part_of_the_reserve() {
    for class in [SpaceClass::WriteBack, SpaceClass::Migration, SpaceClass::Deletion] {
        let disk = SimDisk::new();
        let config = RowsConfig { min_free_bytes: 80_000, reserve_bytes: 60_000, ..small_config() };
        let (engine, _) = open_engine(&disk, config).unwrap();
        disk.set_capacity(disk.in_use() + engine.least_free_bytes(class) + 10_000);
        // A store notices the free space after its next commit.
        engine.apply(vec![put("first", "data")]).unwrap();
        engine.write_step();
        let apply = |bytes| engine.apply_within(vec![put("key", vec![1; bytes])], class);
        assert!(matches!(apply(20_000), Err(RowsError::Full { .. })), "{class:?}");
        apply(1_000).unwrap();
    }
}

/// A store that fills its disk must leave space for the next start, which rewrites the last segment.
#[test]
fn a_store_that_was_killed_on_a_disk_that_it_filled_starts_again() {
    const ROW_BYTES: usize = 1 << 20;
    let disk = SimDisk::new();
    let config = RowsConfig { min_free_bytes: 64 << 20, ..RowsConfig::default() };
    let (engine, _) = open_engine(&disk, config.clone()).unwrap();
    disk.set_capacity(80 << 20);
    let mut written = 0;
    for class in [SpaceClass::New, SpaceClass::Upkeep] {
        while engine.apply_within(vec![put(format!("key{written}"), vec![1; ROW_BYTES])], class).is_ok() {
            written += 1;
            while [engine.write_step(), engine.index_step(), engine.clean_step()].contains(&Step::Worked) {}
            disk.compact_steps();
        }
    }
    assert_eq!(engine.admission(), WriteAdmission::Nothing);
    // Omit the last step, which writes the seal (the record that proves the last commit durable).
    let killed = disk.after_kill(disk.steps() - 1);
    let (engine, _) = open_engine(&killed, config).unwrap();
    let last = engine.get(format!("key{}", written - 1).as_bytes()).unwrap();
    assert_eq!(last.value.unwrap().len(), ROW_BYTES);
}

/// Another process uses up the free space, at every point of the workload.
#[test]
fn completely_full_disk_stalls_commits_without_data_loss() {
    for free in (0..6_000).step_by(97) {
        let mut run = run_workload(free, 40);
        let in_use: usize = run.disk.files(Path::new("/")).iter().map(|file| content(&run.disk, file).len()).sum();
        run.disk.set_capacity(in_use as u64 + free);
        let mut stalled = false;
        for _ in 0..40 {
            if run.engine.admission() == WriteAdmission::Nothing {
                assert!(matches!(run.engine.apply(Batch::new()), Err(RowsError::Full { .. })));
            } else {
                run.apply();
            }
            stalled |= run.engine.write_step() == Step::Stalled;
            run.record_acks();
        }
        assert!(stalled, "{free} bytes were enough");
        assert_eq!(rows(&run.engine), run.state_at(u64::MAX), "reads continue");
        for loss in LOSSES {
            let crashed_disk = run.disk.after_power_cut(run.disk.steps(), loss, free);
            check(&run, &crashed_disk, run.acknowledged(usize::MAX), &format!("{free} bytes were left, {loss:?}"));
        }
        run.disk.set_capacity(1 << 40);
        while [run.engine.write_step(), run.engine.index_step(), run.engine.clean_step()].contains(&Step::Worked) {}
        run.apply();
        run.engine.write_step();
        run.record_acks();
        let last = run.applied.last().unwrap().0;
        assert_eq!(run.acknowledged(usize::MAX), last.0, "the stalled batches are durable");
        let crashed_disk = run.disk.after_power_cut(run.disk.steps(), Loss::Everything, free);
        check(&run, &crashed_disk, last.0, &format!("{free} bytes were free, and space was added"));
    }
}

/// The disk and the rows of a store after a clean shutdown.
fn closed_store(seed: u64) -> (SimDisk, State) {
    let mut run = run_workload(seed, 300);
    run.close();
    let state = run.state_at(u64::MAX);
    (run.disk.after_power_cut(run.disk.steps(), Loss::Everything, 1), state)
}

#[test]
fn flipped_bit_in_closed_log_never_yields_wrong_rows() {
    let (disk, state) = closed_store(1);
    let copy_of_disk = || disk.after_power_cut(0, Loss::Nothing, 1);
    assert_eq!(rows(&open_engine(&copy_of_disk(), small_config()).unwrap().0), state);
    let random = SeededRandom::new(1);
    for path in disk.files(Path::new("/log")) {
        let bits = content(&disk, &path).len() * 8;
        for bit in (0..bits).step_by(1 + bits / 500) {
            let flipped = copy_of_disk();
            let bit = (bit + random.below(40)).min(bits - 1);
            flipped.flip_bit(&path, bit).unwrap();
            // Without the index, a start reads the entire log.
            let reads_all = random.below(2) == 0;
            if reads_all {
                flipped.remove(Path::new("/index/manifest")).unwrap();
            }
            match open_engine(&flipped, small_config()) {
                Err(other) => panic!("{path:?}, bit {bit}: {other}"),
                Ok((engine, _)) => {
                    let is_corrupt = |key: &&Bytes| matches!(engine.get(key), Err(RowsError::Corrupt));
                    let corrupt: Vec<&Bytes> = state.keys().filter(is_corrupt).collect();
                    assert!(corrupt.len() <= 1, "{path:?}, bit {bit}");
                    let intact = |mut rows: State| {
                        rows.retain(|key, _| key[0] != CORRUPT_KEYS && !corrupt.contains(&key));
                        rows
                    };
                    assert_eq!(intact(rows(&engine)), intact(state.clone()), "{path:?}, bit {bit}");
                }
            }
        }
    }
}

#[test]
fn missing_segment_is_detected_after_clean_shutdown() {
    let (disk, _) = closed_store(2);
    for path in disk.files(Path::new("/log")) {
        let crashed_disk = disk.after_power_cut(0, Loss::Nothing, 1);
        crashed_disk.remove(&path).unwrap();
        let report = open_engine(&crashed_disk, small_config());
        assert!(matches!(report, Err(OpenError::Damaged { .. })), "{path:?} is missing");
        assert!(
            matches!(open_engine(&crashed_disk, small_config()), Err(OpenError::Damaged { .. })),
            "the loss is detected again at the next start"
        );
    }
}

#[test]
fn torn_tail_is_distinguished_from_corruption() {
    let disk = SimDisk::new();
    let (engine, _) = open_engine(&disk, RowsConfig { segment_bytes: 1 << 20, ..small_config() }).unwrap();
    let path = Path::new("/log/00000001.log");
    let used = |disk: &SimDisk| content(disk, path).iter().rposition(|byte| *byte != 0).unwrap() + 1;
    let mut ends = Vec::new();
    for round in 0..3 {
        // A body that imitates a group header must not be accepted as one. A client cannot know the random salt in the
        // checksums of real headers.
        let kind = GroupKind::Rows { batches: 1 };
        let forged = GroupHeader { first: 9, kind, payload_bytes: 0, payload_sum: 0, parity_bytes: 0 }.encode(&[9; 16]);
        engine.apply(vec![put(format!("key{round}"), forged)]).unwrap();
        engine.write_step();
        ends.push(used(&disk) - GROUP_HEADER_BYTES);
    }
    let rows_with = |damage: &dyn Fn(&SimDisk)| {
        let crashed_disk = disk.after_power_cut(disk.steps(), Loss::Nothing, 1);
        // Remove the `segments` file, which records the last commit as durable. After a real torn write, it would not.
        crashed_disk.remove(Path::new("/segments")).unwrap();
        damage(&crashed_disk);
        open_engine(&crashed_disk, small_config()).map(|(engine, _)| rows(&engine).len())
    };
    let write_zeros = |disk: &SimDisk, from: usize| {
        let file = Files::open(disk, path, OpenFor::Write).unwrap();
        file.write_at(from as u64, &vec![0; used(disk) - from]).unwrap();
    };
    assert_eq!(rows_with(&|disk| write_zeros(disk, ends[2] - 5)).unwrap(), 2, "the last commit is torn");
    assert_eq!(rows_with(&|disk| disk.flip_bit(path, ends[2] * 8).unwrap()).unwrap(), 3, "only the seal is torn");
    for end in ends {
        let rows = rows_with(&|disk| disk.flip_bit(path, (end - 3) * 8).unwrap());
        assert_eq!(rows.unwrap(), 3, "a corrupt commit is not cut off");
    }
}
