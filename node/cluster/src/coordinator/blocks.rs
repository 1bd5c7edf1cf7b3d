//! Blocks at their replicas.
//!
//! A block is sent with its reference in one message to all replicas; a majority that has both on disk is the proof,
//! [`Stored`], without which no row names the block.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::sync::OwnedSemaphorePermit;
use trellis_env::seeded::{NodeFlaw, lacks};
use trellis_env::{Boxed, boxed};
use trellis_link::Lane;
use trellis_spec::block::{Kept, Stored};
use trellis_spec::peer::{Answer, Call};
use trellis_spec::quorum::{NodeId, ReplicaSets, Verdict};
use trellis_spec::row::{Block, BlockReference, Placement};
use trellis_storage::{Block as NamedBlock, CachedBlock, StorageFault, Urgency};

use super::Coordinator;
use super::quorum::misses::{Owed, took};
use super::quorum::watched::{self, WatchedPlacing};
use super::routing::place::Place;
use crate::inventory::misses::Miss;
use crate::replica::Payload;

/// Why a block could not be stored or fetched.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BlockError {
    /// Too few replicas answered in time.
    #[error("too few replicas of a block responded in time")]
    Unreached,
    /// Too many disks are full.
    #[error("too many disks are full")]
    Full,
    /// Too many blocks are on their way already.
    #[error("too many block transfers are in progress")]
    Busy,
    /// No replica has the block, or has it undamaged.
    #[error("a block is missing on every replica")]
    Missing,
    /// The data is not there, and none was sent.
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

/// Who verifies fetched data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verifier {
    /// The replica, against the checksums of the range.
    Replica,
    /// The replica and this node, against the hash of the whole block.
    Both,
}

type Voted = (NodeId, (Answer, Bytes));

impl Coordinator {
    /// Room for one more block in memory.
    pub async fn block_room(&self, bytes: usize) -> Result<OwnedSemaphorePermit, BlockError> {
        let total = self.limits.blocks_in_flight_bytes >> 10;
        let wanted = u32::try_from((bytes >> 10).clamp(1, total.max(1))).unwrap_or(u32::MAX);
        let limit = Duration::from_millis(self.limits.block_deadline_ms);
        let room = self
            .env
            .timeout(limit, self.upload_memory.clone().acquire_many_owned(wanted))
            .await;
        Ok(room
            .map_err(|_| BlockError::Busy)?
            .expect("the semaphore is never closed"))
    }

    /// Whether all room for blocks is taken, or promised to those who wait.
    pub fn is_block_memory_full(&self) -> bool {
        self.upload_memory.available_permits() == 0
    }

    /// Names data away from the network's threads, so that they can be stored.
    pub async fn name_block(&self, data: Bytes, urgency: Urgency) -> Result<NamedBlock, BlockError> {
        let named = self.replica.name_block(data, urgency).await;
        named.map_err(|_| BlockError::Unreached)
    }

    /// Stores a block and its reference on a majority. `room` is kept until then.
    #[boxed]
    pub async fn store_block(
        &self,
        reference: BlockReference,
        block: NamedBlock,
        room: OwnedSemaphorePermit,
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
        drop(room);
        reached
    }

