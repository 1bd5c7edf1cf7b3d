//! Disasters: faults beyond the tolerance, from which an operator recovers as the manual says.
//!
//! Data may be lost, and a recovery may stall. No node may panic, return bytes that no client wrote, or
//! [remove](super::removals) the last copy of what is left. The [status](super::checks::status) must stay true, and its
//! [advice] must destroy nothing that could be recovered.

mod advice;
mod damage;
mod disks;
mod operator;
mod workload;

use std::cell::Cell;
use std::time::Duration;

use serde::Deserialize;
use trellis_node::cluster::Limits;
use trellis_spec::quorum::majority;

use super::World;
use super::checks::status;
use super::config::forced::Choice;
use super::config::params::{ClockSkew, Params};
use super::config::sim::SimHandle;
use super::faults::relayout::newest_layout;
use operator::Operator;
use workload::Workload;

pub(crate) use damage::Destruction;

/// The number of nodes without a role in the first layout. They replace others.
pub(crate) const SPARE_NODES: usize = 2;
/// The time for a round of anti-entropy repair, and for the garbage collector to delete a block.
const CLEANUP_TIME: Duration = Duration::from_secs(15);
/// The longest time from an election to a fault during its migration.
const MIGRATION_DELAY_MAX: Duration = Duration::from_millis(300);
/// The longest delay of a slow link. It makes a migration last.
const LAG_MAX: Duration = Duration::from_millis(100);

/// A fault of entire nodes or disks, and the operator's response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Disaster {
    /// A node dies, and is replaced.
    Death,
    /// A node is replaced while it runs.
    Retirement,
    /// Half of the nodes or more die, and a layout is forced.
    Majority,
    /// Most nodes are restored from backups of different moments, and are adopted.
    Restore,
    /// The block disk of a node is replaced, and is rebuilt under a bandwidth limit.
    Rebuild,
    /// The block disk of a node is unmounted.
    Unmount,
}

/// When data is destroyed, relative to the migration that the operator starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Phase {
    Before,
    During,
    After,
}

/// What becomes of a dead node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Fate {
    /// It starts again during the migration.
    ReturnsEarly,
    /// It starts again after the migration.
    Returns,
    /// It stays down, with intact disks.
    Stopped,
    /// Its disks no longer exist.
    Destroyed,
}

struct Disasters<'a> {
    world: &'a World,
    workload: Workload<'a>,
    operator: Operator<'a>,
}

/// Adds the spare nodes, and gives the cluster three replicas, correct clocks, small blocks and prompt cleanup.
pub(crate) fn adjust(sim: &SimHandle, params: &mut Params) {
    params.has_disasters = true;
    (params.nodes, params.replicas) = (params.nodes.clamp(3, 7) + SPARE_NODES, 3);
    params.partitions = params.partitions.min(4);
    params.clocks = ClockSkew::None;
    params.flush = params.flush.min(Duration::from_millis(10));
    params.limits = Limits {
        inline_max_bytes: workload::BLOCK_BYTES,
        block_bytes: workload::BLOCK_BYTES,
        part_min_bytes: 1,
        request_deadline_ms: 2_000,
        block_deadline_ms: 3_000,
        scan_deadline_ms: 3_000,
        scan_max_rows: *sim.pick(&[16, 1_001]),
        clock_skew_max_ms: 1_000,
        tombstone_age_s: *sim.pick(&[10, Limits::default().tombstone_age_s]),
        repair_pause_ms: *sim.pick(&[10_000, 60_000]),
        scrub_pause_s: *sim.pick(&[10, 600]),
        upload_least_s: 10,
        upload_valid_s: 20,
        collect_pause_ms: 4_000,
        collect_grace_ms: 3_000,
        collect_steps_per_s: 10_000,
        ..Limits::default()
    };
}

pub(super) async fn run(world: &World) {
    let workload = match Box::pin(Workload::create(world)).await {
        Ok(workload) => workload,
        Err(problem) => return world.journal.fail(format!("before any disaster: {problem}")),
    };
    let mut run = Disasters {
        world,
        workload,
        operator: Operator::new(world),
    };
    let is_finished = Cell::new(false);
    let strikes = async {
        for _ in 0..world.sim.choose(Choice::Disasters, 1 + world.sim.below(3)) {
            if !Box::pin(run.strike()).await || !world.journal.failures().is_empty() {
                break;
            }
        }
        is_finished.set(true);
    };
    tokio::join!(strikes, status::poll(world, &is_finished));
}

