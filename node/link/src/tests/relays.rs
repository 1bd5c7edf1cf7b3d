//! Tests of [relayed](crate::relay) connections. A node that can only dial out is one whose address no peer knows.

use std::collections::BTreeSet;

use trellis_spec::flaw::Sound;
use trellis_spec::secret::{Membership, Secret};

use super::proxy::{Flow, Proxy};
use super::*;
use crate::RelayedLink;
use crate::connection::IDLE_INTERVAL;
use crate::relay::circuit::CIRCUITS_MAX;
use crate::relay::ends;

/// Two nodes that can only dial out, followed by the relays. All of them are peers of each other.
struct Cluster {
    nodes: Vec<Node>,
    meshes: Vec<Arc<Mesh>>,
    /// The proxy in front of each relay.
    proxies: Vec<Proxy>,
}

impl Cluster {
    async fn start(relays: usize) -> Self {
        let mut nodes = Vec::new();
        let mut meshes = Vec::new();
        let mut proxies = Vec::new();
        for index in 0..2 + relays {
            let (node, listener) = Node::new().await;
            meshes.push(node.start(listener, vec![], echo()));
            if index >= 2 {
                proxies.push(Proxy::in_front_of(&node.address).await);
            }
            nodes.push(node);
        }
        let cluster = Cluster { nodes, meshes, proxies };
        cluster.meshes.iter().for_each(|mesh| mesh.set_peers(cluster.peers()));
        for mesh in &cluster.meshes {
            connected(mesh).await;
        }
        cluster
    }

    fn peers(&self) -> Vec<(PeerId, Vec<String>)> {
        let relays = self.proxies.iter().map(|proxy| vec![proxy.address.clone()]);
        let addresses = [vec![], vec![]].into_iter().chain(relays);
        self.nodes.iter().map(Node::id).zip(addresses).collect()
    }

    fn id(&self, index: usize) -> PeerId {
        self.nodes[index].id()
    }

    /// The relays of the four connections between the first two nodes.
    fn relays(&self) -> Vec<Option<PeerId>> {
        let relays = [(0, 1), (1, 0)].map(|(from, to)| {
            let peer = self.meshes[from].shared.roster.get(self.id(to)).unwrap();
            [Lane::Control, Lane::Bulk].map(|lane| peer.relay(lane))
        });
        relays.concat()
    }

    /// Waits until the first two nodes can call each other on both lanes.
    async fn exchange_calls(&self) {
        for (from, to) in [(0, 1), (1, 0)] {
            for lane in [Lane::Control, Lane::Bulk] {
                let request = message("x", vec![7; lane.message_max_bytes() - 1]);
                let call = || self.meshes[from].call(self.id(to), lane, request.clone());
                while call().await.as_ref() != Ok(&request) {
                    let is_connected = |peer: &PeerStatus| peer.peer == self.id(to) && peer.is_connected();
                    self.meshes[from].until(|peers| peers.iter().any(is_connected)).await;
                    tokio::task::yield_now().await;
                }
            }
        }
    }

    async fn open_circuit(&self, from: usize, to: usize) -> Result<(), HandshakeError> {
        let opening = ends::open(&self.meshes[from].shared, self.id(2), self.id(to), Lane::Bulk);
        opening.await.map(drop)
    }
}

