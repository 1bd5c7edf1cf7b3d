//! The `[initial_layout]` section, from which every node computes the cluster's first layout.

use serde::{Deserialize, Deserializer};

use trellis_cluster::folder::NodeName;
use trellis_env::size::Capacity;
use trellis_spec::layout::assign::AssignError;
use trellis_spec::layout::{Layout, LayoutRequirements, Member, first};

use crate::address::{Hint, is_address};
use crate::redundancy::Redundancy;
use crate::{BadValue, bad_value};

const ZONE_MAX_BYTES: usize = 64;

/// The inputs of layout 1. Apart from addresses, they must be identical on all nodes, and must never change.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct InitialLayout {
    /// Number of replicas of each partition.
    ///
    /// Values: 1 to the number of nodes
    pub replication_factor: u8,
    /// Minimum number of zones that hold each partition.
    ///
    /// Values: integer, `"maximum"`
    #[serde(default)]
    pub zone_redundancy: Redundancy,
    /// Number of partitions. See [Large clusters](../operate/large-clusters.md#choose-the-number-of-partitions).
    ///
    /// Values: power of two, up to 32,768
    #[serde(default = "default_partitions")]
    pub partitions: u32,
    /// The nodes.
    pub nodes: Vec<LayoutNode>,
}

/// One node of the layout.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LayoutNode {
    /// Output of `trellis node id`.
    ///
    /// Values: node ID
    pub id: NodeName,
    /// Failure domain of the node.
    ///
    /// Values: 1 to 64 bytes
    pub zone: String,
    /// Capacity that determines the node's share of the data. It is not a quota.
    ///
    /// Values: integer, or a size such as `"2TB"`
    #[serde(deserialize_with = "deserialize_capacity")]
    pub capacity_bytes: u64,
    /// Address at which peers first try to reach the node. Host names are resolved on every attempt.
    ///
    /// Nodes learn later changes from each other.
    ///
    /// Values: `HOST:PORT`
    pub address: String,
}

fn deserialize_capacity<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    Capacity::deserialize(deserializer).map(u64::from)
}

fn default_partitions() -> u32 {
    crate::partitions::DEFAULT
}

impl InitialLayout {
    /// Computes the layout. The result is deterministic, so nodes with the same inputs agree on it.
    pub fn layout(&self) -> Result<Layout, BadValue> {
        for node in &self.nodes {
            node.check()?;
        }
        let requirements = LayoutRequirements {
            members: self.nodes.iter().map(LayoutNode::member).collect(),
            replication_factor: self.replication_factor,
            redundancy: self.zone_redundancy.0,
        };
        first(requirements, self.partitions).map_err(|error| {
            // If a capacity is tiny, the likely cause is a missing unit, so report that instead.
            let implausible = self.check_capacities().err();
            implausible.unwrap_or_else(|| bad_value(key_of(&error), error))
        })
    }

    /// Rejects implausibly small capacities, while they can still be corrected in the configuration.
    pub fn check_capacities(&self) -> Result<(), BadValue> {
        let mut capacities = self.nodes.iter().map(|node| Capacity(node.capacity_bytes));
        let checked = capacities.try_for_each(Capacity::check);
        checked.map_err(|error| bad_value("initial_layout.nodes.capacity_bytes", error))
    }

    /// The configured address of each node.
    pub fn addresses(&self) -> Vec<Hint> {
        let hint = |node: &LayoutNode| Hint { name: node.id, address: node.address.clone() };
        self.nodes.iter().map(hint).collect()
    }
}

/// The key that the operator must change to fix `error`.
fn key_of(error: &AssignError) -> &'static str {
    match error {
        AssignError::Partitions(_) | AssignError::PartitionsChanged { .. } => "initial_layout.partitions",
        AssignError::NoReplicas | AssignError::TooFewNodes { .. } => "initial_layout.replication_factor",
        AssignError::Redundancy { .. } | AssignError::TooFewZones { .. } => "initial_layout.zone_redundancy",
        AssignError::TooManyNodes(_)
        | AssignError::NamedTwice(_)
        | AssignError::NoCapacity(_)
        | AssignError::CapacityTooLarge
        | AssignError::CapacityTooSmall { .. }
        | AssignError::Stuck(_) => "initial_layout.nodes",
    }
}

impl LayoutNode {
    fn member(&self) -> Member {
        Member::storage(self.id.key.0, self.id.disk, &*self.zone, self.capacity_bytes)
    }

    fn check(&self) -> Result<(), BadValue> {
        if !is_address(&self.address) {
            let problem = format!("{:?} is not host:port, such as \"garden.example.org:3901\"", self.address);
            return Err(bad_value("initial_layout.nodes.address", problem));
        }
        if self.zone.is_empty() || self.zone.len() > ZONE_MAX_BYTES || self.zone.chars().any(char::is_control) {
            let problem = format!("{:?} is not a name of 1 to {ZONE_MAX_BYTES} bytes", self.zone);
            return Err(bad_value("initial_layout.nodes.zone", problem));
        }
        if self.capacity_bytes == 0 {
            return Err(bad_value("initial_layout.nodes.capacity_bytes", "must be at least 1"));
        }
        Ok(())
    }
}
