//! Replaces corrupt references.

use trellis_spec::layout::Partition;
use trellis_spec::row::BlockReference;
use trellis_storage::{Position, SpaceClass};

use super::BlockStore;
use crate::common::keyspace::CellsError;
use crate::common::reader::read;

impl BlockStore {
    /// Stores `reference` if the row with its block and version is still corrupt.
    pub(crate) async fn restore_reference(
        &self,
        partition: Partition,
        reference: &BlockReference,
    ) -> Result<(), CellsError> {
        let _lock = self.inner.lock(reference.block).await;
        let references = &self.inner.references;
        let restore = || {
            if references.is_corrupt(partition, reference) {
                references.refer(partition, reference, SpaceClass::Upkeep)
            } else {
                Ok(Position::default())
            }
        };
        let position = read(&*self.inner.rows, restore).await?;
        self.inner.durable(position).await
    }
}
