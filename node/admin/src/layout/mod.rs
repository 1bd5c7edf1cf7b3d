//! Layout changes: staging, previewing and applying them. A layout assigns partitions to nodes
//! (`docs/design/layouts.md`), and [`plan`](crate::plan) computes the next one.
//!
//! Changes are first staged in a file on the node that receives them, so that an operator can review several together.
//! A preview computes the best layout for the staged changes, and applying proposes that layout in an election, a round
//! of Paxos among the storage nodes. Nothing changes for the cluster until the election succeeds.

pub mod adopt;
#[cfg(test)]
pub(crate) mod encodings;
mod factor;
pub mod force;
pub mod history;
pub mod join;
mod messages;
pub mod preview;
mod report;
mod shares;
mod staged;
#[cfg(test)]
mod tests;
mod tolerance;

use std::collections::BTreeSet;
use std::path::PathBuf;

use hyper::StatusCode;
use trellis_cluster::folder::NodeName;
use trellis_cluster::health::joining::set_staged_roles;
use trellis_cluster::{self as cluster, ElectError, ElectionResult, LayoutSnapshot};
use trellis_config::Redundancy;
use trellis_env::CollectTree;
use trellis_link::PeerId;
use trellis_spec::layout::assign::ZoneRedundancy;
use trellis_spec::layout::{Knowledge, Layout, Member};

use crate::context::AdminContext;
use crate::error::AdminError;
use crate::plan::Planned;
use crate::status::peers::nodes::find_nodes;
use crate::status::redundancy::transition::{active_versions, roles};
use messages::{explain_candidate_error, explain_capacity, join_short_ids};
use preview::{plan_staged, planner, tolerance_of};

pub use crate::plan::{
    BucketLoss, CapacityCheck, CapacityShortfall, DiskCheck, LossOutcome, Losses, LowDisk, MigrationSize, draft,
};
pub use crate::status::redundancy::transition::{LayoutState, Role, RoleReport, Stuck, Transition};
pub use factor::{Advice, avoidable_zone_risk, too_few_replicas};
pub use force::{force, preview_force};
pub use history::history_of;
pub(crate) use messages::short_id;
pub use report::{
    Applied, Apply, Change, Force, ForceReport, ForcedReport, History, LayoutReport, NewRole, NodeMigration,
    OfflinePolicy, Placement, Preview, PreviewNode, PreviewZone, StagedReport, VersionReport,
};
pub use shares::{ChangeRequest, CodeChoice, CodingReport, ShareChanges};
pub use staged::{Staged, StagedError, StagedNode};
pub use tolerance::{Failures, Tolerance};

/// The file in the data directory that stores the staged changes.
const STAGED_FILE: &str = "layout-staged.json";

/// Reports the newest layout, the staged changes and the nodes without a role.
pub async fn show(context: &AdminContext) -> Result<LayoutReport, AdminError> {
    let survey = context.survey().await;
    let snapshot = context.layouts();
    let newest = newest(&snapshot)?;
    let progress = history::progress(&snapshot, newest);
    let active = active_versions(&snapshot, newest);
    let desired = factor::read(context, &snapshot.peer.knowledge).await;
    Ok(LayoutReport {
        version: newest.version.0,
        hash: trellis_s3api::object::hex(&newest.hash()),
        epoch: snapshot.peer.knowledge.epoch().0,
        state: LayoutState::of(active.len()),
        active: active.into_iter().collect(),
        replication_factor: newest.replication_factor,
        desired_replication_factor: desired.unwrap_or(newest.replication_factor),
        tolerance: tolerance_of(context, newest),
        zone_redundancy: Redundancy(newest.redundancy),
        coding: CodingReport::of(newest),
        partitions: newest.assignment.len(),
        partition_bytes: newest.proof.partition_bytes,
        usable_bytes: newest.usable_bytes(),
        placement: verify_proof(&snapshot, newest),
        shares_synced: progress.synced,
        shares: progress.shares,
        roles: roles(context, &snapshot, newest),
        nodes: context.nodes(),
        staged: report_staged(&load_staged(context)?, &snapshot)?,
        moving: survey.map_or_else(Vec::new, |survey| history::node_migrations(&survey.redundancy, &snapshot, newest)),
    })
}

/// Verifies the layout's proof that no placement has more capacity, or the same capacity with less data to migrate.
fn verify_proof(snapshot: &LayoutSnapshot, newest: &Layout) -> Placement {
    match newest.check(snapshot.predecessor(newest)) {
        Ok(()) => Placement::Proven,
        Err(_) => Placement::NotProven,
    }
}

