//! Stores blocks on their replicas.
//!
//! A block and its reference are sent to every replica in one message. Once a majority has persisted both, the
//! coordinator holds a [`Stored`] proof, without which no row can refer to the block.

use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::sync::OwnedSemaphorePermit;
use trellis_env::seeded::{NodeFlaw, lacks};
use trellis_env::{Boxed, boxed};
use trellis_link::Lane;
use trellis_spec::block::{StoreReply, Stored};
use trellis_spec::peer::{Call, CallReply};
use trellis_spec::quorum::{NodeId, ReplicaSets, Verdict};
use trellis_spec::row::{Block, BlockReference, Placement};
use trellis_storage::{Block as NamedBlock, StorageFault, Urgency};

use super::Coordinator;
use super::quorum::misses::{PendingAcks, ack_of};
use super::quorum::recorded::{self, RecordedPlacing};
use super::routing::place::Place;
use crate::inventory::misses::Miss;
use crate::replica::Payload;

/// Why a block could not be stored or fetched.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BlockError {
    /// Too few replicas responded in time.
    #[error("too few replicas of a block responded in time")]
    Unreached,
    /// Too many disks are full.
    #[error("too many disks are full")]
    Full,
    /// Too many blocks are already in flight.
    #[error("too many block transfers are in progress")]
    Busy,
    /// No replica has an intact copy of the block.
    #[error("a block is missing on every replica")]
    Missing,
    /// The request carried no data, and too few replicas have the block.
    #[error("cannot reference a block because too few replicas have its data")]
    NeedData,
}

/// A [`BlockError`], with the storage fault that a replica reported, if any did.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BlockFailure {
    pub error: BlockError,
    pub cause: Option<StorageFault>,
}

impl From<BlockError> for BlockFailure {
    fn from(error: BlockError) -> Self {
        BlockFailure { error, cause: None }
    }
}

type NodeReply = (NodeId, (CallReply, Bytes));

impl Coordinator {
    /// Reserves memory for one more block.
    pub async fn reserve_block_memory(&self, bytes: usize) -> Result<OwnedSemaphorePermit, BlockError> {
        let total = self.limits.blocks_in_flight_bytes >> 10;
        let wanted = u32::try_from((bytes >> 10).clamp(1, total.max(1))).unwrap_or(u32::MAX);
        let limit = Duration::from_millis(self.limits.block_deadline_ms);
        let permit = self
            .env
            .timeout(limit, self.upload_memory.clone().acquire_many_owned(wanted))
            .await;
        Ok(permit
            .map_err(|_| BlockError::Busy)?
            .expect("the semaphore is never closed"))
    }

    /// Whether all memory for blocks is in use, or reserved for waiting uploads.
    pub fn is_block_memory_full(&self) -> bool {
        self.upload_memory.available_permits() == 0
    }

    /// Hashes data off the network threads, so that it can be stored as a block.
    pub async fn hash_block(&self, data: Bytes, urgency: Urgency) -> Result<NamedBlock, BlockError> {
        let named = self.replica.hash_block(data, urgency).await;
        named.map_err(|_| BlockError::Unreached)
    }

    /// Stores a block and its reference on a majority, and then releases the memory permit.
    #[boxed]
    pub async fn store_block(
        &self,
        reference: BlockReference,
        block: NamedBlock,
        permit: OwnedSemaphorePermit,
    ) -> Result<Stored, BlockFailure> {
        self.note_operation();
        let length = u32::try_from(block.data().len()).expect("blocks are at most a few MiB");
        let stored = Block {
            name: reference.block,
            length,
        };
        let reached = self
            .reach_majority(Call::StoreBlock(reference), stored, Some(block))
            .await;
        drop(permit);
        reached
    }

    /// Adds a reference to a block that is already stored.
    #[boxed]
    pub async fn refer_block(&self, reference: BlockReference, length: u32) -> Result<Stored, BlockError> {
        let block = Block {
            name: reference.block,
            length,
        };
        let reached = self.reach_majority(Call::ReferBlock(reference), block, None).await;
        reached.map_err(|failure| failure.error)
    }

