//! Targeted cuts: a node loses its connections while it coordinates a request that changes state.
//!
//! A random fault rarely falls between a proposal and its replies, and then usually outlasts the request. A cut starts at
//! a random point of a request, and is brief, so the node learns of an unknown outcome and has the time to retry:
//!
//! 1. Each connection of the node loses either the messages that it receives, or those that it sends. Its proposal can
//!    therefore reach all other replicas, some, or none.
//! 2. The [connections](crate::simulation::cluster::Connections) are reset, which fails all calls.
//! 3. The node reconnects. Meanwhile, other clients can have seen the change and replaced it.
//!
//! Clients [expose](Session::expose) each such request. Kinds of requests that were cut less often are preferred, but
//! half of the cuts wait for a change that the [workload for attributes](crate::simulation::attributes) can undo.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::ValueEnum;
use serde::Deserialize;
use tokio::sync::oneshot;
use trellis_locks::Mutex;

use crate::simulation::World;
use crate::simulation::clients::session::Session;
use crate::simulation::config::forced::Choice;
use crate::simulation::records::outages::Impairment;

/// A request is passed over unless the injector has waited this long for each earlier cut of its kind.
const WAIT_PER_CUT: Duration = Duration::from_millis(200);
/// The longest wait for a change of an attribute.
const RESERVATION: Duration = Duration::from_secs(1);
/// The longest round trip of a healthy network.
const ROUND_TRIP: Duration = Duration::from_millis(4);
/// No cut starts later than this many round trips and flushes after the start of its request.
const ROUNDS_MAX: u32 = 12;
/// The percentage of the cuts in which the node loses only the messages that it receives.
const DEAF_PERCENT: u32 = 60;
/// The longest time without connections, in addition to [`ROUNDS_MAX`] rounds, unless requests time out earlier.
const DOWNTIME_MAX: Duration = Duration::from_millis(300);

/// A kind of request that changes state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Change {
    Put,
    Delete,
    Copy,
    CreateUpload,
    PutPart,
    CopyPart,
    CompleteUpload,
    AbortUpload,
    DeleteVersion,
    RestoreVersion,
    Tags,
    Acl,
    LegalHold,
    Retention,
    Annotation,
    CreateBucket,
    DeleteBucket,
    Settings,
    Permission,
    Alias,
    Policy,
    Group,
    CreateKey,
    RenameKey,
    DeleteKey,
    Items,
}

impl Change {
    fn is_of_attribute(self) -> bool {
        use Change::{
            Acl, Alias, Annotation, Group, LegalHold, Permission, Policy, RenameKey, Retention, Settings, Tags,
        };
        [Tags, Acl, LegalHold, Retention, Annotation].contains(&self)
            || [Settings, Permission, Alias, Policy, Group, RenameKey].contains(&self)
    }

    /// The event that counts the cuts during such requests.
    fn event(self) -> &'static str {
        match self {
            Change::Put => "cuts: during a PUT",
            Change::Delete => "cuts: during a DELETE",
            Change::Copy => "cuts: during a copy",
            Change::CreateUpload => "cuts: during the creation of an upload",
            Change::PutPart => "cuts: during the upload of a part",
            Change::CopyPart => "cuts: during the copy of a part",
            Change::CompleteUpload => "cuts: during the completion of an upload",
            Change::AbortUpload => "cuts: during the abort of an upload",
            Change::DeleteVersion => "cuts: during the deletion of a version",
            Change::RestoreVersion => "cuts: during the restore of a version",
            Change::Tags => "cuts: during a change of tags",
            Change::Acl => "cuts: during a change of an ACL",
            Change::LegalHold => "cuts: during a change of a legal hold",
            Change::Retention => "cuts: during a change of a retention",
            Change::Annotation => "cuts: during a change of an annotation",
            Change::CreateBucket => "cuts: during the creation of a bucket",
            Change::DeleteBucket => "cuts: during the deletion of a bucket",
            Change::Settings => "cuts: during a change of a bucket's settings",
            Change::Permission => "cuts: during a change of a permission",
            Change::Alias => "cuts: during a change of an alias",
            Change::Policy => "cuts: during a change of a policy",
            Change::Group => "cuts: during a change of a group",
            Change::CreateKey => "cuts: during the creation of an access key",
            Change::RenameKey => "cuts: during the renaming of an access key",
            Change::DeleteKey => "cuts: during the deletion of an access key",
            Change::Items => "cuts: during a write of K2V items",
        }
    }
}

/// Where the clients offer their requests to the injector.
#[derive(Default)]
pub(crate) struct Cuts(Mutex<State>);

#[derive(Default)]
struct State {
    vacancy: Option<Vacancy>,
    /// How long the last request of each kind took.
    durations: BTreeMap<Change, Duration>,
}

