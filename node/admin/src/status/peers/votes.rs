//! Determines which nodes count towards quorums. A connection is not enough, because a node that rejects every request
//! still responds to heartbeats.
//!
//! Only a node's reply to a [`Survey`] counts against it. A late reply does not, or readiness would depend on the load.

use std::collections::{BTreeMap, BTreeSet};

use trellis_cluster::folder::NodeName;
use trellis_cluster::{Condition, ConditionReply, Coordinator, DiskContents, DiskReport, DiskState, Reason};
use trellis_link::PeerId;
use trellis_spec::date::Trust;
use trellis_storage::DATA_FORMAT;

use crate::status::NodeStatus;
use crate::status::redundancy::survey::Survey;
use crate::status::verdict::problem::{Problem, ProblemCode};
use crate::status::verdict::{INSPECT_NODE, node_label};

/// A node reads its clock at most this long after the start of a survey, or its reply is discarded.
const REPLY_DELAY_MAX_MS: u64 = 3_000;

/// The nodes whose replies this node can use.
pub(crate) struct Votes {
    /// This node and its connected peers.
    pub connected: BTreeSet<PeerId>,
    /// Those that vote on reads.
    pub readers: BTreeSet<PeerId>,
    /// Those that also vote on writes. A node with a full disk is among them, because it accepts deletes.
    pub writers: BTreeSet<PeerId>,
    faults: BTreeMap<NodeName, Fault>,
}

/// A fault of a connected storage node. The earlier variants prevent more votes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fault {
    OldCopy,
    Excluded,
    Closed,
    Unconfirmed,
    NewerFormat,
    ClockBehind,
    Stalled,
    ClockAhead,
}

impl Votes {
    pub(crate) fn count(coordinator: &Coordinator, connected: BTreeSet<PeerId>, survey: Option<&Survey>) -> Self {
        let snapshot = coordinator.layouts().now();
        let is_own_clock_wrong = matches!(coordinator.replica.dates().trust, Trust::Outvoted(_));
        let members = snapshot.members();
        let mut faults = BTreeMap::new();
        for member in members.filter(|member| member.role.stores() && connected.contains(&PeerId(member.key))) {
            let name = NodeName::of(member);
            let mut found = Vec::new();
            if let Some(Survey { redundancy, started_ms, .. }) = survey {
                let report = redundancy.nodes.get(&member.id);
                let condition = redundancy.conditions.get(&member.id).and_then(ConditionReply::condition);
                let wall_ms = condition.and_then(|condition| condition.wall_ms);
                let wall_ms = wall_ms.filter(|_| member.id != coordinator.me() && !is_own_clock_wrong);
                found.extend([
                    report.is_some_and(|report| report.is_old_copy).then_some(Fault::OldCopy),
                    condition.and_then(Fault::reported),
                    wall_ms.and_then(|wall_ms| {
                        Fault::of_clock(wall_ms, *started_ms, coordinator.limits.clock_skew_max_ms)
                    }),
                ]);
            }
            faults.extend(found.into_iter().flatten().min().map(|fault| (name, fault)));
        }
        Self::with_faults(connected, faults)
    }

    /// Discounts this node's replicas, which serve its own requests only after a majority has accepted its start.
    pub(crate) fn with_unconfirmed(mut self, me: NodeName) -> Self {
        let fault = self.faults.entry(me).or_insert(Fault::Unconfirmed);
        *fault = Fault::Unconfirmed.min(*fault);
        Self::with_faults(self.connected, self.faults)
    }

    fn with_faults(connected: BTreeSet<PeerId>, faults: BTreeMap<NodeName, Fault>) -> Self {
        let mut readers = connected.clone();
        let mut writers = connected.clone();
        for (name, fault) in &faults {
            match fault {
                Fault::OldCopy | Fault::Excluded | Fault::Closed | Fault::Unconfirmed | Fault::NewerFormat => {
                    readers.remove(&name.key);
                    writers.remove(&name.key);
                }
                Fault::ClockBehind | Fault::Stalled => _ = writers.remove(&name.key),
                Fault::ClockAhead => {}
            }
        }
        Votes { connected, readers, writers, faults }
    }

