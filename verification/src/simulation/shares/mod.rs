//! Erasure codes and witnesses, with which the owners of a block keep only their *shares* of it.
//!
//! The cluster gets its code or witness before the faults. An operator then switches the buckets of all workloads
//! between coded and copies. An *archive* of objects that are never overwritten makes it possible to [watch] live blocks
//! in any run. It has one bucket that is switched too, and one that is never coded.
//!
//! Every majority of the oldest active layout must be able to decode each block of the archive (E1), and must have a
//! copy if the bucket is never coded (E2).
//!
//! A transition to a layout with shares waits for all its owners, which changes three expectations:
//!
//! - The progress phase does not require a transition that needs the faulty node.
//! - If three layouts are active and the newest has a lost owner, the replacement is forced.
//! - With lasting faults, writes may fail after a replacement for as long as another owner is full.

pub(super) mod convergence;
pub(super) mod scheme;
mod watch;

use std::cell::RefCell;
use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{LocalBoxFuture, join_all};
use md5::{Digest, Md5};
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::object::Etag;
use trellis_spec::layout::Knowledge;

use super::clients::session::{ObjectPath, Session, WaitMode};
use super::clients::transient::BucketLookup;
use super::cluster::Response;
use super::config::forced::Choice;
use super::faults::relayout;
use super::operator::{draft, newest};
use super::{Feature, World};
use crate::history::{Condition, Outcome};
use scheme::Scheme;
use watch::Watch;

/// The number of the archive's client.
const CLIENT: u32 = 140;
/// The number of coded objects before the faults.
const EARLY_OBJECTS: usize = 3;
/// The approximate number of the archive's requests during the faults.
const REQUESTS: u32 = 24;
/// The shortest interval between two inspections. It grows with the age of the run, which can reach hours.
const WATCH_INTERVAL: Duration = Duration::from_millis(50);
/// The time for a few rounds of anti-entropy repair, which a conversion can depend on.
const REPAIR_TIME: Duration = Duration::from_secs(180);
/// The time in which the peers accept a restarted node, or a change of all clocks.
const STATUS_EXCHANGE_TIME: Duration = Duration::from_secs(4);

pub(super) struct Shares {
    world: World,
    session: Session,
    switched: BucketInfo,
    uncoded: BucketInfo,
    /// The keys of the archive, and whether each write was acknowledged.
    objects: RefCell<Vec<(ObjectPath, bool)>>,
    watch: RefCell<Watch>,
}

/// Changes the setting of a bucket through a node. The store rejects `is_coded` for a bucket with offline reads.
pub(super) async fn set_coded(world: &World, node: usize, bucket: &BucketInfo, is_coded: bool) -> bool {
    let name = bucket.name.to_string();
    let response =
        (world.cluster).send(node, None, |store| async move { store.buckets.set_coded(&name, is_coded).await });
    let is_done = matches!(response.await, Response::Received(Ok(())));
    let (setting, event) = if is_coded {
        ("coded", "coding: a bucket was set to coded")
    } else {
        ("copies", "coding: a bucket was set to copies")
    };
    world.counters.add(event, is_done.into());
    let outcome = if is_done { "done" } else { "not confirmed" };
    world.journal.log_fault(format!("bucket {} is set to {setting}: {outcome}", bucket.name));
    is_done
}

/// Repeats an attempt until it succeeds, or reports `problem` with the last error.
async fn require<T>(world: &World, problem: &str, attempt: impl AsyncFn() -> Result<T, String>) -> Option<T> {
    let started = world.sim.now();
    let timeout = relayout::timeout(&world.params) + REPAIR_TIME;
    loop {
        let waited = world.sim.now() - started;
        match Box::pin(attempt()).await {
            Ok(value) => return Some(value),
            Err(_) if waited < timeout => world.sim.sleep(Duration::from_millis(250) + waited / 4).await,
            Err(error) => {
                world.journal.fail(format!("without faults, {problem}: {error}"));
                return None;
            }
        }
    }
}

