//! Whether a node can serve at least some requests, which `/health/serving` reports.
//!
//! Every request needs the *system partition*, which stores all buckets and access keys. While the system partition has
//! a quorum, an outage affects only the objects in the other partitions. Without that quorum, a node can serve only the
//! buckets that allow reads from a single replica (`docs/use/read-modes.md`).

use std::collections::BTreeSet;

use serde::Serialize;
use trellis_cluster::LayoutSnapshot;
use trellis_cluster::folder::NodeName;
use trellis_env::seeded::NodeRules;
use trellis_link::PeerId;
use trellis_spec::quorum::{NodeId, Verdict, Vote};
use trellis_spec::row::Placement;

use super::{AdminContext, health_status, member};
use crate::status::{HealthState, HealthStatus};

/// The consequence of an outage of the system partition.
pub(super) const SYSTEM_OUTAGE: &str = "the partition that stores all buckets and access keys has no \
    quorum, so every bucket is unavailable, except for local reads";

/// The response of `/health/serving`. It is public, so it reveals no files, names or addresses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ServingReport {
    /// Whether the node can serve at least some requests.
    pub serving: bool,
    /// A human-readable explanation.
    pub reason: String,
}

impl AdminContext {
    /// The response of `/health/serving`. It needs no reply from another site, so it is fast during an outage.
    pub async fn serving_report(&self) -> ServingReport {
        let connected = self.connected_nodes(&self.inner.components.mesh.status());
        let has_quorum = missing_system_replicas(&self.layouts(), &connected).is_empty();
        let can_serve = has_quorum || self.store().serves_offline().await;
        let health = self.health_during((!can_serve).then(|| SYSTEM_OUTAGE.to_owned()));
        let HealthStatus { state, reason } = health_status(self.readiness(health));
        let serving = state == HealthState::Well;
        ServingReport {
            serving,
            reason: match serving && !has_quorum {
                true => SYSTEM_OUTAGE.to_owned(),
                false => reason.replace(&self.name().to_string(), "ID"),
            },
        }
    }

    /// The IDs of the unreachable nodes that store the system partition. Empty while the partition has a quorum.
    pub(super) fn system_outage(&self) -> Vec<String> {
        let snapshot = self.layouts();
        let connected = self.connected_nodes(&self.inner.components.mesh.status());
        let missing = missing_system_replicas(&snapshot, &connected).into_iter();
        let members = missing.filter_map(|node| member(&snapshot, node));
        members.map(|member| NodeName::of(member).to_string()).collect()
    }
}

/// The replicas of the system partition that are not connected. Empty while it has a quorum.
pub(super) fn missing_system_replicas(snapshot: &LayoutSnapshot, connected: &BTreeSet<PeerId>) -> Vec<NodeId> {
    let knowledge = &snapshot.peer.knowledge;
    let Some(partition) = knowledge.newest().map(|newest| Placement::System.partition(newest)) else {
        return Vec::new();
    };
    let sets = knowledge.replica_sets::<NodeRules>(partition, knowledge.view(partition));
    let is_connected = |node| member(snapshot, node).is_some_and(|member| connected.contains(&PeerId(member.key)));
    match sets.verdict(|node| if is_connected(node) { Vote::Yes } else { Vote::No }) == Verdict::Reached {
        true => Vec::new(),
        false => sets.members().into_iter().filter(|node| !is_connected(*node)).collect(),
    }
}
