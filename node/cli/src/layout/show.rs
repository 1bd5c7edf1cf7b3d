//! Formats layouts, previews and the layout history.
//!
//! Reports count the rows and the blocks of a partition separately, for example as two *shares* of a replica. Such
//! counts are halved here, so that they match the layout's number of partitions.
//!
//! Where a function takes `options`, they are the command-line options that select the queried node, and are appended
//! to the commands that it suggests.
//!
//! Layout changes are *staged* when an operator has requested them on one node, but has not applied them yet. A node
//! *syncs* a newly assigned partition by copying it. A layout is *forced* when an operator declares nodes permanently
//! lost, which can lose data (`docs/design/forced-layouts.md`).

use trellis_admin::layout::{
    CapacityCheck, CapacityShortfall, History, LayoutReport, LayoutState, MigrationSize, NewRole, NodeMigration,
    OfflinePolicy, Placement, Preview, PreviewNode, PreviewZone, Role, RoleReport, StagedReport, VersionReport,
};
use trellis_admin::{LinkState, NoRole, NodeRole, NodeStatus};

use super::disks::free_space_warnings;
use super::force;
use super::format::{
    change, coding, coding_notes, desired, replicas_warning, replication, role_or_witness, share_changes, tolerance,
    usable,
};
use super::offline::{cannot_move, left_out, not_connected_warning, returned_nodes, waiting_for};
use crate::status::state;
use crate::terminal::output::{amount, bytes, counted, format_duration, percent, short_id, table, utc_time};

/// Formats the newest layout and the suggested next commands.
pub(super) fn layout(layout: &LayoutReport, options: &str) -> String {
    let migration = match layout.state {
        LayoutState::Settled => String::new(),
        LayoutState::Moving => {
            let active: Vec<String> = layout.active.iter().map(u64::to_string).collect();
            let synced = percent(layout.shares_synced as u64, layout.shares as u64);
            format!(", migrating: {synced} synced, layouts {} are active", active.join(", "))
        }
    };
    let roles = table(
        ["NODE", "ZONE", "CAPACITY", "PARTITIONS", "USABLE", "SYNCED", "STATE", "TAGS"],
        layout.roles.iter().map(|role| role_row(role, layout)),
    );
    format!(
        "layout  {version}{epoch}{migration}
stores  {replication}{coding}{desired}
size    {partitions} of up to {partition_bytes}: {usable}{proof}
{tolerance}{notes}
{roles}{returned}{copying}{without_role}{staged}",
        version = layout.version,
        epoch = match layout.epoch {
            0 => String::new(),
            epoch => format!(", epoch {epoch}"),
        },
        replication = replication(layout.replication_factor, layout.zone_redundancy),
        desired = desired(layout.replication_factor, layout.desired_replication_factor),
        tolerance = tolerance(&layout.tolerance),
        partitions = counted(layout.partitions as u64, "partition", "partitions"),
        partition_bytes = bytes(layout.partition_bytes),
        usable = usable(layout.usable_bytes, &layout.coding),
        coding = coding(&layout.coding, layout.replication_factor),
        notes = coding_notes(&layout.coding),
        proof = match layout.placement {
            Placement::Proven => "",
            Placement::NotProven => " (A BETTER PLACEMENT MAY BE POSSIBLE)",
        },
        returned = returned_nodes(layout, options),
        copying = migration_table(&layout.moving),
        without_role = nodes_without_role(&layout.nodes, options),
        staged = staged_section(&layout.staged, options),
    )
}

fn role_row(node: &RoleReport, layout: &LayoutReport) -> [String; 8] {
    let is_witness = layout.coding.witness.as_ref() == Some(&node.id);
    let usable = layout.partition_bytes.saturating_mul(node.partitions as u64);
    [
        short_id(&node.id).to_owned(),
        node.zone.clone(),
        role_or_witness(node.role, is_witness),
        node.partitions.to_string(),
        bytes(if is_witness { 0 } else { usable }),
        match node.shares {
            0 => "-".to_owned(),
            shares => percent(node.shares_synced as u64, shares as u64),
        },
        if node.is_connected { "up" } else { "NOT CONNECTED" }.to_owned(),
        node.tags.join(" "),
    ]
}

/// A table of the nodes that are copying data, with the amount, the rate and the time left.
pub(super) fn migration_table(migrations: &[NodeMigration]) -> String {
    if migrations.is_empty() {
        return String::new();
    }
    let dash = || "-".to_owned();
    let row = |node: &NodeMigration| {
        let missing = node.missing.at_least;
        let work = node.work.as_ref();
        [
            short_id(&node.id).to_owned(),
            counted(node.partitions_left.div_ceil(2), "partition", "partitions"),
            amount(&missing),
            work.map_or_else(dash, |work| amount(&work.done)),
            work.map_or_else(dash, |work| format!("{}/s, {} rows/s", bytes(work.bytes_per_s), work.rows_per_s)),
            work.and_then(|work| work.seconds_left).map_or_else(dash, format_duration),
        ]
    };
    let rows = table(["NODE", "REMAINING", "AT LEAST", "COPIED", "RATE", "TIME LEFT"], migrations.iter().map(row));
    format!("\n\nCopying:\n\n{rows}{}", migrations.iter().filter_map(pause_reason).collect::<String>())
}

