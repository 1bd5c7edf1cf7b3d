//! Where a layout sync or a repair settles a row that may belong to a [shard](super).
//!
//! The replicas of one partition cannot settle such a row among themselves, because another shard may serve it. It is
//! settled through the shard map instead, like a client's request, and the chosen value is then copied.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;

use super::fence::Fence;
use super::keys::ShardId;
use super::map::{ShardMap, destination_member, joint_quorum};
use crate::flaw::{Flaw, Rules};
use crate::quorum::{NodeId, ReplicaSets, Verdict, Vote};
use crate::row::BucketId;

/// The information about shards that one sync has collected.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct RepairRouter {
    /// The buckets of the shards whose fences have rejected a request. This node may not have those fences yet.
    buckets: BTreeMap<ShardId, BucketId>,
    /// The maps that were read after the current page had been pulled.
    maps: BTreeMap<BucketId, Arc<ShardMap>>,
}

/// The next step for a row that must be settled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RepairRoute {
    /// The row is not known to belong to a sharded bucket, so the replicas of its partition settle it.
    InPartition,
    /// The driver must read this bucket's map, pass it to [`RepairRouter::on_map`], and route the row again.
    ReadMap(BucketId),
    /// The shard does not serve the row, so the sync skips it.
    Skip,
    /// The row is settled through this bucket's map.
    ThroughMap(BucketId),
}

impl RepairRouter {
    /// Handles the start of a page. Its rows may be newer than the maps that were read so far.
    pub fn on_page(&mut self) {
        self.maps.clear();
    }

    /// Handles a replica's rejection of a request without a fence.
    pub fn on_resharded(&mut self, shard: ShardId, bucket: BucketId) {
        self.buckets.insert(shard, bucket);
    }

    /// Handles the result of a linearizable read of a bucket's map.
    pub fn on_map(&mut self, bucket: BucketId, map: Arc<ShardMap>) {
        self.maps.insert(bucket, map);
    }

    /// Routes a row with the object key `key`. `fence` is this replica's fence for the row's shard.
    pub fn route<R: Rules>(&self, shard: ShardId, key: &[u8], fence: Option<&Fence>) -> RepairRoute {
        let Some(&bucket) = self.buckets.get(&shard).or(fence.map(|fence| &fence.bucket)) else {
            return RepairRoute::InPartition;
        };
        match self.maps.get(&bucket).map(|map| map.repair_route::<R>(shard, key)) {
            None => RepairRoute::ReadMap(bucket),
            Some(None) => RepairRoute::Skip,
            Some(Some(_)) => RepairRoute::ThroughMap(bucket),
        }
    }
}

/// The quorum on which a sync settles a row in the joint stage, although some replicas are full (model-checked as claim
/// `full-replicas`). It is valid only as long as the map and the views of both shards stay the same.
///
/// As [in a single partition](crate::layout::SyncInput::Unstored), a vote that was not stored counts only in the older
/// layouts of its shard. The voter has stored the view and the fence, so every competing operation needs a majority of
/// a newest layout, whose votes are stored. Neither shard purges a tombstone of the row under that fence.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct JointRepair {
    source: ReplicaSets,
    destination: ReplicaSets,
    /// The members whose votes do not count in a newest layout.
    full: BTreeSet<NodeId>,
}

/// How a [`JointRepair`] continues after a vote that a full replica has not stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UnstoredVote {
    /// The vote counts like a stored one.
    Count,
    /// The attempt starts again on this quorum, in which the replica's next vote can count.
    Restart(ReplicaSets),
    /// A newest layout has no majority with space. The attempt starts again on this quorum, the ordinary one, and counts
    /// only stored votes.
    Abandon(ReplicaSets),
}

impl JointRepair {
    /// Starts with the [`joint_quorum`] of these replicas.
    pub fn new(source: ReplicaSets, destination: ReplicaSets) -> Self {
        JointRepair { source, destination, full: BTreeSet::new() }
    }

    /// Handles an unstored vote from a member of the joint quorum.
    pub fn on_unstored<R: Rules>(&mut self, member: NodeId) -> UnstoredVote {
        if !self.full.insert(member) || R::has_flaw(Flaw::UnstoredVoteCounts) {
            return UnstoredVote::Count;
        }
        let mut source = self.source.clone();
        let mut destination = self.destination.clone();
        for member in &self.full {
            source.exclude_from_last(1, *member);
            destination.exclude_from_last(1, destination_member(*member));
        }
        let quorum = joint_quorum::<R>(&source, &destination);
        match quorum.verdict(|_| Vote::Open) {
            Verdict::Impossible => UnstoredVote::Abandon(joint_quorum::<R>(&self.source, &self.destination)),
            Verdict::Pending | Verdict::Reached => UnstoredVote::Restart(quorum),
        }
    }
}
