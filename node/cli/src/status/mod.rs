//! `trellis status`.
//!
//! Where a function takes `options`, they are the command-line options that select the queried node, and are appended to
//! the commands that it suggests.

mod backups;
mod copies;
mod disks;
mod relays;
mod short;
mod storage;
mod uploads;
mod webhooks;
mod work;

use std::io::{IsTerminal, stdout};

use clap::Args;
use trellis_admin::layout::Transition;
use trellis_admin::{
    self as admin, Assessment, HealthState, LayoutStatus, LinkState, LinkStatus, NoRole, NodeRole, NodeStatus,
    ProblemCode, Protection, QuotaWarning, SharesStatus, Verdict, describe_address_conflict, routes,
};

use super::layout::healing::status_lines;
use super::names::Names;
use super::terminal::admin::AdminArgs;
use super::terminal::output::{Exit, bit_rate, bytes, counted, format_duration, short_id, table};
use super::{CliResult, shards};
use storage::{accepted_writes, block_directory_line, free_bytes, own_disk, reclaimable_space};

/// Show the health of the cluster: the verdict, the problems, the failures that it survives, and its nodes.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trellis status                                  query the node of `trellis dev`
  trellis status --full --data /var/lib/trellis
  trellis status --json | jq .overall
  trellis status >/dev/null || echo 'the cluster needs attention'

Exit codes:
  0  healthy: no problem is known
  1  no response: the node is not running or cannot be queried
  2  invalid command line
  3  degraded: reads and writes are served, but a node, a disk, a backup or some replicas need attention
  4  unavailable: the node cannot serve some or all requests, for example uploads
With --json the exit code is 0 whenever the node responds, and `overall.state` contains the verdict.")]
pub(super) struct Status {
    /// Cause less traffic between nodes, for periodic checks. The result can be a few seconds old, and omits the sizes
    /// of partitions, lost objects, older nodes, quotas and shard moves.
    #[arg(long)]
    brief: bool,
    /// Also show replication, storage, background work, connections and disks. This is the default if the output is not
    /// a terminal.
    #[arg(long)]
    full: bool,
    #[command(flatten)]
    admin: AdminArgs,
}

/// The exit code for a degraded cluster.
const EXIT_DEGRADED: u8 = 3;
/// The exit code for a node that cannot serve requests.
const EXIT_UNAVAILABLE: u8 = 4;

impl Status {
    pub(super) fn run(self) -> CliResult {
        let admin = self.admin;
        let to_text = if self.full || !stdout().is_terminal() { to_text } else { short::to_text };
        admin.with_node(async |mut node| {
            let status = if self.brief {
                node.send(routes::GetBriefStatus).await?
            } else {
                node.send(routes::GetStatus).await?
            };
            admin.print(&status, |status| admin.redirect(to_text(status, &admin.options())))?;
            match status.overall.state {
                _ if admin.is_json() => Ok(()),
                Verdict::Healthy => Ok(()),
                Verdict::Degraded => Err(Exit(EXIT_DEGRADED).into()),
                Verdict::Unavailable => Err(Exit(EXIT_UNAVAILABLE).into()),
            }
        })
    }
}

fn to_text(status: &admin::Status, options: &str) -> String {
    let layout = &status.layout;
    let storage = &status.storage;
    let names = Names::of(&status.nodes);
    let writable = storage.free_bytes.saturating_sub(storage.min_free_bytes);
    let this_node = status.nodes.iter().find(|node| node.id == status.id);
    let zone = match this_node.filter(|this_node| this_node.role != NodeRole::None) {
        Some(this_node) => format!("in zone {}", this_node.zone),
        None => "without a role".to_owned(),
    };
    let route = |node: &NodeStatus| relays::route(&status.relayed_links, &status.id, &node.id, &names);
    let rows = status.nodes.iter().map(|node| node_row(node, route(node), &status.links));
    let nodes = table(
        ["NODE", "ZONE", "HOST", "ADDRESS", "STATE", "LATENCY", "LAST SEEN", "DISCONNECTS", "SENDING", "RECEIVING"],
        rows,
    );
    let problems: String =
        status.nodes.iter().filter_map(|node| problem(node, &status.nodes, &names, options)).collect();
    format!(
        "node     {id} {zone}, trellis {version}, up {uptime}{next_step}
data     {directory}
health   {health}{reason}{protection}{backups}{relayed}
layout   {number}: {partitions} partitions, {replicas} each{migration}{too_few}
replicas {copies}{shares}{work}{moves}{limit}{healing}
storage  log {log}, index {index}, blocks {blocks}; {free} free (excluding a reserve of {min_free}), {accepted_writes}; start {start}{reclaimable}{block_directories}
uploads  {uploads}{quotas}{webhooks}{upgrade}

{nodes}{problems}{unassigned}

{disks}",
        id = short_id(&status.id),
        version = status.version,
        uptime = format_duration(status.uptime_seconds),
        next_step = own_role(status, options).map_or_else(String::new, |advice| format!("\n         it {advice}")),
        unassigned = unassigned_nodes(status, &names, options),
        reason = serving_reason(status),
        directory = status.data_dir,
        health = health(&status.overall),
        protection = status.protection.as_ref().map_or_else(String::new, protection),
        backups = backups::lines(&status.backups, &names),
        relayed = relays::lines(&status.relayed_links, &names),
        migration = migration_summary(layout, &names, options),
        copies = copies::copies(status, &names, options),
        shares = status.shares.as_ref().map_or_else(String::new, shares),
        work = work::work(&status.work, &names),
        moves = shards::moves(status.moves.as_deref().unwrap_or_default(), &names),
        healing = status.healing.as_ref().map_or_else(String::new, |healing| status_lines(healing, &names)),
        limit = status.background_limit_bytes_per_s.map_or_else(String::new, background_limit),
        disks = disks::table_of(&status.disks, &names),
        uploads = uploads::uploads(status.uploads.as_ref()),
        quotas = quota_line(status.quotas.as_deref().unwrap_or_default(), options),
        webhooks = webhooks::webhooks(&status.webhooks),
        upgrade = upgrade_line(&status.older_nodes),
        number = layout.version,
        partitions = layout.partitions,
too_few = layout.partitions_warning.as_ref().map_or_else(String::new, |text| format!("\nwarning  {text}")),
        replicas = counted(u64::from(layout.replication_factor), "replica", "replicas"),
        log = bytes(storage.log_bytes),
        index = bytes(storage.index_bytes),
        blocks = bytes(storage.blocks_bytes),
        free = bytes(free_bytes(status, &status.data_dir).unwrap_or(writable)),
        accepted_writes = accepted_writes(storage, own_disk(status, &status.data_dir).map(|disk| disk.state)),
        min_free = bytes(storage.min_free_bytes),
        start = storage.start_counter,
        reclaimable = reclaimable_space(storage),
        block_directories = storage
            .block_dirs
            .iter()
            .map(|directory| block_directory_line(directory, status))
            .collect::<String>(),
    )
}

