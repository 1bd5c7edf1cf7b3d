//! The participants of a [scenario replay](super): the replicas, and a coordinator node and a client for each
//! operation.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use trellis_env::simulation::{SimulatedNode, Simulation};
use trellis_locks::Mutex;
use trellis_model::operations::coordinator::Outcome as ModelOutcome;
use trellis_model::operations::script::{Kind, ScriptOp};
use trellis_model::operations::value::{Condition as Guard, OpIndex};
use trellis_model::worlds::rows::ReplayPlan;
use trellis_s3api::bucket::BucketInfo;
use trellis_spec::layout::Member;

use super::blocks::Blocks;
use super::client::{Client, ClientRequest};
use super::election;
use super::layouts::{self, LayoutSequence};
use super::limits::{self, CLOCK_UNIT};
use super::purger::Purger;
use crate::history::{Condition, Operation, Outcome};
use crate::simulation::World;
use crate::simulation::clients::session::{ObjectPath, Session, Size, WaitMode};
use crate::simulation::cluster::SimulatedCluster;
use crate::simulation::config::forced::Forced;
use crate::simulation::config::params::Params;
use crate::simulation::config::sim::SimHandle;
use crate::simulation::inspection::{Inspection, readable};
use crate::simulation::interceptor::Interceptor;
use crate::simulation::interceptor::subject::{Rows, Subject};
use crate::simulation::records::counters::Counters;
use crate::simulation::records::journal::{Journal, MAIN_BUCKET};
use crate::simulation::records::ledger::Ledger;

/// The maximum number of nodes, including the one for the final checks.
const NODES_MAX: usize = 10;
/// The most buckets that are created in search of one that lands in a suitable partition.
const BUCKETS_MAX: usize = 20;
/// The time in which all messages of the setup arrive, before the first step.
const SETUP_TIME: Duration = Duration::from_secs(5);
/// The time allowed for operations to finish after the last step.
const FINISH_TIMEOUT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The cluster and the clients of one replay.
pub(super) struct Harness {
    pub(crate) interceptor: Interceptor,
    /// Present if the scenario has more than one layout.
    pub(super) sequence: Option<LayoutSequence>,
    pub(crate) purger: Purger,
    /// Present if the scenario concerns a block.
    pub(crate) blocks: Option<Blocks>,
    inspection: Inspection,
    /// The nodes that crash when a layout is forced.
    lost: Vec<u8>,
    /// The model's operations.
    operations: Vec<ScriptOp>,
    replicas: usize,
    world: World,
    client_host: SimulatedNode,
    bucket: BucketInfo,
    sessions: Vec<Arc<Session>>,
    /// The body that each operation writes, with its ETag.
    bodies: Vec<(Bytes, String)>,
    progress: Vec<Progress>,
    received: Arc<Mutex<BTreeMap<usize, Outcome>>>,
}

/// The progress of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Progress {
    Waiting,
    Started,
    /// Its client received the same response as in the model.
    Matched,
}

