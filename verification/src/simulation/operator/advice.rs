//! The operator follows the next steps of the status and of `trellis repair lost`, including those that destroy data.
//! None of them may destroy anything that all disks together could still supply.
//!
//! Blocks count on any disk, because they can be imported. The row of a corrupt object counts only on a running node.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use trellis_admin::{Diagnosis, NextStep};
use trellis_cluster::folder::NodeName;
use trellis_cluster::{LossReport, Reason, handover_of, import_block, report_losses};
use trellis_s3api::bucket::BucketName;
use trellis_s3api::object::ObjectKey;
use trellis_s3api::object::version::VersionId;
use trellis_s3api::store::ObjectStore;
use trellis_s3api::store::versions::DeleteObject;
use trellis_spec::stamp::Stamp;
use trellis_spec::version;
use trellis_storage::{BlockName, Blocks, MemoryBlocks, fragment};
use trellis_store::ClusterStore;

use super::{Operator, newest};
use crate::simulation::lasting::keys::{origin, send};

/// More objects than a run has.
const LISTED_MAX: usize = 1_000;
/// The time for a round of anti-entropy repair and a scrub.
const REPAIR_TIME: Duration = Duration::from_secs(15);

/// The counters of the disks that the operator has added to a node that stalls a migration, and to other full nodes.
pub(super) const ADDED_DISK: &str = "advice: a disk was added";
pub(super) const ADDED_CAPACITY: &str = "advice: a full node got more capacity";

