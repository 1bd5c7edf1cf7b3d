//! Changes the layout repeatedly during the other faults, and checks that the last transition finishes after them.
//!
//! A *layout* assigns partitions to nodes, and refers to a node by its *position* in its list of members. Nodes *elect*
//! each layout by consensus. A *transition* lasts until the data has moved and the older layouts are retired
//! (docs/design/layouts.md).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use trellis_cluster::{ElectError, ElectionResult, Layouts};
use trellis_spec::flaw::Sound;
use trellis_spec::layout::{Layout, LayoutVersion, Member, successor};

use super::moment;
use crate::simulation::config::forced::Choice;
use crate::simulation::config::params::{ClockSkew, Params};
use crate::simulation::config::profile::Pace;
use crate::simulation::shares::scheme::Scheme;
use crate::simulation::{Feature, World, shards};

/// The time allowed for a transition once the faults have ended.
const TIMEOUT: Duration = Duration::from_secs(120);
/// The timeout after large clock skew. A bucket deletion that was dated by a clock far ahead counts as abandoned only
/// after that date, and the bucket's rows cannot migrate until then.
const TIMEOUT_AFTER_LARGE_SKEW: Duration = Duration::from_secs(3 * 60 * 60);
/// The limit on slow uplinks, enough to send every block of a run to every node through the slowest one.
const TIMEOUT_ON_SLOW_UPLINKS: Duration = Duration::from_secs(20 * 60);

const ELECTED: &str = "a layout was elected";

/// Proposes layouts through random nodes, sometimes through two concurrently.
pub(crate) async fn run(world: &World, until: Duration) {
    let sim = &world.sim;
    while sim.now() < until {
        sim.sleep_up_to(world.params.layout_gap_max).await;
        moment::wait(world, Choice::LayoutMoment, until).await;
        let node = sim.below(world.cluster.len());
        if sim.decide(Choice::OperatorRepairs, 10)
            && world.cluster.is_up(node)
            && world.cluster.request_repairs(node).is_some()
        {
            world.counters.count("an operator requested repairs");
            world.journal.log_fault(format!("node {node} starts anti-entropy repair and a scrub"));
        }
        if sim.decide(Choice::RivalLayout, 20) {
            let rival = sim.below(world.cluster.len());
            tokio::join!(change(world, node, 1), change(world, rival, 1));
        } else {
            change(world, node, 1).await;
        }
    }
}

/// Proposes one random layout through a node. It has at least `replicas_min` replicas, if the run allows that many.
pub(crate) async fn change(world: &World, node: usize, replicas_min: usize) {
    let Some(next) = candidate(world, node, replicas_min) else {
        return;
    };
    let description = describe(world, &next);
    let is_recoding = changes_code_and_owners(world, &next);
    let coverage_event = coverage_event(world);
    let outcome = match world.cluster.elect(node, next).await {
        Some(Ok(ElectionResult::Won)) => ELECTED,
        Some(Ok(ElectionResult::Lost(_))) => "a layout lost its election",
        Some(Err(ElectError::Unfit(_))) => "a layout had to wait",
        Some(Err(
            ElectError::NoQuorum
            | ElectError::Unknown
            | ElectError::Fenced(_)
            | ElectError::Changed
            | ElectError::Layouts(_),
        )) => "an election did not finish",
        None => "a candidate's node was down",
    };
    world.counters.count(outcome);
    if outcome == ELECTED {
        world.journal.record_fault(Feature::Layouts);
        shards::count_if_moving(world, "shards: a layout was elected during a move");
        if is_recoding {
            world.counters.count("shares: the code changed together with the owners");
        }
    }
    if let Some(coverage_event) = coverage_event.filter(|_| outcome == ELECTED) {
        world.counters.count(coverage_event);
    }
    world.journal.log_fault(format!("{description}, from node {node}: {outcome}"));
}

pub(crate) fn describe(world: &World, layout: &Layout) -> String {
    let version = layout.version.0;
    match (layout.code(), layout.witness().and_then(|id| world.cluster.index_of(id))) {
        (Some(code), _) => format!("layout {version} with the code {code}"),
        (None, Some(witness)) => format!("layout {version} with the witness {witness}"),
        (None, None) => format!("layout {version} with {} replicas", layout.replication_factor),
    }
}

/// Whether `next` replaces one erasure code with another, and gives a partition a new owner.
fn changes_code_and_owners(world: &World, next: &Layout) -> bool {
    next.code().is_some_and(|code| {
        let (newest, _) = newest_layout(world);
        let has_new_owner = |partition| next.shares(partition).any(|(node, _)| !newest.holds(node, partition));
        newest.code().is_some_and(|before| before != code) && next.block_partitions().any(has_new_owner)
    })
}

