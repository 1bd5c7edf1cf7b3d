//! The row store on a disk that, like ZFS, preallocates nothing and needs free space for every write.

use super::subjects::{open_engine, small_config};
use super::workload::{check, rows, run_workload_on};
use super::{put, remove};
use crate::engine::{Engine, Step};
use crate::memory::{LOSSES, Loss, SimDisk};
use crate::{RowsConfig, RowsError, SpaceClass, WriteAdmission};

fn finish_work(engine: &Engine) {
    while [engine.write_step(), engine.index_step(), engine.clean_step()].contains(&Step::Worked) {}
}

#[test]
fn acknowledged_rows_survive_power_failure_at_every_step() {
    let run = run_workload_on(SimDisk::like_zfs(), 1, 400);
    for steps in 0..=run.disk.steps() {
        for loss in LOSSES {
            let crashed_disk = run.disk.after_power_cut(steps, loss, steps as u64);
            let context = format!("{steps} steps, {loss:?}");
            check(&run, &crashed_disk, run.acknowledged(steps), &context);
        }
    }
}

#[test]
fn disk_that_clients_have_filled_allows_a_restart_and_deletions() {
    let config = RowsConfig { min_free_bytes: 60_000, reserve_bytes: 30_000, ..small_config() };
    let disk = SimDisk::like_zfs();
    disk.set_capacity(200_000);
    let (engine, _) = open_engine(&disk, config.clone()).unwrap();
    let mut written = 0;
    let rejection = loop {
        match engine.apply(vec![put(format!("key{written}"), vec![1; 1000])]) {
            Ok(_) => written += 1,
            Err(error) => break error,
        }
        finish_work(&engine);
    };
    assert!(matches!(rejection, RowsError::Full { .. }), "{rejection}");
    assert!(written > 50, "{written}");

    let disk = disk.after_power_cut(disk.steps(), Loss::Everything, 1);
    disk.set_capacity(200_000);
    let (engine, _) = open_engine(&disk, config).unwrap();
    assert_eq!(rows(&engine).len(), written);
    for number in 0..written {
        let deletion = vec![remove(format!("key{number}"))];
        let position = engine.apply_within(deletion, SpaceClass::Deletion).unwrap();
        finish_work(&engine);
        assert!(engine.durable_so_far() >= position);
    }
    assert!(rows(&engine).is_empty());
    assert!(disk.in_use() < 40_000, "{}", disk.in_use());
    assert_eq!(engine.admission(), WriteAdmission::Everything);
}

/// Another process takes the free space, so that a commit, a seal or the removal of a segment is the first to fail.
#[test]
fn completely_full_disk_stalls_the_store_without_closing_it() {
    for free in (0..3_000).step_by(13) {
        let mut run = run_workload_on(SimDisk::like_zfs(), free % 5, 150);
        run.disk.set_capacity(run.disk.in_use() + free);
        while run.engine.admission() != WriteAdmission::Nothing {
            run.apply();
            run.engine.write_step();
            run.record_acks();
        }
        finish_work(&run.engine);
        run.record_acks();
        assert_eq!(rows(&run.engine), run.state_at(u64::MAX), "reads continue");
        let context = format!("{free} bytes were free");
        let crashed_disk = run.disk.after_power_cut(run.disk.steps(), Loss::Scattered, free);
        check(&run, &crashed_disk, run.acknowledged(usize::MAX), &context);

        run.disk.set_capacity(u64::MAX);
        run.close();
        let (last, _) = run.applied.last().unwrap();
        let closed_disk = run.disk.after_power_cut(run.disk.steps(), Loss::Everything, 1);
        check(&run, &closed_disk, last.0, &context);
    }
}

#[test]
fn shutdown_during_the_postponed_removal_of_a_segment_is_not_damage() {
    let disk = SimDisk::like_zfs();
    let (engine, _) = open_engine(&disk, small_config()).unwrap();
    for round in 0..20 {
        engine.apply(vec![put("key", vec![round; 1000])]).unwrap();
        engine.write_step();
        engine.index_step();
    }
    let in_use = disk.in_use();
    disk.set_capacity(in_use);
    finish_work(&engine);
    assert_eq!(disk.in_use(), in_use, "the removal cannot be recorded");
    // The next commit writes the record, while the segment is still in the chain.
    disk.set_capacity(u64::MAX);
    engine.apply(vec![put("key", "last")]).unwrap();
    engine.write_step();
    engine.index_step();
    engine.begin_close();
    engine.finish_close().unwrap();
    let (reopened, _) = open_engine(&disk, small_config()).unwrap();
    assert_eq!(reopened.get(b"key").unwrap().value.unwrap(), "last");
}
