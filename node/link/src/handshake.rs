//! Authentication of a connection: a TLS handshake with the nodes' keys, followed by a hello from each side.
//!
//! A hello contains the protocol version, the [lane](Lane), the cluster hash, and a proof of the cluster secret. The
//! proof is an HMAC under that secret. It covers keying material exported from the TLS session, so it cannot be
//! replayed on another connection, and the sender's role, so it cannot be reflected. The listener sends its hello
//! first. If the listener rejects the TLS handshake, it therefore has no unread data, and the dialer receives the alert
//! before the connection closes.
//!
//! Each side verifies the other's hello, so both can log the reason for a failure. After a rotation of the secret, a
//! further exchange follows (`generations`).

mod error;
mod generations;

use std::io;
use std::sync::Arc;

use aws_lc_rs::hmac;
use rustls::server::Acceptor;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio_rustls::{LazyConfigAcceptor, TlsConnector, TlsStream};
use trellis_spec::secret::{History, Secret};

use crate::tls::{self, Credentials};
use crate::{Keychain, Lane, PeerId};
pub use error::HandshakeError;
use generations::Evidence;
pub use generations::catch_up;

/// The version of the hello, which must be equal on both sides. The version of later messages is negotiated by ALPN.
pub(crate) const PROTOCOL_VERSION: u16 = 7;

/// The size of the socket's read buffer. Without it, TLS would read a quarter of a record at a time.
const READ_AHEAD_BYTES: usize = 64 * 1024;

/// The cluster hash in the hellos of a node that has no cluster.
pub(crate) const NO_CLUSTER: [u8; 32] = [0; 32];

const MAGIC: [u8; 8] = *b"trellis\0";
const EXPORTER_LABEL: &[u8] = b"EXPORTER trellis link";
/// The bit in the lane field of a hello that marks a *reversed* connection, on which the listener sends the requests.
const REVERSED: u8 = 0x80;
/// The bit in the lane field of a hello that marks a sender whose secret has been rotated.
const ROTATED: u8 = 0x40;
/// The bit in the lane field of a hello that marks a leg of a [circuit](crate::relay) through the listener.
const LEG: u8 = 0x20;
const PROOF_BYTES: usize = 32;
const HELLO_BYTES: usize = MAGIC.len() + 2 + 1 + 32 + PROOF_BYTES;

/// A TLS connection between two nodes.
pub(crate) type Stream = TlsStream<BufReader<TcpStream>>;

/// An authenticated connection to a peer.
pub(crate) struct Session {
    pub stream: Stream,
    /// The generation of the cluster secret that both sides had. The connection must not outlive it.
    pub generation: u32,
}

impl Session {
    /// The link version on which both sides have agreed.
    pub(crate) fn version(&self) -> u16 {
        tls::link_version(alpn(&self.stream)).expect("the handshake requires a link version")
    }

    /// Discards the TLS session. The other side must not have sent anything that has not been read yet.
    pub(crate) fn into_socket(self) -> TcpStream {
        match self.stream {
            TlsStream::Client(stream) => stream.into_inner().0.into_inner(),
            TlsStream::Server(stream) => stream.into_inner().0.into_inner(),
        }
    }
}

/// The credentials and settings for all of a node's handshakes.
pub(crate) struct Handshaker {
    pub credentials: Credentials,
    pub keychain: Arc<Keychain>,
    pub cluster: [u8; 32],
}

/// The origin of an incoming connection.
pub(crate) enum Caller {
    /// A node of the cluster.
    Peer(PeerId, Lane, Session),
    /// A node of the cluster that will serve requests on this connection.
    Reversed(PeerId, Lane, Session),
    /// A node of the cluster that uses this node as a relay.
    Leg(PeerId, Session),
    /// A machine that wants to join. It has proved only its key; its invitation has not been checked yet.
    Joiner(PeerId, Stream),
    /// A node that has proved the cluster secret and is looking for its cluster.
    Discoverer(Stream),
    /// A node of another cluster with the same secret, which expected one of its peers at this address.
    Misdirected,
    /// A machine that has only checked this node's link version, as it does before it joins.
    VersionCheck,
}

/// Which side of a connection sends the requests.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Direction {
    /// The side that has dialed.
    Forward,
    /// The side that was dialed.
    Reversed,
    /// Neither, because the side that was dialed is a relay.
    Leg,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Dials,
    Listens,
}

