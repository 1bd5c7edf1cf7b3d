//! Tests of the complete compaction: it erases removed rows from all files, and loses nothing else.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use trellis_env::tags::table::{HEADS, INLINE_BODIES, SCRUB};

use super::subjects::{OnDisk, open_engine, small_config};
use super::workload::{Run, check, content, rows};
use super::{SeededRandom, block_on, put, remove};
use crate::engine::{Engine, Step};
use crate::memory::{LOSSES, Loss, SimDisk};
use crate::{Compaction, Rows, RowsConfig, RowsError, WriteAdmission};

/// Limits with which the cleaner removes no segment.
fn config() -> RowsConfig {
    RowsConfig { compaction_min_garbage_bytes: u64::MAX, ..small_config() }
}

fn new_pass() -> Compaction {
    Compaction::through(Compaction::ENTIRE_LOG)
}

fn finish_work(engine: &Engine) {
    while [engine.write_step(), engine.index_step(), engine.clean_step()].contains(&Step::Worked) {}
}

fn compact(engine: &Engine, mut pass: Compaction) -> Result<(), RowsError> {
    for _ in 0..10_000 {
        if engine.compact_step(&mut pass)?.is_none() {
            return Ok(());
        }
        finish_work(engine);
    }
    panic!("the compaction does not finish");
}

/// Text that the compression of the index leaves as it is.
fn secret(seed: u64) -> Vec<u8> {
    let random = SeededRandom::new(seed);
    format!("{:016x}{:016x}", random.next(), random.next()).into_bytes()
}

fn head_key(object: u64) -> Vec<u8> {
    [&[HEADS][..], &secret(object)].concat()
}

fn body_key(object: u64) -> Vec<u8> {
    [&[INLINE_BODIES][..], &secret(object)].concat()
}

fn metadata(object: u64) -> Vec<u8> {
    secret(object + 1000)
}

fn body(object: u64) -> Vec<u8> {
    secret(object + 2000).repeat(10)
}

fn store_with_objects(config: RowsConfig, count: u64) -> (SimDisk, Engine) {
    let disk = SimDisk::new();
    let (engine, _) = open_engine(&disk, config).unwrap();
    for object in 0..count {
        engine.apply(vec![put(head_key(object), metadata(object)), put(body_key(object), body(object))]).unwrap();
        finish_work(&engine);
    }
    (disk, engine)
}

fn delete(engine: &Engine, object: u64) {
    engine.apply(vec![remove(head_key(object)), remove(body_key(object))]).unwrap();
}

fn find(disk: &SimDisk, path: &Path, text: &[u8]) -> Option<usize> {
    content(disk, path).windows(text.len()).position(|window| window == text)
}

/// The directories with a file that holds the name, the metadata or the body of an object.
fn holders(disk: &SimDisk, object: u64) -> BTreeSet<PathBuf> {
    // A page of the index stores the common prefix of its keys separately.
    let texts = [secret(object).split_off(8), metadata(object), body(object)];
    let files = disk.files(Path::new("/")).into_iter();
    let holders = files.filter(|path| texts.iter().any(|text| find(disk, path, text).is_some()));
    holders.map(|path| path.parent().unwrap().to_owned()).collect()
}

fn flip_bit_in_body(disk: &SimDisk, object: u64) {
    let segments = disk.files(Path::new("/log"));
    let found = segments.iter().find_map(|path| Some((path, find(disk, path, &body(object))?)));
    let (path, offset) = found.unwrap();
    disk.flip_bit(path, 8 * (offset + 100)).unwrap();
}

#[test]
fn removed_rows_leave_the_log_and_the_index() {
    for count in [1, 2, 9, 40, 150] {
        let (disk, engine) = store_with_objects(config(), count);
        compact(&engine, new_pass()).unwrap();
        let deleted = [0, count / 2, count - 1];
        for object in deleted {
            assert_eq!(holders(&disk, object), ["/index", "/log"].map(PathBuf::from).into());
        }
        // The removals have not even been written when the pass starts.
        deleted.iter().for_each(|object| delete(&engine, *object));
        let expected = rows(&engine);
        compact(&engine, new_pass()).unwrap();
        assert_eq!(rows(&engine), expected);

        let restarted = disk.after_power_cut(disk.steps(), Loss::Everything, 1);
        assert_eq!(rows(&open_engine(&restarted, config()).unwrap().0), expected);
        for object in deleted {
            assert_eq!(holders(&disk, object), BTreeSet::new(), "{object} of {count}");
            assert_eq!(holders(&restarted, object), BTreeSet::new(), "{object} of {count}");
        }
    }
}

