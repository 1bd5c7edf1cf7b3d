//! Lifecycle rules that expire data while the clients run, and a client whose unversioned objects they expire. The
//! [workload for versions](super::versions) has its own rule.

use std::cell::RefCell;
use std::time::Duration;

use futures_util::future::join_all;
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::settings::{Setting, SettingsChange};

use super::clients::session::{ObjectPath, Session, Size, WaitMode, unknown};
use super::faults::inject;
use super::{Feature, World};
use crate::allowances::Allowance;
use crate::history::{Action, Condition, Outcome};
use crate::k2v::nanos;

/// The length of a day for the workers that [`apply_rules`] runs.
pub(super) const DAY: Duration = Duration::from_millis(DAY_MS);
const DAY_MS: u64 = 2_400;
/// The prefix of the keys to which the rules apply.
pub(super) const EXPIRING: &str = "expiring/";
const OBJECT_ACTIONS: &str = "<Expiration><Days>1</Days></Expiration>";
/// The number of the client.
const CLIENT: u32 = 110;
const PAUSE_MAX: Duration = Duration::from_millis(600);
const RESTART_DELAY: Duration = Duration::from_millis(200);
const SETUP_TIMEOUT: Duration = Duration::from_secs(60);
/// The time in which everything that is due must expire once the faults have ended.
const EXPIRY_TIME: Duration = Duration::from_secs(8);
/// That time is extended by this many flushes, because a worker applies its changes one after another.
const EXPIRY_FLUSHES: u32 = 100;

/// Sets a bucket's rule for the keys under [`EXPIRING`]. This also resumes the rule, if nodes paused it after a
/// recovery from lost nodes (a forced layout).
pub(super) async fn set_rule(session: &Session, bucket: &BucketInfo, actions: &str) {
    let filter = format!("<Filter><Prefix>{EXPIRING}</Prefix></Filter>");
    let rule = format!("<Rule><ID>expire</ID><Status>Enabled</Status>{filter}{actions}</Rule>");
    let document = format!("<LifecycleConfiguration>{rule}</LifecycleConfiguration>");
    let world = &session.world;
    let change = SettingsChange::from([(Setting::Lifecycle, Some(document))]);
    if !session.change_settings(bucket, change, world.sim.now() + SETUP_TIMEOUT).await {
        let problem = format!("without faults, the lifecycle rule of {} cannot be set", bucket.name);
        world.journal.fail(problem);
    }
}

/// Runs a lifecycle worker with short days on every node, and restarts it after each crash.
pub(super) async fn apply_rules(world: &World, until: Duration) {
    let work = async |node| {
        while let Some(remaining) = until.checked_sub(world.sim.now()) {
            let worker = world.cluster.send(node, Some(remaining), |store| async move {
                store.with_lifecycle_day(DAY_MS).run_lifecycle_worker().await;
                Ok(())
            });
            worker.await;
            world.sim.sleep(RESTART_DELAY).await;
        }
    };
    join_all((0..world.cluster.len()).map(work)).await;
}

/// Gives a bucket's rule the time to expire everything that is due, after the faults.
pub(super) async fn expire(session: &Session, bucket: &BucketInfo, actions: &str, is_done: impl AsyncFn() -> bool) {
    let world = &session.world;
    if world.params.has(Feature::ForcedLayouts) || world.params.has_shares() && world.params.has_victim() {
        world.counters.allow(Allowance::PausedLifecycleRule);
        set_rule(session, bucket, actions).await;
    }
    let until = world.sim.now() + EXPIRY_TIME + EXPIRY_FLUSHES * world.params.flush;
    let watch = async {
        while !is_done().await && world.sim.now() < until {
            world.sim.sleep(EXPIRY_TIME / 4).await;
        }
    };
    tokio::select! {
        biased;
        () = watch => {}
        () = apply_rules(world, until) => {}
    }
}

/// Objects that expire after a day, each under its own key. The history records each expiry as a deletion with an
/// unknown outcome that starts when the object is due, so an earlier one is an anomaly.
pub(super) struct ExpiringObjects {
    session: Session,
    bucket: BucketInfo,
    /// The keys, each with the start and the outcome of its write.
    writes: RefCell<Vec<(ObjectPath, u64, Outcome)>>,
}

impl ExpiringObjects {
    pub(super) async fn create(world: &World, bucket: BucketInfo) -> Self {
        let session = Session::new(CLIENT, world, WaitMode::Forever);
        set_rule(&session, &bucket, OBJECT_ACTIONS).await;
        let writes = RefCell::default();
        ExpiringObjects { session, bucket, writes }
    }

    /// Writes objects and reads the latest ones, until `until`.
    pub(super) async fn run(&self, until: Duration) {
        let world = &self.session.world;
        let sim = &self.session.world.sim;
        for number in (0_usize..).take_while(|_| sim.now() < until) {
            let path = self.path(number);
            let call = world.journal.now();
            let node = sim.below(world.cluster.len());
            let size = *sim.pick(&[Size::Small, Size::Large]);
            let outcome = self.session.put(node, &path, size, Condition::Absent).await;
            self.writes.borrow_mut().push((path, call, outcome));
            sim.sleep_up_to(PAUSE_MAX).await;
            let recent = self.path(number.saturating_sub(sim.below(8)));
            self.session.get(sim.below(world.cluster.len()), &recent).await;
        }
    }

    fn path(&self, number: usize) -> ObjectPath {
        let bucket = self.bucket.clone();
        let key = format!("{EXPIRING}{number:03}");
        ObjectPath { bucket, key }
    }

    /// Checks that every acknowledged object expires. The clocks must have been advanced.
    pub(super) async fn verify(&self) {
        let world = &self.session.world;
        let mut writes = self.writes.borrow().clone();
        writes.retain(|(.., outcome)| *outcome == Outcome::Done);
        let remaining = async || {
            for (path, ..) in &writes {
                let node = world.sim.below(world.cluster.len());
                if self.session.get(node, path).await != Outcome::NotFound {
                    return Some(path.name());
                }
            }
            None
        };
        let is_done = async || remaining().await.is_none();
        expire(&self.session, &self.bucket, OBJECT_ACTIONS, is_done).await;
        match remaining().await {
            Some(key) => world.journal.fail_key(key, "without faults, it does not expire".to_owned()),
            None if writes.is_empty() => {}
            None => {
                world.counters.add("an object expired", writes.len());
                world.journal.record_use(Feature::Lifecycle, &self.bucket);
            }
        }
    }

    /// Adds the possible expiries to the history.
    pub(super) fn record_expiries(&self) {
        let world = &self.session.world;
        // The clock error counts twice, because one node's clock dates an object and another's measures its age.
        let age_min = DAY.saturating_sub(2 * inject::clock_error_max(&world.params));
        for (path, call, _) in self.writes.take() {
            let due = (call + nanos(age_min)).min(world.journal.now());
            let key = path.name();
            let condition = Condition::Always;
            let action = Action::Delete { key, condition };
            world.journal.record(CLIENT, due, action, unknown("a lifecycle rule"));
        }
    }
}
