//! Changes the layout repeatedly during the other faults, and checks that the last transition finishes after them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use trellis_node::cluster::{ElectError, ElectionResult, Layouts};
use trellis_spec::layout::{Layout, LayoutVersion, Member};

use crate::simulation::config::params::{ClockSkew, Rot};
use crate::simulation::config::setup::FaultProfile;
use crate::simulation::{World, shards};

/// The time allowed for a transition once the faults have ended.
const TIMEOUT: Duration = Duration::from_secs(120);
/// The limit after large clock skew. A bucket deletion that was started by a clock far ahead is treated as abandoned
/// only once its time has passed, and the bucket's rows wait until then.
const TIMEOUT_AFTER_LARGE_SKEW: Duration = Duration::from_secs(3 * 60 * 60);
/// The limit on slow uplinks, enough to send every block of a run to every node through the slowest one.
const TIMEOUT_ON_SLOW_UPLINKS: Duration = Duration::from_secs(20 * 60);

const ELECTED: &str = "a layout was elected";

/// Proposes layouts through random nodes, sometimes through two concurrently.
pub(crate) async fn run(world: &World, until: Duration) {
    let sim = &world.sim;
    while sim.now() < until && world.cluster.len() > 1 {
        sim.sleep_up_to(world.params.between_layouts).await;
        let at = sim.below(world.cluster.len());
        if sim.percent(10) && world.cluster.is_up(at) && world.cluster.request_repairs(at).is_some() {
            world.counters.count("an operator requested repairs");
            world
                .journal
                .log_fault(format!("node {at} starts anti-entropy repair and a scrub"));
        }
        if sim.percent(20) {
            let rival = sim.below(world.cluster.len());
            tokio::join!(change(world, at), change(world, rival));
        } else {
            change(world, at).await;
        }
    }
}

/// Proposes one random layout through a node.
pub(crate) async fn change(world: &World, at: usize) {
    let Some(next) = candidate(world, at) else { return };
    let (version, replicas) = (next.version.0, next.replication_factor);
    let coverage_event = coverage_event(world);
    let outcome = match world.cluster.elect(at, next).await {
        Some(Ok(ElectionResult::Won)) => ELECTED,
        Some(Ok(ElectionResult::Lost(_))) => "a layout lost its election",
        Some(Err(ElectError::Unfit(_))) => "a layout had to wait",
        Some(Err(
            ElectError::Unreached
            | ElectError::Unknown
            | ElectError::Fenced(_)
            | ElectError::Changed
            | ElectError::Layouts(_),
        )) => "an election did not finish",
        None => "a candidate's node was down",
    };
    world.counters.count(outcome);
    if outcome == ELECTED {
        shards::count_if_moving(world, "shards: a layout was elected during a move");
    }
    if let Some(coverage_event) = coverage_event.filter(|_| outcome == ELECTED) {
        world.counters.count(coverage_event);
    }
    world.journal.log_fault(format!(
        "layout {version} with {replicas} replicas, from node {at}: {outcome}"
    ));
}

/// The coverage event to count if a layout is elected in the cluster's current state.
fn coverage_event(world: &World) -> Option<&'static str> {
    let all = || (0..world.cluster.len()).map(|at| world.cluster.layouts(at));
    let is_any_down = all().any(|layouts| layouts.is_none());
    match (is_moving(world), is_any_down) {
        (true, true) => Some("a layout was elected during a transition, with a node down"),
        (true, false) => Some("a layout was elected during a transition"),
        (false, true) if newest(world) > LayoutVersion(1) => Some("a transition had finished while a node was down"),
        (false, _) => None,
    }
}

/// Whether any running node has more than one active layout.
pub(crate) fn is_moving(world: &World) -> bool {
    let is_moving = |layouts: &Arc<Layouts>| {
        let known = layouts.now();
        let views = known.peer.knowledge.newest().into_iter().flat_map(Layout::partitions);
        let mut views = views.map(|partition| known.peer.knowledge.view(partition));
        views.any(|view| view.lo < view.hi)
    };
    (0..world.cluster.len()).any(|at| world.cluster.layouts(at).as_ref().is_some_and(is_moving))
}

