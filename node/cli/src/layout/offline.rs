//! Messages about the effects of offline nodes on a layout.
//!
//! Where a function takes `options`, they are the command-line options that select the queried node, and are appended
//! to the commands that it suggests.

use trellis_admin::layout::{LayoutReport, LayoutState, Role, RoleReport, Stuck};

use crate::terminal::output::{counted, short_id};

/// Explains that a missing quorum blocks the migration, and how to resolve that.
pub(super) fn cannot_move(stuck: &Stuck) -> String {
    let offline: Vec<String> = stuck.offline.iter().map(|name| short_id(&name.to_string()).to_owned()).collect();
    format!(
        "CANNOT MIGRATE: {} of {} partitions have no quorum. Unreachable nodes: {}. Start them or, if they have \
         failed permanently, see docs/operate/disaster-recovery.md",
        stuck.partitions,
        stuck.of,
        offline.join(", ")
    )
}

/// Lists the nodes that the layout *leaves out*: it assigns them no partitions, because they have been offline for too
/// long. `retained` explains why other such nodes are not left out.
pub(super) fn left_out(offline: &[String], retained: Option<&str>) -> String {
    let nodes: Vec<&str> = offline.iter().map(|id| short_id(id)).collect();
    let left_out = match nodes.as_slice() {
        [] => String::new(),
        nodes => format!(
            "\nLEFT OUT: {}, offline for too long. Other nodes take over the data. Once the node is back and the \
             migration has finished, `trellis layout apply` restores its role. To wait for it instead, run: trellis layout config --away keep\n",
            nodes.join(", ")
        ),
    };
    let retained =
        retained.map_or(String::new(), |reason| format!("\nNOT LEFT OUT, although offline for too long. {reason}\n"));
    left_out + &retained
}

pub(super) fn not_connected_warning(not_connected: &[String]) -> String {
    let nodes: Vec<&str> = not_connected.iter().map(|id| short_id(id)).collect();
    match nodes.as_slice() {
        [] => String::new(),
        nodes => format!(
            "\nNOT CONNECTED: {}. The migration cannot complete until every listed node is connected or replaced.\n",
            nodes.join(", ")
        ),
    }
}

/// Lists the nodes that were left out and are online again.
pub(super) fn returned_nodes(layout: &LayoutReport, options: &str) -> String {
    let is_back = |node: &&RoleReport| matches!(node.role, Role::Absent { .. }) && node.is_connected;
    let returned: Vec<&str> = layout.roles.iter().filter(is_back).map(|node| short_id(&node.id)).collect();
    match (returned.as_slice(), layout.state) {
        ([], _) => String::new(),
        (nodes, LayoutState::Moving) => format!(
            "\n\nOnline again after being left out: {}. Keep it running, because other nodes may still copy data \
             from it",
            nodes.join(", ")
        ),
        (nodes, LayoutState::Settled) => format!(
            "\n\nOnline again after being left out, and without partitions: {}\nNext: trellis layout preview{options}",
            nodes.join(", ")
        ),
    }
}

/// Describes the unreachable nodes that still have to copy their newly assigned partitions, and the next step. Until
/// they have done so, the nodes that were removed from the layout hold the missing replicas.
pub(super) fn waiting_for(offline: &[RoleReport], options: &str) -> String {
    let nodes: Vec<&str> = offline.iter().map(|role| short_id(&role.id)).collect();
    let shares = offline.iter().map(|role| role.shares - role.shares_synced).sum::<usize>();
    format!(
        "Waiting for {}, which is unreachable and still has to sync {}. Keep removed nodes running. If it has failed \
         permanently, run: trellis node replace {first} NEW{options}",
        nodes.join(", "),
        counted(shares.div_ceil(2) as u64, "partition", "partitions"),
        first = nodes.first().copied().unwrap_or("NODE"),
    )
}
