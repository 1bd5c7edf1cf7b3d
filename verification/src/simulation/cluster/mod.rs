//! A cluster of simulated nodes, which crash and restart on disks that outlive them.
//!
//! Methods identify a node by its index. Each node has one disk for rows and one for blocks.

mod clocks;
mod cold_disks;
mod connections;
mod disks;
mod impairments;
mod machines;
mod response;
mod secrets;
mod stores;

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use trellis_admin::{SimulatedStatus, simulated_status};
use trellis_cluster::{
    Coordinator, ElectError, ElectionResult, Layouts, Limits, Migration, Redundancy, assess_redundancy, compare_now,
    decode, encode, force,
};
use trellis_env::Env;
use trellis_env::simulation::{SimulatedNode, Simulation};
use trellis_link::simulated::{Faults, SimulatedNetwork};
use trellis_link::{Message, PeerId, Service};
use trellis_s3api::error::StoreError;
use trellis_spec::layout::{Layout, Member, initial};
use trellis_spec::peer::{CallReply, Envelope};
use trellis_spec::quorum::NodeId;
use trellis_storage::{Blocks, FIRST_FORMAT, MemoryBlockDisk, MemoryDisk, Rows};
use trellis_store::ClusterStore;
use trellis_store::assembly::{AssembledNode, NodeBuilder, NodeParts};

use super::Feature;
use super::config::params::Params;
use super::config::profile::Damage;
use super::faults::cuts::Cuts;
use super::interceptor::Interceptor;
use super::records::counters::Counters;
use super::records::journal::Journal;
use super::records::outages::{Impairment, Outages};
use super::records::recording::Recording;
use super::records::traffic::CountingService;
use super::removals::Removals;
use super::sabotage::{MessageSabotage, Sabotage};
use super::shards::Balancers;
use super::slot::{Process, Slot};
pub(super) use connections::Connections;
pub(crate) use response::Response;
pub(super) use secrets::SecretFiles;

/// The names under which the simulation records the events of the nodes.
const NAMES: [&str; 10] = ["one", "two", "three", "four", "five", "six", "seven", "eight", "nine", "ten"];

/// The nodes of a run.
pub(crate) struct SimulatedCluster {
    simulation: Simulation,
    network: SimulatedNetwork,
    /// Whether calls pass through `connections`.
    has_cuts: bool,
    connections: Connections,
    cuts: Cuts,
    layout: Layout,
    flush_max: Duration,
    lifecycle_day_ms: u64,
    damage: Option<Damage>,
    has_cold_disks: bool,
    /// Whether the nodes run the worker for automatic re-replication.
    heals: bool,
    rotates_secret: bool,
    outages: Outages,
    sabotage: Sabotage,
    sabotage_one_in: Option<u64>,
    message_sabotage: MessageSabotage,
    recording: Recording,
    counters: Counters,
    removals: Removals,
    slots: Vec<Slot>,
    balancers: Balancers,
    /// A node whose clock is always correct.
    reference_clock: SimulatedNode,
    /// Holds messages back in a scenario replay. If it is set, most background workers do not run.
    interceptor: Option<Interceptor>,
}

impl SimulatedCluster {
    /// Creates a cluster and starts its nodes.
    pub(crate) fn new(
        simulation: &Simulation,
        params: &Params,
        sabotage: Sabotage,
        recording: &Recording,
        journal: &Journal,
        counters: &Counters,
    ) -> Self {
        let first_layout = |members: &[Member]| {
            initial(members.to_vec(), params.replicas, params.partitions).expect("each node has its own zone")
        };
        let mut cluster = Self::stopped(simulation, params, journal, counters, first_layout);
        (cluster.sabotage, cluster.recording) = (sabotage, recording.clone());
        cluster.message_sabotage = MessageSabotage::new(sabotage);
        // Like a new data directory, a disk raises its format when it first stores a row that needs a newer one.
        (0..params.nodes).for_each(|index| cluster.row_disk(index).set_format(FIRST_FORMAT));
        if params.heals {
            (0..params.nodes).for_each(|index| cluster.report_empty_disk(index));
        }
        (0..params.nodes).for_each(|index| cluster.start(index));
        cluster
    }

