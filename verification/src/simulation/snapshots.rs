//! A node that is restored from an old snapshot must be rejected, and stay rejected.
//!
//! Some peers are *unaware*: they are down from before the snapshot until after the restore. The others are
//! *witnesses*, which have seen the node's newer state. The node restarts many times, while any of its peers are down.
//!
//! While no witness is reachable, the node and the unaware peers may form a majority with stale data. A run that
//! includes this case has no clients at that time, and checks only that the node is rejected once a witness returns. In
//! all other runs, no client may notice anything.
//!
//! If the snapshot includes memory, the node continues as the incarnation that its peers have already accepted.

use std::cell::Cell;
use std::time::Duration;

use trellis_cluster::peers::trust::TrustSnapshot;
use trellis_spec::quorum::NodeId;

use super::clients::session::{ObjectPath, Session, Size, WaitMode};
use super::config::forced::Choice;
use super::faults::inject;
use super::faults::replacement::VICTIM;
use super::records::outages::Impairment;
use super::{FaultClass, Feature, World};
use crate::allowances::Allowance;
use crate::history::Condition;

/// The approximate duration of [`run`].
pub(super) const DURATION: Duration = Duration::from_secs(14);
/// The number of the additional client.
const OPERATOR: u32 = 120;
/// The number of keys that have one value in the snapshot, and another one later.
const KEYS: usize = 3;
/// The minimum number of commits that are missing from the snapshot.
const LOST_COMMITS_MIN: u64 = 3;
/// The most writes that are sent to cause those commits.
const WRITES_MAX: usize = 100;
/// The time in which connected nodes learn each other's state. It covers several rounds of their periodic status
/// messages.
const STATUS_EXCHANGE_TIME: Duration = Duration::from_secs(4);
/// The maximum number of restarts. Each start appends to the commit log, so this many often make the restored log as
/// long as it was before the restore.
const RESTARTS_MAX: usize = 40;
const RESTART_PAUSE_MAX: Duration = Duration::from_millis(200);

struct Restore<'a> {
    world: &'a World,
    session: Session,
    witnesses: Vec<usize>,
    unaware: Vec<usize>,
    /// The machine that has been restored.
    restored: Cell<Option<NodeId>>,
    /// The memory in the snapshot, until the node has resumed with it.
    memory: Cell<Option<TrustSnapshot>>,
    /// The node's last commit before it was restored.
    last_commit: Cell<u64>,
}

/// Restores one node, the victim, from a snapshot, and replaces it once it has been rejected. Returns whether the data
/// of the cluster can still be checked. If no clients run meanwhile, the snapshot misses so few commits that restarts
/// can bring the log back to its earlier length.
pub(super) async fn run(world: &World, has_clients: bool) -> bool {
    let sim = &world.sim;
    let params = &world.params;
    inject::heal(world);
    if !has_clients {
        // The nodes repair what they have missed.
        sim.sleep(STATUS_EXCHANGE_TIME).await;
    }
    let restore = Restore::new(world);
    if !Box::pin(restore.restore_snapshot()).await {
        return true;
    }
    let has_only_objects = params.features.iter().all(|feature| *feature > Feature::WrongClocks);
    let is_unnoticed =
        !has_clients && has_only_objects && !restore.unaware.is_empty() && sim.decide(Choice::UnawareWrites, 50);
    if is_unnoticed || restore.has_crashes() && sim.decide(Choice::WitnessesDown, 60) {
        Box::pin(restore.run_without_witnesses(is_unnoticed)).await;
    }
    if restore.connect_to_witness().await && !is_unnoticed {
        Box::pin(restore.restart_after_rejection()).await;
    }
    world.journal.log_fault(format!("node {VICTIM} gets a new machine"));
    world.cluster.replace_machine(VICTIM);
    !world.counters.allow_if(is_unnoticed, Allowance::UnnoticedRestore)
}

impl<'a> Restore<'a> {
    fn new(world: &'a World) -> Self {
        let nodes = world.cluster.len();
        let mut restore = Restore {
            world,
            session: Session::new(OPERATOR, world, WaitMode::Forever),
            witnesses: (0..nodes).filter(|node| *node != VICTIM).collect(),
            unaware: Vec::new(),
            restored: Cell::default(),
            memory: Cell::default(),
            last_commit: Cell::default(),
        };
        if restore.has_crashes() && world.sim.decide(Choice::UnawarePeers, 70) {
            for _ in 0..=world.sim.below((nodes - 1) / 2) {
                let index = world.sim.below(restore.witnesses.len());
                restore.unaware.push(restore.witnesses.remove(index));
            }
        }
        restore
    }

