//! TLS 1.3 between nodes, with raw public keys (RFC 7250) instead of certificates.
//!
//! A node's public key is its ID, so there is no need for issuers, validity periods or X.509 parsing. The dialer
//! accepts only the key of the expected peer. The listener accepts any key, because the [hello](crate::handshake) that
//! follows proves membership. In both cases, the key must sign the handshake.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{AlwaysResolvesClientRawPublicKeys, Resumption};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, aws_lc_rs, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{
    CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, ServerName, SubjectPublicKeyInfoDer, UnixTime,
};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{AlwaysResolvesServerRawPublicKeys, ClientHello};
use rustls::sign::CertifiedKey;
use rustls::version::TLS13;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error, OtherError, ServerConfig,
    SignatureScheme,
};

use crate::identity::Identity;
use crate::{PeerId, VERSION};

/// The bytes that precede an ed25519 key in its SubjectPublicKeyInfo (RFC 8410).
const SPKI_PREFIX: [u8; 12] = [0x30, 0x2a, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x03, 0x21, 0x00];

/// The supported link versions, newest first, which are negotiated by ALPN (RFC 7301).
///
/// For a new message, add the next version, and send the message only on connections with that version
/// (`Network::version`). Remove a version once the previous release offers a later one.
const LINK_PROTOCOLS: [(u16, &[u8]); 1] = [(VERSION, b"trellis/22")];

/// The protocol of a machine that has an invitation and wants to join.
const JOIN_PROTOCOL: &[u8] = b"trellis-join";

/// The protocol of a node that has the cluster secret and is looking for its cluster.
const DISCOVERY_PROTOCOL: &[u8] = b"trellis-discover";

/// The maximum number of bytes that a session buffers for the socket, and therefore the size of one write.
const SEND_BUFFER_MAX_BYTES: usize = 256 * 1024;

/// This node's side of every TLS handshake.
pub(crate) struct Credentials {
    provider: Arc<CryptoProvider>,
    key: Arc<CertifiedKey>,
}

impl Credentials {
    pub(crate) fn new(identity: &Identity) -> Self {
        let provider = Arc::new(provider());
        let private_key = PrivateKeyDer::from(PrivatePkcs8KeyDer::from(identity.pkcs8().to_vec()));
        let signer = provider.key_provider.load_private_key(private_key).expect("an identity holds a valid key");
        let public_key = CertificateDer::from(encode_key(identity.peer_id()));
        Self { provider, key: Arc::new(CertifiedKey::new(vec![public_key], signer)) }
    }

    /// The client configuration that accepts only the key of `peer`.
    pub(crate) fn dial(&self, peer: PeerId) -> ClientConfig {
        self.client(Some(peer))
    }

    /// The client configuration for a node whose key is not known yet. The hello that follows authenticates the node.
    pub(crate) fn discover(&self) -> ClientConfig {
        let mut config = self.client(None);
        config.alpn_protocols = vec![DISCOVERY_PROTOCOL.to_vec()];
        config
    }

    fn client(&self, peer: Option<PeerId>) -> ClientConfig {
        let verifier = ExpectedKey { peer, algorithms: self.provider.signature_verification_algorithms };
        let mut config = ClientConfig::builder_with_provider(Arc::clone(&self.provider))
            .with_protocol_versions(&[&TLS13])
            .expect("the provider has suites for TLS 1.3")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_client_cert_resolver(Arc::new(AlwaysResolvesClientRawPublicKeys::new(Arc::clone(&self.key))));
        // Every connection must authenticate from scratch, because a session ticket could outlive a change of
        // membership.
        config.resumption = Resumption::disabled();
        config.enable_sni = false;
        // A listener that shares no protocol aborts with an alert, which anyone could forge. Every listener prefers a link
        // version to the join protocol, so one that selects the latter has stated, under its key, that it shares none.
        config.alpn_protocols = link_protocols();
        config.alpn_protocols.push(JOIN_PROTOCOL.to_vec());
        config
    }

    /// The client configuration for a join request to `host`.
    pub(crate) fn join(&self, host: PeerId) -> ClientConfig {
        let mut config = self.dial(host);
        config.alpn_protocols = vec![JOIN_PROTOCOL.to_vec()];
        config
    }

    /// The server configuration for a dialer that has sent `hello`. It accepts any ed25519 key.
    pub(crate) fn listen(&self, hello: &ClientHello<'_>) -> ServerConfig {
        let verifier = AnyKey { algorithms: self.provider.signature_verification_algorithms };
        let mut config = ServerConfig::builder_with_provider(Arc::clone(&self.provider))
            .with_protocol_versions(&[&TLS13])
            .expect("the provider has suites for TLS 1.3")
            .with_client_cert_verifier(Arc::new(verifier))
            .with_cert_resolver(Arc::new(AlwaysResolvesServerRawPublicKeys::new(Arc::clone(&self.key))));
        config.send_tls13_tickets = 0;
        let mut protocols = link_protocols();
        protocols.extend([JOIN_PROTOCOL.to_vec(), DISCOVERY_PROTOCOL.to_vec()]);
        // Without a common protocol, none is selected. The dialer then proves its key before it is rejected.
        let mut offered = hello.alpn().into_iter().flatten();
        if offered.any(|name| protocols.iter().any(|protocol| protocol == name)) {
            config.alpn_protocols = protocols;
        }
        config
    }
}