impl Handshaker {
    /// Performs the dialer's side of the handshake.
    pub(crate) async fn dial(
        &self,
        direction: Direction,
        socket: TcpStream,
        peer: PeerId,
        lane: Lane,
    ) -> Result<Session, HandshakeError> {
        let mut stream = connect(&self.credentials, socket, peer).await?;
        let theirs = read_hello(&mut stream).await?;
        let binding = binding(&stream)?;
        let lane = match direction {
            Direction::Forward => encode_lane(lane),
            Direction::Reversed => encode_lane(lane) | REVERSED,
            Direction::Leg => encode_lane(lane) | LEG,
        };
        let state = self.keychain.state();
        let history = state.history();
        let lane = lane | rotation_flag(state.history());
        self.send_hello(&mut stream, history.current(), Role::Dials, lane, &binding).await?;
        self.authenticate(stream, history, (peer, Role::Listens, &theirs), &binding).await
    }

    /// Performs the listener's side of the handshake.
    pub(crate) async fn respond(&self, socket: TcpStream) -> Result<Caller, HandshakeError> {
        let (peer, mut stream) = self.accept(socket).await?;
        if tls::is_join(alpn(&stream)) {
            return Ok(Caller::Joiner(peer, stream));
        }
        if tls::is_discovery(alpn(&stream)) {
            let (stream, cluster) = self.exchange_proofs(stream, Role::Listens, Role::Dials).await?;
            return Ok(if cluster == NO_CLUSTER || cluster == self.cluster {
                Caller::Discoverer(stream)
            } else {
                Caller::Misdirected
            });
        }
        if tls::link_version(alpn(&stream)).is_none() {
            return Err(HandshakeError::TooOld(peer));
        }
        let binding = binding(&stream)?;
        // The dialer chooses the lane, so the lane in this hello is ignored.
        let state = self.keychain.state();
        let history = state.history();
        let lane = encode_lane(Lane::Control) | rotation_flag(state.history());
        self.send_hello(&mut stream, history.current(), Role::Listens, lane, &binding).await?;
        if stream.fill_buf().await?.is_empty() {
            return Ok(Caller::VersionCheck);
        }
        let theirs = read_hello(&mut stream).await?;
        let session = self.authenticate(stream, history, (peer, Role::Dials, &theirs), &binding);
        let session = session.await?;
        let claims = decode_claims(&theirs).ok_or(HandshakeError::Malformed)?;
        let lane = lane_of(claims.lane)?;
        Ok(match claims.lane & (REVERSED | LEG) {
            0 => Caller::Peer(peer, lane, session),
            REVERSED => Caller::Reversed(peer, lane, session),
            _ => Caller::Leg(peer, session),
        })
    }

    /// Admits or rejects a peer by its key and its hello. `history` is the one of this node's hello.
    async fn authenticate(
        &self,
        mut stream: Stream,
        history: &History,
        (peer, role, hello): (PeerId, Role, &[u8; HELLO_BYTES]),
        binding: &[u8; 32],
    ) -> Result<Session, HandshakeError> {
        let claims = decode_claims(hello).ok_or(HandshakeError::Malformed)?;
        let mut proven = None;
        for secret in history.secrets() {
            match self.verify_hello(secret, hello, role, binding) {
                Err(HandshakeError::SecretDiffers) => {}
                verified => proven = Some(verified.map(|_| secret)?),
            }
        }
        let evidence = Evidence {
            peer,
            proven,
            is_rotated: claims.lane & ROTATED != 0,
            is_same_cluster: claims.cluster == self.cluster,
        };
        let generation = if history.is_rotated() || evidence.is_rotated {
            self.agree_on_history(&mut stream, history, evidence).await?
        } else {
            proven.map(|_| 0).ok_or(HandshakeError::SecretDiffers)?
        };
        Ok(Session { stream, generation })
    }

    /// Performs the dialer's side of a discovery handshake.
    pub(crate) async fn dial_discovery(&self, socket: TcpStream) -> Result<Stream, HandshakeError> {
        let connector = TlsConnector::from(Arc::new(self.credentials.discover()));
        let stream = TlsStream::from(connector.connect(tls::server_name(), prepare(socket)?).await?);
        Ok(self.exchange_proofs(stream, Role::Dials, Role::Listens).await?.0)
    }

