//! The stages in which a range of keys moves between [shards](super), and the changes of the shard map that enter them.
//!
//! A row is *settled* if a quorum holds its value with no promise above it.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::keys::{KeySpan, ShardId};
use super::map::{Shard, ShardMap};
use crate::flaw::{Flaw, Rules};
use crate::gate::GateState;
use crate::row::{BucketState, RowKey};
use crate::stamp::Stamp;
use crate::usage::Usage;

/// The maximum number of shards of a bucket.
pub const SHARDS_MAX: usize = 1024;
/// The maximum total length of the shards' first keys. The bucket's row must fit in a message.
const BOUNDARIES_MAX_BYTES: usize = 128 << 10;

/// A range of keys that is moving from one shard to another.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Move {
    /// The shard that the range leaves.
    pub source: ShardId,
    /// The shard that it enters: a new one, or the one after the source.
    pub destination: ShardId,
    /// The range, which ends where the source ends.
    pub keys: KeySpan,
    /// The progress.
    pub stage: Stage,
    /// When the move started, in milliseconds since the Unix epoch.
    pub started_ms: u64,
    /// The estimated size of the range's rows, for progress reports.
    pub bytes: u64,
    /// The rows that are currently counted twice.
    pub overlap: Option<Overlap>,
}

/// The progress of a move.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Stage {
    /// The source serves the range, and its rows are being copied.
    Copying,
    /// Both shards serve the range together.
    Joint,
    /// The destination serves the range, and the source is removing its rows.
    Moved,
    /// The source serves the range, and the destination is removing its copies.
    Abandoned,
}

/// A shard that stores rows which another shard serves, so that its usage is too high.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Overlap {
    /// The shard.
    pub shard: ShardId,
    /// The usage of the moving range when the stage was entered.
    pub range: Usage,
    /// The usage of the shard's other keys at that time.
    pub rest: Usage,
}

/// A change of a shard map.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Change {
    /// Start to move the keys from `from` to the end of their shard.
    Start {
        /// The first key. If a shard starts there, all of it moves.
        from: RowKey,
        /// A random ID for a new shard, or the ID of the next shard.
        destination: ShardId,
        /// See [`Move::started_ms`].
        now_ms: u64,
        /// See [`Move::bytes`].
        bytes: u64,
        /// The rows that will be counted twice, if the destination is an existing shard.
        overlap: Option<Overlap>,
    },
    /// Enter the joint stage, with the highest [purge watermark](crate::tombstone) on a quorum of the fenced source.
    Join(Stamp),
    /// Hand the range over to the destination, with the overlap of the source.
    Commit(Option<Overlap>),
    /// Leave the range in the source.
    Abandon,
    /// Remove the finished move from the map.
    Finish,
}

/// Why a map cannot be changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rejected {
    /// The bucket is being deleted, or has been.
    Inactive,
    /// The move in progress, or its absence, does not allow the change.
    WrongStage,
    /// The destination is neither new nor the next shard.
    WrongDestination,
    /// The map has reached its maximum size.
    Full,
}

/// One step of the node that drives a move. It works under one version of the map, and a step that fails is repeated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum MoverStep {
    /// Send the destination's [header](super::Header), which includes its fence, to a quorum of its replicas.
    FenceDestination,
    /// Send the source's header to a quorum of its replicas, and record the highest purge watermark in the replies.
    FenceSource,
    /// Copy the settled rows of the range, as far as possible.
    Precopy,
    /// Copy every settled row of the range to a quorum of the destination, and settle every other row in both shards.
    Transfer,
    /// Wait until a quorum of each shard has removed the rows that have [moved out](super::Fence::removable_keys) of
    /// it.
    AwaitRemoval,
}

impl Stage {
    /// Whether it is still undecided where the range ends up.
    pub fn is_open(self) -> bool {
        matches!(self, Stage::Copying | Stage::Joint)
    }

    /// The steps that precede the next change of the map, in order.
    pub fn steps<R: Rules>(self) -> Vec<MoverStep> {
        use MoverStep::{AwaitRemoval, FenceDestination, FenceSource, Precopy, Transfer};
        match self {
            Stage::Copying if R::has_flaw(Flaw::DestinationNotFenced) => alloc::vec![FenceSource, Precopy],
            Stage::Copying => alloc::vec![FenceDestination, FenceSource, Precopy],
            Stage::Joint if R::has_flaw(Flaw::SecondPassSkipped) => alloc::vec![FenceSource],
            Stage::Joint => alloc::vec![Transfer],
            Stage::Moved | Stage::Abandoned => alloc::vec![FenceDestination, FenceSource, AwaitRemoval],
        }
    }
}

