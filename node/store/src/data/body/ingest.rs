//! Stores an incoming body: inline if it is small, otherwise as blocks that are replicated while more data arrives.
//!
//! After a block has been received, it waits for a slot in the upload's window and for a permit from the node's block
//! memory. The permit is not acquired earlier, because slow clients could then hold all of that memory. While that
//! memory or the server's [memory budget](budget) is exhausted, each upload holds one block at a time.
//!
//! On a slow link, the next block is read from the client only when the previous one has been *admitted*, that is,
//! allowed to use the link. Few blocks are then queued, so the response follows the client's last byte closely.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::try_join_all;
use tokio::sync::{Mutex, SemaphorePermit, oneshot};
use trellis_cluster::{BlockError, BlockFailure, Coordinator, Route, Target};
use trellis_env::boxed;
use trellis_s3api::body::Body as Incoming;
use trellis_s3api::budget;
use trellis_s3api::checksum::Digests;
use trellis_s3api::error::StoreError;
use trellis_spec::block::Stored;
use trellis_spec::register::Content;
use trellis_spec::row::{
    Address, Blob, Block, BlockName, BlockReference, Body, Inline, Manifest, NeededBy, Page, PageRef, Row, VersionId,
};
use trellis_storage::Urgency;

use crate::common::support::CoordinatorExt;
use crate::write_failed;

/// The maximum number of blocks that a row lists directly. Longer lists are stored in manifest pages.
pub(crate) const BLOCKS_IN_ROW_MAX: usize = 64;
/// The number of blocks that one manifest page lists.
const BLOCKS_IN_PAGE: usize = 1000;
/// The number of blocks that are hashed in parallel. An upload that may have fewer blocks in flight could never fill a
/// batch, so it must not wait for one.
const HASH_BATCH_BLOCKS: usize = 4;
/// While memory is spare, an upload in large blocks has this multiple of its window. On a hard disk, the blocks in flight
/// share their flushes.
const SPARE_WINDOW_FACTOR: usize = 3;
/// The longest time for which a slow link pauses the reading of a body. Clients time out if they cannot send for a
/// minute, and their socket accepts more data only after several blocks have been read.
const READ_PAUSE_MAX: Duration = Duration::from_secs(15);

/// The object version that the blocks of an upload belong to. Each block is stored with a reference to it, which keeps
/// the block from being collected.
#[derive(Clone)]
pub(crate) struct BlockOwner {
    /// The row that will refer to the blocks.
    pub row: Address,
    /// The version in that row.
    pub version: VersionId,
    /// The deadline for writing the row: it is never proposed under a [stamp](trellis_spec::stamp) with a later time.
    pub(crate) until_us: u64,
}

impl BlockOwner {
    /// This owner's reference to a block.
    pub(super) fn reference(&self, block: BlockName) -> BlockReference {
        BlockReference { block, owner: self.row.clone(), version: self.version, until: self.until_us }
    }
}

/// A stored body with its digests.
pub(crate) struct StoredBody {
    pub body: Body,
    pub(crate) digests: Digests,
}

/// Stores a body for a row that is yet to be written. `arrival_signal` is dropped once the last byte has arrived.
#[boxed]
pub(crate) async fn ingest(
    coordinator: &Arc<Coordinator>,
    owner: &BlockOwner,
    mut incoming: Incoming,
    arrival_signal: Option<oneshot::Sender<()>>,
) -> Result<StoredBody, StoreError> {
    let limits = &coordinator.limits;
    let large_blocks = reserve_large_blocks(coordinator, &incoming);
    let (block_bytes, window) = match large_blocks {
        Some(_) => (limits.block_bytes, limits.upload_window_blocks.div_ceil(2)),
        None => (limits.small_block_bytes(), limits.upload_window_blocks * coordinator.chain_targets()),
    };
    let mut block = incoming.block(block_bytes).await?;
    let inline_max_bytes = incoming.stored_size(limits.inline_max_bytes as u64);
    if block.len() < block_bytes && block.len() as u64 <= inline_max_bytes {
        let digests = incoming.end().await?;
        let body = Body::Inline(Inline { digest: BlockName::of(&block), bytes: Some(Blob::from(&block[..])) });
        return Ok(StoredBody { body, digests });
    }
    // On a chained route, replicas behind slow links fetch each block from another replica. That takes an additional
    // round trip, which only a body above the size of a small block makes up for.
    let route = if incoming.is_exhausted() && block.len() <= limits.small_block_bytes() {
        Route::Direct
    } else {
        Route::Chained
    };
    let mut upload = BlockUpload::new(coordinator.clone(), owner.clone(), route, window);
    while !block.is_empty() {
        let is_widened = large_blocks.is_some() && coordinator.has_spare_block_memory(block.len());
        upload.window = if is_widened { window * SPARE_WINDOW_FACTOR } else { window };
        let is_batched = window >= HASH_BATCH_BLOCKS && !coordinator.uplink.is_slow();
        // An SDK sends several parts at once. Each has only two blocks, so only the other parts can fill its batch.
        let has_companions = large_blocks.is_some() && coordinator.large_block_bytes() > 2 * limits.block_bytes;
        let urgency =
            if is_batched && (has_companions || !incoming.is_exhausted()) { Urgency::WithOthers } else { Urgency::Now };
        upload.push(block, urgency).await?;
        block = incoming.block(block_bytes).await?;
    }
    drop((large_blocks, arrival_signal));
    // The digests of the body are computed concurrently.
    let blocks = upload.finish().await?;
    let digests = incoming.end().await?;
    let body = list_blocks(coordinator, owner, blocks).await?;
    Ok(StoredBody { body, digests })
}