/// The line for the buckets that have nearly reached their quota, if there are any.
fn quota_line(warnings: &[QuotaWarning], options: &str) -> String {
    const BUCKETS_SHOWN: usize = 10;
    let shown = warnings.iter().take(BUCKETS_SHOWN).map(|warning| format!("{} {}%", warning.bucket, warning.percent));
    let shown = shown.collect::<Vec<_>>().join(", ");
    match warnings.len().saturating_sub(BUCKETS_SHOWN) {
        _ if warnings.is_empty() => String::new(),
        0 => format!("\nquotas   {shown}"),
        others => format!("\nquotas   {shown}, and {others} more; see `trellis bucket list{options}`"),
    }
}

/// The verdict, followed by each problem and its next step.
fn health(assessment: &Assessment) -> String {
    let mut text = verdict(assessment.state);
    for problem in &assessment.problems {
        text += &format!("\n         - {}", problem.summary);
        if problem.code != ProblemCode::Other {
            text += &format!(" [{}: {}]", problem.severity.name(), problem.code.name());
        }
        text += &format!("\n           {}", problem.action);
    }
    text
}

fn verdict(state: Verdict) -> String {
    match state {
        Verdict::Healthy => state.name().to_owned(),
        Verdict::Degraded | Verdict::Unavailable => state.name().to_uppercase(),
    }
}

/// The reason that the readiness probe gives, if it has more details than the problems.
fn serving_reason(status: &admin::Status) -> String {
    let reason = &status.health.reason;
    let is_shown = status.overall.problems.iter().any(|problem| problem.summary == *reason);
    if status.health.state == HealthState::Well || is_shown { String::new() } else { format!("\nserving  {reason}") }
}

/// Explains why this node has no role. A node that does not serve may never be able to have one again.
fn own_role(status: &admin::Status, options: &str) -> Option<String> {
    let this_node = status.nodes.iter().find(|node| node.id == status.id)?;
    without_role(this_node, status, options).filter(|_| status.health.state == HealthState::Well)
}

/// A line for each other connected node without a role, and for each node that has data from an earlier layout.
fn unassigned_nodes(status: &admin::Status, names: &Names<'_>, options: &str) -> String {
    let advice = |node: &NodeStatus| {
        if status.joining.contains(&node.id) {
            Some("is joining; if that does not finish, its log has the reason".to_owned())
        } else {
            without_role(node, status, options)
        }
    };
    let others = (status.nodes.iter()).filter(|node| node.state == LinkState::Connected);
    let others = others.filter_map(|node| Some((&node.id, advice(node)?)));
    let former_owners = (status.former_owners.iter()).map(|node| (&node.id, node.summary.clone()));
    let line = |(id, text): (&String, String)| format!("\n{}: {text}", names.with_id(id));
    others.chain(former_owners).map(line).collect()
}

fn protection(protection: &Protection) -> String {
    let notes = protection.notes.iter().map(String::as_str);
    let sentences = protection.tolerance.summary.split_inclusive(". ").chain(notes);
    let lines: Vec<&str> = sentences.map(str::trim_end).collect();
    format!("\nfailures {}", lines.join("\n         "))
}

