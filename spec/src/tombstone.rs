//! Purging tombstones (model-checked as claim C9).
//!
//! A delete leaves a tombstone, so that a delayed message cannot restore the deleted value. Replicas can later purge
//! the row, provided that they keep one stamp per partition, the purge watermark or *watermark*. For a row that it does
//! not hold, a replica rejects every stamp at or below its watermark. The watermark thus replaces any number of
//! tombstones.
//!
//! Model checking showed that each of these conditions is necessary at the time of a purge:
//!
//! - Every member of *every* active layout has reported, under exactly the purging node's [view](View), that it holds
//!   exactly this tombstone ([`report`], [`Reports`]). A majority is not enough, because another replica could restore
//!   the deleted value. A newer value is not enough either: a replica that skipped the tombstone may have returned the
//!   deleted value in a promise above the tombstone, and no watermark rejects that ballot. A view change invalidates
//!   the reports, because a node that left and re-entered has lost the rows that it reported.
//! - The purging node is a replica of the newest layout, and has promised nothing above the tombstone, because the
//!   promise would be purged with the row. A row with such a promise, or with only a promise, is
//!   [settled](crate::register::Settle) first ([`is_unsettled`]).
//! - No sync is in progress on the purging node ([`SyncActivity`]). A row that a majority agreed on during the pull may
//!   have been deleted and purged since. The copy cannot check the watermark, because a new owner's rows are older than
//!   the watermarks that it receives.
//!
//! Reports remain valid as long as any node uses their view, so it does not matter who collected them. A purge request
//! carries the view of the reports, and passes the same epoch fencing as any other request.
//!
//! While a purge is in progress, anti-entropy ignores differences in old tombstones ([`Periods`]).
//!
//! The cost falls on old live rows that are missing on a replica whose watermark has risen, because they cannot be
//! written back there. A read detects this and settles the row.
//!
//! The age at which tombstones are purged also limits how long a retried conditional delete is recognised. Until the
//! purge, the retry finds its own operation ID in the tombstone and succeeds. Afterwards, its precondition fails.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::flaw::{Flaw, Rules};
use crate::layout::{Knowledge, LayoutVersion, Partition, View};
use crate::quorum::{NodeId, ReplicaSets, Verdict, Vote};
use crate::register::{Cell, Content, Value};
use crate::stamp::Stamp;

/// The ballot that a replica reports for a row; zero if the row is missing.
///
/// The watermark must not be reported for a missing row, even if it is as high as the tombstone. That would prove that
/// the replica has purged this tombstone only if the partition had a single row. Other rows may have raised the
/// watermark, and a sync may be about to store a copy of the deleted value, because copies do not check the watermark
/// ([`Flaw::FloorTakenForReport`]).
pub fn report<V: Value>(cell: &Cell<V>) -> Stamp {
    cell.ballot()
}

/// The ballots that the replicas of a partition reported for one row, all under the same view.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Reports {
    sets: ReplicaSets,
    reported: BTreeMap<NodeId, Stamp>,
}

/// Whether a sync may still store pulled rows of the partition on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SyncActivity {
    /// No sync is in progress.
    Quiet,
    /// A sync has started to pull, and has not stored all rows yet.
    Pulling,
}

/// Determines which tombstones anti-entropy compares, given that purges are in progress.
///
/// Replicas purge a tombstone at different times, so digests omit old tombstones, and all replicas must omit the same
/// ones. Time is divided into periods that are the same on every node, so a replica needs only a few tombstone digests:
/// one per period. Only the current and the previous period are compared, whose tombstones are younger than half the
/// purge age. The other half allows for clock skew, and for nodes that are configured with a different age.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Periods {
    length_us: u64,
}

impl Periods {
    /// The periods for tombstones that are purged at the age `age_us`.
    pub fn of_age(age_us: u64) -> Self {
        const PERIODS_PER_AGE: u64 = 4;
        Periods { length_us: (age_us / PERIODS_PER_AGE).max(1) }
    }

    /// The start of the period that contains `time_us`.
    pub fn start_of(self, time_us: u64) -> u64 {
        time_us - time_us % self.length_us
    }

    /// The time of the oldest tombstones that are compared at `now_us`.
    pub fn compared_since(self, now_us: u64) -> u64 {
        self.start_of(now_us).saturating_sub(self.length_us)
    }

