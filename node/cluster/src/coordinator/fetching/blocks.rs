//! Fetches blocks for clients.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::oneshot;
use trellis_env::{Boxed, boxed};
use trellis_link::Lane;
use trellis_locks::Mutex;
use trellis_spec::layout::Layout;
use trellis_spec::peer::{Call, CallReply};
use trellis_spec::quorum::NodeId;
use trellis_spec::row::{Block, Placement};
use trellis_storage::{CachedBlock, StorageFault, Urgency};

use super::read_ahead::QueuedRead;
use super::scheduler::{Demand, Download, Scheduler};
use super::{Fetch, SizedReply, Source};
use crate::coordinator::Coordinator;
use crate::coordinator::blocks::{BlockError, BlockFailure};
use crate::coordinator::routing::place::Place;
use crate::replica::{Payload, ReplyWithBody};

/// How often a download that has started repeats a read that overloaded disks have rejected, and the delay before it does.
/// Its client can no longer receive `SlowDown`.
const OVERLOAD_RETRIES: u32 = 60;
const OVERLOAD_RETRY_DELAY: Duration = Duration::from_millis(500);

/// The nodes that verify fetched data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verifier {
    /// The replica, against the checksums of the range.
    Replica,
    /// The replica and this node, against the hash of the whole block.
    Both,
}

/// A range of a block that a client needs.
pub(super) struct BlockRead {
    pub(super) block: Block,
    pub(super) within: Range<u32>,
    pub(super) verifier: Verifier,
    pub(super) demand: Demand,
    /// Whether the response has started, so that a failure would abort it.
    is_continuation: bool,
    /// The position among the reads of its download, which the first request to this node takes.
    queued: Mutex<Option<QueuedRead>>,
}

impl BlockRead {
    fn new(block: Block, within: Range<u32>, verifier: Verifier, download: Download, position: u64) -> Self {
        let bytes = match verifier {
            Verifier::Replica => within.len() as u64,
            Verifier::Both => u64::from(block.length),
        };
        let demand = Scheduler::foreground(download, position, bytes);
        BlockRead { block, within, verifier, demand, is_continuation: position > 1, queued: Mutex::default() }
    }

    /// The same read, extended to the whole block.
    pub(super) fn of_whole_block(&self) -> Self {
        BlockRead {
            within: 0..self.block.length,
            demand: self.demand.resized(self.block.length.into()),
            queued: Mutex::default(),
            ..*self
        }
    }

    /// Lets the next read of the download use this node's disk.
    pub(super) fn leave_disk_queue(&self) {
        self.queued.lock().take();
    }

    /// A read that is not part of a longer download.
    fn single(block: Block, within: Range<u32>, verifier: Verifier) -> Self {
        BlockRead::new(block, within, verifier, Download::default(), 0)
    }
}

impl Coordinator {
    /// The block, if this node has the range `within` in memory. Blocks are addressed by their hash, so the node need
    /// not be one of its replicas.
    pub fn cached_block(&self, block: Block, within: &Range<u32>) -> Option<CachedBlock> {
        self.record_client_operation();
        let within = within.start as usize..within.end as usize;
        let block_store = self.replica.block_store();
        block_store.cached(block.name, block.length as usize, &within)
    }

    /// Fetches the range `within` of a block from one replica, and hedges to another if that one stops delivering.
    /// It waits for overloaded disks, like the rest of a download that has started.
    #[boxed]
    pub async fn fetch_within(&self, block: Block, within: Range<u32>) -> Result<Bytes, BlockFailure> {
        self.record_client_operation();
        let mut read = BlockRead::single(block, within, Verifier::Replica);
        read.is_continuation = true;
        self.read_block(read).await
    }

    /// Like [`Self::fetch_within`], but verifies the hash of the whole block. A replica that finds its own copy altered
    /// repairs it.
    #[boxed]
    pub async fn fetch_verified(&self, block: Block, within: Range<u32>) -> Result<Bytes, BlockFailure> {
        self.record_client_operation();
        self.read_block(BlockRead::single(block, within, Verifier::Both)).await
    }

