//! Overlaps the steps that precede the row of an object or a part with the transfer of its block.

use std::sync::Arc;

use futures_util::future::try_join;
use tokio::sync::oneshot;
use trellis_cluster::Coordinator;
use trellis_s3api::body::Body as Incoming;
use trellis_s3api::error::StoreError;

use super::ingest::{BlockOwner, StoredBody};
use super::share::{StoredRange, ingest_or_share};

/// Stores a body. If it is a single block that takes at most a second to send, also runs `step` with its size, as
/// soon as its last byte has arrived.
///
/// The results of such steps delay other writers or expire, so they must not wait for a slow client or a long transfer.
pub(crate) async fn store_internal<T, F: Future<Output = Result<T, StoreError>>>(
    coordinator: &Arc<Coordinator>,
    owner: &BlockOwner,
    (incoming, source): (Incoming, Option<StoredRange>),
    step: impl FnOnce(u64) -> F,
) -> Result<(StoredBody, Option<T>), StoreError> {
    let Some(size) = incoming.declared_size().filter(|size| is_brief(coordinator, *size)) else {
        let stored = ingest_or_share(coordinator, owner, incoming, source, None).await?;
        return Ok((stored, None));
    };
    let (arrival_signal, arrival) = oneshot::channel();
    let store = ingest_or_share(coordinator, owner, incoming, source, Some(arrival_signal));
    let step = async {
        let _ = arrival.await;
        step(size).await
    };
    let (stored, result) = Box::pin(try_join(store, step)).await?;
    let has_declared_size = stored.digests.size == size;
    Ok((stored, has_declared_size.then_some(result)))
}

fn is_brief(coordinator: &Coordinator, size: u64) -> bool {
    let limits = &coordinator.limits;
    let is_single_block = size > limits.inline_max_bytes as u64 && size <= limits.small_block_bytes() as u64;
    is_single_block && (coordinator.calls.slowest_rate()).is_none_or(|bytes_per_s| size <= bytes_per_s)
}
