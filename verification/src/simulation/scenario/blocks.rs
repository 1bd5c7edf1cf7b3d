//! The single block that all clients of a scenario write.
//!
//! The interceptor holds requests to store the block, like those for rows. After each step, the disks are compared with
//! the model's replicas.
//!
//! With one layout, the blocks of every version that a read may return are checked, as in the model. With several, only
//! those of acknowledged versions are. No node may have data without a reference or a mark.
//!
//! A *reference* records that an object version uses the block, and a *mark* records that its last reference was
//! removed. A version is *dead* once it can never be read again, which the garbage collector establishes by an
//! *inquiry* (docs/design/blocks.md).
//!
//! # Approximations
//!
//! - A client that copies has opened an object with the same bytes, which was deleted and collected before the first
//!   step.
//! - A node that crashes while storing a block does so after the first of its two disk writes, and restarts
//!   immediately.
//! - If the block's partition moves, the replicas are not compared. The model's new owners adopt references one at a
//!   time, whereas a node adopts them once a majority has replied. The object's row is on an additional node, and its
//!   messages are not held, because the model writes it in one step.
//! - The replay diverges if a step checks the data without holding the block's lock.
//! - Multipart uploads are not replayed. A node resolves the writes in flight on an object's row before it abandons the
//!   upload, so it never reaches the state in which the model's scenarios with such an upload start.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use trellis_model::operations::value::OpIndex;
use trellis_model::worlds::blocks::{BlockAction, BlockReplica, BlockScenario, Program};
use trellis_model::worlds::rows::{ReplayPlan, RequestKind, RequestSummary};
use trellis_s3api::bucket::BucketInfo;
use trellis_spec::block::Data;
use trellis_spec::layout::Partition;
use trellis_spec::row::{BlockName, BlockReference, Placement};

use super::Replay;
use super::client::ClientRequest;
use super::gc::{BlockGc, Inquiry};
use super::layouts::block_partition_pair;
use crate::history::Condition;
use crate::simulation::World;
use crate::simulation::clients::session::{ObjectPath, Session, Size, WaitMode};
use crate::simulation::interceptor::subject::Rows;
use crate::simulation::interceptor::{Interceptor, MessageAge, node_name};
use crate::stored;

/// The time allowed for a node to start writing or fetching the block.
const START_TIMEOUT: Duration = Duration::from_secs(1);
/// The polling interval during that time. It is shorter than a block write.
const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// The key of the object that is copied. No other operation uses it.
const SOURCE: &str = "source";

/// The state of a scenario's block.
pub(crate) struct Blocks {
    world: World,
    interceptor: Interceptor,
    /// The body that all clients write, and its ETag.
    pub(crate) body: (Bytes, String),
    /// The hash of the body's only block.
    pub(crate) name: BlockName,
    pub(crate) partition: Partition,
    replicas: usize,
    /// The index of the garbage collector's node, which comes after the clients' nodes.
    collector: usize,
    /// The pending copy or inquiry at each node. Scenarios of rows have no such requests.
    client_requests: BTreeMap<usize, ClientRequest>,
    gc: BlockGc,
}

