//! The permanent loss of a machine, and its replacement by a new one with the same node index.
//!
//! Only the node at one index, the *victim*, ever loses data, whether by corruption, a restored snapshot or the loss of
//! its machine. No layout has two of the victim's machines, so each layout misses at most one replica, and no
//! acknowledged data is lost.
//!
//! A replacement needs a new *layout*, the table that assigns partitions to nodes. The nodes *elect* it by consensus
//! (docs/design/layouts.md). In a run with forced layouts, it also declares the old machine lost, after which the nodes
//! reconcile their buckets (docs/design/forced-layouts.md).
//!
//! Some runs with forced layouts start with two replicas. Partitions then lose their majority, so every node must
//! finish the whole reconciliation, but the survivor holds every acknowledged write and all checks still apply.

use std::collections::BTreeSet;
use std::time::Duration;

use trellis_cluster::ElectionResult;
use trellis_spec::layout::{Epoch, Forced, Knowledge, Layout, LayoutVersion};
use trellis_spec::quorum::NodeId;

use crate::simulation::shares::scheme::inherit;
use crate::simulation::{Feature, World};

/// The node that can lose data.
pub(crate) const VICTIM: usize = 0;
/// A node that loses no data.
const SURVIVOR: usize = 1;
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// The maximum number of elections that are tried after the faults have ended.
const ELECTIONS_MAX: usize = 20;

/// Loses the victim's machine at a random time, and tries to replace it until `until`.
pub(super) async fn lose_machine(world: &World, until: Duration) {
    world.sim.sleep_up_to(world.params.fault_time * 2 / 3).await;
    world.journal.log_fault(format!("the machine of node {VICTIM} is lost"));
    world.cluster.replace_machine(VICTIM);
    world.sim.sleep_up_to(world.params.downtime_max).await;
    world.cluster.start(VICTIM);
    while propose(world).await && world.sim.now() < until {
        world.sim.sleep(RETRY_DELAY).await;
    }
}

/// Adds the victim's new machine to the layout, if that was not possible during the faults.
pub(crate) async fn finish(world: &World) {
    for _ in 0..ELECTIONS_MAX {
        if !propose(world).await {
            return count_forced_layouts(world);
        }
        world.sim.sleep(RETRY_DELAY).await;
    }
    let problem = "without faults, a lost node cannot be replaced";
    world.journal.fail(problem.to_owned());
}

/// Counts the layouts that were forced, including those whose candidate crashed before it learned the result.
fn count_forced_layouts(world: &World) {
    let Some(layouts) = world.cluster.layouts(SURVIVOR) else {
        return;
    };
    let knowledge = layouts.knowledge();
    for forced in knowledge.since(LayoutVersion::default()).filter_map(|layout| layout.forced.as_ref()) {
        world.counters.count(if forced.doubtful.is_empty() {
            "a layout was forced with a surviving majority"
        } else {
            "a layout was forced with doubtful partitions"
        });
    }
}

/// Proposes a layout in which the victim's new machine replaces its old one. Returns false if there is nothing to
/// replace.
pub(super) async fn propose(world: &World) -> bool {
    // A log that has lost its last commits looks intact. Only the peers notice.
    if world.cluster.is_rejected(VICTIM) {
        world.counters.count("a node with a damaged log was rejected");
        let fault = format!("node {VICTIM} is rejected, and gets a new machine");
        world.journal.log_fault(fault);
        world.cluster.replace_machine(VICTIM);
        world.cluster.start(VICTIM);
    }
    let Some(layout_state) = world.cluster.layouts(SURVIVOR).map(|layouts| layouts.now()) else {
        return true;
    };
    let Some(next) = replacing_layout(world, &layout_state.peer.knowledge) else {
        return false;
    };
    let version = next.version.0;
    let forced = next.forced.clone();
    let outcome = world.cluster.elect(SURVIVOR, next).await;
    if let (Some(_), Some(Ok(ElectionResult::Won))) = (&forced, &outcome) {
        world.journal.record_fault(Feature::ForcedLayouts);
    }
    let lost = forced.map(|forced| forced.lost);
    let outcome = outcome.map(|result| result.map(|result| result == ElectionResult::Won));
    let fault = format!("layout {version} is to replace node {VICTIM}, and declares {lost:?} lost: won {outcome:?}");
    world.journal.log_fault(fault);
    true
}

/// The next layout, if the newest one lacks the victim's machine, or a lost machine has yet to be declared lost.
fn replacing_layout(world: &World, knowledge: &Knowledge) -> Option<Layout> {
    let newest = knowledge.newest()?;
    let new_id = world.cluster.id(VICTIM);
    let all_members = (knowledge.since(LayoutVersion::default())).flat_map(|layout| &layout.members);
    let is_lost = |id: &NodeId| world.cluster.index_of(*id).is_none() && !knowledge.lost().contains(id);
    let lost: BTreeSet<NodeId> = all_members.map(|member| member.id).filter(is_lost).collect();
    // A layout with shares waits for its lost owner. With three active layouts, only a forced one can follow.
    let mut views = newest.block_partitions().map(|partition| knowledge.view(partition));
    let is_stalled =
        newest.has_shares() && newest.member(new_id).is_none() && views.any(|view| view.lo.next() < view.hi);
    let forced = ((world.params.has(Feature::ForcedLayouts) || is_stalled) && !lost.is_empty())
        .then(|| Forced::assess(knowledge, Epoch(knowledge.epoch().0 + 1), lost));
    if newest.member(new_id).is_some() && forced.is_none() {
        return None;
    }
    let members = inherit(newest, world.cluster.members());
    // An assignment refers to members by their position in the layout's list.
    let new_position = |old: &u16| {
        let id = newest.members[usize::from(*old)].id;
        let id = world.cluster.index_of(id).map_or(new_id, |_| id);
        (0..).zip(&members).find_map(|(position, member)| (member.id == id).then_some(position))
    };
    let new_positions = |old: &Vec<u16>| {
        let mut positions: Vec<u16> = old.iter().filter_map(new_position).collect();
        // With a code, the order is that of the slots.
        if newest.code().is_none() {
            positions.sort_unstable();
        }
        positions
    };
    let next = Layout {
        version: newest.version.next(),
        previous: newest.hash(),
        assignment: newest.assignment.iter().map(new_positions).collect(),
        members: members.clone(),
        forced,
        ..newest.clone()
    };
    Some(super::relayout::with_proof(newest, &next))
}
