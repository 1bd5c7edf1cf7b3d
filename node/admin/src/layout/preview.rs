//! Plans the next layout, and converts the plan to a [`Preview`].
//!
//! Layout changes are *staged* when an operator has requested them on one node, but has not applied them yet.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use trellis_cluster::folder::NodeName;
use trellis_config::{Redundancy, partitions};
use trellis_env::CollectTree;
use trellis_link::PeerId;
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::object::hex;
use trellis_spec::layout::assign::{self, NodeChange};
use trellis_spec::layout::{CandidateError, Layout, LayoutHash, Member};
use trellis_spec::quorum::NodeId;

use super::messages::{explain, join_short_ids, with_node_names};
use super::report::{OfflinePolicy, Placement, Preview, PreviewNode, PreviewZone};
use super::shares::{CodingReport, rules};
use super::staged::Staged;
use super::{Tolerance, factor, internal_error, known_nodes, newest};
use crate::context::AdminContext;
use crate::error::AdminError;
use crate::plan::{
    CapacityCheck, CapacityError, DiskCheck, Draft, DraftError, PartitionSizes, Planned, Planner, RateLimits,
    RetainedNode, RetainedNodeReason,
};
use crate::status::redundancy::transition::Role;

/// How long a preview waits for the current bandwidth limits, after which it uses the last known ones.
const LIMITS_TIMEOUT: Duration = Duration::from_secs(2);

/// Creates a planner that uses the layouts that this node knows, and its connections to other nodes.
pub(super) fn planner(context: &AdminContext) -> Planner<'_, impl Fn(&Member) -> bool + Sync> {
    let is_reachable = |member: &Member| context.is_connected(PeerId(member.key));
    Planner::new(context.coordinator(), is_reachable)
}

/// The tolerance of a layout after its migration, with the nodes that are connected now.
pub(super) fn tolerance_of(context: &AdminContext, layout: &Layout) -> Tolerance {
    let unreachable = planner(context).unreachable_nodes(layout).map(|member| member.id).collect_tree();
    Tolerance::after_migration(layout, &unreachable, &context.relayed_links())
}