impl Blocks {
    /// Chooses a block that no node currently stores, and prepares the sources of any copies.
    pub(crate) async fn begin(
        plan: &ReplayPlan,
        scenario: &BlockScenario,
        (world, interceptor): (&World, &Interceptor),
        bucket: &BucketInfo,
    ) -> Result<Self, &'static str> {
        let is_multipart =
            |program| matches!(program, Program::Upload | Program::Abort | Program::Resume | Program::Finish);
        if scenario.programs.contains(&Program::Change) {
            return Err("changes of an object's metadata cannot be replayed");
        }
        if scenario.programs.iter().copied().any(is_multipart) {
            return Err(
                "multipart uploads cannot be replayed: nodes settle an object's row before they abort its upload",
            );
        }
        let layout = world.cluster.first_layout();
        let session = Session::new(0, world, WaitMode::Forever);
        let partition = |(body, _): &(Bytes, String)| Placement::Block(BlockName::of(body)).partition(layout);
        let is_suitable = |body: &_| plan.layouts.len() < 2 || partition(body) == block_partition_pair(layout).1;
        let mut bodies = std::iter::repeat_with(|| session.body(Size::Small));
        let body = bodies.find(is_suitable).expect("the iterator is infinite");
        let replicas = usize::from(plan.replicas);
        let mut blocks = Blocks {
            world: world.clone(),
            interceptor: interceptor.clone(),
            name: BlockName::of(&body.0),
            partition: partition(&body),
            body,
            replicas,
            collector: replicas + scenario.programs.len(),
            client_requests: BTreeMap::new(),
            gc: BlockGc::new(world),
        };
        let programs = (replicas..).zip(&scenario.programs);
        let copiers = programs.filter(|(_, program)| **program == Program::Copy);
        let copiers: Vec<usize> = copiers.map(|(node, _)| node).collect();
        if !copiers.is_empty() {
            let result = blocks.prepare_sources(&copiers, bucket).await;
            result.map_err(|_| "the source of the copy could not be prepared")?;
        }
        Ok(blocks)
    }

    /// Opens an object with this body at each of the `copiers`, then deletes and collects it. Their copies will refer
    /// to its block.
    async fn prepare_sources(&mut self, copiers: &[usize], bucket: &BucketInfo) -> Result<(), String> {
        let inspector = Session::new(0, &self.world, WaitMode::Forever);
        let last = self.world.cluster.len() - 1;
        let source = ObjectPath { bucket: bucket.clone(), key: SOURCE.to_owned() };
        inspector.put_body(last, &source, self.body.clone(), Condition::Always).await;
        for copier in copiers {
            let opened = inspector.open(*copier, &source).await;
            let opened = opened.ok_or("the source was not found")?;
            self.client_requests.insert(*copier, ClientRequest::Copy(opened));
        }
        inspector.delete(last, &source, Condition::Always).await;
        let version = self.reference(last)?.version;
        self.inquiry(last)?.send(&self.world.cluster, self.collector).await;
        for node in 0..self.replicas {
            self.gc.drop_reference(node, version).await?;
            self.gc.delete(node).await?;
        }
        Ok(())
    }

    /// Adds the block to the intercepted rows. If the block moves, the model writes rows in one step, so their messages
    /// are not held.
    pub(crate) fn add_to_rows(&self, mut rows: Rows, plan: &ReplayPlan) -> Rows {
        rows.block = Some((self.name, self.partition));
        if plan.layouts.len() > 1 {
            rows.by_key.clear();
        }
        rows
    }

    /// Takes the pending copy or inquiry at this node, if any.
    pub(crate) fn client_request(&mut self, node: usize) -> Option<ClientRequest> {
        self.client_requests.remove(&node)
    }

    /// Prepares the collector's inquiry into whether the version that node `node` stored last is dead.
    pub(super) fn prepare_inquiry(&mut self, node: usize) -> Result<(), String> {
        let inquiry = self.inquiry(node)?;
        self.client_requests.insert(self.collector, ClientRequest::Inquiry(inquiry));
        Ok(())
    }

    fn inquiry(&self, node: usize) -> Result<Inquiry, String> {
        Ok(self.gc.inquiry(self.reference(node)?, &self.body.1))
    }

    fn reference(&self, node: usize) -> Result<BlockReference, String> {
        let reference = self.interceptor.reference(node);
        reference.ok_or_else(|| "no reference was sent for that version".to_owned())
    }

    /// Checks that a node that left the partition has dropped its references. The data may remain for a while.
    pub(super) fn check_references_dropped(&self, node: usize) -> Result<(), String> {
        if self.replica(node).references.is_empty() {
            Ok(())
        } else {
            Err(format!("{} keeps its references", node_name(node)))
        }
    }

    /// Delivers a request, and crashes and restarts the node as soon as it has written anything to disk.
    async fn crash_during_write(&self, node: usize, request: u64) -> Result<(), String> {
        let before = self.replica(node);
        self.interceptor.release(request);
        let mut waited = Duration::ZERO;
        while self.replica(node) == before {
            if waited >= START_TIMEOUT {
                return Err(format!("{} writes nothing", node_name(node)));
            }
            self.world.sim.sleep(POLL_INTERVAL).await;
            // Let the node finish everything that it does at this instant before checking.
            tokio::task::yield_now().await;
            waited += POLL_INTERVAL;
        }
        let cluster = &self.world.cluster;
        cluster.node(node).crash();
        // Discard any write that the node had started next.
        cluster.row_disk(node).crash();
        cluster.start(node);
        Ok(())
    }

    /// Compares the disks with the model's replicas.
    pub(crate) fn compare(&self, model_replicas: &[BlockReplica]) -> Result<(), String> {
        let actual = model_replicas.iter().map(|modelled| self.replica(modelled.node.into()));
        let mut pairs = model_replicas.iter().zip(actual);
        match pairs.find(|(modelled, actual)| *modelled != actual) {
            Some((modelled, actual)) => Err(format!(
                "the model's {} has {}, the node {}",
                node_name(actual.node.into()),
                describe_replica(modelled),
                describe_replica(&actual)
            )),
            None => Ok(()),
        }
    }

    /// Reports data that has neither a reference nor a mark, because it would never be deleted.
    pub(super) fn check_orphaned_data(&self) {
        let mark = stored::mark(self.partition, self.name);
        let is_orphaned = |node: &usize| {
            let replica = self.replica(*node);
            let is_marked = self.world.cluster.row_disk(*node).durable(&mark).is_some();
            replica.data == Data::Verified && replica.references.is_empty() && !is_marked
        };
        for node in (0..self.replicas).filter(is_orphaned) {
            let problem = format!("{} has data without a reference or a mark", node_name(node));
            self.world.journal.fail(problem);
        }
    }

    /// The durable state of the block on a node.
    fn replica(&self, node_index: usize) -> BlockReplica {
        let cluster = &self.world.cluster;
        let has_reference = |coordinator: &usize| {
            let reference = self.interceptor.reference(*coordinator);
            let key = reference.map(|reference| stored::reference(self.partition, self.name, reference.version));
            key.is_some_and(|key| cluster.row_disk(node_index).durable(&key).is_some())
        };
        let op = |coordinator: usize| OpIndex(u8::try_from(coordinator - self.replicas).unwrap_or(u8::MAX));
        BlockReplica {
            node: u8::try_from(node_index).unwrap_or(u8::MAX),
            references: (self.replicas..self.collector).filter(has_reference).map(op).collect(),
            data: if cluster.block_disk(node_index).has(self.name) { Data::Verified } else { Data::Absent },
        }
    }
}

