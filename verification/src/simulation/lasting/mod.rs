//! Faults that do not end: small disks fill up, a node stays dead, and rows lose every copy.
//!
//! No fault is undone. An operator only deletes data, adds capacity or replaces nodes. Writes must then resume, and
//! every intact object must regain all its replicas. A lost row may be unavailable, but never absent or outdated. Until
//! the operator acts, the nodes must cause little [traffic].
//!
//! Each step of the recovery has a time limit:
//!
//! 1. Without small disks, the survivors get every intact object while the dead node is still a member.
//! 2. After its replacement, intact objects reach all replicas with free space. Writes resume, unless two disks are
//!    small.
//! 3. After a remedy for the small disks, every node accepts new data, and all transitions finish.
//! 4. All intact data is on the disks of all its replicas. Only then is it read, because reads repair replicas.
//! 5. After the lost objects are deleted, full redundancy returns, unless a version remains whose lock is lost.

mod copies;
pub(super) mod keys;
mod layouts;
mod plan;
mod space;
mod traffic;
pub(super) mod workload;

use std::time::Duration;

use trellis_spec::row::{BucketId, Placement};
use trellis_storage::WriteAdmission;

use super::checks::redundancy;
use super::config::forced::Choice;
use super::faults::relayout::{self, newest_layout};
use super::inspection::disks::nodes_of;
use super::operator::eventually;
use super::shares::{self, convergence};
use super::{World, collection};
use crate::allowances::Allowance;
use keys::Key;
use plan::BLOCK_BYTES;
use workload::Workload;

pub(crate) use keys::Kind;
pub(crate) use plan::{Course, Loss, Plan, Remedy, adjust};

/// The seeded bugs that only lasting faults expose.
pub const SEEDED_LASTING_BUGS: [&str; 4] =
    ["write-backs-use-reserve", "full-replica-blocks-sync", "sync-stops-at-first-row", "loss-never-declared"];

/// The range of the space for new rows on a small disk, and also for new blocks.
const HEADROOM_BYTES: (u64, u64) = (160 << 10, 320 << 10);

struct Lasting<'a> {
    world: &'a World,
    plan: Plan,
    workload: Workload<'a>,
    /// The nodes with small disks.
    small: Vec<usize>,
    lagging: Option<usize>,
    dead: Option<usize>,
    /// The traffic of the healthy cluster, if the run checks it.
    idle_bytes: Option<u64>,
}

pub(super) async fn run(world: &World, plan: Plan) {
    let steps = async {
        let mut run = Lasting::new(world, plan, Box::pin(Workload::create(world)).await?);
        match plan.course {
            Course::Faults => Box::pin(run.recover_from_faults()).await?,
            Course::CodeFullCluster => Box::pin(run.code_full_cluster()).await?,
            Course::ReplaceBesideFull => Box::pin(run.replace_beside_full_node()).await?,
            Course::ForceCoded => Box::pin(run.force_coded_layout()).await?,
        }
        Box::pin(run.verify()).await
    };
    if let Err(problem) = steps.await {
        let headroom = |node| Some((node, i32::try_from(world.cluster.row_disk(node).headroom()).ok()?));
        let small: Vec<_> = (0..world.cluster.len()).filter_map(headroom).collect();
        let context = format!("{plan:?}\nbytes above the reserve, by node: {small:?}");
        world.journal.fail(format!("lasting: {problem}\n{context}"));
    }
}

impl<'a> Lasting<'a> {
    /// Assigns the faults to the replicas of one bucket, so that they coincide in a cluster of any size.
    fn new(world: &'a World, plan: Plan, workload: Workload<'a>) -> Self {
        let layout = &newest_layout(world).0;
        let bucket = world.sim.pick(&workload.buckets);
        let mut nodes = nodes_of(world, layout, Placement::Index(BucketId(bucket.id.0), 0).partition(layout));
        let replicas = nodes.len();
        nodes.rotate_left(world.sim.below(replicas));
        Lasting {
            world,
            plan,
            workload,
            small: nodes[..plan.small_disks].to_vec(),
            lagging: plan.has_lagging_node.then_some(nodes[0]),
            dead: plan.has_dead_node.then_some(nodes[2]),
            idle_bytes: None,
        }
    }

    fn log(&self, event: String) {
        self.world.journal.log_fault(event);
    }

    fn admission(&self, node: usize) -> Option<WriteAdmission> {
        self.world.cluster.row_store(node).map(|rows| rows.write_admission())
    }

    fn full_node(&self) -> Option<usize> {
        let is_full = |node: &usize| self.admission(*node) != Some(WriteAdmission::Everything);
        self.small.iter().copied().find(is_full)
    }

    /// Checks that the small disks still accept deletions.
    fn check_reserves(&self) -> Result<(), String> {
        match (self.small.iter()).find(|node| self.admission(**node) == Some(WriteAdmission::Nothing)) {
            Some(node) => Err(format!("reads and writes have used up the reserve of node {node}")),
            None => Ok(()),
        }
    }

