//! Nodes that can only dial out, and the [relays](crate::relay) between them.
//!
//! A relayed message crosses two paths, and has the delays, faults and uplinks of both. It is lost if the relay crashes
//! meanwhile. A pair of nodes keeps its relay until that fails, and is disconnected while there is no other.

use std::collections::{BTreeMap, BTreeSet};

use trellis_env::simulation::SimulatedNode;

use super::{Path, SimulatedNetwork};
use crate::{LinkError, PeerId, RelayedLink};

#[derive(Default)]
pub(super) struct Routers {
    dial_out_only: BTreeSet<PeerId>,
    /// The latest relay of each pair of nodes, in sorted order.
    relays: BTreeMap<[PeerId; 2], PeerId>,
    failovers: u64,
}

/// The way of one message.
pub(super) struct Route {
    path: Path,
    /// The relay, and its incarnation.
    relay: Option<(PeerId, SimulatedNode)>,
}

impl Route {
    /// The paths that the message crosses.
    pub(super) fn hops(&self) -> impl Iterator<Item = Path> + use<> {
        let (from, to) = self.path;
        let relay = self.relay.as_ref().map(|(relay, _)| *relay);
        std::iter::once((from, relay.unwrap_or(to))).chain(relay.map(|relay| (relay, to)))
    }

    pub(super) fn has_lost_relay(&self) -> bool {
        self.relay.as_ref().is_some_and(|(_, node)| !node.is_up())
    }
}

impl SimulatedNetwork {
    /// Puts a node behind a router that accepts no connections. Two such nodes connect only through a node without such
    /// a router. [`Self::heal`] keeps the router.
    pub fn set_dials_out_only(&self, node: PeerId) {
        self.state(|state| state.routers.dial_out_only.insert(node));
    }

    /// The pairs of running nodes that are connected through a relay.
    pub fn relayed_links(&self) -> Vec<RelayedLink> {
        let mut nodes = Vec::from_iter(self.state(|state| state.routers.dial_out_only.clone()));
        nodes.retain(|node| self.attached(*node).is_some());
        let link = |(first, second): Path| {
            let in_use = BTreeSet::from([self.route((first, second))?.relay?.0]);
            Some(RelayedLink { ends: [first, second], standby: &self.usable_relays([first, second]) - &in_use, in_use })
        };
        let pairs = (0..nodes.len()).flat_map(|second| (0..second).map(move |first| (first, second)));
        pairs.filter_map(|(first, second)| link((nodes[first], nodes[second]))).collect()
    }

    /// The number of times that a pair of nodes has moved to another relay.
    pub fn relay_failovers(&self) -> u64 {
        self.state(|state| state.routers.failovers)
    }

    /// Returns `None` if the path needs a relay, and has none.
    pub(super) fn route(&self, path: Path) -> Option<Route> {
        let ends = [path.0.min(path.1), path.0.max(path.1)];
        if !self.state(|state| ends.iter().all(|end| state.routers.dial_out_only.contains(end))) {
            return Some(Route { path, relay: None });
        }
        let usable = self.usable_relays(ends);
        let relay = self.state(|state| {
            let previous = state.routers.relays.get(&ends);
            let relay = *previous.filter(|relay| usable.contains(relay)).or(usable.first())?;
            let previous = state.routers.relays.insert(ends, relay);
            state.routers.failovers += u64::from(previous.is_some_and(|previous| previous != relay));
            Some(relay)
        })?;
        let relay = Some((relay, self.attached(relay)?.node));
        Some(Route { path, relay })
    }

    fn usable_relays(&self, ends: [PeerId; 2]) -> BTreeSet<PeerId> {
        let mut relays: BTreeSet<PeerId> = self.state(|state| {
            let reachable = state.nodes.keys().filter(|node| !state.routers.dial_out_only.contains(node));
            reachable.copied().collect()
        });
        relays.retain(|relay| ends.iter().all(|end| self.is_admitted(*end, *relay)));
        relays
    }

    /// Simulates the transit of one message along all its hops.
    pub(super) async fn follow(&self, route: &Route) -> Result<(), LinkError> {
        for hop in route.hops() {
            self.travel(hop).await?;
        }
        let is_cut = route.relay.is_some() && self.state(|state| state.cuts.contains_key(&route.path));
        if is_cut || route.has_lost_relay() {
            return self.lose(route.path, self.faults().silence).await;
        }
        Ok(())
    }
}
