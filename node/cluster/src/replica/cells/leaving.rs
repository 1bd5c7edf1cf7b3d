//! Removes the data of an epoch that this node has left.

use bytes::Bytes;
use trellis_env::tags::table::{DISAGREEMENTS, HEADS, INLINE_BODIES, TALLIES, WATERMARKS};
use trellis_storage::{Change, SpaceClass};

use super::Cells;
use crate::common::keyspace::{CellsError, PartitionEpoch, end_of, physical};
use crate::permit::{Permit, Removal};
use crate::replica::handover::Subject;
use crate::replica::items::tables::{ITEM_TABLES, value_key};

impl Cells {
    /// Permanently removes these rows and K2V values.
    pub(crate) fn remove_handed_over(
        &self,
        permit: &Permit,
        epoch: PartitionEpoch,
        subjects: &[Subject],
    ) -> Result<(), CellsError> {
        permit.assert_for(Removal::Epoch(epoch));
        let keys = subjects.iter().flat_map(|subject| match subject {
            Subject::Row(key) => vec![physical(HEADS, epoch, key), physical(INLINE_BODIES, epoch, key)],
            Subject::Value(key, dot) => vec![value_key(epoch, key, *dot)],
        });
        self.remove_keys(keys.collect())
    }

    /// Permanently removes at most `limit` rows from each table of an epoch, including its purge watermark, and returns
    /// their number. The epoch's digests are discarded, because they are never requested again.
    pub(crate) fn clear(&self, permit: &Permit, epoch: PartitionEpoch, limit: usize) -> Result<usize, CellsError> {
        permit.assert_for(Removal::Epoch(epoch));
        // The lock is held until the rows are removed, so that no scan caches them again.
        let mut writer = self.lock(epoch.partition);
        writer.discard_cached_state(epoch);
        let mut removed = 0;
        for keys in self.remaining_keys(epoch, limit) {
            let keys = keys?;
            removed += keys.len();
            self.remove_keys(keys)?;
        }
        Ok(removed)
    }

    /// The first `limit` keys that an epoch has in each table, in the order in which the tables are cleared.
    pub fn remaining_keys(
        &self,
        epoch: PartitionEpoch,
        limit: usize,
    ) -> impl Iterator<Item = Result<Vec<Bytes>, CellsError>> {
        let tables = ITEM_TABLES.into_iter().chain([TALLIES, DISAGREEMENTS, HEADS, INLINE_BODIES, WATERMARKS]);
        tables.map(move |table| {
            let start = physical(table, epoch, &[]);
            Ok(self.rows.keys(&start, &end_of(&start), limit)?.value)
        })
    }

    fn remove_keys(&self, keys: Vec<Bytes>) -> Result<(), CellsError> {
        if !keys.is_empty() {
            let batch = keys.into_iter().map(|key| (key, Change::Remove)).collect();
            self.rows.apply_within(batch, SpaceClass::Upkeep)?;
        }
        Ok(())
    }
}
