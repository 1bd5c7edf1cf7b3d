//! The network faults of a storm: each link gets its own delay, and the delays change frequently.
//!
//! Bugs in layout transitions need two things at once: a message that is delayed for as long as a transition takes, and
//! another one that is not.
//!
//! - A node with *inbound* delay acts on a view that its peers have already left.
//! - A node with *outbound* delay has its requests served under an outdated view, and may have missed several layouts.
//! - If each direction of each link has its own delay, an acknowledged write reaches some replicas long before others,
//!   and the replicas that reply first keep changing.

use std::time::Duration;

use super::inject;
use crate::simulation::World;

/// The maximum delays, of which one is drawn for each burst.
const LAGS_MAX: [Duration; 3] = [
    Duration::from_millis(60),
    Duration::from_millis(300),
    Duration::from_millis(1_500),
];
/// The percentage of link directions that are delayed when a burst affects all links.
const LATE_PERCENT: u32 = 40;
/// The longest duration of a burst.
const BURST_MAX: Duration = Duration::from_millis(1_500);
/// The longest pause between two bursts.
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// Injects one burst of delays after another until `until`.
pub(super) async fn run(world: &World, until: Duration) {
    let sim = &world.sim;
    while sim.now() < until {
        sim.sleep_up_to(PAUSE_MAX).await;
        let (longest, one) = (*sim.pick(&LAGS_MAX), sim.below(world.cluster.len()));
        match sim.below(100) {
            0..40 => delay_all_links(world, longest),
            40..58 => delay_inbound(world, one, longest),
            58..76 => delay_outbound(world, one, longest),
            76..84 => {
                delay_inbound(world, one, longest);
                delay_outbound(world, one, longest);
            }
            84..94 => inject::cut_one_way(world),
            _ => inject::isolate(world),
        }
        sim.sleep_up_to(BURST_MAX).await;
        world.cluster.network().heal();
    }
}

fn delay_all_links(world: &World, longest: Duration) {
    world.counters.count("each link had its own delay");
    world
        .journal
        .log_fault(format!("links are delayed by up to {longest:?}"));
    for from in 0..world.cluster.len() {
        for to in 0..world.cluster.len() {
            if world.sim.percent(LATE_PERCENT) {
                lag(world, from, to, longest);
            }
        }
    }
}

fn delay_inbound(world: &World, one: usize, longest: Duration) {
    world.counters.count("a node's inbound links were delayed");
    world
        .journal
        .log_fault(format!("links to node {one} are delayed by up to {longest:?}"));
    (0..world.cluster.len()).for_each(|other| lag(world, other, one, longest));
}

fn delay_outbound(world: &World, one: usize, longest: Duration) {
    world.counters.count("a node's outbound links were delayed");
    world
        .journal
        .log_fault(format!("links from node {one} are delayed by up to {longest:?}"));
    (0..world.cluster.len()).for_each(|other| lag(world, one, other, longest));
}

fn lag(world: &World, from: usize, to: usize, longest: Duration) {
    let by = world.sim.up_to(longest);
    let (from, to) = (world.cluster.peer(from), world.cluster.peer(to));
    world.cluster.network().lag(from, to, by);
}
