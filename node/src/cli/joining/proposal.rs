//! The layout that `trellis join` proposes: new nodes are added, or one replaces an existing node.
//!
//! A node's *role* is its zone and capacity in the layout, or its designation as a gateway, which stores no data.
//! Layout changes are *staged* when an operator has requested them on one node, but has not applied them yet.

use std::error::Error;
use std::path::Path;
use std::time::Duration;

use trellis_admin::layout::{Applied, Apply, Change, Preview, Role, StagedReport};
use trellis_admin::{Client, LinkState, NodeRole, NodeStatus, ProblemKind, Status, find_nodes};
use trellis_config::membership::joining::Newcomer;
use trellis_env::{Env, boxed};

use super::POLL_INTERVAL;
use crate::cli::CliResult;
use crate::cli::layout::show;
use crate::cli::names::Names;
use crate::cli::terminal::confirm::confirmed;
use crate::cli::terminal::output::{bytes, counted, print_line, quoted, short_id};

/// The replication factor that a new cluster gets once it has this many nodes.
const REPLICAS: usize = 3;
/// How long a new node gets to connect to the members of the layout before they count as unreachable.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

type BoxError = Box<dyn Error + Send + Sync>;

/// How to propose a layout.
pub(super) struct Proposal {
    /// Whether to apply it without confirmation.
    pub(super) yes: bool,
    /// The options that select this node in the commands that are printed.
    pub(super) options: String,
}

impl Proposal {
    /// Proposes a storage role for each new node.
    pub(super) async fn add(&self, node: &mut Client, newcomers: &[Newcomer]) -> CliResult {
        let status = connected_status(node, None).await?;
        let assign = |newcomer: &Newcomer| Change::Assign {
            node: newcomer.id.to_string(),
            zone: Some(newcomer.zone.clone()),
            role: Some(Role::Storage {
                capacity_bytes: newcomer.capacity_bytes,
            }),
            tags: None,
        };
        let mut changes: Vec<Change> = newcomers.iter().map(assign).collect();
        // The replication factor is raised only if it is still the one that `trellis up` chose. A value that was set
        // later is the operator's decision.
        let replicas = (members(&status).len() + newcomers.len()).min(REPLICAS);
        if status.layout.version == 1 && usize::from(status.layout.replication_factor) < replicas {
            changes.push(Change::Config {
                replication_factor: u8::try_from(replicas).ok(),
                zone_redundancy: None,
                away: None,
            });
        }
        self.propose(node, &changes).await.map(drop)
    }

    /// Proposes that this node takes over the role of `old`. `capacity` is the requested capacity, if there is one, and
    /// `disk_bytes` is the size of this node's disk.
    pub(super) async fn replace(
        &self,
        node: &mut Client,
        old: &str,
        zone: Option<String>,
        (capacity, disk_bytes): (Option<u64>, u64),
    ) -> CliResult {
        let (status, options): (Status, _) = (node.get("/v1/status").await?, &self.options);
        let old = find_member(&members(&status), old).map_err(|reason| {
            format!(
                "{reason}. This node has joined without a role; to finish the replacement, run:\n  \
                 trellis node replace NODE {}{options}\n  trellis layout apply{options}",
                short_id(&status.id)
            )
        })?;
        connected_status(node, Some(&old.id)).await?;
        let reduced_capacity = (disk_bytes < old.capacity_bytes).then_some(disk_bytes);
        let changes = [
            Change::Replace {
                old: old.id.clone(),
                new: status.id.clone(),
            },
            Change::Assign {
                node: status.id.clone(),
                zone,
                role: capacity
                    .or(reduced_capacity)
                    .map(|capacity_bytes| Role::Storage { capacity_bytes }),
                tags: None,
            },
        ];
        if self.propose(node, &changes).await? {
            let id = short_id(&old.id);
            print_line(format!(
                "This node replaces node {id}. To finish:\n  1. Wait until the data has been copied: trellis wait{options}\n  \
                 2. Stop the old node if it is still running, then run: trellis node forget {id}{options}"
            ));
        }
        Ok(())
    }

    /// Stages and previews the changes, and returns whether they were applied.
    #[boxed(?Send)]
    async fn propose(&self, node: &mut Client, changes: &[Change]) -> Result<bool, BoxError> {
        let options = &self.options;
        for change in changes {
            let _: StagedReport = node.post("/v1/layout/staged", change).await?;
        }
        let preview: Preview = node.get("/v1/layout/preview").await?;
        let status: Status = node.get("/v1/status").await?;
        if let Some(obstacle) = obstacle(&preview, &status) {
            let next_steps = self.next_steps(node, &preview, &status, changes).await?;
            return Err(
                format!("the layout was not applied because it cannot complete: {obstacle}.\n{next_steps}").into(),
            );
        }
        print_line(format!("\n{}", show::preview_table(&preview)));
        if !self.yes && !confirmed("Apply this layout?")? {
            print_line(format!(
                "The layout was not applied. To apply it later, run: trellis layout apply{options}"
            ));
            return Ok(false);
        }
        let apply = Apply {
            version: Some(preview.version),
            hash: Some(preview.hash),
        };
        let applied: Applied = node.post("/v1/layout/apply", &apply).await?;
        print_line(format!(
            "Layout {} was applied. Every object will have {} once the data has been copied.",
            applied.version,
            counted(preview.replication_factor.into(), "replica", "replicas")
        ));
        Ok(true)
    }

