//! Waiting for a log position to become durable.

use loom::future::block_on;

use super::progress::Progress;
use super::rows::{Position, RowsError};
use crate::sync::{Arc, AtomicU64, Ordering};
use crate::{explore, spawn};

/// This test detects the following bugs: checking the durable position before subscribing; returning without checking
/// it.
#[test]
fn durability_waiter_returns_only_when_its_position_is_durable() {
    explore(3, || {
        let progress = Arc::new(Progress::new(Position::default()));
        let disk = Arc::new(AtomicU64::new(0));
        let waiters = [1, 2].map(|position| {
            let progress = progress.clone();
            let disk = disk.clone();
            spawn(move || {
                block_on(progress.wait(Position(position))).unwrap();
                assert!(disk.load(Ordering::SeqCst) >= position, "reported before it was durable");
            })
        });
        for position in [1, 2] {
            disk.store(position, Ordering::SeqCst);
            progress.record_durable(Position(position));
        }
        waiters.into_iter().for_each(|waiter| waiter.join().unwrap());
    });
}

/// This test detects the following bugs: a close that does not wake the waiters.
#[test]
fn durability_waiter_gets_error_when_disk_fails() {
    explore(3, || {
        let progress = Arc::new(Progress::new(Position::default()));
        let waiter = {
            let progress = progress.clone();
            spawn(move || block_on(progress.wait(Position(2))))
        };
        progress.record_durable(Position(1));
        progress.record_closed("it failed".into());
        assert!(matches!(waiter.join().unwrap(), Err(RowsError::Closed(_))));
        assert!(block_on(progress.wait(Position(1))).is_ok(), "a durable position stays durable");
    });
}
