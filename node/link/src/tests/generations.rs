//! Handshakes between nodes whose secret has been rotated.

use trellis_spec::flaw::Sound;
use trellis_spec::secret::{History, Membership, Secret};

use super::{Arc, ClusterSecret, Env, HandshakeError, Lane, Mesh, MeshConfig, Network, Node, TcpListener};
use super::{connected, echo, failure, message, with_timeout};
use crate::Keychain;

const NEW_SECRET: [u8; 32] = [5; 32];

fn start(node: &Node, listener: TcpListener, peer: &Node) -> (Arc<Mesh>, Arc<Keychain>) {
    let keychain = Keychain::in_memory(&node.secret);
    let config = MeshConfig {
        env: Env::real(),
        identity: node.identity.clone(),
        keychain: Arc::clone(&keychain),
        cluster: node.cluster,
        listener,
        peers: vec![(peer.id(), vec![peer.address.clone()])],
        service: echo(),
        host: None,
        timing: node.timing,
    };
    (Mesh::start(config), keychain)
}

fn rotated(keychain: &Keychain, members: &[&Node], revoked: &[&Node]) -> History {
    let keys = |nodes: &[&Node]| nodes.iter().map(|node| node.id().0).collect();
    let membership = Membership { members: keys(members), revoked: keys(revoked) };
    let state = keychain.state();
    state.history().successor::<Sound>(Secret(NEW_SECRET), &membership)
}

#[tokio::test]
async fn history_is_sent_to_a_member_with_the_old_secret_and_to_any_node_with_the_new_one() {
    with_timeout(async {
        for is_member in [true, false] {
            let (node1, listener1) = Node::new().await;
            let (mut node2, listener2) = Node::new().await;
            let (first, keychain) = start(&node1, listener1, &node2);
            let history = rotated(&keychain, &[&node1, &node2][..1 + usize::from(is_member)], &[]);
            assert_eq!(keychain.switch(history.clone()).await, Ok(true));
            if !is_member {
                node2.secret = ClusterSecret::new(NEW_SECRET);
            }
            let (second, updated) = start(&node2, listener2, &node1);
            connected(&first).await;
            connected(&second).await;
            assert_eq!(*updated.state().history(), history);
        }
    })
    .await;
}

#[tokio::test]
async fn switch_disconnects_nodes_that_are_revoked_or_left_out() {
    with_timeout(async {
        for (is_revoked, reason) in [(true, "was revoked"), (false, "left out of the rotation")] {
            let (node1, listener1) = Node::new().await;
            let (node2, listener2) = Node::new().await;
            let (first, keychain) = start(&node1, listener1, &node2);
            let (second, excluded) = start(&node2, listener2, &node1);
            connected(&first).await;
            connected(&second).await;
            let history = rotated(&keychain, &[&node1], &[&node2][..usize::from(is_revoked)]);
            assert_eq!(keychain.switch(history).await, Ok(true));
            assert!(failure(&first).await.to_string().contains(reason));
            assert_eq!(failure(&second).await, HandshakeError::SecretDiffers);
            assert!(second.call(node1.id(), Lane::Control, message("x", "")).await.is_err());
            assert_eq!(excluded.generation(), 0);
        }
    })
    .await;
}

#[tokio::test]
async fn key_of_a_member_is_rejected_without_a_secret() {
    with_timeout(async {
        let (node1, listener1) = Node::new().await;
        let (mut node2, listener2) = Node::new().await;
        let (first, keychain) = start(&node1, listener1, &node2);
        let history = rotated(&keychain, &[&node1, &node2], &[]);
        assert_eq!(keychain.switch(history).await, Ok(true));
        node2.secret = ClusterSecret::new([9; 32]);
        let (second, excluded) = start(&node2, listener2, &node1);
        assert_eq!(failure(&second).await, HandshakeError::SecretDiffers);
        assert!(!first.is_connected(node2.id()) && excluded.generation() == 0);
    })
    .await;
}
