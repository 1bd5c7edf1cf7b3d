//! The one block that all clients of a scenario write.
//!
//! Messages to keep it wait on the stage like those about rows, and after each step the disks are held against what the
//! model's nodes have of it.
//!
//! What a read may find is judged there under one layout for every version, as in the model, and under several for what clients
//! were told. No data may lie anywhere without a reference or a mark.
//!
//! # What is approximate
//!
//! - Who copies has found an object with the same bytes. It was deleted and collected before the first step.
//! - A node that crashes while it stores a block does so as soon as the first half is on disk, and comes back at once.
//! - Where the partition of the block moves, what nodes hold is not compared: the model's new owners take references in one by
//!   one, a node does when it has heard from a majority. The object's row is on one more node, and messages about it pass at
//!   once, since the model writes it in one step.
//! - Nodes part, with that reason, where data are to be looked at without the block's lock.
//! - Uploads in parts are not staged. A node settles the row of an object before it gives its upload up, so it is never where the
//!   model's worlds with such an upload begin.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use trellis_model::operations::value::OpIndex;
use trellis_model::worlds::blocks::{Cue, Holding, Program, Share};
use trellis_model::worlds::rows::{Ask, Asked, Plot};
use trellis_s3api::bucket::BucketInfo;
use trellis_spec::block::Data;
use trellis_spec::layout::Partition;
use trellis_spec::row::{BlockName, BlockReference, Placement};

use super::Play;
use super::client::Wanted;
use super::collecting::{Collecting, Question};
use super::layouts::line_of_blocks;
use crate::history::Condition;
use crate::simulation::World;
use crate::simulation::clients::session::{Manners, Session, Size, Spot};
use crate::simulation::stage::subject::Rows;
use crate::simulation::stage::{Stage, Which, name};
use crate::stored;

/// How long a node may take to do the first of two things.
const BEGUN_WITHIN: Duration = Duration::from_secs(1);
/// How often that is looked at. Writing a block takes longer.
const LOOK_EVERY: Duration = Duration::from_millis(1);
/// The object that copiers found. Nobody else asks for it.
const SOURCE: &str = "source";

/// See the module.
pub(crate) struct Blocks {
    world: World,
    stage: Stage,
    /// What all clients write, and its entity tag.
    pub(crate) body: (Bytes, String),
    /// The name of its only block.
    pub(crate) name: BlockName,
    pub(crate) partition: Partition,
    replicas: usize,
    /// The node where the collector asks, after those of the clients.
    collector: usize,
    /// What somebody at these nodes asks for that no client of a scenario of rows does.
    wanted: BTreeMap<usize, Wanted>,
    collecting: Collecting,
}

