//! Tracks whether the disks of this node have free space, and measures the size of blocks.

use std::collections::BTreeMap;
use std::time::Duration;

use trellis_spec::peer::CallReply;
use trellis_storage::{BlockName, WriteAdmission};

use super::BlockStore;
use crate::sync::Mutex;

impl BlockStore {
    /// Whether the row store rejects new data, or a block was recently rejected for lack of space and none has been
    /// stored since.
    pub(crate) fn is_low_on_space(&self) -> bool {
        self.inner.rows.write_admission() != WriteAdmission::Everything
            || self.inner.space.is_low_on_space(self.env.clock.monotonic())
    }

    /// Whether a new block can be stored.
    pub(crate) async fn accepts_blocks(&self) -> bool {
        self.inner.blocks.accepts_blocks().await
    }

    /// Whether the disks that are open have no space for a block. Like a rejected block, that makes the garbage collector
    /// hurry.
    pub(crate) async fn is_full(&self) -> bool {
        let is_full = self.inner.blocks.check_open().is_ok() && !self.accepts_blocks().await;
        if is_full {
            self.inner.space.record(&CallReply::Full, self.env.clock.monotonic());
        }
        is_full
    }

    /// The size on disk of each of these blocks that this node stores. Client reads can wait for the entire lookup.
    pub(crate) async fn stored_sizes(&self, names: Vec<BlockName>) -> BTreeMap<BlockName, u64> {
        let copies = self.inner.look_up(names).await.into_iter();
        copies.filter_map(|(name, copy)| Some((name, copy.bytes()?))).collect()
    }
}

/// When a block was last rejected for lack of space, unless one has been stored since.
#[derive(Debug, Default)]
pub(crate) struct SpaceTracker(Mutex<Option<Duration>>);

impl SpaceTracker {
    /// After a rejection, the node counts as short of space for this long, because clients may retry.
    const SHORTAGE_DURATION: Duration = Duration::from_secs(3600);

    /// Records the result of storing a block.
    pub(crate) fn record(&self, reply: &CallReply, now: Duration) {
        if matches!(reply, CallReply::Full) {
            *self.0.lock() = Some(now);
        } else if matches!(reply, CallReply::Stored) {
            *self.0.lock() = None;
        }
    }

    /// Whether a block was recently rejected, and none has been stored since.
    pub(crate) fn is_low_on_space(&self, now: Duration) -> bool {
        let rejected_at = *self.0.lock();
        rejected_at.is_some_and(|rejected_at| now.saturating_sub(rejected_at) < Self::SHORTAGE_DURATION)
    }
}
