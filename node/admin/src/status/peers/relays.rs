//! The pairs of nodes that are connected through a relay, and the peers that a lost relay has cut off.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use trellis_env::CollectTree;
use trellis_link::{PeerId, RelayedLink};

use crate::status::NodeStatus;

/// The connections that one failure breaks are all found to be lost within this time.
const DETECTION_TIME: Duration = Duration::from_secs(30);

/// Two nodes that cannot dial each other, and are connected through a third.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "RelayedLink"))]
pub struct RelayedLinkStatus {
    /// The IDs of the two nodes.
    pub nodes: Vec<String>,
    /// The IDs of the nodes that relay their connections.
    pub relays: Vec<String>,
    /// The IDs of the other nodes that could relay them.
    pub standby_relays: Vec<String>,
}

/// Replaces the keys with node IDs, in the order of `nodes`.
pub(crate) fn relayed_links(links: &[RelayedLink], nodes: &[NodeStatus]) -> Vec<RelayedLinkStatus> {
    let ids = |keys: Vec<&PeerId>| {
        let keys = Vec::from_iter(keys.into_iter().map(PeerId::to_string));
        let matching = nodes.iter().filter(|node| keys.iter().any(|key| node.id.starts_with(key)));
        Vec::from_iter(matching.map(|node| node.id.clone()))
    };
    let status = |link: &RelayedLink| RelayedLinkStatus {
        nodes: ids(link.ends.iter().collect()),
        relays: ids(link.in_use.iter().collect()),
        standby_relays: ids(link.standby.iter().collect()),
    };
    links.iter().map(status).collect()
}

/// An unreachable relay, and the peers that this node reached through it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LostRelay {
    /// The ID of the relay.
    pub relay: String,
    /// The IDs of the peers.
    pub cut_off: Vec<String>,
}

/// How this node last reached each peer.
#[derive(Debug, Default)]
pub(crate) struct Routes(BTreeMap<PeerId, Route>);

#[derive(Debug)]
struct Route {
    /// Empty for a direct connection.
    relays: BTreeSet<PeerId>,
    /// When the connection was lost, in monotonic time.
    lost_at: Option<Duration>,
}

impl Routes {
    /// Records the `connected` peers of the node `me`. `links` must have been read before them, because a relayed link
    /// disappears together with its connection.
    pub(crate) fn update(&mut self, me: PeerId, links: &[RelayedLink], connected: &BTreeSet<PeerId>, now: Duration) {
        for (_, route) in self.0.iter_mut().filter(|(peer, _)| !connected.contains(*peer)) {
            route.lost_at.get_or_insert(now);
        }
        let relayed = links.iter().filter_map(|link| Some((link.other_end(me)?, &link.in_use)));
        let relayed: BTreeMap<PeerId, &BTreeSet<PeerId>> = relayed.collect_tree();
        for peer in connected {
            let relays = relayed.get(peer).map(|relays| (*relays).clone()).unwrap_or_default();
            self.0.insert(*peer, Route { relays, lost_at: None });
        }
    }

    /// The relays whose loss explains why some of these nodes are unreachable.
    pub(crate) fn lost_relays(&self, nodes: &[NodeStatus]) -> Vec<LostRelay> {
        let id = |peer: &PeerId| {
            let key = peer.to_string();
            let node = nodes.iter().find(|node| node.id.starts_with(&key));
            node.map(|node| node.id.clone())
        };
        let mut cut_off: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for (peer, route) in &self.0 {
            let Some(peer_lost_at) = route.lost_at else { continue };
            // A peer that was lost long before its relay has a problem of its own.
            let is_cause = |relay: &&PeerId| {
                let lost_at = self.0.get(*relay).and_then(|route| route.lost_at);
                lost_at.is_some_and(|lost_at| lost_at <= peer_lost_at + DETECTION_TIME)
            };
            if let Some(relay) = route.relays.iter().find(is_cause).and_then(id) {
                cut_off.entry(relay).or_default().extend(id(peer));
            }
        }
        cut_off.retain(|_, peers| !peers.is_empty());
        (cut_off.into_iter().map(|(relay, cut_off)| LostRelay { relay, cut_off })).collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn lost_relay_explains_only_the_peers_that_were_lost_with_it() {
        let [me, relay, office, garden] = [1, 2, 3, 4].map(|byte| PeerId([byte; 32]));
        let node = |peer: PeerId| {
            let id = peer.to_string();
            let node = json!({
                "id": id, "role": "storage", "zone": "", "capacity_bytes": 1, "tags": [], "state": "lost", "connections_lost": 1,
                "name": "",
            });
            serde_json::from_value(node).unwrap()
        };
        let nodes = [relay, office, garden].map(node);
        let links = [office, garden].map(|peer| RelayedLink {
            ends: [me, peer],
            in_use: [relay].into(),
            standby: BTreeSet::new(),
        });
        let seconds = Duration::from_secs;
        let mut routes = Routes::default();
        routes.update(me, &links, &[relay, office, garden].into(), seconds(0));
        routes.update(me, &links[..1], &[relay, office].into(), seconds(10));
        routes.update(me, &[], &[relay].into(), seconds(100));
        assert_eq!(routes.lost_relays(&nodes), []);

        routes.update(me, &[], &BTreeSet::new(), seconds(105));
        let expected = LostRelay { relay: relay.to_string(), cut_off: vec![office.to_string()] };
        assert_eq!(routes.lost_relays(&nodes), [expected]);

        routes.update(me, &[], &[relay].into(), seconds(200));
        assert_eq!(routes.lost_relays(&nodes), []);
    }
}
