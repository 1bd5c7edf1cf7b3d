//! `trellis node`.

use std::path::PathBuf;
use std::str::FromStr;

use clap::{Args, Subcommand};
use serde_json::json;
use trellis_admin::layout::Change;
use trellis_admin::{ConfirmedDate, ForgetNode, ForgottenNode, NewNode, NoRole, NodeRole, NodeStatus, routes};
use trellis_cluster::folder::{NodeDirectory, NodeName, read_name};
use trellis_config::membership::is_address;
use trellis_env::Env;

use super::backup::warn_of_stopping_backups;
use super::cluster_secret::Revoke;
use super::layout::stage;
use super::names::id_of;
use super::running::runtime;
use super::status::state;
use super::terminal::admin::{AdminArgs, DATA_VARIABLE};
use super::terminal::output::{bytes, note, print, quoted, short_id, table};
use super::{CliResult, audit};

/// Create, list, connect, replace, forget and revoke nodes, and confirm the date of a single node.
#[derive(Debug, Subcommand)]
pub(super) enum Node {
    Init(Init),
    Id(Id),
    List(List),
    Connect(Connect),
    Replace(Replace),
    Forget(Forget),
    Revoke(Revoke),
    ConfirmDate(ConfirmDate),
}

/// Create a node in an empty data directory and print its ID.
///
/// An existing node is left unchanged. A directory that contains other files is rejected.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  trellis node init --data /var/lib/trellis")]
pub(super) struct Init {
    #[command(flatten)]
    args: DataDirArgs,
}

/// Print the ID of a node as initial_layout requires it: its public key and its disk ID.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  trellis node id --data /var/lib/trellis")]
pub(super) struct Id {
    #[command(flatten)]
    args: DataDirArgs,
}

/// List the nodes that a running node knows, including those without a role.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  trellis node list --data /var/lib/trellis")]
pub(super) struct List {
    #[command(flatten)]
    admin: AdminArgs,
}

/// Give a running node the address of another node with the same cluster secret. The address spreads to all nodes.
#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  trellis node id --data /var/lib/trellis         on the new node
  trellis node connect ID@garden.example.org:3901 on a node of the cluster")]
pub(super) struct Connect {
    /// The output of `trellis node id` on the other node, and its peer address.
    #[arg(value_name = "ID@HOST:PORT")]
    peer: NodeAddress,
    #[command(flatten)]
    admin: AdminArgs,
}

/// Stage the replacement of a node. The new node inherits its zone, capacity and tags.
#[derive(Debug, Args)]
#[command(after_help = "\
Example: replace a node whose disk has failed
  trellis node list                               check that the new node is listed
  trellis node replace 0123abcd 4567ef01          the old node, then the new node
  trellis layout preview
  trellis layout apply --wait

The change is staged on the queried node, and takes effect with `trellis layout apply`. The old node may be offline if each
of its partitions has a quorum. For a machine that has not joined yet, `trellis join --replace` performs all of these steps.")]
pub(super) struct Replace {
    /// The node to replace: its ID, a unique prefix of its ID, or its name in `trellis status`.
    old: String,
    /// The new node, which must not have a role: its ID, a unique prefix of its ID, or its name.
    new: String,
    #[command(flatten)]
    admin: AdminArgs,
}

/// Remove a decommissioned node from the node lists of the cluster.
///
/// The other nodes stop listing it and connecting to it; offline nodes do so once they are back. The node must be
/// stopped and must have no role. If it is started again, it rejoins without a role. To exclude it
/// permanently, use `trellis node revoke`.
#[derive(Debug, Args)]
#[command(after_help = "\
Example: a node was replaced, and is no longer running
  trellis status                                  keep its disks if a migration is in progress, or data is lost
  trellis node forget 0123abcd")]
pub(super) struct Forget {
    /// The node to forget: its ID, a unique prefix of its ID, or its name in `trellis status`.
    node: String,
    #[command(flatten)]
    admin: AdminArgs,
}

/// Confirm the date of a single node after its clock has jumped.
///
/// A single node pauses lifecycle rules, the end of retention periods, upload expiry and the purge of tombstones when its clock
/// jumps by more than a day, or after it was off for that long. This command resumes them if the clock shows the given date.
/// A cluster needs no confirmation, because its nodes compare their clocks.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  trellis node confirm-date 2027-01-31 --data /var/lib/trellis")]
pub(super) struct ConfirmDate {
    /// Today's date. Take it from a calendar, not from the clock of this machine.
    #[arg(value_name = "YYYY-MM-DD")]
    date: String,
    #[command(flatten)]
    admin: AdminArgs,
}

/// A node and its address.
#[derive(Debug, Clone)]
struct NodeAddress {
    id: NodeName,
    address: String,
}

/// The argument is not of the form `ID@HOST:PORT`.
#[derive(Debug, thiserror::Error)]
#[error("expected ID@HOST:PORT, where ID is the output of `trellis node id` on that node")]
struct InvalidNodeAddress;