async fn create_bucket(session: &Session, name: &str) -> Option<BucketInfo> {
    let create = async || {
        session.create_bucket(0, name).await;
        match session.find_bucket(0, name).await {
            Some(BucketLookup::Bucket(bucket)) => Ok(bucket),
            Some(BucketLookup::Missing) | None => Err(name.to_owned()),
        }
    };
    require(&session.world, "a bucket cannot be created", create).await
}

/// A body of one or two blocks, and its ETag. The bodies of other clients share most of their blocks, but this one does
/// not, so its blocks die with the archive.
fn unique_body(world: &World) -> (Bytes, String) {
    /// A shorter last block could equal another by chance.
    const TAIL_BYTES_MIN: usize = 16;
    let sim = &world.sim;
    let limits = &world.params.limits;
    let head = *sim.pick(&[limits.inline_max_bytes, limits.block_bytes]);
    let mut body = vec![0; head + TAIL_BYTES_MIN + sim.below(limits.block_bytes / 4)];
    fastrand::Rng::with_seed(world.journal.next_body_number()).fill(&mut body);
    let etag = Etag::of_md5(Md5::digest(&body).into());
    let body = Bytes::from(body);
    world.journal.add_body(etag.as_str(), &body);
    (body, etag.as_str().to_owned())
}

/// Changes to the optimal layout with this scheme.
async fn adopt(world: &World, scheme: Scheme) -> Option<()> {
    let next = |knowledge: &Knowledge| {
        let witness = world.sim.pick(&newest(knowledge).members).id;
        draft(knowledge, scheme.requirements(newest(knowledge), witness), None)
    };
    let outcome = world.operator().apply(next).await;
    outcome.map_err(|problem| world.journal.fail(problem)).ok()?;
    relayout::await_transitions(world).await;
    Some(())
}

impl Shares {
    /// Creates the archive, and converts all existing buckets. With a code and a witness, the cluster has one after the
    /// other. Returns `None` if that has failed the run.
    pub(super) async fn create(world: &World) -> Option<Self> {
        let session = Session::new(CLIENT, world, WaitMode::Forever);
        let shares = Shares {
            world: world.clone(),
            switched: create_bucket(&session, "archive").await?,
            uncoded: create_bucket(&session, "uncoded").await?,
            session,
            objects: RefCell::default(),
            watch: RefCell::default(),
        };
        for bucket in [&shares.switched; EARLY_OBJECTS].into_iter().chain([&shares.uncoded]) {
            shares.write(bucket, None).await;
        }
        for scheme in Scheme::draw_each(world) {
            let convert = async {
                adopt(world, scheme).await?;
                for bucket in shares.switchable_buckets().iter().filter(|_| scheme != Scheme::Witness) {
                    set_coded(world, 0, bucket, true).await;
                }
                shares.await_convergence(std::slice::from_ref(&shares.switched)).await
            };
            shares.watch_during(Box::pin(convert)).await?;
        }
        Some(shares)
    }

    fn switchable_buckets(&self) -> Vec<BucketInfo> {
        let buckets = self.world.journal.buckets().into_iter();
        buckets.filter(|bucket| bucket.id != self.uncoded.id).collect()
    }

    fn random_node(&self) -> usize {
        self.world.sim.below(self.world.params.first_members())
    }

    fn acknowledged(&self) -> Vec<ObjectPath> {
        let objects = self.objects.borrow();
        let acknowledged = objects.iter().filter(|(_, is_done)| *is_done);
        acknowledged.map(|(path, _)| path.clone()).collect()
    }

    /// Adds an object to the archive. It is a copy of `source`, if there is one.
    async fn write(&self, bucket: &BucketInfo, source: Option<&ObjectPath>) -> Option<()> {
        let session = &self.session;
        let node = self.random_node();
        let path = ObjectPath { bucket: bucket.clone(), key: format!("{:03}", self.objects.borrow().len()) };
        let outcome = match source {
            Some(source) => {
                let source = session.open(node, source).await?;
                session.copy_opened(node, source, &path, Condition::Always).await
            }
            None => session.put_body(node, &path, unique_body(&self.world), Condition::Always).await,
        };
        if outcome == Outcome::Done {
            self.watch.borrow_mut().add(&self.world, &path, bucket.id == self.uncoded.id);
            self.world.counters.add("shares: an archived object was copied", source.is_some().into());
        }
        self.objects.borrow_mut().push((path, outcome == Outcome::Done));
        Some(())
    }

