//! Tests of simulated in-memory clusters, and their fixture.
//!
//! The first argument of most helpers is the index of the node that serves the request. The *owners* are the nodes to
//! which a layout assigns partitions; other nodes are gateways.
//!
//! This file tests corrupt, full and stale disks.

mod background_limits;
mod block_listings;
mod block_sizes;
mod block_syncs;
mod bucket_deletions;
mod catching_up;
mod clocks;
mod coding;
mod compaction;
mod content_addressing;
mod contention;
mod copies;
mod corrupt_kinds;
mod corrupt_versions;
mod corruption;
mod dead_rows;
mod disk_share;
mod events;
mod formats;
mod idle;
mod items;
mod labels;
mod large;
mod lasting_faults;
mod lost;
mod lost_reports;
mod marked_blocks;
mod misses;
mod object_counts;
mod on_disk;
mod once;
mod policies;
mod presence;
mod read_only;
mod redundancy;
mod repair_queue;
mod repairs;
mod secret_rotation;
mod sessions;
mod shards;
mod slow_disks;
mod slow_fetches;
mod slow_uploads;
mod spin_down;
mod stale_copies;
mod tombstones;
mod transitions;
mod usage;
mod web_identity;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use trellis_cluster::peers::logs::PeerLogs;
use trellis_cluster::{Collector, Coordinator, Limits, PeerTrust, ReplicaService, decode};
use trellis_env::Boxed;
use trellis_env::simulation::{SimulatedNode, Simulation};
use trellis_link::simulated::{Faults, SimulatedNetwork};
use trellis_link::{Message, Network, PeerId, Service};
use trellis_locks::Mutex;
use trellis_s3api::body::Body;
use trellis_s3api::bucket::{BucketInfo, BucketName};
use trellis_s3api::error::StoreError;
use trellis_s3api::object::condition::{EtagSet, WriteCondition};
use trellis_s3api::store::versions::DeleteObject;
use trellis_s3api::store::{ObjectStore, PutObject};
use trellis_spec::layout::{Layout, Member, initial};
use trellis_spec::peer::{Call, CallReply, Envelope};
use trellis_storage::{BlockName, Blocks, Flush, MemoryBlockDisk, MemoryBlocks, MemoryDisk, MemoryRows};
use trellis_store::assembly::{NodeBuilder, NodeParts};
use trellis_store::{ClusterStore, SecretWrapping};

use crate::fixtures::{disk_without_shares, get, key, member, origin};

/// Objects above this size are one block each.
const INLINE_MAX_BYTES: usize = 64 << 10;
/// The repair interval of tests that run without routine repairs. All other tests get one minute.
const RARE_REPAIRS_MS: u64 = 86_400_000;

/// The workers that remove or move objects, uploads, blocks, events and replicas. A test that needs one starts it.
const STARTED_BY_TESTS: [&str; 6] = ["collector", "events", "upload-expiry", "lifecycle", "sharding", "healing"];

/// The network and configuration that all nodes share.
struct World {
    network: SimulatedNetwork,
    layout: Layout,
    members: Vec<Member>,
    limits: Limits,
    /// Whether nodes also start the workers in [`STARTED_BY_TESTS`].
    starts_all_workers: bool,
}

/// The state that survives a node's restart.
#[derive(Clone, Default)]
struct DurableState {
    /// How far each peer's commit log was last seen to extend, which reveals a peer that was restored from a copy.
    peer_logs: Arc<Mutex<PeerLogs>>,
    rows: MemoryDisk,
    blocks: MemoryBlockDisk,
    /// The time that each flush of the rows takes in addition to the usual.
    flush_delay: Duration,
}

/// One incarnation of a node, with handles for inspecting it and injecting faults.
struct Node {
    process: SimulatedNode,
    member: Member,
    durable: DurableState,
    store: ClusterStore,
    coordinator: Arc<Coordinator>,
    trust: Arc<PeerTrust>,
    pulled: Arc<PullCounts>,
    _network: Arc<dyn Network>,
}

impl Node {
    fn start_collector(&self) {
        let rounds = Collector::new(self.coordinator.clone()).run(drop);
        self.process.env().spawner.spawn("collector", Box::pin(rounds));
    }
}

/// Counts the rows and references that other nodes have pulled from a node.
#[derive(Default)]
struct PullCounts {
    rows: AtomicU64,
    references: AtomicU64,
    /// The replies to requests of any kind.
    replies: AtomicU64,
}

