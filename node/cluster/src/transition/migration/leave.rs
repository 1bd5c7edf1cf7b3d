//! Deletes the data of partitions that this node has left, including data from before it re-entered a partition.
//!
//! A partition's *epoch* is the layout in which this node last became its replica.

use trellis_env::seeded::NodeRules;
use trellis_spec::layout::{LayoutVersion, Partition};
use trellis_spec::peer::Peer;
use trellis_spec::share::Pieces;
use trellis_spec::trace::{ClearedStep, Record};

use super::{Interrupted, Migrator};
use crate::common::keyspace::PartitionEpoch;
use crate::layouts::LayoutSnapshot;

/// The number of rows that are removed in one batch. It bounds the delay for client requests.
const BATCH_ROWS: usize = 100;

impl Migrator {
    /// Deletes the rows and block references that this node no longer needs to keep.
    pub async fn leave(&self) -> Result<(), Interrupted> {
        let snapshot = self.coordinator.layouts().now();
        self.clear_obsolete_epochs(&snapshot).await?;
        let newest = snapshot.peer.knowledge.newest();
        let mut result = Ok(());
        for partition in newest.into_iter().flat_map(|newest| newest.block_partitions()) {
            let layouts = self.coordinator.layouts().clone();
            // A newer layout may assign the partition to this node again at any time.
            let current = layouts.now();
            let block_store = self.coordinator.replica.block_store();
            if may_leave(&current, partition) && block_store.has_any(partition)? {
                // The grace period of the blocks needs a confirmed clock. A later run tries again.
                if self.coordinator.check_clock().await.is_err() {
                    break;
                }
                self.record_cleared(&current, partition, None);
                let grace_start_us = || self.coordinator.replica.grace_start_us();
                let may_leave = move || may_leave(&layouts.now(), partition);
                match current.peer.knowledge.possible_pieces(current.peer.me, partition) {
                    Pieces::COPY => block_store.leave(partition, grace_start_us, may_leave).await?,
                    possible => match self.leave_coded(partition, possible, may_leave).await {
                        // The owners of the other partitions may be available.
                        Err(Interrupted::Unreached) => result = Err(Interrupted::Unreached),
                        left => left?,
                    },
                }
            }
        }
        result
    }

    async fn clear_obsolete_epochs(&self, snapshot: &LayoutSnapshot) -> Result<(), Interrupted> {
        let cells = self.coordinator.replica.cells();
        let mut from = PartitionEpoch {
            partition: Partition(0),
            entered: LayoutVersion(0),
        };
        while let Some(epoch) = cells.next_epoch(from)? {
            if is_obsolete(snapshot, epoch) {
                tracing::info!(
                    ?epoch,
                    "removing the rows of a partition that is no longer assigned to this node"
                );
                self.record_cleared(snapshot, epoch.partition, Some(epoch.entered));
                let clear = || cells.lock(epoch.partition).clear(epoch, BATCH_ROWS);
                while self.coordinator.replica.read(clear).await? > 0 {
                    cells.ready().await?;
                }
            }
            from = following_epoch(epoch);
        }
        Ok(())
    }

    fn record_cleared(&self, snapshot: &LayoutSnapshot, partition: Partition, entered: Option<LayoutVersion>) {
        if let Some(recorder) = self.coordinator.replica.recorder() {
            recorder.record(&Record::Cleared(ClearedStep {
                partition,
                entered,
                known_at: snapshot.written_at.0,
            }));
        }
    }
}

/// Whether the rows of a partition's epoch may be deleted.
fn is_obsolete(snapshot: &LayoutSnapshot, epoch: PartitionEpoch) -> bool {
    let Peer { me, knowledge } = &snapshot.peer;
    snapshot
        .announcements()
        .is_obsolete::<NodeRules>(knowledge, *me, epoch.partition, epoch.entered)
}

/// Whether the block references of a partition may be dropped.
fn may_leave(snapshot: &LayoutSnapshot, partition: Partition) -> bool {
    let Peer { me, knowledge } = &snapshot.peer;
    snapshot
        .announcements()
        .droppable::<NodeRules>(knowledge, *me, partition)
        .is_some()
}

/// The first epoch that can follow this one.
fn following_epoch(epoch: PartitionEpoch) -> PartitionEpoch {
    PartitionEpoch {
        partition: epoch.partition,
        entered: epoch.entered.next(),
    }
}
