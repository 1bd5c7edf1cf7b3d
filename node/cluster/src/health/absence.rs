//! Peers that do not respond to this node.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use trellis_env::CollectTree;
use trellis_spec::quorum::NodeId;

use crate::coordinator::Coordinator;
use crate::inventory::contact::Absence;

/// The nodes that did not reply to the latest request.
pub fn absent_nodes(coordinator: &Coordinator) -> BTreeMap<NodeId, Absence> {
    let long_threshold = Duration::from_secs(coordinator.limits.absent_after_s);
    let contact = &coordinator.replica.repairs().contact;
    contact.absences(long_threshold, coordinator.env.clock.monotonic())
}

/// The nodes that have been unreachable for `limits.absent_after_s`, so that new layouts do not wait for them.
pub fn long_absent_nodes(coordinator: &Coordinator) -> BTreeSet<NodeId> {
    let absent = absent_nodes(coordinator).into_iter();
    absent.filter(|(_, absence)| absence.is_long).map(|(node, _)| node).collect_tree()
}