/// Stages one change.
pub fn stage(context: &AdminContext, mut change: ChangeRequest) -> Result<StagedReport, AdminError> {
    let nodes = context.nodes();
    // A name that matches no node or several nodes is rejected below.
    change.resolve_nodes(|name| match find_nodes(&nodes, name)[..] {
        [only] => only.id.clone(),
        _ => name.to_owned(),
    });
    let snapshot = context.layouts();
    let newest = newest(&snapshot)?;
    let knowledge = &snapshot.peer.knowledge;
    let _staging = context.lock_staged_changes();
    let mut staged = load_staged(context)?;
    staged.stage_request(newest, &known_nodes(context, knowledge), knowledge.lost(), change).map_err(bad_request)?;
    save_staged(context, &staged)?;
    report_staged(&staged, &snapshot)
}

/// Discards the staged changes, and returns them.
pub fn revert(context: &AdminContext) -> Result<StagedReport, AdminError> {
    let snapshot = context.layouts();
    let _staging = context.lock_staged_changes();
    let staged = load_staged(context)?;
    save_staged(context, &Staged::default())?;
    report_staged(&staged, &snapshot)
}

/// Reports the staged changes, including a choice to keep the current replication factor.
fn report_staged(staged: &Staged, snapshot: &LayoutSnapshot) -> Result<StagedReport, AdminError> {
    let mut report = staged.report(newest(snapshot)?);
    if staged.needs_record(&snapshot.peer.knowledge) {
        report.replication_factor = staged.replication_factor;
    }
    Ok(report)
}

/// Reports the effects that applying the staged changes would have.
pub async fn preview(context: &AdminContext) -> Result<Preview, AdminError> {
    let (planned, preview) = plan_staged(context, &load_staged(context)?).await?;
    let current_placement = verify_proof(&context.layouts(), &planned.draft.newest);
    Ok(Preview { follows: current_placement, stuck: context.stuck(), ..preview })
}

/// Proposes the previewed layout in an election.
pub async fn apply(context: &AdminContext, apply: Apply) -> Result<Applied, AdminError> {
    require_election_quorum(context, newest(&context.layouts())?)?;
    let staged = load_staged(context)?;
    let (planned, preview) = plan_staged(context, &staged).await?;
    let draft = &planned.draft;
    let version = draft.next.version.0;
    let is_other_version = apply.version.is_some_and(|expected| expected != version);
    if is_other_version || !preview.hash.starts_with(&apply.hash.unwrap_or_default()) {
        let difference = if is_other_version {
            format!("the next layout would now be version {version}")
        } else {
            "the next layout has changed because of staged changes, node availability or data migration".to_owned()
        };
        let message = format!(
            "{difference}, so it is not the previewed layout; run `trellis layout preview` again. Nothing was changed"
        );
        return Err(AdminError::conflict(message));
    }
    commit(context, &staged, &planned).await?;
    clear_applied(context, &staged)?;
    let Preview { moves, copies, .. } = preview;
    Ok(Applied { version, moves, copies })
}

/// Elects the layout that was planned for these changes.
async fn commit(context: &AdminContext, staged: &Staged, planned: &Planned) -> Result<(), AdminError> {
    require_applicable(context, planned).await?;
    let draft = &planned.draft;
    if staged.needs_record(&context.layouts().peer.knowledge)
        && let Err(error) = factor::record(context, &draft.next).await
    {
        if draft.next.requirements() == draft.newest.requirements() {
            return Err(error.into());
        }
        // The other changes may be the remedy, for example for a full disk.
        tracing::warn!(%error, "cannot record the choice of the replication factor; stage and apply it again later");
    }
    match cluster::elect(context.coordinator(), draft.next.clone()).await {
        Ok(ElectionResult::Won) => Ok(()),
        Ok(ElectionResult::Lost(winner)) => Err(AdminError::conflict(lost_election_message(&winner))),
        Err(error) => Err(election_error(&error, &known_nodes(context, &context.layouts().peer.knowledge))),
    }
}

/// Previews changes without staging them, and fails if applying them would fail.
pub async fn check(context: &AdminContext, changes: Vec<ChangeRequest>) -> Result<Preview, AdminError> {
    let staged = stage_separately(context, changes)?;
    require_election_quorum(context, newest(&context.layouts())?)?;
    let (planned, preview) = plan_staged(context, &staged).await?;
    require_applicable(context, &planned).await?;
    Ok(preview)
}

