//! Rows that are changed, removed and read while the cleaner rewrites them and deletes their segment.
//!
//! The *cleaner* is the thread that compacts the commit log. The [parent module](super) defines the other threads.

use std::sync::Arc;

use bytes::Bytes;

use super::disk::Disk;
use super::engine::Engine;
use super::rows::Change;
use super::store::{finish, get, open, put, remove, run, single};
use crate::explore;

/// A value that is too long to be stored inline in the index.
const VALUE: &[u8] = &[1; 600];
const OTHER_VALUE: &[u8] = &[2; 600];
const FIRST_SEGMENT: &str = "/log/00000001.log";

/// A store whose first segment holds the row `kept`, and enough garbage to be cleaned.
fn store_with_garbage(disk: &Disk) -> Arc<Engine> {
    let engine = open(disk);
    write_garbage(&engine);
    engine
}

fn write_garbage(engine: &Engine) {
    for batch in [vec![put("kept", VALUE), put("garbage", &[0; 2000])], single(remove("garbage"))] {
        engine.apply(batch).unwrap();
        engine.write_step();
        engine.index_step();
    }
}

/// Checks that a change of the row `kept` is permanent, whatever the background threads do concurrently. Those threads
/// must finish cleaning without any further trigger.
fn assert_change_is_permanent(change: (Bytes, Change)) {
    explore(1, move || {
        let disk = Disk::default();
        let engine = store_with_garbage(&disk);
        let workers = [Engine::run_writer, Engine::run_indexer, Engine::run_cleaner];
        let threads = workers.map(|work| run(&engine, work));
        engine.apply(single(change.clone())).unwrap();
        let value = change.1.clone().into_value();
        assert_eq!(get(&engine, "kept"), value);
        disk.await_removal(FIRST_SEGMENT);
        assert_eq!(get(&engine, "kept"), value);
        engine.begin_close();
        threads.into_iter().for_each(|thread| thread.join().unwrap());
        engine.finish_close().unwrap();
        assert_eq!(get(&open(&disk.after_power_cut()), "kept"), value);
    });
}

/// This test detects the following bugs: copying a row without checking it again under the table's lock, or checking it
/// only in the table, or only in the index.
#[test]
fn cleaning_does_not_undo_a_write() {
    assert_change_is_permanent(put("kept", OTHER_VALUE));
}

/// This test detects the following bugs: the bugs of the previous test; deleting a segment before the changes that
/// superseded its rows are indexed; an indexer that does not wake the cleaner; a cleaner that reads the indexer's
/// progress only when it goes to sleep.
#[test]
fn cleaning_does_not_restore_a_removed_row() {
    assert_change_is_permanent(remove("kept"));
}

/// This test detects the following bugs: a read that does not retry when its segment has been deleted; a scan that
/// omits rows that have moved.
#[test]
fn row_is_readable_while_the_cleaner_moves_it() {
    explore(3, || {
        let engine = store_with_garbage(&Disk::default());
        let cleaner = run(&engine, finish);
        for _ in 0..2 {
            assert_eq!(get(&engine, "kept").as_deref(), Some(VALUE));
            assert_eq!(engine.scan(b"a", b"z", 9).unwrap().value.len(), 1);
        }
        cleaner.join().unwrap();
    });
}

/// This test detects the following bugs: the check that the log's last segment still exists is not retried after
/// cleaning, or compares the number of segments.
#[test]
fn cleaned_log_is_not_mistaken_for_a_deleted_one() {
    explore(3, || {
        let engine = store_with_garbage(&Disk::default());
        // The segment that is initially the last one is eventually deleted.
        let cleaner = run(&engine, |engine| {
            finish(engine);
            write_garbage(engine);
            finish(engine);
        });
        engine.check().unwrap();
        cleaner.join().unwrap();
    });
}
