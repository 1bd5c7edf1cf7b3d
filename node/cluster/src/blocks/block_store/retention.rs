//! Moves blocks into and out of the [retention](trellis_spec::block::retains_blocks) after a forced layout.

use trellis_env::boxed;
use trellis_spec::block::{Mark, ReferenceState};
use trellis_spec::layout::Partition;
use trellis_spec::row::BlockName;
use trellis_storage::fragment::{self, FragmentFile};

use super::{BlockStore, BlockStoreError, Inner};
use crate::blocks::cleared::ClearedVersions;
use crate::blocks::references::RetainedBlock;
use crate::common::keyspace::CellsError;
use crate::common::reader::read;

impl BlockStore {
    pub(crate) fn cleared(&self) -> &ClearedVersions {
        &self.inner.cleared
    }

    /// Whether this node must keep every block file of the partition.
    pub(crate) fn retains(&self, partition: Partition) -> bool {
        self.inner.retains(partition)
    }

    /// The size of all files of a block, whatever this node's share is.
    pub(crate) async fn file_bytes(&self, block: BlockName) -> u64 {
        let _lock = self.inner.lock(block).await;
        self.inner.files(block).await.bytes
    }

    /// Replaces the mark of a block with a record, if its partition is retained.
    #[boxed]
    pub(crate) async fn retain_marked(&self, partition: Partition, block: BlockName) -> Result<(), CellsError> {
        let inner = &*self.inner;
        inner.rows.ready().await?;
        let _lock = inner.lock(block).await;
        let state = read(&*inner.rows, || inner.references.state_of(partition, block)).await?;
        if let ReferenceState::Marked(mark) = state.value
            && inner.retains(partition)
        {
            let record = inner.retained_block(block, mark).await;
            inner.references.retain(partition, block, record)?;
        }
        Ok(())
    }

    /// Records the block of a file in a retained partition, unless it has a reference, a mark or a record.
    #[boxed]
    pub(crate) async fn retain_unreferenced(&self, file: BlockName, mark: Mark) -> Result<(), BlockStoreError> {
        let inner = &*self.inner;
        let partition = inner.assignment(file).partition;
        inner.rows.ready().await.map_err(CellsError::from)?;
        let _lock = inner.lock(file).await;
        if inner.has_record_of(file).await? {
            return Ok(());
        }
        let Some(content) = inner.blocks.get(file).await? else {
            return Ok(());
        };
        // The owners know a fragment only by the name of its block, which is in the file.
        let parsed = FragmentFile::parse(&content);
        let parsed = parsed.filter(|parsed| fragment::name_of(parsed.block, parsed.fragment) == file);
        let block = parsed.map_or(file, |parsed| parsed.block);
        let record = inner.retained_block(block, mark).await;
        Ok(inner.references.retain(partition, block, record)?)
    }

    /// Replaces the record of a block with a mark, unless its partition is still retained.
    #[boxed]
    pub(crate) async fn end_retention(&self, partition: Partition, block: BlockName) -> Result<(), CellsError> {
        let inner = &*self.inner;
        inner.rows.ready().await?;
        let _lock = inner.lock(block).await;
        let record = read(&*inner.rows, || inner.references.retained(partition, block)).await?;
        let Some(record) = record.filter(|_| !inner.retains(partition)) else {
            return Ok(());
        };
        // Version 0.5.0, run after a rollback, can have added a reference or a mark without removing the record.
        let state = read(&*inner.rows, || inner.references.state_of(partition, block)).await?;
        let mark = (state.value == ReferenceState::Unknown).then_some(record.mark);
        inner.references.end_retention(partition, block, mark)
    }
}

impl Inner {
    pub(super) fn retains(&self, partition: Partition) -> bool {
        self.cleared.retains(&self.layouts.now().peer, partition)
    }

    /// The caller must hold the block's lock.
    #[boxed]
    pub(super) async fn retained_block(&self, block: BlockName, mark: Mark) -> RetainedBlock {
        let bytes = self.files(block).await.bytes;
        RetainedBlock { mark, bytes }
    }
}