impl Replay<'_> {
    /// Takes a step that exists only in scenarios of blocks.
    pub(super) async fn take_block_step(&mut self, action: BlockAction) -> Result<(), String> {
        let store_request = RequestSummary { row: None, kind: RequestKind::Keep };
        match action {
            BlockAction::Inquire(op) => self.harness.inquire(op),
            BlockAction::Cut { op, node } => {
                self.harness.start(op);
                let request = self.request(op, node, store_request, MessageAge::Newest).await?;
                self.blocks()?.crash_during_write(node.into(), request).await
            }
            BlockAction::Drop { op, node } => {
                let blocks = self.blocks()?;
                let version = blocks.reference(self.harness.coordinator_of(op))?.version;
                blocks.gc.drop_reference(node.into(), version).await
            }
            BlockAction::Notice => Err("nodes hold the block's lock from the check until the deletion".to_owned()),
            BlockAction::Delete { node } => self.blocks()?.gc.delete(node.into()).await,
            BlockAction::Fetch { node } => self.fetch(node).await,
        }
    }

    /// Delivers a syncing node's request for the block's data, to whichever replica it was sent, and then the reply.
    async fn fetch(&self, node: u8) -> Result<(), String> {
        let request = RequestSummary { row: None, kind: RequestKind::Fetch };
        let interceptor = &self.harness.interceptor;
        let mut waited = Duration::ZERO;
        loop {
            let mut paths = (0..self.plan.replicas).map(|holder| (node.into(), holder.into()));
            if let Some(request) = paths.find_map(|path| interceptor.request(path, request, MessageAge::Newest)) {
                let (reply, _) = interceptor.deliver(request).await.ok_or("no replica replies to the fetch")?;
                interceptor.release(reply);
                return Ok(());
            }
            if waited >= START_TIMEOUT {
                return Err(format!("{} fetches nothing", node_name(node.into())));
            }
            self.simulation.sleep(POLL_INTERVAL).await;
            waited += POLL_INTERVAL;
        }
    }

    fn blocks(&self) -> Result<&Blocks, String> {
        self.harness.blocks.as_ref().ok_or_else(|| "the scenario has no block".to_owned())
    }
}

/// Describes a replica of the block.
fn describe_replica(replica: &BlockReplica) -> String {
    let data = match replica.data {
        Data::Verified => "the data",
        Data::Absent => "no data",
    };
    if replica.references.is_empty() {
        format!("{data} and no reference")
    } else {
        format!("{data} and references of {:?}", replica.references)
    }
}