impl Blocks {
    /// A block that nobody has stored yet, or nobody any more.
    pub(crate) async fn begin(
        plot: &Plot,
        share: &Share,
        (world, stage): (&World, &Stage),
        bucket: &BucketInfo,
    ) -> Result<Self, &'static str> {
        let is_in_parts = |program| {
            matches!(
                program,
                Program::Upload | Program::Abort | Program::Resume | Program::Finish
            )
        };
        if share.programs.contains(&Program::Change) {
            return Err("changes beside an object are not staged");
        }
        if share.programs.iter().copied().any(is_in_parts) {
            return Err("uploads in parts are not staged: nodes settle an object's row before they give its upload up");
        }
        let (layout, author) = (world.cluster.first_layout(), Session::new(0, world, Manners::Patient));
        let partition = |(body, _): &(Bytes, String)| Placement::Block(BlockName::of(body)).partition(layout);
        let is_in_place = |body: &_| plot.layouts.len() < 2 || partition(body) == line_of_blocks(layout).1;
        let mut bodies = std::iter::repeat_with(|| author.body(Size::Small));
        let body = bodies.find(is_in_place).expect("there is no end of bodies");
        let replicas = usize::from(plot.replicas);
        let mut blocks = Blocks {
            world: world.clone(),
            stage: stage.clone(),
            name: BlockName::of(&body.0),
            partition: partition(&body),
            body,
            replicas,
            collector: replicas + share.programs.len(),
            wanted: BTreeMap::new(),
            collecting: Collecting::new(world),
        };
        let programs = (replicas..).zip(&share.programs);
        let copiers = programs.filter(|(_, program)| **program == Program::Copy);
        let copiers: Vec<usize> = copiers.map(|(at, _)| at).collect();
        if !copiers.is_empty() {
            let found = blocks.find_sources(&copiers, bucket).await;
            found.map_err(|_| "what is to be copied could not be prepared")?;
        }
        Ok(blocks)
    }

    /// Copiers have found an object with this body, and will refer to its block. It was deleted and collected meanwhile.
    async fn find_sources(&mut self, copiers: &[usize], bucket: &BucketInfo) -> Result<(), String> {
        let (inspector, last) = (
            Session::new(0, &self.world, Manners::Patient),
            self.world.cluster.len() - 1,
        );
        let source = Spot {
            bucket: bucket.clone(),
            key: SOURCE.to_owned(),
        };
        inspector
            .put_body(last, &source, self.body.clone(), Condition::Always)
            .await;
        for copier in copiers {
            let opened = inspector.open(*copier, &source).await;
            let opened = opened.ok_or("it is not found")?;
            self.wanted.insert(*copier, Wanted::Copy(Box::new(opened)));
        }
        inspector.delete(last, &source, Condition::Always).await;
        let version = self.reference(last)?.version;
        self.question(last)?.ask(&self.world.cluster, self.collector).await;
        for node in 0..self.replicas {
            self.collecting.drop_reference(node, version).await?;
            self.collecting.delete(node).await?;
        }
        Ok(())
    }

    /// The block beside the rows that name it. Where it moves, the model writes these in one step: they do not wait.
    pub(crate) fn among(&self, mut rows: Rows, plot: &Plot) -> Rows {
        rows.block = Some((self.name, self.partition));
        if plot.layouts.len() > 1 {
            rows.by_key.clear();
        }
        rows
    }

    /// What somebody at this node asks for, if it is nothing ordinary.
    pub(crate) fn wanted(&mut self, at: usize) -> Option<Wanted> {
        self.wanted.remove(&at)
    }

    /// The collector wants to know whether the version is dead that the node `at` stored last.
    pub(super) fn ask_about(&mut self, at: usize) -> Result<(), String> {
        let question = self.question(at)?;
        self.wanted.insert(self.collector, Wanted::Inquiry(question));
        Ok(())
    }

    fn question(&self, at: usize) -> Result<Question, String> {
        Ok(self.collecting.question(self.reference(at)?, &self.body.1))
    }

    fn reference(&self, at: usize) -> Result<BlockReference, String> {
        let reference = self.stage.reference(at);
        reference.ok_or_else(|| "nobody was asked to refer to that version".to_owned())
    }

    /// A node that left must have dropped its references. Their data may stay a while.
    pub(super) fn check_left(&self, at: usize) -> Result<(), String> {
        match self.holding(at).references.is_empty() {
            true => Ok(()),
            false => Err(format!("{} keeps its references", name(at))),
        }
    }

    /// Hands a request to a node, which crashes as soon as anything of it is on disk.
    async fn cut(&self, at: usize, request: u64) -> Result<(), String> {
        let before = self.holding(at);
        self.stage.release(request);
        let mut waited = Duration::ZERO;
        while self.holding(at) == before {
            if waited >= BEGUN_WITHIN {
                return Err(format!("{} does nothing", name(at)));
            }
            self.world.dice.wait(LOOK_EVERY).await;
            // Everything that the node does at this moment is done before anybody looks.
            tokio::task::yield_now().await;
            waited += LOOK_EVERY;
        }
        let cluster = &self.world.cluster;
        cluster.node(at).crash();
        // Nothing is left of what it began next.
        cluster.rows(at).crash();
        cluster.start(at);
        Ok(())
    }

    /// Holds the disks against what the model's nodes hold.
    pub(crate) fn compare(&self, held: &[Holding]) -> Result<(), String> {
        let here = held.iter().map(|modelled| self.holding(modelled.node.into()));
        let mut pairs = held.iter().zip(here);
        match pairs.find(|(modelled, here)| *modelled != here) {
            Some((modelled, here)) => Err(format!(
                "the model's {} has {}, the node {}",
                name(here.node.into()),
                show(modelled),
                show(&here)
            )),
            None => Ok(()),
        }
    }

    /// Complains of data that no reference and no mark tells of: nobody would ever delete them.
    pub(super) fn look_for_forgotten_data(&self) {
        let mark = stored::mark(self.partition, self.name);
        let is_forgotten = |at: &usize| {
            let holding = self.holding(*at);
            let is_marked = self.world.cluster.rows(*at).durable(&mark).is_some();
            holding.data == Data::Verified && holding.references.is_empty() && !is_marked
        };
        for at in (0..self.replicas).filter(is_forgotten) {
            let what = format!("{} has data without a reference or a mark", name(at));
            self.world.journal.complain(what);
        }
    }

    /// What a crash would leave.
    fn holding(&self, at: usize) -> Holding {
        let cluster = &self.world.cluster;
        let refers = |home: &usize| {
            let reference = self.stage.reference(*home);
            let key = reference.map(|reference| stored::reference(self.partition, self.name, reference.version));
            key.is_some_and(|key| cluster.rows(at).durable(&key).is_some())
        };
        let op = |home: usize| OpIndex(u8::try_from(home - self.replicas).unwrap_or(u8::MAX));
        Holding {
            node: u8::try_from(at).unwrap_or(u8::MAX),
            references: (self.replicas..self.collector).filter(refers).map(op).collect(),
            data: match cluster.block_disk(at).has(self.name) {
                true => Data::Verified,
                false => Data::Absent,
            },
        }
    }
}

