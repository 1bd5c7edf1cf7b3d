//! Removes the rows that have [departed](Fence::removable_keys) from a shard, because their range has moved to another one.

use trellis_env::Boxed;
use trellis_env::seeded::NodeRules;
use trellis_env::tags::table::DISAGREEMENTS;
use trellis_spec::row::RowKey;
use trellis_spec::shard::{Fence, object_key_of, shard_of_row};
use trellis_storage::{Change, SpaceClass};

use super::ShardReplica;
use crate::common::keyspace::{CellsError, PartitionEpoch, end_of, physical};
use crate::permit::{Permit, Removal};

/// The number of marks that are removed in one batch.
const BATCH_ROWS: usize = 128;

impl ShardReplica<'_> {
    /// Whether no departed row is left. None can appear later, because the fence keeps them out.
    pub fn is_clean(&self, epoch: PartitionEpoch, fence: &Fence) -> bool {
        let clean = self.replica.shards.clean.lock();
        fence.removable_keys::<NodeRules>().is_none() || clean.get(&(epoch, fence.shard)) == Some(&fence.version)
    }

    /// Removes departed rows. The caller must have [evidence](trellis_spec::handover) that they are not needed.
    pub(crate) fn remove_departed(
        &self,
        permit: &Permit,
        epoch: PartitionEpoch,
        fence: &Fence,
        keys: &[RowKey],
    ) -> Result<(), CellsError> {
        permit.assert_for(Removal::Rows);
        let departed = fence.removable_keys::<NodeRules>();
        for key in keys {
            let has_departed = departed.as_ref().is_some_and(|span| span.contains(&object_key_of(key)));
            assert!(
                has_departed && shard_of_row(key) == Some(fence.shard),
                "only rows beyond the end of a shard are removed without a tombstone"
            );
        }
        let mut writer = self.replica.cells.lock(epoch.partition);
        keys.iter().for_each(|key| self.replica.record_replacement(epoch, key));
        writer.remove(epoch, keys)
    }

    /// Removes the marks of the departed keys, once all their rows are gone, and awaits `throttle` after each batch.
    pub(crate) async fn finish_removal<'a>(
        &self,
        epoch: PartitionEpoch,
        fence: &Fence,
        throttle: impl Fn() -> Boxed<'a, ()>,
    ) -> Result<(), CellsError> {
        let Some(departed) = fence.removable_keys::<NodeRules>() else {
            return Ok(());
        };
        let marks = physical(DISAGREEMENTS, epoch, &fence.shard.0);
        let from = [&marks[..], &departed.from].concat();
        loop {
            let keys = self.replica.cells.rows.keys(&from, &end_of(&marks), BATCH_ROWS)?.value;
            if keys.is_empty() {
                break;
            }
            let batch = keys.into_iter().map(|key| (key, Change::Remove)).collect();
            self.replica.cells.rows.apply_within(batch, SpaceClass::Upkeep)?;
            throttle().await;
        }
        let mut clean = self.replica.shards.clean.lock();
        clean.insert((epoch, fence.shard), fence.version);
        Ok(())
    }
}