/// The reason why a node's sync is paused, if it reports one.
fn pause_reason(node: &NodeMigration) -> Option<String> {
    let work = node.work.as_ref()?;
    let paused = work.paused.as_ref()?;
    let error = work.last_error.as_ref().map_or(String::new(), |error| format!(" ({})", error.what));
    Some(format!("\n{} is paused: {paused}{error}", short_id(&node.id)))
}

fn nodes_without_role(nodes: &[NodeStatus], options: &str) -> String {
    let unassigned: Vec<&NodeStatus> = nodes.iter().filter(|node| node.role == NodeRole::None).collect();
    if unassigned.is_empty() {
        return String::new();
    }
    let row = |node: &&NodeStatus| {
        let dash = || "-".to_owned();
        [
            short_id(&node.id).to_owned(),
            node.host.clone().unwrap_or_else(dash),
            node.address.clone().unwrap_or_else(dash),
            state(node).to_owned(),
        ]
    };
    let is_up = |node: &NodeStatus| matches!(node.state, LinkState::ThisNode | LinkState::Connected);
    let first_with = |reason| unassigned.iter().find(|node| node.no_role == Some(reason) && is_up(node));
    let next = first_with(NoRole::New).or_else(|| first_with(NoRole::Removed));
    let next = next.map_or_else(String::new, |next| {
        let id = short_id(&next.id);
        format!("\n\nNext: trellis layout assign {id} --zone ZONE --capacity SIZE{options}")
    });
    let table = table(["NODE", "HOST", "ADDRESS", "STATE"], unassigned.iter().map(row));
    format!("\n\nWithout a role:\n\n{table}{next}")
}

fn staged_section(staged: &StagedReport, options: &str) -> String {
    if *staged == StagedReport::default() {
        return String::new();
    }
    format!("\n\n{}\nNext: trellis layout preview{options}", self::staged(staged))
}

/// Formats the staged changes under a heading.
pub(super) fn staged(staged: &StagedReport) -> String {
    let lines = changes(staged);
    if lines.is_empty() {
        "Staged on this node: nothing that differs from the layout.\n".to_owned()
    } else {
        format!("Staged on this node:\n{lines}")
    }
}

/// One line for each staged change.
pub(super) fn changes(staged: &StagedReport) -> String {
    let node = |node: &NewRole| match node {
        NewRole::Assign { id, zone, role: new, tags } => format!(
            "  node {}: {} in zone {zone}{}\n",
            short_id(id),
            role_or_witness(*new, staged.shares.witnesses.get(id) == Some(&true)),
            in_brackets(tags)
        ),
        NewRole::Remove { id } => format!("  remove node {}\n", short_id(id)),
    };
    let nodes = staged.nodes.iter().map(node);
    let factor = staged.replication_factor.map(|factor| format!("  replication factor {factor}\n"));
    let zones = staged.zone_redundancy.map(|zones| format!("  zone redundancy {zones}\n"));
    let offline = staged.offline.map(|offline| match offline {
        OfflinePolicy::LeaveOut => "  leave out nodes that have been offline for too long\n".to_owned(),
        OfflinePolicy::Keep => "  wait for offline nodes\n".to_owned(),
    });
    let shares = share_changes(&staged.shares).into_iter().map(|change| format!("  {change}\n"));
    nodes.chain(shares).chain(factor).chain(zones).chain(offline).collect()
}

fn in_brackets(tags: &[String]) -> String {
    match tags {
        [] => String::new(),
        tags => format!(" ({})", tags.join(" ")),
    }
}

/// Formats a preview and the command that applies it.
pub(super) fn preview(preview: &Preview, options: &str) -> String {
    let version = preview.version;
    let table = preview_table(preview);
    let hash = preview.hash.get(..8).unwrap_or_default();
    match &preview.stuck {
        None => format!("{table}\nNext: trellis layout apply --version {version} --hash {hash}{options}"),
        Some(stuck) => format!("{table}\n{}", cannot_move(stuck)),
    }
}

