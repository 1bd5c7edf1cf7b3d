//! Finishes `trellis join`, which stores its request in the data directory before it writes the configuration.
//!
//! The command shows the [`progress`] and [confirms](confirm) the request. The node [retries](run) a confirmed request
//! until it has finished, however the node was started. Each attempt derives its changes from the newest layout, and
//! proposes only the successor of that layout, so it loses the election to any change that it has not seen. It never
//! includes the operator's staged changes.

mod request;

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use trellis_cluster::health::joining::{JoiningReply, query_joining, set_joining};
use trellis_env::audit;
use trellis_env::size::format_bytes;

use super::preview::plan_staged;
use super::shares::rules;
use super::{
    Change, ChangeRequest, OfflinePolicy, Preview, ShareChanges, commit, internal_error, load_staged, newest,
    publish_staged, stage_separately,
};
use crate::ProblemKind;
use crate::context::AdminContext;
use crate::error::AdminError;
use crate::status::local::no_role::NoRole;
use crate::status::peers::links::node_id;
use crate::status::{LinkState, NodeRole, NodeStatus};
use request::label;
pub use request::{JoinGoal, PendingJoin};

/// How long a node gets after its start to connect to the members of the layout, before they count as unreachable.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The delay before the node's first attempt, which lets the command show the layout, and the growth of later delays.
const RETRY_STEP: Duration = Duration::from_secs(3);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(30);

/// The progress of this node's join.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct JoinProgress {
    /// The state of the join.
    pub state: JoinState,
    /// The reason why the join waits, is blocked or was cancelled.
    pub reason: String,
    /// The layout changes of the join.
    pub changes: Vec<Change>,
    /// The nodes that the join makes witnesses.
    pub shares: ShareChanges,
    /// The effects of those changes, once they can be planned.
    pub preview: Option<Preview>,
    /// The ID of the unreachable storage node that blocks the join, if it could be replaced.
    pub unreachable: Option<String>,
}

impl JoinProgress {
    /// The requests that stage all changes of the join.
    pub fn requests(&self) -> Vec<ChangeRequest> {
        let shares = (!self.shares.is_empty()).then(|| ChangeRequest::Shares(self.shares.clone()));
        self.changes.iter().cloned().map(ChangeRequest::Replicas).chain(shares).collect()
    }
}

/// The state of a join.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum JoinState {
    /// The node is connecting to the cluster, or has to retry.
    Waiting,
    /// The migration could not complete, so the layout is not applied yet.
    Blocked,
    /// The layout can be applied.
    Ready,
    /// The request no longer applies to the cluster.
    Cancelled,
    /// No change remains to be made.
    #[default]
    Finished,
}

/// Reports the progress of the join, and changes nothing.
pub async fn progress(context: &AdminContext) -> Result<JoinProgress, AdminError> {
    Ok(match PendingJoin::load(context.data_dir()).map_err(internal_error)? {
        Some(request) => advance(context, &request, false).await,
        None => JoinProgress::default(),
    })
}

/// Confirms the join durably, and makes one attempt to finish it.
pub async fn confirm(context: &AdminContext) -> Result<JoinProgress, AdminError> {
    let Some(mut request) = PendingJoin::load(context.data_dir()).map_err(internal_error)? else {
        return Ok(JoinProgress::default());
    };
    if !request.is_confirmed {
        request.is_confirmed = true;
        request.save(context.data_dir()).map_err(internal_error)?;
    }
    set_joining(context.coordinator(), request.will_change_layout());
    Ok(advance(context, &request, true).await)
}

/// Connects to the inviting node, and retries the join until it has finished. Returns at once if none is pending.
pub async fn run(context: AdminContext) {
    {
        let _staging = context.lock_staged_changes();
        // The layout commands report a file that cannot be read.
        publish_staged(&context, &load_staged(&context).unwrap_or_default());
    }
    retry(&context).await;
    // A peer that has not learned of this node's role yet must continue to wait for it.
    let has_role = NoRole::of(&context.layouts().peer.knowledge, context.name().id()).is_none();
    set_joining(context.coordinator(), has_role);
}

/// The unfinished joins of the nodes that have never had a role.
#[derive(Default)]
pub(crate) struct Joins {
    /// The IDs of the nodes whose join `trellis wait` has to wait for.
    pub(crate) joining: Vec<String>,
    /// For the ID of each node whose role is only staged, the ID of the node on which it is staged.
    pub(crate) staged_on: BTreeMap<String, String>,
}

