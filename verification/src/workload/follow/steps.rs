//! What a step of a scenario does: a link that is opened for a moment, a process that dies, a command of the operator.

use std::path::Path;
use std::time::Duration;

use trellis_model::operations::value::OpIndex;
use trellis_model::worlds::blocks;
use trellis_model::worlds::rows::{Action, Cue, Heard};

use super::{PATIENCE_MS, Play, SceneError, VALID, numbers};
use crate::clock::Clock;
use crate::cluster::Flow;

/// For how long a step opens a link.
const OPEN_FOR: Duration = Duration::from_millis(150);
/// For how long a node reaches the others to do what it has to do by itself: it begins every second.
const A_ROUND: Duration = Duration::from_millis(2_500);
/// How long a node may take to write something of a block.
const CUT_WITHIN: Duration = Duration::from_secs(2);

/// Has a step a counterpart among processes?
#[derive(Clone, Copy, PartialEq, Eq)]
enum Counterpart {
    Taken,
    Missing,
}

impl Play<'_> {
    /// Takes the steps that can be taken, and says how many.
    pub(super) async fn take_steps(&mut self) -> Result<usize, SceneError> {
        for (taken, beat) in self.plot.beats.iter().enumerate() {
            if self.take(&beat.cue).await? == Counterpart::Missing {
                return Ok(taken);
            }
        }
        Ok(self.plot.beats.len())
    }

    async fn take(&mut self, cue: &Cue) -> Result<Counterpart, SceneError> {
        match cue {
            Cue::Message { op, node, heard, .. } => {
                self.start(*op);
                let back = match heard {
                    Heard::AtOnce => Flow::Open,
                    Heard::NotYet => Flow::Stalled,
                };
                self.open(*op, *node, Flow::Open, back).await;
            }
            Cue::Hear { op, node } => self.open(*op, *node, Flow::Stalled, Flow::Open).await,
            Cue::Late { op: Some(op), node, .. } => self.open(*op, *node, Flow::Open, Flow::Stalled).await,
            Cue::Patience(_) => tokio::time::sleep(Duration::from_millis(PATIENCE_MS)).await,
            Cue::GiveUp(op) => self.cluster.kill(self.home(usize::from(op.0))).await?,
            Cue::Block(cue) => return self.take_with_block(*cue).await,
            Cue::Force => self.lose().await?,
            Cue::Learn { node } => return Ok(self.learn((*node).into()).await),
            Cue::Retire { node, .. } => self.tell((*node).into()).await,
            Cue::Inform { op, node } => self.open(*op, *node, Flow::Open, Flow::Open).await,
            // A node that may drop rows does so without being told.
            Cue::Drop { .. } => tokio::time::sleep(OPEN_FOR).await,
            // A node that forgets a tombstone asks all others first.
            Cue::Forget { node, .. } => self.connect((*node).into(), A_ROUND).await,
            Cue::Report { .. } | Cue::Decide | Cue::GoOn(_) => {}
            Cue::Crash { node } => self.crash((*node).into()).await?,
            // Nodes see to it that what they answer is durable.
            Cue::Other(Action::Flush { .. }) => {}
            Cue::Late { op: None, .. } | Cue::Other(_) => return Ok(Counterpart::Missing),
        }
        Ok(Counterpart::Taken)
    }

    async fn take_with_block(&mut self, cue: blocks::Cue) -> Result<Counterpart, SceneError> {
        match cue {
            // A version may be dead once nothing can name it any more.
            blocks::Cue::Inquire(_) => tokio::time::sleep(VALID.saturating_sub(self.asked.elapsed())).await,
            blocks::Cue::Drop { node, .. } => self.connect(node.into(), A_ROUND).await,
            blocks::Cue::Delete { .. } => tokio::time::sleep(OPEN_FOR).await,
            blocks::Cue::Fetch { node } => self.connect(node.into(), OPEN_FOR).await,
            blocks::Cue::Cut { op, node } => self.cut(op, node.into()).await?,
            // Nodes hold the lock of a block from looking to deleting.
            blocks::Cue::Notice => return Ok(Counterpart::Missing),
        }
        Ok(Counterpart::Taken)
    }

    async fn open(&self, op: OpIndex, node: u8, there: Flow, back: Flow) {
        let (asker, node) = (self.asker(op), usize::from(node));
        if asker != node {
            self.set(asker, node, there, back);
        }
        tokio::time::sleep(OPEN_FOR).await;
        if asker != node {
            self.set(asker, node, Flow::Stalled, Flow::Stalled);
        }
    }

    /// For so long a node reaches all other replicas.
    async fn connect(&self, node: usize, time: Duration) {
        let replicas = usize::from(self.plot.replicas);
        self.set_all(node, replicas, Flow::Open);
        tokio::time::sleep(time).await;
        self.set_all(node, replicas, Flow::Stalled);
    }

    /// Both directions between a node and the others of the first so many.
    fn set_all(&self, node: usize, first: usize, flow: Flow) {
        let others = (0..first).filter(|other| *other != node);
        others.for_each(|other| self.set(node, other, flow, flow));
    }

    /// A node is to keep a block, and dies as soon as there is more on its disk.
    async fn cut(&mut self, op: OpIndex, node: usize) -> Result<(), SceneError> {
        self.start(op);
        let folder = self.cluster.data_folder(node)?;
        let (before, clock) = (bytes_below(&folder), Clock::start());
        self.set(self.asker(op), node, Flow::Open, Flow::Stalled);
        while bytes_below(&folder) <= before && clock.elapsed() < CUT_WITHIN {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        self.crash(node).await
    }

    /// A node dies and comes back at once, for which all have to welcome it.
    async fn crash(&mut self, node: usize) -> Result<(), SceneError> {
        self.cluster.kill(node).await?;
        self.set_all(node, self.cluster.len(), Flow::Open);
        self.cluster.start_again(node)?;
        self.cluster.wait_until_ready(node).await?;
        self.set_all(node, self.cluster.len(), Flow::Stalled);
        Ok(())
    }

    /// The nodes die that are lost when the next layout is forced.
    async fn lose(&mut self) -> Result<(), SceneError> {
        self.forced_at = Some(self.recorder.now());
        for lost in self.plot.force.iter().flat_map(|force| &force.lost) {
            self.cluster.kill((*lost).into()).await?;
        }
        Ok(())
    }

    /// A node hears of the next layout, which is elected or forced first if it was not.
    async fn learn(&mut self, node: usize) -> Counterpart {
        if let Some(next) = self.plot.layouts.get(self.elected) {
            let force = self.plot.force.as_ref();
            let force = force.filter(|force| usize::from(force.layout) == self.elected + 1);
            let before: Vec<usize> = self.plot.layouts[self.elected - 1]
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
            // Where no quorum is lost, nodes refuse to be forced, and can elect.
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
        self.tell(node).await;
        self.informed.insert(node);
        Counterpart::Taken
    }

    /// For a moment a node is connected with those who have heard of the newest layout.
    async fn tell(&self, node: usize) {
        let informed = || self.informed.iter().filter(|other| **other != node);
        informed().for_each(|other| self.set(node, *other, Flow::Open, Flow::Open));
        tokio::time::sleep(OPEN_FOR).await;
        informed().for_each(|other| self.set(node, *other, Flow::Stalled, Flow::Stalled));
    }
}

/// How much there is in a folder. What vanishes meanwhile is not counted.
fn bytes_below(folder: &Path) -> u64 {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let bytes = entries.map(|entry| match entry.metadata() {
        Ok(found) if found.is_dir() => bytes_below(&entry.path()),
        Ok(found) => found.len(),
        Err(_) => 0,
    });
    bytes.sum()
}
