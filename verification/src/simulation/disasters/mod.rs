//! Disasters: faults beyond the tolerance, from which an operator recovers as the manual says.
//!
//! Data may be lost. No node may panic, return bytes that no client wrote, or [remove](super::removals) the last copy
//! of what is left. The [status](super::checks::status) must stay true. If the [operator](super::operator) follows its
//! advice, every migration must finish, and nothing may be destroyed that could be recovered.
//!
//! A node cannot know that copies were destroyed while the replies that confirm them were in flight. If it was running
//! during such a fault, its removals in the next second are therefore only counted.

mod damage;
pub(super) mod disks;
mod workload;

use std::time::Duration;

use serde::Deserialize;
use trellis_cluster::Limits;
use trellis_spec::quorum::majority;

use super::config::forced::Choice;
use super::config::params::{ClockSkew, Params};
use super::config::sim::SimHandle;
use super::faults::inject::cut_off;
use super::faults::relayout::newest_layout;
use super::operator::Operator;
use super::{World, collection};
use workload::Workload;

pub(crate) use damage::Destruction;
pub(crate) use workload::Request;

/// The number of nodes without a role in the first layout. They replace others.
pub(crate) const SPARE_NODES: usize = 2;
/// The time for a round of anti-entropy repair, and for the garbage collector to delete a block.
const CLEANUP_TIME: Duration = Duration::from_secs(15);
/// The longest time from an election to a fault during its migration.
const MIGRATION_DELAY_MAX: Duration = Duration::from_millis(300);
/// The possible times for which a new node copies data before its sources die. It then has no rows, some rows, or all
/// rows and some blocks.
const COPY_TIMES: [Duration; 3] = [Duration::ZERO, Duration::from_millis(20), Duration::from_secs(5)];
/// The time in which the nodes that stay retire a layout, if they need no new node for that.
const RETIREMENT_TIME: Duration = Duration::from_secs(3);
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
    /// A node dies, and is replaced. Half of the nodes or more then die before the new one has all its data, and a
    /// layout is forced.
    Interruption,
    /// A node is added, and the others hand partitions over to it. Half of the nodes or more then die, including the new
    /// one, and the forced layout gives those partitions back.
    Expansion,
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
    // A former owner can then prove a version dead before the owners have fetched its blocks.
    let is_prompt = sim.decide(Choice::PromptCollection, 60);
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
        repair_interval_ms: *sim.pick(&[10_000, 60_000]),
        scrub_interval_s: *sim.pick(&[10, 600]),
        upload_timeout_min_s: if is_prompt { 1 } else { 10 },
        upload_timeout_max_s: if is_prompt { 2 } else { 20 },
        gc_interval_ms: if is_prompt { 500 } else { 4_000 },
        gc_grace_ms: if is_prompt { 1 } else { 3_000 },
        gc_steps_per_s: 10_000,
        ..Limits::default()
    };
}

pub(super) async fn run(world: &World) {
    let workload = match Box::pin(Workload::create(world)).await {
        Ok(workload) => workload,
        Err(problem) => return world.journal.fail(format!("before any disaster: {problem}")),
    };
    let mut run = Disasters { world, workload, operator: world.operator() };
    for _ in 0..world.sim.choose(Choice::Disasters, 1 + world.sim.below(3)) {
        if let Err(problem) = Box::pin(run.strike()).await {
            world.journal.fail(problem);
        }
        if !world.journal.failures().is_empty() {
            return;
        }
    }
    // Deleted objects must free their space, whichever layouts were forced.
    if world.sim.decide(Choice::Collection, 100) {
        Box::pin(run.workload.delete_objects()).await;
        if let Err(problem) = Box::pin(collection::verify_progress(world)).await {
            world.journal.fail(problem);
        }
    }
}

