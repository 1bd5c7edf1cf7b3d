//! Taking in a body: inline when it is small, else cut into blocks that are stored while more arrives.
//!
//! A block that was read waits for its share of the node's block memory, and for the upload's window. It does not take the share
//! earlier, or slow clients could hold all of it. While that memory is used up, an upload holds one block at a time.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::try_join_all;
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use trellis_cluster::{BlockError, BlockFailure, Coordinator, Target};
use trellis_env::boxed;
use trellis_s3api::body::Body as Incoming;
use trellis_s3api::checksum::Digests;
use trellis_s3api::error::StoreError;
use trellis_spec::block::Stored;
use trellis_spec::register::Content;
use trellis_spec::row::{
    Address, Blob, Block, BlockName, BlockReference, Body, Inline, Manifest, NeededBy, Page, PageRef, Row, VersionId,
};
use trellis_storage::{Block as NamedBlock, Urgency};

use crate::common::support::CoordinatorExt;
use crate::write_failed;

/// Blocks that a row names by itself; more go to pages.
pub(crate) const BLOCKS_IN_ROW_MAX: usize = 64;
/// Blocks that one page of a manifest names.
const BLOCKS_IN_PAGE: usize = 1000;
/// So many blocks are named side by side. With a smaller window an upload would wait for blocks that it cannot send.
const NAMED_TOGETHER: usize = 4;

/// For whom blocks are stored.
#[derive(Clone)]
pub(crate) struct Owner {
    /// The row that will name them.
    pub row: Address,
    /// For which version.
    pub version: VersionId,
    /// No later stamp will carry that row.
    pub(crate) until_us: u64,
}

/// A body that is stored.
pub(crate) struct Ingested {
    pub body: Body,
    pub(crate) digests: Digests,
}

/// Stores a body for a row that is yet to be written.
#[boxed]
pub(crate) async fn ingest(
    coordinator: &Arc<Coordinator>,
    owner: &Owner,
    mut incoming: Incoming,
) -> Result<Ingested, StoreError> {
    let limits = &coordinator.limits;
    let mut block = incoming.block(limits.block_bytes).await?;
    let inline_max_bytes = incoming.stored_size(limits.inline_max_bytes as u64);
    if block.len() < limits.block_bytes && block.len() as u64 <= inline_max_bytes {
        let digests = incoming.end().await?;
        let body = Body::Inline(Inline {
            digest: BlockName::of(&block),
            bytes: Some(Blob::from(&block[..])),
        });
        return Ok(Ingested { body, digests });
    }
    let mut upload = BlockUpload::new(coordinator.clone(), owner.clone());
    while !block.is_empty() {
        let urgency = if incoming.is_taken() || limits.upload_window_blocks < NAMED_TOGETHER {
            Urgency::Now
        } else {
            Urgency::WithOthers
        };
        upload.push(block, urgency).await?;
        block = incoming.block(limits.block_bytes).await?;
    }
    // The rest of the body is hashed meanwhile.
    let blocks = upload.finish().await?;
    let digests = incoming.end().await?;
    let body = list_blocks(coordinator, owner, blocks).await?;
    Ok(Ingested { body, digests })
}

/// Names blocks in the row itself, or in the pages of a manifest if there are many.
async fn list_blocks(coordinator: &Coordinator, owner: &Owner, blocks: Vec<Block>) -> Result<Body, StoreError> {
    if blocks.len() <= BLOCKS_IN_ROW_MAX {
        return Ok(Body::Blocks(blocks));
    }
    let bytes = |page: &[Block]| page.iter().map(|block| u64::from(block.length)).sum();
    let page_bytes = blocks.chunks(BLOCKS_IN_PAGE).map(bytes).collect();
    let pages: Vec<Manifest> = blocks
        .chunks(BLOCKS_IN_PAGE)
        .map(|page| Manifest::Blocks(page.to_vec()))
        .collect();
    let manifest = owner.version;
    let needed_by = NeededBy::Version {
        row: owner.row.clone(),
        version: owner.version,
        until: owner.until_us,
    };
    write_pages(coordinator, manifest, &needed_by, &pages).await?;
    Ok(Body::Paged(PageRef { manifest, page_bytes }))
}