    async fn recover_from_faults(&mut self) -> Result<(), String> {
        Box::pin(self.fill_disks()).await?;
        Box::pin(self.lose_copies()).await?;
        self.wait_for_operator().await?;
        Box::pin(self.replace_dead_node()).await?;
        if self.dead.is_some() && !self.small.is_empty() {
            self.wait_for_operator().await?;
        }
        Box::pin(self.free_space()).await
    }

    /// Makes all buckets coded.
    async fn code_buckets(&self) -> Result<(), String> {
        for bucket in &self.workload.buckets {
            let set = async || {
                if shares::set_coded(self.world, self.world.running_node(), bucket, true).await {
                    Ok(())
                } else {
                    Err(bucket.name.to_string())
                }
            };
            eventually(self.world, "a bucket cannot be coded", set).await?;
        }
        Ok(())
    }

    /// Writes more than the small disks hold, and reads it through their nodes.
    async fn fill_disks(&mut self) -> Result<(), String> {
        let world = self.world;
        let cluster = &self.world.cluster;
        self.await_replicas("before the faults", &[]).await?;
        if newest_layout(world).0.code().is_some() {
            self.code_buckets().await?;
        }
        self.await_conversion().await?;
        self.measure_idle_traffic().await;
        for &node in &self.small {
            let [rows, blocks] = [HEADROOM_BYTES; 2].map(|(min, max)| world.sim.between(min, max));
            self.log(format!("node {node} has space for {rows} bytes of rows and {blocks} of blocks"));
            world.counters.count("lasting: a disk was small");
            cluster.row_disk(node).set_headroom(rows);
            let disk = cluster.block_disk(node);
            disk.set_capacity(disk.names().len() as u64 * BLOCK_BYTES + blocks);
        }
        if let Some(node) = self.lagging {
            self.log(format!("crash of {node}"));
            cluster.node(node).crash();
        }
        self.workload.fill(self.plan.writes).await;
        if let Some(node) = self.full_node() {
            self.log(format!("node {node} is full"));
            world.counters.count("lasting: a disk was full");
            // A read of a failed write may have to store that write first.
            let read = async || self.workload.read(Some(node), |key| key.failed.is_empty()).await;
            eventually(world, "reads do not continue on a full node", read).await?;
        }
        self.check_reserves()
    }

    /// Kills a node and destroys rows. Requests may then fail, but must not return wrong data.
    async fn lose_copies(&mut self) -> Result<(), String> {
        let world = self.world;
        // A request that is still being delivered would be another copy.
        world.sim.sleep(Duration::from_millis(world.params.limits.linger_ms)).await;
        if let Some(node) = self.dead {
            self.kill(node);
        }
        for _ in 0..self.plan.lost_rows {
            self.lose_row();
        }
        if let Some(node) = self.lagging {
            self.restart(node)?;
        }
        // Reads of all keys would do the work of the repair.
        let is_sampled = |key: &Key| key.loss.is_some() || world.sim.percent(10);
        _ = self.workload.read(None, is_sampled).await;
        if world.sim.percent(30) {
            _ = self.workload.list().await;
        }
        if let (Some(dead), []) = (self.dead, &self.small[..]) {
            self.await_replicas("while a node is dead", &[dead]).await?;
        }
        if self.plan.has_restart {
            world.running_nodes().into_iter().try_for_each(|node| self.restart(node))?;
        }
        self.check_reserves()
    }

    fn kill(&self, node: usize) {
        self.log(format!("node {node} dies"));
        self.world.cluster.node(node).crash();
    }

    fn restart(&self, node: usize) -> Result<(), String> {
        self.log(format!("node {node} starts again"));
        self.world.cluster.start(node);
        // After such a failure, the simulation has repaired the disk.
        let mut events = self.world.counters.counts().into_keys();
        let failure = events.find(|event| event.starts_with("a node did not start"));
        failure.map_or(Ok(()), |failure| Err(failure.to_owned()))
    }

    /// Destroys every copy of a recent small object, if there is one.
    fn lose_row(&mut self) {
        let world = self.world;
        let sim = &self.world.sim;
        let loss = sim.choose(Choice::Loss, *sim.pick(&[Loss::Body, Loss::Body, Loss::Metadata]));
        let is_candidate = |key: &&mut Key| {
            let is_inline = (key.writes.last()).is_some_and(|write| write.body.len() as u64 <= BLOCK_BYTES);
            // The operator would have to delete this version, which no S3 request can do without its lock.
            let is_undeletable = loss == Loss::Metadata && key.kind == Kind::Locked && key.writes.len() > 1;
            let is_intact = key.loss.is_none() && key.failed.is_empty();
            key.is_recent && key.kind != Kind::Item && is_inline && is_intact && !is_undeletable
        };
        // Overwritten keys are preferred, because they can revert.
        let candidates = self.workload.keys.iter_mut().filter(is_candidate);
        let Some(key) = candidates.max_by_key(|key| sim.below(100) + 5 * key.writes.len()) else {
            return;
        };
        key.loss = Some(loss);
        copies::destroy(world, key, &key.writes[key.writes.len() - 1], loss);
        world.journal.log_fault(format!("no intact copy remains of {key}"));
        world.counters.count(match loss {
            Loss::Body => "lasting: a body was lost",
            Loss::Metadata => "lasting: metadata was lost",
        });
    }

