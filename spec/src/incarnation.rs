//! Detection of a data directory that is an older copy (model-checked as claim `stale-copy`).
//!
//! A replica that is restored from a snapshot has lost promises and acknowledged writes, so it must never serve again.
//! Each run of a node is an *incarnation*. It reports its *commit position*, the number of the last durable commit in
//! its log, to its peers, and each peer [stores](updated_position) the latest [`Position`].
//!
//! The length of the log alone proves nothing: every start adds a commit, and so does every write that a stale copy
//! accepts from a peer that has missed the same writes. A node therefore keeps a [`History`] of its starts in its data
//! directory. Before it reports to a peer, it fetches the position that the peer has stored, and checks that its log
//! [contains](History::contains) that position. A failed check is recorded in the history, and is final.
//!
//! A snapshot that includes memory resumes the same incarnation, so the history cannot reveal it, and further commits
//! soon make its log as long as the lost one. But the snapshot also restores the last position that the process had
//! reported to each peer. A peer that has stored a later one has [received it from a lost run](was_reported).
//!
//! Only an [adoption](crate::layout::Forced::adoption) clears a rejection. A node that [applies](applies_adoption) one
//! also discards the positions that it has stored.
//!
//! Earlier releases do not record their starts, and the history can be lost. The check then uses an upper bound for the
//! end of an incarnation, so it can miss a stale copy, but never rejects a directory that is current.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::flaw::{Flaw, Rules};
use crate::layout::LayoutVersion;

/// The upper half of the ID of an incarnation whose start was recorded durably. Earlier releases choose all 64 bits at
/// random.
const RECORDED_TAG: u64 = 0x7265_636f;

/// A commit position that a node has reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Position {
    /// The ID of the incarnation that reported it.
    pub incarnation: u64,
    /// The last durable commit.
    pub commits: u64,
}

/// One start of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Start {
    /// A random number, which is the lower half of the incarnation's ID.
    pub nonce: u32,
    /// How often the log has been opened, including this time. Each opening adds one commit.
    pub number: u64,
    /// The position of the commit that this start added.
    pub opened_at: u64,
}

impl Start {
    /// The ID of the incarnation. `is_durable` is whether the history with this start has been persisted.
    pub fn incarnation(self, is_durable: bool) -> u64 {
        let upper = if is_durable { RECORDED_TAG << 32 } else { 0 };
        upper | u64::from(self.nonce)
    }
}

/// The starts of one data directory, and whether it was found to be stale.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct History {
    /// Oldest first. The last one is the running incarnation.
    starts: Vec<Start>,
    rejection: Option<u64>,
}

impl History {
    /// A history as it was persisted.
    pub fn new(starts: Vec<Start>, rejection: Option<u64>) -> Self {
        History { starts, rejection }
    }

    /// The recorded starts, oldest first.
    pub fn starts(&self) -> &[Start] {
        &self.starts
    }

    /// The commit that the directory was found to be missing, if any. Such a node does not serve.
    pub fn rejection(&self) -> Option<u64> {
        self.rejection
    }

    /// Records a start. The node persists the history before it contacts a peer.
    pub fn record_start<R: Rules>(&mut self, start: Start) {
        self.starts.push(start);
        if R::has_flaw(Flaw::RejectionNotPersisted) {
            self.rejection = None;
        }
    }

    /// Records that a peer has seen this commit, which the directory is missing.
    pub fn reject(&mut self, commit: u64) {
        self.rejection.get_or_insert(commit);
    }

    /// Clears the rejection, because the node [applies an adoption](applies_adoption).
    pub fn clear_rejection(&mut self) {
        self.rejection = None;
    }

    /// Drops all but the latest `keep_count` starts once every other storage node has accepted the running incarnation,
    /// and therefore has stored a position of that incarnation. Returns whether the history changed.
    pub fn prune<R: Rules>(&mut self, keep_count: usize, is_accepted_by_all: bool) -> bool {
        let excess = self.starts.len().saturating_sub(keep_count.max(1));
        let prunes = excess > 0 && (is_accepted_by_all || R::has_flaw(Flaw::UnconfirmedHistoryPruned));
        if prunes {
            self.starts.drain(..excess);
        }
        prunes
    }

