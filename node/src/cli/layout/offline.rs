//! Messages about the effects of offline nodes on a layout.

use trellis_admin::layout::{LayoutReport, LayoutState, Role, RoleReport, Stuck};

use crate::cli::terminal::output::{counted, short};

/// Explains that a missing quorum blocks the migration, and how to resolve that.
pub(super) fn cannot_move(stuck: &Stuck) -> String {
    let away: Vec<String> = stuck
        .away
        .iter()
        .map(|name| short(&name.to_string()).to_owned())
        .collect();
    format!(
        "CANNOT MIGRATE: {} of {} partitions have no quorum. Unreachable nodes: {}. Start them or, if they have \
         failed permanently, see: trellis layout force --help",
        stuck.partitions,
        stuck.of,
        away.join(", ")
    )
}

/// Lists the nodes that the layout leaves out because they have been offline for too long. `stays` explains why other
/// such nodes are not left out.
pub(super) fn left_out(away: &[String], stays: Option<&str>) -> String {
    let nodes: Vec<&str> = away.iter().map(|id| short(id)).collect();
    let left_out = match nodes.as_slice() {
        [] => String::new(),
        nodes => format!(
            "\nLEFT OUT: {}, offline for too long. Other nodes take over the data. Once the node is back and the \
             migration has finished, `trellis layout apply` restores its role. To wait for it instead, run: trellis layout config --away keep\n",
            nodes.join(", ")
        ),
    };
    let stays = stays.map_or(String::new(), |why| {
        format!("\nNOT LEFT OUT, although offline for too long. {why}\n")
    });
    left_out + &stays
}

pub(super) fn warning(not_connected: &[String]) -> String {
    let nodes: Vec<&str> = not_connected.iter().map(|id| short(id)).collect();
    match nodes.as_slice() {
        [] => String::new(),
        nodes => format!(
            "\nNOT CONNECTED: {}. The migration cannot complete until every listed node is connected or replaced.\n",
            nodes.join(", ")
        ),
    }
}

/// Lists the nodes that were left out and are online again.
pub(super) fn returned(layout: &LayoutReport, options: &str) -> String {
    let is_back = |node: &&RoleReport| matches!(node.role, Role::Absent { .. }) && node.is_connected;
    let returned: Vec<&str> = layout
        .roles
        .iter()
        .filter(is_back)
        .map(|node| short(&node.id))
        .collect();
    match (returned.as_slice(), layout.state) {
        ([], _) => String::new(),
        (nodes, LayoutState::Moving) => format!(
            "\n\nOnline again after being left out: {}. Keep it running, because other nodes may still copy data \
             from it",
            nodes.join(", ")
        ),
        (nodes, LayoutState::Settled) => format!(
            "\n\nOnline again after being left out, and storing no data: {}\nNext: trellis layout preview{options}",
            nodes.join(", ")
        ),
    }
}

/// Describes the unreachable nodes that still have to sync, and the next step. Until they have synced, removed nodes
/// hold the missing replicas.
pub(super) fn waiting_for(away: &[RoleReport], options: &str) -> String {
    let nodes: Vec<&str> = away.iter().map(|role| short(&role.id)).collect();
    let shares = away.iter().map(|role| role.shares - role.shares_synced).sum::<usize>();
    format!(
        "Waiting for {}, which is unreachable and still has to sync {}. Keep removed nodes running. If it has failed \
         permanently, run trellis node replace {first} NEW{options} or, if enough nodes remain, trellis layout remove \
         {first}{options}",
        nodes.join(", "),
        counted(shares.div_ceil(2) as u64, "partition", "partitions"),
        first = nodes.first().copied().unwrap_or("NODE"),
    )
}
