//! Replays the model's scenarios on complete nodes.
//!
//! A scenario that the model saved is a list of steps: which replica handles which request, which reply arrives, and
//! which client gives up. [`run_scenario`] makes nodes take the same steps in the same order. Each operation is
//! coordinated by a dedicated node that stores nothing, and whose clock is set as in the model. An interceptor holds
//! all messages about the scenario's rows until a step delivers them.
//!
//! After each step, the requests, replies and client responses are compared with the model. If they differ, the replay
//! has *diverged*, as correct nodes must at some step of a counterexample for a deliberately broken protocol. All held
//! messages are then released, and the history checkers validate the clients' responses.
//!
//! In the model's [`ReplayPlan`], `ops` are the operations and `beats` are the steps. The `cue` of a step is its
//! action, and `told` lists the responses that clients receive in it.
//!
//! # Approximations
//!
//! - No timer fires. Deadlines and intervals are hours long, unless an operation times out in the scenario. A minute
//!   then passes, for all operations that time out in it.
//! - The writes of a scenario reserve nothing. Every reservation therefore succeeds without reaching its replica.
//!   They also take a second stamp once a majority has rejected the first, so the other replicas then seem to reject it.
//! - A coordinator that gives up in the model crashes: its client gets no response, and its messages stay in flight.
//! - Reads of a bucket's row and gate are not held, because the model's deletion already knows the bucket whereas a
//!   node must read it. The contents of these rows are not compared. Scans of uploads, which the model does not have,
//!   are not held either.
//! - The replay diverges at a step that a node cannot be made to take: losing unflushed writes, choosing a ballot at a
//!   given moment, reading rows for a new replica before adopting that replica's layouts, or purging a row that the
//!   scenario does not name.
//! - Lost disks are not replayed. Nodes detect them through their periodic status messages, which the interceptor does
//!   not hold.

mod blocks;
mod client;
mod election;
mod gc;
mod harness;
mod layouts;
mod limits;
mod purger;

use std::collections::BTreeMap;
use std::fmt::{self, Display, Formatter};
use std::time::Duration;

use trellis_env::simulation::Simulation;
use trellis_model::operations::value::{Key, OpIndex};
use trellis_model::worlds::rows::{
    Action, ReplayAction, ReplayPlan, ReplayStep, ReplyDelivery, ReplySummary, RequestKind, RequestSummary, Verdict,
};

use super::interceptor::subject::{describe_request, without_content};
use super::interceptor::{MessageAge, node_name};
use crate::history::report::Report;
use crate::history::{self, Operation};
use harness::Harness;
use layouts::LayoutSequence;

/// The time allowed for the automatic consequences of a step, such as backoffs and resent requests.
const STEP_TIMEOUT: Duration = Duration::from_secs(3);
/// The polling interval during that time.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The time in which all direct effects of a step have happened.
const STEP_DELAY: Duration = Duration::from_millis(40);
/// The delay before an interrupted sync restarts.
const SYNC_RETRY_DELAY: Duration = Duration::from_millis(1);
/// The time allowed for transitions once all messages are released. Some cannot finish, because nodes are down.
const TRANSITION_TIMEOUT: Duration = Duration::from_secs(30);

/// The result of replaying a scenario.
#[derive(Debug)]
pub struct ScenarioReport {
    /// The scenario's claim and world.
    pub title: String,
    /// The number of steps in the scenario.
    pub steps: usize,
    /// The model's verdict on those steps.
    pub verdict: Verdict,
    /// Where and why the nodes diverged from the model, if they did.
    pub divergence: Option<Divergence>,
    /// The clients' requests and responses.
    pub history: Vec<Operation>,
    /// Descriptions of the violations. Empty if there are none.
    pub violations: Vec<String>,
}

/// The step at which the nodes behaved differently from the model.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Divergence {
    /// The number of the step, counted from one. Zero if the setup failed.
    pub step: usize,
    /// The model's description of the step.
    pub line: String,
    /// The difference.
    pub reason: String,
}

/// Replays a scenario on complete nodes.
pub fn run_scenario(title: String, plan: ReplayPlan, seed: u64) -> ScenarioReport {
    Simulation::run(seed, move |simulation| replay_and_check(title, plan, simulation))
}

