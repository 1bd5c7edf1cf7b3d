//! Tests of the authentication and addressing of peers, and of hostile input, which must close only its own connection.

use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicUsize, Ordering};

use rustls::pki_types::ServerName;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::*;
use crate::frame::HEADER_BYTES;
use crate::handshake::{Direction, Handshaker, Stream};
use crate::tls::Credentials;

/// Starts two nodes after applying `change` to the second, and returns the error with which each fails to reach the
/// other.
async fn rejections(change: impl FnOnce(&mut Node)) -> (HandshakeError, HandshakeError) {
    let (node1, listener1) = Node::new().await;
    let (mut node2, listener2) = Node::new().await;
    let addresses = (node2.id_and_address(), node1.id_and_address());
    change(&mut node2);
    let first = node1.start(listener1, vec![addresses.0], echo());
    let second = node2.start(listener2, vec![addresses.1], echo());
    let failures = (failure(&first).await, failure(&second).await);
    for (mesh, peer) in [(&first, first.status()[0].peer), (&second, node1.id())] {
        assert_eq!(mesh.call(peer, Lane::Control, message("x", "")).await, Err(LinkError::NotConnected));
    }
    failures
}

#[tokio::test]
async fn different_secret_is_rejected_on_both_sides() {
    with_timeout(async {
        let failures = rejections(|node| node.secret = ClusterSecret::new([9; 32])).await;
        assert_eq!(failures, (HandshakeError::SecretDiffers, HandshakeError::SecretDiffers));
    })
    .await;
}

#[tokio::test]
async fn different_cluster_is_rejected_on_both_sides_with_its_hash() {
    with_timeout(async {
        let differs =
            |ours: &str, theirs: &str| HandshakeError::ClusterDiffers { ours: ours.into(), theirs: theirs.into() };
        let failures = rejections(|node| node.cluster = [3; 32]).await;
        assert_eq!(failures, (differs("02020202", "03030303"), differs("03030303", "02020202")));
    })
    .await;
}

#[tokio::test]
async fn different_key_at_the_address_of_a_peer_is_rejected() {
    with_timeout(async {
        let (node1, listener1) = Node::new().await;
        let (mut node2, listener2) = Node::new().await;
        let expected = node2.id_and_address();
        node2.identity = Identity::generate();
        let first = node1.start(listener1, vec![expected.clone()], echo());
        let _second = node2.start(listener2, vec![node1.id_and_address()], echo());
        assert_eq!(failure(&first).await, HandshakeError::WrongKey(Some(node2.id())));
        let conflict = first.status()[0].taken.clone().unwrap();
        assert_eq!((conflict.by, conflict.address), (node2.id(), node2.address.clone()));
        let call = first.call(expected.0, Lane::Control, message("x", "")).await;
        assert_eq!(call, Err(LinkError::NotConnected));
    })
    .await;
}

/// The backoff starts at twice `reconnect_max_ms` and doubles. It is far longer than a dial takes.
#[tokio::test]
async fn dialing_backs_off_when_a_different_node_responds() {
    with_timeout(async {
        let (mut node1, listener1) = Node::new().await;
        let (node2, listener2) = Node::new().await;
        node1.timing.reconnect_max_ms = 300;
        let absent_peer = Identity::generate().peer_id();
        let clock = Env::real().clock;
        let started_at = clock.monotonic();
        let _first = node1.start(listener1, vec![(absent_peer, node2.address.clone())], echo());
        // At least three of the six dials belong to the same lane.
        let mut dials = 0;
        while dials < 6 {
            let (socket, _) = listener2.accept().await.unwrap();
            // Only failed handshakes are dials. The extra connection with which the dialer proves the secret succeeds.
            dials += usize::from(handshaker(&node2).respond(socket).await.is_err());
        }
        let total_backoff = Duration::from_millis((2 + 4) * node1.timing.reconnect_max_ms);
        assert!(clock.monotonic() - started_at >= total_backoff);
    })
    .await;
}