    pub(crate) fn problems(&self, nodes: &[NodeStatus]) -> Vec<Problem> {
        const SET_CLOCK: &str = "correct the wrong clock; `timedatectl` shows whether a clock is synchronised";
        let problem = |(name, fault): (&NodeName, &Fault)| {
            let id = name.to_string();
            let label = node_label(nodes, &id);
            let (cause, action) = match fault {
                Fault::OldCopy => (Reason::OldCopy.description(), INSPECT_NODE),
                Fault::Excluded => ("it is excluded from the cluster", INSPECT_NODE),
                Fault::Closed => ("it has a storage error", "check its log and its disk, then restart it"),
                Fault::Unconfirmed => (
                    "no majority of the storage nodes has confirmed its data directory since it started",
                    "start the unreachable nodes",
                ),
                Fault::NewerFormat => ("it stores data that this node cannot read", "upgrade this node"),
                Fault::ClockBehind => ("its clock is behind, so it rejects writes", SET_CLOCK),
                // The disk is listed as a problem.
                Fault::Stalled => return None,
                Fault::ClockAhead => {
                    let summary = format!("the clock of {label} is ahead, so writes through that node fail");
                    return Some(Problem::new(ProblemCode::ClockAhead, summary, SET_CLOCK).on(id));
                }
            };
            Some(Problem::new(ProblemCode::CannotVote, format!("{label} cannot vote: {cause}"), action).on(id))
        };
        self.faults.iter().filter_map(problem).collect()
    }
}

impl Fault {
    fn reported(condition: &Condition) -> Option<Self> {
        let is_stalled = |disk: &DiskReport| disk.holds == DiskContents::Data && disk.state == DiskState::Stalled;
        // A store without a disk reports a format above all real ones.
        let format = condition.data_format.min(condition.reads_format);
        let faults = [
            (condition.is_excluded, Fault::Excluded),
            (condition.closed.is_some(), Fault::Closed),
            (format > Some(DATA_FORMAT), Fault::NewerFormat),
            (condition.disks.iter().any(is_stalled), Fault::Stalled),
        ];
        faults.into_iter().find_map(|(applies, fault)| applies.then_some(fault))
    }

    /// Compares the clock in a node's reply with this node's clock at the time of the request.
    fn of_clock(wall_ms: u64, requested_ms: u64, skew_max_ms: u64) -> Option<Self> {
        if requested_ms.saturating_sub(wall_ms) > skew_max_ms {
            return Some(Fault::ClockBehind);
        }
        (wall_ms.saturating_sub(requested_ms + REPLY_DELAY_MAX_MS) > skew_max_ms).then_some(Fault::ClockAhead)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Whether a connected node with this fault votes on reads and on writes.
    fn votes(fault: Option<Fault>) -> [bool; 2] {
        let name = NodeName { key: PeerId([1; 32]), disk: [1; 16] };
        let votes = Votes::with_faults([name.key].into(), fault.map(|fault| (name, fault)).into_iter().collect());
        [votes.readers, votes.writers].map(|nodes| nodes.contains(&name.key))
    }

    #[test]
    fn connected_node_counts_only_for_the_requests_that_it_serves() {
        let disk = |holds: &str, state: &str| json!({"disks": [{"folder": "/data", "holds": holds, "state": state}]});
        let format = |stored: u32| json!({"folder_format": stored, "reads_format": DATA_FORMAT + 1});
        for (condition, expected) in [
            (json!({}), [true, true]),
            (json!({"is_excluded": true}), [false, false]),
            (json!({"closed": "I/O error"}), [false, false]),
            (format(DATA_FORMAT), [true, true]),
            (format(DATA_FORMAT + 1), [false, false]),
            (disk("data", "stalled"), [true, false]),
            (disk("blocks", "stalled"), [true, true]),
            (disk("data", "nearly-full"), [true, true]),
        ] {
            let condition: Condition = serde_json::from_value(condition).unwrap();
            assert_eq!(votes(Fault::reported(&condition)), expected, "{condition:?}");
        }
    }

    #[test]
    fn clock_prevents_writes_only_if_it_is_behind_by_more_than_the_limit() {
        let faults = [89_999, 90_000, 112_000, 120_000].map(|wall_ms| Fault::of_clock(wall_ms, 100_000, 10_000));
        assert_eq!(faults, [Some(Fault::ClockBehind), None, None, Some(Fault::ClockAhead)]);
        assert_eq!([votes(faults[0]), votes(faults[3])], [[true, false], [true, true]]);
    }
}