/// Wraps a node's service to count its replies.
struct CountingService {
    service: ReplicaService,
    pulled: Arc<PullCounts>,
}

impl Service for CountingService {
    fn serve(&self, from: PeerId, message: Message) -> Boxed<'static, Message> {
        let call = decode::<Envelope>(&message.head).map(|envelope| envelope.call);
        let is_pull = matches!(call, Ok(Call::Pull { .. } | Call::PullReferences { .. }));
        let pending = self.service.serve(from, message);
        let pulled = self.pulled.clone();
        Box::pin(async move {
            let response = pending.await;
            pulled.replies.fetch_add(1, Ordering::Relaxed);
            match decode::<CallReply>(&response.head) {
                Ok(CallReply::Pulled(page)) if is_pull => {
                    pulled.rows.fetch_add(page.rows.len() as u64, Ordering::Relaxed);
                }
                Ok(CallReply::References { found, .. }) if is_pull => {
                    pulled.references.fetch_add(found.len() as u64, Ordering::Relaxed);
                }
                Ok(_) | Err(_) => {}
            }
            response
        })
    }
}

/// A cluster with one bucket.
struct Cluster {
    world: World,
    nodes: Vec<Node>,
    bucket: BucketInfo,
}

/// Starts a node from its durable state, with all workers except [`STARTED_BY_TESTS`].
fn start_node(world: &World, node: SimulatedNode, member: &Member, durable: DurableState) -> Node {
    start_node_with_blocks(world, node, member, durable, |blocks| Arc::new(blocks))
}

/// Like [`start_node`], with the block store that `wrap` returns.
fn start_node_with_blocks(
    world: &World,
    node: SimulatedNode,
    member: &Member,
    durable: DurableState,
    wrap: impl FnOnce(MemoryBlocks) -> Arc<dyn Blocks>,
) -> Node {
    let World { network, layout, members, limits, starts_all_workers } = world;
    let env = node.env();
    let flush = Flush::After {
        least: durable.flush_delay + Duration::from_micros(100),
        most: durable.flush_delay + Duration::from_millis(3),
    };
    let (rows, opened) = MemoryRows::open(&durable.rows, env.clone(), flush).unwrap();
    let blocks = MemoryBlocks::open(&durable.blocks, env.clone(), Duration::from_millis(2));
    let parts = NodeParts {
        id: member.id,
        key: PeerId(member.key),
        layout: layout.clone(),
        rows: Arc::new(rows),
        opened,
        blocks: wrap(blocks),
        peer_logs: durable.peer_logs.clone(),
        limits: limits.clone(),
    };
    let pulled = Arc::new(PullCounts::default());
    let attach = |service| {
        let pulled = pulled.clone();
        let network = network.attach(&node, PeerId(member.key), Arc::new(CountingService { service, pulled }));
        (network.clone(), network)
    };
    let builder = NodeBuilder::open(&env, parts).unwrap();
    let (assembled, network) = builder.connect(SecretWrapping::new(&[7; 32]), attach).unwrap();
    let others = members.iter().filter(|other| other.key != member.key);
    assembled.trust.add_peers(others.map(|other| PeerId(other.key)));
    for (name, worker) in assembled.workers(Arc::new(|_| {})) {
        if *starts_all_workers || !STARTED_BY_TESTS.contains(&name) {
            env.spawner.spawn(name, worker);
        }
    }
    Node {
        process: node,
        member: member.clone(),
        durable,
        store: assembled.store,
        coordinator: assembled.coordinator,
        trust: assembled.trust,
        pulled,
        _network: network,
    }
}

impl Cluster {
    /// Three nodes, each of which stores every partition.
    async fn three_nodes(simulation: &Simulation) -> Self {
        Self::start(simulation, 3, 3).await
    }

    /// Starts `nodes` nodes, of which the first `owners` form the initial layout.
    async fn start(simulation: &Simulation, nodes: u8, owners: usize) -> Self {
        Self::start_with_limits(simulation, nodes, owners, Limits::default()).await
    }

    /// Like `start`, with tombstones being purged at this age.
    async fn start_purging(simulation: &Simulation, nodes: u8, owners: usize, age: Duration) -> Self {
        let limits = Limits { tombstone_age_s: age.as_secs(), ..Limits::default() };
        Self::start_with_limits(simulation, nodes, owners, limits).await
    }

