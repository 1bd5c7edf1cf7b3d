//! Determines the [shares](trellis_spec::share) that apply to a block, and sends the requests about them.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use trellis_env::{Boxed, boxed};
use trellis_link::Lane;
use trellis_locks::Mutex;
use trellis_spec::layout::Layout;
use trellis_spec::peer::CallReply;
use trellis_spec::quorum::NodeId;
use trellis_spec::register::Fetch;
use trellis_spec::row::{Address, BlockName, BlockReference, BucketId, BucketState, Placement, Row, bucket_of};

use super::Coordinator;
use super::routing::place::{Place, Target};
use crate::blocks::block_store::BlockState;
use crate::framing::PeerRequest;
use crate::replica::ReplyWithBody;
use crate::replica::shares::{ShareCall, ShareRequest};
use crate::wire::{decode, is_coded};

/// How long the setting of a bucket is cached. A stale setting only causes another conversion.
const SETTING_TTL: Duration = Duration::from_secs(2);
const CACHED_UPLOADS_MAX: usize = 4096;

/// How the blocks of a bucket are stored. Of the buckets that share a block, the first in this order takes precedence.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Storage {
    Copies,
    /// The bucket or its setting cannot be determined now.
    Unknown,
    /// The bucket has been deleted, so that a conversion would be wasted.
    Deleted,
    Coded,
}

#[derive(Default)]
pub(super) struct StorageCache {
    /// Each setting with the monotonic time of its expiry. The lock makes concurrent lookups share one read.
    buckets: tokio::sync::Mutex<BTreeMap<BucketId, (Storage, Duration)>>,
    uploads: Mutex<BTreeMap<Placement, BucketId>>,
}

impl Coordinator {
    /// Whether the predicate holds for any active layout.
    pub(crate) fn is_any_active(&self, place: &Place, predicate: impl Fn(&Layout) -> bool) -> bool {
        self.layouts().now().peer.knowledge.since(place.view.lo).any(predicate)
    }

    /// Records the bucket of a part whose row has not been written yet, so that it can share coded blocks.
    pub fn record_bucket_of_part(&self, part: &Address, bucket: BucketId) {
        let mut uploads = self.storage_cache.uploads.lock();
        if uploads.len() >= CACHED_UPLOADS_MAX {
            uploads.clear();
        }
        uploads.insert(part.placement, bucket);
    }

    /// The bucket that a reference belongs to. The error is the reference's [`Storage`].
    pub(crate) async fn bucket_of_reference(&self, reference: &BlockReference) -> Result<BucketId, Storage> {
        let owner = &reference.owner;
        let known = bucket_of(&owner.key).or_else(|| self.storage_cache.uploads.lock().get(&owner.placement).copied());
        if let Some(bucket) = known {
            return Ok(bucket);
        }
        // The replacement for a corrupt reference has no bucket.
        if !matches!(owner.placement, Placement::Upload(_)) {
            return Err(Storage::Copies);
        }
        let found = self.read_row(&Target::of(owner.clone()), Fetch::Metadata).await;
        let row = found.ok().and_then(|found| found.accepted).ok_or(Storage::Unknown)?;
        // A read can leave a tombstone in the row of a part that is still being uploaded.
        let part = row.content.live().and_then(Row::part).ok_or(Storage::Unknown)?;
        let bucket = bucket_of(&part.upload.key).ok_or(Storage::Copies)?;
        self.record_bucket_of_part(owner, bucket);
        Ok(bucket)
    }

    pub(crate) async fn storage_of_bucket(&self, bucket: BucketId) -> Storage {
        let mut cache = self.storage_cache.buckets.lock().await;
        let clock = &self.env.clock;
        let now = clock.monotonic();
        cache.retain(|_, (_, expiry)| now < *expiry);
        if let Some((storage, _)) = cache.get(&bucket) {
            return *storage;
        }
        let found = self.read_row(&Target::of(Address::bucket(bucket)), Fetch::Metadata).await;
        let storage = found.map_or(Storage::Unknown, |found| found.live().map_or(Storage::Deleted, storage_in));
        cache.insert(bucket, (storage, clock.monotonic() + SETTING_TTL));
        storage
    }

    /// The setting of a reference's bucket.
    #[boxed]
    pub(crate) async fn storage_of<'a>(&'a self, reference: &'a BlockReference) -> Storage {
        match self.bucket_of_reference(reference).await {
            Ok(bucket) => self.storage_of_bucket(bucket).await,
            Err(storage) => storage,
        }
    }

    /// Calls one node, resending until it replies. The caller enforces the timeout by dropping the future.
    pub(crate) fn call_share(
        &self,
        node: NodeId,
        place: &Place,
        block: BlockName,
        request: ShareRequest,
        body: Bytes,
    ) -> Boxed<'static, ReplyWithBody> {
        let call = ShareCall { partition: place.partition, view: place.view, newest: place.newest, block, request };
        let failure = (CallReply::Failed, Bytes::new());
        if self.calls.is_excluded() {
            return Box::pin(std::future::ready(failure));
        }
        if node != self.me() {
            let message = (call, body).to_message();
            return self.calls.call_remote(node, Lane::Bulk, place.partition, message);
        }
        let replica = self.replica.clone();
        Box::pin(async move {
            if replica.may_serve_here().await { replica.serve_share_call(call, body).await } else { failure }
        })
    }

    /// The state of a block on one owner; `None` if that node fails or does not reply.
    pub(crate) async fn inspect_block(&self, node: NodeId, place: &Place, block: BlockName) -> Option<BlockState> {
        self.try_inspect_block(node, place, block).await.flatten()
    }

    /// Like [`Self::inspect_block`], but returns `Some(None)` if the node replies with an error.
    pub(crate) async fn try_inspect_block(
        &self,
        node: NodeId,
        place: &Place,
        block: BlockName,
    ) -> Option<Option<BlockState>> {
        let call = self.call_share(node, place, block, ShareRequest::Inspect, Bytes::new());
        let (reply, body) = self.calls.transfer(node, Lane::Bulk, self.block_timeout(), call).await?;
        Some(decode(&body).ok().filter(|_| reply == CallReply::Stored))
    }
}

/// The setting in the row of a bucket.
pub(crate) fn storage_in(row: &Row) -> Storage {
    match row.bucket().filter(|bucket| bucket.state != BucketState::Deleted) {
        Some(_) if is_coded(row) => Storage::Coded,
        Some(_) => Storage::Copies,
        None => Storage::Deleted,
    }
}
