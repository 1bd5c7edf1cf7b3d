//! Rows that are read while they move from the table of unindexed changes into the index.
//!
//! The [parent module](super) defines the table and the threads. A *run* is a sorted file of the index.

use std::sync::Arc;

use bytes::Bytes;
use loom::future::block_on;

use super::disk::Disk;
use super::engine::{Engine, Step};
use super::store::{get, open, put, remove, run, single};
use crate::explore;

/// A store that holds the rows `a` and `b`, both with this value, in its index.
fn store_with_rows(disk: &Disk, value: &'static [u8]) -> Arc<Engine> {
    let engine = open(disk);
    engine.apply(vec![put("a", value), put("b", value)]).unwrap();
    assert_eq!([engine.write_step(), engine.index_step()], [Step::Worked; 2]);
    engine
}

/// This test detects the following bugs: reading the index before the table; an indexer that removes rows from the
/// table before they are in the index, or that also removes rows that have changed since.
#[test]
fn read_returns_the_latest_write() {
    explore(3, || {
        let engine = store_with_rows(&Disk::default(), b"1");
        let threads = [run(&engine, Engine::run_writer), run(&engine, Engine::run_indexer)];
        for value in [b"2", b"3"] {
            engine.apply(single(put("a", value))).unwrap();
            assert_eq!(get(&engine, "a"), Some(Bytes::from_static(value)));
        }
        engine.apply(single(remove("a"))).unwrap();
        assert_eq!(get(&engine, "a"), None);
        engine.abandon();
        threads.into_iter().for_each(|thread| thread.join().unwrap());
    });
}

/// This test detects the following bugs: a scan during which the index changes; reading the index before the table.
#[test]
fn batch_is_visible_atomically_and_monotonically() {
    explore(3, || {
        let engine = store_with_rows(&Disk::default(), b"1");
        let writer = run(&engine, |engine| {
            for value in [b"2", b"3"] {
                engine.apply(vec![put("a", value), put("b", value)]).unwrap();
                engine.write_step();
                engine.index_step();
            }
        });
        let mut before = Bytes::new();
        for _ in 0..2 {
            let rows = engine.scan(b"a", b"c", 9).unwrap().value;
            let [(_, a), (_, b)] = rows.as_slice() else { panic!("a row is missing: {rows:?}") };
            assert!(a == b && *a >= before, "{rows:?} after {before:?}");
            // Sequential reads never go back in time, even across the two rows.
            let a_later = get(&engine, "a").unwrap();
            let b_later = get(&engine, "b").unwrap();
            assert!(*a <= a_later && a_later <= b_later, "{a_later:?} and {b_later:?} after {rows:?}");
            before = b_later;
        }
        writer.join().unwrap();
    });
}

/// This test detects the following bugs: rows that are considered durable before the append, or immediately.
#[test]
fn read_value_is_on_disk_once_its_position_is_durable() {
    explore(3, || {
        let disk = Disk::default();
        let engine = store_with_rows(&disk, b"1");
        let writer = run(&engine, |engine| {
            engine.apply(single(put("a", b"another one"))).unwrap();
            engine.write_step();
            engine.index_step();
        });
        let row = engine.get(b"a").unwrap();
        block_on(engine.durable(row.written_at)).unwrap();
        assert!(disk.has_durable(&row.value.unwrap()), "reported before it was durable");
        writer.join().unwrap();
    });
}

/// Each batch fills the memtable, and each run supersedes the previous one.
#[test]
fn rows_are_found_while_runs_are_written_and_merged() {
    explore(2, || {
        let disk = Disk::default();
        let engine = store_with_rows(&disk, &[1; 500]);
        let change = |engine: &Engine, value| {
            engine.apply(vec![put("a", value), put("b", value)]).unwrap();
            engine.write_step();
        };
        change(&engine, &[2; 500]);
        engine.index_step();
        change(&engine, &[3; 500]);
        let threads = [Engine::index_step, Engine::clean_step];
        let threads = threads.map(|step| run(&engine, move |engine| assert_eq!(step(engine), Step::Worked)));
        assert_eq!(get(&engine, "a").unwrap(), [3; 500][..]);
        threads.into_iter().for_each(|thread| thread.join().unwrap());
        assert!(!disk.exists("/index/00000001.table"), "it was merged");
        assert_eq!(get(&engine, "b").unwrap(), [3; 500][..]);
    });
}
