//! The request and response types of the layout routes.
//!
//! The doc comments of these types are also the descriptions in the OpenAPI document.

use serde::{Deserialize, Serialize};
use trellis_cluster::{Missing, WorkerReport};
use trellis_config::Redundancy;

use super::shares::{CodingReport, ShareChanges};
use super::tolerance::Tolerance;
use crate::plan::{CapacityCheck, DiskCheck, Losses, MigrationSize};
use crate::status::NodeStatus;
use crate::status::redundancy::transition::{LayoutState, Role, RoleReport, Stuck, Transition};

/// The current layout, the progress of its migration and the changes staged on this node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Layout"))]
pub struct LayoutReport {
    /// The layout version.
    pub version: u64,
    /// The hash of the layout, which is the same on all nodes.
    pub hash: String,
    /// The epoch of the last forced layout, or 0 if no layout was forced.
    pub epoch: u64,
    /// Whether older layouts are still active.
    pub state: LayoutState,
    /// The versions of the active layouts.
    pub active: Vec<u64>,
    /// The number of replicas of each partition.
    pub replication_factor: u8,
    /// The replication factor that later layouts approach as storage nodes are added.
    pub desired_replication_factor: u8,
    /// The failures that the layout survives once its migration has finished, with the nodes that are connected now.
    pub tolerance: Tolerance,
    /// The number of zones that the replicas of each partition span.
    pub zone_redundancy: Redundancy,
    /// The erasure code and the witness.
    pub coding: CodingReport,
    /// The number of partitions.
    pub partitions: usize,
    /// The maximum size of a partition.
    pub partition_bytes: u64,
    /// The usable capacity of the cluster, before replication.
    pub usable_bytes: u64,
    /// Whether the placement is proven to have the most capacity with the fewest moves.
    pub placement: Placement,
    /// The number of partition replicas that are synced to their assigned nodes.
    pub shares_synced: usize,
    /// The number of partition replicas in this layout. Rows and blocks count separately.
    pub shares: usize,
    /// The nodes of the layout and their roles.
    pub roles: Vec<RoleReport>,
    /// All known nodes, including those without a role.
    pub nodes: Vec<NodeStatus>,
    /// The changes that are staged on this node.
    pub staged: StagedReport,
    /// The nodes that recently reported that they are copying data for the current layout.
    pub moving: Vec<NodeMigration>,
}

impl LayoutReport {
    /// The unreachable nodes that are missing data, if the migration waits only for them. Empty if the migration is
    /// complete, and `None` while data is still being copied.
    pub fn only_waits_for(&self) -> Option<Vec<RoleReport>> {
        match Transition::of(self.state, &self.roles) {
            Transition::Moving | Transition::Copying { .. } => None,
            Transition::Done => Some(Vec::new()),
            Transition::Waiting { nodes } => {
                let offline = self.roles.iter().filter(|role| nodes.contains(&role.id));
                Some(offline.cloned().collect())
            }
        }
    }
}

/// The data that a node still has to copy for the current layout.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct NodeMigration {
    /// The node ID.
    pub id: String,
    /// The number of row and block partitions that the node has not synced yet.
    pub partitions_left: u64,
    /// The data that the node is missing in those partitions.
    pub missing: Missing,
    /// The progress of the node's migration worker.
    pub work: Option<WorkerReport>,
}

/// Whether the optimality proof of a layout is valid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Placement {
    /// This node verified that no placement has more capacity, or the same capacity with fewer moves.
    Proven,
    /// A better placement may exist.
    NotProven,
}

/// A layout change to stage.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", tag = "change", deny_unknown_fields)]
pub enum Change {
    /// Assigns or changes the role of a node. Omitted fields keep their values.
    Assign {
        /// The node ID, or a unique prefix of it.
        node: String,
        /// The zone of the node.
        #[serde(default)]
        zone: Option<String>,
        /// The role of the node.
        #[serde(default)]
        role: Option<Role>,
        /// Free-form labels.
        #[serde(default)]
        tags: Option<Vec<String>>,
    },
    /// Removes a node from the layout.
    Remove {
        /// The node ID, or a unique prefix of it.
        node: String,
    },
    /// Transfers the zone, role and tags of one node to another, and removes the old node.
    Replace {
        /// The ID of the node to remove, or a unique prefix of it.
        old: String,
        /// The ID of the replacement, or a unique prefix of it.
        new: String,
    },
    /// Changes the replication settings. Omitted fields keep their values.
    Config {
        /// The number of replicas of each partition.
        #[serde(default)]
        replication_factor: Option<u8>,
        /// The number of zones that the replicas of each partition span.
        #[serde(default)]
        zone_redundancy: Option<Redundancy>,
        /// How to treat nodes that have been offline for a long time. Applies only to the next layout.
        #[serde(default)]
        #[serde(rename = "away")]
        offline: Option<OfflinePolicy>,
    },
}