/// Formats a preview and its warnings.
pub(crate) fn preview_table(preview: &Preview) -> String {
    let nodes = table(
        ["NODE", "ZONE", "CAPACITY", "USABLE", "PARTITIONS", "CHANGE", "TO COPY"],
        preview.nodes.iter().map(|node| node_row(node, preview)),
    );
    let zones = table(["ZONE", "CAPACITY", "CURRENT PARTITIONS", "NEW PARTITIONS"], preview.zones.iter().map(zone_row));
    let version = preview.version;
    format!(
        "layout  {version}, if applied
stores  {replication}{coding}{desired}
size    {after}, currently {before}
moves   {moves}{deferred}{proof_warning}

{nodes}

{zones}
{tolerance}{notes}{fewer_zones}{replicas}{capacity}{disk_space}{unused}{partitions}{left_out}{warning}",
        replication = replication(preview.replication_factor, preview.zone_redundancy),
        desired = desired(preview.replication_factor, preview.desired_replication_factor),
        tolerance = tolerance(&preview.tolerance),
        coding = coding(&preview.coding, preview.replication_factor),
        notes = coding_notes(&preview.coding),
        after = usable(preview.usable_bytes_after, &preview.coding),
        before = bytes(preview.usable_bytes_before),
        moves = moves(preview),
        deferred = deferred_partitions(preview.left),
        // `follows` is whether the current layout, which this one follows, is proven optimal.
        proof_warning = match preview.follows {
            Placement::Proven => "",
            Placement::NotProven => "\nfixes   the current layout, whose placement is NOT PROVEN to be optimal",
        },
        fewer_zones = fewer_zones_warning(&preview.zones),
        replicas = replicas_warning(preview),
        capacity = capacity_warnings(&preview.capacity_check),
        disk_space = free_space_warnings(&preview.disk_space),
        unused = unused_nodes_warning(preview),
        partitions =
            preview.partitions_warning.as_ref().map_or_else(String::new, |text| format!("\nWARNING: {text}\n")),
        left_out = left_out(&preview.left_out, preview.stays.as_deref()),
        warning = not_connected_warning(&preview.not_connected),
    )
}

fn moves(preview: &Preview) -> String {
    if preview.moves == 0 {
        return "nothing".to_owned();
    }
    let time = match preview.seconds_while_serving {
        0 => String::new(),
        seconds => format!(
            "\ntakes   about {} while clients are served, if links and disks reach the rate limits",
            format_duration(seconds)
        ),
    };
    format!("{}{time}", format_migration_size(preview.moves, &preview.copies))
}

/// Formats the number and the size of the partition replicas to copy.
pub(super) fn format_migration_size(replicas: u64, size_to_copy: &MigrationSize) -> String {
    /// The age of a count is shown only if it exceeds this.
    const FRESH_MAX_S: u64 = 60;
    let replicas = counted(replicas, "partition replica", "partition replicas");
    let size = match (size_to_copy.uncounted, size_to_copy.counted.is_zero()) {
        (0, _) => amount(&size_to_copy.counted),
        (_, true) => "size not counted yet".to_owned(),
        (_, false) => format!("at least {}", amount(&size_to_copy.counted)),
    };
    let age = match size_to_copy.counted_seconds_ago {
        0..=FRESH_MAX_S => String::new(),
        seconds => format!(", as counted {} ago", format_duration(seconds)),
    };
    format!("{replicas}: {size}{age}")
}

/// The amount that a node has to copy, as a table cell.
fn copy_size_cell(size_to_copy: &MigrationSize) -> String {
    match (size_to_copy.counted.bytes, size_to_copy.uncounted) {
        (0, 0) => "-".to_owned(),
        (0, _) => "not counted yet".to_owned(),
        (count, 0) => bytes(count),
        (count, _) => format!("at least {}", bytes(count)),
    }
}

fn deferred_partitions(partitions: usize) -> String {
    match partitions {
        0 => String::new(),
        count => format!(
            "\nleft    {} unchanged until the current migration has finished; apply again then",
            counted(count as u64, "partition", "partitions")
        ),
    }
}

/// Warns about nodes that are too small for the stored data, and about data that has not been counted yet.
fn capacity_warnings(capacity: &CapacityCheck) -> String {
    let shortfall =
        |node: &CapacityShortfall| format!("{} by {}", short_id(&node.id.to_string()), bytes(node.lacking_bytes));
    let too_small: Vec<String> = capacity.too_small.iter().map(shortfall).collect();
    let too_small = match too_small.as_slice() {
        [] => String::new(),
        nodes => format!("\nTOO SMALL for the stored data: {}.\n", nodes.join(", ")),
    };
    let uncounted = match (capacity.uncounted, capacity.is_known) {
        (0, _) => String::new(),
        (_, false) => "\nNOT COUNTED YET: the amount of stored data, so it is not known whether it fits.\n".to_owned(),
        (count, true) => format!(
            "\nNOT COUNTED YET: {}. The capacity check assumes that they are as large as the others.\n",
            counted(count.div_ceil(2), "partition", "partitions")
        ),
    };
    format!("{too_small}{uncounted}")
}

