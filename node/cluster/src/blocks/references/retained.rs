//! The records of the blocks that this node [retains](trellis_spec::block::retains_blocks) after a forced layout.
//!
//! Such a block has a record instead of a deletion mark. Both have the key `partition, block`.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use trellis_env::tags::table::{BLOCK_MARKS, BLOCK_REFERENCES, RETAINED_BLOCKS};
use trellis_spec::block::{BlockRecords, Mark};
use trellis_spec::layout::Partition;
use trellis_spec::row::{BlockName, BlockReference};
use trellis_storage::{Batch, Change, Position, SpaceClass};

use super::{References, mark_key};
use crate::common::keyspace::{CellsError, PREFIX_BYTES, PartitionEpoch, end_of, physical};
use crate::wire::{decode, encode};

/// The record of a retained block without references.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct RetainedBlock {
    /// The mark that the block gets when the retention ends.
    pub(crate) mark: Mark,
    /// The size of its files; zero if it has none, or if they could not be measured.
    pub(crate) bytes: u64,
}

impl References {
    /// The kinds of records in a partition, including corrupt ones.
    pub(crate) fn records(&self, partition: Partition) -> Result<BlockRecords, CellsError> {
        // A block moves between the tables under this lock, so it cannot escape all three lookups.
        let _trees = self.trees.lock(partition);
        let has_any = |table| {
            let from = physical(table, PartitionEpoch::of_blocks(partition), &[]);
            let keys = self.rows.keys(&from, &end_of(&from), 1);
            keys.map(|keys| !keys.value.is_empty())
        };
        Ok(BlockRecords {
            has_references: has_any(BLOCK_REFERENCES)?,
            has_marks: has_any(BLOCK_MARKS)?,
            has_retained: has_any(RETAINED_BLOCKS)?,
        })
    }

    /// Whether any partition may have a retained block.
    pub(crate) fn may_have_retained(&self) -> bool {
        self.may_have_retained.load(Ordering::SeqCst)
    }

    /// Whether the retained blocks of a partition have changed since the last call.
    pub(crate) fn take_retention_change(&self, partition: Partition) -> bool {
        self.retention_changes.lock().remove(&partition)
    }

    /// Replaces the last reference of a block with its record.
    pub(crate) fn remove_and_retain(
        &self,
        partition: Partition,
        reference: &BlockReference,
        record: RetainedBlock,
    ) -> Result<Position, CellsError> {
        let change = self.record_change(partition, reference.block, record);
        let position = self.replace(partition, reference, Some(change))?;
        self.retention_changes.lock().insert(partition);
        Ok(position)
    }

    /// Stores the record of a block without references, and removes its mark.
    pub(crate) fn retain(
        &self,
        partition: Partition,
        block: BlockName,
        record: RetainedBlock,
    ) -> Result<(), CellsError> {
        let unmark = (mark_key(partition, block), Change::Remove);
        let change = self.record_change(partition, block, record);
        self.apply_retention(partition, vec![unmark, change])
    }

    /// Removes the record of a block, and gives it `mark` instead.
    pub(crate) fn end_retention(
        &self,
        partition: Partition,
        block: BlockName,
        mark: Option<Mark>,
    ) -> Result<(), CellsError> {
        let mut batch = vec![(retained_key(partition, block), Change::Remove)];
        batch.extend(mark.map(|mark| (mark_key(partition, block), Change::Put(encode(&mark)))));
        self.apply_retention(partition, batch)
    }

    /// The record of a block, if it is retained.
    pub(crate) fn retained(&self, partition: Partition, block: BlockName) -> Result<Option<RetainedBlock>, CellsError> {
        let stored = self.rows.get(&retained_key(partition, block))?;
        Ok(stored.value.as_deref().map(decode).transpose()?)
    }

    /// At most `limit` retained blocks of a partition that follow `after`.
    pub(crate) fn retained_after(
        &self,
        partition: Partition,
        after: Option<BlockName>,
        limit: usize,
    ) -> Result<Vec<(BlockName, RetainedBlock)>, CellsError> {
        self.blocks_after(RETAINED_BLOCKS, partition, after, limit)
    }

    /// At most `limit` marked blocks of a partition that follow `after`.
    pub(crate) fn marked_after(
        &self,
        partition: Partition,
        after: Option<BlockName>,
        limit: usize,
    ) -> Result<Vec<(BlockName, Mark)>, CellsError> {
        self.blocks_after(BLOCK_MARKS, partition, after, limit)
    }

    fn blocks_after<T: serde::de::DeserializeOwned>(
        &self,
        table: u8,
        partition: Partition,
        after: Option<BlockName>,
        limit: usize,
    ) -> Result<Vec<(BlockName, T)>, CellsError> {
        let epoch = PartitionEpoch::of_blocks(partition);
        let from = after.map_or_else(Vec::new, |block| [&block.0[..], &[0]].concat());
        let end = end_of(&physical(table, epoch, &[]));
        let mut blocks = Vec::new();
        for (key, value) in self.rows.scan(&physical(table, epoch, &from), &end, limit)?.value {
            if let Ok(name) = key[PREFIX_BYTES..].try_into() {
                blocks.push((BlockName(name), decode(&value)?));
            }
        }
        Ok(blocks)
    }

    fn record_change(&self, partition: Partition, block: BlockName, record: RetainedBlock) -> (Bytes, Change) {
        self.may_have_retained.store(true, Ordering::SeqCst);
        (retained_key(partition, block), Change::Put(encode(&record)))
    }

    fn apply_retention(&self, partition: Partition, batch: Batch) -> Result<(), CellsError> {
        let _trees = self.trees.lock(partition);
        self.rows.apply_within(batch, SpaceClass::Upkeep)?;
        self.retention_changes.lock().insert(partition);
        Ok(())
    }
}

pub(super) fn retained_key(partition: Partition, block: BlockName) -> Bytes {
    physical(RETAINED_BLOCKS, PartitionEpoch::of_blocks(partition), &block.0)
}
