//! Maps the steps of a scenario to actions: briefly opening a link, killing a process, or running an operator command.

use std::path::Path;
use std::time::Duration;

use trellis_model::operations::value::OpIndex;
use trellis_model::worlds::blocks;
use trellis_model::worlds::rows::{Action, ReplayAction, ReplyDelivery};

use super::{ExperimentError, Replay, STRAGGLER_TIMEOUT_MS, VALID, numbers};
use crate::clock::Clock;
use crate::cluster::Flow;

/// How long a step opens a link.
const OPEN_FOR: Duration = Duration::from_millis(150);
/// How long a node's links stay open for a round of background work, which starts every second.
const ROUND_TIME: Duration = Duration::from_millis(2_500);
/// The time allowed for a node to start writing a block.
const CUT_WITHIN: Duration = Duration::from_secs(2);

/// Whether real processes can take a step.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Counterpart {
    Taken,
    Missing,
}

impl Replay<'_> {
    /// Takes steps until one has no counterpart, and returns how many were taken.
    pub(super) async fn take_steps(&mut self) -> Result<usize, ExperimentError> {
        for (taken, step) in self.plan.beats.iter().enumerate() {
            if self.take(&step.cue).await? == Counterpart::Missing {
                return Ok(taken);
            }
        }
        Ok(self.plan.beats.len())
    }

    async fn take(&mut self, action: &ReplayAction) -> Result<Counterpart, ExperimentError> {
        match action {
            ReplayAction::Message { op, node, heard, .. } => {
                self.start(*op);
                let back = match heard {
                    ReplyDelivery::AtOnce => Flow::Open,
                    ReplyDelivery::NotYet => Flow::Stalled,
                };
                self.open(*op, *node, Flow::Open, back).await;
            }
            ReplayAction::Hear { op, node } => self.open(*op, *node, Flow::Stalled, Flow::Open).await,
            ReplayAction::Late { op: Some(op), node, .. } => self.open(*op, *node, Flow::Open, Flow::Stalled).await,
            ReplayAction::Patience(_) => tokio::time::sleep(Duration::from_millis(STRAGGLER_TIMEOUT_MS)).await,
            ReplayAction::GiveUp(op) => self.cluster.kill(self.coordinator_of(usize::from(op.0))).await?,
            ReplayAction::Block(action) => return self.take_with_block(*action).await,
            ReplayAction::Force => self.kill_lost_nodes().await?,
            ReplayAction::Learn { node } => return Ok(self.learn((*node).into()).await),
            ReplayAction::Retire { node, .. } => self.connect_to_informed((*node).into()).await,
            ReplayAction::Inform { op, node } => self.open(*op, *node, Flow::Open, Flow::Open).await,
            // A node drops rows automatically once it may.
            ReplayAction::Drop { .. } => tokio::time::sleep(OPEN_FOR).await,
            // A node queries all other replicas before it purges a tombstone.
            ReplayAction::Forget { node, .. } => self.connect((*node).into(), ROUND_TIME).await,
            ReplayAction::Report { .. } | ReplayAction::Decide | ReplayAction::GoOn(_) => {}
            ReplayAction::Crash { node } => self.crash((*node).into()).await?,
            // Nodes flush before they reply.
            ReplayAction::Other(Action::Flush { .. }) => {}
            ReplayAction::Late { op: None, .. } | ReplayAction::Other(_) => return Ok(Counterpart::Missing),
        }
        Ok(Counterpart::Taken)
    }

    async fn take_with_block(&mut self, action: blocks::BlockAction) -> Result<Counterpart, ExperimentError> {
        match action {
            // A version can be dead only after the deadline for referring to its blocks.
            blocks::BlockAction::Inquire(_) => {
                tokio::time::sleep(VALID.saturating_sub(self.last_start.elapsed())).await
            }
            blocks::BlockAction::Drop { node, .. } => self.connect(node.into(), ROUND_TIME).await,
            blocks::BlockAction::Delete { .. } => tokio::time::sleep(OPEN_FOR).await,
            blocks::BlockAction::Fetch { node } => self.connect(node.into(), OPEN_FOR).await,
            blocks::BlockAction::Cut { op, node } => self.cut(op, node.into()).await?,
            // Nodes hold a block's lock from the check until the deletion.
            blocks::BlockAction::Notice => return Ok(Counterpart::Missing),
        }
        Ok(Counterpart::Taken)
    }

    async fn open(&self, op: OpIndex, node: u8, there: Flow, back: Flow) {
        let (sender, node) = (self.sender(op), usize::from(node));
        if sender != node {
            self.set(sender, node, there, back);
        }
        tokio::time::sleep(OPEN_FOR).await;
        if sender != node {
            self.set(sender, node, Flow::Stalled, Flow::Stalled);
        }
    }

    /// Opens the links between a node and all other replicas for `time`.
    async fn connect(&self, node: usize, time: Duration) {
        let replicas = usize::from(self.plan.replicas);
        self.set_all(node, replicas, Flow::Open);
        tokio::time::sleep(time).await;
        self.set_all(node, replicas, Flow::Stalled);
    }

    /// Sets both directions of the links between a node and the nodes with an index below `first`.
    fn set_all(&self, node: usize, first: usize, flow: Flow) {
        let others = (0..first).filter(|other| *other != node);
        others.for_each(|other| self.set(node, other, flow, flow));
    }

    /// Lets a node receive a block, and crashes it as soon as its data directory grows.
    async fn cut(&mut self, op: OpIndex, node: usize) -> Result<(), ExperimentError> {
        self.start(op);
        let directory = self.cluster.data_folder(node)?;
        let (before, clock) = (bytes_below(&directory), Clock::start());
        self.set(self.sender(op), node, Flow::Open, Flow::Stalled);
        while bytes_below(&directory) <= before && clock.elapsed() < CUT_WITHIN {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        self.crash(node).await
    }

    /// Kills and restarts a node. Its links are open meanwhile, because all peers must accept it before it serves.
    async fn crash(&mut self, node: usize) -> Result<(), ExperimentError> {
        self.cluster.kill(node).await?;
        self.set_all(node, self.cluster.len(), Flow::Open);
        self.cluster.start_again(node)?;
        self.cluster.wait_until_ready(node).await?;
        self.set_all(node, self.cluster.len(), Flow::Stalled);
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
    async fn learn(&mut self, node: usize) -> Counterpart {
        if let Some(next) = self.plan.layouts.get(self.elected) {
            let force = self.plan.force.as_ref();
            let force = force.filter(|force| usize::from(force.layout) == self.elected + 1);
            let before: Vec<usize> = self.plan.layouts[self.elected - 1]
                .iter()
                .map(|at| usize::from(*at))
                .collect();
            let there = before
                .iter()
                .copied()
                .filter(|at| force.is_none_or(|force| !force.lost.contains(&(*at as u8))));
            let there: Vec<usize> = there.collect();
            let at = there
                .iter()
                .find(|at| **at == node)
                .or(there.first())
                .copied()
                .unwrap_or(node);
            let operator = u16::try_from(at + 1).unwrap_or(1);
            self.set_among(there.iter().copied(), Flow::Open);
            let (next, mut placed) = (numbers(next), None);
            if let Some(force) = force {
                placed = self.operator.force(operator, &next, &numbers(&force.lost)).await;
            }
            // If no quorum is lost, the nodes reject a forced layout and can elect one instead.
            if placed.is_none() {
                placed = self.operator.place(operator, &next).await;
            }
            self.set_among(there.iter().copied(), Flow::Stalled);
            if placed.is_none() {
                return Counterpart::Missing;
            }
            self.elected += 1;
            self.informed = there.into_iter().collect();
        }
        self.connect_to_informed(node).await;
        self.informed.insert(node);
        Counterpart::Taken
    }

    /// Briefly connects a node to those that know the newest layout.
    async fn connect_to_informed(&self, node: usize) {
        let informed = || self.informed.iter().filter(|other| **other != node);
        informed().for_each(|other| self.set(node, *other, Flow::Open, Flow::Open));
        tokio::time::sleep(OPEN_FOR).await;
        informed().for_each(|other| self.set(node, *other, Flow::Stalled, Flow::Stalled));
    }
}

/// The total size of the files below a directory. Files that are deleted meanwhile are not counted.
fn bytes_below(directory: &Path) -> u64 {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let bytes = entries.map(|entry| match entry.metadata() {
        Ok(found) if found.is_dir() => bytes_below(&entry.path()),
        Ok(found) => found.len(),
        Err(_) => 0,
    });
    bytes.sum()
}
