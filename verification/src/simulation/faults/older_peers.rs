//! Nodes that are limited to an older *link version* (version of the protocol between nodes), as during a rolling
//! upgrade or downgrade.
//!
//! Such a node runs the current code, but it and its peers use only the messages of that version, and its peers assume
//! that it reads only the data formats of that version (docs/development/format-changes.md).

use std::sync::Arc;
use std::time::Duration;

use trellis_node::cluster::{SINCE_ANNOTATIONS, SINCE_CONTENT_ADDRESSING, SINCE_ITEMS, SINCE_SHARDS};
use trellis_node::env::Boxed;
use trellis_node::link::{Lane, LinkError, Message, Network, PeerId, Progress, Traffic, VERSION};

use crate::simulation::config::forced::Choice;
use crate::simulation::config::params::Params;
use crate::simulation::config::sim::SimHandle;
use crate::simulation::records::outages::Impairment;
use crate::simulation::{Feature, World};

/// The data format with which the nodes of a mixed cluster start. A node raises its format when it first uses a feature
/// that needs a newer one.
pub(crate) const FIRST_FORMAT: u32 = 3;
/// The older link versions, repeated by weight, each with the newest data format that it reads.
const VERSIONS: [(u16, u32); 6] = [
    (12, SINCE_ANNOTATIONS),
    (13, SINCE_ITEMS),
    (14, SINCE_SHARDS),
    (14, SINCE_SHARDS),
    (15, SINCE_CONTENT_ADDRESSING),
    (15, SINCE_CONTENT_ADDRESSING),
];

/// The older version of a run.
#[derive(Clone, Debug)]
pub(crate) struct OlderPeers {
    pub(crate) version: u16,
    /// The nodes that switch between this version and the current one.
    nodes: Vec<usize>,
    /// Whether the version reads all data formats that the run's features need. Otherwise, the peers of an older node
    /// must reject it until it is upgraded.
    is_compatible: bool,
}

impl OlderPeers {
    pub(crate) fn draw(sim: &SimHandle, params: &Params) -> Self {
        let version = sim.choose(Choice::OlderVersion, sim.pick(&VERSIONS).0);
        let readable = readable_format(version);
        let newer_features = [Feature::Versions, Feature::Locks, Feature::K2v, Feature::Encryption];
        let is_compatible = if params.has(Feature::Shards) {
            readable >= SINCE_SHARDS
        } else {
            readable >= SINCE_ITEMS || newer_features.iter().all(|feature| !params.has(*feature))
        };
        // A run with wrong clocks also creates versioned buckets, which need a newer format.
        let is_compatible = is_compatible && (readable >= SINCE_ITEMS || !params.has(Feature::WrongClocks));
        // No older version can follow a layout with shares.
        let is_compatible = is_compatible && !params.has_shares();
        let first = sim.below(params.nodes);
        let nodes = (0..params.nodes).filter(|node| *node == first || is_compatible && sim.percent(40));
        OlderPeers {
            version,
            nodes: nodes.collect(),
            is_compatible,
        }
    }

    /// The link version with which a node first starts.
    pub(crate) fn first_version(&self, node: usize) -> u16 {
        match self.is_compatible && self.nodes.contains(&node) {
            true => self.version,
            false => VERSION,
        }
    }
}

/// The newest data format that a node with this link version reads.
pub(crate) fn readable_format(version: u16) -> u32 {
    let known = VERSIONS.iter().find(|(older, _)| *older == version);
    known.map_or(u32::MAX, |(_, format)| *format)
}

/// Upgrades and downgrades nodes until `until`. Compatible versions can stay for the rest of the run.
pub(super) async fn run(world: &World, until: Duration) {
    let (sim, Some(older)) = (&world.sim, &world.params.older_peers) else {
        return;
    };
    while sim.now() < until {
        sim.sleep_up_to(world.params.fault_time / 2).await;
        let node = *sim.pick(&older.nodes);
        let is_current = world.cluster.link_version(node) == VERSION;
        if is_current && !older.is_compatible {
            world.cluster.outages().begin(Impairment::Version(node));
        }
        restart_with(world, node, if is_current { older.version } else { VERSION });
    }
    if !older.is_compatible || sim.percent(50) {
        for &node in &older.nodes {
            if world.cluster.link_version(node) != VERSION {
                restart_with(world, node, VERSION);
            }
        }
    }
}

fn restart_with(world: &World, node: usize, version: u16) {
    if version == VERSION {
        world.counters.count("older peers: a node was upgraded");
        world.cluster.end_impairment(Impairment::Version(node));
    }
    let fault = format!("node {node} restarts with link version {version}");
    world.journal.log_fault(fault);
    world.cluster.set_link_version(node, version);
    world.cluster.start(node);
}

/// The network of an older node, whose connections have at most its own version.
pub(crate) struct LimitedNetwork {
    pub(crate) network: Arc<dyn Network>,
    pub(crate) version: u16,
}

impl Network for LimitedNetwork {
    fn call(&self, to: PeerId, lane: Lane, message: Message) -> Boxed<'static, Result<Message, LinkError>> {
        self.network.call(to, lane, message)
    }

    fn round_trip(&self, to: PeerId) -> Option<Duration> {
        self.network.round_trip(to)
    }

    fn progress(&self, peer: PeerId, lane: Lane) -> Progress {
        self.network.progress(peer, lane)
    }

    fn traffic(&self, peer: PeerId) -> Traffic {
        self.network.traffic(peer)
    }

    fn version(&self, to: PeerId) -> u16 {
        self.network.version(to).min(self.version)
    }
}
