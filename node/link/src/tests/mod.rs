//! Fixtures for the tests of [`Mesh`], which use real sockets on loopback.

mod batches;
mod calls;
mod faults;
mod generations;
mod messages;
mod proxy;
mod rejections;
mod relays;
mod routers;
mod versions;

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::net::TcpListener;
use trellis_env::{Boxed, Env};

use super::{
    ClusterSecret, HandshakeError, Identity, Keychain, Lane, LaneState, LinkError, Mesh, MeshConfig, Message, Network,
    PeerId, PeerStatus, Service, Timing,
};

/// A test that takes this long is considered to hang.
const TEST_TIMEOUT: Duration = Duration::from_secs(60);

/// Panics if the test hangs.
async fn with_timeout<T>(test: impl Future<Output = T>) -> T {
    tokio::time::timeout(TEST_TIMEOUT, test).await.expect("the test timed out")
}

/// A service implemented by a closure.
struct FnService<F>(F);

impl<F, A> Service for FnService<F>
where
    F: Fn(PeerId, Message) -> A + Send + Sync + 'static,
    A: Future<Output = Message> + Send + 'static,
{
    fn serve(&self, from: PeerId, message: Message) -> Boxed<'static, Message> {
        Box::pin((self.0)(from, message))
    }
}

fn echo() -> Arc<dyn Service> {
    Arc::new(FnService(|_, message| async { message }))
}

fn message(head: impl Into<Bytes>, body: impl Into<Bytes>) -> Message {
    Message { head: head.into(), body: body.into() }
}

/// A node that can be started repeatedly with the same identity and address.
#[derive(Clone)]
struct Node {
    identity: Identity,
    address: String,
    secret: ClusterSecret,
    cluster: [u8; 32],
    timing: Timing,
}

impl Node {
    /// Creates a node, and the listener for its first start.
    async fn new() -> (Self, TcpListener) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let timing = Timing { reconnect_max_ms: 50, ..Timing::default() };
        let identity = Identity::generate();
        let secret = ClusterSecret::new([1; 32]);
        (Self { identity, address, secret, cluster: [2; 32], timing }, listener)
    }

    fn id(&self) -> PeerId {
        self.identity.peer_id()
    }

    fn id_and_address(&self) -> (PeerId, String) {
        (self.id(), self.address.clone())
    }

    fn start(&self, listener: TcpListener, peers: Vec<(PeerId, String)>, service: Arc<dyn Service>) -> Arc<Mesh> {
        Mesh::start(MeshConfig {
            env: Env::real(),
            identity: self.identity.clone(),
            keychain: Keychain::in_memory(&self.secret),
            cluster: self.cluster,
            listener,
            peers: peers.into_iter().map(|(id, address)| (id, vec![address])).collect(),
            service,
            host: None,
            timing: self.timing,
        })
    }

    /// Binds the node's address again, as soon as the previous incarnation has released it.
    async fn listen_again(&self) -> TcpListener {
        loop {
            match TcpListener::bind(&self.address).await {
                Ok(listener) => return listener,
                Err(_) => tokio::task::yield_now().await,
            }
        }
    }
}

/// Starts two connected nodes. The second one runs `service`.
async fn pair(service: Arc<dyn Service>) -> (Arc<Mesh>, Arc<Mesh>) {
    let (node1, listener1) = Node::new().await;
    let (node2, listener2) = Node::new().await;
    let first = node1.start(listener1, vec![node2.id_and_address()], echo());
    let second = node2.start(listener2, vec![node1.id_and_address()], service);
    connected(&first).await;
    connected(&second).await;
    (first, second)
}

async fn connected(mesh: &Mesh) {
    mesh.until(|peers| peers.iter().all(PeerStatus::is_connected)).await;
}

/// Waits until the control lane to the only peer fails, and returns the error.
async fn failure(mesh: &Mesh) -> HandshakeError {
    let mut found = None;
    mesh.until(|peers| {
        found = match &peers[0].control.state {
            LaneState::Failing(failure) => Some(failure.clone()),
            LaneState::Connecting | LaneState::Connected { .. } | LaneState::Lost | LaneState::NoAddress => None,
        };
        found.is_some()
    })
    .await;
    found.unwrap()
}
