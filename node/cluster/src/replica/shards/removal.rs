//! Removes the rows that have [departed](Fence::departed) from a shard, because their range has moved to another one.
//!
//! A partition's *epoch* is the layout in which this node last became its replica.

use trellis_env::Boxed;
use trellis_env::seeded::NodeRules;
use trellis_env::tags::table::DISAGREEMENTS;
use trellis_spec::row::RowKey;
use trellis_spec::shard::{Fence, TABLES, row_range};
use trellis_storage::{Change, SpaceClass};

use super::ShardReplica;
use crate::common::keyspace::{CellsError, PartitionEpoch, end_of, physical};

/// The number of rows that are removed in one batch, under the partition's lock.
const BATCH_ROWS: usize = 128;

impl ShardReplica<'_> {
    /// Whether no departed row is left. None can appear later, because the fence keeps them out.
    pub fn is_clean(&self, epoch: PartitionEpoch, fence: &Fence) -> bool {
        let clean = self.replica.shards.clean.lock();
        fence.removable_keys::<NodeRules>().is_none() || clean.get(&(epoch, fence.shard)) == Some(&fence.version)
    }

    /// Removes all departed rows of a locally stored fence, and awaits `throttle` after each batch.
    pub(crate) async fn remove_departed<'a>(
        &self,
        epoch: PartitionEpoch,
        fence: &Fence,
        throttle: impl Fn() -> Boxed<'a, ()>,
    ) -> Result<(), CellsError> {
        let Some(departed) = fence.removable_keys::<NodeRules>() else {
            return Ok(());
        };
        for table in TABLES {
            let (mut from, to) = row_range(table, fence.shard, &departed);
            loop {
                self.replica.cells.ready().await?;
                let keys = self.replica.cells.keys(epoch, &from, &to, BATCH_ROWS)?;
                let Some(last) = keys.last() else { break };
                from.clone_from(last);
                self.replica.read(|| self.remove_rows(epoch, &keys)).await?;
                throttle().await;
            }
        }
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

    fn remove_rows(&self, epoch: PartitionEpoch, keys: &[RowKey]) -> Result<(), CellsError> {
        let mut writer = self.replica.cells.lock(epoch.partition);
        keys.iter().for_each(|key| self.replica.record_replacement(epoch, key));
        writer.remove(epoch, keys)
    }
}
