//! Tests of peers behind home routers: unreachable ports, outdated addresses and silently dropped connections.
//!
//! A [reversed](crate::reversal) connection is one that a peer opens because it cannot be dialed.

use tokio::net::TcpSocket;

use super::proxy::{Flow, Proxy};
use super::*;

/// An address that drops connection requests, because its listener's queue is full.
struct SilentAddress {
    address: String,
    _listener: TcpListener,
    _queued: tokio::net::TcpStream,
}

impl SilentAddress {
    async fn new() -> Self {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let listener = socket.listen(0).unwrap();
        let address = listener.local_addr().unwrap().to_string();
        Self { _queued: tokio::net::TcpStream::connect(&address).await.unwrap(), _listener: listener, address }
    }
}

async fn assert_calls_succeed(from: &Mesh, to: PeerId) {
    for lane in [Lane::Control, Lane::Bulk] {
        let block = message("x", vec![7; 100_000]);
        assert_eq!(from.call(to, lane, block.clone()).await, Ok(block));
    }
}

/// The timeout is effectively infinite, so the second address is reached only if both are tried concurrently.
#[tokio::test]
async fn silent_address_does_not_block_the_next_one() {
    with_timeout(async {
        let (mut node1, listener1) = Node::new().await;
        let (node2, listener2) = Node::new().await;
        node1.timing.handshake_timeout_ms = u64::from(u32::MAX);
        let silent = SilentAddress::new().await;
        let first = node1.start(listener1, vec![], echo());
        let _second = node2.start(listener2, vec![], echo());
        first.set_peers(vec![(node2.id(), vec![silent.address.clone(), node2.address.clone()])]);
        connected(&first).await;
        assert_eq!(first.status()[0].address.as_ref(), Some(&node2.address));
    })
    .await;
}

#[tokio::test]
async fn address_that_stalls_the_handshake_is_skipped() {
    with_timeout(async {
        let (mut node1, listener1) = Node::new().await;
        let (node2, listener2) = Node::new().await;
        node1.timing.handshake_timeout_ms = 300;
        let proxy = Proxy::in_front_of(&node2.address).await;
        proxy.flow.send_replace(Flow::Nothing);
        let first = node1.start(listener1, vec![], echo());
        let _second = node2.start(listener2, vec![], echo());
        first.set_peers(vec![(node2.id(), vec![proxy.address.clone(), node2.address.clone()])]);
        connected(&first).await;
    })
    .await;
}

/// The peer is stopped from opening a reversed connection.
#[tokio::test]
async fn renumbered_peer_is_dialed_at_the_source_address_of_its_connection() {
    with_timeout(async {
        let (node1, listener1) = Node::new().await;
        let (node2, listener2) = Node::new().await;
        let first = node1.start(listener1, vec![], echo());
        let second = node2.start(listener2, vec![node1.id_and_address()], echo());
        connected(&second).await;
        assert_calls_succeed(&second, node1.id()).await;
        second.set_peers(vec![(node1.id(), vec![])]);
        let outdated = node2.address.replace("127.0.0.1", "127.0.0.2");
        first.set_peers(vec![(node2.id(), vec![outdated])]);
        connected(&first).await;
        assert_eq!(first.status()[0].address.as_ref(), Some(&node2.address));
    })
    .await;
}

#[tokio::test]
async fn peer_that_only_dials_out_is_called_through_reversed_connections_also_after_its_router_restarts() {
    with_timeout(async {
        let (mut node1, listener1) = Node::new().await;
        let (mut node2, listener2) = Node::new().await;
        let timing = Timing { peer_timeout_ms: 1_000, heartbeat_interval_ms: 50, ..node1.timing };
        (node1.timing, node2.timing) = (timing, timing);
        let router = Proxy::in_front_of(&node1.address).await;
        let silent = SilentAddress::new().await;
        let first = node1.start(listener1, vec![(node2.id(), silent.address.clone())], echo());
        let second = node2.start(listener2, vec![(node1.id(), router.address.clone())], echo());
        connected(&first).await;
        connected(&second).await;
        assert_calls_succeed(&first, node2.id()).await;
        assert_calls_succeed(&second, node1.id()).await;

        router.flow.send_replace(Flow::Nothing);
        assert!(first.call(node2.id(), Lane::Control, message("x", "")).await.is_err());
        let is_closed = |peer: &PeerStatus| !matches!(peer.bulk.state, LaneState::Connected { .. });
        first.until(|peers| peers.iter().all(is_closed)).await;
        router.flow.send_replace(Flow::Everything);
        connected(&first).await;
        assert_calls_succeed(&first, node2.id()).await;
    })
    .await;
}

#[tokio::test]
async fn new_peer_without_an_address_is_called_through_reversed_connections() {
    with_timeout(async {
        let (node1, listener1) = Node::new().await;
        let (node2, listener2) = Node::new().await;
        let first = node1.start(listener1, vec![], echo());
        let second = node2.start(listener2, vec![node1.id_and_address()], echo());
        connected(&second).await;
        first.set_peers(vec![(node2.id(), vec![])]);
        connected(&first).await;
        assert_calls_succeed(&first, node2.id()).await;
        let directions = second.directions()[0];
        assert!(directions.has_outgoing && directions.has_incoming);
    })
    .await;
}

/// With two nodes, each finds only itself at the address of its peer.
#[tokio::test]
async fn nodes_that_received_each_others_addresses_reconnect() {
    with_timeout(async {
        for count in [2, 3] {
            let mut nodes = Vec::new();
            let mut listeners = Vec::new();
            for _ in 0..count {
                let (node, listener) = Node::new().await;
                nodes.push(node);
                listeners.push(listener);
            }
            listeners.rotate_left(1);
            let mut meshes = Vec::new();
            for (node, listener) in nodes.iter().zip(listeners) {
                let peers = nodes.iter().filter(|peer| peer.id() != node.id());
                meshes.push(node.start(listener, peers.map(Node::id_and_address).collect(), echo()));
            }
            if count == 2 {
                meshes[0].set_former_addresses(vec![nodes[0].address.clone()]);
            }
            for mesh in &meshes {
                connected(mesh).await;
            }
        }
    })
    .await;
}