impl Harness {
    /// Sets up the cluster and the clients, or returns why the scenario cannot be replayed.
    pub(crate) async fn begin(plan: &ReplayPlan, simulation: &Simulation) -> Result<Self, &'static str> {
        let replicas = usize::from(plan.replicas);
        let op_count = plan.ops.len();
        // One more node runs the setup and the final checks.
        let nodes = replicas + op_count + 1;
        if nodes > NODES_MAX {
            return Err("it has more operations than there are nodes to coordinate them");
        }
        let sim = SimHandle::new(simulation, Forced::default());
        let interceptor = Interceptor::new(simulation);
        // The disks are compared with the acknowledged values only if layouts change or blocks can be deleted.
        let inspects_disks = plan.layouts.len() > 1 || plan.block.is_some();
        let params = Params::for_scenario(nodes, plan.replicas, inspects_disks, limits::shared_limits(plan));
        let limits = (0..nodes).map(|node_index| limits::node_limits(plan, node_index));
        let first_layout = |members: &[Member]| layouts::first_layout(plan, &params, members);
        let journal = Journal::new(simulation);
        let counters = Counters::default();
        let cluster =
            SimulatedCluster::for_scenario(simulation, &params, first_layout, limits.collect(), &interceptor, &journal);
        let world = World {
            sim,
            params,
            cluster: Arc::new(cluster),
            journal,
            ledger: Ledger::default(),
            counters,
            errors: Default::default(),
            status_pause: Default::default(),
            retention: Default::default(),
        };
        for (op, clock) in plan.clocks.iter().enumerate() {
            let ahead = CLOCK_UNIT * u32::try_from(*clock).unwrap_or(0);
            let ahead_us = i64::try_from(ahead.as_micros()).unwrap_or(i64::MAX);
            world.cluster.set_clock(replicas + op, ahead_us, 0);
        }
        let bucket = create_bucket(&world, plan).await.ok_or("no bucket could be created")?;
        world.sim.sleep(SETUP_TIME).await;
        let keys: Vec<String> = (0..plan.keys).map(key).collect();
        let rows = Rows::of(&bucket, &keys, world.cluster.first_layout());
        let purger = Purger::of(&world, &rows);
        let blocks = match &plan.block {
            Some(scenario) => Some(Blocks::begin(plan, scenario, (&world, &interceptor), &bucket).await?),
            None => None,
        };
        let is_election = plan.ops.iter().any(|operation| operation.kind == Kind::Elect);
        interceptor.begin(match &blocks {
            Some(blocks) => Subject::Rows(blocks.add_to_rows(rows, plan)),
            None if is_election => Subject::NextLayout,
            None => Subject::Rows(rows),
        });
        let sequence = match plan.layouts.len() {
            0 | 1 => None,
            _ => Some(LayoutSequence::begin(plan, &world, &interceptor, &keys)?),
        };
        plan.dead.iter().for_each(|node| world.cluster.node(usize::from(*node)).crash());
        let session = |op: usize| Arc::new(Session::new(u32::try_from(op + 1).unwrap_or(0), &world, WaitMode::Forever));
        let sessions: Vec<Arc<Session>> = (0..op_count).map(session).collect();
        let bodies = match &blocks {
            Some(blocks) => vec![blocks.body.clone(); op_count],
            None => sessions.iter().map(|session| body(session, &sequence)).collect(),
        };
        Ok(Harness {
            bodies,
            interceptor,
            sequence,
            purger,
            blocks,
            inspection: Inspection::default(),
            lost: plan.force.as_ref().map_or_else(Vec::new, |force| force.lost.clone()),
            operations: plan.ops.clone(),
            replicas,
            client_host: simulation.node("clients"),
            bucket,
            sessions,
            progress: vec![Progress::Waiting; op_count],
            received: Arc::default(),
            world,
        })
    }

    /// The node that coordinates an operation.
    pub(super) fn coordinator_of(&self, op: OpIndex) -> usize {
        self.replicas + usize::from(op.0)
    }

    /// Sends the request of an operation, unless it has already been sent.
    pub(crate) fn start(&mut self, op: OpIndex) {
        let index = usize::from(op.0);
        if self.progress.get(index) != Some(&Progress::Waiting) {
            return;
        }
        self.progress[index] = Progress::Started;
        let client = Client {
            session: self.sessions[index].clone(),
            node: self.coordinator_of(op),
            path: self.path(self.operations[index].key.0),
            body: self.bodies[index].clone(),
        };
        let received = self.received.clone();
        let client_request = self.client_request(index);
        let request = async move {
            let outcome = client.send(client_request).await;
            received.lock().insert(index, outcome);
        };
        self.client_host.env().spawner.spawn("client", Box::pin(request));
    }

    /// Makes the collector check whether the version of an operation is dead (can never be read again). This can be
    /// repeated.
    pub(super) fn inquire(&mut self, op: OpIndex) -> Result<(), String> {
        let collector = self.operations.len() - 1;
        let node = self.coordinator_of(op);
        let blocks = self.blocks.as_mut().ok_or("there is no collector")?;
        blocks.prepare_inquiry(node)?;
        self.received.lock().remove(&collector);
        self.progress[collector] = Progress::Waiting;
        self.start(OpIndex(u8::try_from(collector).unwrap_or(u8::MAX)));
        Ok(())
    }

    /// The request that the client of an operation sends.
    fn client_request(&mut self, op: usize) -> ClientRequest {
        let node = self.replicas + op;
        if let Some(client_request) = self.blocks.as_mut().and_then(|blocks| blocks.client_request(node)) {
            return client_request;
        }
        match self.operations[op].kind {
            Kind::Write => ClientRequest::Put(Condition::Always),
            Kind::Put(guard) => ClientRequest::Put(self.condition(guard)),
            Kind::Delete => ClientRequest::Delete(Condition::Always),
            Kind::Remove(guard) => ClientRequest::Delete(self.condition(guard)),
            Kind::Read | Kind::Head => ClientRequest::Get,
            Kind::List => ClientRequest::List,
            Kind::DropBucket => ClientRequest::RemoveBucket,
            Kind::Elect => {
                ClientRequest::Election(Box::new(election::candidate(self.world.cluster.first_layout(), op)))
            }
            Kind::Again(_) => ClientRequest::Nothing,
        }
    }

    fn condition(&self, guard: Guard) -> Condition {
        match guard {
            Guard::Absent => Condition::Absent,
            Guard::Present => Condition::Present,
            Guard::WrittenBy(op) => Condition::Is(self.bodies[usize::from(op.0)].1.clone()),
        }
    }

    fn path(&self, object: u8) -> ObjectPath {
        ObjectPath { bucket: self.bucket.clone(), key: key(object) }
    }

    /// Crashes the nodes that the forced layout declares lost.
    pub(super) fn crash_lost_nodes(&self) {
        let lost = self.lost.iter().map(|node| usize::from(*node));
        lost.for_each(|node| self.world.cluster.node(node).crash());
    }

    /// Crashes the coordinator of an operation.
    pub(crate) fn crash(&self, op: OpIndex) {
        self.world.cluster.node(self.coordinator_of(op)).crash();
    }

    /// The outcome that an operation's client has received, if any.
    pub(crate) fn received(&self, op: OpIndex) -> Option<Outcome> {
        self.received.lock().get(&usize::from(op.0)).cloned()
    }

    /// Compares a client's outcome with the model's. If the model's operation gives up because it has reached the
    /// model's limit on ballots or rounds, its coordinator is crashed.
    pub(crate) async fn expect_outcome(&mut self, op: OpIndex, model_outcome: &ModelOutcome) -> Result<(), String> {
        let is_abandoned = matches!(model_outcome, ModelOutcome::Unknown | ModelOutcome::Nothing);
        if is_abandoned && self.received(op).is_none() {
            self.crash(op);
            self.world.sim.sleep(POLL_INTERVAL).await;
        }
        let Some(received) = self.received(op) else {
            let pending = self.interceptor.describe_requests(self.coordinator_of(op));
            return Err(format!("#{} has no response; {pending}", op.0));
        };
        if !self.outcomes_match(model_outcome, &received) {
            return Err(format!("#{} received {received:?}", op.0));
        }
        self.progress[usize::from(op.0)] = Progress::Matched;
        self.record_view(op);
        Ok(())
    }

    /// Records the newest layout under which a write can have been acknowledged. Nodes that sync for a newer layout
    /// must hold that write.
    fn record_view(&self, op: OpIndex) {
        let view = self.sequence.as_ref().and_then(|sequence| sequence.view(self.coordinator_of(op)));
        if let Some(view) = view {
            self.world.ledger.limit_layout(&self.bodies[usize::from(op.0)].1, view.hi);
        }
    }

    fn outcomes_match(&self, model_outcome: &ModelOutcome, received: &Outcome) -> bool {
        let etag_of = |op: &OpIndex| self.bodies[usize::from(op.0)].1.as_str();
        match (model_outcome, received) {
            (ModelOutcome::Wrote | ModelOutcome::Dropped, Outcome::Done) => true,
            (ModelOutcome::Refused(_), Outcome::Refused) => true,
            (ModelOutcome::Found(None), Outcome::NotFound) => true,
            (ModelOutcome::Found(Some(writer)), Outcome::Found { value }) => value == etag_of(writer),
            (ModelOutcome::Listed(rows), Outcome::Page { entries, .. }) => {
                rows.iter().map(|(_, writer)| etag_of(writer)).eq(entries.iter().map(|entry| entry.value.as_str()))
            }
            (ModelOutcome::Unknown | ModelOutcome::Nothing, Outcome::Unknown { .. } | Outcome::Failed { .. }) => true,
            (ModelOutcome::Wrote | ModelOutcome::Refused(_) | ModelOutcome::Found(_) | ModelOutcome::Listed(_), _) => {
                false
            }
            (ModelOutcome::Dropped | ModelOutcome::Synced | ModelOutcome::Unknown | ModelOutcome::Nothing, _) => false,
        }
    }

    /// An operation whose client has received an outcome that the model's client has not.
    pub(super) fn unexpected_outcome(&self) -> Option<(OpIndex, Outcome)> {
        let received = self.received.lock();
        let unexpected = |(op, _): &(&usize, &Outcome)| self.progress[**op] != Progress::Matched;
        let (op, outcome) = received.iter().find(unexpected)?;
        Some((OpIndex(u8::try_from(*op).ok()?), outcome.clone()))
    }

    /// Compares the disks with the acknowledged operations. This runs after each step.
    pub(super) fn inspect(&mut self) {
        if let Some(sequence) = &self.sequence {
            sequence.outdate_syncs();
        }
        if let Some(blocks) = &self.blocks {
            blocks.check_orphaned_data();
            if self.sequence.is_none() {
                readable::check(&self.world, &self.path(0).name());
            }
        }
        self.inspection.inspect(&self.world);
    }

    /// Releases all messages, waits for all responses, and reads every object once more. Returns the history and the
    /// failed checks.
    pub(super) async fn finish(mut self) -> (Vec<Operation>, Vec<String>) {
        self.interceptor.end();
        if let Some(sequence) = &self.sequence {
            sequence.finish_transitions(&mut self.inspection).await;
        }
        let started = self.progress.iter().filter(|progress| **progress != Progress::Waiting).count();
        let mut waited = Duration::ZERO;
        while self.received.lock().len() < started && waited < FINISH_TIMEOUT {
            self.world.sim.sleep(POLL_INTERVAL).await;
            waited += POLL_INTERVAL;
        }
        if self.received.lock().len() < started {
            self.world.journal.fail("a client has no response after all messages were released".to_owned());
        }
        self.inspection.inspect(&self.world);
        let inspector = Session::new(0, &self.world, WaitMode::Forever);
        let last = self.replicas + self.operations.len();
        let objects = self.operations.iter().map(|operation| operation.key.0 + 1).max().unwrap_or(0);
        for object in 0..objects {
            inspector.get(last, &self.path(object)).await;
        }
        if let Some(contradiction) = election::contradiction(&self.world.cluster) {
            self.world.journal.fail(contradiction);
        }
        self.world.journal.take()
    }
}

fn key(object: u8) -> String {
    format!("object-{object:02}")
}

/// Creates the scenario's bucket. If layouts change, its rows must be in a different partition from the bucket names.
async fn create_bucket(world: &World, plan: &ReplayPlan) -> Option<BucketInfo> {
    let inspector = Session::new(0, world, WaitMode::Forever);
    let last = world.cluster.len() - 1;
    for _ in 0..BUCKETS_MAX {
        inspector.create_bucket(last, MAIN_BUCKET).await;
        let bucket = world.journal.main_bucket()?;
        if plan.layouts.len() < 2 || layouts::is_in_suitable_partition(plan, world) {
            return Some(bucket);
        }
        inspector.remove_bucket(last, &bucket).await;
        world.journal.remove_bucket(&bucket);
    }
    None
}

/// The body that an operation writes. If layouts change, its block is in a partition that does not move.
fn body(session: &Session, sequence: &Option<LayoutSequence>) -> (Bytes, String) {
    let is_stationary = |body: &Bytes| sequence.as_ref().is_none_or(|sequence| sequence.is_auxiliary(body));
    let mut bodies = std::iter::repeat_with(|| session.body(Size::Small));
    bodies.find(|(body, _)| is_stationary(body)).expect("the iterator is infinite")
}