    /// Performs the listener's side on a node that has no cluster yet. Returns `None` for anything but a discovery
    /// connection.
    pub(crate) async fn accept_discovery(&self, socket: TcpStream) -> Result<Option<(PeerId, Stream)>, HandshakeError> {
        let (peer, stream) = self.accept(socket).await?;
        if !tls::is_discovery(alpn(&stream)) {
            return Ok(None);
        }
        let (stream, _) = self.exchange_proofs(stream, Role::Listens, Role::Dials).await?;
        Ok(Some((peer, stream)))
    }

    async fn accept(&self, socket: TcpStream) -> Result<(PeerId, Stream), HandshakeError> {
        let start = LazyConfigAcceptor::new(Acceptor::default(), prepare(socket)?).await?;
        let config = Arc::new(self.credentials.listen(&start.client_hello()));
        let accepting = start.into_stream_with(config, |session| tls::enlarge_buffer(session));
        let stream = TlsStream::from(accepting.await?);
        let peer = tls::peer_of(stream.get_ref().1.peer_certificates()).ok_or(HandshakeError::WrongKey(None))?;
        Ok((peer, stream))
    }

    /// Exchanges hellos in which only the current secret has to match, and returns the other side's cluster.
    async fn exchange_proofs(
        &self,
        mut stream: Stream,
        ours: Role,
        theirs: Role,
    ) -> Result<(Stream, [u8; 32]), HandshakeError> {
        let binding = binding(&stream)?;
        let secret = self.keychain.state().history().current();
        self.send_hello(&mut stream, secret, ours, encode_lane(Lane::Control), &binding).await?;
        let hello = read_hello(&mut stream).await?;
        let claims = decode_claims(&hello).ok_or(HandshakeError::Malformed)?;
        match self.verify_hello(secret, &hello, theirs, &binding) {
            // The clusters are compared only after the proof has been verified.
            Ok(_) | Err(HandshakeError::ClusterDiffers { .. }) => Ok((stream, claims.cluster)),
            Err(error) => Err(error),
        }
    }

    async fn send_hello(
        &self,
        stream: &mut Stream,
        secret: Secret,
        role: Role,
        lane: u8,
        binding: &[u8; 32],
    ) -> io::Result<()> {
        let claims = claims_with(lane, &self.cluster);
        let proof = hmac::sign(&key(secret), &proof_input(role, binding, &claims));
        let hello = [claims.as_slice(), proof.as_ref()].concat();
        stream.write_all(&hello).await?;
        stream.flush().await
    }

    /// Verifies a hello and returns its lane. The version is checked first, because another version may compute the
    /// proof differently. The cluster is compared last, so that a mismatch is reported only for a peer that knows the
    /// secret.
    fn verify_hello(
        &self,
        secret: Secret,
        hello: &[u8; HELLO_BYTES],
        role: Role,
        binding: &[u8; 32],
    ) -> Result<Lane, HandshakeError> {
        let (claims, proof) = hello.split_at(HELLO_BYTES - PROOF_BYTES);
        let Claims { magic, version, lane, cluster } = decode_claims(claims).ok_or(HandshakeError::Malformed)?;
        if magic != MAGIC {
            return Err(HandshakeError::Malformed);
        }
        if version != PROTOCOL_VERSION {
            return Err(HandshakeError::VersionDiffers { ours: PROTOCOL_VERSION, theirs: version });
        }
        // Compares in constant time.
        hmac::verify(&key(secret), &proof_input(role, binding, claims), proof)
            .map_err(|_| HandshakeError::SecretDiffers)?;
        if cluster != self.cluster {
            let ours = PeerId(self.cluster);
            let theirs = PeerId(cluster);
            return Err(HandshakeError::ClusterDiffers { ours: format!("{ours:.8}"), theirs: format!("{theirs:.8}") });
        }
        lane_of(lane)
    }
}