impl Disasters<'_> {
    /// Runs one disaster and its recovery. Returns whether the cluster has recovered enough for another.
    async fn strike(&mut self) -> bool {
        use Disaster::{Death, Majority, Rebuild, Restore, Retirement, Unmount};
        let (world, sim) = (self.world, &self.world.sim);
        let disaster = sim.choose(
            Choice::Disaster,
            *sim.pick(&[Death, Death, Retirement, Majority, Restore, Rebuild, Unmount]),
        );
        let phase = *sim.pick(&[Phase::Before, Phase::During, Phase::After]);
        let phase = sim.choose(Choice::DestructionPhase, phase);
        let mut victims = self.operator.members();
        victims.sort_by_cached_key(|_| sim.below(1000));
        victims.truncate(match disaster {
            Death | Retirement | Rebuild | Unmount => 1,
            Majority => victims.len().div_ceil(2),
            Restore => majority(victims.len()),
        });
        let log = format!("disaster {disaster:?} of the nodes {victims:?}; data is destroyed: {phase:?}");
        world.journal.log_fault(log);

        self.write_while_a_node_lags().await;
        let dead = match disaster {
            Death | Majority => self.kill(&victims),
            Retirement => Vec::new(),
            Restore => {
                self.restore(&victims).await;
                Vec::new()
            }
            Rebuild => {
                disks::replace(world, victims[0]);
                Vec::new()
            }
            Unmount => {
                disks::unmount(world, victims[0]);
                Vec::new()
            }
        };
        self.workload.run(sim.below(8)).await;
        let destroy_in = |now| {
            if now == phase {
                damage::destroy(world, &victims[..usize::from(disaster == Retirement)]);
            }
        };

        destroy_in(Phase::Before);
        self.slow_down_links();
        match disaster {
            Death => self.operator.follow_node_advice().await,
            Retirement => self.operator.replace(&victims).await,
            Majority => self.operator.force(&victims).await,
            Restore => self.operator.adopt().await,
            Rebuild | Unmount => sim.sleep(2 * CLEANUP_TIME).await,
        }
        sim.sleep_up_to(MIGRATION_DELAY_MAX).await;
        destroy_in(Phase::During);
        self.start(&dead, Fate::ReturnsEarly);
        let (is_recovered, ()) = tokio::join!(self.operator.finish(), self.workload.run(sim.below(8)));
        world.cluster.network().heal();
        disks::lift_bandwidth_limits(world);
        destroy_in(Phase::After);

        // The owners may notice their losses before a node returns.
        if sim.percent(50) {
            self.operator.request_repairs();
            sim.sleep_up_to(CLEANUP_TIME).await;
        }
        self.start(&dead, Fate::Returns);
        sim.sleep(CLEANUP_TIME).await;
        self.workload.read_all().await;
        Box::pin(self.operator.follow_data_advice(&self.workload)).await;
        is_recovered
    }

    /// Writes while one node may be down, so that the replicas differ.
    async fn write_while_a_node_lags(&mut self) {
        let (sim, cluster) = (&self.world.sim, &self.world.cluster);
        let node = *sim.pick(&self.operator.members());
        let is_lagging = sim.decide(Choice::LaggingNode, 30);
        if is_lagging {
            self.world.journal.log_fault(format!("node {node} misses some writes"));
            cluster.node(node).crash();
        }
        self.workload.run(10).await;
        if is_lagging {
            cluster.start(node);
            sim.sleep_up_to(Duration::from_secs(3)).await;
        }
    }

    /// Stops the nodes, and draws the fate of each.
    fn kill(&self, nodes: &[usize]) -> Vec<(usize, Fate)> {
        use Fate::{Destroyed, Returns, ReturnsEarly, Stopped};
        let (sim, cluster) = (&self.world.sim, &self.world.cluster);
        let kill = |&node: &usize| {
            let fate = sim.choose(
                Choice::Fate,
                *sim.pick(&[ReturnsEarly, Returns, Returns, Stopped, Destroyed]),
            );
            self.world.journal.log_fault(format!("node {node} dies: {fate:?}"));
            cluster.node(node).crash();
            if fate == Destroyed {
                cluster.removals().destroy(cluster.id(node));
                cluster.removals().record_disaster();
            }
            (node, fate)
        };
        nodes.iter().map(kill).collect()
    }

    /// Starts the dead nodes that have this fate, unless a new machine has taken their index.
    fn start(&self, dead: &[(usize, Fate)], fate: Fate) {
        let (world, cluster) = (self.world, &self.world.cluster);
        for &(node, _) in dead.iter().filter(|dead| dead.1 == fate && !cluster.is_up(dead.0)) {
            if newest_layout(world).0.member(cluster.id(node)).is_none() {
                world.counters.count("disasters: a removed node returned");
            }
            world.journal.log_fault(format!("node {node} returns"));
            cluster.start(node);
        }
    }

    /// Takes a backup of each node at another moment, and later restores them all.
    async fn restore(&mut self, nodes: &[usize]) {
        let (world, mut backups) = (self.world, Vec::new());
        for &node in nodes {
            backups.push((node, world.cluster.snapshot(node)));
            self.workload.run(6).await;
        }
        // The peers learn of the newer state, and conversions finish.
        world
            .sim
            .sleep(Duration::from_secs(3) + world.sim.up_to(CLEANUP_TIME))
            .await;
        for (node, backup) in backups {
            world
                .journal
                .log_fault(format!("node {node} is restored from a backup"));
            world.cluster.restore(node, backup);
        }
        world.cluster.removals().record_disaster();
        nodes.iter().for_each(|node| world.cluster.start(*node));
    }

    fn slow_down_links(&self) {
        let (sim, cluster) = (&self.world.sim, &self.world.cluster);
        for from in 0..cluster.len() {
            for to in (0..cluster.len()).filter(|to| *to != from && sim.percent(50)) {
                (cluster.network()).lag(cluster.peer(from), cluster.peer(to), sim.up_to(LAG_MAX));
            }
        }
    }
}