fn link_protocols() -> Vec<Vec<u8>> {
    LINK_PROTOCOLS.map(|(_, name)| name.to_vec()).into()
}

/// Whether the dialer selected the join protocol.
pub(crate) fn is_join(alpn: Option<&[u8]>) -> bool {
    alpn == Some(JOIN_PROTOCOL)
}

/// Whether the dialer selected the discovery protocol.
pub(crate) fn is_discovery(alpn: Option<&[u8]>) -> bool {
    alpn == Some(DISCOVERY_PROTOCOL)
}

/// The link version on which both sides have agreed, if any.
pub(crate) fn link_version(alpn: Option<&[u8]>) -> Option<u16> {
    let (version, _) = LINK_PROTOCOLS.iter().find(|(_, name)| alpn == Some(*name))?;
    Some(*version)
}

/// A placeholder server name. The rustls API requires one, but raw public keys do not use it.
pub(crate) fn server_name() -> ServerName<'static> {
    ServerName::try_from("trellis").expect("a single label is a valid host name")
}

/// Enlarges a session's send buffer, so that a block needs few system calls.
pub(crate) fn enlarge_buffer<S: rustls::SideData>(session: &mut rustls::ConnectionCommon<S>) {
    session.set_buffer_limit(Some(SEND_BUFFER_MAX_BYTES));
}

/// The other side's key in an established session.
pub(crate) fn peer_of(certificates: Option<&[CertificateDer<'_>]>) -> Option<PeerId> {
    decode_key(certificates?.first()?)
}

/// Prefers AES-128, which is the fastest cipher on CPUs with AES instructions. Its speed limits the throughput of
/// blocks between nodes.
fn provider() -> CryptoProvider {
    let mut provider = aws_lc_rs::default_provider();
    provider.cipher_suites = vec![
        aws_lc_rs::cipher_suite::TLS13_AES_128_GCM_SHA256,
        aws_lc_rs::cipher_suite::TLS13_CHACHA20_POLY1305_SHA256,
        aws_lc_rs::cipher_suite::TLS13_AES_256_GCM_SHA384,
    ];
    provider
}

pub fn encode_key(peer: PeerId) -> Vec<u8> {
    [SPKI_PREFIX.as_slice(), &peer.0].concat()
}

pub fn decode_key(der: &[u8]) -> Option<PeerId> {
    der.strip_prefix(&SPKI_PREFIX)?.try_into().ok().map(PeerId)
}

fn verify_signature(
    message: &[u8],
    key: &CertificateDer<'_>,
    signature: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    let key = SubjectPublicKeyInfoDer::from(key.as_ref());
    verify_tls13_signature_with_raw_key(message, &key, signature, algorithms)
}

/// Rejects a TLS 1.2 signature. This should be unreachable, because TLS 1.2 is not offered.
fn reject_tls12() -> Result<HandshakeSignatureValid, Error> {
    Err(Error::General("peer connections require TLS 1.3".into()))
}

/// The dialed node presented a different key than expected. It has not proved that it owns the key, so the key must be
/// used only for diagnostics.
#[derive(Debug, thiserror::Error)]
#[error("unexpected node key: {0}")]
pub(crate) struct UnexpectedKey(pub(crate) PeerId);

/// Accepts one key, or any key if none is given.
#[derive(Debug)]
struct ExpectedKey {
    peer: Option<PeerId>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for ExpectedKey {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match decode_key(end_entity) {
            Some(peer) if self.peer.is_none_or(|expected| expected == peer) => Ok(ServerCertVerified::assertion()),
            Some(other) => Err(CertificateError::Other(OtherError(Arc::new(UnexpectedKey(other)))).into()),
            None => Err(CertificateError::ApplicationVerificationFailure.into()),
        }
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _key: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        reject_tls12()
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        key: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_signature(message, key, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ED25519]
    }

    fn requires_raw_public_keys(&self) -> bool {
        true
    }
}

/// Accepts any ed25519 key.
#[derive(Debug)]
struct AnyKey {
    algorithms: WebPkiSupportedAlgorithms,
}

impl ClientCertVerifier for AnyKey {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        match decode_key(end_entity) {
            Some(_) => Ok(ClientCertVerified::assertion()),
            None => Err(CertificateError::ApplicationVerificationFailure.into()),
        }
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _key: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        reject_tls12()
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        key: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_signature(message, key, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ED25519]
    }

    fn requires_raw_public_keys(&self) -> bool {
        true
    }
}
