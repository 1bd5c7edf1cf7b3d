//! `trellis status`.
//!
//! In the status, `storage.taking` is the set of writes that the node accepts, and `storage.returning` is the
//! reclaimable space. Where a function takes `options`, they are the command-line options that select the queried node,
//! and are appended to the commands that it suggests.

mod copies;
mod disks;
mod relays;
mod uploads;
mod webhooks;
mod work;

use std::path::Path;

use clap::Args;
use serde::Deserialize;
use trellis_admin::layout::Transition;
use trellis_admin::{
    self as admin, Assessment, BlockFolderStatus, HealthState, LayoutStatus, LinkState, NoRole, NodeRole, NodeStatus,
    ProblemCode, Protection, SharesStatus, StatusReport, StorageStatus, Uplink, Verdict, describe_address_conflict,
};
use trellis_cluster::{DiskReport, DiskState};
use trellis_storage::{FolderState, WriteAdmission};

use super::layout::healing::status_lines;
use super::names::Names;
use super::terminal::admin::AdminArgs;
use super::terminal::output::{Exit, bit_rate, bytes, counted, format_duration, quoted, short_id, table};
use super::{CliResult, shards};

/// Show the health of the cluster: the verdict, replication, connections to other nodes, and the disks of all nodes.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trellis status                                  query the node of `trellis dev`
  trellis status --data /var/lib/trellis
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
    /// of partitions, lost objects, older nodes and shard moves.
    #[arg(long)]
    brief: bool,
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
        let route = if self.brief { "/v1/status/brief" } else { "/v1/status" };
        admin.with_node(async |mut node| {
            // A flattened `Status` cannot be deserialised, because it has maps with numeric keys.
            let json: serde_json::Value = node.get(route).await?;
            let mut report = StatusReport {
                status: admin::Status::deserialize(&json)?,
                uplink: Uplink::deserialize(&json)?,
                // Older nodes report only their readiness.
                serving: json["serving"].as_bool().unwrap_or(json["health"]["state"] == "well"),
                healing: Option::deserialize(&json["healing"])?,
                shares: Option::deserialize(&json["shares"])?,
                former_owners: Option::deserialize(&json["former_owners"])?.unwrap_or_default(),
                protection: Option::deserialize(&json["protection"])?,
                relayed_links: Option::deserialize(&json["relayed_links"])?.unwrap_or_default(),
            };
            report.status.overall = Assessment::of(&report.status);
            admin.print(&report, |report| to_text(report, &admin.options()))?;
            match report.status.overall.state {
                _ if admin.is_json() => Ok(()),
                Verdict::Healthy => Ok(()),
                Verdict::Degraded => Err(Exit(EXIT_DEGRADED).into()),
                Verdict::Unavailable => Err(Exit(EXIT_UNAVAILABLE).into()),
            }
        })
    }
}

