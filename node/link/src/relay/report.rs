//! Spreads the list of [relayed](super) connections, which the status and the tolerance need on every node.
//!
//! A node sends its own list to all peers whenever it changes. A peer keeps the list for as long as the connection on
//! which it arrived, so nothing has to expire.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};

use super::{REPLY_TIMEOUT, Request};
use crate::calling::Calling;
use crate::listening::IncomingConnection;
use crate::mesh::Shared;
use crate::{Lane, PeerId};

/// The maximum number of standby relays that are reported for one peer.
const STANDBY_MAX: usize = 8;

/// Two nodes that are connected through a relay.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RelayedLink {
    /// The two nodes.
    pub ends: [PeerId; 2],
    /// The relays that carry their connections.
    pub in_use: BTreeSet<PeerId>,
    /// The other relays that both can reach.
    pub standby: BTreeSet<PeerId>,
}

impl RelayedLink {
    /// The relays that must all fail to disconnect the two nodes.
    pub fn relays(&self) -> impl Iterator<Item = PeerId> {
        self.in_use.union(&self.standby).copied()
    }

    /// The end that is not `node`, or `None` if `node` is neither of them.
    pub fn other_end(&self, node: PeerId) -> Option<PeerId> {
        let [first, second] = self.ends;
        self.ends.contains(&node).then_some(if node == first { second } else { first })
    }
}

/// The list that each control connection has delivered. It is `None` if the outcome of the last report is unknown.
#[derive(Default)]
pub(super) struct Reporter(BTreeMap<PeerId, (Weak<Calling>, Option<Vec<RelayedLink>>)>);

impl Reporter {
    /// Sends this node's list to the peers that do not have it. Returns whether all of them have it now.
    pub(super) async fn send(&mut self, shared: &Shared) -> bool {
        self.0.retain(|_, (connection, _)| connection.strong_count() > 0);
        let links = own_links(shared);
        if links.is_empty() && self.0.is_empty() {
            return true;
        }
        let request = &Request::Report(links.clone());
        let mut reports = Vec::new();
        for peer in shared.roster.all() {
            let Some(calling) = peer.calling(Lane::Control) else {
                continue;
            };
            let id = peer.id;
            let connection = Arc::downgrade(&calling);
            let is_current = match self.0.get(&id).filter(|(earlier, _)| earlier.ptr_eq(&connection)) {
                Some((_, delivered)) => delivered.as_ref() == Some(&links),
                None => links.is_empty(),
            };
            if !is_current {
                let call = shared.env.timeout(REPLY_TIMEOUT, super::call(calling, request));
                reports.push(async move { (id, connection, matches!(call.await, Ok(Some(_)))) });
            }
        }
        let mut is_complete = true;
        for (id, connection, is_delivered) in join_all(reports).await {
            self.0.insert(id, (connection, is_delivered.then(|| links.clone())));
            is_complete &= is_delivered;
        }
        is_complete
    }
}

/// Keeps the report of `sender`, without any links between other nodes.
pub(super) fn store(connection: &IncomingConnection, sender: PeerId, mut links: Vec<RelayedLink>) {
    links.retain(|link| link.ends[0] == sender);
    *connection.relayed_links.lock() = links;
}

/// The relayed connections on which this node sends requests.
fn own_links(shared: &Shared) -> Vec<RelayedLink> {
    let link = |id: PeerId| {
        let peer = shared.roster.get(id)?;
        let in_use = BTreeSet::from_iter([Lane::Control, Lane::Bulk].into_iter().filter_map(|lane| peer.relay(lane)));
        let standby = (&shared.relays.to(id) - &in_use).into_iter().take(STANDBY_MAX);
        (!in_use.is_empty()).then(|| RelayedLink { ends: [shared.me, id], in_use, standby: standby.collect() })
    };
    shared.relays.indirect_peers().into_iter().filter_map(link).collect()
}

/// The relayed links among this node and its connected peers, one for each pair.
pub(crate) fn all_links(shared: &Shared) -> Vec<RelayedLink> {
    let mut reported = own_links(shared);
    let mut connected = BTreeSet::from([shared.me]);
    for peer in shared.roster.all() {
        connected.extend(peer.calling(Lane::Control).map(|_| peer.id));
        if let Some(incoming) = shared.incoming.control(peer.id) {
            reported.extend_from_slice(&incoming.relayed_links.lock());
        }
    }
    reported.retain(|link| link.ends.iter().all(|end| connected.contains(end)));
    merge_directions(reported)
}

/// A standby relay counts only if both ends report it, because either may not have noticed its failure yet.
fn merge_directions(reported: Vec<RelayedLink>) -> Vec<RelayedLink> {
    let mut links: BTreeMap<[PeerId; 2], RelayedLink> = BTreeMap::new();
    for mut link in reported {
        link.ends.sort_unstable();
        if let Some(opposite) = links.remove(&link.ends) {
            link.standby = &link.standby & &opposite.standby;
            link.in_use.extend(opposite.in_use);
        }
        links.insert(link.ends, link);
    }
    links.into_values().collect()
}