    /// Like `start`, with these limits.
    async fn start_with_limits(simulation: &Simulation, nodes: u8, owners: usize, limits: Limits) -> Self {
        Self::start_with_replicas(simulation, nodes, owners, owners as u8, limits).await
    }

    /// Like `start`, with this replication factor and these limits.
    async fn start_with_replicas(
        simulation: &Simulation,
        nodes: u8,
        owners: usize,
        replicas: u8,
        limits: Limits,
    ) -> Self {
        let members: Vec<Member> = (1..=nodes).map(member).collect();
        let world = World {
            network: SimulatedNetwork::new(simulation, Faults::none()),
            layout: initial(members[..owners].to_vec(), replicas, 16).unwrap(),
            members: members.clone(),
            limits: Limits {
                inline_max_bytes: INLINE_MAX_BYTES,
                repair_interval_ms: match limits.repair_interval_ms {
                    RARE_REPAIRS_MS => RARE_REPAIRS_MS,
                    _ => 60_000,
                },
                ..limits
            },
            starts_all_workers: false,
        };
        let start_empty = |member: &Member| {
            start_node(
                &world,
                simulation.node("site"),
                member,
                DurableState { rows: disk_without_shares(), ..DurableState::default() },
            )
        };
        let nodes_started: Vec<Node> = members.iter().map(start_empty).collect();
        let name = BucketName::parse("bucket").unwrap();
        let bucket = nodes_started[0].store.create_bucket(&origin(), &name, None).await.unwrap();
        Cluster { world, nodes: nodes_started, bucket }
    }

    /// Crashes a node and starts it on these rows.
    fn restart(&mut self, node: usize, rows: MemoryDisk) {
        let old = &self.nodes[node];
        let durable = DurableState { rows, ..old.durable.clone() };
        self.nodes[node] = start_node(&self.world, old.process.restart(), &old.member, durable);
    }

    async fn put(&self, node: usize, name: &str, body: &Bytes) -> Result<(), StoreError> {
        self.put_if(node, name, body, WriteCondition::none()).await
    }

    async fn put_if(&self, node: usize, name: &str, body: &Bytes, condition: WriteCondition) -> Result<(), StoreError> {
        let put = PutObject { condition, ..PutObject::default() };
        let body = Body::from_bytes(body.clone());
        let store = &self.nodes[node].store;
        let origin = origin();
        let key = key(name);
        let put = store.put_object(&origin, &self.bucket, &key, put, body);
        put.await.map(|_| ())
    }

    async fn get(&self, node: usize, name: &str) -> Result<Bytes, StoreError> {
        Ok(get(&self.nodes[node].store, &self.bucket, name).await?.into())
    }

    async fn delete(&self, node: usize, name: &str) -> Result<(), StoreError> {
        let store = &self.nodes[node].store;
        let origin = origin();
        let key = key(name);
        let request = store.delete_object(&origin, &self.bucket, &key, DeleteObject::default());
        request.await.map(drop)
    }
}

#[test]
fn the_same_seed_gives_the_same_simulation() {
    let run = || {
        Simulation::run(40, |simulation| async move {
            let cluster = Cluster::three_nodes(&simulation).await;
            let body = Bytes::from(vec![7; INLINE_MAX_BYTES + 1]);
            cluster.put(0, "object", &body).await.unwrap();
            cluster.nodes[2].process.crash();
            simulation.sleep(repairs::REPAIR_ROUND).await;
            simulation.digest()
        })
    };
    let first = run();
    assert!((0..5).all(|_| run() == first));
}

#[test]
fn corrupt_block_is_served_by_other_replicas_and_repaired_by_the_next_upload() {
    Simulation::run(1, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        let body = Bytes::from(vec![7; INLINE_MAX_BYTES + 1]);
        let name = BlockName::of(&body);
        cluster.put(0, "object", &body).await.unwrap();
        // Lets the block reach the third replica too.
        simulation.sleep(Duration::from_secs(1)).await;
        for node in &cluster.nodes[..2] {
            assert!(node.durable.blocks.corrupt(name));
        }
        for node_index in 0..3 {
            assert_eq!(cluster.get(node_index, "object").await.unwrap(), body, "read at {node_index}");
        }
        cluster.put(1, "again", &body).await.unwrap();
        simulation.sleep(Duration::from_secs(1)).await;
        assert!(cluster.nodes[2].durable.blocks.lose(name));
        for node_index in 0..3 {
            assert_eq!(cluster.get(node_index, "object").await.unwrap(), body, "healed, read at {node_index}");
        }
    });
}