impl Change {
    /// The node references in this change.
    pub(super) fn nodes_mut(&mut self) -> Vec<&mut String> {
        match self {
            Change::Assign { node, .. } | Change::Remove { node } => vec![node],
            Change::Replace { old, new } => vec![old, new],
            Change::Config { .. } => Vec::new(),
        }
    }
}

/// How a new layout treats nodes that have been offline for a long time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum OfflinePolicy {
    /// Their data is assigned to other nodes.
    LeaveOut,
    /// They keep their data, and the cluster waits for them to return.
    Keep,
}

/// The layout changes that are staged on a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "StagedChanges"))]
pub struct StagedReport {
    /// The staged role changes.
    pub nodes: Vec<NewRole>,
    /// The new replication factor, if it changes or replaces a higher desired factor.
    pub replication_factor: Option<u8>,
    /// The new zone redundancy, if it changes.
    pub zone_redundancy: Option<Redundancy>,
    /// How to treat nodes that have been offline for a long time, if specified.
    #[serde(rename = "away")]
    pub offline: Option<OfflinePolicy>,
    /// The changes of the erasure code and of the witness.
    pub shares: ShareChanges,
}

/// A staged change to the role of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "StagedRole"))]
#[serde(rename_all = "kebab-case", tag = "change")]
pub enum NewRole {
    /// The node is assigned a role.
    Assign {
        /// The node ID.
        id: String,
        /// The zone of the node.
        zone: String,
        /// The new role.
        role: Role,
        /// Free-form labels.
        tags: Vec<String>,
    },
    /// The node is removed from the layout.
    Remove {
        /// The node ID.
        id: String,
    },
}

/// The effects of applying layout changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "LayoutPreview"))]
pub struct Preview {
    /// The version that the new layout will have.
    pub version: u64,
    /// A hash of the partition assignment in the new layout.
    pub hash: String,
    /// The replication factor of the new layout.
    pub replication_factor: u8,
    /// The replication factor of the current layout.
    pub replication_factor_before: u8,
    /// The replication factor that later layouts will approach as storage nodes are added.
    pub desired_replication_factor: u8,
    /// The reason why the replication factor is not raised, although there are enough storage nodes.
    pub replication_warning: Option<String>,
    /// The failures that the new layout survives once its migration has finished, with the nodes that are connected now.
    pub tolerance: Tolerance,
    /// The erasure code and the witness of the new layout.
    pub coding: CodingReport,
    /// The zone redundancy of the new layout.
    pub zone_redundancy: Redundancy,
    /// The usable capacity of the current layout, before replication.
    pub usable_bytes_before: u64,
    /// The usable capacity of the new layout, before replication.
    pub usable_bytes_after: u64,
    /// The number of partition replicas that have to be copied to another node.
    pub moves: u64,
    /// The amount of data that those replicas currently hold.
    pub copies: MigrationSize,
    /// The duration of the migration under client load, if links and disks reach the rate limits. 0 if it is unknown.
    pub seconds_while_serving: u64,
    /// The amount of data to copy if all partitions were full.
    pub bytes_to_move_at_most: u64,
    /// Whether the stored data fits in the new layout.
    #[serde(rename = "room")]
    pub capacity_check: CapacityCheck,
    /// Whether the data to copy fits in the free disk space.
    pub disk_space: DiskCheck,
    /// The number of partitions that cannot move until the current migration finishes.
    pub left: usize,
    /// The effects on each node.
    pub nodes: Vec<PreviewNode>,
    /// The effects on each zone.
    pub zones: Vec<PreviewZone>,
    /// Whether the preceding layout is proven optimal. A previewed layout always is.
    pub follows: Placement,
    /// The nodes that will store data in the new layout but are not connected.
    pub not_connected: Vec<String>,
    /// The storage nodes that have been offline for so long that their data is assigned to other nodes.
    pub left_out: Vec<String>,
    /// A message that names the nodes that are kept despite being offline for a long time, and the reason.
    pub stays: Option<String>,
    /// The partitions that no layout can currently migrate.
    pub stuck: Option<Stuck>,
    /// A warning if there are too few partitions for the storage nodes of the new layout.
    pub partitions_warning: Option<String>,
}