    /// Whether the log contains a position that a peer has stored for this node, provided that it [was
    /// reported](was_reported).
    pub fn contains<R: Rules>(&self, position: Position) -> bool {
        let Some(running) = self.starts.last() else { return true };
        let is_reporter = |start: &Start| u64::from(start.nonce) == position.incarnation & u64::from(u32::MAX);
        if is_reporter(running) {
            return true;
        }
        if R::has_flaw(Flaw::RestartCountsAsProgress) {
            return position.commits <= running.opened_at;
        }
        match self.starts.iter().rposition(is_reporter) {
            Some(index) => position.commits <= self.end_of::<R>(index),
            None if R::has_flaw(Flaw::UnknownIncarnationAccepted) => position.commits < running.opened_at,
            // A recorded incarnation either precedes the history, or ran on another copy of the directory.
            None if position.incarnation >> 32 == RECORDED_TAG || R::has_flaw(Flaw::UnrecordedStartRejected) => {
                position.commits < self.starts[0].opened_at
            }
            None => position.commits < self.after_last_gap().opened_at,
        }
    }

    /// An upper bound for the last commit of an earlier incarnation. It is exact if the starts that are missing from
    /// the history failed before they wrote anything else.
    fn end_of<R: Rules>(&self, index: usize) -> u64 {
        let bound = |later: &Start| {
            let starts = if R::has_flaw(Flaw::FailedStartCountsAsProgress) {
                1
            } else {
                later.number.saturating_sub(self.starts[index].number).max(1)
            };
            later.opened_at.saturating_sub(starts)
        };
        // The next start gives the lowest bound, unless the log was rolled back without the history.
        self.starts[index + 1..].iter().map(bound).min().unwrap_or(u64::MAX)
    }

    /// The latest start whose predecessor is not in the history, which must not be empty.
    fn after_last_gap(&self) -> Start {
        let mut pairs = self.starts.windows(2);
        let gap = pairs.rfind(|pair| pair[0].number.checked_add(1) != Some(pair[1].number));
        gap.map_or(self.starts[0], |pair| pair[1])
    }
}

/// Whether this node can have reported the position that a peer has stored. `last_reports` has the last report to that
/// peer of the running incarnation, and of each earlier one that has persisted it.
pub fn was_reported<R: Rules>(last_reports: impl IntoIterator<Item = Position>, stored: Position) -> bool {
    let is_exceeded = |last: Position| last.incarnation == stored.incarnation && last.commits < stored.commits;
    !last_reports.into_iter().any(is_exceeded) || R::has_flaw(Flaw::RunningIncarnationTrusted)
}

/// Whether a node applies the adoption `version`. `recorded` is the last one that it has applied, or that has preceded a
/// rejection. The node encounters its latest adoption again at every start.
pub fn applies_adoption<R: Rules>(recorded: LayoutVersion, version: LayoutVersion) -> bool {
    version > recorded || R::has_flaw(Flaw::AdoptionAppliedAgain)
}

/// Decides on a position that the log does not contain, given the adoptions that this node and the peer have recorded.
///
/// Returns the adoption to record before the directory is rejected: the position is from after the peer's adoption, which
/// therefore does not cover this directory. Returns `None` if the check must be repeated, because the peer discards the
/// position as soon as it learns of this node's adoption.
pub fn adoption_at_rejection<R: Rules>(own: LayoutVersion, of_peer: LayoutVersion) -> Option<LayoutVersion> {
    if of_peer < own {
        return R::has_flaw(Flaw::PositionBeforeAdoptionRejects).then_some(own);
    }
    if R::has_flaw(Flaw::EarlierAdoptionClearsRejection) { Some(own) } else { Some(of_peer) }
}

/// Whether a new connection to or from a peer suspends voting with it until its stored position has been checked. A
/// rollback breaks the connections that were in use, and the process notices nothing else.
pub fn checks_new_connection<R: Rules>() -> bool {
    !R::has_flaw(Flaw::ConnectionUnchecked)
}

