//! Relayed links: only the first one or two nodes accept connections, and the others connect through them.
//!
//! The run is otherwise one with [slow uplinks](super::uplinks), in which the relays crash and are cut off like any node.
//!
//! A relayed message has the delay, the faults and the uplink of both hops, and is lost if its relay crashes. At the
//! end, as many nodes crash as the stated tolerance allows, relays first, and requests must still succeed.

use super::World;
use super::config::forced::Choice;
use super::config::params::Params;
use super::config::sim::SimHandle;

/// Draws the number of relays, which leaves at least two other nodes if the cluster has three.
pub(super) fn adjust(sim: &SimHandle, params: &mut Params) {
    let relays: usize = sim.choose(Choice::Relays, *sim.pick(&[1, 2]));
    params.relays = relays.min(params.nodes.saturating_sub(2)).max(1);
}

/// Puts all nodes but the relays behind routers.
pub(super) fn install_routers(world: &World) {
    if world.params.relays > 0 {
        for node in world.params.relays..world.cluster.len() {
            world.cluster.network().set_dials_out_only(world.cluster.peer(node));
        }
    }
}

/// Whether the other nodes are disconnected from each other without this one.
pub(super) fn is_only_relay(world: &World, node: usize) -> bool {
    world.params.relays == 1 && node == 0
}

pub(super) fn count_events(world: &World) {
    let network = world.cluster.network();
    if !network.relayed_links().is_empty() {
        world.counters.count("relays: a link was relayed");
    }
    if network.relay_failovers() > 0 {
        world.counters.count("relays: a link moved to another relay");
    }
}
