//! The reasons for which a [handshake](super) fails.

use std::io;

use rustls::{AlertDescription, CertificateError, OtherError};

use crate::PeerId;
use crate::tls::UnexpectedKey;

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
