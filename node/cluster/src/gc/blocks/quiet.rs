//! Skips the checks of live versions while nothing changes, because they would be most of an idle node's traffic.
//!
//! An object version can become garbage (*dead*) only if a row changes, or if the deadline for writing it passes. If a
//! round finds every version alive, later rounds are *quiet* until some node stores a row, a deadline passes, or this
//! node's references change. A quiet round does not query other nodes. It scans the local disk only if this node has
//! committed since the last scan, or if blocks are waiting for their deletion. Skipping a check can only delay a
//! deletion.

use std::time::Duration;

use futures_util::future::join_all;
use trellis_link::SINCE_QUIET_PEERS;
use trellis_spec::quorum::NodeId;
use trellis_spec::row::Address;
use trellis_storage::Position;

use super::{Collector, LIVE_SAMPLE_RATIO};
use crate::coordinator::Coordinator;
use crate::replica::changes::{CHANGES_MESSAGE, ChangesRequest};

/// The time after which a node counts as unreachable.
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// The change count of each node; `None` if it did not reply.
pub(super) type ChangeCounts = Vec<(NodeId, Option<u64>)>;

/// Decides whether a round is quiet.
#[derive(Default)]
pub(super) struct Quiet {
    /// The counts before the last full round, unless something has since required another full round.
    baseline: Option<ChangeCounts>,
    /// The earliest deadline that had not passed in that round.
    until_us: u64,
    /// The number of references in the last round.
    references: u64,
    is_quiet: bool,
    /// This node's last commit before the last scan, unless that scan must be repeated.
    scanned_at: Option<Position>,
}

impl Quiet {
    /// Starts a round. `due_us` is the current time, as used for deadlines.
    pub(super) fn begin(&mut self, counts: Option<ChangeCounts>, due_us: u64) {
        self.is_quiet = counts.is_some() && counts == self.baseline && due_us <= self.until_us;
        if !self.is_quiet {
            (self.baseline, self.until_us) = (counts, u64::MAX);
        }
    }

    pub(super) fn is_quiet(&self) -> bool {
        self.is_quiet
    }

    /// Returns whether this round must scan the disk, given this node's last commit.
    pub(super) fn begin_scan(&mut self, last_commit: Option<Position>) -> bool {
        let scanned_at = std::mem::replace(&mut self.scanned_at, last_commit);
        !self.is_quiet || last_commit.is_none() || scanned_at != last_commit
    }

    /// Makes the next round scan the disk, even if it is quiet.
    pub(super) fn require_scan(&mut self) {
        self.scanned_at = None;
    }

    /// Makes the next round a full one, because this one has left work unfinished.
    pub(super) fn require_full_round(&mut self) {
        self.baseline = None;
    }

    /// Makes the first round after this time a full one.
    pub(super) fn wake_after(&mut self, time_us: u64) {
        self.until_us = self.until_us.min(time_us);
    }

    /// Records the number of references that a round has found. A sync can add references of dead versions.
    pub(super) fn count_references(&mut self, references: u64) {
        if std::mem::replace(&mut self.references, references) != references {
            self.require_full_round();
        }
    }
}

impl Collector {
    /// Whether to check a version although the local copy of its row refers to it. Sampling continues in later rounds
    /// until anti-entropy repair has verified that copy.
    pub(super) fn is_sampled(&mut self, row: &Address) -> bool {
        let partition = self.coordinator.place_at(row).partition;
        if !self.coordinator.replica.repairs().copies.is_in_sync(partition) {
            self.quiet.require_full_round();
        }
        self.coordinator.env.random_u64().is_multiple_of(LIVE_SAMPLE_RATIO)
    }
}

/// Queries the storage nodes for their change counts. Returns `None` during a layout transition, and if a node runs a
/// release that has no count.
pub(super) async fn change_counts(coordinator: &Coordinator) -> Option<ChangeCounts> {
    let (calls, snapshot) = (&coordinator.calls, coordinator.layouts().now());
    let (knowledge, mut queries) = (&snapshot.peer.knowledge, Vec::new());
    let newest = knowledge.newest()?;
    if newest
        .partitions()
        .any(|partition| knowledge.view(partition).lo < newest.version)
    {
        return None;
    }
    for member in newest.members.iter().filter(|member| member.role.stores()) {
        if !calls.supports(member.id, SINCE_QUIET_PEERS) {
            return None;
        }
        queries.push(change_count(coordinator, member.id));
    }
    Some(join_all(queries).await)
}

async fn change_count(coordinator: &Coordinator, node: NodeId) -> (NodeId, Option<u64>) {
    if node == coordinator.me() {
        return (node, Some(coordinator.replica.change_count()));
    }
    let query = coordinator
        .calls
        .query(node, CHANGES_MESSAGE, &ChangesRequest::Count, REPLY_TIMEOUT);
    (node, query.await)
}