    /// Like [`Self::fetch_within`], for the block at `position` in a download. The first has position 1, and fails if
    /// the disks are overloaded.
    ///
    /// A download is not polled while its client is slow. A fetch that can occupy a source's window therefore runs as a
    /// separate task, until it ends or the returned future is dropped. With a code, even a short range can need its block.
    pub fn prefetch(
        self: Arc<Self>,
        (download, position): (Download, u64),
        block: Block,
        within: Range<u32>,
        verifier: Verifier,
    ) -> Boxed<'static, Result<Bytes, BlockFailure>> {
        self.record_client_operation();
        let mut read = BlockRead::new(block, within, verifier, download.clone(), position);
        let may_be_coded =
            || self.is_any_active(&self.place(&Placement::Block(block.name)), |layout| layout.code().is_some());
        if self.scheduler.is_short(read.demand.bytes) && !may_be_coded() {
            return Box::pin(async move { self.read_block(read).await });
        }
        if self.replica.has_slow_block_reads() && self.is_first_source(block.name) {
            read.queued = Mutex::new(Some(download.0.disk_order.enqueue()));
        }
        let coordinator = self.clone();
        let (mut sender, receiver) = oneshot::channel();
        let task = async move {
            let fetched = tokio::select! {
                biased;
                () = sender.closed() => return,
                fetched = coordinator.read_block(read) => fetched,
            };
            drop(sender.send(fetched));
        };
        self.env.spawner.spawn("prefetch", Box::pin(task));
        Box::pin(async move { receiver.await.unwrap_or(Err(BlockError::NoQuorum.into())) })
    }

    /// Whether a block can be read. It is missing only if all its replicas have replied.
    #[boxed]
    pub async fn has_block(&self, block: Block) -> Result<bool, BlockError> {
        let place = self.place(&Placement::Block(block.name));
        if self.is_any_active(&place, |layout| layout.code().is_some()) {
            return self.has_enough_pieces(&place, block.name).await;
        }
        let first_byte = BlockRead::single(block, 0..block.length.min(1), Verifier::Replica);
        match self.read_block(first_byte).await {
            Err(failure) if failure.error == BlockError::Missing => Ok(false),
            fetched => fetched.map(|_| true).map_err(|failure| failure.error),
        }
    }

    /// Reads a block, and retries under a newer view, because a replica may have dropped the block together with its
    /// partition.
    async fn read_block(&self, read: BlockRead) -> Result<Bytes, BlockFailure> {
        let mut place = self.place(&Placement::Block(read.block.name));
        let mut retries = 0;
        loop {
            let fetched = if self.is_any_active(&place, Layout::has_shares) {
                self.read_with_shares(&place, &read).await
            } else {
                self.read_copy(&place, self.block_sources(&place), &read).await
            };
            match (fetched, self.changed_place(&place)) {
                (Err(failure), Some(new_place))
                    if matches!(failure.error, BlockError::Missing | BlockError::NoQuorum) =>
                {
                    place = new_place;
                }
                (Err(failure), None) if failure.is_overload() && read.is_continuation && retries < OVERLOAD_RETRIES => {
                    retries += 1;
                    self.env.clock.sleep(OVERLOAD_RETRY_DELAY).await;
                }
                (fetched, _) => return fetched,
            }
        }
    }

    /// Reads from a full copy on one of these sources.
    pub(super) async fn read_copy(
        &self,
        place: &Place,
        sources: Vec<Source>,
        read: &BlockRead,
    ) -> Result<Bytes, BlockFailure> {
        let block = read.block;
        let within = read.within.start as usize..read.within.end as usize;

        let mut fetch = Fetch::new(self, sources, read.demand.clone(), |node| self.request_block(place, node, read));
        let mut failure = BlockFailure::from(BlockError::Missing);
        while let Some((_, received)) = fetch.next_reply().await {
            match received {
                (CallReply::Block, data) if read.verifier == Verifier::Both => {
                    let hashed_block = Box::pin(self.hash_block(data, Urgency::Now)).await?;
                    if hashed_block.name() == block.name && hashed_block.data().len() == block.length as usize {
                        return Ok(hashed_block.data().slice(within));
                    }
                }
                (CallReply::Block, data) if data.len() == within.len() => return Ok(data),
                (CallReply::NoBlock | CallReply::Block, _) => {}
                // A replica that fails may still have the block.
                (_, body) => {
                    failure.error = BlockError::NoQuorum;
                    failure.cause = BlockFailure::main_cause(failure.cause, StorageFault::decode(&body));
                }
            }
        }
        if !fetch.silent_sources().is_empty() {
            failure.error = BlockError::NoQuorum;
        }
        Err(failure)
    }

    /// The replicas of a block. A witness, or one that is still syncing, probably does not have it.
    pub(super) fn block_sources(&self, place: &Place) -> Vec<Source> {
        let snapshot = self.layouts().now();
        let oldest = snapshot.peer.knowledge.layout(place.view.lo);
        self.rank_sources(place.sets.members(), |node| {
            let was_replica =
                oldest.is_some_and(|oldest| oldest.holds(node, place.partition) && oldest.witness() != Some(node));
            was_replica && snapshot.synced(place.partition, node) >= place.view.lo
        })
    }

    fn request_block<'a>(
        &'a self,
        place: &'a Place,
        node: NodeId,
        read: &BlockRead,
    ) -> Boxed<'a, SizedReply<ReplyWithBody>> {
        let call = match read.verifier {
            Verifier::Replica => {
                Call::FetchWithin { block: read.block.name, from: read.within.start, to: read.within.end }
            }
            Verifier::Both => Call::FetchBlock(read.block.name),
        };
        let Some(mut queued) = read.queued.lock().take_if(|_| node == self.me()) else {
            return self.request_data(place, node, call);
        };
        Box::pin(async move {
            queued.wait().await;
            let reply = self.request_data(place, node, call).await;
            drop(queued);
            reply
        })
    }

    /// Sends a call whose reply has its data in the body, as the request of a [`Fetch`].
    pub(crate) fn request_data(
        &self,
        place: &Place,
        node: NodeId,
        call: Call,
    ) -> Boxed<'static, SizedReply<ReplyWithBody>> {
        let pending_reply = self.call(node, Lane::Bulk, place.envelope(call), Payload::Nothing);
        Box::pin(async move {
            let reply = pending_reply.await;
            let bytes = reply.1.len() as u64;
            (reply, bytes)
        })
    }
}
