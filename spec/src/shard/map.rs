//! The map of a bucket's [shards](super), and the routing of requests.
//!
//! A [`Move`] transfers a range of keys from a source shard to a destination. In its [joint stage](Stage::Joint), a
//! request needs a quorum of both.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::fence::{Fence, Header};
use super::keys::{KeySpan, ShardId};
use super::moves::{Move, Stage};
use crate::flaw::{Flaw, Rules};
use crate::gate::GateState;
use crate::quorum::{NodeId, ReplicaSets};
use crate::row::{BucketId, RowKey};
use crate::stamp::Stamp;

/// The shards of a bucket, and at most one move.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ShardMap {
    pub(super) bucket: BucketId,
    pub(super) version: u64,
    /// In key order. The first one starts at the empty key.
    pub(super) shards: Vec<Shard>,
    pub(super) moving: Option<Move>,
    /// The highest [purge watermark](crate::tombstone) of any source so far.
    pub(super) watermark: Stamp,
    /// The bucket's versioned [gate](crate::gate) at the last change.
    pub(super) gate: GateState,
}

/// A shard, which ends where the next one starts.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Shard {
    /// The shard's ID.
    pub id: ShardId,
    /// The shard's first key.
    pub start: RowKey,
    /// The version of the shard's [fence](crate::shard::Fence).
    pub version: u64,
    /// When the move that created it started, in milliseconds since the Unix epoch.
    pub created_ms: u64,
}

/// The shards that serve a key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Route {
    /// The shard that has the key.
    pub shard: ShardId,
    /// A second shard, whose quorum is also required.
    pub joint: Option<ShardId>,
    /// The exclusive end of the keys that have this route, or `None` if all higher keys have it.
    pub end: Option<RowKey>,
}

impl Route {
    /// The key at which a scan must stop. The shard's rows beyond it may be stale.
    pub fn scan_end<R: Rules>(&self) -> Option<&RowKey> {
        self.end.as_ref().filter(|_| !R::has_flaw(Flaw::ScanPassesShardEnd))
    }

    /// Whether requests for the key reach this shard.
    pub fn includes(&self, shard: ShardId) -> bool {
        self.shard == shard || self.joint == Some(shard)
    }
}

impl ShardMap {
    /// The map of a bucket that has never been split. It has version 0, and is not stored.
    pub fn single(bucket: BucketId) -> Self {
        let first = Shard { id: bucket, start: RowKey::new(), version: 0, created_ms: 0 };
        ShardMap {
            bucket,
            version: 0,
            shards: alloc::vec![first],
            moving: None,
            watermark: Stamp::ZERO,
            gate: GateState::default(),
        }
    }

    /// The bucket.
    pub fn bucket(&self) -> BucketId {
        self.bucket
    }

    /// The number of changes so far.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// The shards, in key order. A new destination is added when its range has moved.
    pub fn shards(&self) -> &[Shard] {
        &self.shards
    }

    /// The move in progress.
    pub fn current_move(&self) -> Option<&Move> {
        self.moving.as_ref()
    }

    /// The position of the shard that has a key.
    pub fn index_of(&self, key: &[u8]) -> usize {
        let above = self.shards.partition_point(|shard| *shard.start <= *key);
        above.saturating_sub(1)
    }

    /// The keys of the shard at a position.
    pub fn span(&self, index: usize) -> KeySpan {
        KeySpan {
            from: self.shards[index].start.clone(),
            to: self.shards.get(index + 1).map(|next| next.start.clone()),
        }
    }