impl Operator<'_> {
    /// Follows the steps for nodes. An unreachable node has failed permanently, as far as the operator can tell.
    pub(in crate::simulation) async fn follow_node_advice(self) -> Result<(), String> {
        let mut failed = Vec::new();
        for (step, node) in self.next_steps().await {
            if step == NextStep::Adopt {
                return self.adopt().await;
            }
            if matches!(step, NextStep::StartOrReplaceNode | NextStep::ReplaceNode) {
                failed.extend(node);
            }
        }
        if !failed.is_empty() {
            self.world.counters.count("advice: a node was replaced");
            self.replace(&failed).await?;
        }
        Ok(())
    }

    /// Follows the steps for disks and lost data, and erases the removed nodes that the status reports as empty.
    pub(in crate::simulation) async fn follow_data_advice(self) {
        let world = self.world;
        let steps = self.next_steps().await;
        let is_advised = |wanted| steps.iter().any(|(step, _)| *step == wanted);
        // The status does not ask the operator to wait with this until the other steps are done.
        self.erase_empty_nodes().await;
        for &(step, node) in &steps {
            if let (NextStep::AddDisk, Some(node)) = (step, node) {
                self.log(format!("the operator adds a disk to node {node}"));
                world.counters.count(ADDED_DISK);
                world.cluster.add_disk(node);
            }
            if let (NextStep::MountDisk, Some(node)) = (step, node) {
                self.log(format!("the operator mounts the block disk of node {node}"));
                world.counters.count("advice: a disk was mounted");
                world.cluster.set_mounted(node, true);
            }
        }
        self.relieve_full_nodes().await;
        if is_advised(NextStep::RestoreHolders) {
            world.counters.count("advice: unreadable objects were reported");
        }
        if !is_advised(NextStep::RestoreHolders) && !is_advised(NextStep::ReviewLosses) {
            return;
        }
        self.import_blocks().await;
        self.request_repairs();
        world.sim.sleep(REPAIR_TIME).await;
        let Some(report) = self.losses().await else { return };
        // All entries are checked before the first deletion, after which the other versions of its key may be intact.
        let objects = report.blocks.objects.iter();
        let objects = Vec::from_iter(objects.filter(|object| object.upload_id.is_none()));
        let removals = world.cluster.removals();
        let keys = objects.iter().map(|object| (&object.key, None));
        let versions = report.versions.iter();
        let versions = versions.map(|version| (&version.key, Some(parse_version(Some(&version.version_id)))));
        if let Some((key, id)) = keys.chain(versions).find(|(key, id)| removals.is_recoverable(key, *id)) {
            let failure =
                format!("the operator is advised to delete {key:?}, version {id:?}, which the disks can still supply");
            return world.journal.fail(failure);
        }
        for object in objects {
            let mut versions = report.versions.iter();
            if !versions.any(|version| version.key == object.key && version.bucket == object.bucket) {
                world.counters.count("advice: a lost object was deleted");
                self.delete(object.bucket.as_deref(), &object.key, None).await;
            }
        }
        for version in &report.versions {
            world.counters.count("advice: a lost version was deleted");
            self.delete(version.bucket.as_deref(), &version.key, Some(&version.version_id)).await;
        }
    }

    /// Adds capacity to the nodes that cannot sync for lack of space. Their own status advises that, but a simulated one
    /// does not measure disks.
    async fn relieve_full_nodes(self) -> Option<()> {
        let cluster = &self.world.cluster;
        let redundancy = cluster.redundancy(self.console().0).await?;
        let full = redundancy.lacks.iter().filter(|lack| lack.why == Reason::DiskFull);
        for node in full.filter_map(|lack| cluster.index_of(lack.node)) {
            self.log(format!("the operator adds capacity to node {node}"));
            self.world.counters.count(ADDED_CAPACITY);
            cluster.add_disk(node);
        }
        Some(())
    }

    /// Deletes the objects and versions that `trellis repair lost` lists as corrupt on every node. The run fails if the
    /// cluster can still recover one of them.
    pub(super) async fn delete_corrupt_objects(self) -> Option<()> {
        let world = self.world;
        let cluster = &self.world.cluster;
        let report = self.losses().await?;
        let confirmed = report.corrupt.iter().filter(|row| row.is_confirmed);
        let objects = Vec::from_iter(confirmed.filter_map(|row| Some((row, row.key.as_ref()?))));
        let running = BTreeSet::from_iter(self.serving_nodes().into_iter().map(|node| cluster.id(node)));
        for (row, key) in &objects {
            let id = parse_version(row.version_id.as_deref());
            if let Some(version) = cluster.removals().recoverable_version(key, id, &running) {
                let failure =
                    format!("the operator is advised to delete a corrupt object that is recoverable: {version}");
                world.journal.fail(failure);
                return None;
            }
        }
        for (row, key) in objects {
            world.counters.count("advice: a corrupt object was deleted");
            self.delete(row.bucket.as_deref(), key, row.version_id.as_deref()).await;
        }
        Some(())
    }

    /// Stops the replaced nodes that are rejected as older copies, as their own status advises. They can then be declared
    /// lost.
    pub(super) fn stop_rejected_nodes(self) {
        let cluster = &self.world.cluster;
        let members = self.members();
        for node in (0..cluster.len()).filter(|node| !members.contains(node)) {
            if cluster.is_up(node) && cluster.is_rejected(node) {
                self.log(format!("the operator stops node {node}, which is rejected"));
                cluster.node(node).crash();
            }
        }
    }

    /// If no replica of a stalled partition is dead, stops one with corrupt rows, so that it can be declared lost
    /// (docs/operate/corrupt-files.md).
    pub(super) fn stop_node_with_corrupt_rows(self) {
        let cluster = &self.world.cluster;
        let (_, knowledge) = self.console();
        let stopped = self.stopped_nodes();
        let corrupt_replica = |partition| {
            let replicas = knowledge.layout(knowledge.view(partition).lo)?.replicas(partition);
            let mut nodes = replicas.iter().filter_map(|id| cluster.index_of(*id));
            let node = nodes.find(|node| cluster.lists_corrupt_rows(*node));
            node.filter(|_| !replicas.iter().any(|id| stopped.contains(id)))
        };
        let mut stalled = self.unsynced_partitions();
        stalled.retain(|partition| !newest(&knowledge).is_block_partition(*partition));
        if let Some(node) = stalled.into_iter().find_map(corrupt_replica) {
            self.log(format!("the operator stops node {node}, which has corrupt rows"));
            self.world.counters.count("advice: a node with corrupt rows was stopped");
            cluster.node(node).crash();
        }
    }

    async fn delete(self, bucket: Option<&str>, key: &str, version: Option<&str>) -> Option<()> {
        let bucket = BucketName::parse(bucket?).ok()?;
        let object = ObjectKey::parse(key).ok()?;
        let delete = DeleteObject { version: version.and_then(VersionId::parse), ..DeleteObject::default() };
        let request = |store: ClusterStore| async move {
            let bucket = store.bucket(&bucket).await?;
            store.delete_object(&origin(), &bucket, &object, delete).await.map(drop)
        };
        let outcome = send(self.world, self.console().0, request).await;
        self.log(format!("the operator deletes {key:?}, version {version:?}: {outcome:?}"));
        outcome.ok()
    }

    pub(super) async fn diagnoses(self) -> Vec<Diagnosis> {
        let status = self.world.cluster.status(self.console().0).await;
        status.map(|status| status.diagnoses).unwrap_or_default()
    }

    /// The steps in the status, each with the index of the node that it applies to.
    async fn next_steps(self) -> Vec<(NextStep, Option<usize>)> {
        let step = |Diagnosis { problem, step, .. }| {
            let name = problem.node.and_then(|id| id.parse::<NodeName>().ok());
            self.log(format!("the status reports: {}", problem.summary));
            Some((step?, name.and_then(|name| self.world.cluster.index_of(name.id()))))
        };
        self.diagnoses().await.into_iter().filter_map(step).collect()
    }

    async fn losses(self) -> Option<LossReport> {
        let (node, coordinator) = self.world.cluster.coordinator(self.console().0)?;
        let report = node.run(async move { report_losses(&coordinator, LISTED_MAX).await });
        report.await.ok()
    }

    async fn erase_empty_nodes(self) -> Option<()> {
        let cluster = &self.world.cluster;
        let (console, knowledge) = self.console();
        for index in self.world.running_nodes() {
            let id = cluster.id(index);
            let was_member = knowledge.newest_first().any(|layout| layout.member(id).is_some());
            if !was_member || knowledge.newest()?.member(id).is_some() || index == console {
                continue;
            }
            let (node, coordinator) = cluster.coordinator(console)?;
            let report = node.run(async move { handover_of(&coordinator, id).await }).await;
            if report.ok()?.is_some_and(|report| report.is_complete()) {
                self.log(format!("the operator erases node {index}"));
                self.world.counters.count("advice: a removed node was erased");
                cluster.node(index).crash();
                cluster.removals().erase(id, &cluster.block_disk(index));
            }
        }
        Some(())
    }

    /// Runs `trellis repair import-blocks` with the disks of all failed and removed nodes.
    async fn import_blocks(self) -> Option<()> {
        let cluster = &self.world.cluster;
        let members = BTreeSet::from_iter(self.members().into_iter().map(|node| cluster.id(node)));
        let disks = cluster.removals().block_disks_except(&members);
        let (node, coordinator) = cluster.coordinator(self.console().0)?;
        let import = async move {
            let mut blocks: BTreeMap<Vec<u8>, (BlockName, Vec<Bytes>)> = BTreeMap::new();
            for disk in disks {
                let store = MemoryBlocks::open(&disk, coordinator.env.clone(), Default::default());
                for file in disk.names() {
                    let block = blocks.entry(fragment::common_prefix(&file).to_vec());
                    let (_, files) = block.or_insert((file, Vec::new()));
                    files.extend(store.get(file).await.ok().flatten());
                }
            }
            for (name, files) in blocks.into_values() {
                _ = import_block(&coordinator, name, files).await;
            }
        };
        self.log("the operator imports blocks".to_owned());
        node.run(import).await.ok()?;
        for (_, coordinator) in self.members().into_iter().filter_map(|node| cluster.coordinator(node)) {
            coordinator.recovery.request();
        }
        Some(())
    }
}

/// The version that a report names. The ID of the null version is `null`, or omitted.
fn parse_version(id: Option<&str>) -> version::VersionId {
    let Some(id) = id.filter(|id| *id != "null") else {
        return version::VersionId::Null;
    };
    let number = u128::from_str_radix(id, 16).expect("the ID of a version is a stamp in hexadecimal");
    version::VersionId::Stamped(Stamp::new((number >> 64) as u64, number as u64))
}