/// Plans the next layout for the staged changes, and previews it. Unless a replication factor is staged, the layout
/// approaches the desired one.
pub(super) async fn plan_staged(context: &AdminContext, staged: &Staged) -> Result<(Planned, Preview), AdminError> {
    let planner = planner(context);
    let knowledge = &planner.known.peer.knowledge;
    let node_names = known_nodes(context, knowledge);
    let current = newest(&planner.known)?;
    let reject =
        |cause: String| AdminError::conflict(cause + &rules::reversal_advice(knowledge, staged).unwrap_or_default());
    rules::check_staged(current, staged).map_err(reject)?;
    let requirements = staged.requirements(current);
    let before = current.replication_factor;
    let is_explicit = staged.replication_factor.is_some();
    let keeps_offline = staged.offline == Some(OfflinePolicy::Keep);
    let desired = match factor::read(context, knowledge).await {
        Err(_) if is_explicit || context.stuck().is_some() => before,
        result => result?,
    };
    // An operator who has chosen another factor or code has given up the former one.
    let suspended = factor::suspended_code(knowledge)
        .filter(|code| code.width() == desired && staged.shares.erasure_code.is_none());
    let requirements = factor::with_code(requirements, suspended);
    let mut outcome = None;
    let mut replication_warning = None;
    if !is_explicit && let Some(raised) = factor::raise(&requirements, desired, &planner.absent_nodes(&requirements)) {
        let raised = factor::with_code(raised, suspended);
        let (mut planned, retained) = planner.plan(&raised, keeps_offline).await;
        if let Ok(planned) = &mut planned {
            count_coded_data(context, planned).await;
        }
        // Replicas that the operator has not requested must not prevent the staged changes.
        let obstacle = match &planned {
            Ok(planned) if lacks_space(planned) => Some("the nodes have too little capacity or free disk space"),
            Err(DraftError::Assign(_) | DraftError::Unfit(CandidateError::Replicas(_))) => {
                Some("no such placement is possible now")
            }
            Ok(_) | Err(_) => None,
        };
        replication_warning = obstacle.map(|obstacle| {
            format!(
                "the replication factor cannot rise from {before} to {}, because {obstacle}",
                raised.replication_factor
            )
        });
        outcome = obstacle.is_none().then_some((planned, retained));
    }
    let (mut planned, retained) = match outcome {
        Some(outcome) => outcome,
        None => planner.plan(&requirements, keeps_offline).await,
    };
    if matches!(planned, Err(DraftError::Unchanged)) {
        if staged.needs_record(knowledge) {
            planned = planner.plan_unchanged().await;
        } else if let Some(warning) = &replication_warning {
            let message = format!("{warning}; add capacity, or wait until the current migration has finished");
            return Err(AdminError::conflict(message));
        }
    }
    let describe = |RetainedNode { node, why: reason }: &RetainedNode| {
        let reason = match reason {
            RetainedNodeReason::NoLayout(DraftError::Assign(error)) => with_node_names(error, &node_names),
            RetainedNodeReason::NoLayout(error) => explain(error, staged, &node_names),
            RetainedNodeReason::NoCapacity => {
                "the other nodes have no capacity or no free disk space for its data".to_owned()
            }
            RetainedNodeReason::OthersOffline => "its data would go to nodes that are also offline".to_owned(),
        };
        format!("{}: {reason}", join_short_ids(&[*node]))
    };
    let retained: Vec<String> = retained.iter().map(describe).collect();
    let retained_message = (!retained.is_empty()).then(|| retained.join("; "));
    let mut planned = planned.map_err(|error| match (&error, &retained_message) {
        (DraftError::Interrupted(error), _) => internal_error(error),
        (DraftError::Unchanged, Some(retained_message)) if staged.is_empty() => AdminError::conflict(format!(
            "nothing is staged, and the offline nodes cannot be left out. {retained_message}"
        )),
        (error, _) => {
            reject(explain(error, staged, &node_names) + rules::stalled_migration_advice(knowledge, current, error))
        }
    })?;
    rules::check_zones(&planned.draft, staged).map_err(AdminError::conflict)?;
    if let Some(code) = suspended.filter(|_| !is_explicit) {
        rules::check_code_can_return(knowledge, &planned.draft.next, code, replication_warning.as_deref())
            .map_err(AdminError::conflict)?;
    }
    count_coded_data(context, &mut planned).await;
    let mut preview = Preview {
        stays: retained_message,
        desired_replication_factor: factor::desired_after(desired, before, &planned.draft.next, is_explicit),
        replication_warning,
        seconds_while_serving: migration_seconds(context, &planned).await.unwrap_or(0),
        ..build_preview(context, &planned)
    };
    let adds_code = current.code().is_none() && planned.draft.next.code().is_some();
    if adds_code && knowledge.has_had_shares() {
        preview.coding.notes.extend(recoded_buckets_note(context).await);
    }
    Ok((planned, preview))
}

/// Names the buckets that have kept the setting `coded` since an earlier code was removed.
async fn recoded_buckets_note(context: &AdminContext) -> Option<String> {
    let buckets = match context.stuck() {
        Some(_) => None,
        None => context.buckets().coded_buckets().await.ok(),
    };
    let names = match buckets {
        Some(buckets) if buckets.is_empty() => return None,
        Some(buckets) => Vec::from_iter(buckets.iter().map(|bucket| bucket.name.as_str())).join(", "),
        None => "any that were coded earlier".to_owned(),
    };
    Some(format!(
        "THESE BUCKETS WILL BE CODED AGAIN: {names}. To keep the full copies of one, first run `trellis bucket redundancy \
         BUCKET copies`."
    ))
}

