//! The `/health` report: whether a node can serve requests, and whether the cluster has full redundancy.
//!
//! The report is public, so it must not identify any node, address or file.
//!
//! A *survey* queries every node for the state of its replicas. A layout is *active* while quorums must include its
//! replicas.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use trellis_cluster::{Missing, MissingCopies, Reason};
use trellis_env::seeded::NodeRules;
use trellis_link::PeerId;
use trellis_spec::layout::{Knowledge, LayoutVersion, View};
use trellis_spec::quorum::{NodeId, ReplicaSets, Verdict, Vote};

use super::redundancy::survey::Survey;

/// The age beyond which a survey no longer counts as evidence of the current state.
const SURVEY_MAX_AGE: Duration = Duration::from_secs(15);

/// The response of `/health`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthReport {
    /// Whether the node can serve requests. Only this field determines whether the HTTP status is 200 or 503.
    pub serving: bool,
    /// A human-readable explanation.
    pub reason: String,
    /// The replication state of the cluster.
    pub redundancy: RedundancyReport,
}

/// Whether every replica holds all acknowledged writes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RedundancyReport {
    /// The overall state.
    pub state: RedundancyState,
    /// When the replicas were queried, in milliseconds since the Unix epoch. No other field is more recent.
    #[serde(rename = "asked_ms")]
    pub queried_ms: Option<u64>,
    /// All writes acknowledged before this time are on every replica. `None` unless the state is `Full`.
    pub full_until_ms: Option<u64>,
    /// On the nodes that replied, all blocks written before this time have since been scrubbed. `None` until the first
    /// scrub finishes.
    pub blocks_read_since_ms: Option<u64>,
    /// The total number of row and block partitions.
    pub partitions: u64,
    /// The number of partitions with fewer in-sync replicas than the replication factor.
    pub partitions_below: u64,
    /// The number of partitions in `partitions_below` that are unverified, but not known to be missing data.
    pub partitions_outdated: u64,
    /// The largest number of replicas that any partition is missing.
    pub worst_missing: u64,
    /// The total amount of missing data.
    pub missing: Missing,
    /// The estimated time until all replicas are in sync. `None` if it is unknown or no data is missing.
    pub seconds_left: Option<u64>,
    /// The missing data, by reason.
    pub causes: Vec<Cause>,
}

/// The overall state of replication.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RedundancyState {
    /// All replicas were recently verified to be in sync.
    Full,
    /// Some data is missing or unverified.
    Lacking,
    /// The replicas have not been queried recently, or the layout has changed or a node has disconnected since then.
    Unknown,
}

/// The data that is missing or unverified for one reason.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cause {
    /// The closest reason from a fixed set of values.
    pub why: Reason,
    /// The exact reason. Later versions may add values.
    #[serde(default, deserialize_with = "Reason::if_known")]
    pub reason: Option<Reason>,
    /// The number of affected nodes.
    pub nodes: u64,
    /// The number of affected partition replicas.
    pub copies: u64,
    /// The amount of missing data.
    pub missing: Missing,
    /// The estimated time until these replicas are in sync, or `None` if it is unknown.
    pub seconds_left: Option<u64>,
}

/// Whether a storage node of the newest layout is unreachable. Gateways are ignored, because they have no replicas.
pub(super) fn is_storage_node_offline(knowledge: &Knowledge, is_connected: impl Fn(PeerId) -> bool) -> bool {
    let members = knowledge.newest().into_iter().flat_map(|newest| &newest.members);
    let mut storage = members.filter(|member| member.role.stores());
    storage.any(|member| !is_connected(PeerId(member.key)))
}