impl Play<'_> {
    /// Takes a step that has no counterpart among rows.
    pub(super) async fn take_with_block(&mut self, cue: Cue) -> Result<(), String> {
        let to_keep = Asked {
            row: None,
            deed: Ask::Keep,
        };
        match cue {
            Cue::Inquire(op) => self.actors.inquire(op),
            Cue::Cut { op, node } => {
                self.actors.start(op);
                let request = self.request(op, node, to_keep, Which::Newest).await?;
                self.blocks()?.cut(node.into(), request).await
            }
            Cue::Drop { op, node } => {
                let blocks = self.blocks()?;
                let version = blocks.reference(self.actors.home(op))?.version;
                blocks.collecting.drop_reference(node.into(), version).await
            }
            Cue::Notice => Err("nodes hold the block's lock from looking to deleting".to_owned()),
            Cue::Delete { node } => self.blocks()?.collecting.delete(node.into()).await,
            Cue::Fetch { node } => self.fetch(node).await,
        }
    }

    /// A node that syncs is told the data by whomever it asks.
    async fn fetch(&self, node: u8) -> Result<(), String> {
        let asked = Asked {
            row: None,
            deed: Ask::Fetch,
        };
        let (stage, mut waited) = (&self.actors.stage, Duration::ZERO);
        loop {
            let mut paths = (0..self.plot.replicas).map(|holder| (node.into(), holder.into()));
            if let Some(request) = paths.find_map(|path| stage.request(path, asked, Which::Newest)) {
                let (answer, _) = stage.deliver(request).await.ok_or("nobody tells it")?;
                stage.release(answer);
                return Ok(());
            }
            if waited >= BEGUN_WITHIN {
                return Err(format!("{} fetches nothing", name(node.into())));
            }
            self.simulation.sleep(LOOK_EVERY).await;
            waited += LOOK_EVERY;
        }
    }

    fn blocks(&self) -> Result<&Blocks, String> {
        self.actors
            .blocks
            .as_ref()
            .ok_or_else(|| "it is about no block".to_owned())
    }
}

/// What a node holds, in words.
fn show(holding: &Holding) -> String {
    let data = match holding.data {
        Data::Verified => "the data",
        Data::Absent => "no data",
    };
    match holding.references.is_empty() {
        true => format!("{data} and no reference"),
        false => format!("{data} and references of {:?}", holding.references),
    }
}
