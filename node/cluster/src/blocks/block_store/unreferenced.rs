//! Finds and removes the files that have no *record*: their block is not referenced, marked, retained or stranded.

use trellis_env::boxed;
use trellis_spec::row::BlockName;

use super::{BlockStore, BlockStoreError, Inner};
use crate::common::keyspace::CellsError;
use crate::common::reader::read;
use crate::permit::{Permit, Removal};

const PAGE_FILES: usize = 512;

impl BlockStore {
    /// Whether the block with this copy or fragment has a record on this node.
    pub(crate) async fn has_record_of(&self, file: BlockName) -> Result<bool, CellsError> {
        self.inner.has_record_of(file).await
    }

    /// The files without a record in the page that follows `after`, and the last file of that page. An empty page is the
    /// last. Fails if a directory is unreadable.
    #[boxed]
    pub(crate) async fn unreferenced_files(
        &self,
        after: Option<BlockName>,
    ) -> Result<(Vec<BlockName>, Option<BlockName>), BlockStoreError> {
        let page = self.inner.blocks.list(after, PAGE_FILES).await?;
        if let Some(error) = page.unread {
            return Err(error.into());
        }
        let mut unreferenced = Vec::new();
        for file in &page.found {
            // The collector may have deleted the file and its mark since the listing.
            if !self.has_record_of(*file).await? && self.inner.blocks.has(*file).await? {
                unreferenced.push(*file);
            }
        }
        Ok((unreferenced, page.found.last().copied()))
    }

    /// Removes a file that a usage scan has proven unused, unless it has a record by now. Returns whether it did.
    pub(crate) async fn remove_unreferenced(&self, permit: &Permit, file: BlockName) -> Result<bool, BlockStoreError> {
        let partition = self.inner.assignment(file).partition;
        permit.assert_for(Removal::UnreferencedFile(partition));
        let inner = self.inner.clone();
        self.run_to_completion("remove an unreferenced file", async move {
            // The lock keeps new references out until the file is gone. An upload then finds no data, and sends it.
            let _lock = inner.lock(file).await;
            // A forced layout may have arrived since the permit was issued.
            if inner.has_record_of(file).await? || inner.retains(partition) {
                return Ok(false);
            }
            inner.blocks.remove(file).await?;
            Ok(true)
        })
        .await
    }
}

impl Inner {
    pub(super) async fn has_record_of(&self, file: BlockName) -> Result<bool, CellsError> {
        let partition = self.assignment(file).partition;
        read(&*self.rows, || self.references.has_record_of(partition, file)).await
    }
}
