//! The path of a batch to the disk and into the index: the writer, the indexer, waiting callers, and shutdown.
//!
//! The [parent module](super) defines these threads.

use loom::future::block_on;

use super::disk::Disk;
use super::engine::{BATCH_MAX_BYTES, Engine, Step};
use super::rows::{RowsError, SpaceClass};
use super::store::{open, put, run, single};
use crate::{explore, spawn};

/// Writes a row and waits until it is durable.
fn write_durably(engine: &Engine, disk: &Disk, key: &'static str) -> Result<(), RowsError> {
    let position = engine.apply(single(put(key, b"")))?;
    block_on(engine.durable(position))?;
    assert!(disk.has_durable(key.as_bytes()), "reported before it was durable");
    Ok(())
}

/// This test detects the following bugs: a writer that checks for work before acquiring the lock under which it sleeps;
/// notifying waiters before the append.
#[test]
fn caller_is_notified_once_its_batch_is_durable() {
    explore(2, || {
        let disk = Disk::default();
        let engine = open(&disk);
        let writer = run(&engine, Engine::run_writer);
        let other = {
            let engine = engine.clone();
            let disk = disk.clone();
            spawn(move || write_durably(&engine, &disk, "row b").unwrap())
        };
        write_durably(&engine, &disk, "row a").unwrap();
        other.join().unwrap();
        engine.abandon();
        writer.join().unwrap();
    });
}

/// This test detects the following bugs: a wait for a deferred batch that does not wake the writer; a batch that does
/// not wake it because a deferred one is queued.
#[test]
fn deferred_batch_is_written_on_demand_or_with_the_next_one() {
    for is_followed in [false, true] {
        explore(2, move || {
            let disk = Disk::default();
            let engine = open(&disk);
            let writer = run(&engine, Engine::run_writer);
            let deferred = engine.apply_deferred(single(put("row a", b"")), SpaceClass::New).unwrap();
            assert!(!engine.is_commit_pending(), "a deferred batch does not look like a hung disk");
            if is_followed {
                write_durably(&engine, &disk, "row b").unwrap();
            } else {
                assert!(!disk.has_durable(b"row a"));
                block_on(engine.durable(deferred)).unwrap();
            }
            assert!(disk.has_durable(b"row a"));
            engine.abandon();
            writer.join().unwrap();
        });
    }
}

/// This test detects the following bugs: a failure that does not wake the callers that wait for durability.
#[test]
fn disk_failure_fails_exactly_the_unwritten_batches() {
    explore(2, || {
        let disk = Disk::default();
        let engine = open(&disk);
        disk.break_after(1);
        let writer = run(&engine, Engine::run_writer);
        let other = {
            let engine = engine.clone();
            let disk = disk.clone();
            spawn(move || write_durably(&engine, &disk, "row b"))
        };
        let results = [("row a", write_durably(&engine, &disk, "row a")), ("row b", other.join().unwrap())];
        for (key, result) in results {
            assert_eq!(result.is_ok(), disk.has_durable(key.as_bytes()), "exactly the durable writes succeed");
        }
        engine.abandon();
        writer.join().unwrap();
    });
}

/// This test detects the following bugs: an indexer that exits while the writer is still writing a group; a close that
/// does not wake all threads.
#[test]
fn clean_shutdown_indexes_all_applied_batches() {
    explore(2, || {
        let disk = Disk::default();
        let engine = open(&disk);
        let threads = [run(&engine, Engine::run_writer), run(&engine, Engine::run_indexer)];
        engine.apply(single(put("row a", b""))).unwrap();
        engine.begin_close();
        threads.into_iter().for_each(|thread| thread.join().unwrap());
        engine.finish_close().unwrap();
        assert!(disk.has_durable(b"row a"));
        // Opening fails if a batch was not indexed, because the log and the index then differ.
        open(&disk);
    });
}

/// This test detects the following bugs: an indexer that does not notify tasks when memory is released; a task that
/// checks before it subscribes.
#[test]
fn caller_waiting_for_memory_is_woken() {
    explore(3, || {
        // With its key, this is a quarter of the memory limit. Only the small batch before the large ones is ever
        // written.
        static LARGE: [u8; BATCH_MAX_BYTES - 1] = [0; BATCH_MAX_BYTES - 1];
        let engine = open(&Disk::default());
        engine.apply(single(put("a", b""))).unwrap();
        for key in ["b", "c", "d", "e"] {
            engine.apply(single(put(key, &LARGE))).unwrap();
        }
        assert_eq!(engine.write_step(), Step::Worked);
        // A single step causes a single wake-up, so no later one can hide that it was missed.
        let indexer = run(&engine, |engine| assert_eq!(engine.index_step(), Step::Worked));
        block_on(engine.ready()).unwrap();
        indexer.join().unwrap();
    });
}
