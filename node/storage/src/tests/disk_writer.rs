//! Tests of the threads that store blocks, while the commit log or another disk hangs.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures_util::future::{Either, join_all, select};
use tokio::sync::{Notify, watch};
use trellis_env::Boxed;

use super::disks::{Fixture, block, walk};
use crate::{Batch, BlockFiles, Blocks, Commit, Position, Rows, RowsError, SpaceClass, Versioned};

/// A commit log whose commit ends when the test decides.
#[derive(Default)]
struct HungLog {
    awaited: Notify,
    outcome: watch::Sender<Option<Result<(), RowsError>>>,
}

impl HungLog {
    fn commit(self: &Arc<Self>) -> Commit {
        Commit { rows: self.clone(), position: Position(1) }
    }

    /// Polls `put` until it waits for this log.
    async fn reached_by<F: Future + Unpin>(&self, put: &mut F) {
        let first = select(put, Box::pin(self.awaited.notified())).await;
        assert!(matches!(first, Either::Right(_)), "the put did not wait for its reference");
    }
}

impl Rows for HungLog {
    fn get(&self, _: &[u8]) -> Result<Versioned<Option<Bytes>>, RowsError> {
        unreachable!()
    }

    fn scan(&self, _: &[u8], _: &[u8], _: usize) -> Result<Versioned<Vec<(Bytes, Bytes)>>, RowsError> {
        unreachable!()
    }

    fn apply_within(&self, _: Batch, _: SpaceClass) -> Result<Position, RowsError> {
        unreachable!()
    }

    fn durable(&self, _: Position) -> Boxed<'_, Result<(), RowsError>> {
        Box::pin(async {
            self.awaited.notify_one();
            self.outcome.subscribe().wait_for(Option::is_some).await.unwrap().clone().unwrap()
        })
    }
}

#[tokio::test]
async fn block_waits_for_its_reference_and_removals_do_not() {
    for syncs_early in [false, true] {
        for outcome in [Ok(()), Err(RowsError::Closed("a fault".to_owned()))] {
            let fixture = Fixture::new(1);
            fixture.faults.syncs_early.store(syncs_early, Ordering::Relaxed);
            let blocks = BlockFiles::on_disks(fixture.open()).unwrap();
            blocks.put(block(1)).await.unwrap();
            blocks.put(block(2)).await.unwrap();
            let log = Arc::new(HungLog::default());
            let mut puts = [2, 3].map(|number| blocks.put_after(block(number), log.commit()));
            for put in &mut puts {
                log.reached_by(put).await;
            }
            let incoming = || walk(&fixture.path("a").join("incoming")).len();
            assert_eq!(incoming(), usize::from(!syncs_early), "a group writes its files before it asks for the commit");
            assert!(!blocks.write_progress()[0].1.is_pending, "the disk does not appear to hang");
            blocks.remove(block(1).name()).await.unwrap();
            assert_eq!(fixture.blocks_in("a"), 1);

            log.outcome.send_replace(Some(outcome.clone()));
            assert!(join_all(puts).await.iter().all(|result| result.is_ok() == outcome.is_ok()));
            assert_eq!(blocks.has(block(3).name()).await, Ok(outcome.is_ok()));
            assert_eq!(incoming(), 0);
        }
    }
}

#[tokio::test]
async fn store_closes_while_a_cancelled_put_waits_for_the_log() {
    let fixture = Fixture::new(1);
    let blocks = BlockFiles::on_disks(fixture.open()).unwrap();
    let log = Arc::new(HungLog::default());
    log.reached_by(&mut blocks.put_after(block(1), log.commit())).await;
    drop(blocks);
    assert_eq!(fixture.blocks_in("a"), 0);
}

#[tokio::test]
async fn hung_disk_does_not_delay_the_blocks_of_another() {
    let fixture = Fixture::new(2);
    let disks = fixture.open();
    let (first, second): (Vec<_>, Vec<_>) = (0..200).map(block).partition(|block| disks.preferred(block.name()) == 0);
    assert!(first.len() > 48, "these can occupy as many threads as both disks have");
    let blocks = BlockFiles::on_disks(disks).unwrap();
    let hang = fixture.faults.hang.write().await;
    let hung = join_all(first.iter().map(|block| blocks.put(block.clone())));
    let others = join_all(second[..3].iter().map(|block| blocks.put(block.clone())));
    let Either::Right((results, hung)) = select(hung, others).await else { panic!("the disk did not hang") };
    assert_eq!(results, [Ok(()), Ok(()), Ok(())]);
    drop(hang);
    assert!(hung.await.iter().all(Result::is_ok));
    assert_eq!(fixture.blocks_in("a"), first.len());
}