async fn replay_and_check(title: String, plan: ReplayPlan, simulation: Simulation) -> ScenarioReport {
    let steps = plan.beats.len();
    let verdict = plan.verdict;
    let divergence = match Replay::begin(&plan, &simulation).await {
        Ok(mut replay) => {
            let divergence = replay.run_steps().await;
            let (history, mut violations) = replay.harness.finish().await;
            let history_verdict = history::check(&history);
            if !history_verdict.is_good() {
                let report = Report { verdict: &history_verdict, history: &history };
                violations.push(report.to_string());
            }
            return ScenarioReport { title, steps, verdict, divergence, history, violations };
        }
        Err(divergence) => Some(divergence),
    };
    ScenarioReport { title, steps, verdict, divergence, history: Vec::new(), violations: Vec::new() }
}

/// The divergence of a scenario that cannot be set up.
fn setup_failure(reason: &str) -> Divergence {
    Divergence { step: 0, line: "before the first step".to_owned(), reason: reason.to_owned() }
}

/// A replay in progress.
struct Replay<'a> {
    plan: &'a ReplayPlan,
    simulation: Simulation,
    harness: Harness,
    /// The number of replicas that have rejected the current stamp of each write.
    rejections: BTreeMap<OpIndex, u8>,
}

impl<'a> Replay<'a> {
    /// Sets up the replay, or returns why that is impossible.
    async fn begin(plan: &'a ReplayPlan, simulation: &Simulation) -> Result<Self, Divergence> {
        let harness = Harness::begin(plan, simulation).await.map_err(setup_failure)?;
        Ok(Replay { plan, simulation: simulation.clone(), harness, rejections: BTreeMap::new() })
    }

    /// Takes one step after another, until the nodes diverge.
    async fn run_steps(&mut self) -> Option<Divergence> {
        for (index, step) in self.plan.beats.iter().enumerate() {
            let result = match self.take_step(step).await {
                Ok(()) => self.compare(index, step).await,
                Err(reason) => Err(reason),
            };
            if let Err(reason) = result {
                return Some(Divergence { step: index + 1, line: step.line.clone(), reason });
            }
        }
        None
    }

    async fn take_step(&mut self, step: &ReplayStep) -> Result<(), String> {
        match &step.cue {
            ReplayAction::Message { op, node, asked: request, said: reply, heard: delivery } => {
                self.message(*op, *node, (*request, *reply), *delivery).await
            }
            ReplayAction::Receive { op, node } => {
                let path = (self.sender(*op), usize::from(*node));
                let held_reply = self.harness.interceptor.held_reply(path);
                let held_reply = held_reply.ok_or_else(|| format!("#{} has no pending reply", op.0))?;
                self.harness.interceptor.release(held_reply);
                Ok(())
            }
            ReplayAction::Late { op, node, asked: request } => {
                let op = op.ok_or("the message belongs to no known operation")?;
                self.deliver(op, *node, *request, MessageAge::Oldest).await.map(|_| ())
            }
            // Let the operation's straggler timeout expire, which is set in its node's limits.
            ReplayAction::StragglerTimeout(_) => {
                self.simulation.sleep(limits::STRAGGLER_TIMEOUT).await;
                Ok(())
            }
            // The coordinator crashes: its client gets no response, and its messages stay in flight.
            ReplayAction::GiveUp(op) => {
                self.harness.crash(*op);
                Ok(())
            }
            // Neither step needs an action: nodes learn a decided layout only in later steps, and a coordinator
            // continues automatically.
            ReplayAction::Decide | ReplayAction::GoOn(_) => Ok(()),
            ReplayAction::Force => {
                self.harness.crash_lost_nodes();
                Ok(())
            }
            ReplayAction::Learn { node } => self.sequence()?.learn(usize::from(*node)),
            ReplayAction::Retire { node, to } => self.sequence()?.retire(usize::from(*node), *to),
            ReplayAction::Drop { node } => {
                self.sequence()?.drop_rows(usize::from(*node)).await?;
                match &self.harness.blocks {
                    Some(blocks) => blocks.check_references_dropped(usize::from(*node)),
                    None => Ok(()),
                }
            }
            ReplayAction::Inform { op, node } => self.sequence()?.inform(self.sender(*op), usize::from(*node)),
            ReplayAction::Report { node, row } => self.harness.purger.report((*node).into(), *row).await,
            ReplayAction::Forget { node, row } => self.purge((*node).into(), *row).await,
            ReplayAction::Block(action) => self.take_block_step(*action).await,
            ReplayAction::Crash { .. } => Err("the loss of state in a crash cannot be replayed".to_owned()),
            ReplayAction::Other(action) => Err(unsupported_reason(*action).to_owned()),
        }
    }