/// The coverage event to count if a layout is elected in the cluster's current state.
fn coverage_event(world: &World) -> Option<&'static str> {
    let all_layouts = || (0..world.cluster.len()).map(|node| world.cluster.layouts(node));
    let is_any_down = all_layouts().any(|layouts| layouts.is_none());
    match (is_in_transition(world), is_any_down) {
        (true, true) => Some("a layout was elected during a transition, with a node down"),
        (true, false) => Some("a layout was elected during a transition"),
        (false, true) if newest_version(world) > LayoutVersion(1) => {
            Some("a transition had finished while a node was down")
        }
        (false, _) => None,
    }
}

/// Whether any running node has more than one active layout.
pub(crate) fn is_in_transition(world: &World) -> bool {
    let has_several_layouts = |layouts: &Arc<Layouts>| {
        let layout_state = layouts.now();
        let views = layout_state.peer.knowledge.newest().into_iter().flat_map(Layout::partitions);
        let mut views = views.map(|partition| layout_state.peer.knowledge.view(partition));
        views.any(|view| view.lo < view.hi)
    };
    (0..world.cluster.len()).any(|node| world.cluster.layouts(node).as_ref().is_some_and(has_several_layouts))
}

/// A successor of the newest layout that a node knows, with a new random assignment of each partition.
fn candidate(world: &World, node: usize, replicas_min: usize) -> Option<Layout> {
    let sim = &world.sim;
    let layout_state = world.cluster.layouts(node)?.now();
    let newest = layout_state.peer.knowledge.newest()?;
    let members = world.cluster.members();
    let replicas_max = world.params.replicas_max();
    let is_storm = world.params.pace == Pace::Storm;
    let replicas_min = replicas_min.max(world.params.replicas_min()).min(replicas_max);
    // A wrong clock or a lost node must remain a minority of the storage nodes.
    let keeps_roles = world.params.has_victim() || world.params.has(Feature::WrongClocks);
    let replicas = if is_storm && sim.percent(50) {
        // With fewer replicas, there is no minority that could miss a write.
        replicas_max
    } else {
        replicas_min + sim.below(replicas_max - replicas_min + 1)
    };
    let replicas = (sim.choose(Choice::LayoutReplicas, replicas)).clamp(replicas_min, replicas_max);
    let scheme = Scheme::draw_next(world, newest);
    let replicas = scheme.width().map_or(replicas, usize::from);
    let shared_positions = sim.percent(30).then(|| draw_positions(world, members.len(), replicas));
    let assign = |before: &Vec<u16>| match (&shared_positions, is_storm) {
        (Some(shared_positions), _) => shared_positions.clone(),
        (None, false) => draw_positions(world, members.len(), replicas),
        (None, true) => draw_other_positions(world, before, members.len(), replicas),
    };
    let next = Layout {
        version: newest.version.next(),
        previous: newest.hash(),
        replication_factor: u8::try_from(replicas).ok()?,
        assignment: newest.assignment.iter().map(assign).collect(),
        members: match &shared_positions {
            Some(shared_positions) if !keeps_roles => mark_unused_offline(members, shared_positions),
            Some(_) | None => members,
        },
        forced: None,
        ..newest.clone()
    };
    Some(with_proof(newest, &scheme.apply(world, newest, next)))
}

/// Turns a layout with arbitrary owners into one that proves its optimality, as nodes expect of an elected layout.
///
/// Each partition is barred to all other nodes, so the solver has only this placement to choose from.
pub(super) fn with_proof(newest: &Layout, drawn: &Layout) -> Layout {
    let barred = drawn.row_partitions().map(|partition| {
        let members = drawn.members.iter().map(|member| member.id);
        (partition, members.filter(|id| !drawn.holds(*id, partition)).collect())
    });
    let proven = successor(newest, drawn.requirements(), barred.collect()).expect("the drawn placement is valid");
    let has_drawn_owners = |partition| proven.replicas(partition) == drawn.replicas(partition);
    assert!(drawn.row_partitions().all(has_drawn_owners));
    Layout { forced: drawn.forced.clone(), ..proven }
}

/// Marks the nodes without partitions as offline, so that they do not vote on the next layout.
fn mark_unused_offline(members: Vec<Member>, shared_positions: &[u16]) -> Vec<Member> {
    let mark = |(position, member): (u16, Member)| Member {
        role: member.role.absent_if(!shared_positions.contains(&position)),
        ..member
    };
    (0..).zip(members).map(mark).collect()
}

