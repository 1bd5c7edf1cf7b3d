//! The workload that changes attributes, such as tags, and restores their earlier values.
//!
//! A node that judges by the value whether its change has taken effect repeats the change if another client has undone
//! it. Clients that write each value once never notice that. Here, one client watches another's change through a
//! different node, and undoes it at once, while a third may change the same attribute or another one.
//!
//! The objects are never replaced or deleted. Each [attribute](Attribute) is therefore a register with a few values, and
//! is one key in the ordinary [history](crate::history), which must be linearizable.

mod requests;
mod subject;

use std::cell::Cell;
use std::time::Duration;

use futures_util::future::join_all;
use trellis_s3api::bucket::BucketInfo;

use super::World;
use super::clients::session::{Session, WaitMode};
use super::config::forced::Choice;
use crate::history::Outcome;
use requests::Value;
pub(super) use requests::annotation_bytes;
use subject::Subject;
pub(super) use subject::{Attribute, BucketKind};

/// The number of the first client, above those of all other workloads.
const FIRST_CLIENT: u32 = 130;
const TEAMS: u32 = 2;
const CLIENTS_PER_TEAM: u32 = 3;
/// The longest pause between two rounds of a team, in multiples of the pause of other clients.
const PAUSE_FACTOR: u32 = 16;
/// A bound on that pause, so that a cut soon finds a change even in a run with little load.
const PAUSE_MAX: Duration = Duration::from_millis(600);
/// The percentage of the rounds that create and delete an access key.
const TRANSIENT_KEY_PERCENT: u32 = 8;
/// The percentage of the rounds with a third client.
const RIVAL_PERCENT: u32 = 30;
/// The first pause between two reads that watch for a change. Each later one is twice as long.
const WATCH_PAUSE: Duration = Duration::from_millis(4);

pub(super) struct Attributes {
    world: World,
    subjects: Vec<Subject>,
}

/// The clients of one round after another.
struct Team {
    writer: Session,
    watcher: Session,
    rival: Session,
}

impl Attributes {
    pub(super) async fn create(world: &World) -> Self {
        let session = Session::new(FIRST_CLIENT, world, WaitMode::Forever);
        Attributes { world: world.clone(), subjects: subject::create(&session).await }
    }

    pub(super) async fn run(&self, until: Duration) {
        let sim = &self.world.sim;
        let run_team = async |number| {
            let team = Team::new(&self.world, number);
            while sim.now() < until {
                if sim.percent(TRANSIENT_KEY_PERCENT) {
                    Box::pin(team.writer.use_transient_key()).await;
                } else {
                    let (subject, attribute) = self.pick();
                    Box::pin(team.change_and_undo(subject, attribute)).await;
                }
                let pause = sim.up_to(PAUSE_MAX.min(PAUSE_FACTOR * self.world.params.think_time));
                sim.sleep(pause.min(until.saturating_sub(sim.now()))).await;
            }
        };
        join_all((0..TEAMS).map(run_team)).await;
    }

    fn pick(&self) -> (&Subject, Attribute) {
        let sim = &self.world.sim;
        let attribute = sim.choose(Choice::Attribute, *sim.pick(&Attribute::WEIGHTED));
        let kind: Option<BucketKind> = sim.forced(Choice::AttributeBucket);
        // Only one kind of bucket has locks, whichever the setup forces.
        let kind = if attribute.is_lock() { Some(BucketKind::Locked) } else { kind };
        let subjects = self.subjects.iter();
        let candidates = Vec::from_iter(subjects.filter(|subject| kind.is_none_or(|kind| subject.kind == kind)));
        (*sim.pick(&candidates), attribute)
    }

    /// A key that clients use, if the bucket belongs to this workload.
    pub(super) fn active_key(&self, bucket: &BucketInfo) -> Option<String> {
        let own = Vec::from_iter(self.subjects.iter().filter(|subject| subject.bucket.id == bucket.id));
        (!own.is_empty()).then(|| self.world.sim.pick(&own).key.to_string())
    }

    /// Reads every attribute after the faults have ended.
    pub(super) async fn verify(&self) {
        let session = Session::new(FIRST_CLIENT, &self.world, WaitMode::Forever);
        for subject in &self.subjects {
            for attribute in Attribute::SEPARATELY_READ {
                let node = self.world.sim.below(self.world.cluster.len());
                if session.read_attribute(node, subject, attribute).await.is_none() {
                    let problem = format!("without faults, node {node} cannot read it");
                    self.world.journal.fail_key(subject.register(attribute), problem);
                }
            }
        }
    }
}

impl Team {
    fn new(world: &World, number: u32) -> Self {
        let session = |role| {
            let client = FIRST_CLIENT + CLIENTS_PER_TEAM * number + role;
            Session::new(client, world, WaitMode::MayAbandon)
        };
        Team { writer: session(0), watcher: session(1), rival: session(2) }
    }

    async fn change_and_undo(&self, subject: &Subject, attribute: Attribute) {
        let world = &self.writer.world;
        let sim = &world.sim;
        let nodes = world.cluster.len();
        let writer_node = sim.below(nodes);
        let watcher_node = (writer_node + 1 + sim.below(nodes.max(2) - 1)) % nodes;
        let Some(earlier) = self.watcher.read_attribute(watcher_node, subject, attribute).await else {
            return;
        };
        let mut values = attribute.values();
        values.retain(|value| *value != earlier);
        let value = sim.pick(&values);

        let has_ended = Cell::new(false);
        let change = async {
            let outcome = self.writer.set_attribute(writer_node, subject, attribute, value).await;
            has_ended.set(true);
            outcome
        };
        let undo = async {
            if !self.watch(watcher_node, subject, attribute, value, &has_ended).await {
                return false;
            }
            let outcome = self.watcher.set_attribute(watcher_node, subject, attribute, &earlier);
            outcome.await == Outcome::Done && !has_ended.get()
        };
        let (outcome, is_undone, ()) = tokio::join!(change, undo, self.interfere(subject));
        if outcome == Outcome::Done && is_undone {
            world.counters.count(subject.early_undo_event(attribute));
        }
        self.watcher.read_attribute(sim.below(nodes), subject, attribute).await;
    }

    /// Reads an attribute while a change is in progress, and returns whether it has seen `value`.
    async fn watch(
        &self,
        node: usize,
        subject: &Subject,
        attribute: Attribute,
        value: &Value,
        has_ended: &Cell<bool>,
    ) -> bool {
        let world = &self.watcher.world;
        let mut pause = WATCH_PAUSE + world.params.flush;
        loop {
            world.sim.sleep_up_to(pause).await;
            if has_ended.get() {
                return false;
            }
            if self.watcher.read_attribute(node, subject, attribute).await.as_ref() == Some(value) {
                return true;
            }
            pause *= 2;
        }
    }

    /// Sometimes changes any attribute of the subject.
    async fn interfere(&self, subject: &Subject) {
        let world = &self.rival.world;
        let sim = &world.sim;
        let attribute = *sim.pick(&Attribute::WEIGHTED);
        if !sim.percent(RIVAL_PERCENT) || attribute.is_lock() && subject.kind != BucketKind::Locked {
            return;
        }
        sim.sleep_up_to(2 * (WATCH_PAUSE + world.params.flush)).await;
        let node = sim.below(world.cluster.len());
        let values = attribute.values();
        self.rival.set_attribute(node, subject, attribute, sim.pick(&values)).await;
    }
}