#[derive(Debug, Args)]
struct DataDirArgs {
    /// The node's data directory.
    #[arg(long, value_name = "DIR", env = DATA_VARIABLE)]
    data: PathBuf,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

impl Node {
    pub(super) fn run(self) -> CliResult {
        match self {
            Node::Init(Init { args }) => {
                if let Ok(existing) = read_name(&args.data) {
                    note(format!(
                        "{} already contains a node, which was left unchanged; its ID is:",
                        quoted(&args.data)
                    ));
                    return args.print(existing);
                }
                let runtime = runtime()?;
                let _runtime_guard = runtime.enter();
                let name = NodeDirectory::open_or_create(&args.data, &Env::real())?.name();
                audit::record(&args.data, "node init", json!({ "id": name }));
                args.print(name)
            }
            Node::Id(Id { args }) => args.print(read_name(&args.data)?),
            Node::List(List { admin }) => admin.with_node(async |mut node| {
                let nodes = node.send(routes::ListNodes).await?;
                // Only the layout identifies the witness. The list must also work if that cannot be read.
                let layout = if admin.is_json() { None } else { node.send(routes::GetLayout).await.ok() };
                let witness = layout.and_then(|layout| layout.coding.witness);
                admin.print(&nodes, |nodes| node_table(nodes, witness.as_deref()))
            }),
            Node::Replace(Replace { old, new, admin }) => stage(&admin, Change::Replace { old, new }),
            Node::Forget(Forget { node: old, admin }) => admin.with_node(async |mut node| {
                let old = id_of(&mut node, old).await?;
                let forgotten = node.call(routes::ForgetKnownNode, &ForgetNode { node: old }).await?;
                admin.print(&forgotten, format_forgotten)?;
                warn_of_stopping_backups(&mut node, &forgotten.id).await;
                Ok(())
            }),
            Node::Revoke(revoke) => revoke.run(),
            Node::ConfirmDate(ConfirmDate { date, admin }) => admin.with_node(async |mut node| {
                let confirmed = node.call(routes::ConfirmDate, &ConfirmedDate { date }).await?;
                admin.print(&confirmed, |confirmed| {
                    format!("confirmed the date {}; expiry and garbage collection are enabled", confirmed.date)
                })
            }),
            Node::Connect(Connect { peer, admin }) => admin.with_node(async |mut node| {
                let NodeAddress { id, address } = peer;
                let added = node.call(routes::ConnectNode, &NewNode { id, address }).await?;
                admin.print(&added, |added| {
                    let list = format!("trellis node list{}", admin.options());
                    format!("connecting to the node at {}; `{list}` shows the result", added.address)
                })
            }),
        }
    }
}

impl FromStr for NodeAddress {
    type Err = InvalidNodeAddress;

    fn from_str(text: &str) -> Result<Self, InvalidNodeAddress> {
        let (id, address) = text.split_once('@').ok_or(InvalidNodeAddress)?;
        let id = id.parse().map_err(|_| InvalidNodeAddress)?;
        let address = Some(address).filter(|address| is_address(address)).ok_or(InvalidNodeAddress)?;
        Ok(NodeAddress { id, address: address.to_owned() })
    }
}

fn format_forgotten(forgotten: &ForgottenNode) -> String {
    let id = short_id(&forgotten.id);
    let result = if forgotten.was_known {
        format!("node {id} is forgotten: the other nodes no longer connect to it")
    } else {
        format!("node {id} was already forgotten")
    };
    let advice = if forgotten.keep_folders {
        "\nKeep its directories: they may hold data that was lost when a layout was forced (docs/operate/recovery.md)"
    } else {
        "\nIts data was not checked: keep its directories unless the status has shown that it has handed over all its data"
    };
    format!("{result}{advice}")
}

fn node_table(nodes: &[NodeStatus], witness: Option<&str>) -> String {
    let dash = || "-".to_owned();
    let row = |node: &NodeStatus| {
        [
            short_id(&node.id).to_owned(),
            node.host.clone().unwrap_or_else(dash),
            node.address.clone().unwrap_or_else(dash),
            state(node).to_owned(),
            match node.role {
                NodeRole::Storage if witness == Some(node.id.as_str()) => format!("witness in zone {}", node.zone),
                NodeRole::Storage => format!("stores {} in zone {}", bytes(node.capacity_bytes), node.zone),
                NodeRole::Gateway => format!("gateway in zone {}", node.zone),
                NodeRole::Absent => format!("left out while offline, in zone {}", node.zone),
                NodeRole::None => match node.no_role {
                    Some(NoRole::New | NoRole::LeftOut) | None => {
                        "none: assign one with `trellis layout assign`".to_owned()
                    }
                    Some(NoRole::Lost) => "none: it was declared lost".to_owned(),
                    Some(NoRole::Leaving | NoRole::Removed | NoRole::Kept) => "none: it was removed".to_owned(),
                },
            },
        ]
    };
    table(["NODE", "HOST", "ADDRESS", "STATE", "ROLE"], nodes.iter().map(row))
}

impl DataDirArgs {
    fn print(&self, name: NodeName) -> CliResult {
        print(self.json, &json!({ "id": name }), || name.to_string())
    }
}
