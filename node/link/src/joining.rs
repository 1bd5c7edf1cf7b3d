//! A machine that is to become a node: it has an invitation and does not know the cluster's secret yet.
//!
//! It dials the port of the links, where it expects the key that its invitation names, says by ALPN what it wants, asks once
//! and is answered once. Lengths come first, as four bytes, little endian.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, TlsStream};
use trellis_env::Boxed;

use crate::PeerId;
use crate::handshake::{HandshakeError, Stream};
use crate::identity::Identity;
use crate::tls::{self, Credentials};

const MESSAGE_MAX_BYTES: usize = 64 << 10;

/// Answers machines that want to join.
pub trait Host: Send + Sync + 'static {
    /// The answer to what the machine with this key asks, and why it may not join, if so. It proved that it has the key, and
    /// nothing else.
    fn receive(&self, guest: PeerId, asked: Bytes) -> Boxed<'_, (Bytes, Option<String>)>;

    /// The reply to a node that has proved the cluster secret and is looking for its cluster, if there is one.
    fn announcement(&self) -> Option<Bytes> {
        None
    }
}

/// The side that is asked.
pub(crate) async fn answer(host: &dyn Host, guest: PeerId, mut stream: Stream) -> io::Result<()> {
    let asked = read(&mut stream).await?;
    let (answer, refusal) = host.receive(guest, asked).await;
    write(&mut stream, &answer).await?;
    stream.shutdown().await?;
    refusal.map_or(Ok(()), |why| Err(io::Error::other(why)))
}

/// Asks the node with this key at this address.
pub async fn ask(identity: &Identity, host: PeerId, address: &str, asked: &[u8]) -> Result<Bytes, HandshakeError> {
    let connector = TlsConnector::from(Arc::new(Credentials::new(identity).join(host)));
    let socket = BufReader::new(TcpStream::connect(address).await?);
    let mut stream = TlsStream::from(connector.connect(tls::server_name(), socket).await?);
    write(&mut stream, asked).await?;
    Ok(read(&mut stream).await?)
}

pub(crate) async fn read(stream: &mut Stream) -> io::Result<Bytes> {
    let length = usize::try_from(stream.read_u32_le().await?).unwrap_or(usize::MAX);
    if length > MESSAGE_MAX_BYTES {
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