/// Queries the new nodes about their joins.
pub(crate) async fn unfinished_joins(context: &AdminContext, nodes: &[NodeStatus]) -> Joins {
    let query = async |node: &NodeStatus| match node.state {
        LinkState::ThisNode | LinkState::Connected => query_joining(context.coordinator(), node_id(node)?).await,
        // The first attempt to connect ends within seconds.
        LinkState::Connecting => None,
        LinkState::Lost | LinkState::Failing | LinkState::NoAddress => Some(JoiningReply::default()),
    };
    let new_nodes: Vec<&NodeStatus> = nodes.iter().filter(|node| node.no_role == Some(NoRole::New)).collect();
    let queries: Vec<_> = new_nodes.iter().copied().map(query).collect();
    let replies = join_all(queries).await;
    let mut joins = Joins::default();
    for (node, reply) in new_nodes.iter().zip(replies) {
        if reply.as_ref().is_none_or(|reply| reply.is_joining) {
            joins.joining.push(node.id.clone());
        }
        let staged_roles = reply.unwrap_or_default().staged_roles;
        for assigned in &new_nodes {
            if node_id(assigned).is_some_and(|id| staged_roles.contains(&id)) {
                joins.staged_on.insert(assigned.id.clone(), node.id.clone());
            }
        }
    }
    joins
}

async fn retry(context: &AdminContext) {
    let load = || {
        let request = PendingJoin::load(context.data_dir());
        request.inspect_err(|error| tracing::warn!(%error, "cannot continue the join")).ok().flatten()
    };
    let Some(request) = load() else { return };
    set_joining(context.coordinator(), request.will_change_layout());
    if let Err(error) = context.membership().introduce(request.host) {
        tracing::warn!(%error, "cannot connect to the inviting node");
    }
    let mut delay = Duration::ZERO;
    let mut logged = String::new();
    loop {
        delay = RETRY_DELAY_MAX.min(delay + RETRY_STEP);
        context.coordinator().env.clock.sleep(delay).await;
        let Some(request) = load() else { return };
        // Planning counts data on other nodes, which is wasted while the operator has not decided.
        if !request.is_confirmed {
            let changes = request.changes(&context.layouts().peer.knowledge, context.name(), &context.nodes());
            if changes.is_ok_and(|changes| !changes.is_empty()) {
                continue;
            }
        }
        let JoinProgress { state, reason, changes, unreachable, .. } =
            advance(context, &request, request.is_confirmed).await;
        if let (JoinState::Blocked, Some(member)) = (state, unreachable) {
            await_member(context, request, member);
        }
        match state {
            JoinState::Finished if changes.is_empty() => break,
            JoinState::Finished => {
                audit::automatic("join", "apply the layout", serde_json::json!({ "changes": changes }));
                break;
            }
            JoinState::Cancelled => {
                tracing::warn!(%reason, "the join was cancelled; assign a role with `trellis layout assign`");
                break;
            }
            JoinState::Waiting | JoinState::Blocked if reason != logged => {
                tracing::warn!(%reason, "the join has not finished; retrying");
                logged = reason;
            }
            JoinState::Waiting | JoinState::Blocked | JoinState::Ready => {}
        }
    }
    if let Err(error) = PendingJoin::remove(context.data_dir()) {
        tracing::warn!(%error, "cannot remove the request to join");
    }
}

/// Advises the operator about a member that blocks the addition of nodes, unless the command has done so.
fn await_member(context: &AdminContext, mut request: PendingJoin, member: String) {
    if !request.is_confirmed || request.awaited_member.is_some() || !matches!(request.goal, JoinGoal::Add(_)) {
        return;
    }
    let id = context.name().to_string();
    let advice = format!(
        "start node {member:.16} to finish the join, or replace it with this node: run `trellis node replace {member:.16} \
         {id:.16}` and `trellis layout apply`"
    );
    request.awaited_member = Some(member);
    match request.save(context.data_dir()) {
        Ok(()) => tracing::warn!("{advice}"),
        Err(error) => tracing::warn!(%error, "cannot update the request to join"),
    }
}

async fn advance(context: &AdminContext, request: &PendingJoin, may_apply: bool) -> JoinProgress {
    let mut progress = JoinProgress::default();
    let outcome = Box::pin(attempt(context, request, may_apply, &mut progress)).await;
    (progress.state, progress.reason) = outcome.unwrap_or_else(|error| (JoinState::Waiting, error.message));
    progress
}

