//! Replays a scenario, a fixed sequence of steps from the model checker, on real processes, with approximately the same
//! order of operations, message losses and crashes.
//!
//! As in the simulation (`simulation::scenario`), each operation is sent to a dedicated node without a role, and the
//! nodes that correspond to the model's replicas store everything. Their links pass through proxies that hold all
//! traffic. A step briefly opens one link, in one or both directions. Messages therefore pass in the scenario's order
//! as far as TCP allows: on one link, none overtakes another. Only the clients' responses are checked, not the
//! replicas' replies, so no other part of the scenario is certain to have happened.
//!
//! If layouts change, the links between replicas are held too. The operator elects or forces a layout when the first
//! node is due to learn it, while the links between the previous layout's replicas are open. Other nodes learn of the
//! layout, and of finished syncs, when a step opens a link to them. All partitions move together.
//!
//! Tombstone purging and block collection are configured to be due immediately. They need peers, which a node reaches
//! only when a step opens its links.
//!
//! Some scenarios need more than control of the links:
//!
//! - Clocks are set if the binary is `trellis-seeded` and no tombstones are purged.
//! - Objects that share a block start with the same MiB. A node that must crash while storing a block is killed as soon
//!   as its data directory grows.
//! - Each candidate in an election applies a different layout, and no two may be elected under the same version.
//! - A layout is forced with `trellis layout force`, or elected if the nodes report that no force is needed. Writes
//!   that were acknowledged earlier are then treated as having unknown outcomes.
//!
//! In the model's [`ReplayPlan`], `ops` are the operations and `beats` are the steps.

mod clients;
mod steps;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use trellis_model::operations::value::OpIndex;
use trellis_model::worlds::rows::{Collection, ReplayPlan};

use super::experiment::ExperimentError;
use super::operator::{Operator, TRANSITION_TIMEOUT};
use super::{INSPECTOR, Outcome, WorkloadError, prepare, read_with_retries};
use crate::clock::Clock;
use crate::cluster::{CLOCK_SKEW_VARIABLE, Cluster, Flow, Harness, Launch, Shape, Wiring, binary_contains};
use crate::history::{self, Action, Condition, Operation};
use crate::s3client::{Recorder, Session, Target};
use clients::{Candidates, PREFIX, SOURCE, source_body};

/// How long a coordinator waits for slow replicas. A step waits this long if an operation times out in the scenario.
const STRAGGLER_TIMEOUT_MS: u64 = 1_000;
/// How long after its start an upload may refer to its blocks. No scenario takes longer to store them.
const UPLOAD_DEADLINE: Duration = Duration::from_secs(5);
/// One unit of the model's clocks, if the binary supports setting its clock.
const CLOCK_STEP_MS: u64 = 10;

/// Replays scenarios on real processes.
#[derive(Clone, Debug)]
pub struct ScenarioRunner {
    /// The `trellis` binary.
    pub binary: PathBuf,
    /// The directory for the nodes' configurations and data.
    pub directory: PathBuf,
    /// Environment variables for all processes.
    pub environment: Vec<(String, String)>,
}

impl ScenarioRunner {
    /// Replays the scenario, and checks the clients' responses.
    pub async fn run(&self, plan: &ReplayPlan) -> Result<Outcome, ExperimentError> {
        let mut replay = Replay::begin(self, plan).await?;
        let steps = replay.take_steps().await?;
        replay.finish(steps).await
    }

    fn launch(&self, plan: &ReplayPlan) -> Launch {
        let nodes = u16::from(plan.replicas) + u16::try_from(plan.ops.len()).unwrap_or(0);
        Launch {
            binary: self.binary.clone(),
            directory: self.directory.clone(),
            nodes,
            shape: Shape::Servers,
            trace: None,
            harness: Harness {
                links: Wiring::Proxied,
                settings: settings(plan),
                environment: self.environment.clone(),
                ..Harness::default()
            },
        }
    }
}

