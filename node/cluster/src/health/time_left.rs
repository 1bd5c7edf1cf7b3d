//! Estimates the remaining time of a repair or a migration from the missing bytes and the recent throughput.
//!
//! A worker's own estimate counts partitions, although some need no copying and others take hours on a slow link.

use std::collections::BTreeMap;

use trellis_spec::quorum::NodeId;

use super::condition::ConditionReply;
use super::reason::{NodeReports, Reason};
use super::redundancy::MissingCopies;
use crate::common::amount::Amount;
use crate::common::job::Job;

/// The workers that copy data, and the reasons for missing data that each of them resolves.
const COPIERS: [(Job, &[Reason]); 2] =
    [(Job::Migration, &[Reason::Syncing]), (Job::Comparison, &[Reason::Missed, Reason::Comparing, Reason::Starting])];

/// Replaces the estimates of the nodes that are copying blocks.
pub fn estimate_from_bytes(groups: &mut [MissingCopies], conditions: &mut BTreeMap<NodeId, ConditionReply>) {
    for (node, reply) in conditions {
        let ConditionReply::Condition(condition) = reply else {
            continue;
        };
        for (worker, reasons) in COPIERS {
            let Some(work) = condition.work.iter_mut().find(|work| work.worker == worker.name()) else {
                continue;
            };
            let is_resolved = |group: &MissingCopies| group.node == *node && reasons.contains(&group.why);
            let resolved = groups.iter().filter(|group| is_resolved(group));
            let missing = resolved.fold(Amount::default(), |sum, group| sum.plus(group.missing.at_least));
            if missing.blocks > 0 && work.bytes_per_s > 0 {
                work.seconds_left = missing.bytes.div_ceil(work.bytes_per_s);
                for group in groups.iter_mut().filter(|group| group.node == *node) {
                    group.left_s = if is_resolved(group) {
                        Some(work.seconds_left)
                    } else {
                        // The node's other partitions are verified after the copying.
                        group.left_s.map(|left_s| left_s.max(work.seconds_left))
                    };
                }
            }
        }
    }
}

/// Whether a node's anti-entropy repair has had to copy blocks since the node started.
pub(super) fn is_repairing_blocks(reports: &NodeReports, node: NodeId) -> bool {
    (reports.nodes.get(&node)).is_some_and(|report| report.repaired.blocks > 0)
}

/// Removes the estimates of the nodes that are repairing blocks, and have yet to count some partitions. Those estimates
/// would cover only the first few partitions of a rebuild.
pub(super) fn withhold_partial_estimates(groups: &mut [MissingCopies], reports: &mut NodeReports) {
    for group in groups {
        let is_repairing = is_repairing_blocks(reports, group.node);
        let report = reports.nodes.get(&group.node).filter(|_| is_repairing);
        let condition = reports.conditions.get_mut(&group.node);
        let (Some(report), Some(ConditionReply::Condition(condition))) = (report, condition) else {
            continue;
        };
        if (condition.uncompared.iter()).any(|partition| !report.held.contains_key(partition)) {
            group.left_s = None;
            condition.work.retain(|work| work.worker != Job::Comparison.name());
        }
    }
}
