//! Requests that store and fetch blocks.

use std::ops::Range;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use trellis_spec::block::ReferenceState;
use trellis_spec::layout::Partition;
use trellis_spec::peer::CallReply;
use trellis_spec::row::{BlockName, BlockReference};
use trellis_storage::{Block, BlocksError, Position, StorageFault};

use super::fencing::{ReplicaError, RequestContext};
use super::shares::HAS_SHARE;
use super::{Replica, ReplyWithBody};

/// A hard disk takes longer than this for a seek or for 1 MiB, and an SSD does not.
const SLOW_READ_TIME: Duration = Duration::from_millis(3);

impl Replica {
    /// Stores a reference, and the block if one is given.
    pub(super) async fn store_block(
        &self,
        context: RequestContext,
        reference: BlockReference,
        block: Option<Block>,
    ) -> Result<CallReply, ReplicaError> {
        self.admit(context)?;
        self.store_admitted(context, reference, block).await
    }

    /// Stores a reference without data. The reply also reports whether a replica without a copy has its share.
    pub(super) async fn refer_block(
        &self,
        context: RequestContext,
        reference: BlockReference,
    ) -> Result<ReplyWithBody, ReplicaError> {
        let name = reference.block;
        let reply = self.store_block(context, reference, None).await?;
        if reply == CallReply::NeedData && self.block_store.has_verified_share(name).await {
            // The verified share must be that of the request's view.
            self.admit(context)?;
            return Ok((reply, Bytes::from_static(HAS_SHARE)));
        }
        Ok((reply, Bytes::new()))
    }

    /// Like [`Self::store_block`], for a request whose view has just been checked. The view is checked again
    /// afterwards: a new owner that pulled the references meanwhile may have missed this one, so it must not be
    /// acknowledged.
    pub(super) async fn store_admitted(
        &self,
        context: RequestContext,
        reference: BlockReference,
        block: Option<Block>,
    ) -> Result<CallReply, ReplicaError> {
        let reply = self.block_store.store(context.partition, reference, block).await?;
        self.admit(context)?;
        self.durable(Position::default()).await?;
        Ok(reply)
    }

    /// Reads an entire block, unless the disk is overloaded.
    pub(super) async fn fetch_block(
        &self,
        context: RequestContext,
        name: BlockName,
    ) -> Result<ReplyWithBody, ReplicaError> {
        match self.admit(context) {
            Ok(admitted) => {
                let _slot = self.block_queue.acquire(false).await?;
                Ok(self.block_reply(admitted.partition(), name, self.fetch_timed(name).await).await)
            }
            // A former owner keeps its blocks until the new ones are synced, and their hashes make it a safe source.
            Err(rejection) if rejection.is_not_owner() => {
                let _slot = self.block_queue.acquire(false).await?;
                match self.fetch_timed(name).await {
                    Ok(Some(data)) => Ok((CallReply::Block, data)),
                    Ok(None) | Err(_) => Err(rejection),
                }
            }
            Err(rejection) => Err(rejection),
        }
    }

    /// Reads a range of a block, unless it needs a disk that is overloaded.
    pub(super) async fn fetch_range(
        &self,
        context: RequestContext,
        name: BlockName,
        within: Range<usize>,
    ) -> Result<ReplyWithBody, ReplicaError> {
        let partition = self.admit(context)?.partition();
        if self.block_queue.is_full()
            && let Some(data) = self.block_store.read_cached(name, within.clone())
        {
            return Ok((CallReply::Block, data));
        }
        let _slot = self.block_queue.acquire(false).await?;
        Ok(self.block_reply(partition, name, self.block_store.fetch_within(name, within).await).await)
    }

    /// Whether recent block reads were as slow as those of a hard disk, on which concurrent reads only add seeks.
    pub(crate) fn has_slow_block_reads(&self) -> bool {
        self.block_queue.single_load_time() > SLOW_READ_TIME
    }

    /// Loads the metadata of blocks that are about to be read, unless other requests are waiting for the disk.
    pub(crate) async fn load_block_metadata(&self, names: Vec<BlockName>) {
        if !self.block_queue.is_full()
            && let Some(load) = self.block_store.load_metadata(names)
            && let Ok(_slot) = self.block_queue.acquire(false).await
        {
            load.await;
        }
    }

    /// Bounds the memory for suspect blocks, which would otherwise hold every block of a disk that has no other replica.
    pub(crate) fn limit_suspects(&self) {
        let suspects = self.block_store.suspect_blocks();
        if !suspects.are_too_many() {
            return;
        }
        // The result of a scan is valid only together with the suspects. The second call discards the scans that have
        // started in between.
        let partitions = self.partitions_of_blocks();
        self.discard_block_scans(&partitions);
        suspects.clear_missing();
        self.discard_block_scans(&partitions);
    }

    /// Converts the result of reading a block to a reply, and schedules a repair if the block should have been
    /// readable.
    pub(super) async fn block_reply(
        &self,
        partition: Partition,
        name: BlockName,
        read_result: Result<Option<Bytes>, BlocksError>,
    ) -> ReplyWithBody {
        match read_result {
            Ok(Some(data)) => return (CallReply::Block, data),
            Ok(None) if Box::pin(self.block_store.may_lack_copy(name)).await => {}
            Ok(None) => {
                // A referenced block that is absent was either removed from the disk or never arrived.
                let state = self.block_store.references().state_of(partition, name);
                if state.is_ok_and(|state| state.value == ReferenceState::Referenced) && self.block_store.suspect(name)
                {
                    self.report_block_loss(&[partition]);
                    self.limit_suspects();
                }
            }
            Err(error @ BlocksError::Damaged { .. }) => {
                tracing::error!(%error, "cannot read a local block; other replicas will serve it");
                self.repairs.damaged.fetch_add(1, Ordering::Relaxed);
                self.report_block_loss(&[partition]);
            }
            // The block may exist despite the error.
            Err(error) => {
                tracing::error!(%error, "cannot read a local block; other replicas will serve it");
                // The request may be part of a repair, which must not keep scheduling itself.
                if self.block_store.suspect(name) {
                    self.repairs.repair_now([partition]);
                }
                return (CallReply::Failed, StorageFault::encode(error.fault()));
            }
        }
        (CallReply::NoBlock, Bytes::new())
    }
}