/// A successor of the newest layout that a node knows, with a new random assignment of each partition.
fn candidate(world: &World, at: usize) -> Option<Layout> {
    let sim = &world.sim;
    let known = world.cluster.layouts(at)?.now();
    let newest = known.peer.knowledge.newest()?;
    let members = world.cluster.members();
    let (most, is_storm) = (world.params.replicas_max(), world.params.profile == FaultProfile::Storm);
    // Data that one disk corrupts must also be stored elsewhere.
    let least = if world.params.rot == Rot::OneNode {
        3.min(most)
    } else {
        1
    };
    let replicas = match is_storm && sim.percent(50) {
        // With fewer replicas, there is no minority that could miss a write.
        true => most,
        false => least + sim.below(most - least + 1),
    };
    let everywhere = sim.percent(30).then(|| draw_places(world, members.len(), replicas));
    let places = |before: &Vec<u16>| match (&everywhere, is_storm) {
        (Some(everywhere), _) => everywhere.clone(),
        (None, false) => draw_places(world, members.len(), replicas),
        (None, true) => draw_others(world, before, members.len(), replicas),
    };
    Some(Layout {
        version: newest.version.next(),
        previous: newest.hash(),
        replication_factor: u8::try_from(replicas).ok()?,
        assignment: newest.assignment.iter().map(places).collect(),
        members: match &everywhere {
            Some(everywhere) => without(members, everywhere),
            None => members,
        },
        ..newest.clone()
    })
}

/// Marks the nodes without partitions as offline, so that they do not vote on the next layout.
fn without(members: Vec<Member>, everywhere: &[u16]) -> Vec<Member> {
    let left_out = |(place, member): (u16, Member)| Member {
        role: member.role.when(!everywhere.contains(&place)),
        ..member
    };
    (0..).zip(members).map(left_out).collect()
}

fn draw_places(world: &World, members: usize, replicas: usize) -> Vec<u16> {
    let mut places: Vec<u16> = (0..u16::try_from(members).unwrap_or(u16::MAX)).collect();
    while places.len() > replicas {
        places.remove(world.sim.below(places.len()));
    }
    places
}

/// Draws replicas that overlap as little as possible with those in `before`.
fn draw_others(world: &World, before: &[u16], members: usize, replicas: usize) -> Vec<u16> {
    let mut places = draw_places(world, members, members);
    places.retain(|place| !before.contains(place));
    let mut stayed = before.to_vec();
    while places.len() > replicas {
        places.remove(world.sim.below(places.len()));
    }
    while places.len() < replicas && !stayed.is_empty() {
        places.push(stayed.remove(world.sim.below(stayed.len())));
    }
    places.sort_unstable();
    places
}

/// Waits until every node has completed every transition, which must happen once the faults have ended.
pub(crate) async fn settle(world: &World) {
    let started = world.sim.now();
    let limit = match world.params.clocks {
        ClockSkew::Small if world.params.uplinks.is_empty() => TIMEOUT,
        ClockSkew::Small => TIMEOUT_ON_SLOW_UPLINKS,
        ClockSkew::Large => TIMEOUT_AFTER_LARGE_SKEW,
    };
    while let Some(missing) = unsettled(world) {
        if world.sim.now() - started > limit {
            world
                .journal
                .fail(format!("without faults, a transition does not finish: {missing}"));
            return;
        }
        let waited = world.sim.now() - started;
        world
            .sim
            .sleep(waited.clamp(Duration::from_millis(500), Duration::from_secs(60)))
            .await;
    }
    if newest(world) > LayoutVersion(1) {
        world.counters.count("all older layouts were retired");
    }
}

/// The replication factor of the newest layout. Call this after the transitions have finished.
pub(crate) fn replicas(world: &World) -> u8 {
    let layouts = world.cluster.layouts(0);
    let known = layouts.map(|layouts| layouts.now());
    let newest = known.as_ref().and_then(|known| known.peer.knowledge.newest());
    newest.map_or(0, |newest| newest.replication_factor)
}

fn newest(world: &World) -> LayoutVersion {
    let all = (0..world.cluster.len()).filter_map(|at| world.cluster.layouts(at));
    all.map(|layouts| layouts.now().newest()).max().unwrap_or_default()
}

/// Describes the unfinished transitions, if there are any.
pub(super) fn unsettled(world: &World) -> Option<String> {
    let newest = newest(world);
    let mut waiting: BTreeMap<usize, usize> = BTreeMap::new();
    for at in 0..world.cluster.len() {
        let Some(layouts) = world.cluster.layouts(at) else {
            return Some(format!("node {at} is down"));
        };
        let known = layouts.now();
        let Some(layout) = known.peer.knowledge.layout(newest) else {
            return Some(format!("node {at} does not know layout {}", newest.0));
        };
        let me = known.peer.me;
        let is_settled = |partition| {
            let is_synced = !layout.holds(me, partition) || known.synced(partition, me) == newest;
            is_synced && known.peer.knowledge.view(partition).lo == newest
        };
        let open = layout.partitions().filter(|partition| !is_settled(*partition)).count();
        if open > 0 {
            waiting.insert(at, open);
        }
    }
    (!waiting.is_empty()).then(|| format!("unfinished partitions of layout {}, by node: {waiting:?}", newest.0))
}