/// Opens a TLS session with `peer`, in which both sides have agreed on a link version.
async fn connect(credentials: &Credentials, socket: TcpStream, peer: PeerId) -> Result<Stream, HandshakeError> {
    let connector = TlsConnector::from(Arc::new(credentials.dial(peer)));
    let connecting =
        connector.connect_with(tls::server_name(), prepare(socket)?, |session| tls::enlarge_buffer(session));
    let stream = TlsStream::from(connecting.await?);
    match tls::link_version(alpn(&stream)) {
        Some(_) => Ok(stream),
        None => Err(HandshakeError::TooOld(peer)),
    }
}

/// Checks that `peer` shares a link version with this node. This needs no cluster secret.
pub(crate) async fn check_version(
    credentials: &Credentials,
    socket: TcpStream,
    peer: PeerId,
) -> Result<(), HandshakeError> {
    let mut stream = connect(credentials, socket, peer).await?;
    // Closing a socket with unread data would reset the connection, which the peer logs as a failure.
    read_hello(&mut stream).await?;
    Ok(stream.shutdown().await?)
}

fn key(secret: Secret) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, &secret.0)
}

fn rotation_flag(history: &History) -> u8 {
    if history.is_rotated() { ROTATED } else { 0 }
}

/// The lane in the lane field of a hello.
fn lane_of(field: u8) -> Result<Lane, HandshakeError> {
    decode_lane(field & !(REVERSED | ROTATED | LEG)).ok_or(HandshakeError::Malformed)
}

/// The part of a hello before its proof.
pub struct Claims {
    magic: [u8; 8],
    version: u16,
    pub lane: u8,
    pub cluster: [u8; 32],
}

/// Encodes the part of a hello before its proof.
pub fn encode_claims(lane: Lane, cluster: &[u8; 32]) -> Vec<u8> {
    claims_with(encode_lane(lane), cluster)
}

fn claims_with(lane: u8, cluster: &[u8; 32]) -> Vec<u8> {
    [MAGIC.as_slice(), &PROTOCOL_VERSION.to_le_bytes(), &[lane], cluster].concat()
}

/// Decodes the part of a hello before its proof. Returns `None` if it is too short.
pub fn decode_claims(claims: &[u8]) -> Option<Claims> {
    let (magic, rest) = claims.split_first_chunk::<8>()?;
    let (version, rest) = rest.split_first_chunk::<2>()?;
    let (lane, rest) = rest.split_first()?;
    let (cluster, _) = rest.split_first_chunk::<32>()?;
    Some(Claims { magic: *magic, version: u16::from_le_bytes(*version), lane: *lane, cluster: *cluster })
}

fn encode_lane(lane: Lane) -> u8 {
    match lane {
        Lane::Control => 0,
        Lane::Bulk => 1,
    }
}

pub fn decode_lane(byte: u8) -> Option<Lane> {
    [Lane::Control, Lane::Bulk].into_iter().find(|lane| encode_lane(*lane) == byte)
}

fn proof_input(role: Role, binding: &[u8; 32], claims: &[u8]) -> Vec<u8> {
    let role: &[u8] = match role {
        Role::Dials => b"dials",
        Role::Listens => b"listens",
    };
    [role, binding, claims].concat()
}

fn alpn(stream: &Stream) -> Option<&[u8]> {
    match stream {
        TlsStream::Client(stream) => stream.get_ref().1.alpn_protocol(),
        TlsStream::Server(stream) => stream.get_ref().1.alpn_protocol(),
    }
}

async fn read_hello(stream: &mut Stream) -> io::Result<[u8; HELLO_BYTES]> {
    let mut hello = [0; HELLO_BYTES];
    stream.read_exact(&mut hello).await?;
    Ok(hello)
}

/// The channel binding: secret bytes that only the two ends of this TLS session can derive.
fn binding(stream: &Stream) -> Result<[u8; 32], HandshakeError> {
    let exported = match stream {
        TlsStream::Client(stream) => stream.get_ref().1.export_keying_material([0; 32], EXPORTER_LABEL, None),
        TlsStream::Server(stream) => stream.get_ref().1.export_keying_material([0; 32], EXPORTER_LABEL, None),
    };
    exported.map_err(|error| HandshakeError::Tls(error.to_string()))
}

fn prepare(socket: TcpStream) -> io::Result<BufReader<TcpStream>> {
    crate::socket::tune(&socket)?;
    Ok(BufReader::with_capacity(READ_AHEAD_BYTES, socket))
}

#[cfg(test)]
mod tests;
