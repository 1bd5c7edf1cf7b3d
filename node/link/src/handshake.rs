//! Authentication of a connection: a TLS handshake with the nodes' keys, followed by a hello from each side.
//!
//! A hello contains the protocol version, the [lane](Lane), the cluster hash, and a proof of the cluster secret. The
//! proof is an HMAC under that secret. It covers keying material exported from the TLS session, so it cannot be
//! replayed on another connection, and the sender's role, so it cannot be reflected. The listener sends its hello
//! first. If the listener rejects the TLS handshake, it therefore has no unread data, and the dialer receives the alert
//! before the connection closes.
//!
//! Each side verifies the other's hello, so both can log the reason for a failure. After a rotation of the secret, a
//! further exchange follows.

use std::io;
use std::sync::Arc;

use aws_lc_rs::hmac;
use rustls::server::Acceptor;
use rustls::{AlertDescription, CertificateError, OtherError};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio_rustls::{LazyConfigAcceptor, TlsConnector, TlsStream};
use trellis_env::Env;
use trellis_env::seeded::NodeRules;
use trellis_spec::secret::{Admission, History, Secret};

use crate::tls::{self, Credentials, UnexpectedKey};
use crate::{Identity, Keychain, Lane, PeerId, joining, tcp};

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

// The reasons for which a handshake fails.

/// The reason why a connection to or from a peer was not established. At most hellos were exchanged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HandshakeError {
    /// The TCP connection failed or closed early, or a rotation of the cluster secret has excluded the peer.
    #[error("connection failed: {0}")]
    Io(String),
    /// The handshake did not finish in time.
    #[error("handshake timed out")]
    TimedOut,
    /// The other side's key is not that of the expected peer. Holds the presented key, if it is an ed25519 key.
    #[error("a different node responded at this address{}", .0.map(|key| format!(": {key:.16}")).unwrap_or_default())]
    WrongKey(Option<PeerId>),
    /// The other side aborted the TLS handshake because it rejected a key.
    #[error("the peer expects a different node at this address: {0}")]
    Refused(String),
    /// The other side does not use a compatible TLS configuration.
    #[error("TLS failed: {0}; use the port for peer connections, not the S3 port")]
    Tls(String),
    /// The other side is not a Trellis node, or its version uses an unknown hello.
    #[error("the peer sent an invalid handshake message")]
    Malformed,
    /// The other side shares no link version with this node. It has proved that it owns this key, but not that it knows
    /// the cluster secret.
    #[error("node {0:.16} runs a version of Trellis that is too old; upgrade that node to 0.6.0 or to this version")]
    TooOld(PeerId),
    /// The other side uses a different protocol version.
    #[error("protocol version differs: ours is {ours}, theirs {theirs}; run the same Trellis version on all nodes")]
    VersionDiffers {
        /// This node's version.
        ours: u16,
        /// The peer's version.
        theirs: u16,
    },
    /// The other side has a different cluster secret.
    #[error("cluster secret differs; copy the file specified by cluster_secret_file from one node to the other")]
    SecretDiffers,
    /// The other side has a different initial layout.
    #[error(
        "cluster layout differs: our hash starts with {ours}, theirs with {theirs}; [initial_layout] must be \
         identical on all nodes, except for addresses"
    )]
    ClusterDiffers {
        /// The first digits of this node's cluster hash.
        ours: String,
        /// The first digits of the peer's cluster hash.
        theirs: String,
    },
}

impl HandshakeError {
    /// Whether the expected node responded, but differs in a cluster-wide setting. Trying another address cannot help.
    pub(crate) fn is_disagreement(&self) -> bool {
        match self {
            HandshakeError::TooOld(_)
            | HandshakeError::VersionDiffers { .. }
            | HandshakeError::SecretDiffers
            | HandshakeError::ClusterDiffers { .. } => true,
            HandshakeError::Io(_)
            | HandshakeError::TimedOut
            | HandshakeError::WrongKey(_)
            | HandshakeError::Refused(_)
            | HandshakeError::Tls(_)
            | HandshakeError::Malformed => false,
        }
    }
}

impl From<io::Error> for HandshakeError {
    fn from(error: io::Error) -> Self {
        let tls = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
        match tls {
            Some(rustls::Error::InvalidCertificate(CertificateError::Other(OtherError(presented)))) => {
                Self::WrongKey(presented.downcast_ref().map(|UnexpectedKey(key)| *key))
            }
            Some(rustls::Error::InvalidCertificate(_) | rustls::Error::NoCertificatesPresented) => Self::WrongKey(None),
            Some(rustls::Error::AlertReceived(alert)) if is_key_rejection(*alert) => {
                Self::Refused(format!("{alert:?}"))
            }
            Some(other) => Self::Tls(other.to_string()),
            None => Self::Io(error.to_string()),
        }
    }
}