#[test]
fn full_disks_reject_new_data_but_allow_reads_and_deletes() {
    Simulation::run(2, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        let set_full = |nodes: &[Node], full: bool| {
            for node in nodes {
                node.durable.rows.set_full(full);
                node.durable.blocks.set_full(full);
            }
        };
        let small = Bytes::from_static(b"small");
        let large = Bytes::from(vec![7; INLINE_MAX_BYTES + 1]);
        cluster.put(0, "small", &small).await.unwrap();
        cluster.put(0, "large", &large).await.unwrap();
        set_full(&cluster.nodes[..1], true);
        // The row store checks its free space after each commit.
        cluster.put(0, "seen", &small).await.unwrap();
        cluster.put(0, "one of three is full", &small).await.unwrap();
        cluster.put(0, "one of three is full, large", &large).await.unwrap();

        set_full(&cluster.nodes, true);
        cluster.delete(0, "seen").await.unwrap();
        for body in [&small, &large] {
            assert_eq!(cluster.put(1, "new", body).await, Err(StoreError::StorageFull));
            assert_eq!(cluster.put(1, "small", body).await, Err(StoreError::StorageFull));
        }
        let create = WriteCondition { if_none_match: Some(EtagSet::Any), ..WriteCondition::none() };
        let created = cluster.put_if(1, "new", &small, create).await;
        assert_eq!(created, Err(StoreError::StorageFull));
        for node_index in 0..3 {
            assert_eq!(cluster.get(node_index, "small").await.unwrap(), small);
            assert_eq!(cluster.get(node_index, "large").await.unwrap(), large);
            // One replica is missing the row, so the read writes it back, using the reserved space.
            assert_eq!(cluster.get(node_index, "one of three is full").await.unwrap(), small);
            assert_eq!(cluster.get(node_index, "new").await, Err(StoreError::NoSuchKey));
        }
        cluster.delete(2, "small").await.unwrap();
        assert_eq!(cluster.get(0, "small").await, Err(StoreError::NoSuchKey));
        for name in ["large", "seen", "one of three is full", "one of three is full, large"] {
            cluster.delete(1, name).await.unwrap();
        }
        cluster.nodes[0].store.delete_bucket(&origin(), &cluster.bucket).await.unwrap();

        set_full(&cluster.nodes, false);
        cluster.nodes[0].store.create_bucket(&origin(), &cluster.bucket.name, None).await.unwrap();
    });
}

/// Long enough for all nodes to exchange status messages.
const SETTLE_TIME: Duration = Duration::from_secs(5);

#[test]
fn node_on_an_older_copy_of_its_disk_serves_no_requests() {
    Simulation::run(3, |simulation| async move {
        let mut cluster = Cluster::three_nodes(&simulation).await;
        let old = Bytes::from_static(b"old");
        let new = Bytes::from_static(b"new");
        cluster.put(0, "object", &old).await.unwrap();
        simulation.sleep(SETTLE_TIME).await;
        let copy = cluster.nodes[0].durable.rows.copy();
        cluster.put(0, "object", &new).await.unwrap();
        simulation.sleep(SETTLE_TIME).await;

        // A restart with the current disk is accepted immediately.
        let current_disk = cluster.nodes[0].durable.rows.clone();
        cluster.restart(0, current_disk);
        assert_eq!(cluster.get(0, "object").await.unwrap(), new);

        // A restart with the copy is rejected, and serves nothing while its peers are being queried.
        cluster.restart(0, copy);
        assert_ne!(cluster.get(0, "object").await, Ok(old.clone()));
        simulation.sleep(SETTLE_TIME).await;
        let reason = cluster.nodes[0].trust.refusal_message().unwrap();
        assert!(reason.contains("older copy") && reason.contains("new node with an empty data directory"), "{reason}");
        assert!(cluster.put(0, "other", &old).await.is_err());
        assert!(cluster.get(0, "object").await.is_err());
        for node in [1, 2] {
            assert_eq!(cluster.get(node, "object").await.unwrap(), new, "the others serve");
        }
        cluster.put(1, "other", &new).await.unwrap();
        // The rejected node does not count towards a quorum.
        cluster.nodes[2].process.crash();
        assert!(cluster.put(1, "other", &new).await.is_err());
    });
}
