//! What is said about layouts, in the very types that travel.

use serde::{Deserialize, Serialize};

use crate::admin::status::NodeStatus;
use crate::admin::status::transition::{LayoutState, Role, RoleReport, Stuck, Transition};
use crate::cluster::plan::{Copies, Losses, Room};
use crate::cluster::{Missing, WorkerReport};
use crate::config::Redundancy;

/// The newest layout.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct LayoutReport {
    /// Its number.
    pub version: u64,
    /// Its hash, the same on all nodes.
    pub hash: String,
    /// That of the last layout that was forced; 0 if none was.
    pub epoch: u64,
    /// Whether it is the only one that is needed.
    pub state: LayoutState,
    /// The numbers of the layouts that are needed.
    pub active: Vec<u64>,
    /// Replicas of everything.
    pub replication_factor: u8,
    /// In how many zones.
    pub zone_redundancy: Redundancy,
    /// Into how many parts everything is divided.
    pub partitions: usize,
    /// How large each may grow.
    pub partition_bytes: u64,
    /// Bytes that fit in the cluster, each counted once.
    pub usable_bytes: u64,
    /// Whether that is the most, with the fewest moves.
    pub placement: Placement,
    /// Of the shares, so many are at their new owners.
    pub shares_synced: usize,
    /// Shares of rows and of blocks that nodes hold in this layout: two for each replica of a partition.
    pub shares: usize,
    /// What its nodes do.
    pub roles: Vec<RoleReport>,
    /// All nodes that are known, those without a role too.
    pub nodes: Vec<NodeStatus>,
    /// What is staged on this node.
    pub staged: StagedReport,
    /// Nodes that are copying what the newest layout gave them, as they said a moment ago.
    pub moving: Vec<NodeMoving>,
}

impl LayoutReport {
    /// If nothing moves any more: nodes that lack something and cannot be reached.
    pub fn only_waits_for(&self) -> Option<Vec<RoleReport>> {
        match Transition::of(self.state, &self.roles) {
            Transition::Moving | Transition::Copying { .. } => None,
            Transition::Done => Some(Vec::new()),
            Transition::Waiting { nodes } => {
                let away = self.roles.iter().filter(|role| nodes.contains(&role.id));
                Some(away.cloned().collect())
            }
        }
    }
}

/// What a node still copies.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeMoving {
    /// The node.
    pub id: String,
    /// Partitions of rows and of blocks that it has not synced yet.
    pub partitions_left: u64,
    /// How much of them is missing there.
    pub missing: Missing,
    /// What it copied in this run, how fast, how much longer it will take, and the partitions that it is copying now.
    pub work: Option<WorkerReport>,
}

/// Whether the proof holds that a layout carries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Placement {
    /// No placement holds more, and none that holds as much has fewer moves. This node checked it.
    Proven,
    /// There may be a better one.
    NotProven,
}

/// A change to be staged.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "change", deny_unknown_fields)]
pub enum Change {
    /// A node gets a role, or another one. What is not given stays as it is.
    Assign {
        /// The node: its id, or a beginning of it.
        node: String,
        /// Its zone.
        #[serde(default)]
        zone: Option<String>,
        /// What it does.
        #[serde(default)]
        role: Option<Role>,
        /// Words for people.
        #[serde(default)]
        tags: Option<Vec<String>>,
    },
    /// A node leaves.
    Remove {
        /// The node: its id, or a beginning of it.
        node: String,
    },
    /// A node takes over what another one is: its zone, its role and its tags. That one leaves.
    Replace {
        /// The node that leaves: its id, or a beginning of it.
        old: String,
        /// The node that comes: its id, or a beginning of it.
        new: String,
    },
    /// How everything is kept. What is not given stays as it is.
    Config {
        /// Replicas of everything.
        #[serde(default)]
        replication_factor: Option<u8>,
        /// In how many zones.
        #[serde(default)]
        zone_redundancy: Option<Redundancy>,
        /// What becomes of nodes that have been away for long, in the next layout alone.
        #[serde(default)]
        away: Option<Away>,
    },
}

impl Change {
    /// The nodes that it names.
    pub(super) fn nodes_mut(&mut self) -> Vec<&mut String> {
        match self {
            Change::Assign { node, .. } | Change::Remove { node } => vec![node],
            Change::Replace { old, new } => vec![old, new],
            Change::Config { .. } => Vec::new(),
        }
    }
}

/// What becomes of nodes that have been away for long when a layout is applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Away {
    /// What they store goes to others.
    LeaveOut,
    /// It is waited for them.
    Keep,
}

/// What is staged on a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StagedReport {
    /// The nodes that change.
    pub nodes: Vec<NewRole>,
    /// Replicas of everything, if that changes.
    pub replication_factor: Option<u8>,
    /// In how many zones, if that changes.
    pub zone_redundancy: Option<Redundancy>,
    /// What becomes of nodes that have been away for long, if that was said.
    pub away: Option<Away>,
}

/// What a node is to do.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "change")]
pub enum NewRole {
    /// This.
    Assign {
        /// The node.
        id: String,
        /// Its zone.
        zone: String,
        /// What it does.
        role: Role,
        /// Words for people.
        tags: Vec<String>,
    },
    /// It leaves.
    Remove {
        /// The node.
        id: String,
    },
}

