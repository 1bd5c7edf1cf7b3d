//! The connections of a node that has the cluster secret, but no cluster yet.
//!
//! Both sides prove the secret, then the listening side sends one message, its *announcement*, and closes the
//! connection.

use std::io;

use bytes::Bytes;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use trellis_env::Env;

use crate::handshake::{HandshakeError, Handshaker, NO_CLUSTER, Stream};
use crate::tls::Credentials;
use crate::{ClusterSecret, Identity, Keychain, PeerId, joining, tcp};

/// One node's end of discovery connections.
pub struct Endpoint(Handshaker);

impl Endpoint {
    /// Creates the endpoint of the node with this identity.
    pub fn new(identity: &Identity, secret: ClusterSecret) -> Self {
        Endpoint(Handshaker {
            credentials: Credentials::new(identity),
            keychain: Keychain::in_memory(&secret),
            cluster: NO_CLUSTER,
        })
    }

    /// Returns the announcement of the node at `address`.
    pub async fn query(&self, env: &Env, address: &str) -> Result<Bytes, HandshakeError> {
        let mut stream = self.0.dial_discovery(tcp::connect(env, address).await?).await?;
        Ok(joining::read(&mut stream).await?)
    }

    /// Authenticates the caller, and sends it the announcement that `announce` returns for its key.
    pub async fn serve(&self, socket: TcpStream, announce: impl FnOnce(PeerId) -> Bytes) -> Result<(), HandshakeError> {
        match self.0.accept_discovery(socket).await? {
            Some((caller, stream)) => Ok(reply(stream, &announce(caller)).await?),
            None => Ok(()),
        }
    }
}

pub(crate) async fn reply(mut stream: Stream, announcement: &[u8]) -> io::Result<()> {
    joining::write(&mut stream, announcement).await?;
    stream.shutdown().await
}
