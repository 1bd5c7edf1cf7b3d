//! Plans the next layout, and converts the plan to a [`Preview`].
//!
//! Layout changes are *staged* when an operator has requested them on one node, but has not applied them yet.

use std::collections::BTreeMap;

use hyper::StatusCode;
use trellis_cluster::folder::NodeName;
use trellis_config::{Redundancy, partitions};
use trellis_link::PeerId;
use trellis_s3api::object::hex;
use trellis_spec::layout::assign::{self, NodeChange};
use trellis_spec::layout::{Layout, LayoutHash, Member};
use trellis_spec::quorum::NodeId;

use super::messages::{explain, join_short_ids, with_node_names};
use super::report::{OfflinePolicy, Placement, Preview, PreviewNode, PreviewZone};
use super::staged::Staged;
use super::{internal_error, known_nodes, newest};
use crate::error::{AdminError, admin_error};
use crate::plan::{
    CapacityCheck, DiskCheck, Draft, DraftError, PartitionSizes, Planned, Planner, RetainedNode, RetainedNodeReason,
};
use crate::status::context::AdminContext;
use crate::status::redundancy::transition::Role;

/// Creates a planner that uses the layouts that this node knows, and its connections to other nodes.
pub(super) fn planner(context: &AdminContext) -> Planner<'_, impl Fn(&Member) -> bool + Sync> {
    let is_reachable = |member: &Member| context.is_connected(PeerId(member.key));
    Planner::new(context.coordinator(), is_reachable)
}

/// Plans the next layout for the staged changes, and previews it.
pub(super) async fn plan_staged(context: &AdminContext, staged: &Staged) -> Result<(Planned, Preview), AdminError> {
    let planner = planner(context);
    let node_names = known_nodes(context, &planner.known.peer.knowledge);
    let requirements = staged.requirements(newest(&planner.known)?);
    let (planned, retained) = planner
        .plan(&requirements, staged.away == Some(OfflinePolicy::Keep))
        .await;
    let describe = |RetainedNode { node, why: reason }: &RetainedNode| {
        let reason = match reason {
            RetainedNodeReason::NoLayout(DraftError::Assign(error)) => with_node_names(error, &node_names),
            RetainedNodeReason::NoLayout(error) => explain(error, staged, &node_names),
            RetainedNodeReason::NoRoom => {
                "the other nodes have no capacity or no free disk space for its data".to_owned()
            }
            RetainedNodeReason::OthersAway => "its data would go to nodes that are also offline".to_owned(),
        };
        format!("{}: {reason}", join_short_ids(&[*node]))
    };
    let retained: Vec<String> = retained.iter().map(describe).collect();
    let retained_message = (!retained.is_empty()).then(|| retained.join("; "));
    let planned = planned.map_err(|error| match (&error, &retained_message) {
        (DraftError::Interrupted(error), _) => internal_error(error),
        (DraftError::Unchanged, Some(retained_message)) if staged.is_empty() => admin_error(
            StatusCode::CONFLICT,
            format!("nothing is staged, and the offline nodes cannot be left out. {retained_message}"),
        ),
        (error, _) => admin_error(StatusCode::CONFLICT, explain(error, staged, &node_names)),
    })?;
    let preview = build_preview(context, &planned);
    Ok((
        planned,
        Preview {
            stays: retained_message,
            ..preview
        },
    ))
}

/// Previews a planned layout, including the estimated duration of the migration and the nodes that are not connected.
pub(super) fn build_preview(context: &AdminContext, Planned { draft, stock: sizes }: &Planned) -> Preview {
    let bytes_per_s = context.coordinator().limits.sync_busy_bytes_per_s.max(1);
    let planner = planner(context);
    let unreachable = planner
        .unreachable_nodes(&draft.next)
        .map(|member| NodeName::of(member).to_string());
    Preview {
        seconds_while_serving: draft.max_bytes_per_node(sizes) / bytes_per_s,
        not_connected: unreachable.collect(),
        ..draft.preview(sizes)
    }
}

impl Draft {
    /// Describes the effects of this draft, given the sizes of the partitions.
    pub fn preview(&self, sizes: &PartitionSizes) -> Preview {
        let (next, plan) = (&self.next, &self.plan);
        let mut nodes: Vec<PreviewNode> = plan
            .nodes
            .iter()
            .filter_map(|(id, node)| self.preview_node(*id, node, sizes))
            .collect();
        nodes.sort_by(|a, b| (&a.zone, &a.id).cmp(&(&b.zone, &b.id)));
        let zone = |(zone, change): (&String, &assign::Change)| PreviewZone {
            zone: zone.clone(),
            capacity_bytes: change.capacity_bytes,
            before: change.before,
            after: change.after,
        };
        Preview {
            version: next.version.0,
            replication_factor: next.replication_factor,
            replication_factor_before: self.newest.replication_factor,
            zone_redundancy: Redundancy(next.redundancy),
            usable_bytes_before: plan.usable_bytes_before,
            usable_bytes_after: plan.usable_bytes_after,
            moves: plan.moves,
            copies: nodes.iter().map(|node| node.copies).sum(),
            seconds_while_serving: 0,
            bytes_to_move_at_most: plan.bytes_to_move_at_most,
            room: CapacityCheck::of(&self.newest, next, sizes),
            disk_space: DiskCheck::of(self, sizes),
            left: plan.left.len(),
            nodes,
            zones: plan.zones.iter().map(zone).collect(),
            follows: Placement::Proven,
            not_connected: Vec::new(),
            hash: hex(&assignment_hash(next)),
            stays: None,
            left_out: self.left_out().map(|member| NodeName::of(member).to_string()).collect(),
            stuck: None,
            partitions_warning: partitions::warning(next),
        }
    }

    fn preview_node(&self, id: NodeId, node: &NodeChange, sizes: &PartitionSizes) -> Option<PreviewNode> {
        let next_member = self.next.member(id);
        let member: &Member = next_member.or_else(|| self.newest.member(id))?;
        let NodeChange { zone, change } = node;
        Some(PreviewNode {
            id: NodeName::of(member).to_string(),
            zone: zone.clone(),
            role: next_member.map(|member| Role::of(member.role)),
            usable_bytes: self.plan.partition_bytes_after.saturating_mul(change.after),
            before: change.before,
            after: change.after,
            gains: change.gains,
            loses: change.loses,
            copies: self.migration_size(id, sizes),
        })
    }
}

/// A hash of the layout without the optimality proof and without the nodes that are ineligible for each partition.
/// Those fields change as a migration progresses, which must not invalidate the hash that a preview showed.
fn assignment_hash(next: &Layout) -> LayoutHash {
    let stable = Layout {
        barred: BTreeMap::new(),
        proof: assign::Proof::default(),
        ..next.clone()
    };
    stable.hash()
}