fn draw_positions(world: &World, members: usize, replicas: usize) -> Vec<u16> {
    let mut positions: Vec<u16> = (0..u16::try_from(members).unwrap_or(u16::MAX)).collect();
    while positions.len() > replicas {
        positions.remove(world.sim.below(positions.len()));
    }
    positions
}

/// Draws replicas that overlap as little as possible with those in `before`.
fn draw_other_positions(world: &World, before: &[u16], members: usize, replicas: usize) -> Vec<u16> {
    let mut positions = draw_positions(world, members, members);
    positions.retain(|position| !before.contains(position));
    let mut previous = before.to_vec();
    while positions.len() > replicas {
        positions.remove(world.sim.below(positions.len()));
    }
    while positions.len() < replicas && !previous.is_empty() {
        positions.push(previous.remove(world.sim.below(previous.len())));
    }
    positions.sort_unstable();
    positions
}

/// The time allowed for a transition once enough nodes are healthy.
pub(crate) fn timeout(params: &Params) -> Duration {
    match params.clocks {
        ClockSkew::Large => TIMEOUT_AFTER_LARGE_SKEW,
        ClockSkew::None | ClockSkew::Small if params.uplinks.is_empty() => TIMEOUT,
        ClockSkew::None | ClockSkew::Small => TIMEOUT_ON_SLOW_UPLINKS,
    }
}

/// Waits until every node has completed every transition, and the reconciliation of buckets that follows a forced
/// layout. Both must finish once the faults have ended.
pub(crate) async fn await_transitions(world: &World) {
    let started = world.sim.now();
    let limit = timeout(&world.params);
    while let Some(missing) = unfinished_transitions(world) {
        if world.sim.now() - started > limit {
            world.journal.fail(format!("without faults, a transition does not finish: {missing}"));
            return;
        }
        let waited = world.sim.now() - started;
        world.sim.sleep(waited.clamp(Duration::from_millis(500), Duration::from_secs(60))).await;
    }
    if newest_version(world) > LayoutVersion(1) {
        world.counters.count("all older layouts were retired");
    }
}

/// The replication factor of the newest layout. Call this after the transitions have finished.
pub(crate) fn replicas(world: &World) -> u8 {
    let layouts = world.cluster.layouts(0);
    let layout_state = layouts.map(|layouts| layouts.now());
    let newest = layout_state.as_ref().and_then(|layout_state| layout_state.peer.knowledge.newest());
    newest.map_or(0, |newest| newest.replication_factor)
}

/// The newest layout that any running node knows, and that node.
pub(crate) fn newest_layout(world: &World) -> (Layout, usize) {
    let newest = |node| Some((world.cluster.layouts(node)?.knowledge().newest()?.clone(), node));
    let layouts = (0..world.cluster.len()).rev().filter_map(newest);
    layouts.max_by_key(|(layout, _)| layout.version).expect("a node is up")
}

/// The version of the newest layout that any running node knows.
pub(crate) fn newest_version(world: &World) -> LayoutVersion {
    let all_layouts = (0..world.cluster.len()).filter_map(|node| world.cluster.layouts(node));
    all_layouts.map(|layouts| layouts.now().newest()).max().unwrap_or_default()
}

/// Describes the unfinished transitions, if there are any.
pub(crate) fn unfinished_transitions(world: &World) -> Option<String> {
    let newest = newest_version(world);
    let mut waiting: BTreeMap<usize, usize> = BTreeMap::new();
    for node in 0..world.cluster.len() {
        let Some(layouts) = world.cluster.layouts(node) else {
            return Some(format!("node {node} is down"));
        };
        let layout_state = layouts.now();
        let Some(layout) = layout_state.peer.knowledge.layout(newest) else {
            return Some(format!("node {node} does not know layout {}", newest.0));
        };
        if !world.cluster.coordinator(node)?.1.recovery.now().allows_deletion::<Sound>() {
            return Some(format!("node {node} has not reconciled its buckets"));
        }
        let node_id = layout_state.peer.me;
        let is_finished = |partition| {
            let is_synced = !layout.holds(node_id, partition) || layout_state.synced(partition, node_id) == newest;
            is_synced && layout_state.peer.knowledge.view(partition).lo == newest
        };
        let unfinished = layout.partitions().filter(|partition| !is_finished(*partition)).count();
        if unfinished > 0 {
            waiting.insert(node, unfinished);
        }
    }
    (!waiting.is_empty()).then(|| format!("unfinished partitions of layout {}, by node: {waiting:?}", newest.0))
}