/// Stages changes in memory, without those that an operator has staged.
fn stage_separately(context: &AdminContext, changes: Vec<ChangeRequest>) -> Result<Staged, AdminError> {
    let snapshot = context.layouts();
    let newest = newest(&snapshot)?;
    let knowledge = &snapshot.peer.knowledge;
    let mut staged = Staged::default();
    let node_names = known_nodes(context, knowledge);
    for change in changes {
        staged.stage_request(newest, &node_names, knowledge.lost(), change).map_err(bad_request)?;
    }
    Ok(staged)
}

/// Fails if the data could not move to the planned layout now.
async fn require_applicable(
    context: &AdminContext,
    Planned { draft, stock: sizes }: &Planned,
) -> Result<(), AdminError> {
    require_no_stuck_partitions(context)?;
    require_reachable_replicas(context, &draft.next)?;
    shares::rules::check_disks(draft, sizes).map_err(AdminError::conflict)?;
    if let Some(code) = draft.next.code().filter(|code| draft.newest.code() != Some(*code)) {
        let survey = cluster::survey_redundancy(context.coordinator()).await;
        shares::full_nodes::check(&context.layouts().peer.knowledge, draft, code, sizes, &survey)
            .map_err(AdminError::conflict)?;
    }
    draft.fits(sizes).map_err(|error| AdminError::conflict(explain_capacity(&error)))
}

/// Reports all layouts that this node knows, and the progress of the migration to the newest one.
pub async fn history(context: &AdminContext) -> Result<History, AdminError> {
    let survey = context.survey().await;
    let snapshot = context.layouts();
    let newest = newest(&snapshot)?;
    Ok(History {
        moving: survey.map_or_else(Vec::new, |survey| history::node_migrations(&survey.redundancy, &snapshot, newest)),
        versions: history_of(&snapshot),
        stuck: context.stuck(),
    })
}

/// Clears the staged changes after they were applied, unless they were modified concurrently.
fn clear_applied(context: &AdminContext, applied: &Staged) -> Result<(), AdminError> {
    let _staging = context.lock_staged_changes();
    if load_staged(context)? == *applied {
        save_staged(context, &Staged::default())?;
    }
    Ok(())
}

/// Fails immediately, and names the unreachable nodes, if this node cannot reach a majority of the storage nodes.
fn require_election_quorum(context: &AdminContext, newest: &Layout) -> Result<(), AdminError> {
    let is_connected = |member: &&Member| context.is_connected(PeerId(member.key));
    let electors: Vec<&Member> = newest.members.iter().filter(|member| member.role.stores()).collect();
    let (connected, offline_nodes): (Vec<&Member>, Vec<&Member>) =
        electors.iter().partition(|member| is_connected(member));
    let needed = electors.len() / 2 + 1;
    if connected.len() >= needed {
        return Ok(());
    }
    let offline_nodes: Vec<NodeName> = offline_nodes.into_iter().map(NodeName::of).collect();
    let message = format!(
        "this node cannot change the layout, because it can reach only a minority: {needed} of the {} storage nodes \
         of layout {} must agree, and {} can be reached from here. Unreachable: {}. Nothing was changed, and the \
         changes remain staged: apply them once those nodes are back, or stage and apply them on a node that reaches \
         more (`trellis node list`). If the nodes have failed permanently, see docs/operate/disaster-recovery.md",
        electors.len(),
        newest.version.0,
        match connected.len() {
            0 => "none".to_owned(),
            count => format!("only {count}"),
        },
        join_short_ids(&offline_nodes),
    );
    Err(AdminError::unavailable(message))
}

/// Fails if a partition has no quorum. Such a partition could not migrate to any new layout, and client requests would
/// still need a quorum in the old layout.
fn require_no_stuck_partitions(context: &AdminContext) -> Result<(), AdminError> {
    let Some(Stuck { partitions, of: total, offline: offline_nodes }) = context.stuck() else {
        return Ok(());
    };
    let message = format!(
        "{partitions} of {total} partitions have no quorum, so no layout can migrate them: {}. Start the offline nodes \
         (`trellis node list`) or, if they have failed permanently, see docs/operate/disaster-recovery.md. Nothing was \
         changed, and the changes remain staged",
        not_connected_message(&offline_nodes)
    );
    Err(AdminError::conflict(message))
}

fn not_connected_message(nodes: &[NodeName]) -> String {
    let names: Vec<String> = nodes.iter().map(|name| short_id(name).to_string()).collect();
    match names.as_slice() {
        [name] => format!("node {name} is not connected"),
        several => format!("nodes {} are not connected", several.join(", ")),
    }
}

