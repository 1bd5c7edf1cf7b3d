//! Recoveries in which the data fits only as fragments of an erasure code. No disk grows until writes have resumed.

use trellis_spec::share::Code;

use super::Lasting;
use crate::simulation::faults::relayout::newest_layout;
use crate::simulation::shares::scheme::draw_code;

/// The number of objects that fill the disks.
const OBJECTS: usize = 32;
/// The number of further objects that the smallest disk misses.
const MISSED_OBJECTS: usize = 8;

impl Lasting<'_> {
    /// The smallest disk fills up and misses uploads, and then the others fill up. The operator codes the buckets.
    pub(super) async fn code_full_cluster(&mut self) -> Result<(), String> {
        self.store_objects().await?;
        let smallest = self.small[0];
        self.limit_disk(smallest, 100);
        self.workload.write_large(MISSED_OBJECTS).await?;
        self.await_replicas("on the nodes with free space", &[smallest]).await?;
        for node in self.world.running_nodes() {
            self.limit_disk(node, 100);
        }
        self.wait_for_operator().await?;
        self.apply_code(Code::TwoOne).await?;
        self.await_recovery("lasting: a full cluster was coded").await
    }

    /// A node with fragments dies while another one is full. Its replacement must restore the redundancy.
    pub(super) async fn replace_beside_full_node(&mut self) -> Result<(), String> {
        self.apply_code(draw_code(self.world)).await?;
        self.store_objects().await?;
        let dead = self.dead.expect("the course has a dead node");
        self.limit_disk(self.small[0], 100);
        self.kill(dead);
        self.wait_for_operator().await?;
        self.replace(dead).await?;
        self.await_recovery("lasting: coded data was rebuilt beside a full node").await
    }

    /// Half of a 2+2 cluster dies when its disks are 60% full. The survivors cannot store the copies that the forced layout
    /// requires, until two new nodes join and the code returns.
    pub(super) async fn force_coded_layout(&mut self) -> Result<(), String> {
        let world = self.world;
        let code = Code::TwoTwo;
        self.apply_code(code).await?;
        self.store_objects().await?;
        for node in world.running_nodes() {
            self.limit_disk(node, 60);
        }
        let lost = [self.small[0], self.dead.expect("the course has a dead node")];
        lost.into_iter().for_each(|node| self.kill(node));
        let mut requirements = newest_layout(world).0.requirements();
        (requirements.members).retain(|member| lost.iter().all(|node| world.cluster.id(*node) != member.id));
        requirements.set_code(None);
        requirements.replication_factor = 2;
        self.apply(requirements, &lost).await?;
        self.await_reads(|_| true).await?;
        self.wait_for_operator().await?;
        lost.into_iter().for_each(|node| world.operator().start_new_machine(node));
        self.apply_code(code).await?;
        self.await_recovery("lasting: a code returned after a forced layout").await
    }

    /// Applies a layout of all nodes with this code, and makes the buckets coded.
    async fn apply_code(&self, code: Code) -> Result<(), String> {
        let mut requirements = newest_layout(self.world).0.requirements();
        requirements.members = self.world.cluster.members();
        requirements.replication_factor = code.width();
        requirements.set_code(Some(code));
        self.log(format!("the operator applies the code {code}"));
        self.apply(requirements, &[]).await?;
        self.code_buckets().await
    }

    async fn store_objects(&mut self) -> Result<(), String> {
        self.workload.write_large(OBJECTS).await?;
        self.await_single_layout().await?;
        self.await_replicas("before the faults", &[]).await?;
        self.await_conversion().await?;
        self.measure_idle_traffic().await;
        Ok(())
    }

    /// Shrinks a node's block disk, so that its current blocks fill this percentage of it.
    fn limit_disk(&self, node: usize, percent: u64) {
        let disk = self.world.cluster.block_disk(node);
        disk.set_capacity(disk.used_bytes() * 100 / percent);
        self.world.counters.count("lasting: a disk was small");
        self.log(format!("the block disk of node {node} is {percent}% full"));
    }

    /// Waits until the data has all its replicas, and writes resume. Then makes space for the final checks.
    async fn await_recovery(&mut self, event: &'static str) -> Result<(), String> {
        self.await_single_layout().await?;
        self.await_replicas("although its fragments fit", &[]).await?;
        self.await_conversion().await?;
        self.workload.await_writes().await?;
        self.world.counters.count(event);
        for node in self.world.running_nodes() {
            self.world.cluster.block_disk(node).set_capacity(u64::MAX);
        }
        Ok(())
    }
}