/// Derives the current redundancy from the latest survey. `is_storage_offline` is whether a storage node of the layout
/// is unreachable.
pub(crate) fn redundancy(
    survey: Option<&Survey>,
    now: Duration,
    newest: LayoutVersion,
    is_storage_offline: bool,
) -> RedundancyReport {
    let Some(Survey { started, started_ms, redundancy, .. }) = survey else {
        return RedundancyReport {
            state: RedundancyState::Unknown,
            queried_ms: None,
            full_until_ms: None,
            blocks_read_since_ms: None,
            partitions: 0,
            partitions_below: 0,
            partitions_outdated: 0,
            worst_missing: 0,
            missing: Missing::default(),
            seconds_left: None,
            causes: Vec::new(),
        };
    };
    let is_stale = now.saturating_sub(*started) > SURVEY_MAX_AGE || redundancy.layout != newest;
    let state = if is_stale {
        RedundancyState::Unknown
    } else if !redundancy.lacks.is_empty() {
        RedundancyState::Lacking
    } else if is_storage_offline || redundancy.partitions == 0 {
        RedundancyState::Unknown
    } else {
        RedundancyState::Full
    };
    let full_until_us = redundancy.full_until_us.filter(|_| state == RedundancyState::Full);
    RedundancyReport {
        state,
        queried_ms: Some(*started_ms),
        full_until_ms: full_until_us.map(|us| us / 1000),
        blocks_read_since_ms: redundancy.scrubbed_since_us().map(|us| us / 1000),
        partitions: redundancy.partitions,
        partitions_below: redundancy.below.len() as u64,
        partitions_outdated: redundancy.outdated,
        worst_missing: redundancy.worst_missing,
        missing: redundancy.missing(),
        seconds_left: redundancy.seconds_left().filter(|_| !redundancy.lacks.is_empty()),
        causes: causes(&redundancy.lacks),
    }
}

fn causes(missing_data: &[MissingCopies]) -> Vec<Cause> {
    let mut causes: BTreeMap<Reason, Cause> = BTreeMap::new();
    for missing in missing_data {
        let empty_cause = || Cause {
            why: missing.why.for_first_release(),
            reason: Some(missing.why),
            nodes: 0,
            copies: 0,
            missing: Missing::default(),
            seconds_left: Some(0),
        };
        let cause = causes.entry(missing.why).or_insert_with(empty_cause);
        cause.nodes += 1;
        cause.copies += missing.partitions;
        cause.missing = cause.missing.plus(missing.missing);
        cause.seconds_left = cause.seconds_left.zip(missing.left_s).map(|(a, b)| a.max(b));
    }
    causes.into_values().collect()
}

/// The distinct replica sets of the active layouts, each with the number of partitions that use it.
#[derive(Debug, Clone)]
pub(crate) struct Quorums(Vec<(ReplicaSets, usize)>);

/// The partitions that have no reachable quorum.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct UnavailablePartitions {
    /// The number of these partitions.
    pub partitions: usize,
    /// The nodes that store them and are not connected.
    pub missing: BTreeSet<NodeId>,
}

impl Quorums {
    pub(crate) fn of(knowledge: &Knowledge) -> Self {
        let mut sets: Vec<(ReplicaSets, usize)> = Vec::new();
        let newest_layout = knowledge.newest().into_iter();
        for (rows, blocks) in newest_layout.flat_map(|newest| newest.row_partitions().zip(newest.block_partitions())) {
            // The block partition can still need an older layout than the row partition, so use the view that covers
            // both.
            let view = View { lo: knowledge.view(rows).lo.min(knowledge.view(blocks).lo), ..knowledge.view(rows) };
            let set = knowledge.replica_sets::<NodeRules>(rows, view);
            match sets.binary_search_by(|(other_set, _)| other_set.cmp(&set)) {
                Ok(index) => sets[index].1 += 1,
                Err(index) => sets.insert(index, (set, 1)),
            }
        }
        Quorums(sets)
    }

    /// Finds the partitions that have no quorum among the connected nodes, if there are any.
    pub(crate) fn find_unavailable(&self, is_connected: impl Fn(NodeId) -> bool) -> Option<UnavailablePartitions> {
        let vote = |node| if is_connected(node) { Vote::Yes } else { Vote::No };
        let mut unavailable = UnavailablePartitions { partitions: 0, missing: BTreeSet::new() };
        for (set, partitions) in &self.0 {
            if set.verdict(vote) != Verdict::Reached {
                unavailable.partitions += partitions;
                let missing = set.members().into_iter().filter(|node| !is_connected(*node));
                unavailable.missing.extend(missing);
            }
        }
        (unavailable.partitions > 0).then_some(unavailable)
    }
}

#[cfg(test)]
mod tests {
    use trellis_cluster::{Amount, Redundancy};
    use trellis_spec::layout::assign::Role;
    use trellis_spec::layout::{Member, initial};

    use super::*;

