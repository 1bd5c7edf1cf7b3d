//! Serves the requests of a [usage scan](trellis_spec::block::usage): lists the blocks that this replica's rows use.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use trellis_env::boxed;
use trellis_spec::block::usage::BlockUse;
use trellis_spec::layout::Partition;
use trellis_spec::row::RowKey;
use trellis_spec::shard::relocate;

use super::Replica;
use super::fencing::{ReplicaError, RequestContext};
use super::rows::lost::stands_for_lost_metadata;
use crate::common::keyspace::{CellsError, PartitionEpoch};
use crate::wire::encode;

/// The number of rows that one request examines, unless the disk is slow.
const PAGE_ROWS: usize = 1000;
/// A key after all tables of rows.
const END: &[u8] = &[u8::MAX];

/// The number of the node's start, and its relocations since then.
pub(crate) type RelocationCount = (u64, u64);

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct UsagePage {
    pub(crate) uses: Vec<BlockUse>,
    /// Whether the metadata of a row is corrupt or lost.
    pub(crate) has_unreadable_row: bool,
    /// The first row that was not examined; `None` at the end of the partition.
    pub(crate) next: Option<RowKey>,
}

impl Replica {
    pub(super) fn relocation_count(&self) -> RelocationCount {
        (self.cells.rows.starts(), self.cells.relocations.load(Ordering::SeqCst))
    }

    #[boxed]
    pub(super) async fn usage_page<'a>(
        &'a self,
        context: RequestContext,
        from: &'a [u8],
        wanted: &'a BTreeSet<Partition>,
    ) -> Result<Bytes, ReplicaError> {
        let epoch = PartitionEpoch::of(&self.admit(context)?);
        let timeout = Duration::from_millis(self.limits.block_deadline_ms);
        let _permit = self.disk_permit_within(timeout).await;
        let read_page = |limit| Ok(self.read_uses(epoch, from, limit)?);
        let mut page = self.serve_page(PAGE_ROWS, read_page).await?;
        // Under a newer view, this node may have removed rows of the page.
        self.admit(context)?;
        let snapshot = self.layouts.now();
        let newest = snapshot.newest_layout().ok_or(ReplicaError::Declined)?;
        page.uses.retain_mut(|usage| {
            (usage.blocks).retain(|block| wanted.contains(&newest.block_partition_of(&block.name.0)));
            !usage.blocks.is_empty()
        });
        Ok(encode(&page))
    }

    fn read_uses(&self, epoch: PartitionEpoch, from: &[u8], limit: usize) -> Result<UsagePage, CellsError> {
        let mut page = UsagePage::default();
        let max_bytes = self.limits.scan_max_bytes;
        let range = match self.cells.scan(epoch, from, Some(END), limit, max_bytes) {
            Err(error) if error.is_corrupt() => {
                page.has_unreadable_row = true;
                self.cells.scan_intact(epoch, from, END, limit, max_bytes)?
            }
            scanned => scanned?.value,
        };
        page.next = range.bound;
        for (mut key, cell) in range.cells {
            let Some(accepted) = cell.accepted else { continue };
            page.has_unreadable_row |= stands_for_lost_metadata(&accepted);
            let Some(row) = accepted.content.live().filter(|row| row.body_digest().is_none()) else {
                continue;
            };
            match self.shards().fence_of_row(epoch, &key) {
                Ok(Some(fence)) => relocate(&mut key, fence.bucket),
                Ok(None) => {}
                // Without its bucket, the row cannot be named in a reference.
                Err(error) if error.is_corrupt() => {
                    page.has_unreadable_row = true;
                    continue;
                }
                Err(error) => return Err(error),
            }
            page.uses.extend(BlockUse::of(key, row));
        }
        Ok(page)
    }
}