/// Fails if a partition would have no reachable quorum in `next`. Such a layout would block requests, and could not be
/// undone.
fn require_reachable_replicas(context: &AdminContext, next: &Layout) -> Result<(), AdminError> {
    let planner = planner(context);
    let without_quorum = planner.partitions_without_quorum(next);
    let offline_nodes: Vec<NodeName> = planner.unreachable_nodes(next).map(NodeName::of).collect();
    if without_quorum == 0 {
        return shares::rules::check_offline_owners(&planner.known.peer.knowledge, next, &offline_nodes)
            .map_err(AdminError::conflict);
    }
    let message = format!(
        "{without_quorum} of {} partitions would have no quorum: {}. Start the offline nodes (`trellis node list`), or \
         stage their removal. Nothing was changed",
        next.assignment.len(),
        not_connected_message(&offline_nodes)
    );
    Err(AdminError::conflict(message))
}

fn lost_election_message(winner: &Layout) -> String {
    let zones = match winner.redundancy {
        ZoneRedundancy::Maximum => "as many zones as possible".to_owned(),
        ZoneRedundancy::AtLeast(zones) => format!("at least {zones} zones"),
    };
    format!(
        "another layout was committed concurrently as version {}: {} nodes, {} replicas in {zones}. The changes \
         remain staged: run `trellis layout preview`, and apply them again",
        winner.version.0,
        winner.members.len(),
        winner.replication_factor,
    )
}

fn election_error(error: &ElectError, node_names: &BTreeSet<NodeName>) -> AdminError {
    let (status, message) = match error {
        ElectError::Unfit(cause) => (StatusCode::CONFLICT, explain_candidate_error(cause, node_names)),
        ElectError::NoQuorum => (
            StatusCode::SERVICE_UNAVAILABLE,
            format!("{error}; no layout was committed, and the changes remain staged: retry once the nodes are back"),
        ),
        ElectError::Unknown => (
            StatusCode::SERVICE_UNAVAILABLE,
            format!(
                "{error}; it may still take effect. The changes remain staged: check `trellis layout history`; if \
                 the layout is not listed, it is safe to apply them again"
            ),
        ),
        ElectError::Fenced(_) => (StatusCode::CONFLICT, error.to_string()),
        ElectError::Changed => {
            (StatusCode::CONFLICT, format!("{error}: preview the layout again. Nothing was changed"))
        }
        ElectError::Layouts(_) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
    };
    AdminError::new(status, message)
}

/// Finds the node in `node_names` whose ID starts with `prefix`.
pub(crate) fn find(node_names: &BTreeSet<NodeName>, prefix: &str) -> Result<NodeName, StagedError> {
    Staged::default().find(node_names, prefix)
}

/// The full IDs of all known nodes, including those of older layouts.
fn known_nodes(context: &AdminContext, knowledge: &Knowledge) -> BTreeSet<NodeName> {
    let membership = context.membership();
    let peers = membership.known_peers().into_iter().map(|peer| peer.name);
    let members = knowledge.newest_first().flat_map(|layout| layout.members.iter().map(NodeName::of));
    peers.chain(members).chain([membership.own_contact().name]).collect_tree()
}

fn newest(snapshot: &LayoutSnapshot) -> Result<&Layout, AdminError> {
    let no_layout_error = || AdminError::new(StatusCode::INTERNAL_SERVER_ERROR, "this node has no layout");
    snapshot.newest_layout().ok_or_else(no_layout_error)
}

fn staged_file(context: &AdminContext) -> PathBuf {
    context.data_dir().join(STAGED_FILE)
}

fn load_staged(context: &AdminContext) -> Result<Staged, AdminError> {
    Staged::load(&staged_file(context)).map_err(internal_error)
}

/// The caller must hold the lock of the staged changes.
fn save_staged(context: &AdminContext, staged: &Staged) -> Result<(), AdminError> {
    staged.save(&staged_file(context)).map_err(internal_error)?;
    publish_staged(context, staged);
    Ok(())
}

/// Lets the status of other nodes report the roles that are staged on this one.
fn publish_staged(context: &AdminContext, staged: &Staged) {
    let assigned = (staged.nodes.iter()).filter(|(_, change)| matches!(change, StagedNode::Assign { .. }));
    set_staged_roles(context.coordinator(), assigned.map(|(name, _)| name.id()).collect());
}

fn bad_request(error: StagedError) -> AdminError {
    AdminError::invalid(error.to_string())
}

fn internal_error(error: impl ToString) -> AdminError {
    AdminError::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string())
}
