//! The *stranded* blocks of partitions that this node has left: those that it may delete, but cannot, because a disk is
//! offline or read-only. A failing disk is a common reason for replacing a node, and must not keep its handover open.
//!
//! The mark of such a block is set aside in another table until all disks accept removals again.

use bytes::Bytes;
use trellis_env::tags::table::STRANDED_BLOCKS;
use trellis_spec::block::{Mark, MarkedBlock};
use trellis_spec::layout::Partition;
use trellis_spec::row::BlockName;
use trellis_storage::{Change, SpaceClass};

use super::{Bookmark, References, ScanPage, mark_key};
use crate::common::keyspace::{CellsError, PartitionEpoch, physical};
use crate::wire::encode;

impl References {
    /// Sets the mark of a block aside.
    pub(crate) fn strand(&self, MarkedBlock { partition, block, mark }: MarkedBlock) -> Result<(), CellsError> {
        let batch = vec![
            (mark_key(partition, block), Change::Remove),
            (stranded_key(partition, block), Change::Put(encode(&mark))),
        ];
        self.rows.apply_within(batch, SpaceClass::Upkeep)?;
        Ok(())
    }

    /// Removes the record of a stranded block, and gives it `mark` instead.
    pub(crate) fn unstrand(
        &self,
        partition: Partition,
        block: BlockName,
        mark: Option<Mark>,
    ) -> Result<(), CellsError> {
        let mut batch = vec![(stranded_key(partition, block), Change::Remove)];
        batch.extend(mark.map(|mark| (mark_key(partition, block), Change::Put(encode(&mark)))));
        self.rows.apply_within(batch, SpaceClass::Upkeep)?;
        Ok(())
    }

    /// A page of at most `limit` stranded blocks, across all partitions.
    pub(crate) fn walk_stranded(
        &self,
        from: Option<Bookmark>,
        limit: usize,
    ) -> Result<ScanPage<MarkedBlock>, CellsError> {
        self.page_of_marks(STRANDED_BLOCKS, from, limit)
    }
}

fn stranded_key(partition: Partition, block: BlockName) -> Bytes {
    physical(STRANDED_BLOCKS, PartitionEpoch::of_blocks(partition), &block.0)
}