    /// Makes a node purge the tombstone of a row. With one layout, the scenario has no report steps: all replicas
    /// report before any of them purges.
    async fn purge(&mut self, node: usize, row: Key) -> Result<(), String> {
        let purger = &mut self.harness.purger;
        if self.plan.layouts.len() < 2 {
            for node in 0..self.plan.replicas {
                purger.report(node.into(), row).await?;
            }
        }
        purger.purge(node, row).await
    }

    fn sequence(&self) -> Result<&LayoutSequence, String> {
        self.harness.sequence.as_ref().ok_or_else(|| "there is one layout".to_owned())
    }

    /// The node where an operation or a sync runs.
    fn sender(&self, op: OpIndex) -> usize {
        self.plan.syncer(op).map_or_else(|| self.harness.coordinator_of(op), usize::from)
    }

    async fn message(
        &mut self,
        op: OpIndex,
        node: u8,
        (request, expected): (RequestSummary, ReplySummary),
        delivery: ReplyDelivery,
    ) -> Result<(), String> {
        if self.sender(op) == usize::from(node) {
            return self.call_self(request).await;
        }
        self.harness.start(op);
        let (id, reply) = self.deliver(op, node, request, MessageAge::Newest).await?;
        let expected =
            if request.row.is_some_and(|row| row.0 >= self.plan.keys) { without_content(expected) } else { expected };
        if reply != expected {
            return Err(format!("the model's replica replies {expected:?}, the node {reply:?}"));
        }
        if delivery == ReplyDelivery::AtOnce {
            self.harness.interceptor.release(id);
            if (request.kind, reply) == (RequestKind::Write, ReplySummary::Nack) {
                self.count_rejection(op, request);
            }
        }
        Ok(())
    }

    /// Lets a write take its next stamp once a majority has rejected it.
    fn count_rejection(&mut self, op: OpIndex, request: RequestSummary) {
        let count = self.rejections.entry(op).or_default();
        *count += 1;
        if *count > self.plan.replicas / 2 {
            *count = 0;
            self.harness.interceptor.reject_undelivered(self.sender(op), request);
        }
    }

    /// Handles a node's request to itself. A syncing node pulls its own rows once its peers have had time to reply.
    /// Other requests to itself are served immediately.
    async fn call_self(&self, request: RequestSummary) -> Result<(), String> {
        if request.kind == RequestKind::Pull {
            self.simulation.sleep(limits::STRAGGLER_TIMEOUT).await;
        }
        Ok(())
    }

    /// Delivers an operation's request to a node. Returns the message's ID and the reply.
    async fn deliver(
        &self,
        op: OpIndex,
        node: u8,
        request: RequestSummary,
        age: MessageAge,
    ) -> Result<(u64, ReplySummary), String> {
        let request = self.request(op, node, request, age).await?;
        let delivered = self.harness.interceptor.deliver(request).await;
        delivered.ok_or_else(|| format!("{} does not reply to #{}", node_name(usize::from(node)), op.0))
    }

    /// Waits until an operation has sent a request to a node, and returns the message's ID.
    async fn request(&self, op: OpIndex, node: u8, request: RequestSummary, age: MessageAge) -> Result<u64, String> {
        let interceptor = &self.harness.interceptor;
        let from = self.sender(op);
        let mut waited = Duration::ZERO;
        loop {
            match interceptor.request((from, usize::from(node)), request, age) {
                Some(id) => return Ok(id),
                None if waited >= STEP_TIMEOUT => {
                    let request = describe_request(request);
                    let name = node_name(usize::from(node));
                    return Err(format!(
                        "#{} sends no {request} to {name}: {}",
                        op.0,
                        interceptor.describe_requests(from)
                    ));
                }
                None => self.simulation.sleep(POLL_INTERVAL).await,
            }
            waited += POLL_INTERVAL;
        }
    }