#[test]
fn compaction_is_due_after_a_restart_or_a_removal_that_no_pass_has_covered() {
    let (disk, engine) = store_with_objects(config(), 20);
    engine.apply(vec![remove([SCRUB])]).unwrap();
    assert!(!engine.is_compaction_due());
    delete(&engine, 0);
    assert!(engine.is_compaction_due());

    let mut pass = new_pass();
    engine.compact_step(&mut pass).unwrap();
    delete(&engine, 1);
    compact(&engine, pass).unwrap();
    assert!(engine.is_compaction_due(), "a removal followed the start of the pass");
    compact(&engine, Compaction::through(1)).unwrap();
    assert!(engine.is_compaction_due(), "the rest of an earlier pass leaves the newer segments");
    compact(&engine, new_pass()).unwrap();
    assert!(!engine.is_compaction_due());

    let restarted = disk.after_power_cut(disk.steps(), Loss::Nothing, 1);
    assert!(open_engine(&restarted, config()).unwrap().0.is_compaction_due());
}

/// Clients write during the pass. With odd seeds, the cleaner competes for the same segments.
#[test]
fn power_cut_at_every_step_loses_nothing_and_the_resumed_pass_erases() {
    for seed in 0..4 {
        let (disk, engine) = store_with_objects(if seed % 2 == 0 { config() } else { small_config() }, 12);
        let position = engine.durable_so_far().0;
        let mut run = Run::after_restart(disk, engine, position, seed);
        (0..60).for_each(|_| run.step());
        let removal = vec![remove(head_key(3)), remove(body_key(3))];
        run.applied.push((run.engine.apply(removal.clone()).unwrap(), removal));
        let mut pass = new_pass();
        while pass.last_segment == Compaction::ENTIRE_LOG {
            run.engine.compact_step(&mut pass).unwrap();
            run.step();
        }
        let first_step = run.disk.steps();
        let mut has_finished = false;
        while !has_finished {
            run.step();
            has_finished = (0..4).any(|_| run.engine.compact_step(&mut pass).unwrap().is_none());
        }
        assert_eq!(holders(&run.disk, 3), BTreeSet::new());

        for steps in first_step..=run.disk.steps() {
            for (number, loss) in LOSSES.into_iter().enumerate() {
                let context = format!("seed {seed}, {steps} steps, {loss:?}");
                let crashed = run.disk.after_power_cut(steps, loss, seed ^ steps as u64);
                let (engine, _) = check(&run, &crashed, run.acknowledged(steps), &context);
                if steps % LOSSES.len() == number {
                    let expected = rows(&engine);
                    compact(&engine, Compaction::through(pass.last_segment)).unwrap();
                    assert_eq!(rows(&engine), expected, "{context}");
                    assert_eq!(holders(&crashed, 3), BTreeSet::new(), "{context}");
                }
            }
        }
    }
}

#[test]
fn pass_stays_due_instead_of_using_the_reserve() {
    let config = RowsConfig { min_free_bytes: 64 << 10, reserve_bytes: 48 << 10, ..config() };
    let mut outcomes = BTreeSet::new();
    for spare_bytes in (0..32 << 10).step_by(2 << 10) {
        let (disk, engine) = store_with_objects(config.clone(), 40);
        delete(&engine, 39);
        finish_work(&engine);
        let expected = rows(&engine);
        disk.set_capacity(disk.in_use() + config.min_free_bytes + spare_bytes);
        let result = compact(&engine, new_pass());
        assert!(matches!(result, Ok(()) | Err(RowsError::Full { .. })), "{result:?}");
        assert_eq!(engine.admission(), WriteAdmission::Everything, "{spare_bytes}");
        assert_eq!(engine.is_compaction_due(), result.is_err());
        assert_eq!(holders(&disk, 39).is_empty(), result.is_ok());
        outcomes.insert(result.is_ok());

        disk.set_capacity(1 << 40);
        compact(&engine, new_pass()).unwrap();
        assert_eq!(holders(&disk, 39), BTreeSet::new());
        assert_eq!(rows(&engine), expected);
    }
    assert_eq!(outcomes.len(), 2);
}