/// Whether the alert means that the other side rejected the presented key. Other alerts are unrelated to a node's
/// identity.
fn is_key_rejection(alert: AlertDescription) -> bool {
    matches!(
        alert,
        AlertDescription::AccessDenied
            | AlertDescription::BadCertificate
            | AlertDescription::CertificateRequired
            | AlertDescription::CertificateUnknown
            | AlertDescription::UnknownCA
            | AlertDescription::UnsupportedCertificate
    )
}

// The end of a handshake in which either side has a rotated secret (`trellis_spec::secret`).
//
// After the hellos, each side sends one length-prefixed message: its history if the peer is entitled to it and lacks
// it, and otherwise an empty one. A connection is used only once both sides have the same history, and is closed when
// either side switches again. A node therefore never receives data that is encrypted under a secret that it lacks.

/// The maximum size of an encoded history, which allows for thousands of members.
const HISTORY_MAX_BYTES: usize = 256 << 10;

/// What a peer's hello has shown.
struct Evidence {
    pub peer: PeerId,
    /// The secret of this node's history that the peer has proved.
    pub proven: Option<Secret>,
    pub is_rotated: bool,
    pub is_same_cluster: bool,
}

impl Handshaker {
    /// Brings both sides to the same history, and returns its generation. `history` is the one of this node's hello.
    async fn agree_on_history(
        &self,
        stream: &mut Stream,
        history: &History,
        evidence: Evidence,
    ) -> Result<u32, HandshakeError> {
        let reject = |reason: &str| Err(HandshakeError::Io(reason.to_owned()));
        let admission = history.admit::<NodeRules>(&evidence.peer.0, evidence.proven, evidence.is_rotated);
        let offer = match admission {
            Admission::Update => postcard::to_vec(history).expect("writing to a vector cannot fail"),
            Admission::Serve | Admission::UnknownSecret | Admission::NotMember | Admission::Revoked => Vec::new(),
        };
        let received = match joining::write(stream, &offer).await {
            Ok(()) => joining::read_up_to(stream, HISTORY_MAX_BYTES).await,
            Err(error) => Err(error),
        };
        match admission {
            Admission::Revoked => reject("the node was revoked"),
            Admission::NotMember => reject(
                "the peer has an earlier cluster secret, and was left out of the rotation; if you trust that node, \
                 configure it with the current secret",
            ),
            Admission::Update => Ok(received.map(|_| history.generation())?),
            Admission::Serve | Admission::UnknownSecret => {
                let received = received?;
                if received.is_empty() {
                    let is_equal = admission == Admission::Serve && history.is_rotated() == evidence.is_rotated;
                    return is_equal.then(|| history.generation()).ok_or(HandshakeError::SecretDiffers);
                }
                let next: History = postcard::from_bytes(&received).map_err(|_| HandshakeError::Malformed)?;
                // The peer is authenticated by the secrets in the history, so it must be later than the hello's.
                let generation = next.generation();
                let knows_secret = next.generation_of(history.current()).is_some();
                if !evidence.is_same_cluster || !knows_secret || generation <= history.generation() {
                    return Err(HandshakeError::SecretDiffers);
                }
                match self.keychain.switch(next).await {
                    Ok(true) => Ok(generation),
                    Ok(false) => Err(HandshakeError::SecretDiffers),
                    Err(error) => reject(&error.to_string()),
                }
            }
        }
    }
}