/// The memory to receive a body in large blocks, beyond the small block that the server has charged for. Returns `None`
/// if the upload must use small blocks.
fn reserve_large_blocks<'a>(
    coordinator: &'a Coordinator,
    incoming: &Incoming,
) -> Option<(SemaphorePermit<'a>, budget::BufferMemory)> {
    let limits = &coordinator.limits;
    let size = incoming.declared_size().map_or(u64::MAX, |size| incoming.stored_size(size));
    let block_bytes = usize::try_from(size).unwrap_or(usize::MAX).min(limits.block_bytes);
    let extra_bytes = block_bytes.saturating_sub(limits.small_block_bytes());
    if extra_bytes == 0 {
        return None;
    }
    let permit = coordinator.try_use_large_blocks(extra_bytes)?;
    Some((permit, budget::try_reserve_buffer(extra_bytes)?))
}

/// Lists the blocks in the row itself or, if there are too many, in the pages of a manifest.
#[boxed]
pub(super) async fn list_blocks(
    coordinator: &Coordinator,
    owner: &BlockOwner,
    blocks: Vec<Block>,
) -> Result<Body, StoreError> {
    if blocks.len() <= BLOCKS_IN_ROW_MAX {
        return Ok(Body::Blocks(blocks));
    }
    let total_bytes = |page: &[Block]| page.iter().map(|block| u64::from(block.length)).sum();
    let page_bytes = blocks.chunks(BLOCKS_IN_PAGE).map(total_bytes).collect();
    let pages: Vec<Manifest> = blocks.chunks(BLOCKS_IN_PAGE).map(|page| Manifest::Blocks(page.to_vec())).collect();
    let manifest = owner.version;
    let needed_by = NeededBy::Version { row: owner.row.clone(), version: owner.version, until: owner.until_us };
    write_pages(coordinator, manifest, &needed_by, &pages).await?;
    Ok(Body::Paged(PageRef { manifest, page_bytes }))
}

/// Writes the pages of a manifest, which are immutable and are read only through the row that refers to them. The
/// writes need no deadline: if a page arrives after its version was abandoned, the garbage collector removes it.
pub(crate) async fn write_pages(
    coordinator: &Coordinator,
    manifest: VersionId,
    needed_by: &NeededBy,
    pages: &[Manifest],
) -> Result<(), StoreError> {
    let writes = (0_u32..).zip(pages).map(|(number, entries)| async move {
        let target = Target::of(Address::manifest(manifest, number));
        let needed_by = needed_by.clone();
        let entries = entries.clone();
        let content = Content::Value(Row::Page(Page { needed_by, listed: entries }));
        coordinator.write_row(&target, coordinator.fresh_op(), content, u64::MAX).await
    });
    try_join_all(writes).await.map(drop).map_err(write_failed)
}

type PendingBlock = oneshot::Receiver<Result<Stored, BlockFailure>>;

/// The stored and in-flight blocks of one upload.
struct BlockUpload {
    sender: Arc<BlockSender>,
    /// The maximum number of pending blocks.
    window: usize,
    stored: Vec<Block>,
    pending: VecDeque<PendingBlock>,
}