    async fn reach_majority(
        &self,
        call: Call,
        block: Block,
        named: Option<NamedBlock>,
    ) -> Result<Stored, BlockFailure> {
        let limit = Duration::from_millis(self.limits.block_deadline_ms);
        let mut deadline = self.env.clock.sleep(limit);
        let mut place = self.place(&Placement::Block(block.name));
        if lacks(NodeFlaw::BlocksAtOneNode) {
            let nearest = self.nearest_first(place.sets.members());
            place.sets = ReplicaSets::new(vec![nearest.into_iter().take(1).collect()]);
        }
        loop {
            let mut collected = BlockReplies {
                calls: self.send_block(&place, &call, named.as_ref()),
                placing: recorded::placing(self.replica.recorder(), block, &place),
                full: false,
                cause: None,
                acks: Vec::new(),
            };
            let reached = tokio::select! {
                biased;
                reached = collected.majority(|| self.moved(&place)) => reached,
                () = &mut deadline => PlacingResult::Failed(BlockError::Unreached),
            };
            let cause = collected.cause;
            let mut pending_acks = matches!(reached, PlacingResult::Stored(_)).then(|| {
                let mut pending_acks = PendingAcks::new(&self.calls, &place);
                collected
                    .acks
                    .into_iter()
                    .for_each(|(node, ack)| pending_acks.record(node, ack));
                pending_acks
            });
            self.linger(
                collected.calls,
                block.length as usize,
                move |(node, (reply, _)): NodeReply| {
                    if let Some(pending_acks) = &mut pending_acks {
                        pending_acks.record(node, ack_of(&reply));
                    }
                },
            );
            match reached {
                PlacingResult::Stored(stored) => return Ok(stored),
                PlacingResult::Failed(error) => return Err(BlockFailure { error, cause }),
                // A quorum must consist of replies under one view, so start over.
                PlacingResult::Moved(moved) => place = moved,
            }
        }
    }

    fn send_block(
        &self,
        place: &Place,
        call: &Call,
        named: Option<&NamedBlock>,
    ) -> FuturesUnordered<Boxed<'static, NodeReply>> {
        let calls: FuturesUnordered<Boxed<'static, NodeReply>> = FuturesUnordered::new();
        for node in self.nearest_first(place.sets.members()) {
            let envelope = place.envelope(call.clone());
            let payload = named.cloned().map_or(Payload::Nothing, Payload::Named);
            let received = self.call(node, Lane::Bulk, envelope, payload);
            calls.push(Box::pin(async move { (node, received.await) }));
        }
        calls
    }
}

/// The replies of a block's replicas so far.
struct BlockReplies<'a> {
    placing: RecordedPlacing<'a>,
    /// Whether a replica reported a full disk.
    full: bool,
    /// The first storage fault that a replica reported.
    cause: Option<StorageFault>,
    /// For each replica that has replied, whether it stored the block.
    acks: Vec<(NodeId, Result<(), Miss>)>,
    calls: FuturesUnordered<Boxed<'static, NodeReply>>,
}

/// The result of sending a block under one view.
enum PlacingResult {
    Stored(Stored),
    Failed(BlockError),
    Moved(Place),
}

impl BlockReplies<'_> {
    async fn majority(&mut self, moved: impl Fn() -> Option<Place>) -> PlacingResult {
        while let Some((from, (reply, body))) = self.calls.next().await {
            self.cause = self.cause.or(StorageFault::decode(&body));
            self.full |= reply == CallReply::Full;
            self.acks.push((from, ack_of(&reply)));
            let store_reply = match reply {
                CallReply::Stored => StoreReply::Both,
                CallReply::NeedData => StoreReply::NeedData,
                CallReply::Refused(_) => match moved() {
                    Some(moved) => return PlacingResult::Moved(moved),
                    None => StoreReply::Neither,
                },
                CallReply::Row { .. }
                | CallReply::Scanned(_)
                | CallReply::Summaries(_)
                | CallReply::Deleted(_)
                | CallReply::Block
                | CallReply::NoBlock => StoreReply::Neither,
                CallReply::Key { .. } | CallReply::Current(_) | CallReply::Versions { .. } => StoreReply::Neither,
                CallReply::Searched(_) | CallReply::CurrentHeads(_) => StoreReply::Neither,
                CallReply::Pulled(_) | CallReply::References { .. } | CallReply::Items { .. } => StoreReply::Neither,
                CallReply::Digest { .. } | CallReply::Leaves(_) => StoreReply::Neither,
                CallReply::Reported(_) | CallReply::Forgotten(_) => StoreReply::Neither,
                CallReply::Resharded { .. } | CallReply::Move(_) | CallReply::Local(_) => StoreReply::Neither,
                CallReply::Full | CallReply::Failed => StoreReply::Neither,
            };
            let placed = self.placing.on((from, store_reply));
            if let Some(stored) = self.placing.stored() {
                return PlacingResult::Stored(stored);
            }
            if placed.verdict == Verdict::Impossible {
                return PlacingResult::Failed(self.failure());
            }
        }
        PlacingResult::Failed(BlockError::Unreached)
    }

    fn failure(&self) -> BlockError {
        match (self.full, self.placing.needs_data()) {
            (true, _) => BlockError::Full,
            (false, true) => BlockError::NeedData,
            (false, false) => BlockError::Unreached,
        }
    }
}