fn to_text(report: &StatusReport, options: &str) -> String {
    let (status, uplink, healing) = (&report.status, &report.uplink, report.healing.as_ref());
    let (layout, storage) = (&status.layout, &status.storage);
    let names = Names::of(&status.nodes);
    let writable = storage.free_bytes.saturating_sub(storage.min_free_bytes);
    let this_node = status.nodes.iter().find(|node| node.id == status.id);
    let zone = match this_node.filter(|this_node| this_node.role != NodeRole::None) {
        Some(this_node) => format!("in zone {}", this_node.zone),
        None => "without a role".to_owned(),
    };
    // Suggest a role only for a healthy node, because an unhealthy one may never be able to have a role again.
    let is_healthy = status.health.state == HealthState::Well;
    let next_step = this_node
        .filter(|_| is_healthy)
        .and_then(|this_node| without_role(this_node, options));
    let route = |node: &NodeStatus| relays::route(&report.relayed_links, &status.id, &node.id, &names);
    let rows = status.nodes.iter().map(|node| node_row(node, route(node), uplink));
    let nodes = table(
        [
            "NODE",
            "ZONE",
            "HOST",
            "ADDRESS",
            "STATE",
            "LATENCY",
            "LAST SEEN",
            "DISCONNECTS",
            "SENDING",
            "RECEIVING",
        ],
        rows,
    );
    let problems: String = status
        .nodes
        .iter()
        .filter_map(|node| problem(node, &status.nodes, &names, options))
        .collect();
    let others = status.nodes.iter().filter(|node| node.state == LinkState::Connected);
    let unassigned = others.filter_map(|node| {
        Some(format!(
            "\n{}: {}",
            names.with_id(&node.id),
            without_role(node, options)?
        ))
    });
    let former_owners = report.former_owners.iter();
    let former_owners = former_owners.map(|node| format!("\n{}: {}", names.with_id(&node.id), node.summary));
    format!(
        "node     {id} {zone}, trellis {version}, up {uptime}{next_step}
data     {directory}
health   {health}{protection}{relayed}
layout   {number}: {partitions} partitions, {replicas} each{migration}{too_few}
replicas {copies}{shares}{work}{moves}{limit}{healing}
storage  log {log}, index {index}, blocks {blocks}; {free} free (excluding a reserve of {min_free}), {accepted_writes}; start {start}{reclaimable}{block_directories}
uploads  {uploads}{webhooks}{upgrade}

{nodes}{problems}{unassigned}{former_owners}

{disks}",
        id = short_id(&status.id),
        version = status.version,
        uptime = format_duration(status.uptime_seconds),
        next_step = next_step.map_or_else(String::new, |next_step| format!("\n         it {next_step}")),
        unassigned = unassigned.collect::<String>(),
        former_owners = former_owners.collect::<String>(),
        directory = status.data_folder,
        health = health(&status.overall),
        protection = report.protection.as_ref().map_or_else(String::new, protection),
        relayed = relays::lines(&report.relayed_links, &names),
        migration = migration_summary(layout, &names, options),
        copies = copies::copies(status, &names, options),
        shares = report.shares.as_ref().map_or_else(String::new, shares),
        work = work::work(&status.work, &names),
        moves = shards::moves(status.moves.as_deref().unwrap_or_default(), &names),
        healing = healing.map_or_else(String::new, |healing| status_lines(healing, &names)),
        limit = uplink.background_limit_bytes_per_s.map_or_else(String::new, background_limit),
        disks = disks::table_of(&status.disks, &names),
        uploads = uploads::uploads(status.uploads.as_ref()),
        webhooks = webhooks::webhooks(&status.webhooks),
        upgrade = upgrade_line(&status.older_nodes),
        number = layout.version,
        partitions = layout.partitions,
too_few = layout.partitions_warning.as_ref().map_or_else(String::new, |text| format!("\nwarning  {text}")),
        replicas = counted(u64::from(layout.replication_factor), "replica", "replicas"),
        log = bytes(storage.log_bytes),
        index = bytes(storage.index_bytes),
        blocks = bytes(storage.blocks_bytes),
        free = bytes(free_bytes(status, &status.data_folder).unwrap_or(writable)),
        accepted_writes = accepted_writes(storage, own_disk(status, &status.data_folder).map(|disk| disk.state)),
        min_free = bytes(storage.min_free_bytes),
        start = storage.start_counter,
        reclaimable = reclaimable_space(storage),
        block_directories = storage
            .block_folders
            .iter()
            .map(|directory| block_directory_line(directory, status))
            .collect::<String>(),
    )
}

/// The free space of a local directory as the table of disks shows it, so that one disk has one figure.
fn free_bytes(status: &admin::Status, directory: &str) -> Option<u64> {
    own_disk(status, directory)?.free_bytes
}

/// This node's report about one of its directories.
fn own_disk<'a>(status: &'a admin::Status, directory: &str) -> Option<&'a DiskReport> {
    let own_disks = status.disks.iter().find(|node| node.id == status.id)?;
    own_disks.disks.iter().find(|disk| disk.folder == directory)
}

