//! Batches from those who bring them to the disk and into the index: writer, settler, those who wait, and the end.

use loom::future::block_on;

use super::disk::Disk;
use super::engine::{BATCH_MAX_BYTES, Engine, Step};
use super::rows::RowsError;
use super::store::{alone, open, put, run};
use crate::{explore, spawn};

/// Brings a row and waits until it is durable.
fn bring(engine: &Engine, disk: &Disk, key: &'static str) -> Result<(), RowsError> {
    let position = engine.apply(alone(put(key, b"")))?;
    block_on(engine.durable(position))?;
    assert!(disk.has(key.as_bytes()), "told before its time");
    Ok(())
}

/// Finds: a writer that looks whether there is something before it takes the lock under which it goes to sleep; waiting
/// tasks that are told before the append.
#[test]
fn a_writer_that_brings_a_batch_is_told_once_it_is_written() {
    explore(2, || {
        let disk = Disk::default();
        let engine = open(&disk);
        let writes = run(&engine, Engine::keep_writing);
        let other = {
            let (engine, disk) = (engine.clone(), disk.clone());
            spawn(move || bring(&engine, &disk, "row b").unwrap())
        };
        bring(&engine, &disk, "row a").unwrap();
        other.join().unwrap();
        engine.abandon();
        writes.join().unwrap();
    });
}

/// Finds: a failure that does not wake who waits for the disk.
#[test]
fn when_the_disk_breaks_everybody_is_told() {
    explore(2, || {
        let disk = Disk::default();
        let engine = open(&disk);
        disk.break_after(1);
        let writes = run(&engine, Engine::keep_writing);
        let other = {
            let (engine, disk) = (engine.clone(), disk.clone());
            spawn(move || bring(&engine, &disk, "row b"))
        };
        let results = [
            ("row a", bring(&engine, &disk, "row a")),
            ("row b", other.join().unwrap()),
        ];
        for (key, result) in results {
            assert_eq!(
                result.is_ok(),
                disk.has(key.as_bytes()),
                "who is on disk is told so, nobody else"
            );
        }
        engine.abandon();
        writes.join().unwrap();
    });
}

/// Finds: a settler that ends while the writer has a group in its hands; a close that wakes not all.
#[test]
fn what_was_brought_before_an_orderly_end_is_settled() {
    explore(2, || {
        let disk = Disk::default();
        let engine = open(&disk);
        let threads = [run(&engine, Engine::keep_writing), run(&engine, Engine::keep_settling)];
        engine.apply(alone(put("row a", b""))).unwrap();
        engine.begin_close();
        threads.into_iter().for_each(|thread| thread.join().unwrap());
        engine.finish_close().unwrap();
        assert!(disk.has(b"row a"));
        // Where something was not settled, log and index are found to differ.
        open(&disk);
    });
}

/// Finds: a settler that does not tell tasks that there is room again; a task that looks before it listens.
#[test]
fn a_writer_that_waits_for_memory_gets_it() {
    explore(3, || {
        // With its key, a quarter of what may be held. Only the small batch before these is ever written.
        static LARGE: [u8; BATCH_MAX_BYTES - 1] = [0; BATCH_MAX_BYTES - 1];
        let engine = open(&Disk::default());
        engine.apply(alone(put("a", b""))).unwrap();
        for key in ["b", "c", "d", "e"] {
            engine.apply(alone(put(key, &LARGE))).unwrap();
        }
        assert_eq!(engine.write_step(), Step::Worked);
        // All at once: there is one wake-up, and no later one that would hide that it was missed.
        let settles = run(&engine, |engine| assert_eq!(engine.settle_step(), Step::Worked));
        block_on(engine.ready()).unwrap();
        settles.join().unwrap();
    });
}
