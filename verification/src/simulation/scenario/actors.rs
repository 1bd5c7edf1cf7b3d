//! Who takes part in a scenario: nodes that hold rows, one node for each operation, and its client.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use trellis_model::operations::coordinator::Outcome as Modelled;
use trellis_model::operations::script::{Deed, Kind};
use trellis_model::operations::value::{Condition as Guard, OpIndex};
use trellis_model::worlds::rows::Plot;
use trellis_node::testing::simulation::{SimulatedNode, Simulation};
use trellis_s3api::bucket::BucketInfo;
use trellis_spec::layout::Member;

use super::blocks::Blocks;
use super::client::{Client, Wanted};
use super::election;
use super::forgetting::Forgetting;
use super::layouts::{self, Succession};
use super::limits::{self, CLOCK_UNIT};
use crate::history::{Condition, Operation, Outcome};
use crate::simulation::World;
use crate::simulation::clients::session::{Manners, Session, Size, Spot};
use crate::simulation::cluster::SimulatedCluster;
use crate::simulation::design::dice::Dice;
use crate::simulation::design::setup::Weather;
use crate::simulation::design::shape::Shape;
use crate::simulation::inspection::{Inspection, readable};
use crate::simulation::records::journal::{Journal, LASTING};
use crate::simulation::records::ledger::Ledger;
use crate::simulation::records::tally::Tally;
use crate::simulation::stage::Stage;
use crate::simulation::stage::subject::{Rows, Subject};

/// Nodes at most, one of them for the inspection.
const NODES_MAX: usize = 10;
/// Most buckets of which the last is where it should be.
const BUCKETS_MAX: usize = 20;
/// What is on its way when the first step is taken has arrived after this long.
const CALM: Duration = Duration::from_secs(5);
/// At the end, operations have so long to finish.
const ENDED_WITHIN: Duration = Duration::from_secs(300);
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// See the module.
pub(super) struct Actors {
    pub(crate) stage: Stage,
    /// Where there is more than one layout.
    pub(super) succession: Option<Succession>,
    pub(crate) forgetting: Forgetting,
    /// Where the scenario is about a block.
    pub(crate) blocks: Option<Blocks>,
    inspection: Inspection,
    /// Who is dead once a layout is forced.
    lost: Vec<u8>,
    deeds: Vec<Deed>,
    replicas: usize,
    world: World,
    crowd: SimulatedNode,
    bucket: BucketInfo,
    sessions: Vec<Arc<Session>>,
    /// What each operation writes, with its entity tag.
    bodies: Vec<(Bytes, String)>,
    progress: Vec<Progress>,
    told: Arc<Mutex<BTreeMap<usize, Outcome>>>,
}

/// How far an operation is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Progress {
    Waiting,
    Begun,
    /// Its client was told what the model's was.
    AsTold,
}

