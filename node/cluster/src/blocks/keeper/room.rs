//! Whether the disks of this node have room, and what takes it.

use std::time::Duration;

use trellis_spec::peer::Answer;
use trellis_storage::{BlockName, Taking};

use super::{Keeper, LOOKED_UP_AT_ONCE, LocalCopy};
use crate::sync::{Mutex, MutexGuard, PoisonError};

impl Keeper {
    /// Is new data refused here, or was a block a while ago and none was stored since?
    pub(crate) fn is_short_of_room(&self) -> bool {
        self.inner.rows.taking() != Taking::Everything || self.inner.last.lacks_room(self.env.clock.monotonic())
    }

    /// How much a block takes on the disk, as a rule: of the first few of these that are here.
    pub(crate) async fn usual_bytes(&self, mut names: Vec<BlockName>) -> Option<u64> {
        names.truncate(LOOKED_UP_AT_ONCE);
        let copies = self.inner.look_up(names).await;
        let sizes: Vec<u64> = copies
            .into_values()
            .filter_map(|copy| match copy {
                LocalCopy::Here(bytes) => Some(bytes),
                LocalCopy::Absent | LocalCopy::Unknown => None,
            })
            .collect();
        sizes.iter().sum::<u64>().checked_div(sizes.len() as u64)
    }
}

/// Whether the disks of a node had room for the last block. To ask them costs the fetch of one.
#[derive(Debug, Default)]
pub(crate) struct LastBlock(Mutex<Option<Duration>>);

impl LastBlock {
    /// A disk that had no room is not tried again for this long.
    const FULL_FOR: Duration = Duration::from_secs(4);

    /// Clients may ask for room for this long after they were refused.
    const WANTED_FOR: Duration = Duration::from_secs(3600);

    /// A block came, and this became of it.
    pub(crate) fn is(&self, answer: &Answer, now: Duration) {
        if matches!(answer, Answer::Full) {
            *self.full_at() = Some(now);
        } else if matches!(answer, Answer::Stored) {
            *self.full_at() = None;
        }
    }

    /// Is it worth while to fetch another one?
    pub(crate) fn had_room(&self, now: Duration) -> bool {
        let full_at = *self.full_at();
        full_at.is_none_or(|full_at| now.saturating_sub(full_at) >= Self::FULL_FOR)
    }

    /// Was a block refused, and none stored since?
    pub(crate) fn lacks_room(&self, now: Duration) -> bool {
        let full_at = *self.full_at();
        full_at.is_some_and(|full_at| now.saturating_sub(full_at) < Self::WANTED_FOR)
    }

    fn full_at(&self) -> MutexGuard<'_, Option<Duration>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
