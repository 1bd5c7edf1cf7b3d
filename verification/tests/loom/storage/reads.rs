//! Rows that are read while they go from the table of what is not settled into the index.

use std::sync::Arc;

use bytes::Bytes;
use loom::future::block_on;

use super::disk::Disk;
use super::engine::{Engine, Step};
use super::store::{alone, get, open, put, remove, run};
use crate::explore;

/// A store that holds the rows `a` and `b`, both with this value, in its index.
fn holding(disk: &Disk, value: &'static [u8]) -> Arc<Engine> {
    let engine = open(disk);
    engine.apply(vec![put("a", value), put("b", value)]).unwrap();
    assert_eq!([engine.write_step(), engine.settle_step()], [Step::Worked; 2]);
    engine
}

/// Finds: a look into the index before the one into the table; a settler that takes rows out of the table before they are in
/// the index, or also those that have changed since.
#[test]
fn a_row_is_what_it_was_last_changed_to() {
    explore(3, || {
        let engine = holding(&Disk::default(), b"1");
        let threads = [run(&engine, Engine::keep_writing), run(&engine, Engine::keep_settling)];
        for value in [b"2", b"3"] {
            engine.apply(alone(put("a", value))).unwrap();
            assert_eq!(get(&engine, "a"), Some(Bytes::from_static(value)));
        }
        engine.apply(alone(remove("a"))).unwrap();
        assert_eq!(get(&engine, "a"), None);
        engine.abandon();
        threads.into_iter().for_each(|thread| thread.join().unwrap());
    });
}

/// Finds: a scan under which the index moves; a look into the index before the one into the table.
#[test]
fn a_batch_is_seen_whole_and_never_taken_back() {
    explore(3, || {
        let engine = holding(&Disk::default(), b"1");
        let changes = run(&engine, |engine| {
            for value in [b"2", b"3"] {
                engine.apply(vec![put("a", value), put("b", value)]).unwrap();
                engine.write_step();
                engine.settle_step();
            }
        });
        let mut before = Bytes::new();
        for _ in 0..2 {
            let found = engine.scan(b"a", b"c", 9).unwrap().value;
            let [(_, a), (_, b)] = found.as_slice() else {
                panic!("a row is missing: {found:?}")
            };
            assert!(a == b && *a >= before, "{found:?} after {before:?}");
            // One after the other, they are never further apart than they were changed.
            let (a_later, b_later) = (get(&engine, "a").unwrap(), get(&engine, "b").unwrap());
            assert!(
                *a <= a_later && a_later <= b_later,
                "{a_later:?} and {b_later:?} after {found:?}"
            );
            before = b_later;
        }
        changes.join().unwrap();
    });
}

/// Finds: rows that count as durable before the append, or at once.
#[test]
fn nobody_is_told_of_a_row_that_may_be_lost() {
    explore(3, || {
        let disk = Disk::default();
        let engine = holding(&disk, b"1");
        let writes = run(&engine, |engine| {
            engine.apply(alone(put("a", b"another one"))).unwrap();
            engine.write_step();
            engine.settle_step();
        });
        let found = engine.get(b"a").unwrap();
        block_on(engine.durable(found.written_at)).unwrap();
        assert!(disk.has(&found.value.unwrap()), "told before its time");
        writes.join().unwrap();
    });
}

/// Each batch fills the memtable, and each run makes garbage of the one before.
#[test]
fn rows_are_found_while_runs_are_written_and_merged() {
    explore(2, || {
        let disk = Disk::default();
        let engine = holding(&disk, &[1; 500]);
        let change = |engine: &Engine, value| {
            engine.apply(vec![put("a", value), put("b", value)]).unwrap();
            engine.write_step();
        };
        change(&engine, &[2; 500]);
        engine.settle_step();
        change(&engine, &[3; 500]);
        let threads = [Engine::settle_step, Engine::clean_step];
        let threads = threads.map(|step| run(&engine, move |engine| assert_eq!(step(engine), Step::Worked)));
        assert_eq!(get(&engine, "a").unwrap(), [3; 500][..]);
        threads.into_iter().for_each(|thread| thread.join().unwrap());
        assert!(!disk.is_there("/index/00000001.table"), "it was merged");
        assert_eq!(get(&engine, "b").unwrap(), [3; 500][..]);
    });
}