    /// The commands that resolve an obstacle.
    async fn next_steps(
        &self,
        node: &mut Client,
        preview: &Preview,
        status: &Status,
        changes: &[Change],
    ) -> Result<String, BoxError> {
        let options = &self.options;
        let apply = format!("\n  trellis layout apply{options}");
        let is_addition = !changes.iter().any(|change| matches!(change, Change::Replace { .. }));
        let Some(unreachable) = preview
            .not_connected
            .first()
            .filter(|_| is_addition && preview.stuck.is_none())
        else {
            return Ok(format!(
                "The changes are still staged. Once that is resolved, run:\n  trellis layout preview{options}{apply}"
            ));
        };
        // A node with a staged role cannot replace another node.
        let _: StagedReport = node.delete_for("/v1/layout/staged").await?;
        let command = |change: &Change| match change {
            Change::Assign {
                node,
                zone: Some(zone),
                role: Some(Role::Storage { capacity_bytes }),
                ..
            } => Some(format!(
                "\n  trellis layout assign {} --zone {} --capacity {capacity_bytes}{options}",
                short_id(node),
                quoted(Path::new(zone))
            )),
            Change::Config {
                replication_factor: Some(factor),
                ..
            } => Some(format!(
                "\n  trellis layout config --replication-factor {factor}{options}"
            )),
            Change::Assign { .. } | Change::Remove { .. } | Change::Replace { .. } | Change::Config { .. } => None,
        };
        Ok(format!(
            "To replace node {0} with this node, run:\n  trellis node replace {0} {1}{options}{apply}\n\
             To keep node {0}, start it and then run:{2}{apply}",
            short_id(unreachable),
            short_id(&status.id),
            changes.iter().filter_map(command).collect::<String>()
        ))
    }
}

/// Whether requests reach the node.
pub(super) fn is_connected(node: &NodeStatus) -> bool {
    matches!(node.state, LinkState::Connected | LinkState::ThisNode)
}

fn members(status: &Status) -> Vec<NodeStatus> {
    let members = status.nodes.iter().filter(|node| node.role != NodeRole::None);
    members.cloned().collect()
}

/// The status once all storage nodes other than `leaving` are connected, or after [`CONNECT_TIMEOUT`].
async fn connected_status(node: &mut Client, leaving: Option<&str>) -> Result<Status, BoxError> {
    let clock = Env::real().clock;
    let deadline = clock.monotonic() + CONNECT_TIMEOUT;
    let is_ready =
        |node: &NodeStatus| node.role != NodeRole::Storage || is_connected(node) || leaving == Some(&node.id);
    loop {
        let nodes: Vec<NodeStatus> = node.get("/v1/nodes").await?;
        if nodes.iter().all(is_ready) || clock.monotonic() >= deadline {
            return Ok(node.get("/v1/status").await?);
        }
        clock.sleep(POLL_INTERVAL).await;
    }
}

/// The one member that `name` refers to. The new node is not a candidate, because it may have the old node's host name.
fn find_member(members: &[NodeStatus], name: &str) -> Result<NodeStatus, String> {
    let mut found: Vec<&NodeStatus> = members.iter().filter(|node| node.zone == name).collect();
    if found.is_empty() {
        found = find_nodes(members, name);
    }
    let names = Names::of(members);
    let list = |nodes: Vec<&NodeStatus>| {
        let labels: Vec<String> = nodes.iter().map(|node| names.with_id(&node.id)).collect();
        labels.join(", ")
    };
    match found[..] {
        [node] => Ok(node.clone()),
        [] => Err(format!(
            "no node of the layout matches {name:?}; its nodes are {}",
            list(members.iter().collect())
        )),
        _ => Err(format!("{name:?} matches several nodes: {}", list(found))),
    }
}

/// Why the data migration to this layout could not finish, if there is a known reason.
fn obstacle(preview: &Preview, status: &Status) -> Option<String> {
    let names = Names::of(&status.nodes);
    if let Some(stuck) = &preview.stuck {
        return Some(format!(
            "{} of {} partitions have no quorum; start the unreachable nodes, or see `trellis layout force --help`",
            stuck.partitions, stuck.of
        ));
    }
    if let Some(id) = preview.not_connected.first() {
        return Some(format!("it includes node {}, which is unreachable", names.with_id(id)));
    }
    if let Some(node) = preview.room.too_small.first() {
        let (name, missing) = (names.with_id(&node.id.to_string()), bytes(node.lacking_bytes));
        return Some(format!("node {name} needs {missing} more capacity"));
    }
    let receives = |id: &String| preview.nodes.iter().any(|node| node.id == *id && node.gains > 0);
    let disk_problem = status.overall.problems.iter().find(|problem| {
        matches!(problem.kind, ProblemKind::DiskFull | ProblemKind::DiskStalled) && problem.node.iter().any(receives)
    });
    if let Some(problem) = disk_problem {
        return Some(problem.summary.clone());
    }
    let needed_bytes = preview
        .nodes
        .iter()
        .find(|node| node.id == status.id)?
        .copies
        .counted
        .bytes;
    let directories = status.storage.block_folders.iter();
    let free = directories
        .filter_map(|directory| directory.free_bytes)
        .reduce(u64::saturating_add)?;
    (needed_bytes > free).then(|| {
        format!(
            "this node must copy {}, but has only {} free",
            bytes(needed_bytes),
            bytes(free)
        )
    })
}