    /// Uses the archive and switches buckets until `until`.
    pub(super) async fn run(&self, until: Duration) {
        let world = &self.world;
        let sim = &self.world.sim;
        let pause_max = 2 * until.saturating_sub(sim.now()) / REQUESTS;
        let client = async {
            while sim.now() < until {
                sim.sleep_up_to(pause_max).await;
                let bucket = if sim.percent(75) { &self.switched } else { &self.uncoded };
                let objects = self.acknowledged();
                match (!objects.is_empty() && sim.percent(60)).then(|| sim.pick(&objects)) {
                    Some(path) if sim.percent(50) => drop(self.session.get(self.random_node(), path).await),
                    source => _ = self.write(bucket, source).await,
                }
            }
        };
        let operator = async {
            while world.params.has(Feature::Coding) && sim.now() < until {
                sim.sleep_up_to(3 * pause_max).await;
                let buckets = self.switchable_buckets();
                let bucket = *sim.pick(&[&self.switched, sim.pick(&buckets), sim.pick(&buckets)]);
                let is_coded = sim.decide(Choice::BucketCoded, 60);
                set_coded(world, self.random_node(), bucket, is_coded).await;
            }
        };
        self.watch.borrow_mut().is_under_load = true;
        tokio::join!(client, operator);
        self.watch.borrow_mut().is_under_load = false;
    }

    /// Inspects the blocks of the archive for as long as `work` takes.
    pub(super) async fn watch_during<T>(&self, work: LocalBoxFuture<'_, T>) -> T {
        let result = tokio::select! {
            biased;
            result = work => result,
            never = self.watch_forever() => match never {},
        };
        self.watch.borrow_mut().inspect(&self.world);
        result
    }

    async fn watch_forever(&self) -> Infallible {
        let sim = &self.world.sim;
        loop {
            self.watch.borrow_mut().inspect(&self.world);
            sim.sleep(WATCH_INTERVAL + sim.now() / 500).await;
        }
    }

    async fn await_convergence(&self, buckets: &[BucketInfo]) -> Option<()> {
        let check = async || convergence::check(&self.world, buckets);
        require(&self.world, "a conversion does not finish", check).await
    }

    /// Checks that all conversions finish, and that the archive is then readable without a minority of the replicas.
    pub(super) async fn verify(&self) {
        let world = &self.world;
        let buckets = self.world.journal.buckets();
        self.watch_during(Box::pin(self.await_convergence(&buckets))).await;
        let minority = usize::from(relayout::replicas(world).saturating_sub(1) / 2);
        let offline = world.cluster.len() - minority..world.cluster.len();
        offline.clone().for_each(|node| world.cluster.node(node).crash());
        for path in self.acknowledged() {
            let outcome = self.session.get(world.sim.below(offline.start), &path).await;
            if !matches!(outcome, Outcome::Found { .. }) {
                let problem = format!("without the nodes {offline:?}, a read returned {outcome:?}");
                world.journal.fail_key(path.name(), problem);
            }
        }
        offline.for_each(|node| world.cluster.start(node));
        world.sim.sleep(STATUS_EXCHANGE_TIME).await;
    }

    /// Deletes the archive, and checks that all its copies and fragments disappear.
    pub(super) async fn verify_deletion(&self) {
        let world = &self.world;
        let objects = self.objects.take();
        let delete = async |path| {
            let outcome = self.session.delete(self.random_node(), path, Condition::Always).await;
            (outcome == Outcome::Done).then_some(()).ok_or_else(|| format!("{outcome:?}"))
        };
        let deletions = objects.iter().map(|(path, _)| require(world, "a deletion fails", async || delete(path).await));
        join_all(deletions).await;
        let check = async || {
            world.advance_clocks();
            world.sim.sleep(STATUS_EXCHANGE_TIME).await;
            self.watch.borrow().check_collected(world)
        };
        if require(world, "a dead block remains", check).await.is_some() {
            world.counters.count("shares: all pieces of dead blocks were deleted");
        }
    }
}