#[tokio::test]
async fn unknown_node_that_proves_the_secret_is_served() {
    with_timeout(async {
        let (node1, listener1) = Node::new().await;
        let (node2, listener2) = Node::new().await;
        let first = node1.start(listener1, vec![node2.id_and_address()], echo());
        let second = node2.start(listener2, vec![], echo());
        connected(&first).await;
        let send = || first.call(node2.id(), Lane::Control, message("x", ""));
        assert_eq!(send().await, Ok(message("x", "")));
        assert_eq!(second.source_address(node1.id()), Some(Ipv4Addr::LOCALHOST.into()));
        let call_back = || second.call(node1.id(), Lane::Control, Message::default());
        assert_eq!(call_back().await, Err(LinkError::NotConnected));
        second.set_peers(vec![(node1.id(), vec![node1.address.clone()]), (node2.id(), vec![])]);
        connected(&second).await;
        assert!(call_back().await.is_ok());
        second.set_peers(vec![]);
        assert_eq!(call_back().await, Err(LinkError::NotConnected));
        assert_eq!(second.status(), vec![]);
        assert_eq!(send().await, Ok(message("x", "")));
    })
    .await;
}

/// The first address belongs to another node, the second is unused, and the third is the peer's.
#[tokio::test]
async fn all_addresses_are_tried_and_changing_them_keeps_the_connection() {
    with_timeout(async {
        let (node1, listener1) = Node::new().await;
        let (node2, listener2) = Node::new().await;
        let (unused, _) = Node::new().await;
        let first = node1.start(listener1, vec![], echo());
        let _second = node2.start(listener2, vec![], echo());
        let addresses = [&node1, &unused, &node2].map(|node| node.address.clone());
        first.set_peers(vec![(node2.id(), addresses.to_vec())]);
        connected(&first).await;
        assert_eq!(first.status()[0].address.as_ref(), Some(&node2.address));
        first.set_peers(vec![(node2.id(), vec![unused.address.clone()])]);
        assert!(first.call(node2.id(), Lane::Control, Message::default()).await.is_ok());
        assert_eq!(first.status()[0].control.connections, 1);
    })
    .await;
}

#[tokio::test]
async fn peer_is_not_dialed_until_it_has_an_address() {
    with_timeout(async {
        let (node1, listener1) = Node::new().await;
        let (node2, listener2) = Node::new().await;
        let first = node1.start(listener1, vec![], echo());
        let _second = node2.start(listener2, vec![], echo());
        first.set_peers(vec![(node2.id(), vec![])]);
        let is_unknown =
            |peer: &PeerStatus| [&peer.control, &peer.bulk].iter().all(|lane| lane.state == LaneState::NoAddress);
        first.until(|peers| peers.iter().all(is_unknown)).await;
        assert_eq!(first.status()[0].address, None);
        first.set_peers(vec![(node2.id(), vec![node2.address.clone()])]);
        connected(&first).await;
    })
    .await;
}

/// Starts a node that counts requests. Returns that node, a member to impersonate, the mesh and the counter.
async fn start_counting_node(timing: Timing) -> (Node, Node, Arc<Mesh>, Arc<AtomicUsize>) {
    let (mut node1, listener1) = Node::new().await;
    let (node2, _) = Node::new().await;
    node1.timing = timing;
    let served = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&served);
    let service = FnService(move |_, message| {
        counter.fetch_add(1, Ordering::SeqCst);
        async { message }
    });
    let mesh = node1.start(listener1, vec![node2.id_and_address()], Arc::new(service));
    (node1, node2, mesh, served)
}

fn handshaker(node: &Node) -> Handshaker {
    Handshaker {
        credentials: Credentials::new(&node.identity),
        keychain: Keychain::in_memory(&node.secret),
        cluster: node.cluster,
    }
}

/// Connects to `node1` as the member `node2`. A busy machine may need more than one attempt.
async fn connect_as_member(node1: &Node, node2: &Node) -> Stream {
    loop {
        let socket = TcpStream::connect(&node1.address).await.unwrap();
        if let Ok(session) = handshaker(node2).dial(Direction::Forward, socket, node1.id(), Lane::Control).await {
            return session.stream;
        }
    }
}

/// Reads until the other side closes the connection.
async fn read_to_end(stream: &mut (impl AsyncReadExt + Unpin)) -> Vec<u8> {
    let mut bytes = Vec::new();
    // A reset also counts as closing.
    let _ = stream.read_to_end(&mut bytes).await;
    bytes
}

fn header(kind: u8, number: u64, head: u32, body: u32) -> Vec<u8> {
    let bytes = [&[kind][..], &number.to_le_bytes(), &head.to_le_bytes(), &body.to_le_bytes()].concat();
    assert_eq!(bytes.len(), HEADER_BYTES);
    bytes
}

