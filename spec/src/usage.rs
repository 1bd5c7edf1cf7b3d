//! The quorum read for bucket usage (model-checked as claim `usage`).
//!
//! Each replica of a bucket's index maintains totals of its rows. A replica may have missed a write, or may hold one
//! that is not acknowledged yet, so a result is *exact* only if a majority reports the same rows. That majority
//! intersects the quorum of every acknowledged write: the result includes every object whose write was acknowledged
//! before the query, and no object whose deletion was. If no majority agrees, the result is the most frequent report,
//! and is marked as inexact.

use serde::{Deserialize, Serialize};

use crate::flaw::{Flaw, Rules};
use crate::layout::{Knowledge, Partition, View};
use crate::quorum::{NodeId, ReplicaSets, Verdict, Vote};

/// The usage of a bucket, or of one shard of its index.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Usage {
    /// The number of objects.
    pub objects: u64,
    /// The total size of the objects and their annotations.
    pub bytes: u64,
    /// The number of multipart uploads that are neither complete nor aborted.
    pub uploads: u64,
    /// Whether a majority of the replicas agrees on these totals.
    pub is_exact: bool,
}

/// The totals of one replica. The fields have the same meaning as in [`Usage`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Report {
    /// See [`Usage::objects`].
    pub objects: u64,
    /// See [`Usage::bytes`].
    pub bytes: u64,
    /// See [`Usage::uploads`].
    pub uploads: u64,
    /// The wrapping sum of the IDs of the operations that wrote the counted rows. Two replicas that each missed a
    /// different write can have equal totals, but differ here.
    pub written_by: u64,
}

/// The replicas to query: those of the oldest active layout, a majority of which holds every acknowledged write (claim
/// C7).
pub fn voters<R: Rules>(knowledge: &Knowledge, partition: Partition) -> ReplicaSets {
    let view = knowledge.view(partition);
    let layout = if R::has_flaw(Flaw::UsageOfNewestLayout) { view.hi } else { view.lo };
    knowledge.replica_sets::<R>(partition, View { lo: layout, hi: layout })
}

/// Evaluates the reports that have arrived from `voters`, at most one from each. Returns `None` if there are none.
pub fn estimate<R: Rules>(
    voters: &ReplicaSets,
    reports: impl Iterator<Item = (NodeId, Report)> + Clone,
) -> Option<Usage> {
    let quorum_reduction = usize::from(R::has_flaw(Flaw::UsageBelowQuorum));
    let has_quorum = |candidate: &Report| {
        let vote = |node| match reports.clone().find(|(from, _)| *from == node) {
            Some((_, report)) if report.agrees_with::<R>(candidate) => Vote::Yes,
            Some(_) => Vote::No,
            None => Vote::Open,
        };
        voters.verdict_short_of(quorum_reduction, vote) == Verdict::Reached
    };
    let all_reports = || reports.clone().map(|(_, report)| report);
    if let Some(agreed) = all_reports().find(has_quorum) {
        return Some(agreed.usage(true));
    }
    let support = |report: &Report| (all_reports().filter(|other| other == report).count(), *report);
    Some(all_reports().max_by_key(support)?.usage(false))
}

impl Usage {
    /// The sum of two shards, which is exact only if both are.
    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        Usage {
            objects: self.objects.wrapping_add(other.objects),
            bytes: self.bytes.wrapping_add(other.bytes),
            uploads: self.uploads.wrapping_add(other.uploads),
            is_exact: self.is_exact && other.is_exact,
        }
    }
}

impl Report {
    fn agrees_with<R: Rules>(&self, other: &Report) -> bool {
        self == other || (R::has_flaw(Flaw::UsageComparesTotals) && self.usage(true) == other.usage(true))
    }

    fn usage(&self, is_exact: bool) -> Usage {
        Usage { objects: self.objects, bytes: self.bytes, uploads: self.uploads, is_exact }
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;
    use crate::flaw::Sound;

    /// The object count and exactness for reports of five replicas, each given as `(objects, written_by)`.
    fn evaluate(reports: &[(u64, u64)]) -> Option<(u64, bool)> {
        let voters = ReplicaSets::new(vec![(0..5).map(NodeId).collect()]);
        let report = |(objects, written_by): &(u64, u64)| Report {
            objects: *objects,
            written_by: *written_by,
            ..Report::default()
        };
        let usage = estimate::<Sound>(&voters, (0..).map(NodeId).zip(reports.iter().map(report)));
        usage.map(|usage| (usage.objects, usage.is_exact))
    }

    #[test]
    fn usage_is_exact_only_if_a_majority_holds_the_same_rows() {
        assert_eq!(evaluate(&[(9, 1), (2, 7), (2, 7), (2, 7)]), Some((2, true)));
        assert_eq!(evaluate(&[(2, 7), (2, 7), (2, 8)]), Some((2, false)));
    }

    #[test]
    fn inexact_usage_is_the_most_frequent_report_and_then_the_largest() {
        assert_eq!(evaluate(&[(9, 1), (2, 7), (2, 7)]), Some((2, false)));
        assert_eq!(evaluate(&[(2, 7), (9, 1), (3, 3)]), Some((9, false)));
        assert_eq!(evaluate(&[]), None);
    }

    #[test]
    fn sum_of_shards_is_inexact_if_one_shard_is() {
        let shard = |count, is_exact| Usage { objects: count, bytes: 10 * count, uploads: 2 * count, is_exact };
        assert_eq!(shard(1, true).plus(shard(2, true)), shard(3, true));
        assert_eq!(shard(1, true).plus(shard(2, false)), shard(3, false));
    }
}