/// The effects of applying.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Preview {
    /// The number that the layout will have.
    pub version: u64,
    /// A hash of who gets what in it.
    pub hash: String,
    /// Replicas of everything.
    pub replication_factor: u8,
    /// Replicas of everything in the layout before.
    pub replication_factor_before: u8,
    /// In how many zones.
    pub zone_redundancy: Redundancy,
    /// Bytes that fit in the cluster now, each counted once.
    pub usable_bytes_before: u64,
    /// Bytes that will fit.
    pub usable_bytes_after: u64,
    /// Replicas of partitions that are copied to a node that has none.
    pub moves: u64,
    /// How much that is now.
    pub copies: Copies,
    /// How long that takes while clients are served, for copies are held back then.
    pub seconds_while_serving: u64,
    /// What it makes if all is full.
    pub bytes_to_move_at_most: u64,
    /// Whether what is stored would fit.
    pub room: Room,
    /// Partitions that stay where they are until the running transition is over.
    pub left: usize,
    /// What changes for each node.
    pub nodes: Vec<PreviewNode>,
    /// What changes for each zone.
    pub zones: Vec<PreviewZone>,
    /// Whether the layout that it follows is proven to be the best; it itself is, or else there is no preview.
    pub follows: Placement,
    /// Nodes of it that are not connected now, and are to store something.
    pub not_connected: Vec<String>,
    /// Nodes that store something now and have been away for so long that it goes to others.
    pub left_out: Vec<String>,
    /// Those that have been away for long and are not left out, and why.
    pub stays: Option<String>,
    /// What could not move, no matter what is applied.
    pub stuck: Option<Stuck>,
}

/// What changes for a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreviewNode {
    /// The node.
    pub id: String,
    /// Its zone.
    pub zone: String,
    /// What it does; nothing if it leaves.
    pub role: Option<Role>,
    /// How much of its capacity can be filled.
    pub usable_bytes: u64,
    /// Partitions that it holds now.
    pub before: u64,
    /// Partitions that it will hold.
    pub after: u64,
    /// Those that come.
    pub gains: u64,
    /// Those that go.
    pub loses: u64,
    /// How much is copied to it.
    pub copies: Copies,
}

/// What changes for a zone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreviewZone {
    /// Its name.
    pub zone: String,
    /// What its nodes offer.
    pub capacity_bytes: u64,
    /// Partitions that they hold now.
    pub before: u64,
    /// Partitions that they will hold.
    pub after: u64,
}

/// An order to apply what is staged.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Apply {
    /// Only if the layout gets this number.
    #[serde(default)]
    pub version: Option<u64>,
    /// Only if the hash of who gets what in it begins like this.
    #[serde(default)]
    pub hash: Option<String>,
}

/// A layout that was decided.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Applied {
    /// Its number.
    pub version: u64,
    /// Replicas of partitions that are copied now.
    pub moves: u64,
    /// How much that is.
    pub copies: Copies,
}

/// An order to force the next layout: what is staged, without nodes that are lost for good.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Force {
    /// Who is lost: ids, or beginnings of them.
    pub lost: Vec<String>,
    /// A number above that of every force before.
    pub epoch: u64,
    /// The number that the layout is to get: nothing is done without it.
    #[serde(default)]
    pub version: Option<u64>,
    /// Also if one of them was heard of a moment ago.
    #[serde(default)]
    pub although_heard: bool,
}

/// The effects of forcing, before or after it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForceReport {
    /// Nodes, and what may be lost.
    pub forced: ForcedReport,
    /// All partitions.
    pub partitions: usize,
    /// The storage nodes that elect the next layout.
    pub electors: usize,
    /// So many of them are left.
    pub electors_left: usize,
    /// The layout.
    pub preview: Preview,
    /// What that means for buckets; nothing from nodes that do not tell.
    #[serde(default)]
    pub losses: Option<Losses>,
}

/// How a layout was forced.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForcedReport {
    /// The number that the operator named.
    pub epoch: u64,
    /// Who was declared lost.
    pub lost: Vec<String>,
    /// Partitions of which less than a majority was left: what was acknowledged last may be lost, and older versions back.
    pub doubtful: usize,
    /// Partitions whose rows are all there, while a transition may have waited for blocks that only lost nodes had.
    pub blocks_doubtful: usize,
    /// Partitions of which nothing was left.
    pub gone: usize,
}

/// Which layouts there were, and how far data have moved.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    /// The newest first.
    pub versions: Vec<VersionReport>,
    /// Nodes that are copying what the newest layout gave them, as they said a moment ago.
    pub moving: Vec<NodeMoving>,
    /// What cannot move now.
    pub stuck: Option<Stuck>,
}

/// A layout that this node knows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionReport {
    /// Its number.
    pub version: u64,
    /// Its hash.
    pub hash: String,
    /// When it was decided: milliseconds since the Unix epoch; nothing if this node was never told.
    pub decided_ms: Option<u64>,
    /// When this node saw that no partition needs it any more; nothing if one does, or if that was over when it came.
    pub retired_ms: Option<u64>,
    /// How it was forced, if it was.
    pub forced: Option<ForcedReport>,
    /// How many nodes it names.
    pub nodes: usize,
    /// Replicas of everything.
    pub replication_factor: u8,
    /// In how many zones.
    pub zone_redundancy: Redundancy,
    /// Partitions of rows and of blocks for which it is needed.
    pub partitions_active: usize,
    /// Partitions of rows and of blocks.
    pub partitions: usize,
    /// Of the shares, so many are at their owners.
    pub shares_synced: usize,
    /// Shares of rows and of blocks that its nodes hold.
    pub shares: usize,
}