    /// Replaces the dead node. Neither one full node nor the lost rows may keep the others from recovering.
    async fn replace_dead_node(&mut self) -> Result<(), String> {
        if let Some(node) = self.dead {
            self.replace(node).await?;
        }
        let has_space = self.small.len() < 2;
        if has_space {
            self.await_replicas("on the nodes with free space", &self.small).await?;
        }
        _ = self.workload.read(None, |key| key.loss.is_some()).await;
        self.workload.delete(Key::needs_operator).await?;
        if has_space && !(self.world.counters).allow_if(self.is_stalled(), Allowance::StalledReplacement) {
            self.workload.await_writes().await?;
            if self.dead.and(self.full_node()).is_some() {
                self.world.counters.count("lasting: a node was replaced while another was full");
            }
        }
        Ok(())
    }

    /// Whether the replacement of the dead node can stall, because a layout with shares waits for a full owner. Until
    /// then, blocks need a majority of the older layout too.
    fn is_stalled(&self) -> bool {
        self.world.params.has_shares() && self.dead.is_some() && !self.small.is_empty()
    }

    /// Applies the remedy for full disks.
    async fn free_space(&mut self) -> Result<(), String> {
        let world = self.world;
        let cluster = &self.world.cluster;
        let Some(&first) = self.small.first() else {
            return Ok(());
        };
        self.log(format!("the operator applies the remedy {:?}", self.plan.remedy));
        world.counters.count(match self.plan.remedy {
            Remedy::Delete => {
                let is_unwanted = |key: &Key| key.is_recent && key.loss.is_none();
                self.workload.delete(is_unwanted).await?;
                // Writes that failed on a full majority since the last repair can take effect once there is space.
                if self.small.len() > 1 {
                    world.sim.sleep(Duration::from_millis(world.params.limits.repair_interval_ms)).await;
                    self.workload.delete(is_unwanted).await?;
                }
                "lasting: the operator deleted data"
            }
            Remedy::Grow => {
                // If a full node stalls the replacement of the dead one, the status must say so.
                if self.is_stalled() {
                    Box::pin(world.operator().finish_migration()).await?;
                }
                self.small.iter().for_each(|node| cluster.add_disk(*node));
                "lasting: the operator enlarged disks"
            }
            Remedy::AddNodes => {
                self.elect(cluster.len(), &self.small).await?;
                "lasting: the operator added nodes"
            }
            Remedy::Replace => {
                // Without the full node, a layout that includes the dead one would have no majority.
                self.await_single_layout().await?;
                self.replace(first).await?;
                "lasting: the operator replaced a full node"
            }
        });
        let check_space = async || self.full_node().map_or(Ok(()), |node| Err(format!("node {node}")));
        eventually(world, "a disk stays full", check_space).await
    }

    /// The checks after the operator's work. The disks are checked first, because reads repair replicas.
    async fn verify(&mut self) -> Result<(), String> {
        let world = self.world;
        self.workload.await_writes().await?;
        let check_finished = async || relayout::unfinished_transitions(world).map_or(Ok(()), Err);
        eventually(world, "a transition does not finish", check_finished).await?;
        self.await_replicas("in the end", &[]).await?;
        self.await_conversion().await?;
        self.await_reads(|_| true).await?;

        // No S3 request can delete a version whose lock is lost.
        let is_deletable = |key: &Key| key.loss.is_some_and(|loss| loss == Loss::Body || key.kind != Kind::Locked);
        let lost = self.workload.keys.iter().filter(|key| is_deletable(key));
        let names: Vec<String> = lost.map(|key| key.name.clone()).collect();
        self.workload.delete(is_deletable).await?;
        self.await_reads(|key| names.contains(&key.name)).await?;
        let has_lost_lock = self.workload.keys.iter().any(|key| key.loss.is_some());
        if !world.counters.allow_if(has_lost_lock, Allowance::LostLockKeptVersion) {
            self.log("the operator waits for full redundancy".to_owned());
            self.request_scrubs();
            redundancy::verify(world).await;
        }
        if world.sim.decide(Choice::Collection, 100) {
            Box::pin(collection::verify_progress(world)).await?;
        }
        Ok(())
    }

    async fn await_reads(&self, is_selected: impl Fn(&Key) -> bool) -> Result<(), String> {
        let read = async || self.workload.read(None, &is_selected).await;
        eventually(self.world, "an intact object is not readable", read).await?;
        eventually(self.world, "a listing fails", async || self.workload.list().await).await
    }

    async fn await_replicas(&self, context: &str, exempt: &[usize]) -> Result<(), String> {
        let check = async || copies::check(self.world, &newest_layout(self.world).0, &self.workload.keys, exempt);
        let problem = format!("an intact object does not regain its replicas {context}");
        eventually(self.world, &problem, check).await
    }

    async fn await_conversion(&self) -> Result<(), String> {
        if !self.world.params.has_shares() {
            return Ok(());
        }
        let check = async || convergence::check(self.world, &self.workload.buckets);
        eventually(self.world, "a conversion does not finish", check).await
    }
}