    /// The time of the oldest tombstones whose digests must be kept. Older ones are never compared again, even by a
    /// node whose clock is slightly behind.
    pub fn kept_since(self, now_us: u64) -> u64 {
        self.compared_since(now_us).saturating_sub(self.length_us)
    }
}

impl SyncActivity {
    /// The state of a node that is synced for the layout `synced`, and whose newest layout is `newest`. A pending sync
    /// is retried until it completes, so it counts as pulling even between two tries.
    pub fn of(in_progress: SyncActivity, synced: LayoutVersion, newest: LayoutVersion) -> Self {
        if synced < newest { SyncActivity::Pulling } else { in_progress }
    }
}

impl Reports {
    /// Starts to collect reports from `sets`, the replicas of every layout in a view.
    pub fn new(sets: ReplicaSets) -> Self {
        Reports { sets, reported: BTreeMap::new() }
    }

    /// The nodes that must report.
    pub fn reporters(&self) -> Vec<NodeId> {
        self.sets.members()
    }

    /// Records the ballot that `from` [reported](report).
    pub fn insert(&mut self, from: NodeId, ballot: Stamp) {
        let highest = self.reported.entry(from).or_default();
        *highest = ballot.max(*highest);
    }

    /// Whether every replica reported exactly the tombstone with this ballot.
    ///
    /// A replica accepts a tombstone only if it has promised no higher ballot. So every promise that returned the
    /// deleted value has a ballot that the tombstone, and later the watermark, rejects.
    pub fn allow<R: Rules>(&self, tombstone: Stamp) -> bool {
        let counts =
            |ballot: &Stamp| *ballot == tombstone || (*ballot > tombstone && R::has_flaw(Flaw::NewerTakenForTombstone));
        let holds = |node: &NodeId| self.reported.get(node).is_some_and(counts);
        if R::has_flaw(Flaw::ForgetsAfterMajority) {
            let vote = |node| if holds(&node) { Vote::Yes } else { Vote::No };
            return self.sets.verdict(vote) == Verdict::Reached;
        }
        let sets = self.sets.clone();
        let required = if R::has_flaw(Flaw::ForgetsAskingNewest) { sets.newest_only() } else { sets };
        let members = required.members();
        !members.is_empty() && members.iter().all(holds)
    }
}

/// Whether the node `me` may purge rows on the basis of reports that were made under `view`.
pub fn may_purge<R: Rules>(
    knowledge: &Knowledge,
    me: NodeId,
    partition: Partition,
    view: View,
    activity: SyncActivity,
) -> bool {
    let is_replica = knowledge.newest().is_some_and(|newest| newest.holds(me, partition));
    let is_idle = activity == SyncActivity::Quiet || R::has_flaw(Flaw::ForgetsWhilePulling);
    is_replica && is_idle && (knowledge.view(partition) == view || R::has_flaw(Flaw::ReportsKeptAcrossViews))
}

/// The watermark of the partition after purging the tombstone with this ballot, which the [`Reports`] must allow. The
/// watermark and the removal of the row must be committed atomically. Returns `None` if the row must be kept, because
/// it has changed or has promised a higher ballot.
pub fn watermark_after_purge<V: Value, R: Rules>(cell: &Cell<V>, watermark: Stamp, tombstone: Stamp) -> Option<Stamp> {
    let holds_tombstone = tombstone_ballot(cell) == Some(tombstone);
    let has_no_higher_promise = cell.promised <= tombstone || R::has_flaw(Flaw::PromiseForgotten);
    (holds_tombstone && has_no_higher_promise).then(|| watermark.max(tombstone))
}

/// The row's ballot, if the row is a tombstone.
pub fn tombstone_ballot<V: Value>(cell: &Cell<V>) -> Option<Stamp> {
    let accepted = cell.accepted.as_ref()?;
    match accepted.content {
        Content::Value(_) => None,
        Content::Tombstone => Some(accepted.ballot),
    }
}

