//! Maps the steps of a [scenario](super) to actions: briefly opening a link, killing a process, or running an operator
//! command.

use std::path::Path;
use std::time::Duration;

use trellis_model::operations::script::Kind;
use trellis_model::operations::value::OpIndex;
use trellis_model::worlds::blocks;
use trellis_model::worlds::rows::{Action, ReplayAction, ReplyDelivery};

use super::{ExperimentError, Replay, STRAGGLER_TIMEOUT_MS, UPLOAD_DEADLINE, node_numbers};
use crate::clock::Clock;
use crate::cluster::Flow;

/// How long a step opens a link.
const OPEN_TIME: Duration = Duration::from_millis(150);
/// How long a node's links stay open for a round of background work, which starts every second.
const ROUND_TIME: Duration = Duration::from_millis(2_500);
/// The time allowed for a node to start writing a block.
const WRITE_START_TIMEOUT: Duration = Duration::from_secs(2);

/// Whether real processes can take a step.
#[derive(Clone, Copy, PartialEq, Eq)]
enum StepResult {
    Performed,
    Unsupported,
}

impl Replay<'_> {
    /// Takes steps until one has no counterpart, and returns how many were taken.
    pub(super) async fn take_steps(&mut self) -> Result<usize, ExperimentError> {
        for (steps_taken, step) in self.plan.beats.iter().enumerate() {
            if self.take_step(&step.cue).await? == StepResult::Unsupported {
                return Ok(steps_taken);
            }
        }
        Ok(self.plan.beats.len())
    }

    async fn take_step(&mut self, action: &ReplayAction) -> Result<StepResult, ExperimentError> {
        match action {
            ReplayAction::Message { op, node, heard: delivery, .. } => {
                self.start_and_reserve(*op).await;
                let inbound = match delivery {
                    ReplyDelivery::AtOnce => Flow::Open,
                    ReplyDelivery::NotYet => Flow::Stalled,
                };
                self.open_link(*op, *node, Flow::Open, inbound).await;
            }
            ReplayAction::Receive { op, node } => self.open_link(*op, *node, Flow::Stalled, Flow::Open).await,
            ReplayAction::Late { op: Some(op), node, .. } => {
                self.open_link(*op, *node, Flow::Open, Flow::Stalled).await
            }
            ReplayAction::StragglerTimeout(_) => tokio::time::sleep(Duration::from_millis(STRAGGLER_TIMEOUT_MS)).await,
            ReplayAction::GiveUp(op) => self.cluster.kill(self.coordinator_of(usize::from(op.0))).await?,
            ReplayAction::Block(action) => return self.take_block_step(*action).await,
            ReplayAction::Force => self.kill_lost_nodes().await?,
            ReplayAction::Learn { node } => return Ok(self.learn((*node).into()).await),
            ReplayAction::Retire { node, .. } => self.connect_to_informed((*node).into()).await,
            ReplayAction::Inform { op, node } => self.open_link(*op, *node, Flow::Open, Flow::Open).await,
            // A node drops rows automatically once it may.
            ReplayAction::Drop { .. } => tokio::time::sleep(OPEN_TIME).await,
            // A node queries all other replicas before it purges a tombstone.
            ReplayAction::Forget { node, .. } => self.connect((*node).into(), ROUND_TIME).await,
            ReplayAction::Report { .. } | ReplayAction::Decide | ReplayAction::GoOn(_) => {}
            ReplayAction::Crash { node } => self.crash((*node).into()).await?,
            // Nodes flush before they reply.
            ReplayAction::Other(Action::Flush { .. }) => {}
            ReplayAction::Late { op: None, .. } | ReplayAction::Other(_) => return Ok(StepResult::Unsupported),
        }
        Ok(StepResult::Performed)
    }

    async fn take_block_step(&mut self, action: blocks::BlockAction) -> Result<StepResult, ExperimentError> {
        match action {
            // The garbage collector can declare a version unreachable only after its upload's deadline has passed.
            blocks::BlockAction::Inquire(_) => {
                tokio::time::sleep(UPLOAD_DEADLINE.saturating_sub(self.last_start.elapsed())).await
            }
            blocks::BlockAction::Drop { node, .. } => self.connect(node.into(), ROUND_TIME).await,
            blocks::BlockAction::Delete { .. } => tokio::time::sleep(OPEN_TIME).await,
            blocks::BlockAction::Fetch { node } => self.connect(node.into(), OPEN_TIME).await,
            blocks::BlockAction::Cut { op, node } => self.crash_during_write(op, node.into()).await?,
            // Real nodes cannot take this step separately, because they lock a block from checking it until deleting
            // it.
            blocks::BlockAction::Notice => return Ok(StepResult::Unsupported),
        }
        Ok(StepResult::Performed)
    }

    /// Starts an operation unless it has started. The writes of a scenario reserve nothing, so the reservations of an
    /// unconditional write pass here, first the requests and then the replies. Its value is then held on every link.
    async fn start_and_reserve(&mut self, op: OpIndex) {
        let index = usize::from(op.0);
        let is_new = self.sessions.get(index).is_some_and(Option::is_some);
        self.start(op);
        if !is_new || self.plan.block.is_some() || !matches!(self.plan.ops[index].kind, Kind::Write | Kind::Delete) {
            return;
        }
        let set_links = |outbound, inbound| {
            for node in 0..usize::from(self.plan.replicas) {
                self.set_link(self.coordinator_of(index), node, outbound, inbound);
            }
        };
        for (outbound, inbound) in [(Flow::Open, Flow::Stalled), (Flow::Stalled, Flow::Open)] {
            set_links(outbound, inbound);
            tokio::time::sleep(OPEN_TIME).await;
        }
        set_links(Flow::Stalled, Flow::Stalled);
    }

    async fn open_link(&self, op: OpIndex, node: u8, outbound: Flow, inbound: Flow) {
        let sender = self.sender(op);
        let node = usize::from(node);
        if sender != node {
            self.set_link(sender, node, outbound, inbound);
        }
        tokio::time::sleep(OPEN_TIME).await;
        if sender != node {
            self.set_link(sender, node, Flow::Stalled, Flow::Stalled);
        }
    }

    /// Opens the links between a node and all other replicas for `time`.
    async fn connect(&self, node: usize, time: Duration) {
        let replicas = usize::from(self.plan.replicas);
        self.set_links_of(node, replicas, Flow::Open);
        tokio::time::sleep(time).await;
        self.set_links_of(node, replicas, Flow::Stalled);
    }

    /// Sets both directions of the links between a node and the nodes with an index below `node_count`.
    fn set_links_of(&self, node: usize, node_count: usize, flow: Flow) {
        let others = (0..node_count).filter(|other| *other != node);
        others.for_each(|other| self.set_link(node, other, flow, flow));
    }

    /// Lets a node receive a block, and crashes it as soon as its data directory grows.
    async fn crash_during_write(&mut self, op: OpIndex, node: usize) -> Result<(), ExperimentError> {
        self.start(op);
        let directory = self.cluster.data_directory(node)?;
        let before = bytes_below(&directory);
        let clock = Clock::start();
        self.set_link(self.sender(op), node, Flow::Open, Flow::Stalled);
        while bytes_below(&directory) <= before && clock.elapsed() < WRITE_START_TIMEOUT {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        self.crash(node).await
    }

    /// Kills and restarts a node. Its links are open meanwhile, because all peers must accept it before it serves.
    async fn crash(&mut self, node: usize) -> Result<(), ExperimentError> {
        self.cluster.kill(node).await?;
        self.set_links_of(node, self.cluster.len(), Flow::Open);
        self.cluster.restart_process(node)?;
        self.cluster.wait_until_ready(node).await?;
        self.set_links_of(node, self.cluster.len(), Flow::Stalled);
        Ok(())
    }

    /// Kills the nodes that the forced layout declares lost.
    async fn kill_lost_nodes(&mut self) -> Result<(), ExperimentError> {
        self.forced_at = Some(self.recorder.now());
        for lost in self.plan.force.iter().flat_map(|force| &force.lost) {
            self.cluster.kill((*lost).into()).await?;
        }
        Ok(())
    }

    /// Lets a node learn the next layout, which is first elected or forced if necessary.
    async fn learn(&mut self, node: usize) -> StepResult {
        if let Some(next) = self.plan.layouts.get(self.elected) {
            let force = self.plan.force.as_ref();
            let force = force.filter(|force| usize::from(force.layout) == self.elected + 1);
            let previous: Vec<usize> =
                self.plan.layouts[self.elected - 1].iter().map(|replica| usize::from(*replica)).collect();
            let electors = previous
                .iter()
                .copied()
                .filter(|replica| force.is_none_or(|force| !force.lost.contains(&(*replica as u8))));
            let electors: Vec<usize> = electors.collect();
            let replica =
                electors.iter().find(|replica| **replica == node).or(electors.first()).copied().unwrap_or(node);
            let via = u16::try_from(replica + 1).unwrap_or(1);
            self.set_links_among(electors.iter().copied(), Flow::Open);
            let next = node_numbers(next);
            let mut applied = None;
            if let Some(force) = force {
                applied = self.operator.force(via, &next, &node_numbers(&force.lost)).await;
            }
            // If no quorum is lost, the nodes reject a forced layout and can elect one instead.
            if applied.is_none() {
                applied = self.operator.apply_layout(via, &next).await;
            }
            self.set_links_among(electors.iter().copied(), Flow::Stalled);
            if applied.is_none() {
                return StepResult::Unsupported;
            }
            self.elected += 1;
            self.informed = electors.into_iter().collect();
        }
        self.connect_to_informed(node).await;
        self.informed.insert(node);
        StepResult::Performed
    }

    /// Briefly connects a node to those that know the newest layout.
    async fn connect_to_informed(&self, node: usize) {
        let informed = || self.informed.iter().filter(|other| **other != node);
        informed().for_each(|other| self.set_link(node, *other, Flow::Open, Flow::Open));
        tokio::time::sleep(OPEN_TIME).await;
        informed().for_each(|other| self.set_link(node, *other, Flow::Stalled, Flow::Stalled));
    }
}

/// The total size of the files below a directory. Files that are deleted meanwhile are not counted.
fn bytes_below(directory: &Path) -> u64 {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let bytes = entries.map(|entry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => bytes_below(&entry.path()),
        Ok(metadata) => metadata.len(),
        Err(_) => 0,
    });
    bytes.sum()
}