/// Writes the pages of a manifest, which are immutable and are read only through the row that refers to them. They need no
/// deadline, because a page that arrives late is collected like any other page of a dead version.
pub(crate) async fn write_pages(
    coordinator: &Coordinator,
    manifest: VersionId,
    needed_by: &NeededBy,
    pages: &[Manifest],
) -> Result<(), StoreError> {
    let writes = (0_u32..).zip(pages).map(|(number, listed)| async move {
        let target = Target::of(Address::manifest(manifest, number));
        let (needed_by, listed) = (needed_by.clone(), listed.clone());
        let content = Content::Value(Row::Page(Page { needed_by, listed }));
        coordinator
            .write(&target, coordinator.fresh_op(), content, u64::MAX)
            .await
    });
    try_join_all(writes).await.map(drop).map_err(write_failed)
}

type Pending = oneshot::Receiver<Result<Stored, BlockFailure>>;

/// Blocks of one upload on their way to their replicas.
struct BlockUpload {
    coordinator: Arc<Coordinator>,
    owner: Owner,
    stored: Vec<Block>,
    pending: VecDeque<Pending>,
}

impl BlockUpload {
    fn new(coordinator: Arc<Coordinator>, owner: Owner) -> Self {
        BlockUpload {
            coordinator,
            owner,
            stored: Vec::new(),
            pending: VecDeque::new(),
        }
    }

    /// Sends one more block; waits while the window is full, and while the next block would find no room.
    #[boxed]
    async fn push(&mut self, data: Bytes, urgency: Urgency) -> Result<(), StoreError> {
        while self.pending.len() >= self.coordinator.limits.upload_window_blocks.max(1) {
            self.wait_for_one().await?;
        }
        let room = self.coordinator.block_room(data.len()).await.map_err(block_failed)?;
        let (coordinator, owner) = (self.coordinator.clone(), self.owner.clone());
        let (done, pending) = oneshot::channel();
        // A task of its own, so that naming and sending one block goes on while the next one is read and hashed.
        let store = async move {
            let stored = match coordinator.name_block(data, urgency).await {
                Ok(block) => store(&coordinator, owner, block, room).await,
                Err(error) => Err(error.into()),
            };
            let _ = done.send(stored);
        };
        self.coordinator.env.spawner.spawn("store a block", Box::pin(store));
        self.pending.push_back(pending);
        while !self.pending.is_empty() && self.coordinator.is_block_memory_full() {
            self.wait_for_one().await?;
        }
        Ok(())
    }

    async fn wait_for_one(&mut self) -> Result<(), StoreError> {
        if let Some(pending) = self.pending.pop_front() {
            let stored = pending
                .await
                .map_err(|_| StoreError::Unavailable("the node is shutting down".to_owned()))?;
            self.stored.push(stored.map_err(block_failed)?.block());
        }
        Ok(())
    }

    async fn finish(mut self) -> Result<Vec<Block>, StoreError> {
        while !self.pending.is_empty() {
            self.wait_for_one().await?;
        }
        Ok(self.stored)
    }
}

async fn store(
    coordinator: &Coordinator,
    owner: Owner,
    block: NamedBlock,
    room: OwnedSemaphorePermit,
) -> Result<Stored, BlockFailure> {
    let Owner { row, version, until_us } = owner;
    let reference = BlockReference {
        block: block.name(),
        owner: row,
        version,
        until: until_us,
    };
    coordinator.store_block(reference, block, room).await
}

/// What a block that could not be stored or fetched is to a client.
pub(crate) fn block_failed(failure: impl Into<BlockFailure>) -> StoreError {
    let BlockFailure { error, cause } = failure.into();
    if let (BlockError::Unreached, Some(cause)) = (error, cause) {
        return StoreError::Unavailable(format!("too few replicas of a block are usable: {cause}"));
    }
    match error {
        BlockError::Full => StoreError::StorageFull,
        BlockError::Busy => StoreError::SlowDown,
        BlockError::Unreached | BlockError::NeedData => StoreError::Unavailable(error.to_string()),
        BlockError::Missing => StoreError::Internal(error.to_string()),
    }
}