/// Adds the size of the buckets to a plan that changes, removes or restores a code. If the size is unavailable, the plan
/// keeps assuming the worst case.
async fn count_coded_data(context: &AdminContext, Planned { draft, stock: sizes }: &mut Planned) {
    let has_had_shares = context.layouts().peer.knowledge.has_had_shares();
    if draft.newest.code() == draft.next.code() || !has_had_shares || context.stuck().is_some() {
        return;
    }
    let store = context.store();
    let total_bytes = async |buckets: Option<Vec<BucketInfo>>| {
        let buckets = buckets?;
        let usage = store.buckets.usage(&buckets).await;
        (usage.len() == buckets.len()).then(|| usage.values().map(|usage| usage.bytes).fold(0, u64::saturating_add))
    };
    if let Some(bytes) = total_bytes(store.buckets.coded_buckets().await.ok()).await {
        sizes.set_coded_bytes(bytes);
    }
    if draft.newest.code().is_none()
        && let Some(bytes) = total_bytes(store.buckets.all_buckets().await.ok()).await
    {
        sizes.set_object_bytes(bytes);
    }
}

fn lacks_space(Planned { draft, stock: sizes }: &Planned) -> bool {
    matches!(draft.fits(sizes), Err(CapacityError::TooSmall { .. })) || DiskCheck::of(draft, sizes).overflows()
}

/// The estimated duration of the migration, if it is known.
async fn migration_seconds(context: &AdminContext, Planned { draft, stock: sizes }: &Planned) -> Option<u64> {
    let coordinator = context.coordinator();
    let cache = &coordinator.replica.bandwidth.limits;
    let zones = cache.get(&coordinator.env, LIMITS_TIMEOUT).await;
    let limits = RateLimits { sync_bytes_per_s: coordinator.limits.sync_busy_bytes_per_s, zones: &zones };
    draft.migration_seconds(sizes, &limits, |member| context.is_connected(PeerId(member.key)))
}

/// Previews a planned layout, including the nodes that are not connected.
pub(super) fn build_preview(context: &AdminContext, Planned { draft, stock: sizes }: &Planned) -> Preview {
    let planner = planner(context);
    let unreachable = planner.unreachable_nodes(&draft.next).map(|member| NodeName::of(member).to_string());
    let mut preview = Preview {
        not_connected: unreachable.collect(),
        tolerance: tolerance_of(context, &draft.next),
        ..draft.preview(sizes)
    };
    if draft.next.has_shares() && !preview.not_connected.is_empty() {
        let note =
            "THE MIGRATION CANNOT FINISH until the nodes that are not connected return, or are replaced or removed.";
        preview.coding.notes.push(note.to_owned());
    }
    preview
}

impl Draft {
    /// Describes the effects of this draft, given the sizes of the partitions.
    pub fn preview(&self, sizes: &PartitionSizes) -> Preview {
        let next = &self.next;
        let plan = &self.plan;
        let mut nodes: Vec<PreviewNode> =
            plan.nodes.iter().filter_map(|(id, node)| self.preview_node(*id, node, sizes)).collect();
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
            desired_replication_factor: next.replication_factor,
            replication_warning: None,
            tolerance: Tolerance::after_migration(next, &BTreeSet::new(), &[]),
            coding: CodingReport::of_change(&self.newest, next),
            zone_redundancy: Redundancy(next.redundancy),
            usable_bytes_before: plan.usable_bytes_before,
            usable_bytes_after: plan.usable_bytes_after,
            moves: plan.moves,
            copies: nodes.iter().map(|node| node.copies).sum(),
            seconds_while_serving: 0,
            bytes_to_move_at_most: plan.bytes_to_move_at_most,
            capacity_check: CapacityCheck::of(&self.newest, next, sizes),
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
            usable_bytes: if member.is_witness() {
                0
            } else {
                self.plan.partition_bytes_after.saturating_mul(change.after)
            },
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
    let stable = Layout { barred: BTreeMap::new(), proof: assign::Proof::default(), ..next.clone() };
    stable.hash()
}
