//! The requirements for a placement, and their validation.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};

use crate::layout::table::{Member, Partition};
use crate::quorum::{NodeId, majority};

/// The maximum number of partitions.
pub const PARTITIONS_MAX: u32 = 32_768;
/// The maximum number of nodes. The exchange graph grows with the square of their number.
pub const NODES_MAX: usize = 1_024;
/// The maximum total capacity of all nodes. A larger total is assumed to be a mistake in the units.
pub const CAPACITY_MAX_BYTES: u64 = 1 << 63;

/// The description of a node, as an input to placement.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct NodeSpec {
    /// The node's ID.
    pub node: NodeId,
    /// The node's zone. Nodes in one zone can fail together.
    pub zone: String,
    /// The node's role and capacity.
    pub role: Role,
    /// Labels for operators. They do not affect the placement.
    pub tags: Vec<String>,
}

/// A node's function in a layout.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Role {
    /// The node stores partitions.
    Storage {
        /// The node's capacity, in bytes.
        capacity_bytes: u64,
    },
    /// The node serves clients and stores no data.
    Gateway,
    /// A storage node that was offline when the layout was created. Like a gateway, it stores no data and is in no
    /// quorum, until a later layout assigns partitions to it again.
    Absent {
        /// The capacity that the node will have when it returns, in bytes.
        capacity_bytes: u64,
    },
}

impl Role {
    /// Whether a node with this role stores partitions.
    pub fn stores(self) -> bool {
        match self {
            Role::Storage { .. } => true,
            Role::Gateway | Role::Absent { .. } => false,
        }
    }

    /// Returns `Absent` for a storage node that is offline, and `Storage` for one that is online. A gateway is
    /// unchanged.
    pub fn absent_if(self, is_offline: bool) -> Self {
        match (self, is_offline) {
            (Role::Storage { capacity_bytes } | Role::Absent { capacity_bytes }, true) => {
                Role::Absent { capacity_bytes }
            }
            (Role::Storage { capacity_bytes } | Role::Absent { capacity_bytes }, false) => {
                Role::Storage { capacity_bytes }
            }
            (Role::Gateway, _) => Role::Gateway,
        }
    }

    /// The capacity that is available for placement, in bytes. It is zero for a gateway or an absent node.
    pub fn capacity_bytes(self) -> u64 {
        match self {
            Role::Storage { capacity_bytes } => capacity_bytes,
            Role::Gateway | Role::Absent { .. } => 0,
        }
    }
}

/// The number of zones that the replicas of every partition must span.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ZoneRedundancy {
    /// At least this number of zones.
    AtLeast(u8),
    /// All zones that have storage nodes, up to one for each replica. If possible, every partition also has a
    /// majority outside each zone ([`zone_limit`]).
    Maximum,
}

/// The requirements that a placement must meet.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Requirements {
    /// The nodes, in any order.
    pub nodes: Vec<NodeSpec>,
    /// The number of partitions. It is a power of two, and is fixed when the cluster is created.
    pub partitions: u32,
    /// The number of replicas per partition.
    pub replication_factor: u8,
    /// The minimum number of zones per partition.
    pub redundancy: ZoneRedundancy,
}

/// The existing placement, and the constraints that a transition in progress imposes. The default is a new cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct History {
    /// The replicas of each partition in the newest layout. It is empty for a new cluster.
    pub previous: Vec<Vec<NodeId>>,
    /// For each partition, the nodes to which it must not be assigned; see [`barred`].
    pub barred: BTreeMap<Partition, BTreeSet<NodeId>>,
    /// The partitions that must stay on their current nodes.
    pub pinned: BTreeSet<Partition>,
}

/// The reason why no placement exists. Its message states how to correct the requirements.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum AssignError {
    /// The number of partitions is not a power of two up to [`PARTITIONS_MAX`].
    Partitions(u32),
    /// The number of partitions differs from that of the previous layout.
    PartitionsChanged {
        /// The number in the previous layout.
        before: usize,
        /// The requested number.
        now: u32,
    },
    /// There are more than [`NODES_MAX`] nodes.
    TooManyNodes(usize),
    /// A node is listed twice.
    NamedTwice(NodeId),
    /// A storage node has a capacity of zero.
    NoCapacity(NodeId),
    /// The total capacity exceeds [`CAPACITY_MAX_BYTES`].
    CapacityTooLarge,
    /// The replication factor is zero.
    NoReplicas,
    /// There are fewer storage nodes than replicas.
    TooFewNodes {
        /// The number of storage nodes, excluding gateways and absent nodes.
        storage_nodes: usize,
        /// The requested number of replicas.
        replication_factor: u8,
    },
    /// The requested number of zones is zero, or exceeds the replication factor.
    Redundancy {
        /// The requested number of zones.
        zones: u8,
        /// The requested number of replicas.
        replication_factor: u8,
    },
    /// Fewer zones have storage nodes than were requested.
    TooFewZones {
        /// The number of zones with storage nodes.
        zones: usize,
        /// The requested number of zones.
        wanted: usize,
    },
    /// The partition must stay on its current nodes, because the history requires it or no other set is valid. However,
    /// it has no previous replicas, or one of them is no longer a storage node.
    Stuck(Partition),
    /// These nodes cannot hold the replicas that they must hold, even at a partition size of one byte.
    CapacityTooSmall {
        /// The nodes that are too small.
        nodes: Vec<NodeId>,
        /// The minimum total number of replicas on these nodes.
        replicas: u64,
    },
}

