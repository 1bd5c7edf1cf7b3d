//! Tests of the choice of a link version, and of the rejection of nodes that share none with this one.

use rustls::server::Acceptor;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio_rustls::{LazyConfigAcceptor, TlsConnector};

use super::*;
use crate::joining;
use crate::tls::{self, Credentials};

/// The ALPN names of two older releases: one without ALPN, and one with link versions up to 21.
const OLDER_RELEASES: [&[&str]; 2] = [&[], &["trellis/21", "trellis/20", "trellis-join"]];

fn protocols(names: &[&str]) -> Vec<Vec<u8>> {
    names.iter().map(|name| name.as_bytes().to_vec()).collect()
}

/// Accepts connections with this key and these ALPN names. Panics if a dialer sends anything after the TLS handshake.
async fn listen_as(identity: &Identity, listener: &TcpListener, names: &[&str]) -> ! {
    loop {
        let (socket, _) = listener.accept().await.unwrap();
        let Ok(start) = LazyConfigAcceptor::new(Acceptor::default(), socket).await else {
            continue;
        };
        let mut config = Credentials::new(identity).listen(&start.client_hello());
        config.alpn_protocols = protocols(names);
        if let Ok(mut stream) = start.into_stream(Arc::new(config)).await {
            assert!(stream.read_u8().await.is_err(), "an older node has received data");
        }
    }
}

/// Dials `node` with this key and the link versions among these ALPN names, and waits for the connection to close.
async fn dial_as(identity: &Identity, node: &Node, names: &[&str]) {
    let mut config = Credentials::new(identity).dial(node.id());
    config.alpn_protocols = protocols(names);
    config.alpn_protocols.retain(|name| !tls::is_join(Some(name)));
    let socket = TcpStream::connect(&node.address).await.unwrap();
    let connecting = TlsConnector::from(Arc::new(config)).connect(tls::server_name(), socket);
    let mut stream = connecting.await.unwrap();
    assert!(stream.read_u8().await.is_err(), "an older node has received data");
}

#[tokio::test]
async fn connection_has_the_newest_version_that_both_nodes_support() {
    with_timeout(async {
        let (node, listener) = Node::new().await;
        let (peer, peer_listener) = Node::new().await;
        let mesh = node.start(listener, vec![peer.id_and_address()], echo());
        assert_eq!(mesh.version(peer.id()), None);
        let _peer_mesh = peer.start(peer_listener, vec![], echo());
        connected(&mesh).await;
        assert_eq!(mesh.version(peer.id()), Some(22));

        // The previous release offers these protocols.
        let mut config = Credentials::new(&Identity::generate()).dial(node.id());
        config.alpn_protocols = protocols(&["trellis/22", "trellis/21", "trellis-join"]);
        let socket = TcpStream::connect(&node.address).await.unwrap();
        let connecting = TlsConnector::from(Arc::new(config)).connect(tls::server_name(), socket);
        let mut stream = connecting.await.unwrap();
        assert_eq!(tls::link_version(stream.get_ref().1.alpn_protocol()), Some(22));
        assert!(stream.read_u8().await.is_ok(), "the node must send its hello");
    })
    .await;
}

#[tokio::test]
async fn dialed_older_peer_is_reported_until_it_is_upgraded() {
    with_timeout(async {
        for names in OLDER_RELEASES {
            let (node, listener) = Node::new().await;
            let (older, older_listener) = Node::new().await;
            let mesh = node.start(listener, vec![older.id_and_address()], echo());
            let failure = tokio::select! {
                never = listen_as(&older.identity, &older_listener, names) => never,
                failure = failure(&mesh) => failure,
            };
            assert_eq!(failure, HandshakeError::TooOld(older.id()));
            assert_eq!(mesh.older_peers(), [older.id()]);

            let _upgraded = older.start(older_listener, vec![], echo());
            connected(&mesh).await;
            assert_eq!(mesh.older_peers(), []);
        }
    })
    .await;
}

#[tokio::test]
async fn older_dialer_is_reported_only_if_it_is_a_peer() {
    with_timeout(async {
        for names in OLDER_RELEASES {
            let (node, listener) = Node::new().await;
            let older = Identity::generate();
            let mesh = node.start(listener, vec![], echo());
            mesh.set_peers(vec![(older.peer_id(), vec![])]);
            dial_as(&Identity::generate(), &node, names).await;
            dial_as(&older, &node, names).await;
            mesh.until(|_| !mesh.older_peers().is_empty()).await;
            assert_eq!(mesh.older_peers(), [older.peer_id()]);
        }
    })
    .await;
}

/// The stranger either completes the TLS handshake with its own key, or aborts it for lack of a common protocol.
#[tokio::test]
async fn stranger_at_the_address_of_a_peer_does_not_make_it_too_old() {
    with_timeout(async {
        for names in OLDER_RELEASES.into_iter().chain([&["h2"][..]]) {
            let (node, listener) = Node::new().await;
            let (peer, peer_listener) = Node::new().await;
            let stranger = Identity::generate();
            let mesh = node.start(listener, vec![peer.id_and_address()], echo());
            let failure = tokio::select! {
                never = listen_as(&stranger, &peer_listener, names) => never,
                failure = failure(&mesh) => failure,
            };
            assert!(matches!(failure, HandshakeError::WrongKey(_) | HandshakeError::Tls(_)), "{failure}");
            assert_eq!(mesh.older_peers(), []);
        }
    })
    .await;
}

#[tokio::test]
async fn older_host_does_not_receive_a_join_request() {
    with_timeout(async {
        for names in OLDER_RELEASES {
            let (host, listener) = Node::new().await;
            let env = Env::real();
            let joiner = Identity::generate();
            let reply = tokio::select! {
                never = listen_as(&host.identity, &listener, names) => never,
                reply = joining::send_request(&env, &joiner, host.id(), &host.address, b"request") => reply,
            };
            assert_eq!(reply, Err(HandshakeError::TooOld(host.id())));
        }
    })
    .await;
}