#[tokio::test]
async fn garbage_or_silence_before_the_handshake_closes_the_connection() {
    with_timeout(async {
        let timing = Timing { handshake_timeout_ms: 300, ..Timing::default() };
        let (node1, node2, _mesh, served) = start_counting_node(timing).await;
        let http = b"GET / HTTP/1.1\r\nHost: trellis\r\n\r\n".to_vec();
        let endless_record = [&[0x16, 3, 1, 0xff, 0xff][..], &[0; 70_000]].concat();
        for bytes in [vec![], vec![0; 100_000], http, endless_record, vec![0x16, 3, 1, 0, 100, 1]] {
            let mut socket = TcpStream::connect(&node1.address).await.unwrap();
            let _ = socket.write_all(&bytes).await;
            let response = read_to_end(&mut socket).await;
            assert!(response.len() < 100, "an alert at most, not {} bytes", response.len());
        }
        let mut stream = connect_as_member(&node1, &node2).await;
        stream.write_all(&header(1, 0, 0, 0)).await.unwrap();
        stream.read_exact(&mut [0; HEADER_BYTES]).await.unwrap();
        assert!(served.load(Ordering::SeqCst) <= 1);
    })
    .await;
}

/// With a member's key but without the cluster secret, only the TLS handshake succeeds.
#[tokio::test]
async fn a_member_that_cannot_prove_the_secret_gets_a_hello_and_no_service() {
    with_timeout(async {
        let (node1, node2, _mesh, served) = start_counting_node(Timing::default()).await;
        for hello in [vec![0; 75], vec![b'x'; 10_000], header(1, 0, 0, 0).repeat(10)] {
            let config = Credentials::new(&node2.identity).dial(node1.id());
            let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
            let socket = TcpStream::connect(&node1.address).await.unwrap();
            let name = ServerName::try_from("trellis").unwrap();
            let mut stream = connector.connect(name, socket).await.unwrap();
            stream.write_all(&hello).await.unwrap();
            assert!(read_to_end(&mut stream).await.len() <= 75, "more than a hello");
        }
        assert_eq!(served.load(Ordering::SeqCst), 0);
    })
    .await;
}

#[tokio::test]
async fn a_member_that_breaks_the_protocol_loses_its_connection() {
    with_timeout(async {
        let (node1, node2, _mesh, served) = start_counting_node(Timing::default()).await;
        let cases = [
            ("an unknown kind", header(0, 0, 0, 0)),
            ("another unknown kind", header(200, 0, 0, 0)),
            ("an oversize head", header(1, 0, u32::MAX, 0)),
            ("an oversize sum", header(1, 0, 1 << 20, 1)),
            ("a reply in the direction of requests", header(2, 0, 0, 0)),
            ("a ping with a body", [header(5, 0, 0, 1), vec![0]].concat()),
        ];
        for (case, bytes) in cases {
            let mut stream = connect_as_member(&node1, &node2).await;
            stream.write_all(&bytes).await.unwrap();
            let sent = read_to_end(&mut stream).await;
            assert_eq!(sent.len() % HEADER_BYTES, 0, "{case}: only pings and pongs");
        }
        assert_eq!(served.load(Ordering::SeqCst), 0);
        let mut stream = connect_as_member(&node1, &node2).await;
        stream.write_all(&header(1, 7, 0, 0)).await.unwrap();
        let mut response = [0; HEADER_BYTES];
        while response[0] != 2 {
            stream.read_exact(&mut response).await.unwrap();
        }
        assert_eq!(response.as_slice(), header(2, 7, 0, 0));
    })
    .await;
}

/// The caller must respect the flow-control window. If it sends more requests, the connection is closed.
#[tokio::test]
async fn a_member_that_floods_loses_its_connection() {
    with_timeout(async {
        let (node1, listener1) = Node::new().await;
        let (node2, _) = Node::new().await;
        let service = FnService(|_, _| std::future::pending());
        let _mesh = node1.start(listener1, vec![node2.id_and_address()], Arc::new(service));
        let mut stream = connect_as_member(&node1, &node2).await;
        let flood = header(1, 0, 0, 0).repeat(5_000);
        let _ = stream.write_all(&flood).await;
        read_to_end(&mut stream).await;
    })
    .await;
}
