//! Automatic re-replication: one node dies and later returns, and no operator changes its role.
//!
//! This happens under the load of all clients, before the random faults. The other nodes crash at any await point while
//! they count down, decide, elect and migrate, and an operator may propose a rival layout. Healing then stays enabled
//! during the random faults. [`guards`] has a scenario for each case in which it must wait.

pub(super) mod guards;

use std::time::Duration;

use trellis_cluster::{DiskContents, DiskReport, DiskState};
use trellis_spec::healing::Pending;
use trellis_spec::layout::assign::Role;
use trellis_spec::layout::{Knowledge, Member};
use trellis_store::ClusterStore;

use super::cluster::Response;
use super::config::forced::Choice;
use super::config::params::{ClockSkew, Params};
use super::faults::relayout;
use super::operator::{draft, newest};
use super::{FaultClass, World};

/// The approximate duration of [`run`].
pub(super) const DURATION: Duration = Duration::from_secs(80);
const PERIOD: Duration = Duration::from_secs(6);
/// The time allowed for each step, once its faults have ended.
const TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A node crashes after a random number of polls up to this limit, or after [`CRASH_WAIT`] at the latest.
const POLLS_BEFORE_CRASH_MAX: u64 = 1_500;
const CRASH_WAIT: Duration = Duration::from_secs(4);
const DISK_BYTES: u64 = 1 << 40;

/// Gives the cluster a spare node, and reduces the load, because the run is long.
pub(super) fn adjust(params: &mut Params) {
    params.heals = true;
    (params.nodes, params.replicas) = (params.nodes.max(4), 3);
    params.partitions = params.partitions.min(8);
    params.think_time = params.think_time.max(Duration::from_millis(600));
    params.flush = params.flush.min(Duration::from_millis(30));
    if params.clocks == ClockSkew::Large {
        params.clocks = ClockSkew::Small;
    }
}

/// The report of a data disk.
pub(super) fn disk(state: DiskState, free_percent: u64) -> DiskReport {
    DiskReport {
        directory: "data".to_owned(),
        holds: DiskContents::Data,
        size_bytes: Some(DISK_BYTES),
        free_bytes: Some(DISK_BYTES / 100 * free_percent),
        state,
        why: None,
    }
}

pub(super) async fn run(world: &World) -> Option<()> {
    let sim = &world.sim;
    let cluster = &world.cluster;
    set_period(world, Some(PERIOD)).await?;
    // A witness is never left out.
    let witness = relayout::newest_layout(world).0.witness();
    let candidates = Vec::from_iter((0..cluster.len()).filter(|node| Some(cluster.id(*node)) != witness));
    let subject = *sim.pick(&candidates);
    let died_at = sim.now();
    stop(world, subject);
    if world.params.has_shares() && sim.decide(Choice::RivalLayout, 60) {
        stall_migration(world, subject).await;
    }
    await_role_despite_crashes(world, subject, false).await?;
    if sim.now() < died_at + PERIOD {
        return fail(world, "a node was left out before the period had passed");
    }
    world.counters.count("healing: a node was left out");
    await_full_redundancy(world, (subject + 1) % cluster.len()).await?;
    world.counters.count("healing: full redundancy returned");
    start(world, subject);
    await_role_despite_crashes(world, subject, true).await?;
    world.counters.count("healing: a node was readmitted");
    Some(())
}

/// Moves partitions to the dead node. With shares, that migration cannot finish, so their former owners must return.
async fn stall_migration(world: &World, subject: usize) {
    let enlarge = |node, member: &mut Member| {
        if node == subject {
            let capacity_bytes = member.role.capacity_bytes().saturating_mul(4);
            member.role = Role::Storage { capacity_bytes };
        }
    };
    if rearrange(world, enlarge).await {
        world.counters.count("healing: a dead node stalled a migration");
    }
}

/// Turns healing off, so that the final checks can stop nodes without causing layouts.
pub(super) async fn turn_off(world: &World) {
    if set_period(world, None).await.is_some() {
        // An election may still be running.
        world.sim.sleep(PERIOD).await;
    }
}

async fn await_role_despite_crashes(world: &World, subject: usize, stores: bool) -> Option<()> {
    let sim = &world.sim;
    if sim.decide(Choice::HealingCrash, 30) {
        sim.sleep_up_to(PERIOD).await;
        crash(world, subject, "healing: a node crashed during a countdown").await;
    }
    let is_due = |pending: &Pending| pending.remaining_ms == 0 && pending.blocker.is_none();
    let is_decided = || has_role(world, subject, stores) || pending(world).iter().any(is_due);
    require(world, "no automatic layout becomes due", is_decided).await?;
    let has_rival = sim.decide(Choice::RivalLayout, 30);
    let has_crash = sim.decide(Choice::HealingCrash, 70);
    let rival = async {
        sim.sleep_up_to(CRASH_WAIT / 2).await;
        // The admin API rejects a third active layout that would wait for a dead node.
        let is_stalled = world.params.has_shares() && relayout::is_in_transition(world);
        if has_rival && !is_stalled && !has_role(world, subject, stores) {
            world.counters.count("healing: an operator proposed a rival layout");
            rearrange(world, |_, member| member.tags.push("rival".to_owned())).await;
        }
    };
    let crashes = async {
        if has_crash {
            crash(world, subject, "healing: a node crashed while a layout was due").await;
        }
    };
    tokio::join!(rival, crashes);
    await_role(world, subject, stores).await?;
    if relayout::is_in_transition(world) && sim.decide(Choice::HealingCrash, 70) {
        crash(world, subject, "healing: a node crashed during the migration").await;
    }
    Some(())
}