/// Explains why a storage node gets no partitions.
fn unused_nodes_warning(Preview { nodes, coding, .. }: &Preview) -> String {
    let nodes = nodes.iter().filter(|node| coding.witness.as_ref() != Some(&node.id));
    let is_unused = |node: &&PreviewNode| matches!(node.role, Some(Role::Storage { .. })) && node.after == 0;
    let unused: Vec<&str> = nodes.filter(is_unused).map(|node| short_id(&node.id)).collect();
    match unused.as_slice() {
        [] => String::new(),
        nodes => format!(
            "\nNOT USED: {}. It adds no usable capacity, because replicas must be in different zones. Add a zone, or \
             add capacity in the other zones.\n",
            nodes.join(", ")
        ),
    }
}

fn node_row(node: &PreviewNode, preview: &Preview) -> [String; 7] {
    let role = |role| role_or_witness(role, preview.coding.witness.as_ref() == Some(&node.id));
    [
        short_id(&node.id).to_owned(),
        node.zone.clone(),
        node.role.map_or_else(|| "removed".to_owned(), role),
        bytes(node.usable_bytes),
        format!("{} -> {}", node.before, node.after),
        change(node.gains, node.loses),
        copy_size_cell(&node.copies),
    ]
}

/// Warns if the number of zones decreases, which can be the result of a misspelt zone.
fn fewer_zones_warning(zones: &[PreviewZone]) -> String {
    let before = zones.iter().filter(|zone| zone.before > 0).count();
    let after = zones.iter().filter(|zone| zone.after > 0).count();
    if after < before {
        format!("\nFEWER ZONES: replicas are in {before} now, and will be in {after}.\n")
    } else {
        String::new()
    }
}

fn zone_row(zone: &PreviewZone) -> [String; 4] {
    [zone.zone.clone(), bytes(zone.capacity_bytes), zone.before.to_string(), zone.after.to_string()]
}

/// Formats all layouts and the progress of the migration.
pub(super) fn history(history: &History, layout: &LayoutReport, options: &str) -> String {
    let versions = &history.versions;
    let row = |version: &VersionReport| {
        [
            version.version.to_string(),
            match (version.version, version.decided_ms) {
                (_, Some(decided_ms)) => utc_time(decided_ms),
                (1, None) => "initial".to_owned(),
                (_, None) => "unknown".to_owned(),
            },
            match version.partitions_active {
                0 => match version.retired_ms {
                    Some(retired_ms) => format!("retired {}", utc_time(retired_ms)),
                    None => "retired".to_owned(),
                },
                active if active == version.partitions => "active".to_owned(),
                active => format!("active for {} of {} partitions", active.div_ceil(2), version.partitions / 2),
            },
            percent(version.shares_synced as u64, version.shares as u64),
            version.nodes.to_string(),
            replication(version.replication_factor, version.zone_redundancy),
            version.hash.get(..8).unwrap_or_default().to_owned(),
        ]
    };
    let rows =
        table(["LAYOUT", "APPLIED", "STATE", "SYNCED", "NODES", "REPLICATION", "HASH"], versions.iter().map(row));
    let forced_sections: String = versions.iter().filter_map(forced_section).collect();
    let migration = match layout.only_waits_for().as_deref() {
        Some([]) => "No migration is in progress.".to_owned(),
        Some(offline) => waiting_for(offline, options),
        None => match &history.stuck {
            None => migration_summary(versions),
            Some(stuck) => format!("{}\n\n{}", migration_summary(versions), cannot_move(stuck)),
        },
    };
    format!("{rows}{forced_sections}{}\n\n{migration}", migration_table(&history.moving))
}

/// Describes the possible losses, if this layout was forced.
fn forced_section(version: &VersionReport) -> Option<String> {
    let forced = version.forced.as_ref()?;
    let text = force::format_forced(forced, version.partitions / 2);
    Some(format!("\n\nLayout {} was forced, epoch {}. {text}", version.version, forced.epoch))
}

fn migration_summary(versions: &[VersionReport]) -> String {
    let active = versions.iter().filter(|version| version.partitions_active > 0).count();
    let missing = versions.first().map_or(0, |newest| newest.shares - newest.shares_synced);
    match (active, missing) {
        (0 | 1, missing) => format!(
            "{} still being copied. Reads and writes no longer need the older layouts, but keep removed nodes running.",
            counted(missing.div_ceil(2) as u64, "partition replica is", "partition replicas are")
        ),
        _ => "Data is being migrated. A layout is retired once enough replicas of every partition are synced in a \
            newer layout."
            .to_owned(),
    }
}

#[cfg(test)]
mod tests;