/// Whether the position that a peer has stored must be checked before `commits` is reported to it.
///
/// Otherwise, a process that was rolled back would raise `last_reported` by a report on a connection that is already
/// broken. The caller reads `commits` before the check, so that any snapshot after the check contains it.
pub fn checks_before_report<R: Rules>(last_reported: u64, commits: u64) -> bool {
    commits > last_reported && !R::has_flaw(Flaw::ReportUnchecked)
}

/// The position that a peer stores after a report by an incarnation whose log ended at `opened_at` when it started.
///
/// Fails with the stored commit if another incarnation has reported more. This detects two processes that run on copies
/// of one directory, and is the only check if either the node or the peer runs an earlier release.
pub fn updated_position(stored: Option<Position>, reported: Position, opened_at: u64) -> Result<Position, u64> {
    let known_commits = match stored {
        Some(stored) if stored.incarnation == reported.incarnation => stored.commits,
        Some(stored) if stored.commits > opened_at => return Err(stored.commits),
        Some(_) | None => opened_at,
    };
    Ok(Position { commits: reported.commits.max(known_commits), ..reported })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flaw::Sound;

    /// A history of starts, each given as its number and position. The number is also the nonce.
    fn history(starts: &[(u32, u64)]) -> History {
        let start = |&(nonce, opened_at): &(u32, u64)| Start { nonce, number: nonce.into(), opened_at };
        History::new(starts.iter().map(start).collect(), None)
    }

    /// The last commit of an incarnation that the history accepts.
    fn last_accepted(history: &History, incarnation: u64) -> Option<u64> {
        (0..100).rfind(|&commits| history.contains::<Sound>(Position { incarnation, commits }))
    }

    #[test]
    fn neither_starts_nor_later_writes_extend_an_earlier_incarnation() {
        let history = history(&[(1, 1), (4, 13), (5, 50)]);
        assert_eq!(last_accepted(&history, RECORDED_TAG << 32 | 1), Some(10));
        assert_eq!(last_accepted(&history, RECORDED_TAG << 32 | 4), Some(49));
        assert_eq!(last_accepted(&history, RECORDED_TAG << 32 | 5), Some(99));
    }

    #[test]
    fn unknown_incarnation_is_accepted_only_where_the_history_is_incomplete() {
        let history = history(&[(2, 5), (4, 13), (5, 50)]);
        assert_eq!(last_accepted(&history, RECORDED_TAG << 32 | 9), Some(4));
        assert_eq!(last_accepted(&history, 0x1234_5678_0000_0009), Some(12));
    }

    #[test]
    fn position_beyond_the_last_report_of_its_incarnation_is_rejected() {
        let at = |incarnation, commits| Position { incarnation, commits };
        let verdicts = [at(1, 5), at(1, 6), at(2, 9), at(2, 10), at(3, 99)]
            .map(|stored| was_reported::<Sound>([at(1, 5), at(2, 9)], stored));
        assert_eq!(verdicts, [true, false, true, false, true]);
        assert!(checks_new_connection::<Sound>());
        assert!(checks_before_report::<Sound>(5, 6) && !checks_before_report::<Sound>(5, 5));
    }

    #[test]
    fn start_that_was_persisted_despite_an_error_is_recognised() {
        let history = history(&[(1, 1), (2, 10), (3, 20)]);
        let incarnation = history.starts()[1].incarnation(false);
        assert_eq!(last_accepted(&history, incarnation), Some(19));
    }

    #[test]
    fn log_that_was_rolled_back_without_its_history_is_detected() {
        let mut history = history(&[(1, 1), (2, 30)]);
        history.record_start::<Sound>(Start { nonce: 7, number: 2, opened_at: 11 });
        assert_eq!(last_accepted(&history, RECORDED_TAG << 32 | 1), Some(10));
        assert_eq!(last_accepted(&history, RECORDED_TAG << 32 | 2), Some(10));
    }
}
