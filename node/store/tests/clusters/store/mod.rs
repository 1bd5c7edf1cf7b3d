//! Tests of the object store on deterministic in-memory clusters: the conformance suite here, and one module for each
//! feature.

mod annotations;
mod bodies_on_disk;
mod busy_keys;
mod cold_disks;
mod collection;
mod collection_on_disk;
mod conditions;
mod disabled_keys;
mod encryption;
mod encryption_keys;
mod entries;
mod events;
mod full_disk;
mod garbage_queue;
mod guesses;
mod incomplete_uploads;
mod key_deletion;
mod keys;
mod lifecycle;
mod lifecycle_versions;
mod locked_versions;
mod memory;
mod permissions;
mod quota;
mod races;
mod read_modes;
mod restore;
mod round_trips;
mod search;
mod shards;
mod unused_data;
mod upload_timeouts;
mod users;
mod version_skips;
mod versions;

use std::sync::Arc;
use std::time::Duration;

use trellis_cluster::{Coordinator, Limits, Replica, ReplicaService};
use trellis_env::simulation::{SimulatedNode, Simulation};
use trellis_link::PeerId;
use trellis_link::simulated::{Faults, SimulatedNetwork};
use trellis_s3api::bucket::AccessKey;
use trellis_s3api_testing::conformance::run_all;
use trellis_spec::layout::{Knowledge, Layout, Member, initial};
use trellis_spec::peer::Peer;
use trellis_storage::{Flush, MemoryBlockDisk, MemoryBlocks, MemoryDisk, MemoryRows};
use trellis_store::{ClusterStore, SecretWrapping};

use crate::fixtures::member;

/// Starts the store of a node on these disks, without background workers.
fn start(
    network: &SimulatedNetwork,
    node: &SimulatedNode,
    limits: &Limits,
    layout: &Layout,
    member: &Member,
    (rows, blocks): (&MemoryDisk, &MemoryBlockDisk),
) -> ClusterStore {
    let env = node.env();
    let flush = Flush::After { least: Duration::from_micros(100), most: Duration::from_millis(3) };
    let (rows, _) = MemoryRows::open(rows, env.clone(), flush).unwrap();
    let peer = Peer { me: member.id, knowledge: Knowledge::of(layout.clone()) };
    let blocks = Arc::new(MemoryBlocks::open(blocks, env.clone(), Duration::from_millis(2)));
    let replica = Arc::new(Replica::new(env.clone(), peer, Arc::new(rows), blocks, limits.clone()).unwrap());
    let service = Arc::new(ReplicaService::new(replica.clone(), None));
    let network = network.attach(node, PeerId(member.key), service);
    ClusterStore::new(
        Arc::new(Coordinator::new(env, limits.clone(), replica, network)),
        SecretWrapping::new(&[7; 32]),
        None,
    )
}

/// Three nodes, each in a separate zone.
fn three_nodes(simulation: &Simulation, network: &SimulatedNetwork) -> Vec<ClusterStore> {
    let limits = Limits { block_bytes: 1 << 18, ..Limits::default() };
    three_nodes_with(simulation, network, &limits)
}

fn three_nodes_with(simulation: &Simulation, network: &SimulatedNetwork, limits: &Limits) -> Vec<ClusterStore> {
    three_nodes_on(simulation, network, limits, MemoryDisk::new)
}

fn three_nodes_on(
    simulation: &Simulation,
    network: &SimulatedNetwork,
    limits: &Limits,
    new_disk: fn() -> MemoryDisk,
) -> Vec<ClusterStore> {
    let members: Vec<Member> = (1..=3).map(member).collect();
    let layout = initial(members.clone(), 3, 16).unwrap();
    let start_empty = |(name, member)| {
        let disks = (&new_disk(), &MemoryBlockDisk::new());
        start(network, &simulation.node(name), limits, &layout, member, disks)
    };
    ["one", "two", "three"].into_iter().zip(&members).map(start_empty).collect()
}

#[test]
fn three_nodes_pass_the_conformance_suite() {
    let violations = Simulation::run(1, |simulation| async move {
        let network = SimulatedNetwork::new(&simulation, Faults::none());
        let stores = three_nodes(&simulation, &network);
        run_all(&stores[0], &AccessKey("caller".to_owned())).await
    });
    assert_eq!(violations, vec![]);
}