    fn has_crashes(&self) -> bool {
        self.world.params.injects(FaultClass::Processes)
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
            let world = self.world;
            if node == VICTIM
                && let Some(memory) = self.memory.take()
            {
                world.journal.log_fault(format!("node {node} resumes with its memory"));
                world.counters.count("snapshots: the node resumed with its memory");
                world.cluster.resume(node, &memory);
                continue;
            }
            world.journal.log_fault(format!("node {node} starts again"));
            world.cluster.start(node);
            if world.params.restores_memory {
                world.cluster.report_connection(VICTIM, node);
            }
        }
    }

    /// Whether the restored machine runs, and has not been rejected. If its files are corrupt, a restart may have
    /// replaced it with a new machine.
    fn is_serving(&self) -> bool {
        let cluster = &self.world.cluster;
        self.restored.get() == Some(cluster.id(VICTIM)) && !cluster.is_rejected(VICTIM)
    }

    fn commits(&self) -> u64 {
        let rows = self.world.cluster.row_store(VICTIM);
        rows.map_or(0, |rows| rows.durable_so_far().0)
    }

    /// Takes a snapshot, lets the node commit further writes until its witnesses know of them, and restores the
    /// snapshot. Returns false if earlier faults have left the node unable to commit.
    async fn restore_snapshot(&self) -> bool {
        let world = self.world;
        let sim = &self.world.sim;
        for number in 0..KEYS {
            self.put("restored", number, Size::Small).await;
        }
        self.stop(&self.unaware);
        sim.sleep_up_to(STATUS_EXCHANGE_TIME / 2).await;
        let snapshot = world.cluster.snapshot(VICTIM);
        let commits = self.commits();
        if world.params.restores_memory {
            self.memory.set(world.cluster.memory(VICTIM));
        }
        world.journal.log_fault(format!("snapshot of node {VICTIM}"));
        if self.has_crashes() && sim.decide(Choice::RestartAfterSnapshot, 30) {
            world.counters.count("snapshots: the node restarted after the snapshot");
            world.cluster.start(VICTIM);
        }
        let has_moved_on = || self.commits() >= commits + LOST_COMMITS_MIN;
        for number in (0..WRITES_MAX).take_while(|number| *number == 0 || !has_moved_on()) {
            // Blocks reach the node even if it does not store the bucket.
            let size = if number < KEYS { Size::Small } else { Size::Large };
            self.put("restored", number, size).await;
        }
        let is_outdated = has_moved_on();
        sim.sleep(STATUS_EXCHANGE_TIME).await;
        if !is_outdated || world.cluster.id(VICTIM) != snapshot.member.id || world.cluster.is_rejected(VICTIM) {
            return false;
        }
        self.last_commit.set(self.commits());
        self.restored.set(Some(snapshot.member.id));
        world.cluster.outages().begin(Impairment::Disk(VICTIM));
        world.counters.count("snapshots: a node was restored");
        world.journal.log_fault(format!("node {VICTIM} is restored from the snapshot"));
        world.cluster.restore(VICTIM, snapshot);
        true
    }

    /// Lets the restored node's log grow before any witness sees it: by restarts, and by writes if it has a majority.
    async fn run_without_witnesses(&self, with_unaware_peers: bool) {
        let world = self.world;
        let sim = &self.world.sim;
        self.stop(&self.witnesses);
        self.start(&[VICTIM]);
        if with_unaware_peers {
            world.counters.count("snapshots: only unaware peers were up");
            self.start(&self.unaware);
            for number in 0..2 * KEYS {
                self.put("unnoticed", number, Size::Large).await;
            }
            if world.params.restores_memory {
                self.overtake_lost_commits().await;
            }
        }
        let keeps_running = world.params.restores_memory && sim.percent(50);
        let restarts_max = if keeps_running { 0 } else { RESTARTS_MAX };
        let restarts = sim.choose(Choice::Restarts, sim.below(restarts_max + 1));
        world.journal.log_fault(format!("node {VICTIM} restarts {restarts} times"));
        world.counters.add("snapshots: the node restarted without a witness", restarts);
        for _ in 0..restarts {
            sim.sleep_up_to(RESTART_PAUSE_MAX).await;
            world.cluster.start(VICTIM);
        }
    }

    /// Writes until the node's log is longer than any witness has seen it, and lets the node report that position.
    async fn overtake_lost_commits(&self) {
        let is_ahead = || self.commits() > self.last_commit.get();
        for number in (0..WRITES_MAX).take_while(|_| !is_ahead()) {
            let before = self.commits();
            self.put("unnoticed", number, Size::Large).await;
            if self.commits() == before {
                break;
            }
        }
        if is_ahead() {
            self.world.counters.count("snapshots: the log grew past the lost commits");
            self.world.sim.sleep(STATUS_EXCHANGE_TIME).await;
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
            world.journal.record_fault(Feature::Snapshots);
        } else if self.is_serving() {
            let problem = "a restored node serves, although a peer has seen its newer state";
            world.journal.fail(problem.to_owned());
        }
        is_rejected
    }

    /// Restarts the rejected node while any of its peers are down.
    async fn restart_after_rejection(&self) {
        let world = self.world;
        let sim = &self.world.sim;
        let until = sim.now() + STATUS_EXCHANGE_TIME;
        while sim.now() < until {
            let peers = self.witnesses.iter().chain(&self.unaware).copied();
            let (mut down, mut up): (Vec<usize>, Vec<usize>) =
                peers.partition(|_| self.has_crashes() && sim.percent(30));
            if self.has_crashes() && sim.decide(Choice::WitnessesDown, 40) {
                world.counters.count("snapshots: a rejected node restarted without a witness");
                (down, up) = (self.witnesses.clone(), self.unaware.clone());
            }
            self.stop(&down);
            self.start(&up);
            world.journal.log_fault(format!("node {VICTIM} restarts"));
            world.cluster.start(VICTIM);
            sim.sleep_up_to(STATUS_EXCHANGE_TIME / 4).await;
            if self.is_serving() {
                let problem = "a restored node serves again after it was rejected";
                return world.journal.fail(problem.to_owned());
            }
            let path = self.path("restored", sim.below(KEYS));
            self.session.get(sim.below(world.cluster.len()), &path).await;
        }
    }
}