/// Returns the nodes to which the next layout must not assign a partition. `active` lists the partition's replicas in
/// every active layout, oldest first.
///
/// A node that has left the partition during a transition in progress can still receive requests for its old rows, so
/// it must not re-enter with empty state. A node is therefore eligible only if it holds the partition in the newest
/// layout, or in no active layout.
pub fn barred(active: &[Vec<NodeId>]) -> BTreeSet<NodeId> {
    let Some((newest, older)) = active.split_last() else {
        return BTreeSet::new();
    };
    let former_owners = older.iter().flatten().copied();
    former_owners.filter(|node| !newest.contains(node)).collect()
}

/// The maximum number of a partition's replicas in one zone, which keeps a majority outside that zone.
///
/// Returns `None` if the zone redundancy is a number, if the nodes cannot meet the limit, or if the required number of
/// zones already implies it, as it does for up to four replicas.
pub fn zone_limit(requirements: &Requirements) -> Option<usize> {
    let replicas = usize::from(requirements.replication_factor);
    let limit = replicas.saturating_sub(majority(replicas));
    let is_possible = requirements.can_limit_zones_to(limit);
    let is_implied = requirements.zone_sizes().len() + limit > replicas;
    (requirements.redundancy == ZoneRedundancy::Maximum && is_possible && !is_implied).then_some(limit)
}

impl Requirements {
    /// Whether the nodes can hold a partition with at most `limit` replicas in each zone.
    pub(in crate::layout) fn can_limit_zones_to(&self, limit: usize) -> bool {
        let usable = self.zone_sizes().into_values().map(|nodes| limit.min(nodes));
        usable.sum::<usize>() >= usize::from(self.replication_factor)
    }

    /// The number of storage nodes in each zone.
    fn zone_sizes(&self) -> BTreeMap<&str, usize> {
        let mut zones = BTreeMap::new();
        for spec in self.nodes.iter().filter(|spec| spec.role.stores()) {
            *zones.entry(spec.zone.as_str()).or_default() += 1;
        }
        zones
    }
}

impl From<&Member> for NodeSpec {
    fn from(member: &Member) -> Self {
        NodeSpec { node: member.id, zone: member.zone.clone(), role: member.role, tags: member.tags.clone() }
    }
}

impl core::error::Error for AssignError {}

impl fmt::Display for AssignError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            AssignError::Partitions(partitions) => {
                write!(f, "{partitions} partitions: specify a power of two from 1 to {PARTITIONS_MAX}")
            }
            AssignError::PartitionsChanged { before, now } => {
                write!(
                    f,
                    "the cluster was created with {before} partitions and cannot change to {now}: specify {before}"
                )
            }
            AssignError::TooManyNodes(nodes) => write!(f, "{nodes} nodes: specify at most {NODES_MAX}"),
            AssignError::NamedTwice(node) => write!(f, "node {:016x} is listed twice: list it only once", node.0),
            AssignError::NoCapacity(node) => {
                write!(f, "node {:016x} has no capacity: give it a capacity or make it a gateway", node.0)
            }
            AssignError::CapacityTooLarge => {
                f.write_str("the capacities add up to more than 2^63 bytes: check their units")
            }
            AssignError::NoReplicas => f.write_str("the replication factor is 0: specify at least 1"),
            AssignError::TooFewNodes { storage_nodes, replication_factor } => write!(
                f,
                "{replication_factor} replicas cannot be stored on {storage_nodes} storage nodes: add nodes or lower \
                 the replication factor"
            ),
            AssignError::Redundancy { zones, replication_factor } => write!(
                f,
                "{replication_factor} replicas cannot be in {zones} zones: specify 1 to {replication_factor} zones"
            ),
            AssignError::TooFewZones { zones, wanted: required } => write!(
                f,
                "partitions cannot be in {required} zones, because the storage nodes are in {zones}: add a zone or \
                 lower the zone redundancy"
            ),
            AssignError::Stuck(partition) => write!(
                f,
                "partition {} has no valid set of nodes during the current migration: wait until the migration has \
                 finished",
                partition.0
            ),
            AssignError::CapacityTooSmall { nodes, replicas } => {
                write!(f, "{replicas} replicas do not fit on nodes")?;
                nodes.iter().try_for_each(|node| write!(f, " {:016x}", node.0))?;
                f.write_str(
                    ": give them more capacity, add nodes, or lower the zone redundancy or the replication factor",
                )
            }
        }
    }
}