impl BlockUpload {
    fn new(coordinator: Arc<Coordinator>, owner: BlockOwner, route: Route, window: usize) -> Self {
        let sender = BlockSender { coordinator, owner, route, admission_lock: Mutex::new(()) };
        BlockUpload { sender: Arc::new(sender), window, stored: Vec::new(), pending: VecDeque::new() }
    }

    /// Starts storing a block. Waits while the window is full, and while there is no memory for the next block.
    #[boxed]
    async fn push(&mut self, data: Bytes, urgency: Urgency) -> Result<(), StoreError> {
        let coordinator = self.sender.coordinator.clone();
        while self.pending.len() >= self.window.max(1) {
            self.wait_for_oldest().await?;
        }
        let permit = coordinator.reserve_block_memory(data.len()).await.map_err(block_failed)?;
        // Without memory for a second block, the upload cannot continue until this one is stored.
        let buffer_memory = budget::try_reserve_buffer(data.len());
        let is_only_block = buffer_memory.is_none();
        let urgency = if is_only_block { Urgency::Now } else { urgency };
        let sender = self.sender.clone();
        let (mut result_sender, pending_block) = oneshot::channel();
        let (admission_signal, admission) = oneshot::channel();
        // A separate task hashes and sends this block while the next one is being received.
        let store = async move {
            let result = tokio::select! {
                biased;
                // The upload has failed, or its client has disconnected.
                () = result_sender.closed() => return,
                result = sender.store(data, urgency, admission_signal) => result,
            };
            drop((permit, buffer_memory));
            let _ = result_sender.send(result);
        };
        coordinator.env.spawner.spawn("store a block", Box::pin(store));
        self.pending.push_back(pending_block);
        if coordinator.uplink.is_slow() {
            let _ = coordinator.env.timeout(READ_PAUSE_MAX, admission).await;
        }
        while !self.pending.is_empty() && (is_only_block || coordinator.is_block_memory_full()) {
            self.wait_for_oldest().await?;
        }
        Ok(())
    }

    async fn wait_for_oldest(&mut self) -> Result<(), StoreError> {
        if let Some(pending) = self.pending.pop_front() {
            let result = pending.await.map_err(|_| StoreError::Unavailable("the node is shutting down".to_owned()))?;
            self.stored.push(result.map_err(block_failed)?.block());
        }
        Ok(())
    }

    async fn finish(mut self) -> Result<Vec<Block>, StoreError> {
        while !self.pending.is_empty() {
            self.wait_for_oldest().await?;
        }
        Ok(self.stored)
    }
}

/// Stores the blocks of one upload.
struct BlockSender {
    coordinator: Arc<Coordinator>,
    owner: BlockOwner,
    route: Route,
    /// Only one block of an upload waits for admission at a time, so that the uploads take turns.
    admission_lock: Mutex<()>,
}

impl BlockSender {
    /// Stores a block. `admission_signal` is dropped once the block no longer waits for a slow link.
    async fn store(
        &self,
        data: Bytes,
        urgency: Urgency,
        admission_signal: oneshot::Sender<()>,
    ) -> Result<Stored, BlockFailure> {
        let coordinator = &self.coordinator;
        let length = u32::try_from(data.len()).expect("blocks are at most a few MiB");
        let block = coordinator.hash_block(data, urgency).await?;
        let reference = self.owner.reference(block.name());
        if coordinator.uplink.deduplicates() && self.route == Route::Chained {
            match coordinator.refer_block(reference.clone(), length).await {
                Err(BlockError::NeedData) => {}
                result => return Ok(result?),
            }
        }
        let guard = self.admission_lock.lock().await;
        let admission = coordinator.admit_block(&block).await;
        drop((guard, admission_signal));
        coordinator.store_admitted(reference, block, self.route, admission).await
    }
}

/// Converts a failure to store or fetch a block into the error for the client.
pub(crate) fn block_failed(failure: impl Into<BlockFailure>) -> StoreError {
    let failure: BlockFailure = failure.into();
    if failure.is_overload() {
        return StoreError::SlowDown;
    }
    let BlockFailure { error, cause } = failure;
    if let (BlockError::NoQuorum, Some(cause)) = (error, cause) {
        return StoreError::Unavailable(format!("too few replicas of a block are usable: {cause}"));
    }
    match error {
        BlockError::Full => StoreError::StorageFull,
        BlockError::Busy => StoreError::SlowDown,
        BlockError::NoQuorum | BlockError::NeedData => StoreError::Unavailable(error.to_string()),
        BlockError::Missing => StoreError::Internal(error.to_string()),
    }
}
