//! The transport for join requests, which come from machines that have an invitation but not yet the cluster secret.
//!
//! The machine dials the peer port, expects the key that its invitation specifies, and selects the join protocol by
//! ALPN. It sends one request and receives one reply. Each message is prefixed with its length, as four little-endian
//! bytes.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio_rustls::{TlsConnector, TlsStream};
use trellis_env::{Boxed, Env};

use crate::PeerId;
use crate::handshake::{self, HandshakeError, Stream};
use crate::identity::Identity;
use crate::tls::{self, Credentials};

const MESSAGE_MAX_BYTES: usize = 64 << 10;

/// Handles join requests.
pub trait Host: Send + Sync + 'static {
    /// Returns the reply to a join request and, if the request is rejected, the reason. The caller has proved only that
    /// it owns the key `joiner`.
    fn receive(&self, joiner: PeerId, request: Bytes) -> Boxed<'_, (Bytes, Option<String>)>;

    /// The reply to a node that has proved the cluster secret and is looking for its cluster, if there is one.
    fn announcement(&self) -> Option<Bytes> {
        None
    }
}

/// Serves one join request. A rejection is sent to the caller, and also returned as an error.
pub(crate) async fn respond(host: &dyn Host, joiner: PeerId, mut stream: Stream) -> io::Result<()> {
    let request = read(&mut stream).await?;
    let (reply, rejection) = host.receive(joiner, request).await;
    write(&mut stream, &reply).await?;
    stream.shutdown().await?;
    rejection.map_or(Ok(()), |reason| Err(io::Error::other(reason)))
}

/// Sends a join request to the node with the key `host` at `address`, and returns the reply. A host that is too old
/// does not receive the request, so the invitation stays valid.
pub async fn send_request(
    env: &Env,
    identity: &Identity,
    host: PeerId,
    address: &str,
    request: &[u8],
) -> Result<Bytes, HandshakeError> {
    let credentials = Credentials::new(identity);
    handshake::check_version(&credentials, crate::tcp::connect(env, address).await?, host).await?;
    let connector = TlsConnector::from(Arc::new(credentials.join(host)));
    let socket = BufReader::new(crate::tcp::connect(env, address).await?);
    let mut stream = TlsStream::from(connector.connect(tls::server_name(), socket).await?);
    write(&mut stream, request).await?;
    Ok(read(&mut stream).await?)
}

pub(crate) async fn read(stream: &mut Stream) -> io::Result<Bytes> {
    read_up_to(stream, MESSAGE_MAX_BYTES).await
}

pub(crate) async fn read_up_to(stream: &mut Stream, max_bytes: usize) -> io::Result<Bytes> {
    let length = usize::try_from(stream.read_u32_le().await?).unwrap_or(usize::MAX);
    if length > max_bytes {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "the message is too long"));
    }
    let mut message = vec![0; length];
    stream.read_exact(&mut message).await?;
    Ok(message.into())
}

pub(crate) async fn write(stream: &mut Stream, message: &[u8]) -> io::Result<()> {
    let length = u32::try_from(message.len()).map_err(io::Error::other)?;
    stream.write_u32_le(length).await?;
    stream.write_all(message).await?;
    stream.flush().await
}
