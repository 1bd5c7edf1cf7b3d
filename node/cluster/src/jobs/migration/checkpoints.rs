//! Lets a sync continue where a timeout has interrupted it, as long as the view is the same.
//!
//! A partition of a full disk takes hours, so a sync that started again after each timeout might never finish. A
//! *checkpoint* is kept only in memory. It holds no pulled data, so a sync that continues from it is like one that has
//! waited before its next request.

use std::collections::BTreeMap;

use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_locks::Mutex;
use trellis_spec::digest::leaves::LeafSet;
use trellis_spec::layout::{Partition, Sync, View};
use trellis_spec::row::{Row, RowKey};

use super::blocks::Position;
use super::scope::{Purpose, Scope, SuspectLeaves};
use super::{Interrupted, Migration, PartitionSync};

/// The point up to which a sync has finished.
#[derive(Clone)]
pub(super) enum Checkpoint {
    Blocks(Position),
    /// The protocol as it was about to pull a page.
    Rows(Box<Sync<RowKey, Row, NodeRules>>),
}

/// The checkpoints of the interrupted syncs, with the purpose and the view for which they are valid.
#[derive(Default)]
pub(super) struct Checkpoints(Mutex<BTreeMap<Partition, (Purpose, View, Checkpoint)>>);

impl Checkpoints {
    pub(super) fn discard(&self, partition: Partition) {
        self.0.lock().remove(&partition);
    }
}

impl<S: Scope> PartitionSync<'_, S> {
    /// The checkpoint of an earlier attempt of this sync.
    pub(super) fn checkpoint(&self) -> Option<Checkpoint> {
        let checkpoints = self.job.checkpoints.0.lock();
        let (purpose, view, checkpoint) = checkpoints.get(&self.place.partition)?;
        (*purpose == S::PURPOSE && *view == self.place.view).then(|| checkpoint.clone())
    }

    pub(super) fn save_checkpoint(&self, checkpoint: Checkpoint) {
        let entry = (S::PURPOSE, self.place.view, checkpoint);
        self.job.checkpoints.0.lock().insert(self.place.partition, entry);
    }

    /// Runs the sync from a checkpoint, or else from the start.
    pub(super) async fn run(&self, from: Option<Checkpoint>) -> Result<S::Outcome, Interrupted> {
        let replica = &self.coordinator.replica;
        let partition = self.place.partition;
        let is_blocks = replica.is_block_partition(partition);
        // No tombstone may be purged while older pulled values can still be copied.
        let _pull_guard = (!is_blocks).then(|| replica.active_pulls.begin(partition));
        let result = match from {
            Some(Checkpoint::Blocks(position)) => self.sync_blocks(position).await,
            Some(Checkpoint::Rows(protocol)) => self.sync_rows(Some(*protocol)).await,
            None if is_blocks => self.sync_blocks(Position::Start).await,
            None => self.sync_rows(None).await,
        };
        // Other errors can concern the finished part too, such as a missing disk or a stale gate.
        let is_resumable = match &result {
            Err(Interrupted::NoQuorum | Interrupted::Rejected(_)) => true,
            Err(Interrupted::BlockMissing { .. }) => S::PURPOSE == Purpose::Transition,
            Ok(_) | Err(_) => false,
        };
        if !is_resumable {
            self.job.checkpoints.discard(partition);
        }
        result
    }
}

impl Migration {
    /// Finishes an interrupted repair for these leaves, and returns whether there was one. The partition must then be
    /// compared again, because the part before the checkpoint may have missed further writes.
    ///
    /// Fails if the repair has advanced and was interrupted again. Otherwise the next repair covers the entire partition,
    /// so that a page which always fails does not block those before it.
    #[boxed]
    pub(crate) async fn resume_repair(&self, partition: Partition, leaves: LeafSet) -> Result<bool, Interrupted> {
        if !self.checkpoints.0.lock().contains_key(&partition) {
            return Ok(false);
        }
        let _lock = self.lock(partition).await;
        let sync = self.prepare_sync(partition, SuspectLeaves(leaves))?;
        let checkpoint = sync.checkpoint();
        self.checkpoints.discard(partition);
        if checkpoint.is_none() || leaves.is_empty() {
            return Ok(false);
        }
        match sync.run(checkpoint).await {
            Err(interrupted) if sync.checkpoint().is_some() => Err(interrupted),
            Ok(()) | Err(_) => Ok(true),
        }
    }
}