impl Overlap {
    /// Estimates the usage of the shard's own keys. The shard has between none and all of the range's rows, so the
    /// error is at most the size of the range, and is zero if no client has changed the shard.
    pub fn correct(&self, reported: Usage) -> Usage {
        let estimate = |reported: u64, range: u64, rest: u64| rest.clamp(reported.saturating_sub(range), reported);
        Usage {
            objects: estimate(reported.objects, self.range.objects, self.rest.objects),
            bytes: estimate(reported.bytes, self.range.bytes, self.rest.bytes),
            uploads: reported.uploads,
            is_exact: false,
        }
    }
}

impl ShardMap {
    /// The next map. It must replace this one by compare-and-swap on the bucket's row, whose state is `state` and whose
    /// versioned [gate](crate::gate) is `gate`. The map of a bucket that is being deleted does not change, so the
    /// deletion knows all gates.
    pub fn changed<R: Rules>(&self, change: Change, state: &BucketState, gate: GateState) -> Result<Self, Rejected> {
        if *state != BucketState::Active && !R::has_flaw(Flaw::MovesDuringDeletion) {
            return Err(Rejected::Inactive);
        }
        let mut next = self.clone();
        next.version += 1;
        if gate.ballot > next.gate.ballot {
            next.gate = gate;
        }
        let moving = match (change, next.moving.take()) {
            (Change::Start { from, destination, now_ms, bytes, overlap }, None) => {
                let (source, keys) = self.range_to_move(from, destination)?;
                Move { source, destination, keys, stage: Stage::Copying, started_ms: now_ms, bytes, overlap }
            }
            (Change::Join(watermark), Some(moving)) if moving.stage == Stage::Copying => {
                next.watermark = next.watermark.max(watermark);
                let stage = Stage::Joint;
                Move { stage, ..moving }
            }
            (Change::Commit(overlap), Some(moving)) if moving.stage == Stage::Joint => {
                next.hand_over(&moving);
                let stage = Stage::Moved;
                Move { stage, overlap, ..moving }
            }
            (Change::Abandon, Some(moving)) if self.can_abandon::<R>() => {
                let stage = Stage::Abandoned;
                let overlap = None;
                Move { stage, overlap, ..moving }
            }
            (Change::Finish, Some(moving)) if !moving.stage.is_open() => return Ok(next),
            _ => return Err(Rejected::WrongStage),
        };
        for shard in &mut next.shards {
            if [moving.source, moving.destination].contains(&shard.id) {
                shard.version = next.version;
            }
        }
        next.moving = Some(moving);
        Ok(next)
    }

    /// Whether the move can be abandoned. A move to an existing shard cannot, because that shard would keep its copies,
    /// and serve them after a later move.
    pub fn can_abandon<R: Rules>(&self) -> bool {
        self.moving.as_ref().is_some_and(|moving| {
            let is_new = self.shards.iter().all(|shard| shard.id != moving.destination);
            moving.stage == Stage::Copying && (is_new || R::has_flaw(Flaw::KeyReturnsToShard))
        })
    }

    fn range_to_move(&self, from: RowKey, destination: ShardId) -> Result<(ShardId, KeySpan), Rejected> {
        let index = self.index_of(&from);
        let is_next = self.shards.get(index + 1).is_some_and(|next| next.id == destination);
        if !is_next && self.counted_ids().contains(&destination) {
            return Err(Rejected::WrongDestination);
        }
        let source = &self.shards[index];
        let bytes: usize = self.shards.iter().map(|shard| shard.start.len()).sum();
        let is_full = self.shards.len() >= SHARDS_MAX || bytes + from.len() > BOUNDARIES_MAX_BYTES;
        if is_full && from != source.start {
            return Err(Rejected::Full);
        }
        let to = self.span(index).to;
        Ok((source.id, KeySpan { from, to }))
    }

    fn hand_over(&mut self, moving: &Move) {
        let index = self.index_of(&moving.keys.from);
        let start = moving.keys.from.clone();
        match self.shards.get_mut(index + 1) {
            Some(next) if next.id == moving.destination => next.start = start,
            Some(_) | None => {
                let id = moving.destination;
                let version = self.version;
                let created_ms = moving.started_ms;
                let shard = Shard { id, start, version, created_ms };
                self.shards.insert(index + 1, shard);
            }
        }
        if self.shards[index].start == moving.keys.from {
            self.shards.remove(index);
        }
    }
}
