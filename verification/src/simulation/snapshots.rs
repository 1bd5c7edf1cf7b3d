//! A node that is restored from an old snapshot must be rejected, and stay rejected.
//!
//! Some peers are *unaware*: they are down from before the snapshot until after the restore. The others are
//! *witnesses*, which have seen the node's newer state. The node restarts many times, while any of its peers are down.
//!
//! While no witness is reachable, the node and the unaware peers may form a majority with stale data. A run that
//! includes this case checks only that the node is rejected once a witness returns. In all other runs, no client may
//! notice anything.

use std::time::Duration;

use trellis_node::testing::simulation::Simulation;

use super::checks::recovery;
use super::clients::session::{ObjectPath, Session, Size, WaitMode};
use super::config::setup::FaultClass;
use super::faults::decay::{self, VICTIM};
use super::faults::{inject, relayout};
use super::{World, run_clients};
use crate::history::Condition;

/// The number of the additional client.
const OPERATOR: u32 = 100;
/// The number of the first ordinary client in each later phase.
const CLIENTS_AFTER_SNAPSHOT: u32 = 200;
const CLIENTS_AFTER_REJECTION: u32 = 300;
/// The minimum size of the cluster. Fewer nodes cannot replace one.
const NODES_MIN: usize = 3;
/// The number of keys that have one value in the snapshot, and another one later.
const KEYS: usize = 3;
/// The minimum number of commits that are missing from the snapshot.
const LOST_COMMITS_MIN: u64 = 3;
/// The most writes that are sent to cause those commits.
const WRITES_MAX: usize = 100;
/// The time in which connected nodes learn each other's state. It covers several rounds of their periodic status
/// messages.
const STATUS_EXCHANGE_TIME: Duration = Duration::from_secs(4);
/// The maximum number of restarts. Each start adds to the commit log, and these are often enough to make up for the
/// lost commits.
const RESTARTS_MAX: usize = 40;
const RESTART_PAUSE_MAX: Duration = Duration::from_millis(200);

struct Restore<'a> {
    world: &'a World,
    simulation: &'a Simulation,
    session: Session,
    witnesses: Vec<usize>,
    unaware: Vec<usize>,
}

pub(super) async fn run_workload(world: &World, simulation: &Simulation) {
    let sim = &world.sim;
    recovery::set_up(world).await;
    run_clients(world, simulation, 1, sim.now() + sim.up_to(world.params.fault_time / 4)).await;
    if world.cluster.len() >= NODES_MIN && !world.params.disabled_faults.contains(&FaultClass::Disks) {
        let restore = Restore::new(world, simulation);
        Box::pin(restore.restore_snapshot()).await;
        let is_unnoticed = !restore.unaware.is_empty() && sim.percent(30);
        if is_unnoticed || restore.has_crashes() && sim.percent(60) {
            Box::pin(restore.run_without_witnesses(is_unnoticed)).await;
        }
        if !restore.connect_to_witness().await || is_unnoticed {
            return;
        }
        Box::pin(restore.restart_after_rejection()).await;
        world.journal.log_fault(format!("node {VICTIM} gets a new machine"));
        world.cluster.replace_machine(VICTIM);
    }
    inject::end(world).await;
    decay::finish(world).await;
    relayout::await_transitions(world).await;
    Box::pin(recovery::verify(world)).await;
}

impl<'a> Restore<'a> {
    fn new(world: &'a World, simulation: &'a Simulation) -> Self {
        let nodes = world.cluster.len();
        let mut restore = Restore {
            world,
            simulation,
            session: Session::new(OPERATOR, world, WaitMode::Forever),
            witnesses: (0..nodes).filter(|node| *node != VICTIM).collect(),
            unaware: Vec::new(),
        };
        if restore.has_crashes() && world.sim.percent(70) {
            for _ in 0..=world.sim.below((nodes - 1) / 2) {
                let index = world.sim.below(restore.witnesses.len());
                restore.unaware.push(restore.witnesses.remove(index));
            }
        }
        restore
    }

    fn has_crashes(&self) -> bool {
        !self.world.params.disabled_faults.contains(&FaultClass::Processes)
    }

    fn path(&self, prefix: &str, number: usize) -> ObjectPath {
        ObjectPath {
            bucket: self.world.journal.main_bucket().expect("the run starts by creating it"),
            key: format!("{prefix}/{}", number % KEYS),
        }
    }

    async fn put(&self, prefix: &str, number: usize, size: Size) {
        let path = self.path(prefix, number);
        self.session.put(VICTIM, &path, size, Condition::Always).await;
    }

    fn stop(&self, nodes: &[usize]) {
        for &node in nodes.iter().filter(|node| self.world.cluster.is_up(**node)) {
            self.world.journal.log_fault(format!("crash of {node}"));
            self.world.cluster.node(node).crash();
        }
    }