/// Crashes one or all of the other nodes at a random await point, and restarts them.
async fn crash(world: &World, subject: usize, event: &'static str) {
    let sim = &world.sim;
    let cluster = &world.cluster;
    if !world.params.injects(FaultClass::Processes) {
        return;
    }
    let mut victims = Vec::from_iter((0..cluster.len()).filter(|node| *node != subject));
    if sim.percent(50) {
        victims = vec![*sim.pick(&victims)];
    }
    world.counters.count(event);
    world.journal.log_fault(format!("crash of {victims:?}"));
    for &node in &victims {
        let polls = sim.between(0, POLLS_BEFORE_CRASH_MAX);
        cluster.node(node).crash_after_polls(polls);
    }
    let deadline = sim.now() + CRASH_WAIT;
    while sim.now() < deadline && victims.iter().any(|node| cluster.is_up(*node)) {
        sim.sleep(POLL_INTERVAL).await;
    }
    victims.into_iter().for_each(|node| start(world, node));
}

async fn await_full_redundancy(world: &World, observer: usize) -> Option<()> {
    let deadline = world.sim.now() + TIMEOUT;
    loop {
        let report = world.cluster.redundancy(observer).await;
        if report.as_ref().is_some_and(|report| report.full_until_us.is_some()) {
            return Some(());
        }
        if world.sim.now() > deadline {
            let missing = report.map(|report| report.lacks);
            return fail(world, &format!("full redundancy does not return: {missing:?}"));
        }
        world.sim.sleep(10 * POLL_INTERVAL).await;
    }
}

fn fail(world: &World, problem: &str) -> Option<()> {
    let pending = pending(world);
    world.journal.fail(format!("healing: {problem}; pending: {pending:?}"));
    None
}

/// Waits for a condition, and reports `problem` if it does not come true.
async fn require(world: &World, problem: &str, is_met: impl Fn() -> bool) -> Option<()> {
    let deadline = world.sim.now() + TIMEOUT;
    while !is_met() {
        if world.sim.now() > deadline {
            return fail(world, problem);
        }
        world.sim.sleep(POLL_INTERVAL).await;
    }
    Some(())
}

async fn await_role(world: &World, node: usize, stores: bool) -> Option<()> {
    let problem = format!("node {node} is not {}", if stores { "readmitted" } else { "left out" });
    require(world, &problem, || has_role(world, node, stores)).await
}

/// Whether the newest layout that any node knows makes this node a storage node, or does not.
fn has_role(world: &World, node: usize, stores: bool) -> bool {
    let all_layouts = (0..world.cluster.len()).filter_map(|node| world.cluster.layouts(node));
    let snapshots = all_layouts.map(|layouts| layouts.now());
    snapshots.max_by_key(|snapshot| snapshot.newest()).is_some_and(|snapshot| {
        let newest = snapshot.peer.knowledge.newest();
        let member = newest.and_then(|newest| newest.member(world.cluster.id(node)));
        member.is_some_and(|member| member.role.stores() == stores)
    })
}

/// The pending changes that the running nodes report.
fn pending(world: &World) -> Vec<Pending> {
    let stores = (0..world.cluster.len()).filter_map(|node| world.cluster.running_store(node));
    stores.flat_map(|store| store.healer.progress().pending).collect()
}

fn stop(world: &World, node: usize) {
    world.journal.log_fault(format!("node {node} dies"));
    world.cluster.node(node).crash();
}

fn start(world: &World, node: usize) {
    world.journal.log_fault(format!("node {node} starts again"));
    world.cluster.start(node);
}

async fn set_period(world: &World, period: Option<Duration>) -> Option<()> {
    let deadline = world.sim.now() + TIMEOUT;
    let after_s = period.map(|period| period.as_secs());
    while world.sim.now() < deadline {
        let change = move |store: ClusterStore| async move { store.healer.set_period(after_s).await };
        let node = world.sim.below(world.cluster.len());
        if let Response::Received(Ok(())) = world.cluster.send(node, None, change).await {
            world.journal.log_fault(format!("the healing period is {period:?}"));
            return Some(());
        }
        world.sim.sleep(10 * POLL_INTERVAL).await;
    }
    fail(world, "the period cannot be set")
}

/// Proposes the optimal layout after `edit` has changed the member of each node index, as an operator would. Returns
/// whether it was elected.
async fn rearrange(world: &World, edit: impl Fn(usize, &mut Member)) -> bool {
    let next = |knowledge: &Knowledge| {
        let mut requirements = newest(knowledge).requirements();
        for member in &mut requirements.members {
            edit(world.cluster.index_of(member.id).ok_or("a machine is lost")?, member);
        }
        draft(knowledge, requirements, None)
    };
    world.operator().propose(next).await.is_ok()
}