/// Polls a condition for which there is no signal.
async fn eventually(condition: impl Fn() -> bool) {
    while !condition() {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test]
async fn nodes_that_only_dial_out_connect_through_a_relay_and_do_not_learn_its_address_as_their_own() {
    with_timeout(async {
        let cluster = Cluster::start(1).await;
        cluster.exchange_calls().await;
        let mut ends = [cluster.id(0), cluster.id(1)];
        ends.sort_unstable();
        let expected = [RelayedLink { ends, in_use: BTreeSet::from([cluster.id(2)]), standby: BTreeSet::new() }];
        eventually(|| cluster.meshes.iter().all(|mesh| mesh.relayed_links() == expected)).await;
        assert_eq!(cluster.meshes[0].source_address(cluster.id(1)), None);
    })
    .await;
}

/// Only one node learns an address, so the opposite direction needs reversed connections.
#[tokio::test]
async fn direct_connections_replace_relayed_ones_and_free_their_circuits() {
    with_timeout(async {
        let cluster = Cluster::start(1).await;
        let mut peers = cluster.peers();
        let router = Proxy::in_front_of(&cluster.nodes[1].address).await;
        peers[1].1.push(router.address.clone());
        cluster.meshes[0].set_peers(peers);
        let slots = &cluster.meshes[2].shared.circuits.slots;
        eventually(|| cluster.relays() == [None; 4] && slots.available_permits() == CIRCUITS_MAX as usize).await;
        eventually(|| cluster.meshes.iter().all(|mesh| mesh.relayed_links().is_empty())).await;
        cluster.exchange_calls().await;

        drop(router);
        eventually(|| cluster.relays() == [Some(cluster.id(2)); 4]).await;
        cluster.exchange_calls().await;
    })
    .await;
}

#[tokio::test]
async fn connections_move_to_another_relay_when_theirs_becomes_silent() {
    with_timeout(async {
        let cluster = Cluster::start(2).await;
        let has_both = |mesh: &Arc<Mesh>| mesh.relayed_links().iter().any(|link| link.relays().count() == 2);
        eventually(|| cluster.meshes.iter().all(has_both)).await;
        let (failed, remaining) = if cluster.relays()[0] == Some(cluster.id(2)) { (2, 3) } else { (3, 2) };
        cluster.proxies[failed - 2].flow.send_replace(Flow::Nothing);
        cluster.exchange_calls().await;
        eventually(|| cluster.relays() == [Some(cluster.id(remaining)); 4]).await;
    })
    .await;
}

#[tokio::test]
async fn idle_connection_leaves_a_silent_relay_when_the_peer_connects_through_another() {
    with_timeout(async {
        let cluster = Cluster::start(2).await;
        let has_both = |mesh: &Arc<Mesh>| mesh.relayed_links().iter().any(|link| link.relays().count() == 2);
        eventually(|| cluster.meshes.iter().all(has_both)).await;
        let peer = cluster.meshes[1].shared.roster.get(cluster.id(0)).unwrap();
        let silence = || peer.calling(Lane::Control).map(|calling| calling.connection.silence());
        eventually(|| silence() > Some(Duration::from_secs(1))).await;
        let (failed, remaining) = if peer.relay(Lane::Control) == Some(cluster.id(2)) { (2, 3) } else { (3, 2) };
        cluster.proxies[failed - 2].flow.send_replace(Flow::Nothing);
        let opening = ends::open(&cluster.meshes[0].shared, cluster.id(remaining), cluster.id(1), Lane::Bulk);
        let _session = opening.await.unwrap();
        // The next heartbeat of an idle connection is due after at least three quarters of its interval.
        let moved = eventually(|| peer.relay(Lane::Control) == Some(cluster.id(remaining)));
        tokio::time::timeout(IDLE_INTERVAL * 2 / 3, moved).await.unwrap();
    })
    .await;
}

/// Only the relay knows of the revocation, so the other end would still accept the revoked node.
#[tokio::test]
async fn revoked_node_loses_its_circuits_and_gets_no_new_ones() {
    with_timeout(async {
        let cluster = Cluster::start(1).await;
        let keychain = &cluster.meshes[2].shared.handshaker.keychain;
        let membership = Membership { members: [cluster.id(2).0].into(), revoked: [cluster.id(0).0].into() };
        let history = keychain.state().history().successor::<Sound>(Secret([5; 32]), &membership);
        assert_eq!(keychain.switch(history).await, Ok(true));
        eventually(|| cluster.relays() == [None; 4]).await;
        assert_eq!(cluster.open_circuit(0, 1).await, Err(HandshakeError::SecretDiffers));
        assert_eq!(cluster.meshes[1].shared.handshaker.keychain.generation(), 0);
    })
    .await;
}

#[tokio::test]
async fn relay_closes_and_rejects_the_circuits_of_a_node_that_is_no_longer_its_peer() {
    with_timeout(async {
        let cluster = Cluster::start(1).await;
        while cluster.open_circuit(0, 1).await.is_err() {}
        cluster.meshes[2].set_peers(cluster.peers().split_off(1));
        eventually(|| cluster.relays() == [None; 4]).await;
        assert!(cluster.open_circuit(0, 1).await.is_err());
        assert!(cluster.open_circuit(1, 0).await.is_err());
    })
    .await;
}

#[tokio::test]
async fn full_relay_rejects_circuits_until_one_is_free() {
    with_timeout(async {
        let cluster = Cluster::start(1).await;
        let all_slots = cluster.meshes[2].shared.circuits.slots.acquire_many(CIRCUITS_MAX);
        // The ends stop, so that their circuits close. Their legs can still be opened by hand.
        cluster.meshes[0].shared.roster.get(cluster.id(1)).unwrap().stop.cancel();
        cluster.meshes[1].shared.roster.get(cluster.id(0)).unwrap().stop.cancel();
        let all_slots = all_slots.await.unwrap();
        assert!(cluster.open_circuit(0, 1).await.is_err());
        drop(all_slots);
        while cluster.open_circuit(0, 1).await.is_err() {}
    })
    .await;
}