    /// Waits until a node reports itself synced, or fails after a timeout.
    async fn expect_synced(&self, node: usize, version: u8) -> Result<(), String> {
        let mut waited = Duration::ZERO;
        while !self.sequence()?.is_synced(node, version) {
            if waited >= STEP_TIMEOUT {
                return Err(format!("{} is not synced for layout {version}", node_name(node)));
            }
            self.simulation.sleep(POLL_INTERVAL).await;
            waited += POLL_INTERVAL;
        }
        Ok(())
    }

    /// Checks that the same clients receive the same responses as in the model at this step, and that no other client
    /// receives one.
    async fn compare(&mut self, index: usize, step: &ReplayStep) -> Result<(), String> {
        for (op, outcome) in &step.told {
            let mut waited = Duration::ZERO;
            while self.harness.received(*op).is_none() && waited < STEP_TIMEOUT {
                self.simulation.sleep(POLL_INTERVAL).await;
                waited += POLL_INTERVAL;
            }
            self.harness.expect_outcome(*op, outcome).await?;
        }
        for (node, version) in &step.synced {
            self.expect_synced((*node).into(), *version).await?;
        }
        self.simulation.sleep(STEP_DELAY).await;
        self.harness.inspect();
        if self.harness.sequence.is_some() {
            self.simulation.sleep(STEP_DELAY).await;
        }
        if let Some((op, outcome)) = self.harness.unexpected_outcome() {
            return Err(format!("#{} unexpectedly received {outcome:?}", op.0));
        }
        match (&self.harness.blocks, &self.plan.block) {
            (Some(blocks), Some(scenario)) => blocks.compare(&scenario.held[index]),
            (Some(_) | None, _) => Ok(()),
        }
    }
}

/// Why nodes cannot be made to take this action.
fn unsupported_reason(action: Action) -> &'static str {
    match action {
        Action::Restamp { .. } => "the time at which a node takes a stamp cannot be controlled",
        Action::Flush { .. } => "the time at which a disk flushes cannot be controlled",
        Action::Repair { .. } => "nodes have no such repair step",
        Action::ForgetOther { .. } => "rows outside the scenario do not exist and cannot be purged",
        Action::Snapshot { .. } => "the time at which a node reads for a reply cannot be controlled",
        Action::LoseDisk { .. } => "lost disks cannot be replayed",
        Action::Deliver { .. } | Action::Serve { .. } | Action::Receive { .. } => "it has a dedicated replay action",
        Action::Late { .. } | Action::StragglerTimeout { .. } | Action::GiveUp { .. } => {
            "it has a dedicated replay action"
        }
        Action::Learn { .. } | Action::Retire { .. } | Action::Drop { .. } => "it has a dedicated replay action",
        Action::Inform { .. } | Action::Decide | Action::GoOn { .. } => "it has a dedicated replay action",
        Action::Report { .. } | Action::Forget { .. } | Action::Crash { .. } => "it has a dedicated replay action",
    }
}

impl ScenarioReport {
    /// Whether no violation was found.
    pub fn is_good(&self) -> bool {
        self.violations.is_empty()
    }

    /// The number of steps in which the nodes behaved like the model.
    pub fn followed(&self) -> usize {
        self.divergence.as_ref().map_or(self.steps, |divergence| divergence.step.saturating_sub(1))
    }
}

impl Display for ScenarioReport {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}: the model's verdict is {:?}", self.title, self.verdict)?;
        writeln!(f, "followed to step {} of {}", self.followed(), self.steps)?;
        if let Some(Divergence { step, line, reason }) = &self.divergence {
            writeln!(f, "diverged at step {step}: {line}\n    but {reason}")?;
        }
        for violation in &self.violations {
            writeln!(f, "FAULT {violation}")?;
        }
        let summary = if self.is_good() { "no violations" } else { "BAD" };
        write!(f, "{} operations: {summary}", self.history.len())
    }
}