    fn start(&self, nodes: &[usize]) {
        for &node in nodes.iter().filter(|node| !self.world.cluster.is_up(**node)) {
            self.world.journal.log_fault(format!("node {node} starts again"));
            self.world.cluster.start(node);
        }
    }

    fn commits(&self) -> u64 {
        let rows = self.world.cluster.row_store(VICTIM);
        rows.map_or(0, |rows| rows.durable_so_far().0)
    }

    /// Takes a snapshot, lets the node move on until its witnesses know that, and restores the snapshot.
    async fn restore_snapshot(&self) {
        let (world, sim) = (self.world, &self.world.sim);
        for number in 0..KEYS {
            self.put("restored", number, Size::Small).await;
        }
        self.stop(&self.unaware);
        sim.sleep_up_to(STATUS_EXCHANGE_TIME).await;
        let (snapshot, commits) = (world.cluster.snapshot(VICTIM), self.commits());
        world.journal.log_fault(format!("snapshot of node {VICTIM}"));
        if self.has_crashes() && sim.percent(30) {
            world.counters.count("snapshots: the node restarted after the snapshot");
            world.cluster.start(VICTIM);
        }
        if sim.percent(30) {
            let until = sim.now() + sim.up_to(world.params.fault_time / 4);
            run_clients(world, self.simulation, CLIENTS_AFTER_SNAPSHOT, until).await;
        }
        for number in (0..WRITES_MAX).take_while(|number| *number == 0 || self.commits() < commits + LOST_COMMITS_MIN) {
            // Blocks reach the node even if it does not store the bucket.
            let size = if number < KEYS { Size::Small } else { Size::Large };
            self.put("restored", number, size).await;
        }
        sim.sleep(STATUS_EXCHANGE_TIME).await;
        world.counters.count("snapshots: a node was restored");
        world
            .journal
            .log_fault(format!("node {VICTIM} is restored from the snapshot"));
        world.cluster.restore(VICTIM, snapshot);
    }

    /// Lets the restored node's log grow before any witness sees it: by restarts, and by writes if it has a majority.
    async fn run_without_witnesses(&self, with_unaware_peers: bool) {
        let (world, sim) = (self.world, &self.world.sim);
        self.stop(&self.witnesses);
        self.start(&[VICTIM]);
        if with_unaware_peers {
            world.counters.count("snapshots: only unaware peers were up");
            self.start(&self.unaware);
            for number in 0..2 * KEYS {
                self.put("unnoticed", number, Size::Large).await;
            }
        }
        let restarts = sim.below(RESTARTS_MAX + 1);
        world
            .journal
            .log_fault(format!("node {VICTIM} restarts {restarts} times"));
        world
            .counters
            .add("snapshots: the node restarted without a witness", restarts);
        for _ in 0..restarts {
            sim.sleep_up_to(RESTART_PAUSE_MAX).await;
            world.cluster.start(VICTIM);
        }
    }

    /// Connects the node to at least one witness, and returns whether it is then rejected.
    async fn connect_to_witness(&self) -> bool {
        let world = self.world;
        self.start(&[VICTIM, *world.sim.pick(&self.witnesses)]);
        world.sim.sleep(STATUS_EXCHANGE_TIME).await;
        let is_rejected = world.cluster.is_rejected(VICTIM);
        if is_rejected {
            world.counters.count("snapshots: the node was rejected");
        } else {
            let problem = "a restored node serves, although a peer has seen its newer state";
            world.journal.fail(problem.to_owned());
        }
        is_rejected
    }

    /// Restarts the rejected node while clients run and any of its peers are down.
    async fn restart_after_rejection(&self) {
        let (world, sim) = (self.world, &self.world.sim);
        let until = sim.now() + world.params.fault_time / 2;
        let restarts = async {
            while sim.now() < until {
                let peers = self.witnesses.iter().chain(&self.unaware).copied();
                let (mut down, mut up): (Vec<usize>, Vec<usize>) =
                    peers.partition(|_| self.has_crashes() && sim.percent(30));
                if self.has_crashes() && sim.percent(40) {
                    world
                        .counters
                        .count("snapshots: a rejected node restarted without a witness");
                    (down, up) = (self.witnesses.clone(), self.unaware.clone());
                }
                self.stop(&down);
                self.start(&up);
                world.journal.log_fault(format!("node {VICTIM} restarts"));
                world.cluster.start(VICTIM);
                sim.sleep_up_to(STATUS_EXCHANGE_TIME / 4).await;
                if !world.cluster.is_rejected(VICTIM) {
                    let problem = "a restored node serves again after it was rejected";
                    return world.journal.fail(problem.to_owned());
                }
                let path = self.path("restored", sim.below(KEYS));
                self.session.get(sim.below(world.cluster.len()), &path).await;
            }
        };
        tokio::join!(
            restarts,
            run_clients(world, self.simulation, CLIENTS_AFTER_REJECTION, until)
        );
    }
}
