//! Gives a copy the blocks of its source, so that data which the replicas already have is not sent again.
//!
//! The copy adds its own reference to each block, which keeps the block after the source is deleted. The *manifest* of
//! a large object lists its blocks or parts, and is stored in separate rows, its *pages*.

use std::ops::Range;
use std::sync::Arc;

use futures_util::future::try_join;
use futures_util::stream::{StreamExt, TryStreamExt};
use tokio::sync::oneshot;
use trellis_cluster::{BlockError, Coordinator};
use trellis_env::boxed;
use trellis_s3api::body::Body as Incoming;
use trellis_s3api::checksum::Digests;
use trellis_s3api::error::StoreError;
use trellis_spec::row::{Block, Body};
use trellis_storage::Urgency;

use super::download::{SegmentData, stored_segments};
use super::ingest::{BLOCKS_IN_ROW_MAX, BlockOwner, StoredBody, block_failed, ingest, list_blocks};
use super::timeout::UploadTimeout;
use crate::write_failed;

/// A range of a stored body.
pub(crate) struct StoredRange {
    pub(crate) body: Body,
    pub(crate) range: Range<u64>,
}

/// Stores a body within its timeout. If `source` is given, it must hold exactly the bytes that `incoming` yields. Its
/// blocks are then shared, and `incoming` is read only for its digests. [`ingest`] describes `arrival_signal`.
#[boxed]
pub(crate) async fn ingest_or_share<'a>(
    coordinator: &'a Arc<Coordinator>,
    owner: &'a BlockOwner,
    incoming: Incoming,
    source: Option<StoredRange>,
    arrival_signal: Option<oneshot::Sender<()>>,
) -> Result<StoredBody, StoreError> {
    coordinator.check_space_for(&owner.row).await.map_err(write_failed)?;
    let limits = &coordinator.limits;
    let may_be_inline = |range: &Range<u64>| range.end - range.start <= limits.inline_max_bytes as u64;
    let timeout = UploadTimeout::new(coordinator, owner, incoming.declared_size());
    match source.filter(|source| !may_be_inline(&source.range)) {
        Some(source) => {
            let digests = digest(incoming, limits.small_block_bytes());
            let transfer = Box::pin(try_join(share(coordinator, owner, source), digests));
            let (body, digests) = timeout.limit(transfer).await?;
            Ok(StoredBody { body, digests })
        }
        None => {
            let transfer = ingest(coordinator, owner, incoming, arrival_signal);
            timeout.limit(transfer).await
        }
    }
}

async fn digest(mut incoming: Incoming, block_bytes: usize) -> Result<Digests, StoreError> {
    while !incoming.block(block_bytes).await?.is_empty() {}
    Ok(incoming.end().await?)
}

/// Returns a body of `owner` with the stored bytes of `source`. Pages and parts belong to a single version, so the
/// blocks are listed anew.
#[boxed]
pub(crate) async fn share<'a>(
    coordinator: &'a Arc<Coordinator>,
    owner: &'a BlockOwner,
    source: StoredRange,
) -> Result<Body, StoreError> {
    let blocks = stored_segments(coordinator.clone(), source.body, source.range)
        .map(|segment| share_segment(coordinator, owner, segment))
        .buffered(BLOCKS_IN_ROW_MAX)
        .boxed();
    list_blocks(coordinator, owner, blocks.try_collect().await?).await
}

/// Adds a reference to a whole block. Any other segment, and a block that too few replicas have, is stored as a new
/// block.
async fn share_segment(
    coordinator: &Coordinator,
    owner: &BlockOwner,
    segment: Result<SegmentData, StoreError>,
) -> Result<Block, StoreError> {
    let segment = segment?;
    if let SegmentData::BlockRange(block, within) = &segment
        && *within == (0..block.length)
    {
        match coordinator.refer_block(owner.reference(block.name), block.length).await {
            Ok(stored) => return Ok(stored.block()),
            Err(BlockError::NeedData | BlockError::Missing) => {}
            Err(error @ (BlockError::NoQuorum | BlockError::Full | BlockError::Busy)) => {
                return Err(block_failed(error));
            }
        }
    }
    let bytes = usize::try_from(segment.length()).unwrap_or(usize::MAX);
    let permit = coordinator.reserve_block_memory(bytes).await.map_err(block_failed)?;
    let data = match segment {
        SegmentData::Inline(bytes) => bytes,
        SegmentData::BlockRange(block, within) => {
            coordinator.fetch_verified(block, within).await.map_err(block_failed)?
        }
    };
    let block = coordinator.hash_block(data, Urgency::Now).await.map_err(block_failed)?;
    let stored = coordinator.store_block(owner.reference(block.name()), block, permit).await;
    Ok(stored.map_err(block_failed)?.block())
}
