//! The network faults of the `storm` profile, in which layouts change rapidly. Each link gets its own delay, and the
//! delays change frequently.
//!
//! Bugs in layout transitions need two things at once: a message that is delayed for as long as a transition takes, and
//! another one that is not.
//!
//! - A node with *inbound* delay acts on a view that its peers have already left.
//! - A node with *outbound* delay has its requests served under an outdated view, and may have missed several layouts.
//! - If each direction of each link has its own delay, an acknowledged write reaches some replicas long before others,
//!   and the replicas that reply first keep changing.
//!
//! A *transition* is the move from one layout to the next (docs/design/layouts.md).

use std::time::Duration;

use serde::Deserialize;

use super::inject;
use crate::simulation::World;
use crate::simulation::config::forced::Choice;
use crate::simulation::records::outages::Impairment;

/// The maximum delays, of which one is drawn for each burst.
const DELAYS_MAX: [Duration; 3] = [Duration::from_millis(60), Duration::from_millis(300), Duration::from_millis(1_500)];
/// The percentage of link directions that are delayed when a burst affects all links.
const DELAYED_PERCENT: u32 = 40;
/// The longest duration of a burst.
const BURST_MAX: Duration = Duration::from_millis(1_500);
/// The longest pause between two bursts.
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// The links that a burst delays or cuts.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Burst {
    AllLinks,
    Inbound,
    Outbound,
    BothWays,
    OneWay,
    Isolation,
}

/// Injects one burst of delays after another until `until`.
pub(super) async fn run(world: &World, until: Duration) {
    let sim = &world.sim;
    while sim.now() < until {
        sim.sleep_up_to(PAUSE_MAX).await;
        let delay_max = *sim.pick(&DELAYS_MAX);
        let node = sim.below(world.cluster.len());
        let delay_max = sim.choose_duration(Choice::BurstDelayMs, delay_max);
        let drawn = match sim.below(100) {
            0..40 => Burst::AllLinks,
            40..58 => Burst::Inbound,
            58..76 => Burst::Outbound,
            76..84 => Burst::BothWays,
            84..94 => Burst::OneWay,
            _ => Burst::Isolation,
        };
        match sim.choose(Choice::Burst, drawn) {
            Burst::AllLinks => delay_all_links(world, delay_max),
            Burst::Inbound => delay_inbound(world, node, delay_max),
            Burst::Outbound => delay_outbound(world, node, delay_max),
            Burst::BothWays => {
                delay_inbound(world, node, delay_max);
                delay_outbound(world, node, delay_max);
            }
            Burst::OneWay => inject::cut_one_way(world),
            Burst::Isolation => inject::isolate(world),
        }
        sim.sleep_up_to(BURST_MAX).await;
        world.cluster.heal_links();
    }
}

fn delay_all_links(world: &World, delay_max: Duration) {
    world.cluster.outages().begin(Impairment::Network);
    world.counters.count("each link had its own delay");
    world.journal.log_fault(format!("links are delayed by up to {delay_max:?}"));
    for from in 0..world.cluster.len() {
        for to in 0..world.cluster.len() {
            if world.sim.percent(DELAYED_PERCENT) {
                delay_link(world, from, to, delay_max);
            }
        }
    }
}

fn delay_inbound(world: &World, node: usize, delay_max: Duration) {
    world.cluster.outages().begin(Impairment::Links(node));
    world.counters.count("a node's inbound links were delayed");
    world.journal.log_fault(format!("links to node {node} are delayed by up to {delay_max:?}"));
    (0..world.cluster.len()).for_each(|other| delay_link(world, other, node, delay_max));
}

fn delay_outbound(world: &World, node: usize, delay_max: Duration) {
    world.cluster.outages().begin(Impairment::Links(node));
    world.counters.count("a node's outbound links were delayed");
    world.journal.log_fault(format!("links from node {node} are delayed by up to {delay_max:?}"));
    (0..world.cluster.len()).for_each(|other| delay_link(world, node, other, delay_max));
}

fn delay_link(world: &World, from: usize, to: usize, delay_max: Duration) {
    let delay = world.sim.up_to(delay_max);
    let from = world.cluster.peer(from);
    let to = world.cluster.peer(to);
    world.cluster.network().lag(from, to, delay);
}