/// The verdict, followed by each problem and its next step.
fn health(assessment: &Assessment) -> String {
    let mut text = match assessment.state {
        Verdict::Healthy => assessment.state.name().to_owned(),
        Verdict::Degraded | Verdict::Unavailable => assessment.state.name().to_uppercase(),
    };
    for problem in &assessment.problems {
        text += &format!("\n         - {}", problem.summary);
        if problem.code != ProblemCode::Other {
            text += &format!(" [{}: {}]", problem.severity.name(), problem.code.name());
        }
        if let Some(action) = &problem.action {
            text += &format!("\n           {action}");
        }
    }
    text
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

/// Lists the nodes that must be upgraded before newer features can be used.
fn upgrade_line(older_nodes: &[String]) -> String {
    match older_nodes {
        [] => String::new(),
        nodes => format!(
            "\nupgrade  upgrade these nodes before using features that need a newer data format, such as versioning and Object \
             Lock: {}",
            nodes.join(", ")
        ),
    }
}

/// The remaining work of the migration to the newest layout.
fn migration_summary(layout: &LayoutStatus, names: &Names<'_>, options: &str) -> String {
    let remaining = match &layout.transition {
        // The first release reports only the layout versions, and not the state of the transition.
        Transition::Done if layout.oldest_active == layout.version => return String::new(),
        Transition::Done | Transition::Moving => format!("migrating from layout {}", layout.oldest_active),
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

/// The line for a block directory. It is omitted if the directory is in use and has no configured capacity.
fn block_directory_line(directory: &BlockFolderStatus, status: &admin::Status) -> String {
    let data_dir = &status.data_folder;
    if directory.capacity_bytes.is_none() && directory.how == FolderState::InUse {
        return String::new();
    }
    let size = |size: Option<u64>| size.map_or_else(|| "-".to_owned(), bytes);
    let next_step = match &directory.how {
        FolderState::InUse if directory.capacity_bytes == Some(0) => format!(
            "\n         the scrub moves its blocks to other disks; to start it now, run: trellis repair scrub --wait --data {}",
            quoted(Path::new(data_dir))
        ),
        FolderState::InUse => String::new(),
        FolderState::ReadOnly(_) => {
            "\n         check the disk, then remount it for writing; after an I/O error, restart the node".to_owned()
        }
        FolderState::Emptied(_) => "\n         no action is needed; it is back in use within a minute".to_owned(),
        FolderState::Away(_) => format!(
            "\n         mount the disk. If it has failed permanently, stop the node, provide an empty directory on \
             another disk, run this command, and start the node. Blocks without another replica are lost:\
             \n         trellis repair replace-folder {} --data {}",
            quoted(Path::new(&directory.path)),
            quoted(Path::new(data_dir))
        ),
    };
    format!(
        "\nblocks   {}: {} used of {}, {} free, {}{next_step}",
        directory.path,
        size(directory.used_bytes),
        size(directory.capacity_bytes),
        size(free_bytes(status, &directory.path).or(directory.free_bytes)),
        directory.how
    )
}

/// The space that will be reclaimed from deleted data, and when a full disk will accept writes again.
fn reclaimable_space(storage: &StorageStatus) -> String {
    if is_unwritable(storage) {
        return String::new();
    }
    let is_full = storage.taking != WriteAdmission::Everything;
    let Some(space) = storage.returning else {
        return match is_full {
            true => "\n         new data is rejected until you delete data or add capacity".to_owned(),
            false => String::new(),
        };
    };
    let next_step = match space.writes_in_s {
        Some(seconds) => format!("; new data will be accepted in about {}", format_duration(seconds)),
        None if is_full => "; that is not enough for new data: delete more data or add capacity".to_owned(),
        None => String::new(),
    };
    let reasons = [
        (
            space.upload_timeout_bytes,
            "the upload timeout, because it was written recently",
        ),
        (space.grace_bytes, "the grace period for downloads"),
        (
            space.quorum_bytes,
            "a quorum, which takes longer while nodes are offline",
        ),
    ];
    let reasons = reasons.map(|(size, reason)| match size {
        0 => String::new(),
        size => format!("\n           {} is waiting for {reason}", bytes(size)),
    });
    let reasons = reasons.concat();
    format!(
        "\n         {} of deleted data will be reclaimed within {}{next_step}{reasons}",
        bytes(space.bytes),
        format_duration(space.all_in_s.max(1))
    )
}

/// Whether writes are rejected although there is free space, for example on a read-only file system.
fn is_unwritable(storage: &StorageStatus) -> bool {
    storage.taking == WriteAdmission::Nothing && storage.free_bytes > storage.min_free_bytes
}

/// Describes the writes that the node accepts. `data_dir_state` is the state of its data directory, which can show a
/// fault before a write to the row store has failed.
fn accepted_writes(storage: &StorageStatus, data_dir_state: Option<DiskState>) -> &'static str {
    let is_unusable =
        |directory: &BlockFolderStatus| directory.how != FolderState::InUse || directory.free_bytes == Some(0);
    let rejects_blocks = !storage.block_folders.is_empty() && storage.block_folders.iter().all(is_unusable);
    match storage.taking {
        _ if is_unwritable(storage) || data_dir_state == Some(DiskState::ReadOnly) => "NOT WRITABLE: only reads",
        WriteAdmission::Everything if data_dir_state == Some(DiskState::Full) => "OUT OF INODES: writes can fail",
        WriteAdmission::Everything if rejects_blocks => "NO NEW BLOCKS: only small objects, reads and deletes",
        WriteAdmission::Everything => "accepting writes",
        WriteAdmission::Upkeep => "NEARLY FULL: only reads and deletes",
        WriteAdmission::Nothing => "FULL: only reads",
    }
}

fn background_limit(bytes_per_s: u64) -> String {
    format!(
        "\nlimit    this node sends at most {} of background traffic to other zones",
        bit_rate(bytes_per_s)
    )
}

fn node_row(node: &NodeStatus, route: Option<String>, uplink: &Uplink) -> [String; 10] {
    let link = uplink.to(&node.id);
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
        node.last_heard_ms.map_or_else(dash, |time| format!("{time} ms ago")),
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
    let (id, problem) = (short_id(&node.id), node.problem.as_ref()?);
    let is_unneeded = matches!(
        node.no_role,
        Some(NoRole::New | NoRole::Removed | NoRole::Kept | NoRole::Lost)
    );
    let next_step = match is_unneeded && node.differs.is_none() {
        true => format!("; if it has been removed permanently, run: trellis node forget {id}{options}"),
        false => String::new(),
    };
    Some(format!("\n{}: {problem}{next_step}", names.with_id(&node.id)))
}

/// Explains why a node has no role, and the next step.
fn without_role(node: &NodeStatus, options: &str) -> Option<String> {
    Some(node.no_role?.advice(short_id(&node.id), options))
}

#[cfg(test)]
mod tests {
    use trellis_admin::status::ReclaimableSpace;

    use super::*;

    #[test]
    fn layout_is_shown_as_migrating_until_all_data_is_copied() {
        let output = |transition| {
            let layout = LayoutStatus {
                transition,
                ..LayoutStatus::default()
            };
            migration_summary(&layout, &Names::of(&[]), "")
        };
        let nodes = vec!["0123abcd".to_owned()];
        assert_eq!(output(Transition::Done), "");
        assert!(output(Transition::Copying { shares: 2 }).contains("1 partition replica left to copy"));
        assert!(output(Transition::Waiting { nodes }).contains("waiting for 0123abcd"));
        assert!(output(Transition::Moving).contains("migrating"));
    }

    #[test]
    fn full_disk_shows_when_it_will_accept_writes_again() {
        let output = |writes_in_s| {
            reclaimable_space(&StorageStatus {
                start_counter: 1,
                commit_counter: 1,
                log_bytes: 0,
                index_bytes: 0,
                blocks_bytes: 0,
                block_folders: Vec::new(),
                free_bytes: 0,
                min_free_bytes: 1,
                taking: WriteAdmission::Upkeep,
                returning: Some(ReclaimableSpace {
                    bytes: 5_000_000,
                    all_in_s: 90,
                    writes_in_s,
                    grace_bytes: 5_000_000,
                    ..ReclaimableSpace::default()
                }),
            })
        };
        let soon = output(Some(45));
        assert!(soon.contains("new data will be accepted in about 45 s"), "{soon}");
        assert!(
            soon.ends_with("is waiting for the grace period for downloads"),
            "{soon}"
        );
        assert!(output(None).contains("that is not enough for new data"));
    }
}