/// The node configuration. As far as possible, no timer fires except for the background work that the scenario needs.
fn settings(plan: &ReplayPlan) -> String {
    let purging = match plan.collection {
        Collection::Off => "",
        Collection::On | Collection::OthersToo => "clock_skew_max_ms = 100\ntombstone_age_s = 1\n",
    };
    let collecting = match plan.block {
        None => String::new(),
        Some(_) => format!(
            "upload_timeout_min_s = {}\nupload_min_rate_kib_s = 64\n\
             gc_interval_ms = 10\ngc_grace_ms = 0\ngc_steps_per_s = 1000000\n",
            UPLOAD_DEADLINE.as_secs()
        ),
    };
    format!(
        "[limits]\nrequest_deadline_ms = 60000\n\
         straggler_timeout_ms = {STRAGGLER_TIMEOUT_MS}\nblock_bytes = {}\n\
         linger_ms = 60000\ncontention_backoff_max_ms = 1\nmetadata_cache_ttl_ms = 600000\n{purging}{collecting}\
         [links.timing]\npeer_timeout_ms = 600000\n",
        clients::BLOCK_BYTES
    )
}

/// A replay in progress.
struct Replay<'a> {
    plan: &'a ReplayPlan,
    operator: Operator,
    /// The number of the scenario's layouts that have been applied.
    elected: usize,
    /// The replicas that have learned the newest of those layouts.
    informed: BTreeSet<usize>,
    cluster: Cluster,
    target: Target,
    recorder: Arc<Recorder>,
    /// The sessions of the operations that have not started yet.
    sessions: Vec<Option<Session>>,
    clients: JoinSet<()>,
    /// The time since the latest operation started.
    last_start: Clock,
    /// The proposed layouts that were reported as elected.
    candidates: Candidates,
    /// When a layout was forced, in the time of the history.
    forced_at: Option<u64>,
}

impl<'a> Replay<'a> {
    async fn begin(runner: &ScenarioRunner, plan: &'a ReplayPlan) -> Result<Self, ExperimentError> {
        let setup_failed = |reason: &str| WorkloadError::NotServing {
            action: "apply the scenario's first layout",
            last_response: reason.to_owned(),
        };
        let mut cluster = Cluster::start(&runner.launch(plan)).await?;
        let operator = Operator::manual(&runner.binary, &runner.directory, u16::try_from(cluster.len()).unwrap_or(0));
        let all_replicas = || (0..plan.replicas).collect();
        let first = plan.layouts.first().cloned().unwrap_or_else(all_replicas);
        let applied = operator.apply_layout(1, &node_numbers(&first)).await;
        if applied.is_none() {
            return Err(setup_failed("the first layout was not applied").into());
        }
        if let Some(unfinished) = operator.wait_until_settled(TRANSITION_TIMEOUT).await {
            return Err(setup_failed(&unfinished).into());
        }
        let earliest = plan.clocks.iter().min().copied().unwrap_or(0);
        // Purging tombstones quickly requires nearly synchronised clocks.
        let can_set_clocks =
            plan.collection == Collection::Off && binary_contains(&runner.binary, CLOCK_SKEW_VARIABLE).unwrap_or(false);
        for (op, clock) in plan.clocks.iter().enumerate().filter(|_| can_set_clocks) {
            let coordinator = usize::from(plan.replicas) + op;
            let ahead_ms = (clock - earliest) * CLOCK_STEP_MS;
            cluster.set_clock(coordinator, i64::try_from(ahead_ms).unwrap_or(0));
            cluster.kill(coordinator).await?;
            cluster.restart_process(coordinator)?;
            cluster.wait_until_ready(coordinator).await?;
        }
        let recorder = Arc::new(Recorder::start());
        let (mut setup_session, target) = prepare(cluster.target(), &recorder).await?;
        if plan.block.is_some() {
            setup_session.put(SOURCE, source_body(), Condition::Always).await;
        }
        let mut sessions = Vec::new();
        for op in 0..plan.ops.len() {
            let coordinator_target =
                Target { endpoints: vec![target.endpoints[usize::from(plan.replicas) + op].clone()], ..target.clone() };
            let number = u32::try_from(op + 1).unwrap_or(INSPECTOR);
            let mut session = Session::new(number, &coordinator_target, &recorder);
            // This read puts the bucket into the node's cache.
            read_with_retries(&mut session, "elsewhere").await?;
            sessions.push(Some(session));
        }
        for node in &plan.dead {
            cluster.kill(usize::from(*node)).await?;
        }
        let replay = Replay {
            plan,
            operator,
            elected: 1,
            informed: BTreeSet::new(),
            cluster,
            target,
            recorder,
            sessions,
            clients: JoinSet::new(),
            last_start: Clock::start(),
            candidates: Candidates::default(),
            forced_at: None,
        };
        let replicas = 0..usize::from(plan.replicas);
        for op in 0..plan.ops.len() {
            let coordinator = replay.coordinator_of(op);
            replicas.clone().for_each(|node| replay.set_link(coordinator, node, Flow::Stalled, Flow::Stalled));
        }
        // In other scenarios, the replicas exchange no relevant messages.
        if plan.layouts.len() > 1 || plan.block.is_some() || plan.collection != Collection::Off {
            replay.set_links_among(replicas, Flow::Stalled);
        }
        Ok(replay)
    }