#[test]
fn disk_that_another_program_fills_at_any_step_loses_nothing_and_fakes_no_success() {
    for steps_before in 0.. {
        let (disk, engine) = store_with_objects(config(), 15);
        delete(&engine, 0);
        let expected = rows(&engine);
        let mut pass = new_pass();
        for _ in 0..steps_before {
            finish_work(&engine);
            if engine.compact_step(&mut pass).unwrap().is_none() {
                return;
            }
        }
        disk.set_capacity(disk.in_use());
        match compact(&engine, pass) {
            Ok(()) => assert_eq!(holders(&disk, 0), BTreeSet::new(), "{steps_before}"),
            Err(error) => assert!(matches!(error, RowsError::Full { .. }) && engine.is_compaction_due(), "{error}"),
        }
        disk.set_capacity(1 << 40);
        finish_work(&engine);
        compact(&engine, new_pass()).unwrap();
        assert_eq!(holders(&disk, 0), BTreeSet::new(), "{steps_before}");
        assert_eq!(rows(&engine), expected, "{steps_before}");
    }
}

#[test]
fn unreadable_row_keeps_its_segment_until_it_is_readable_or_deleted() {
    for is_temporary in [true, false] {
        let (disk, engine) = store_with_objects(config(), 30);
        flip_bit_in_body(&disk, 10);
        for _ in 0..2 {
            assert!(matches!(compact(&engine, new_pass()), Err(RowsError::Corrupt)));
        }
        if is_temporary {
            disk.restore_flipped_bits();
        } else {
            delete(&engine, 10);
        }
        compact(&engine, new_pass()).unwrap();
        assert_eq!(holders(&disk, 11).len(), 2);
        for object in 0..30 {
            let expected = (object != 10 || is_temporary).then(|| body(object).into());
            assert_eq!(engine.get(&body_key(object)).unwrap().value, expected);
        }
    }
}

#[test]
fn row_that_the_index_has_lost_keeps_its_segment_and_the_store_open() {
    let (disk, engine) = store_with_objects(config(), 30);
    engine.with_index(|index| index.set(&body_key(10), None)).unwrap();
    assert!(matches!(compact(&engine, new_pass()), Err(RowsError::Corrupt)));
    engine.check().unwrap();
    assert!(disk.files(Path::new("/log")).iter().any(|path| find(&disk, path, &body(10)).is_some()));
}

#[test]
fn threads_read_their_own_writes_during_compactions_of_real_files() {
    let mut subject = OnDisk::new(RowsConfig { segment_bytes: 16 << 10, ..small_config() });
    let store = subject.store();
    store.apply((0..40).map(|object| put(body_key(object), body(object))).collect()).unwrap();
    let compact_repeatedly = async {
        for _ in 0..5 {
            let mut pass = new_pass();
            while store.compact(&mut pass).await?.is_some() {}
        }
        Ok::<(), RowsError>(())
    };
    std::thread::scope(|scope| {
        let compactor = scope.spawn(|| block_on(compact_repeatedly).unwrap());
        let mut round = 0;
        while !compactor.is_finished() {
            round += 1;
            let position = store.apply(vec![put(body_key(round % 20), body(round))]).unwrap();
            block_on(store.durable(position)).unwrap();
            assert_eq!(store.get(&body_key(round % 20)).unwrap().value.unwrap(), body(round));
            let unchanged = 20 + round % 20;
            assert_eq!(store.get(&body_key(unchanged)).unwrap().value.unwrap(), body(unchanged));
        }
    });
    let all_rows = |subject: &OnDisk| subject.store().scan(b"", b"z", 100).unwrap().value;
    let expected = all_rows(&subject);
    subject.kill();
    subject.start().unwrap();
    assert_eq!(all_rows(&subject), expected);
    assert!(!subject.path().join("rows/log/00000005.log").exists());
}