    /// Refers to a block that is stored already.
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
            let mut collected = Collected {
                calls: self.send_block(&place, &call, named.as_ref()),
                placing: watched::placing(self.replica.recorder(), block, &place),
                full: false,
                cause: None,
                said: Vec::new(),
            };
            let reached = tokio::select! {
                biased;
                reached = collected.majority(|| self.moved(&place)) => reached,
                () = &mut deadline => Reached::Failed(BlockError::Unreached),
            };
            let cause = collected.cause;
            let mut owed = matches!(reached, Reached::Stored(_)).then(|| {
                let mut owed = Owed::new(&self.calls, &place);
                collected
                    .said
                    .into_iter()
                    .for_each(|(node, took)| owed.hear(node, took));
                owed
            });
            self.linger(
                collected.calls,
                block.length as usize,
                move |(node, (answer, _)): Voted| {
                    if let Some(owed) = &mut owed {
                        owed.hear(node, took(&answer));
                    }
                },
            );
            match reached {
                Reached::Stored(stored) => return Ok(stored),
                Reached::Failed(error) => return Err(BlockFailure { error, cause }),
                // All answers are given under one view.
                Reached::Moved(moved) => place = moved,
            }
        }
    }

    fn send_block(
        &self,
        place: &Place,
        call: &Call,
        named: Option<&NamedBlock>,
    ) -> FuturesUnordered<Boxed<'static, Voted>> {
        let calls: FuturesUnordered<Boxed<'static, Voted>> = FuturesUnordered::new();
        for node in self.nearest_first(place.sets.members()) {
            let envelope = place.envelope(call.clone());
            let payload = named.cloned().map_or(Payload::Nothing, Payload::Named);
            let answered = self.call(node, Lane::Bulk, envelope, payload);
            calls.push(Box::pin(async move { (node, answered.await) }));
        }
        calls
    }

    /// The block, if this node has what lies in `within` in memory. Its name says what is in it, so it does not matter whether the
    /// node is a replica of it.
    pub fn cached_block(&self, block: Block, within: &Range<u32>) -> Option<CachedBlock> {
        self.note_operation();
        let within = within.start as usize..within.end as usize;
        let keeper = self.replica.keeper();
        keeper.cached(block.name, block.length as usize, &within)
    }

    /// The part of a block's data that lies in `within`, from the nearest replica that has it; a slow one is overtaken by the
    /// next.
    #[boxed]
    pub async fn fetch_within(&self, block: Block, within: Range<u32>) -> Result<Bytes, BlockFailure> {
        self.fetch_in_time(block, &within, Verifier::Replica).await
    }

    /// The same from a replica whose whole block matches its hash. A replica that finds its own block altered repairs it.
    #[boxed]
    pub async fn fetch_verified(&self, block: Block, within: Range<u32>) -> Result<Bytes, BlockFailure> {
        self.fetch_in_time(block, &within, Verifier::Both).await
    }

    async fn fetch_in_time(&self, block: Block, within: &Range<u32>, by: Verifier) -> Result<Bytes, BlockFailure> {
        self.note_operation();
        let limit = Duration::from_millis(self.limits.block_deadline_ms);
        let fetched = self.env.timeout(limit, self.fetch_wherever(block, within, by)).await;
        fetched.unwrap_or(Err(BlockError::Unreached.into()))
    }

    /// Whether some replica has a block. It is missing only if all of them have replied.
    #[boxed]
    pub async fn has_block(&self, block: Block) -> Result<bool, BlockError> {
        let (limit, start) = (
            Duration::from_millis(self.limits.block_deadline_ms),
            0..block.length.min(1),
        );
        match self
            .env
            .timeout(limit, self.fetch_wherever(block, &start, Verifier::Replica))
            .await
        {
            Ok(Err(failure)) if failure.error == BlockError::Missing => Ok(false),
            Ok(fetched) => fetched.map(|_| true).map_err(|failure| failure.error),
            Err(_) => Err(BlockError::Unreached),
        }
    }

    /// Who had the block may have dropped it with its partition: then it is where the newer view says.
    async fn fetch_wherever(&self, block: Block, within: &Range<u32>, by: Verifier) -> Result<Bytes, BlockFailure> {
        let mut place = self.place(&Placement::Block(block.name));
        loop {
            match (self.hedge(&place, block, within, by).await, self.moved(&place)) {
                (Err(failure), Some(moved)) if matches!(failure.error, BlockError::Missing | BlockError::Unreached) => {
                    place = moved
                }
                (fetched, _) => return fetched,
            }
        }
    }

    /// How long the nearest replica may take: longer on a long link, so that not every block is fetched twice; and
    /// longer on this node itself, which is late because it has too much to do, and would have more.
    fn hedge_after(&self, nodes: &[NodeId]) -> Duration {
        const PATIENCE_WITH_MYSELF: u32 = 8;
        let hedge = Duration::from_millis(self.limits.hedge_ms);
        match nodes.first() {
            Some(nearest) if *nearest == self.me() => hedge * PATIENCE_WITH_MYSELF,
            Some(nearest) => hedge.max(self.round_trip_to(*nearest).unwrap_or_default() * 3),
            None => hedge,
        }
    }

    /// The replicas of a block, those first that should have it: who is still copying it would cost a reader some time.
    fn likeliest_first(&self, place: &Place) -> Vec<NodeId> {
        let mut nodes = self.nearest_first(place.sets.members());
        let known = self.layouts().now();
        let oldest = known.peer.knowledge.layout(place.view.lo);
        let has_all = |node: NodeId| {
            let held = oldest.is_some_and(|oldest| oldest.holds(node, place.partition));
            held && known.synced(place.partition, node) >= place.view.lo
        };
        nodes.sort_by_key(|node| !has_all(*node));
        nodes
    }

    async fn hedge(
        &self,
        place: &Place,
        block: Block,
        within: &Range<u32>,
        by: Verifier,
    ) -> Result<Bytes, BlockFailure> {
        let nodes = self.likeliest_first(place);
        let hedge_after = self.hedge_after(&nodes);
        let mut waiting = nodes.into_iter();
        let mut calls = FuturesUnordered::new();
        // Who cannot tell now may have it.
        let mut failure = BlockFailure::from(BlockError::Missing);
        loop {
            let next = waiting.next();
            if let Some(node) = next {
                let call = match by == Verifier::Replica && self.calls.reads_within_blocks(node) {
                    true => Call::FetchWithin {
                        block: block.name,
                        from: within.start,
                        to: within.end,
                    },
                    false => Call::FetchBlock(block.name),
                };
                let envelope = place.envelope(call);
                calls.push(self.call(node, Lane::Bulk, envelope, Payload::Nothing));
            }
            let hedge = match next {
                Some(_) => self.env.clock.sleep(hedge_after),
                None => Box::pin(std::future::pending()),
            };
            tokio::select! {
                biased;
                answered = calls.next() => match answered {
                    Some((Answer::Block, data)) if by == Verifier::Both => {
                        let named = Box::pin(self.name_block(data, Urgency::Now)).await?;
                        if named.name() == block.name && named.data().len() == block.length as usize {
                            return Ok(named.data().slice(within.start as usize..within.end as usize));
                        }
                    }
                    Some((Answer::Block, data)) if data.len() == within.len() => return Ok(data),
                    // An older node sends all of it.
                    Some((Answer::Block, data)) if data.len() == block.length as usize => {
                        return Ok(data.slice(within.start as usize..within.end as usize));
                    }
                    Some((Answer::NoBlock | Answer::Block, _)) => {}
                    Some((_, body)) => {
                        failure.error = BlockError::Unreached;
                        failure.cause = failure.cause.or(StorageFault::decode(&body));
                    }
                    None => return Err(failure),
                },
                () = hedge => {}
            }
        }
    }
}

