//! Verifies the certificates of servers.
//!
//! OpenSSL marks a self-signed certificate as an authority, and `rustls` rejects a server that presents one. Like
//! `curl --cacert`, this verifier accepts it if the operator has configured that same certificate.

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

#[derive(Debug)]
pub(super) struct Verifier {
    roots: RootCertStore,
    configured: Vec<CertificateDer<'static>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    pub(super) fn new(roots: RootCertStore, configured: Vec<CertificateDer<'static>>) -> Verifier {
        let algorithms = rustls::crypto::aws_lc_rs::default_provider().signature_verification_algorithms;
        Verifier { roots, configured, algorithms }
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let parsed = ParsedCertificate::try_from(certificate)?;
        match verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, intermediates, now, self.algorithms.all) {
            // `rustls` does not export the type of this error, which occurs only after the dates have been checked.
            Err(Error::InvalidCertificate(CertificateError::Other(cause)))
                if format!("{cause:?}").contains("CaUsedAsEndEntity") =>
            {
                if !self.configured.iter().any(|configured| configured[..] == certificate[..]) {
                    return Err(CertificateError::UnknownIssuer.into());
                }
            }
            result => result?,
        }
        verify_server_name(&parsed, name)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rustls::pki_types::pem::PemObject;

    use super::*;
    use crate::http::Authorities;

    /// From `openssl req -x509`, for `provider.test`. It is valid for 30 days from 1 January 2027.
    const CERTIFICATE: &str = "\
-----BEGIN CERTIFICATE-----
MIIBVTCCAQegAwIBAgIUcH5QkndwJwi1bJRMx0SwS+jN9sMwBQYDK2VwMBMxETAP
BgNVBAMMCHByb3ZpZGVyMB4XDTI3MDEwMTA3MDYyMVoXDTI3MDEzMTA3MDYyMVow
EzERMA8GA1UEAwwIcHJvdmlkZXIwKjAFBgMrZXADIQBQVowxf+Sws5JuFCb/dgZK
2O2KjC3vDXqokbag9B9ChaNtMGswHQYDVR0OBBYEFP+G2ECPxMM094tbgz8wbKUx
YFiRMB8GA1UdIwQYMBaAFP+G2ECPxMM094tbgz8wbKUxYFiRMA8GA1UdEwEB/wQF
MAMBAf8wGAYDVR0RBBEwD4INcHJvdmlkZXIudGVzdDAFBgMrZXADQQCkUnnK9SGH
3umDNpDexIqlvivurHoRs1hnwkfHM36cP8QHvp24ddZylmIPv7hK/l2+vmOV1ZdP
3rM4Ecdqfk0D
-----END CERTIFICATE-----";
    const VALID_AT_S: u64 = 1_800_000_000;

    #[test]
    fn self_signed_certificate_must_be_configured_current_and_for_the_host() {
        let certificate = CertificateDer::from_pem_slice(CERTIFICATE.as_bytes()).unwrap();
        let configured = Authorities::Pem(CERTIFICATE);
        for (authorities, host, now_s, expected) in [
            (configured, "provider.test", VALID_AT_S, true),
            (configured, "other.test", VALID_AT_S, false),
            (configured, "provider.test", VALID_AT_S * 2, false),
            (configured, "provider.test", VALID_AT_S / 2, false),
            (Authorities::None, "provider.test", VALID_AT_S, false),
        ] {
            let name = ServerName::try_from(host).unwrap();
            let now = UnixTime::since_unix_epoch(Duration::from_secs(now_s));
            let result = authorities.load().unwrap().verify_server_cert(&certificate, &[], &name, &[], now);
            assert_eq!(result.is_ok(), expected, "{host} at {now_s}: {result:?}");
        }
    }
}