    /// The shards that serve a key.
    pub fn route<R: Rules>(&self, key: &[u8]) -> Route {
        let index = self.index_of(key);
        let shard = self.shards[index].id;
        let end = self.span(index).to;
        let joint = None;
        let Some(moving) = self.moving.as_ref().filter(|moving| moving.source == shard) else {
            return Route { shard, joint, end };
        };
        let (shard, joint) = match moving.stage {
            Stage::Copying if R::has_flaw(Flaw::DestinationServesWhileCopying) => (moving.destination, None),
            Stage::Joint => (shard, Some(moving.destination)),
            Stage::Copying | Stage::Moved | Stage::Abandoned => return Route { shard, joint, end },
        };
        if *key < *moving.keys.from {
            Route { shard: moving.source, joint: None, end: Some(moving.keys.from.clone()) }
        } else {
            Route { shard, joint, end }
        }
    }

    /// How a repair or a layout sync settles a row that `shard` stores: through the map, or not at all if the shard
    /// does not serve the key. Settling the row in the destination alone would choose "absent" under a high ballot. The
    /// map must have been read after the row, because the destination may have started to serve.
    pub fn repair_route<R: Rules>(&self, shard: ShardId, key: &[u8]) -> Option<Route> {
        let route = self.route::<R>(key);
        if R::has_flaw(Flaw::RepairBypassesMap) {
            let joint = None;
            return Some(Route { shard, joint, ..route });
        }
        route.includes(shard).then_some(route)
    }

    /// The fence of a shard that this map or an earlier one names.
    pub fn fence(&self, shard: ShardId) -> Fence {
        let index = self.shards.iter().position(|listed| listed.id == shard);
        let moving = self.moving.as_ref().filter(|moving| moving.stage.is_open());
        let (stable, end) = match (index.map(|index| self.span(index)), moving) {
            (Some(span), Some(moving)) if moving.source == shard => {
                let to = Some(moving.keys.from.clone());
                (KeySpan { from: span.from, to }, span.to)
            }
            (Some(span), _) => (span.clone(), span.to),
            (None, Some(moving)) if moving.destination == shard => (KeySpan::EMPTY, moving.keys.to.clone()),
            (None, _) => (KeySpan::EMPTY, Some(RowKey::new())),
        };
        Fence {
            bucket: self.bucket,
            shard,
            version: index.map_or(self.version, |index| self.shards[index].version),
            stable,
            end,
        }
    }

    /// The [`Header`] that requests to a shard carry.
    pub fn header<R: Rules>(&self, shard: ShardId) -> Header {
        let mut header = Header::from(self.fence(shard));
        if !R::has_flaw(Flaw::FloorNotInherited) {
            header.watermark = self.watermark;
        }
        if !R::has_flaw(Flaw::GateNotInherited) {
            header.gate = self.gate;
        }
        header
    }

    /// The IDs under which the bucket's data is counted: those of its shards, and its own, which has the annotations.
    pub fn counted_ids(&self) -> Vec<ShardId> {
        let shards = self.shards.iter().map(|shard| shard.id);
        let others = shards.filter(|id| *id != self.bucket);
        [self.bucket].into_iter().chain(others).collect()
    }

    /// The shards whose gates follow the bucket's row. A deletion of the bucket takes them from the map as it was when
    /// the deletion started.
    pub fn gates(&self) -> Vec<ShardId> {
        let mut gates = self.counted_ids();
        let destination = self.moving.as_ref().map(|moving| moving.destination);
        let destination = destination.filter(|destination| !gates.contains(destination));
        gates.extend(destination);
        gates
    }
}

/// The ID of a destination's replica in a joint quorum. One node can be a replica of both shards, and then replies for
/// each. The function is its own inverse.
pub const fn destination_member(node: NodeId) -> NodeId {
    NodeId(!node.0)
}

/// The quorum of the joint stage: a quorum of the source, and one of the destination.
pub fn joint_quorum<R: Rules>(source: &ReplicaSets, destination: &ReplicaSets) -> ReplicaSets {
    let source = source.iter().filter(|_| !R::has_flaw(Flaw::JointSkipsSource));
    let destination = destination.iter().filter(|_| !R::has_flaw(Flaw::JointSkipsDestination));
    let destination = destination.map(|set| set.with_mapped_ids(destination_member));
    source.cloned().chain(destination).collect()
}
