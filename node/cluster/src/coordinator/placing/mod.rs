//! Stores blocks on their replicas.
//!
//! Every replica gets the block and its reference. Once a majority has persisted both, the coordinator holds a
//! [`Stored`] proof, without which no row can refer to the block. `delivery` sends one block, `chain` chooses the
//! replica that passes it on, and `pacing` limits the blocks that wait for a slow link.
//!
//! See `docs/concepts/glossary.md` for the terms.

mod chain;
mod delivery;
mod pacing;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, SemaphorePermit};
use trellis_env::boxed;
use trellis_env::seeded::{NodeFlaw, NodeRules, has_flaw};
use trellis_link::Lane;
use trellis_spec::block::Stored;
use trellis_spec::peer::CallReply;
use trellis_spec::quorum::{NodeId, ReplicaSets, Verdict};
use trellis_spec::row::{Block, BlockReference, Placement};
use trellis_spec::share::{Share, ShareVotes};
use trellis_storage::{Block as NamedBlock, StorageFault};

use super::Coordinator;
use super::blocks::{BlockError, BlockFailure};
use super::quorum::calls::Calls;
use super::quorum::misses::{PendingAcks, ack_of};
use super::quorum::recorded;
use super::routing::place::Place;
use super::shares::Storage;
use crate::inventory::misses::Miss;
use crate::replica::ReplyWithBody;
use chain::Loads;
pub use chain::Route;
use delivery::{Delivery, has_share, store_reply};
pub use pacing::Admission;
use pacing::Pacer;

/// When a reference is sent without data and one replica has replied that it needs the data, the coordinator waits at
/// most this long for the other replicas.
const REFERENCE_STRAGGLER_TIMEOUT: Duration = Duration::from_secs(1);
/// Copies of blocks that the majority did not need must leave this fraction of `limits.linger_bytes` free, for the use
/// of rows.
const ROW_RESERVE_DIVISOR: usize = 8;

/// The state that the uploads of a node share.
#[derive(Default)]
pub struct Uplink {
    loads: Arc<Loads>,
    pacer: Arc<Pacer>,
    deduplicates: AtomicBool,
    compresses: AtomicBool,
}

impl Uplink {
    /// Whether the latest large block had a replica behind a slow link.
    pub fn is_slow(&self) -> bool {
        self.pacer.is_active()
    }

    /// Whether uploads first send only the reference to each block, and send its data only if the replicas do not have
    /// it.
    pub fn deduplicates(&self) -> bool {
        self.deduplicates.load(Ordering::Relaxed)
    }

    /// Whether blocks are compressed on disk.
    pub fn compresses(&self) -> bool {
        self.compresses.load(Ordering::Relaxed)
    }

    /// Sets [`Self::compresses`].
    pub fn set_compresses(&self, compresses: bool) {
        self.compresses.store(compresses, Ordering::Relaxed);
    }

    /// Sets [`Self::deduplicates`].
    pub fn set_deduplicates(&self, deduplicates: bool) {
        self.deduplicates.store(deduplicates, Ordering::Relaxed);
    }
}

/// The result of sending a block under one view.
enum PlacingResult {
    /// A majority has the block. Includes the replies so far.
    Stored(Stored, Vec<(NodeId, Result<(), Miss>)>),
    Failed(BlockFailure),
    /// The view has changed, and this is the new place.
    Moved(Place),
}

/// Whether a replica has the reference with its copy or its share, so that it needs no repair.
fn block_ack(reply: &ReplyWithBody) -> Result<(), Miss> {
    if has_share(reply) { Ok(()) } else { ack_of(&reply.0) }
}

impl Coordinator {
    /// Reserves memory for one more block. Fails if the blocks that hold the memory make no progress.
    pub async fn reserve_block_memory(&self, bytes: usize) -> Result<OwnedSemaphorePermit, BlockError> {
        let total_kib = self.limits.blocks_in_flight_bytes >> 10;
        let needed_kib = u32::try_from((bytes >> 10).clamp(1, total_kib.max(1))).unwrap_or(u32::MAX);
        let sent_bytes = |calls: &Calls| -> u64 {
            let peers = calls.newest_members().into_iter();
            peers.map(|node| calls.progress(node, Lane::Bulk).sent_bytes).sum()
        };
        tokio::select! {
            biased;
            permit = self.upload_memory.clone().acquire_many_owned(needed_kib) => {
                Ok(permit.expect("the semaphore is never closed"))
            }
            () = self.calls.stalled(self.block_timeout(), sent_bytes) => Err(BlockError::Busy),
        }
    }

