//! Tracks whether the disks of this node have free space, and measures the size of blocks.

use std::collections::BTreeMap;
use std::time::Duration;

use trellis_spec::peer::CallReply;
use trellis_storage::{BlockName, WriteAdmission};

use super::BlockStore;
use crate::sync::{Mutex, MutexGuard};

impl BlockStore {
    /// Whether the row store rejects new data, or a block was recently rejected for lack of space and none has been
    /// stored since.
    pub(crate) fn is_low_on_space(&self) -> bool {
        self.inner.rows.taking() != WriteAdmission::Everything
            || self.inner.space.is_low_on_space(self.env.clock.monotonic())
    }

    /// The size on disk of each of these blocks that this node stores. Client reads can wait for the entire lookup.
    pub(crate) async fn stored_sizes(&self, names: Vec<BlockName>) -> BTreeMap<BlockName, u64> {
        let copies = self.inner.look_up(names).await.into_iter();
        copies.filter_map(|(name, copy)| Some((name, copy.bytes()?))).collect()
    }
}

/// When blocks were first and last rejected for lack of space. It is cached because testing the disks again costs the
/// fetch of a block.
#[derive(Debug, Default)]
pub(crate) struct SpaceTracker(Mutex<Option<(Duration, Duration)>>);

impl SpaceTracker {
    /// After a rejection, no block is fetched for an eighth of the time since the first one, within these limits.
    const BACKOFF_MIN: Duration = Duration::from_secs(4);
    const BACKOFF_MAX: Duration = Duration::from_secs(1800);

    /// After a rejection, the node counts as short of space for this long, because clients may retry.
    const SHORTAGE_DURATION: Duration = Duration::from_secs(3600);

    /// Records the result of storing a block.
    pub(crate) fn record(&self, reply: &CallReply, now: Duration) {
        if matches!(reply, CallReply::Full) {
            self.full_at().get_or_insert((now, now)).1 = now;
        } else if matches!(reply, CallReply::Stored) {
            *self.full_at() = None;
        }
    }

    /// Whether fetching another block is worthwhile.
    pub(crate) fn may_fetch(&self, now: Duration) -> bool {
        let full_at = *self.full_at();
        full_at.is_none_or(|(first, last)| {
            now >= last + (last.saturating_sub(first) / 8).clamp(Self::BACKOFF_MIN, Self::BACKOFF_MAX)
        })
    }

    /// Whether a block was recently rejected, and none has been stored since.
    pub(crate) fn is_low_on_space(&self, now: Duration) -> bool {
        let full_at = *self.full_at();
        full_at.is_some_and(|(_, last)| now.saturating_sub(last) < Self::SHORTAGE_DURATION)
    }

    fn full_at(&self) -> MutexGuard<'_, Option<(Duration, Duration)>> {
        self.0.lock()
    }
}
