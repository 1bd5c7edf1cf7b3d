//! Assembles the status, the health and the warnings of a node from its [`AdminContext`].

mod replacement;
pub(crate) mod report;
mod response;
pub(crate) mod revocation;
pub(crate) mod serving;
pub(crate) mod simulated;

use trellis_s3api::front::Health;

use super::local::warnings::{corrupt_rows, duplicate_node_warning, missing_objects, older_node, paused_lifecycles};
use super::local::{clock, descriptors};
use super::peers::nodes::nodes;
use super::peers::{connections, settings};
use super::verdict::problem::{Problem, ProblemCode};
use super::{HealthState, HealthStatus, NodeStatus};
use crate::context::AdminContext;

impl AdminContext {
    /// The conditions on this node that need an operator's attention.
    pub async fn warnings(&self) -> Vec<String> {
        self.logged_problems().await.iter().map(Problem::message).collect()
    }

    /// The problems that this node detects without a request to its peers, and that no other task logs.
    async fn logged_problems(&self) -> Vec<Problem> {
        let components = &self.inner.components;
        let coordinator = self.coordinator();
        let membership = &components.membership;
        let repairs = coordinator.replica.repairs();
        let mounted = self.inner.mounted;
        let data_dir = components.data_dir.clone();
        let check = move || (mounted.warning(&data_dir), descriptors::warning());
        let (mount, descriptors) = tokio::task::spawn_blocking(check).await.unwrap_or_default();
        let duplicate = membership.duplicate().map(|other| duplicate_node_warning(&other, &membership.own_contact()));
        let clock = clock::warning(coordinator.replica.dates().trust, components.env.clock.wall_us());
        let mut problems = settings::problems(self);
        problems.extend(duplicate);
        problems.extend(connections::warnings(self));
        problems.extend(self.removed_node_warnings());
        problems.extend(clock);
        problems.extend(components.mesh.older_peers().into_iter().map(older_node));
        problems.extend(paused_lifecycles(&components.store.buckets.paused_lifecycles()));
        problems.extend(missing_objects(coordinator.recovery.losses()));
        problems.extend(mount);
        problems.extend(descriptors);
        problems.extend(self.inner.setup_variables.lock().problems(self));
        problems.extend(corrupt_rows(&repairs.corrupt.get()));
        problems.extend(repairs.recovery.report().map(|report| {
            let action = "keep all nodes running until this has finished";
            Problem::new(ProblemCode::Reconciling, report.to_string(), action)
        }));
        problems
    }

    /// All nodes of the newest layout, and all other known nodes.
    pub fn nodes(&self) -> Vec<NodeStatus> {
        let components = &self.inner.components;
        self.mark_revoked(nodes(
            &self.layouts().peer.knowledge,
            &components.membership.known_peers(),
            &components.membership.own_contact(),
            &components.mesh.status(),
        ))
    }
}

fn health_status(health: Health) -> HealthStatus {
    let (state, reason) = match health {
        Health::Well(reason) => (HealthState::Well, reason),
        Health::Unwell(reason) => (HealthState::Unwell, reason),
    };
    let reason = reason.trim_end().to_owned();
    HealthStatus { state, reason }
}