    fn coordinator_of(&self, op: usize) -> usize {
        usize::from(self.plan.replicas) + op
    }

    /// Where an operation or a sync runs.
    fn sender(&self, op: OpIndex) -> usize {
        self.plan.syncer(op).map_or_else(|| self.coordinator_of(op.0.into()), usize::from)
    }

    fn set_link(&self, from: usize, to: usize, outbound: Flow, inbound: Flow) {
        self.cluster.set_flow(from, to, outbound);
        self.cluster.set_flow(to, from, inbound);
    }

    fn set_links_among(&self, nodes: impl Iterator<Item = usize> + Clone, flow: Flow) {
        for from in nodes.clone() {
            let others = nodes.clone().filter(|to| *to != from);
            others.for_each(|to| self.cluster.set_flow(from, to, flow));
        }
    }

    /// Opens all links, waits for all clients, and reads every object once more if a usable layout remains.
    async fn finish(mut self, steps_taken: usize) -> Result<Outcome, ExperimentError> {
        self.cluster.open_links();
        while self.clients.join_next().await.is_some() {}
        let lost = self.plan.force.iter().flat_map(|force| &force.lost);
        let down: BTreeSet<u8> = self.plan.dead.iter().chain(lost).copied().collect();
        let up = (0..self.plan.replicas).find(|node| !down.contains(node)).unwrap_or(0);
        let inspected =
            Target { endpoints: vec![self.target.endpoints[usize::from(up)].clone()], ..self.target.clone() };
        let mut inspector = Session::new(INSPECTOR, &inspected, &self.recorder);
        let steps = self.plan.beats.len();
        let mut summary = format!("scenario: {steps_taken} of {steps} steps taken");
        let force = self.plan.force.as_ref().filter(|_| self.forced_at.is_some());
        if force.is_some_and(|force| self.elected < usize::from(force.layout)) {
            summary += "; the newest layout still has lost nodes, so the final reads were skipped";
        } else {
            for object in 0..self.plan.keys {
                read_with_retries(&mut inspector, &format!("{PREFIX}{object:02}")).await?;
            }
        }
        let no_steps = (steps_taken == 0).then(|| "no step of the scenario has a counterpart".to_owned());
        if let Some(forced_at) = self.forced_at {
            let (mut history, contradictions) = self.recorder.take();
            mark_unknown_before(&mut history, forced_at);
            self.recorder.resume(history);
            contradictions.into_iter().for_each(|description| self.recorder.record_contradiction(description));
        }
        let violations = no_steps.into_iter().chain(self.candidates.contradiction());
        Ok(Outcome::check(&self.recorder, violations.collect(), summary))
    }
}

/// Converts the model's node indices to the operator's node numbers, which start at one.
fn node_numbers(nodes: &[u8]) -> Vec<u16> {
    nodes.iter().map(|node| u16::from(*node) + 1).collect()
}

/// Gives the writes before a forced layout unknown outcomes, and removes the reads before it. An acknowledged write may
/// have been stored only on lost nodes.
fn mark_unknown_before(history: &mut Vec<Operation>, forced_at: u64) {
    history.retain(|operation| {
        operation.call >= forced_at || matches!(operation.action, Action::Put { .. } | Action::Delete { .. })
    });
    for operation in history.iter_mut().filter(|operation| operation.call < forced_at) {
        operation.response_time = None;
        operation.outcome = history::Outcome::Unknown { reason: "a layout was forced later".to_owned() };
    }
}