/// The answers of a block's replicas so far.
struct Collected<'a> {
    placing: WatchedPlacing<'a>,
    /// Has a disk no room?
    full: bool,
    /// The first storage fault that a replica reported.
    cause: Option<StorageFault>,
    /// Who took it, of those who answered.
    said: Vec<(NodeId, Result<(), Miss>)>,
    calls: FuturesUnordered<Boxed<'static, Voted>>,
}

/// The result of sending a block under one view.
enum Reached {
    Stored(Stored),
    Failed(BlockError),
    Moved(Place),
}

impl Collected<'_> {
    async fn majority(&mut self, moved: impl Fn() -> Option<Place>) -> Reached {
        while let Some((from, (answer, body))) = self.calls.next().await {
            self.cause = self.cause.or(StorageFault::decode(&body));
            self.full |= answer == Answer::Full;
            self.said.push((from, took(&answer)));
            let kept = match answer {
                Answer::Stored => Kept::Both,
                Answer::NeedData => Kept::NeedData,
                Answer::Refused(_) => match moved() {
                    Some(moved) => return Reached::Moved(moved),
                    None => Kept::Neither,
                },
                Answer::Row { .. }
                | Answer::Scanned(_)
                | Answer::Summaries(_)
                | Answer::Deleted(_)
                | Answer::Block
                | Answer::NoBlock => Kept::Neither,
                Answer::Key { .. } | Answer::Current(_) | Answer::Versions { .. } => Kept::Neither,
                Answer::Searched(_) | Answer::CurrentHeads(_) => Kept::Neither,
                Answer::Pulled(_) | Answer::References { .. } | Answer::Items { .. } => Kept::Neither,
                Answer::Digest { .. } | Answer::Leaves(_) => Kept::Neither,
                Answer::Reported(_) | Answer::Forgotten(_) => Kept::Neither,
                Answer::Resharded { .. } | Answer::Move(_) | Answer::Local(_) => Kept::Neither,
                Answer::Full | Answer::Failed => Kept::Neither,
            };
            let placed = self.placing.on((from, kept));
            if let Some(stored) = self.placing.stored() {
                return Reached::Stored(stored);
            }
            if placed.verdict == Verdict::Impossible {
                return Reached::Failed(self.failure());
            }
        }
        Reached::Failed(BlockError::Unreached)
    }

    fn failure(&self) -> BlockError {
        match (self.full, self.placing.needs_data()) {
            (true, _) => BlockError::Full,
            (false, true) => BlockError::NeedData,
            (false, false) => BlockError::Unreached,
        }
    }
}
