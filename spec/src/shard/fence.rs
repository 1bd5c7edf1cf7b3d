//! The replica's side of the [sharding protocol](super): the *fence* with which it rejects requests under an older
//! shard map.
//!
//! The *mover* is the node that copies a range of keys from the source shard to the destination shard.

use serde::{Deserialize, Serialize};

use super::keys::{KeySpan, ShardId};
use crate::flaw::{Flaw, Rules};
use crate::gate::GateState;
use crate::row::{BucketId, RowKey};
use crate::stamp::Stamp;

/// The part of a shard map that the replicas of one shard store. A shard without a fence has version 0.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Fence {
    /// The bucket.
    pub bucket: BucketId,
    /// The shard.
    pub shard: ShardId,
    /// The version of the map that last changed this shard.
    pub version: u64,
    /// The keys that the shard serves and that are not moving.
    pub stable: KeySpan,
    /// The keys from here on are not in the shard, and never will be; `None` if it has no upper bound.
    pub end: Option<RowKey>,
}

/// The state that every request to a shard carries. The replica makes all of it durable before it serves the request.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Header {
    /// The fence according to the sender.
    pub fence: Fence,
    /// The lowest [purge watermark](crate::tombstone) with which the shard may serve. It covers the tombstones that
    /// earlier shards purged.
    pub watermark: Stamp,
    /// The versioned [gate](crate::gate) that the shard must [adopt](GateState::adopted), so that it rejects
    /// unversioned requests.
    pub gate: GateState,
}

impl Fence {
    /// The key of a shard's fence row.
    pub fn key(shard: ShardId) -> RowKey {
        [&b"f"[..], &shard.0].concat()
    }

    /// The shard of a fence row; `None` for all other rows.
    pub fn shard_of(row: &[u8]) -> Option<ShardId> {
        Some(BucketId(row.strip_prefix(b"f")?.try_into().ok()?))
    }

    /// The ballot of the fence's row. Repairs and syncs keep it, and copy the newest fence.
    pub fn ballot(&self) -> Stamp {
        Stamp::new(self.version, 0)
    }

    /// Whether a replica whose fence is `stored` must store this one before it serves the request that carries it.
    pub fn replaces<R: Rules>(&self, stored: Option<&Fence>) -> bool {
        stored.is_none_or(|stored| stored.version < self.version) && !R::has_flaw(Flaw::FenceNotAdopted)
    }

    /// Whether a replica with this fence rejects a request that carries a fence of this version.
    pub fn rejects<R: Rules>(&self, request_version: u64) -> bool {
        self.version > request_version && !R::has_flaw(Flaw::StaleMapServed)
    }

    /// Whether a replica with this fence may report or purge the tombstone of a key, for a request that carries a fence
    /// of this version. A key that is moving must not be purged: the source would lose a deletion that the mover has
    /// not copied. The destination would accept a late copy of the deleted value, because a copy ignores the purge
    /// watermark.
    pub fn allows_purge<R: Rules>(&self, request_version: u64, key: &[u8]) -> bool {
        let is_current = self.version == request_version || R::has_flaw(Flaw::PurgeUnderOlderFence);
        (is_current && self.stable.contains(key) && !self.is_frozen()) || R::has_flaw(Flaw::PurgesWhileMoving)
    }

    /// The keys whose rows the replica may remove without leaving tombstones. Keys below the shard's start are not
    /// among them, because they may be arriving under a newer fence.
    pub fn removable_keys<R: Rules>(&self) -> Option<KeySpan> {
        let from = if R::has_flaw(Flaw::SourceRemovesEarly) { self.stable.to.clone() } else { self.end.clone() };
        from.map(|from| KeySpan { from, to: None })
    }
}

impl From<Fence> for Header {
    /// The header of a request that neither reads a row for a client nor writes one.
    fn from(fence: Fence) -> Self {
        Header { fence, watermark: Stamp::ZERO, gate: GateState::default() }
    }
}