/// Whether the row must be settled before it can be purged, because it holds only a promise, or a tombstone below a
/// promise. The coordinator that obtained the promise has failed or is slow, and settling supersedes its ballot.
pub fn is_unsettled<V: Value>(cell: &Cell<V>) -> bool {
    let has_no_value = cell.accepted.as_ref().is_none_or(|accepted| accepted.content == Content::Tombstone);
    has_no_value && cell.has_open_promise()
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;
    use crate::flaw::Sound;
    use crate::register::tests::Text;
    use crate::register::{Accepted, Fetch, Reply, Request};

    fn stamp(time: u64) -> Stamp {
        Stamp::new(time, 1)
    }

    fn cell(promised: u64, ballot: u64, content: Content<Text>) -> Cell<Text> {
        let accepted = Accepted::anonymous(stamp(ballot), content);
        Cell { promised: stamp(promised), accepted: Some(accepted) }
    }

    #[test]
    fn every_replica_of_every_active_layout_has_to_report() {
        let sets = ReplicaSets::new(vec![[1, 2].map(NodeId).to_vec(), [2, 3].map(NodeId).to_vec()]);
        let mut reports = Reports::new(sets);
        for node in reports.reporters() {
            assert!(!reports.allow::<Sound>(stamp(5)), "{node:?} did not report");
            reports.insert(node, stamp(5));
        }
        assert!(reports.allow::<Sound>(stamp(5)) && !reports.allow::<Sound>(stamp(6)));
        assert!(!Reports::new(ReplicaSets::new(Vec::new())).allow::<Sound>(stamp(5)));
    }

    #[test]
    fn replica_with_newer_value_prevents_purge() {
        let mut reports = Reports::new(ReplicaSets::new(vec![[1, 2, 3].map(NodeId).to_vec()]));
        for (node, ballot) in [(1, 2), (2, 2), (3, 4)] {
            reports.insert(NodeId(node), stamp(ballot));
        }
        assert!(!reports.allow::<Sound>(stamp(2)));
    }

    #[test]
    fn compared_tombstones_span_two_periods_and_at_most_half_the_purge_age() {
        for age_us in [0, 3, 60, 61_000_000] {
            let periods = Periods::of_age(age_us);
            for now_us in (0..50).map(|step| 1_000_000_000 + step * (age_us / 17 + 1)) {
                let since_us = periods.compared_since(now_us);
                assert_eq!(periods.start_of(since_us), since_us);
                assert!(now_us - since_us <= (age_us / 2).max(1), "{age_us} {now_us}");
                assert_eq!(periods.start_of(periods.start_of(now_us) - 1), since_us);
                assert!(periods.kept_since(now_us) < since_us);
            }
        }
    }

    #[test]
    fn purge_requires_the_exact_tombstone_and_no_higher_promise() {
        let tombstone = |promised| cell(promised, 5, Content::Tombstone);
        let watermark = |cell: &Cell<Text>, ballot| watermark_after_purge::<Text, Sound>(cell, stamp(3), stamp(ballot));
        assert_eq!(watermark(&tombstone(5), 5), Some(stamp(5)));
        assert_eq!(watermark(&tombstone(5), 4), None, "different tombstone");
        assert_eq!(watermark(&tombstone(6), 5), None, "promise above the tombstone");
        assert_eq!(watermark(&cell(5, 5, Content::Value(Text("a"))), 5), None, "live row");
        assert_eq!(watermark_after_purge::<Text, Sound>(&tombstone(5), stamp(9), stamp(5)), Some(stamp(9)));
        assert!(is_unsettled(&tombstone(6)) && !is_unsettled(&tombstone(5)));
        let promise = Cell::<Text> { promised: stamp(1), accepted: None };
        assert!(is_unsettled(&promise) && !is_unsettled(&Cell::<Text>::default()));
    }

    #[test]
    fn missing_row_rejects_stamps_at_or_below_the_floor() {
        let has_no_value = Cell::<Text>::default();
        let late = cell(0, 5, Content::Value(Text("a"))).accepted.unwrap();
        let rejection = Reply::Nack { seen: stamp(5) };
        for request in [Request::Write(late.clone()), Request::WriteBack(late.clone()), Request::Accept(late.clone())] {
            assert_eq!(has_no_value.serve::<Sound>(stamp(5), &request).reply, rejection);
            assert_eq!(has_no_value.serve::<Sound>(stamp(4), &request).reply, Reply::Accept);
        }
        let read = has_no_value.serve::<Sound>(stamp(5), &Request::Read(Fetch::Full)).reply;
        assert_eq!(read, Reply::Row { accepted: None });
    }
}
