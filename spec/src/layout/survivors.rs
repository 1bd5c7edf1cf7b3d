//! What the preview of a [forced layout](Forced) may promise about the data on the survivors.
//!
//! A replica need not have the data of its partition. It can still be syncing, because a layout retires as soon as a majority
//! of its owners is synced. It can also be catching up after an outage, or after the loss of a disk. Only a comparison with a
//! quorum shows that it is complete, and only up to the start of that comparison.

use alloc::vec::Vec;

use super::force::Forced;
use super::table::{Layout, LayoutVersion, Partition};
use super::view::Knowledge;
use crate::quorum::NodeId;
use crate::share::Share;

/// The known state of one node's replica of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SurvivingReplica {
    /// The newest layout for which the node has announced a sync.
    pub synced: LayoutVersion,
    /// The time until which the replica is verified to have all acknowledged data, in microseconds since the Unix epoch. `None`
    /// if the node does not reply, has not compared the replica, or has found it incomplete.
    pub complete_until_us: Option<u64>,
}

/// How much of a partition the survivors have, from worst to best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SurvivingData {
    /// Too few survivors have finished their sync, so some data is lost.
    Unsynced,
    /// Too few survivors are known to be complete, so any data may be lost.
    Unverified,
    /// The survivors have all data that was acknowledged before this time, in microseconds since the Unix epoch.
    CompleteUntil(u64),
}

impl Forced {
    /// Assesses the survivors of a partition. `are_coded` selects the blocks of coded buckets, which need several survivors.
    ///
    /// Returns `None` if their state does not matter, because the partition is [gone](Forced::gone), loses no replica, or has its
    /// rows on a surviving majority. A majority is no such evidence for blocks, which a replica can lose while it keeps voting.
    pub fn surviving_data(
        &self,
        knowledge: &Knowledge,
        partition: Partition,
        are_coded: bool,
        replica_on: impl Fn(NodeId) -> SurvivingReplica,
    ) -> Option<SurvivingData> {
        let is_blocks = knowledge.newest()?.is_block_partition(partition);
        let is_doubtful = self.doubtful.contains(&partition);
        let active = || knowledge.since(knowledge.view(partition).lo);
        let loses_replica = active().any(|layout| self.lost.iter().any(|node| layout.holds(*node, partition)));
        let is_at_risk = is_doubtful || is_blocks && loses_replica;
        if !is_at_risk || self.gone.contains(&partition) {
            return None;
        }
        let assess = |layout: &Layout| {
            let is_source = |(node, share): &(NodeId, Share)| {
                let is_lost = self.lost.contains(node) || knowledge.lost().contains(node);
                let is_synced = Some(replica_on(*node).synced) >= knowledge.entered(*node, partition);
                !is_lost && is_synced && (!is_blocks || *share != Share::Nothing)
            };
            let sources = layout.shares(partition).filter(is_source);
            let sources = Vec::from_iter(sources.map(|(node, _)| replica_on(node)));
            let code = layout.code().filter(|_| is_blocks && are_coded);
            let needed = code.map_or(1, |code| usize::from(code.data()));
            if sources.len() < needed && is_doubtful {
                return SurvivingData::Unsynced;
            }
            // A comparison under an earlier layout can have verified another share, such as that of a witness.
            let current = sources.iter().filter(|source| source.synced >= layout.version);
            let mut times = Vec::from_iter(current.filter_map(|source| source.complete_until_us));
            times.sort_unstable();
            let latest = times.into_iter().nth_back(needed - 1);
            latest.map_or(SurvivingData::Unverified, SurvivingData::CompleteUntil)
        };
        active().map(assess).max()
    }
}

#[cfg(test)]
mod tests {
    use super::SurvivingData::{CompleteUntil, Unsynced, Unverified};
    use super::*;
    use crate::layout::{Epoch, View};

    const ROWS: Partition = Partition(0);
    const BLOCKS: Partition = Partition(1);

    /// Assesses a partition without the `lost` nodes. `replicas` has the synced layout and the verified time of each node.
    fn assess(
        knowledge: &Knowledge,
        partition: Partition,
        lost: &[u64],
        replicas: [(u64, Option<u64>); 4],
    ) -> Option<SurvivingData> {
        let forced = Forced::assess(knowledge, Epoch(1), lost.iter().copied().map(NodeId).collect());
        forced.surviving_data(knowledge, partition, false, |node| {
            let (synced, complete_until_us) = replicas[node.0 as usize - 1];
            SurvivingReplica { synced: LayoutVersion(synced), complete_until_us }
        })
    }

    #[test]
    fn only_a_verified_survivor_has_the_data() {
        let knowledge = Knowledge::of(Layout::test(4, 1, &[0, 1, 2]));
        for partition in [ROWS, BLOCKS] {
            let with_third = |third| {
                let replicas = [(1, Some(9)), (1, Some(9)), (1, third), (1, Some(9))];
                assess(&knowledge, partition, &[1, 2], replicas)
            };
            assert_eq!(with_third(None), Some(Unverified));
            assert_eq!(with_third(Some(5)), Some(CompleteUntil(5)));
        }
    }

    #[test]
    fn surviving_majority_has_the_rows_but_may_lack_the_blocks() {
        let knowledge = Knowledge::of(Layout::test(4, 1, &[0, 1, 2]));
        let unverified = [(1, None); 4];
        assert_eq!(assess(&knowledge, ROWS, &[1], unverified), None);
        assert_eq!(assess(&knowledge, BLOCKS, &[1], unverified), Some(Unverified));
        assert_eq!(assess(&knowledge, BLOCKS, &[4], unverified), None);
        let verified = [(1, Some(9)), (1, Some(7)), (1, Some(5)), (1, None)];
        assert_eq!(assess(&knowledge, BLOCKS, &[1], verified), Some(CompleteUntil(7)));
    }

    #[test]
    fn new_owner_counts_only_after_its_sync() {
        let first = Layout::test(4, 1, &[0, 1, 2]);
        let mut knowledge = Knowledge::of(first.clone());
        knowledge.learn(first.followed_by(&[1, 2, 3])).unwrap();
        let lo = LayoutVersion(2);
        let hi = LayoutVersion(2);
        knowledge.adopt_view(ROWS, View { lo, hi });
        let with_fourth = |fourth| assess(&knowledge, ROWS, &[2, 3], [(1, Some(9)), (2, None), (2, None), fourth]);
        assert_eq!(with_fourth((1, Some(5))), Some(Unsynced));
        assert_eq!(with_fourth((2, None)), Some(Unverified));
        assert_eq!(with_fourth((2, Some(5))), Some(CompleteUntil(5)));
    }
}