/// Performs one handshake with a node of `cluster`, so that `keychain` receives its history if it is entitled to it.
pub async fn catch_up(
    env: &Env,
    (identity, keychain): (&Identity, &Arc<Keychain>),
    cluster: [u8; 32],
    (peer, address): (PeerId, &str),
) -> Result<(), HandshakeError> {
    let handshaker = Handshaker { credentials: Credentials::new(identity), keychain: Arc::clone(keychain), cluster };
    let socket = tcp::connect(env, address).await?;
    let dialing = handshaker.dial(Direction::Forward, socket, peer, Lane::Bulk);
    dialing.await.map(drop)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{Just, any, prop_assert, prop_assert_eq, prop_oneof, proptest};

    use super::*;
    use crate::identity::{ClusterSecret, Identity};
    use crate::tls::{decode_key, encode_key};

    // Tests of the [hello](super) with which each side of a connection proves the cluster secret.

    const BINDING: [u8; 32] = [7; 32];

    fn handshaker(secret: u8, cluster: u8) -> Handshaker {
        let credentials = Credentials::new(&Identity::generate());
        Handshaker {
            credentials,
            keychain: Keychain::in_memory(&ClusterSecret::new([secret; 32])),
            cluster: [cluster; 32],
        }
    }

    fn secret_of(handshaker: &Handshaker) -> Secret {
        handshaker.keychain.state().history().current()
    }

    fn hello(from: &Handshaker, role: Role, binding: &[u8; 32]) -> [u8; HELLO_BYTES] {
        let claims = encode_claims(Lane::Bulk, &from.cluster);
        let proof = hmac::sign(&key(secret_of(from)), &proof_input(role, binding, &claims));
        [claims.as_slice(), proof.as_ref()].concat().try_into().unwrap()
    }

    proptest! {
        #[test]
        fn claims_round_trip(
            cluster in any::<[u8; 32]>(),
            lane in prop_oneof![Just(Lane::Control), Just(Lane::Bulk)],
            prefix_len in 0..HELLO_BYTES - PROOF_BYTES,
        ) {
            let encoded = encode_claims(lane, &cluster);
            let decoded = decode_claims(&encoded).unwrap();
            prop_assert_eq!((decoded.magic, decoded.version, decoded.cluster), (MAGIC, PROTOCOL_VERSION, cluster));
            prop_assert_eq!(decode_lane(decoded.lane), Some(lane));
            prop_assert!(decode_claims(&encoded[..prefix_len]).is_none());
        }

        #[test]
        fn public_key_round_trips(key in any::<[u8; 32]>(), prefix_len in 0..44_usize) {
            let encoded = encode_key(PeerId(key));
            prop_assert_eq!(decode_key(&encoded), Some(PeerId(key)));
            prop_assert_eq!(decode_key(&encoded[..prefix_len]), None);
        }
    }

    #[test]
    fn proof_is_bound_to_secret_session_and_role() {
        let ours = handshaker(1, 1);
        assert_eq!(
            ours.verify_hello(
                secret_of(&ours),
                &hello(&handshaker(1, 1), Role::Dials, &BINDING),
                Role::Dials,
                &BINDING
            ),
            Ok(Lane::Bulk)
        );
        let rejected = [
            (hello(&handshaker(2, 1), Role::Dials, &BINDING), "another secret"),
            (hello(&handshaker(1, 1), Role::Dials, &[8; 32]), "another session"),
            (hello(&handshaker(1, 1), Role::Listens, &BINDING), "our own proof sent back"),
        ];
        for (hello, case) in rejected {
            assert_eq!(
                ours.verify_hello(secret_of(&ours), &hello, Role::Dials, &BINDING),
                Err(HandshakeError::SecretDiffers),
                "{case}"
            );
        }
    }

    #[test]
    fn hello_with_any_modified_byte_is_rejected() {
        let ours = handshaker(1, 1);
        for position in 0..HELLO_BYTES {
            let mut hello = hello(&handshaker(1, 1), Role::Dials, &BINDING);
            hello[position] ^= 1;
            assert!(ours.verify_hello(secret_of(&ours), &hello, Role::Dials, &BINDING).is_err(), "byte {position}");
        }
    }

    #[test]
    fn only_certificate_alerts_count_as_key_rejection() {
        let from_alert = |alert| HandshakeError::from(io::Error::other(rustls::Error::AlertReceived(alert)));
        for error in [CertificateError::ApplicationVerificationFailure, other_key()] {
            assert!(matches!(from_alert(error.into()), HandshakeError::Refused(_)));
        }
        for alert in [AlertDescription::ProtocolVersion, AlertDescription::HandshakeFailure] {
            assert!(matches!(from_alert(alert), HandshakeError::Tls(_)));
        }
    }

    fn other_key() -> CertificateError {
        CertificateError::Other(OtherError(Arc::new(UnexpectedKey(PeerId([1; 32])))))
    }

    #[test]
    fn cluster_and_version_mismatches_report_both_values() {
        let ours = handshaker(1, 1);
        let other_cluster = hello(&handshaker(1, 2), Role::Dials, &BINDING);
        let mismatch = HandshakeError::ClusterDiffers { ours: "01010101".into(), theirs: "02020202".into() };
        assert_eq!(ours.verify_hello(secret_of(&ours), &other_cluster, Role::Dials, &BINDING), Err(mismatch));
        let mut other_version = hello(&handshaker(1, 1), Role::Dials, &BINDING);
        other_version[MAGIC.len()] = 9;
        let mismatch = HandshakeError::VersionDiffers { ours: PROTOCOL_VERSION, theirs: 9 };
        assert_eq!(ours.verify_hello(secret_of(&ours), &other_version, Role::Dials, &BINDING), Err(mismatch));
    }
}