/// The injector's wait for a request.
struct Vacancy {
    since: Duration,
    /// The only kind of request that may be cut, if the setup forces one.
    forced: Option<Change>,
    /// Whether changes of attributes are preferred.
    is_reserved: bool,
    sender: oneshot::Sender<Target>,
}

/// A request that will be cut.
struct Target {
    change: Change,
    node: usize,
    /// Closed when the request ends.
    progress: oneshot::Sender<()>,
}

/// A request in progress, which must be dropped when it ends.
#[must_use]
pub(crate) struct Exposure<'a> {
    world: &'a World,
    change: Change,
    started: Duration,
    /// Present if the request is the injector's target.
    progress: Option<oneshot::Receiver<()>>,
}

impl Session {
    /// Offers the request that is sent next to the injector of cuts.
    pub(crate) fn expose(&self, change: Change, node: usize) -> Exposure<'_> {
        let world = &self.world;
        let started = world.sim.now();
        let is_due = |vacancy: &mut Vacancy| match vacancy.forced {
            Some(forced) => forced == change,
            None if vacancy.is_reserved => change.is_of_attribute() || started - vacancy.since >= RESERVATION,
            None => {
                let cuts = u32::try_from(world.counters.get(change.event())).unwrap_or(u32::MAX);
                started - vacancy.since >= WAIT_PER_CUT * cuts
            }
        };
        let vacancy = world.cluster.cuts().0.lock().vacancy.take_if(is_due);
        let progress = vacancy.and_then(|vacancy| {
            let (progress, receiver) = oneshot::channel();
            vacancy.sender.send(Target { change, node, progress }).ok()?;
            Some(receiver)
        });
        Exposure { world, change, started, progress }
    }
}

impl Drop for Exposure<'_> {
    fn drop(&mut self) {
        // An aborted run drops its requests after its virtual clock has ended.
        let duration = self.world.sim.now().saturating_sub(self.started);
        // A request to a node that is down takes no time.
        if self.progress.is_none() && !duration.is_zero() {
            let mut state = self.world.cluster.cuts().0.lock();
            state.durations.insert(self.change, duration);
        }
    }
}

/// Cuts one request after another until `until`.
pub(super) async fn run(world: &World, until: Duration) {
    let sim = &world.sim;
    for change in Change::value_variants() {
        world.counters.add(change.event(), 0);
    }
    while let Some(target) = next_target(world, until).await {
        let latest = ROUNDS_MAX * round_time(world);
        let expected = world.cluster.cuts().0.lock().durations.get(&target.change).copied();
        sim.sleep_up_to(expected.unwrap_or(round_time(world)).min(latest)).await;
        if !target.progress.is_closed() {
            cut(world, &target).await;
            let pause = sim.up_to(world.params.fault_gap / 3);
            sim.sleep(pause.min(until.saturating_sub(sim.now()))).await;
        }
    }
}

/// The longest time that a healthy replica takes to store a row and to reply.
fn round_time(world: &World) -> Duration {
    ROUND_TRIP + world.params.flush
}

/// Waits for a request to cut, but not beyond `until`.
async fn next_target(world: &World, until: Duration) -> Option<Target> {
    let since = world.sim.now();
    let (sender, receiver) = oneshot::channel();
    let forced = world.sim.forced(Choice::CutRequest);
    let is_reserved = world.params.changes_attributes && world.sim.percent(50);
    world.cluster.cuts().0.lock().vacancy = Some(Vacancy { since, forced, is_reserved, sender });
    tokio::select! {
        biased;
        () = world.sim.sleep(until.saturating_sub(since)) => None,
        target = receiver => target.ok().filter(|_| world.sim.now() < until),
    }
}

async fn cut(world: &World, target: &Target) {
    let Target { change, node, .. } = *target;
    let sim = &world.sim;
    let cluster = &world.cluster;
    let connections = cluster.connections();
    let coordinator = cluster.peer(node);
    cluster.outages().begin(Impairment::Cut(node));
    let fault = format!("node {node} loses its connections during a request ({change:?})");
    world.journal.log_fault(fault);

    let is_deaf = sim.percent(DEAF_PERCENT);
    for other in (0..cluster.len()).filter(|other| *other != node) {
        if is_deaf || sim.percent(50) {
            connections.silence(cluster.peer(other), coordinator);
        } else {
            connections.silence(coordinator, cluster.peer(other));
        }
    }
    sim.sleep_up_to(2 * round_time(world)).await;

    if !target.progress.is_closed() {
        world.counters.count(change.event());
    }
    connections.reset(coordinator);
    let deadline = Duration::from_millis(world.params.limits.request_deadline_ms);
    let downtime_max = DOWNTIME_MAX + ROUNDS_MAX * round_time(world);
    sim.sleep_up_to(downtime_max.min(deadline / 2)).await;

    connections.reconnect(coordinator);
    cluster.end_impairment(Impairment::Cut(node));
}