fn shares(shares: &SharesStatus) -> String {
    let title = if shares.witness.is_some() { "witness" } else { "coding" };
    format!("\n{title:<9}{}", shares.summary.join("\n         "))
}

/// Lists the nodes that must be upgraded before they can connect to this one.
fn upgrade_line(older_nodes: &[String]) -> String {
    match older_nodes {
        [] => String::new(),
        nodes => format!(
            "\nupgrade  upgrade these nodes to 0.6.0 or to this version, so that they can connect: {}",
            nodes.join(", ")
        ),
    }
}

/// The remaining work of the migration to the newest layout.
fn migration_summary(layout: &LayoutStatus, names: &Names<'_>, options: &str) -> String {
    let remaining = match &layout.transition {
        Transition::Done => return String::new(),
        Transition::Moving => format!("migrating from layout {}", layout.oldest_active),
        // `shares` counts the rows and the blocks of a partition replica separately, so it is twice the number of
        // replicas.
        Transition::Copying { shares } => {
            let replicas = counted(shares.div_ceil(2) as u64, "partition replica", "partition replicas");
            format!("{replicas} left to copy")
        }
        Transition::Waiting { nodes } => {
            let nodes: Vec<String> = nodes.iter().map(|id| names.with_id(id)).collect();
            format!("waiting for {} (unreachable)", nodes.join(", "))
        }
    };
    format!("; {remaining} (`trellis layout history{options}`)")
}

fn background_limit(bytes_per_s: u64) -> String {
    format!("\nlimit    this node sends at most {} of background traffic to other zones", bit_rate(bytes_per_s))
}

fn node_row(node: &NodeStatus, route: Option<String>, links: &[LinkStatus]) -> [String; 10] {
    let link = LinkStatus::throughput_to(links, &node.id);
    let dash = || "-".to_owned();
    [
        short_id(&node.id).to_owned(),
        match node.role {
            NodeRole::Storage | NodeRole::Gateway | NodeRole::Absent => node.zone.clone(),
            NodeRole::None => dash(),
        },
        node.host.clone().unwrap_or_else(dash),
        route.or_else(|| node.address.clone()).unwrap_or_else(dash),
        state(node).to_owned(),
        node.round_trip_ms.map_or_else(dash, |time| format!("{time:.1} ms")),
        node.last_seen_ms.map_or_else(dash, |time| format!("{time} ms ago")),
        node.connections_lost.to_string(),
        link.map_or_else(dash, |link| bit_rate(link.sent_bytes_per_s)),
        link.map_or_else(dash, |link| bit_rate(link.received_bytes_per_s)),
    ]
}

/// The state of the connection to a node. A lost connection is highlighted only if the node has a role.
pub(super) fn state(node: &NodeStatus) -> &'static str {
    let has_role = matches!(node.role, NodeRole::Storage | NodeRole::Gateway);
    match node.state {
        LinkState::Lost | LinkState::Failing if !has_role => "offline",
        LinkState::ThisNode => "this node",
        LinkState::Connected => "connected",
        LinkState::Connecting => "connecting",
        LinkState::Lost => "DISCONNECTED",
        LinkState::Failing => "UNREACHABLE",
        LinkState::NoAddress => "NO ADDRESS",
    }
}

fn problem(node: &NodeStatus, nodes: &[NodeStatus], names: &Names<'_>, options: &str) -> Option<String> {
    if let Some(conflict) = describe_address_conflict(node, nodes, options) {
        return Some(format!("\n{conflict}"));
    }
    let id = short_id(&node.id);
    let problem = node.problem.as_ref()?;
    let is_unneeded = matches!(node.no_role, Some(NoRole::New | NoRole::Removed | NoRole::Kept | NoRole::Lost));
    let next_step = if is_unneeded && node.differs.is_none() {
        format!("; if it has been removed permanently, run: trellis node forget {id}{options}")
    } else {
        String::new()
    };
    Some(format!("\n{}: {problem}{next_step}", names.with_id(&node.id)))
}

/// Explains why a node has no role, and the next step.
fn without_role(node: &NodeStatus, status: &admin::Status, options: &str) -> Option<String> {
    let Some(staged_on) = status.staged_on.get(&node.id) else {
        return Some(node.no_role?.advice(short_id(&node.id), options));
    };
    let next_step = if *staged_on == status.id {
        format!("run: trellis layout apply{options}")
    } else {
        format!("run `trellis layout apply` on node {}", Names::of(&status.nodes).with_id(staged_on))
    };
    Some(format!("has a role that is staged but not applied; to apply it, {next_step}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn layout_is_shown_as_migrating_until_all_data_is_copied() {
        let output = |transition| {
            let layout = LayoutStatus { transition, ..LayoutStatus::default() };
            migration_summary(&layout, &Names::of(&[]), "")
        };
        let nodes = vec!["0123abcd".to_owned()];
        assert_eq!(output(Transition::Done), "");
        assert!(output(Transition::Copying { shares: 2 }).contains("1 partition replica left to copy"));
        assert!(output(Transition::Waiting { nodes }).contains("waiting for 0123abcd"));
        assert!(output(Transition::Moving).contains("migrating"));
    }
}