    /// Permits an upload to use blocks that are `extra_bytes` larger than small ones, which saves disk time. Returns
    /// `None` if too many uploads already do, or if small blocks are faster:
    ///
    /// - On a slow link, because a replica passes a block on only when it is complete.
    /// - With deduplication, which needs the same block boundaries in every upload.
    /// - With compression, because every range read decompresses its whole block.
    pub fn try_use_large_blocks(&self, extra_bytes: usize) -> Option<SemaphorePermit<'_>> {
        let snapshot = self.layouts().now();
        let needs_small_blocks = self.uplink.deduplicates()
            || self.uplink.compresses()
            || snapshot
                .newest_layout()?
                .members
                .iter()
                .any(|member| member.role.stores() && self.calls.slow_rate(member.id).is_some());
        if needs_small_blocks {
            return None;
        }
        let kib = u32::try_from(extra_bytes >> 10).ok()?;
        self.large_block_memory.try_acquire_many(kib).ok()
    }

    /// The memory that uploads have reserved with [`Self::try_use_large_blocks`].
    pub fn large_block_bytes(&self) -> usize {
        (self.limits.large_block_memory_kib() - self.large_block_memory.available_permits()) << 10
    }

    /// The number of replicas to which a source passes a block on, or 1 on fast links. They share its uplink, so an
    /// upload needs that many times more blocks in flight to keep all sources busy.
    pub fn chain_targets(&self) -> usize {
        let replicas = self.layouts().now().newest_layout().map_or(0, |layout| usize::from(layout.replication_factor));
        if replicas > 3 && self.calls.slowest_rate().is_some() { replicas - 2 } else { 1 }
    }

    /// Whether an upload may exceed its window, because a quarter of the memory for blocks would remain for others.
    pub fn has_spare_block_memory(&self, bytes: usize) -> bool {
        self.upload_memory.available_permits() >= (self.limits.blocks_in_flight_bytes / 4 + bytes) >> 10
    }

    /// Whether all memory for blocks is in use, or reserved for waiting uploads.
    pub fn is_block_memory_full(&self) -> bool {
        self.upload_memory.available_permits() == 0
    }

    /// Waits until the links to the block's replicas have capacity for it.
    #[boxed]
    pub async fn admit_block<'a>(&'a self, block: &'a NamedBlock) -> Admission {
        let bytes = block.data().len();
        if !Lane::Bulk.is_long(bytes) {
            return Admission::unpaced();
        }
        let replicas = self.place(&Placement::Block(block.name())).sets.members();
        let is_slow = replicas.into_iter().any(|node| self.calls.slow_rate(node).is_some());
        self.uplink.pacer.admit(&self.env, bytes, is_slow).await
    }

    /// Sends a block and its reference to every replica, and releases the memory permit once a majority has them.
    #[boxed]
    pub async fn store_block(
        &self,
        reference: BlockReference,
        block: NamedBlock,
        permit: OwnedSemaphorePermit,
    ) -> Result<Stored, BlockFailure> {
        let admission = self.admit_block(&block).await;
        let stored = self.store_admitted(reference, block, Route::Direct, admission).await;
        drop(permit);
        stored
    }

    /// Stores an admitted block and its reference on a majority.
    #[boxed]
    pub async fn store_admitted(
        &self,
        reference: BlockReference,
        block: NamedBlock,
        route: Route,
        mut admission: Admission,
    ) -> Result<Stored, BlockFailure> {
        self.record_client_operation();
        let length = u32::try_from(block.data().len()).expect("blocks are at most a few MiB");
        let stored = self.reach_majority(reference, length, Some(block), route, &mut admission).await;
        admission.finish(self.env.clock.monotonic(), stored.is_ok());
        stored
    }

    /// Adds a reference to a block that is already stored.
    #[boxed]
    pub async fn refer_block(&self, reference: BlockReference, length: u32) -> Result<Stored, BlockError> {
        let mut admission = Admission::unpaced();
        let result = self.reach_majority(reference, length, None, Route::Direct, &mut admission).await;
        result.map_err(|failure| failure.error)
    }

    pub(crate) fn block_timeout(&self) -> Duration {
        Duration::from_millis(self.limits.block_deadline_ms)
    }

    async fn reach_majority(
        &self,
        reference: BlockReference,
        length: u32,
        data: Option<NamedBlock>,
        route: Route,
        admission: &mut Admission,
    ) -> Result<Stored, BlockFailure> {
        let name = reference.block;
        let block = Block { name, length };
        let mut place = self.place(&Placement::Block(name));
        if has_flaw(NodeFlaw::BlocksAtOneNode) {
            let nearest = self.nearest_first(place.sets.members());
            place.sets = ReplicaSets::new(vec![nearest.into_iter().take(1).collect()]);
        }
        loop {
            let mut delivery = Delivery::new(self, place.clone(), reference.clone(), block, data.clone());
            let mut share_votes = None;
            if data.is_none() && self.is_any_active(&place, |layout| layout.code().is_some()) {
                let is_coded = self.storage_of(&reference).await == Storage::Coded;
                share_votes = ShareVotes::new::<NodeRules>(block, place.sets.members(), place.view, is_coded);
            }
            delivery.start(self.nearest_first(place.sets.members()), route, self.witness_at(&place));
            match self.await_majority(&mut delivery, &place, block, share_votes, admission).await {
                PlacingResult::Stored(stored, acks) => {
                    let mut pending_acks = PendingAcks::new(&self.calls, &place);
                    acks.into_iter().for_each(|(node, ack)| pending_acks.record(node, ack));
                    self.deliver_remaining(delivery, pending_acks);
                    return Ok(stored);
                }
                PlacingResult::Failed(failure) => return Err(failure),
                // A quorum must consist of replies under one view, so start over.
                PlacingResult::Moved(new_place) => place = new_place,
            }
        }
    }

    /// The replica that is the witness of the newest layout, unless another active layout needs its copy.
    fn witness_at(&self, place: &Place) -> Option<NodeId> {
        let witness = self.layouts().now().peer.knowledge.layout(place.view.hi)?.witness()?;
        let needs_data = |share| share != Share::Nothing;
        let is_needed =
            self.is_any_active(place, |layout| layout.share(witness, place.partition).is_some_and(needs_data));
        (!is_needed).then_some(witness)
    }

    async fn await_majority(
        &self,
        delivery: &mut Delivery,
        place: &Place,
        block: Block,
        mut share_votes: Option<ShareVotes>,
        admission: &mut Admission,
    ) -> PlacingResult {
        let mut trace = recorded::placing(self.replica.recorder(), block, place);
        let mut acks = Vec::new();
        let mut cause = None;
        let mut is_full = false;
        let mut timeout = self.block_timeout();
        while let Some((from, received)) = delivery.next(timeout).await {
            let (reply, body) = &received;
            if matches!(reply, CallReply::Refused(_))
                && let Some(new_place) = self.changed_place(place)
            {
                return PlacingResult::Moved(new_place);
            }
            cause = cause.or(StorageFault::decode(body));
            is_full |= *reply == CallReply::Full;
            acks.push((from, block_ack(&received)));
            trace.on((from, store_reply(&received)));
            match (&mut share_votes, block_ack(&received)) {
                (Some(votes), Ok(())) => votes.on_covered(from),
                (None, _) | (_, Err(_)) => share_votes = None,
            }
            if let Some(stored) = delivery.placing.stored().or_else(|| share_votes.as_ref()?.stored()) {
                return PlacingResult::Stored(stored, acks);
            }
            if delivery.placing.verdict() == Verdict::Impossible && share_votes.is_none() {
                break;
            }
            if delivery.is_only_relaying() {
                admission.finish(self.env.clock.monotonic(), true);
            }
            // After a share, the other replicas can still acknowledge the reference, unless one of them is offline.
            let is_any_offline = || place.sets.members().into_iter().any(|node| !self.is_connected(node));
            if *reply == CallReply::NeedData && (!has_share(&received) || is_any_offline()) {
                timeout = timeout.min(REFERENCE_STRAGGLER_TIMEOUT);
            }
        }
        // A witness exists to stand in for a silent site, so its full disk is the cause to report.
        let is_witness_full = self.witness_at(place).is_some_and(|witness| acks.contains(&(witness, Err(Miss::Full))));
        let is_rejected = is_witness_full || delivery.placing.verdict() == Verdict::Impossible;
        let error = match (is_full && is_rejected, delivery.placing.needs_data()) {
            (true, _) => BlockError::Full,
            (false, true) => BlockError::NeedData,
            (false, false) => BlockError::NoQuorum,
        };
        PlacingResult::Failed(BlockFailure { error, cause })
    }

    /// Delivers the copies that the majority did not need, in the background. The memory for lingering messages bounds
    /// their backlog. A replica that does not get its copy is recorded as having missed the write, and repairs it.
    fn deliver_remaining(&self, mut delivery: Delivery, mut pending_acks: PendingAcks) {
        delivery.release_witness();
        let reserve = self.limits.linger_bytes / ROW_RESERVE_DIVISOR;
        if delivery.is_finished() || self.linger_memory.available_permits() < reserve >> 10 {
            return;
        }
        let Some(permit) = self.reserve_linger_memory(delivery.data_bytes()) else {
            return;
        };
        let timeout = Duration::from_millis(self.limits.linger_ms);
        let task = async move {
            while let Some((node, reply)) = delivery.next(timeout).await {
                pending_acks.record(node, block_ack(&reply));
            }
            drop(permit);
        };
        self.env.spawner.spawn("linger", Box::pin(task));
    }
}