impl Disasters<'_> {
    /// Runs one disaster and its recovery.
    async fn strike(&mut self) -> Result<(), String> {
        use Disaster::{Death, Expansion, Interruption, Majority, Rebuild, Restore, Retirement, Unmount};
        let world = self.world;
        let sim = &self.world.sim;
        let disaster = sim.choose(
            Choice::Disaster,
            *sim.pick(&[Death, Death, Retirement, Majority, Interruption, Expansion, Restore, Rebuild, Unmount]),
        );
        let phase = *sim.pick(&[Phase::Before, Phase::During, Phase::After]);
        let phase = sim.choose(Choice::DestructionPhase, phase);
        let added = match disaster {
            Expansion => self.expand().await?,
            Death | Retirement | Majority | Interruption | Restore | Rebuild | Unmount => None,
        };
        let mut victims = self.operator.members();
        victims.sort_by_cached_key(|node| (Some(*node) != added, sim.below(1000)));
        victims.truncate(match disaster {
            Death | Retirement | Rebuild | Unmount => 1,
            Majority | Expansion => victims.len().div_ceil(2),
            Interruption => 1 + victims.len().div_ceil(2),
            Restore => majority(victims.len()),
        });
        let log = format!("disaster {disaster:?} of the nodes {victims:?}; data is destroyed: {phase:?}");
        world.journal.log_fault(log);

        self.write_while_a_node_lags().await;
        let dead = match disaster {
            Death | Majority | Expansion => self.kill(&victims),
            Interruption => self.interrupt_replacement(&victims).await?,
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
        self.workload.run(sim.choose(Choice::DisasterRequests, sim.below(12))).await;
        let destroy_in = |now| {
            if now == phase {
                damage::destroy(world, &victims[..usize::from(disaster == Retirement)]);
            }
        };

        destroy_in(Phase::Before);
        self.slow_down_links();
        match disaster {
            Death => self.operator.follow_node_advice().await?,
            Retirement => self.operator.replace(&victims).await?,
            Majority | Expansion => self.operator.force(&victims).await?,
            Interruption => self.operator.force(&victims[..1]).await?,
            Restore => self.operator.adopt().await?,
            Rebuild | Unmount => sim.sleep(2 * CLEANUP_TIME).await,
        }
        sim.sleep_up_to(MIGRATION_DELAY_MAX).await;
        destroy_in(Phase::During);
        self.start(&dead, Fate::ReturnsEarly);
        let migration = async {
            if !self.operator.await_migration().await {
                self.operator.declare_stopped_nodes_lost().await?;
                self.operator.await_migration().await;
            }
            Ok::<_, String>(())
        };
        tokio::join!(Box::pin(migration), self.workload.run(sim.below(8))).0?;
        world.cluster.network().heal();
        disks::lift_bandwidth_limits(world);
        if sim.decide(Choice::LateReturn, 50) {
            sim.sleep(Duration::from_secs(world.params.limits.upload_timeout_max_s) + CLEANUP_TIME / 2).await;
        }
        destroy_in(Phase::After);

        // The owners may notice their losses before a node returns.
        if sim.decide(Choice::OperatorRepairs, 50) {
            self.operator.request_repairs();
            sim.sleep_up_to(CLEANUP_TIME).await;
        }
        self.start(&dead, Fate::Returns);
        if let Some(&(node, _)) = dead.first()
            && sim.decide(Choice::Readmission, 30)
            && self.operator.is_migrated()
        {
            self.operator.readmit(node).await?;
        }
        sim.sleep(CLEANUP_TIME).await;
        self.workload.read_all().await;
        Box::pin(self.operator.follow_data_advice()).await;
        Box::pin(self.operator.finish_migration()).await?;
        self.operator.restore_size(&[]).await?;
        Box::pin(self.operator.finish_migration()).await
    }

    /// Adds a node, unless all machines are in use, and waits until the others have handed their data over to it.
    async fn expand(&self) -> Result<Option<usize>, String> {
        if self.operator.members().len() == self.world.cluster.len() {
            return Ok(None);
        }
        let added = self.operator.expand().await?;
        Box::pin(self.operator.finish_migration()).await?;
        Box::pin(collection::await_handovers(self.world)).await;
        Ok(Some(added))
    }

    /// Kills the first victim, replaces it, and kills the others during the migration. Returns their fates.
    async fn interrupt_replacement(&mut self, victims: &[usize]) -> Result<Vec<(usize, Fate)>, String> {
        let (replaced, sources) = victims.split_at(1);
        let mut dead = self.kill(replaced);
        self.workload.run(self.world.sim.below(8)).await;
        let sim = &self.world.sim;
        let cluster = &self.world.cluster;
        let members = self.operator.members();
        for outsider in (0..cluster.len()).filter(|node| !members.contains(node)) {
            cut_off(self.world, outsider);
        }
        disks::slow_down_transfers(self.world);
        self.operator.replace(replaced).await?;
        sim.sleep(RETIREMENT_TIME).await;
        cluster.heal_links();
        let version = newest_layout(self.world).0.version;
        let is_unaware = |node: &usize| cluster.layouts(*node).is_some_and(|layouts| layouts.now().newest() < version);
        let members = self.operator.members();
        let deadline = sim.now() + CLEANUP_TIME;
        while members.iter().any(is_unaware) && sim.now() < deadline {
            sim.sleep(Duration::from_millis(1)).await;
        }
        sim.sleep(sim.choose_duration(Choice::CopyTimeMs, *sim.pick(&COPY_TIMES))).await;
        dead.extend(self.kill(sources));
        disks::lift_bandwidth_limits(self.world);
        self.world.counters.count("disasters: a replacement was interrupted");
        Ok(dead)
    }

    /// Writes while one node may be down, so that the replicas differ.
    async fn write_while_a_node_lags(&mut self) {
        let sim = &self.world.sim;
        let cluster = &self.world.cluster;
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
        let sim = &self.world.sim;
        let cluster = &self.world.cluster;
        let kill = |&node: &usize| {
            let fate = sim.choose(Choice::Fate, *sim.pick(&[ReturnsEarly, Returns, Returns, Stopped, Destroyed]));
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
        let world = self.world;
        let cluster = &self.world.cluster;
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
        let world = self.world;
        let mut backups = Vec::new();
        for &node in nodes {
            backups.push((node, world.cluster.snapshot(node)));
            self.workload.run(6).await;
        }
        // The peers learn of the newer state, and conversions finish.
        world.sim.sleep(Duration::from_secs(3) + world.sim.up_to(CLEANUP_TIME)).await;
        for (node, backup) in backups {
            world.journal.log_fault(format!("node {node} is restored from a backup"));
            world.cluster.restore(node, backup);
        }
        world.counters.count("disasters: nodes were restored");
        world.cluster.removals().record_disaster();
        nodes.iter().for_each(|node| world.cluster.start(*node));
    }

    fn slow_down_links(&self) {
        let sim = &self.world.sim;
        let cluster = &self.world.cluster;
        for from in 0..cluster.len() {
            for to in (0..cluster.len()).filter(|to| *to != from && sim.percent(50)) {
                (cluster.network()).lag(cluster.peer(from), cluster.peer(to), sim.up_to(LAG_MAX));
            }
        }
    }
}