/// The effects of a new layout on one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PreviewNode {
    /// The node ID.
    pub id: String,
    /// The zone of the node.
    pub zone: String,
    /// The new role, or null if the node is removed.
    pub role: Option<Role>,
    /// The part of the node's capacity that the layout can use.
    pub usable_bytes: u64,
    /// The number of partitions that the node stores now.
    pub before: u64,
    /// The number of partitions that the node will store.
    pub after: u64,
    /// The number of partitions that move to the node.
    pub gains: u64,
    /// The number of partitions that move off the node.
    pub loses: u64,
    /// The data that has to be copied to the node.
    pub copies: MigrationSize,
}

/// The effects of a new layout on one zone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PreviewZone {
    /// The name of the zone.
    pub zone: String,
    /// The total capacity of the nodes in the zone.
    pub capacity_bytes: u64,
    /// The number of partitions that those nodes store now.
    pub before: u64,
    /// The number of partitions that those nodes will store.
    pub after: u64,
}

/// A request to apply the staged changes, with optional preconditions.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Apply {
    /// Apply only if the new layout will have this version.
    #[serde(default)]
    pub version: Option<u64>,
    /// Apply only if the `hash` of the preview starts with this prefix.
    #[serde(default)]
    pub hash: Option<String>,
}

/// A layout that was committed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "AppliedLayout"))]
pub struct Applied {
    /// The layout version.
    pub version: u64,
    /// The number of partition replicas that have to be copied to another node.
    pub moves: u64,
    /// The amount of data that those replicas hold.
    pub copies: MigrationSize,
}

/// A request to force a layout that has the staged changes and excludes permanently lost nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Force {
    /// The IDs of the lost nodes, or unique prefixes of them.
    pub lost: Vec<String>,
    /// A number greater than the epoch of every earlier forced layout.
    pub epoch: u64,
    /// The version that the new layout will have. Required to force the layout, but not to preview it.
    #[serde(default)]
    pub version: Option<u64>,
    /// Proceed even if one of the lost nodes was seen recently.
    #[serde(default)]
    #[serde(rename = "although_heard")]
    pub allow_recently_seen: bool,
}

/// The expected or actual effects of forcing a layout.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ForceReport {
    /// The lost nodes and the affected partitions.
    pub forced: ForcedReport,
    /// The total number of partitions.
    pub partitions: usize,
    /// The number of storage nodes that elect the next layout.
    pub electors: usize,
    /// The number of those nodes that are not lost.
    pub electors_left: usize,
    /// The forced layout.
    pub preview: Preview,
    /// The effects on buckets.
    pub losses: Losses,
}

/// The nodes and partitions that were lost when a layout was forced.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "ForcedLayout"))]
pub struct ForcedReport {
    /// The epoch that the operator specified.
    pub epoch: u64,
    /// The nodes that were declared lost.
    pub lost: Vec<String>,
    /// The number of partitions that lost their quorum. Their latest acknowledged writes may be lost, and older
    /// versions may reappear.
    pub doubtful: usize,
    /// The number of partitions whose rows are intact, but whose migration may have been waiting for blocks that only
    /// lost nodes had.
    pub blocks_doubtful: usize,
    /// The number of partitions that lost all their replicas.
    pub gone: usize,
}

/// The known layouts and the progress of data migration.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "LayoutHistory"))]
pub struct History {
    /// The layouts, newest first.
    pub versions: Vec<VersionReport>,
    /// The nodes that recently reported that they are copying data for the current layout.
    pub moving: Vec<NodeMigration>,
    /// The partitions that currently cannot be migrated.
    pub stuck: Option<Stuck>,
}

/// A layout that this node knows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "LayoutHistoryEntry"))]
pub struct VersionReport {
    /// The layout version.
    pub version: u64,
    /// The hash of the layout.
    pub hash: String,
    /// When the layout was committed, in milliseconds since the Unix epoch. Null if this node does not know.
    pub decided_ms: Option<u64>,
    /// When this node saw that no partition needs the layout any more, in milliseconds since the Unix epoch. Null if
    /// the layout is active, or was retired before this node received it.
    pub retired_ms: Option<u64>,
    /// The lost nodes and partitions, if the layout was forced.
    pub forced: Option<ForcedReport>,
    /// The number of nodes in the layout.
    pub nodes: usize,
    /// The number of replicas of each partition.
    pub replication_factor: u8,
    /// The number of zones that the replicas of each partition span.
    pub zone_redundancy: Redundancy,
    /// The number of row and block partitions for which the layout is still active.
    pub partitions_active: usize,
    /// The total number of row and block partitions.
    pub partitions: usize,
    /// The number of partition replicas that are synced to their assigned nodes.
    pub shares_synced: usize,
    /// The number of partition replicas in the layout. Rows and blocks count separately.
    pub shares: usize,
}