    fn quorums(nodes: u64, replication_factor: u8) -> Quorums {
        let member = |id| Member { id: NodeId(id), ..Member::storage([0; 32], [0; 16], format!("zone-{id}"), 1 << 40) };
        let layout = initial((1..=nodes).map(member).collect(), replication_factor, 64);
        Quorums::of(&Knowledge::of(layout.unwrap()))
    }

    #[test]
    fn partitions_are_available_with_a_majority() {
        let three_nodes = quorums(3, 3);
        assert_eq!(three_nodes.0.len(), 1, "identical replica sets are merged");
        assert_eq!(three_nodes.find_unavailable(|node| node != NodeId(2)), None);
        let unavailable = three_nodes.find_unavailable(|node| node == NodeId(1)).unwrap();
        assert_eq!(unavailable.partitions, 64);
        assert_eq!(unavailable.missing, BTreeSet::from([NodeId(2), NodeId(3)]));
    }

    #[test]
    fn offline_gateway_does_not_affect_redundancy() {
        let member = |id: u8| Member::storage([id; 32], [id; 16], format!("zone-{id}"), 1 << 40);
        let gateway = Member { role: Role::Gateway, ..member(3) };
        let layout = initial(vec![member(1), member(2), gateway], 2, 8).unwrap();
        let knowledge = Knowledge::of(layout);
        let is_offline_without =
            |offline_id: u8| is_storage_node_offline(&knowledge, |key| key != PeerId([offline_id; 32]));
        assert!(is_offline_without(2) && !is_offline_without(3));
    }

    fn survey(missing_data: Vec<MissingCopies>) -> Survey {
        Survey {
            started: Duration::from_secs(100),
            started_ms: 5,
            redundancy: Redundancy {
                layout: LayoutVersion(2),
                full_until_us: missing_data.is_empty().then_some(3_000),
                lacks: missing_data,
                partitions: 8,
                ..Redundancy::default()
            },
            holders: Default::default(),
        }
    }

    #[test]
    fn full_redundancy_requires_a_current_survey() {
        let report_for = |survey: &Survey, now_s, newest, is_storage_offline| {
            redundancy(Some(survey), Duration::from_secs(now_s), LayoutVersion(newest), is_storage_offline)
        };
        let full = survey(Vec::new());
        let report = report_for(&full, 110, 2, false);
        assert_eq!((report.state, report.full_until_ms), (RedundancyState::Full, Some(3)));
        for (now_s, newest, is_storage_offline) in [(116, 2, false), (110, 3, false), (110, 2, true)] {
            let report = report_for(&full, now_s, newest, is_storage_offline);
            assert_eq!((report.state, report.full_until_ms), (RedundancyState::Unknown, None));
        }
        let without_survey = redundancy(None, Duration::from_secs(1), LayoutVersion(2), false);
        assert_eq!((without_survey.state, without_survey.queried_ms), (RedundancyState::Unknown, None));
        assert_eq!(report_for(&survey(vec![syncing(1, None)]), 110, 2, true).state, RedundancyState::Lacking);
    }

    fn syncing(node: u64, left_s: Option<u64>) -> MissingCopies {
        MissingCopies {
            node: NodeId(node),
            partitions: 4,
            why: Reason::Syncing,
            missing: Missing { at_least: Amount::block(10), ..Missing::default() },
            left_s,
        }
    }

    #[test]
    fn causes_are_summed_and_use_the_longest_estimate() {
        let summed = causes(&[syncing(1, Some(3)), syncing(2, Some(7))]);
        let [cause] = &summed[..] else { panic!("{summed:?}") };
        assert_eq!((cause.nodes, cause.copies, cause.seconds_left), (2, 8, Some(7)));
        assert_eq!(cause.missing.at_least.bytes, 20);
        assert_eq!(causes(&[syncing(1, Some(3)), syncing(2, None)])[0].seconds_left, None);
    }

    #[test]
    fn cluster_majority_does_not_imply_a_quorum_for_each_partition() {
        let five_nodes = quorums(5, 3);
        assert_eq!(five_nodes.find_unavailable(|node| node != NodeId(4)), None);
        let unavailable = five_nodes.find_unavailable(|node| node.0 < 4).unwrap();
        assert!((1..64).contains(&unavailable.partitions), "{unavailable:?}");
        assert_eq!(unavailable.missing, BTreeSet::from([NodeId(4), NodeId(5)]));
    }
}