/// Returns the state and its reason, and adds the other findings to `progress`.
async fn attempt(
    context: &AdminContext,
    request: &PendingJoin,
    may_apply: bool,
    progress: &mut JoinProgress,
) -> Result<(JoinState, String), AdminError> {
    let snapshot = context.layouts();
    let nodes = context.nodes();
    let version = newest(&snapshot)?.version;
    let is_starting = context.uptime() < CONNECT_TIMEOUT;
    let is_alone = nodes.iter().all(|node| node.state != LinkState::Connected);
    if is_alone {
        return Ok(not_connected(&request.host.name.to_string()));
    }
    if version.0 < request.layout_version {
        let reason = format!("this node has not received layout {} yet", request.layout_version);
        return Ok((JoinState::Waiting, reason));
    }
    progress.changes = match request.changes(&snapshot.peer.knowledge, context.name(), &nodes) {
        Ok(changes) if changes.is_empty() => return Ok((JoinState::Finished, String::new())),
        Ok(changes) => changes,
        Err(reason) => return Ok((JoinState::Cancelled, reason)),
    };
    progress.shares = request.witnesses(&progress.changes);
    for change in &progress.changes {
        if let Change::Assign { node: id, .. } = change
            && !nodes.iter().any(|node| node.id == *id && node.is_connected())
        {
            return Ok(not_connected(id));
        }
    }
    let mut staged = match stage_separately(context, progress.requests()) {
        Ok(staged) => staged,
        Err(error) if context.layouts().newest() != version => return Err(error),
        Err(error) => return Ok((JoinState::Cancelled, error.message)),
    };
    // A join that has waited for a long time must not leave out the node that it waits for.
    staged.offline = Some(OfflinePolicy::Keep);
    if load_staged(context)?.nodes.keys().any(|node| staged.nodes.contains_key(node)) {
        let reason = "other changes to the same nodes are staged on this node; apply or revert them";
        return Ok((JoinState::Blocked, reason.to_owned()));
    }
    let stays = |node: &&NodeStatus| staged.nodes.keys().all(|changed| changed.to_string() != node.id);
    let offline = nodes.iter().filter(stays).find(|node| node.role == NodeRole::Storage && !node.is_connected());
    let blocked = if is_starting { JoinState::Waiting } else { JoinState::Blocked };
    if let Some(stuck) = context.stuck() {
        let reason = format!(
            "{} of {} partitions have no quorum; start the unreachable nodes, or see docs/operate/disaster-recovery.md",
            stuck.partitions, stuck.of
        );
        return Ok((blocked, reason));
    }
    if let Some(node) = offline {
        progress.unreachable = Some(node.id.clone());
        return Ok((blocked, format!("it includes node {}, which is unreachable", label(node))));
    }
    if let Err(reason) = rules::check_staged(newest(&snapshot)?, &staged) {
        return Ok((JoinState::Blocked, reason));
    }
    let (planned, preview) = plan_staged(context, &staged).await?;
    if planned.draft.newest.version != version {
        return Ok((JoinState::Waiting, "another layout was committed concurrently".to_owned()));
    }
    let preview = progress.preview.insert(preview);
    // More nodes without more replicas make a failure more likely, so the operator has to choose that.
    let too_few_replicas = preview.replication_warning.clone().filter(|_| matches!(request.goal, JoinGoal::Add(_)));
    if let Some(reason) = space_obstacle(context, preview).await.or(too_few_replicas) {
        return Ok((JoinState::Blocked, reason));
    }
    if !may_apply {
        return Ok((JoinState::Ready, String::new()));
    }
    commit(context, &staged, &planned).await?;
    Ok((JoinState::Finished, String::new()))
}

fn not_connected(id: &str) -> (JoinState, String) {
    let reason = format!(
        "node {id:.16} is not connected; check that it is running and that this machine can reach its peer port"
    );
    (JoinState::Waiting, reason)
}

/// The reason why a node could not store the data of this layout, if one is known.
async fn space_obstacle(context: &AdminContext, preview: &Preview) -> Option<String> {
    if let Some(node) = preview.capacity_check.too_small.first() {
        let id = node.id.to_string();
        let missing = format_bytes(node.lacking_bytes);
        return Some(format!("node {id:.16} needs {missing} more capacity"));
    }
    let status = context.full_status().await.status;
    let receives = |id: &String| preview.nodes.iter().any(|node| node.id == *id && node.gains > 0);
    let disk_problem = status.overall.problems.iter().find(|problem| {
        matches!(problem.kind, ProblemKind::DiskFull | ProblemKind::DiskStalled) && problem.node.iter().any(receives)
    });
    if let Some(problem) = disk_problem {
        return Some(problem.summary.clone());
    }
    let needed = preview.nodes.iter().find(|node| node.id == status.id)?.copies.counted.bytes;
    let directories = status.storage.block_dirs.iter();
    let free = directories.filter_map(|directory| directory.free_bytes).reduce(u64::saturating_add)?;
    (needed > free)
        .then(|| format!("this node must copy {}, but has only {} free", format_bytes(needed), format_bytes(free)))
}