    /// Creates and starts a cluster for a scenario replay. `first_layout` builds the initial layout, and `limits` has
    /// one entry per node.
    pub(crate) fn for_scenario(
        simulation: &Simulation,
        params: &Params,
        first_layout: impl FnOnce(&[Member]) -> Layout,
        limits: Vec<Limits>,
        interceptor: &Interceptor,
        journal: &Journal,
    ) -> Self {
        let mut cluster = Self::stopped(simulation, params, journal, &Counters::default(), first_layout);
        cluster.interceptor = Some(interceptor.clone());
        for (slot, limits) in cluster.slots.iter().zip(limits) {
            *slot.limits.lock() = limits;
        }
        (0..params.nodes).for_each(|index| cluster.start(index));
        cluster
    }

    /// Creates a cluster without starting its nodes.
    fn stopped(
        simulation: &Simulation,
        params: &Params,
        journal: &Journal,
        counters: &Counters,
        first_layout: impl FnOnce(&[Member]) -> Layout,
    ) -> Self {
        let members: Vec<Member> = (1..=params.nodes).map(member).collect();
        let layout = first_layout(&members[..params.first_members()]);
        let slot = |(member, name)| Slot::new(member, simulation.node(name), params.limits.clone());
        SimulatedCluster {
            simulation: simulation.clone(),
            network: SimulatedNetwork::new(simulation, Faults::none()),
            has_cuts: params.has_cuts,
            connections: Connections::default(),
            cuts: Cuts::default(),
            layout,
            flush_max: params.flush,
            lifecycle_day_ms: params.lifecycle_day_ms,
            damage: params.damage,
            has_cold_disks: cold_disks::is_enabled(params),
            heals: params.heals,
            rotates_secret: params.rotates_secret,
            outages: Outages::default(),
            sabotage: Sabotage::None,
            sabotage_one_in: params.sabotage_one_in,
            message_sabotage: MessageSabotage::default(),
            recording: Recording::off(),
            counters: counters.clone(),
            removals: Removals::new(simulation, journal, counters),
            slots: members.into_iter().zip(NAMES).map(slot).collect(),
            balancers: Balancers::new(params.has(Feature::Shards)),
            reference_clock: simulation.node("reference"),
            interceptor: None,
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.slots.len()
    }

    pub(crate) fn network(&self) -> &SimulatedNetwork {
        &self.network
    }

    pub(crate) fn balancers(&self) -> &Balancers {
        &self.balancers
    }

    pub(crate) fn peer(&self, index: usize) -> PeerId {
        PeerId(self.slots[index].machine().member.key)
    }

    pub(crate) fn id(&self, index: usize) -> NodeId {
        self.slots[index].machine().member.id
    }

    pub(crate) fn is_up(&self, index: usize) -> bool {
        self.slots[index].process().node.is_up()
    }

    pub(crate) fn node(&self, index: usize) -> SimulatedNode {
        self.slots[index].process().node.clone()
    }

    pub(crate) fn row_disk(&self, index: usize) -> MemoryDisk {
        self.slots[index].machine().rows
    }

    pub(crate) fn block_disk(&self, index: usize) -> MemoryBlockDisk {
        self.slots[index].machine().blocks
    }

    pub(crate) fn blocks(&self, index: usize) -> Option<Arc<dyn Blocks>> {
        self.slots[index].process().blocks.clone()
    }

    /// All nodes that can become members of a layout, sorted by ID.
    pub(crate) fn members(&self) -> Vec<Member> {
        let mut members: Vec<Member> = self.slots.iter().map(|slot| slot.machine().member).collect();
        members.sort_by_key(|member| member.id);
        members
    }

    /// A node and its coordinator, unless it is down.
    pub(crate) fn coordinator(&self, index: usize) -> Option<(SimulatedNode, Arc<Coordinator>)> {
        let process = self.slots[index].process();
        Some((process.node.clone(), process.running()?.coordinator.clone()))
    }

    /// A node's knowledge of layouts, unless it is down.
    pub(crate) fn layouts(&self, index: usize) -> Option<Arc<Layouts>> {
        let (_, coordinator) = self.coordinator(index)?;
        Some(coordinator.layouts().clone())
    }

    /// The layout with which all nodes started.
    pub(crate) fn first_layout(&self) -> &Layout {
        &self.layout
    }

    /// The workers that sync a node's partitions, unless it is down.
    pub(crate) fn migration(&self, index: usize) -> Option<Migration> {
        let process = self.slots[index].process();
        let node = process.running()?;
        Some(Migration::new(node.coordinator.clone(), Arc::new(node.store.clone())))
    }

    /// A node's row store, unless it is down.
    pub(crate) fn row_store(&self, index: usize) -> Option<Arc<dyn Rows>> {
        let process = self.slots[index].process();
        process.row_store.clone().filter(|_| process.node.is_up())
    }

    /// Whether the row store of a node that is up lists corrupt rows.
    pub(crate) fn lists_corrupt_rows(&self, index: usize) -> bool {
        let corrupt_rows = self.row_store(index).and_then(|rows| rows.scan(b"!", b"\"", 1).ok());
        corrupt_rows.is_some_and(|corrupt_rows| !corrupt_rows.value.is_empty())
    }

    /// Sends a request to a node as if it came from the node with the next index. Returns the reply, or `None` if the
    /// node is down or crashes.
    pub(crate) async fn call_replica(&self, index: usize, envelope: &Envelope) -> Option<CallReply> {
        let process = self.slots[index].process().clone();
        let message = Message { head: encode(envelope), body: Bytes::new() };
        let serving = process.service?.serve(self.peer((index + 1) % self.len()), message);
        let reply = process.node.run(serving).await.ok()?;
        decode(&reply.head).ok()
    }

    /// Starts the sync and gossip workers of a running node, which a scenario replay initially omits.
    pub(crate) fn start_layout_workers(&self, index: usize) {
        let process = self.slots[index].process().clone();
        if let Some(node) = process.running() {
            self.start_workers(node, &process.node.env(), |name| matches!(name, "migration" | "gossip"));
        }
    }

    /// Proposes or forces a layout through a node. Returns `None` if the node is down or crashes.
    pub(crate) async fn elect(&self, index: usize, next: Layout) -> Option<Result<ElectionResult, ElectError>> {
        let (node, coordinator) = self.coordinator(index)?;
        let election = node.run(async move {
            match next.forced {
                Some(_) => force(&coordinator, &next).await,
                None => trellis_cluster::elect(&coordinator, next).await,
            }
        });
        election.await.ok()
    }

    /// Triggers anti-entropy repair and a scrub on a node. Returns `None` if it has never started.
    pub(crate) fn request_repairs(&self, index: usize) -> Option<()> {
        let coordinator = self.slots[index].process().assembled.clone()?.coordinator;
        compare_now(&coordinator.replica);
        coordinator.replica.repairs().scrub_now();
        Some(())
    }

    /// A node's assessment of the cluster's redundancy, or `None` if it is down or crashes.
    pub(crate) async fn redundancy(&self, index: usize) -> Option<Redundancy> {
        let (node, coordinator) = self.coordinator(index)?;
        node.run(async move { assess_redundancy(&coordinator).await }).await.ok()
    }

    /// A node's status, or `None` if it is down, crashes, or has never been in a layout.
    pub(crate) async fn status(&self, index: usize) -> Option<SimulatedStatus> {
        let (node, coordinator) = self.coordinator(index)?;
        let links = self.network.relayed_links();
        let status = node.run(async move { simulated_status(&coordinator, &links).await });
        status.await.ok()?
    }

    /// The index of the node with this ID.
    pub(crate) fn index_of(&self, id: NodeId) -> Option<usize> {
        self.slots.iter().position(|slot| slot.machine().member.id == id)
    }

    /// Starts or restarts a node, on the disk state that `kill -9` or a power failure left.
    pub(crate) fn start(&self, index: usize) {
        let slot = &self.slots[index];
        let node = slot.restart_node();
        self.row_disk(index).cut_power_or_kill(self.simulation.draw(u64::MAX));
        let env = node.env();
        let (rows, open_report) = self.open_rows(index, &env);
        let blocks = self.open_blocks(index, &env);
        let limits = slot.limits.lock().clone();
        let parts = NodeParts {
            id: self.id(index),
            key: self.peer(index),
            layout: self.layout.clone(),
            rows: rows.clone(),
            opened: open_report,
            blocks: blocks.clone(),
            peer_logs: slot.machine().peer_logs,
            limits,
        };
        self.outages.begin(Impairment::Start(index));
        self.end_impairment(Impairment::Start(index));
        let attach = |service| {
            let service: Arc<dyn Service> = Arc::new(CountingService {
                service,
                counters: self.counters.clone(),
                sabotage: self.message_sabotage.clone(),
            });
            let network = self.network.attach(&node, self.peer(index), service.clone());
            match &self.interceptor {
                Some(interceptor) => (interceptor.wrap_network(index, network), service),
                None if self.has_cuts => (self.connections.wrap_network(self.peer(index), network), service),
                None => (network, service),
            }
        };
        let builder = match NodeBuilder::open(&env, parts) {
            Ok(builder) => builder,
            Err(error) => return self.replace_after_failed_start(index, &error),
        };
        let (assembled, service) = builder
            .with_recorder(self.recording.begin(self.id(index)))
            .with_unchecked_clock(self.interceptor.is_some())
            .with_lifecycle_day(self.lifecycle_day_ms)
            .with_disks(self.disk_probe(index))
            .connect(self.open_keychain(&slot.machine(), &env), attach)
            .expect("the event queue can be read at a start");
        if self.interceptor.is_some() {
            assembled.coordinator.disable_holds();
        }
        // The worker named "standing" checks whether the peers accept this node's data.
        self.start_workers(&assembled, &env, |name| self.interceptor.is_none() || name == "standing");
        *slot.process() = Process {
            node,
            assembled: Some(assembled),
            service: Some(service),
            row_store: Some(rows),
            blocks: Some(blocks),
        };
        self.introduce_nodes();
    }

    /// Restarts all nodes with another grace period for their garbage collectors.
    pub(crate) fn restart_with_grace(&self, grace_ms: u64) {
        for (index, slot) in self.slots.iter().enumerate() {
            slot.limits.lock().gc_grace_ms = grace_ms;
            slot.limits.lock().gc_grace_full_ms = grace_ms;
            self.start(index);
        }
    }

    /// Stands in for peer discovery: gives every running node the current identity of every other node.
    fn introduce_nodes(&self) {
        for (index, slot) in self.slots.iter().enumerate() {
            let others = (0..self.len()).filter(|other| *other != index);
            let others: Vec<_> = others.map(|other| (self.id(other), self.peer(other))).collect();
            if let Some(node) = slot.process().running() {
                node.meet(&others);
            }
        }
    }

    /// Whether a node is up, and has learned that its peers reject its data as outdated, so that it must not serve.
    pub(super) fn is_rejected(&self, index: usize) -> bool {
        let process = self.slots[index].process();
        process.running().is_some_and(|node| node.trust.refusal_message().is_some())
    }

    /// Backs up the rows of a node for its later starts.
    pub(crate) fn back_up(&self, index: usize) {
        self.slots[index].backup().get_or_insert_default().add(&self.row_disk(index));
    }

    fn start_workers(&self, node: &AssembledNode, env: &Env, is_selected: impl Fn(&str) -> bool) {
        let counters = self.counters.clone();
        let workers = node.workers(Arc::new(move |round| counters.count_gc_round(round)));
        for (name, worker) in workers.into_iter().filter(|(name, _)| is_selected(name)) {
            match name {
                "healing" if !self.heals => {}
                "sharding" => self.balancers.start(worker, env),
                _ => env.spawner.spawn(name, worker),
            }
        }
    }

    /// Runs a client's request on a node. The client abandons it after `timeout`, if one is given.
    pub(crate) async fn send<T, F>(
        &self,
        index: usize,
        timeout: Option<Duration>,
        work: impl FnOnce(ClusterStore) -> F,
    ) -> Response<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, StoreError>> + Send + 'static,
    {
        let (node, store) = {
            let process = self.slots[index].process();
            (process.node.clone(), process.running().map(|node| node.store.clone()))
        };
        let Some(store) = store else {
            return Response::NotSent;
        };
        let env = node.env();
        let work = work(store);
        let completed = node.run(async move {
            match timeout {
                Some(timeout) => env.timeout(timeout, work).await.ok(),
                None => Some(work.await),
            }
        });
        match completed.await {
            Ok(Some(reply)) => Response::Received(reply),
            Ok(None) => {
                self.counters.count("a client abandoned a request");
                Response::Abandoned
            }
            Err(_) => {
                self.counters.count("a node crashed during a client's request");
                Response::Crashed
            }
        }
    }
}

fn member(number: usize) -> Member {
    let byte = u8::try_from(number).expect("the node number fits in a byte");
    Member::storage([byte; 32], [byte; 16], format!("zone-{number}"), 1 << 40)
}