impl Actors {
    /// Everybody takes their places.
    pub(crate) async fn begin(plot: &Plot, simulation: &Simulation) -> Result<Self, &'static str> {
        let (replicas, ops) = (usize::from(plot.replicas), plot.deeds.len());
        // One more node, for the inspection.
        let nodes = replicas + ops + 1;
        if nodes > NODES_MAX {
            return Err("it has more operations than there are nodes to coordinate them");
        }
        let (dice, stage) = (Dice::new(simulation), Stage::new(simulation));
        // Account is kept of what must be on which disk where layouts follow each other, or where it may be deleted.
        let weather = match plot.layouts.len() {
            0 | 1 if plot.block.is_none() => Weather::Varied,
            _ => Weather::Storm,
        };
        let shape = Shape::on_stage(nodes, plot.replicas, weather, limits::of_all(plot));
        let limits = (0..nodes).map(|at| limits::of(plot, at));
        let first = |members: &[Member]| layouts::first(plot, &shape, members);
        let cluster = SimulatedCluster::on_stage(simulation, &shape, first, limits.collect(), &stage);
        let (journal, tally) = (Journal::new(simulation), Tally::default());
        let world = World {
            dice,
            shape,
            cluster: Arc::new(cluster),
            journal,
            ledger: Ledger::default(),
            tally,
        };
        for (op, clock) in plot.clocks.iter().enumerate() {
            let ahead = CLOCK_UNIT * u32::try_from(*clock).unwrap_or(0);
            let ahead_us = i64::try_from(ahead.as_micros()).unwrap_or(i64::MAX);
            world.cluster.set_clock(replicas + op, ahead_us, 0);
        }
        let bucket = bucket(&world, plot).await.ok_or("no bucket could be created")?;
        world.dice.wait(CALM).await;
        let keys: Vec<String> = (0..plot.keys).map(key).collect();
        let rows = Rows::of(&bucket, &keys, world.cluster.first_layout());
        let forgetting = Forgetting::of(&world, &rows);
        let blocks = match &plot.block {
            Some(share) => Some(Blocks::begin(plot, share, (&world, &stage), &bucket).await?),
            None => None,
        };
        let is_election = plot.deeds.iter().any(|deed| deed.kind == Kind::Elect);
        stage.begin(match &blocks {
            Some(blocks) => Subject::Rows(blocks.among(rows, plot)),
            None if is_election => Subject::NextLayout,
            None => Subject::Rows(rows),
        });
        let succession = match plot.layouts.len() {
            0 | 1 => None,
            _ => Some(Succession::begin(plot, &world, &stage, &keys)?),
        };
        plot.dead
            .iter()
            .for_each(|dead| world.cluster.node(usize::from(*dead)).crash());
        let session = |op: usize| {
            Arc::new(Session::new(
                u32::try_from(op + 1).unwrap_or(0),
                &world,
                Manners::Patient,
            ))
        };
        let sessions: Vec<Arc<Session>> = (0..ops).map(session).collect();
        let bodies = match &blocks {
            Some(blocks) => vec![blocks.body.clone(); ops],
            None => sessions.iter().map(|session| body(session, &succession)).collect(),
        };
        Ok(Actors {
            bodies,
            stage,
            succession,
            forgetting,
            blocks,
            inspection: Inspection::default(),
            lost: plot.force.as_ref().map_or_else(Vec::new, |force| force.lost.clone()),
            deeds: plot.deeds.clone(),
            replicas,
            crowd: simulation.node("clients"),
            bucket,
            sessions,
            progress: vec![Progress::Waiting; ops],
            told: Arc::default(),
            world,
        })
    }

    /// The node that coordinates an operation.
    pub(super) fn home(&self, op: OpIndex) -> usize {
        self.replicas + usize::from(op.0)
    }

    /// The client of an operation asks, if it did not yet.
    pub(crate) fn start(&mut self, op: OpIndex) {
        let index = usize::from(op.0);
        if self.progress.get(index) != Some(&Progress::Waiting) {
            return;
        }
        self.progress[index] = Progress::Begun;
        let client = Client {
            session: self.sessions[index].clone(),
            at: self.home(op),
            spot: self.spot(self.deeds[index].key.0),
            body: self.bodies[index].clone(),
        };
        let (told, wanted) = (self.told.clone(), self.wanted(index));
        let asking = async move {
            let outcome = client.ask(wanted).await;
            told.lock()
                .unwrap_or_else(PoisonError::into_inner)
                .insert(index, outcome);
        };
        self.crowd.env().spawner.spawn("client", Box::pin(asking));
    }

    /// The collector asks, perhaps once more, whether the version of an operation is dead.
    pub(super) fn inquire(&mut self, of: OpIndex) -> Result<(), String> {
        let (collector, at) = (self.deeds.len() - 1, self.home(of));
        let blocks = self.blocks.as_mut().ok_or("there is no collector")?;
        blocks.ask_about(at)?;
        self.all_told().remove(&collector);
        self.progress[collector] = Progress::Waiting;
        self.start(OpIndex(u8::try_from(collector).unwrap_or(u8::MAX)));
        Ok(())
    }

    /// What an operation is for a client.
    fn wanted(&mut self, op: usize) -> Wanted {
        let at = self.replicas + op;
        if let Some(wanted) = self.blocks.as_mut().and_then(|blocks| blocks.wanted(at)) {
            return wanted;
        }
        match self.deeds[op].kind {
            Kind::Write => Wanted::Put(Condition::Always),
            Kind::Put(guard) => Wanted::Put(self.condition(guard)),
            Kind::Delete => Wanted::Delete(Condition::Always),
            Kind::Remove(guard) => Wanted::Delete(self.condition(guard)),
            Kind::Read | Kind::Head => Wanted::Get,
            Kind::List => Wanted::List,
            Kind::DropBucket => Wanted::RemoveBucket,
            Kind::Elect => Wanted::Election(Box::new(election::candidate(self.world.cluster.first_layout(), op))),
            Kind::Again(_) => Wanted::Nothing,
        }
    }

    fn condition(&self, guard: Guard) -> Condition {
        match guard {
            Guard::Absent => Condition::Absent,
            Guard::Present => Condition::Present,
            Guard::WrittenBy(op) => Condition::Is(self.bodies[usize::from(op.0)].1.clone()),
        }
    }

    fn spot(&self, object: u8) -> Spot {
        Spot {
            bucket: self.bucket.clone(),
            key: key(object),
        }
    }

    /// Those die whom the forced layout declares lost.
    pub(super) fn lose(&self) {
        let lost = self.lost.iter().map(|node| usize::from(*node));
        lost.for_each(|node| self.world.cluster.node(node).crash());
    }

    /// The node of an operation dies.
    pub(crate) fn crash(&self, op: OpIndex) {
        self.world.cluster.node(self.home(op)).crash();
    }

    /// What an operation's client was told.
    pub(crate) fn told(&self, op: OpIndex) -> Option<Outcome> {
        self.all_told().get(&usize::from(op.0)).cloned()
    }

    fn all_told(&self) -> MutexGuard<'_, BTreeMap<usize, Outcome>> {
        self.told.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Compares what a client was told with what the model's was. A model's operation that gives up because it may take no
    /// more stamps, or no more rounds, is one whose node dies.
    pub(crate) async fn expect(&mut self, op: OpIndex, modelled: &Modelled) -> Result<(), String> {
        let gives_up = matches!(modelled, Modelled::Unknown | Modelled::Nothing);
        if gives_up && self.told(op).is_none() {
            self.crash(op);
            self.world.dice.wait(LOOK_EVERY).await;
        }
        let Some(told) = self.told(op) else {
            let asks = self.stage.requests_of(self.home(op));
            return Err(format!("#{} is told nothing here: {asks}", op.0));
        };
        if !self.is_same(modelled, &told) {
            return Err(format!("#{} is told {told:?} here", op.0));
        }
        self.progress[usize::from(op.0)] = Progress::AsTold;
        self.note_view(op);
        Ok(())
    }

    /// Notes under which layouts a write was acknowledged at most: what was written under older ones must be at those who
    /// synced for newer ones.
    fn note_view(&self, op: OpIndex) {
        let view = self
            .succession
            .as_ref()
            .and_then(|succession| succession.view(self.home(op)));
        if let Some(view) = view {
            self.world.ledger.told_under(&self.bodies[usize::from(op.0)].1, view.hi);
        }
    }

    fn is_same(&self, modelled: &Modelled, told: &Outcome) -> bool {
        let tag = |op: &OpIndex| self.bodies[usize::from(op.0)].1.as_str();
        match (modelled, told) {
            (Modelled::Wrote | Modelled::Dropped, Outcome::Done) => true,
            (Modelled::Refused(_), Outcome::Refused) => true,
            (Modelled::Found(None), Outcome::NotFound) => true,
            (Modelled::Found(Some(by)), Outcome::Found { value }) => value == tag(by),
            (Modelled::Listed(rows), Outcome::Page { entries, .. }) => rows
                .iter()
                .map(|(_, by)| tag(by))
                .eq(entries.iter().map(|entry| entry.value.as_str())),
            (Modelled::Unknown | Modelled::Nothing, Outcome::Unknown { .. } | Outcome::Failed { .. }) => true,
            (Modelled::Wrote | Modelled::Refused(_) | Modelled::Found(_) | Modelled::Listed(_), _) => false,
            (Modelled::Dropped | Modelled::Synced | Modelled::Unknown | Modelled::Nothing, _) => false,
        }
    }

    /// Somebody who was told something that the model's client was not.
    pub(super) fn told_unexpectedly(&self) -> Option<(OpIndex, Outcome)> {
        let told = self.all_told();
        let unexpected = |(op, _): &(&usize, &Outcome)| self.progress[**op] != Progress::AsTold;
        let (op, outcome) = told.iter().find(unexpected)?;
        Some((OpIndex(u8::try_from(*op).ok()?), outcome.clone()))
    }

    /// After each step, and in the end, the disks are held against what clients were told.
    pub(super) fn inspect(&mut self) {
        if let Some(succession) = &self.succession {
            succession.outdate_syncs();
        }
        if let Some(blocks) = &self.blocks {
            blocks.look_for_forgotten_data();
            if self.succession.is_none() {
                readable::look(&self.world, &self.spot(0).name());
            }
        }
        self.inspection.see(&self.world);
    }

    /// Lets everything go, waits until all callers were told, and reads all objects once more.
    pub(super) async fn finish(mut self) -> (Vec<Operation>, Vec<String>) {
        self.stage.end();
        if let Some(succession) = &self.succession {
            succession.settle(&mut self.inspection).await;
        }
        let begun = self
            .progress
            .iter()
            .filter(|progress| **progress != Progress::Waiting)
            .count();
        let mut waited = Duration::ZERO;
        while self.all_told().len() < begun && waited < ENDED_WITHIN {
            self.world.dice.wait(LOOK_EVERY).await;
            waited += LOOK_EVERY;
        }
        if self.all_told().len() < begun {
            self.world
                .journal
                .complain("with nothing held back any more, somebody is told nothing".to_owned());
        }
        self.inspection.see(&self.world);
        let (inspector, last) = (
            Session::new(0, &self.world, Manners::Patient),
            self.replicas + self.deeds.len(),
        );
        let objects = self.deeds.iter().map(|deed| deed.key.0 + 1).max().unwrap_or(0);
        for object in 0..objects {
            inspector.get(last, &self.spot(object)).await;
        }
        if let Some(contradiction) = election::contradiction(&self.world.cluster) {
            self.world.journal.complain(contradiction);
        }
        self.world.journal.take()
    }
}

fn key(object: u8) -> String {
    format!("object-{object:02}")
}

/// The bucket of the scenario. Where layouts follow each other, names of buckets lie elsewhere than its rows.
async fn bucket(world: &World, plot: &Plot) -> Option<BucketInfo> {
    let (inspector, last) = (Session::new(0, world, Manners::Patient), world.cluster.len() - 1);
    for _ in 0..BUCKETS_MAX {
        inspector.create_bucket(last, LASTING).await;
        let bucket = world.journal.lasting()?;
        if plot.layouts.len() < 2 || layouts::is_in_place(plot, world) {
            return Some(bucket);
        }
        inspector.remove_bucket(last, &bucket).await;
        world.journal.forget(&bucket);
    }
    None
}

/// What an operation writes. Where layouts follow each other, its block is one that stays where it is.
fn body(session: &Session, succession: &Option<Succession>) -> (Bytes, String) {
    let stays = |body: &Bytes| {
        succession
            .as_ref()
            .is_none_or(|succession| succession.is_backstage(body))
    };
    let mut bodies = std::iter::repeat_with(|| session.body(Size::Small));
    bodies.find(|(body, _)| stays(body)).expect("there is no end of bodies")
}
