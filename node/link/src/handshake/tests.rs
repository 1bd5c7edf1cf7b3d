//! Tests of the [hello](super) with which each side of a connection proves the cluster secret.

use proptest::prelude::{Just, any, prop_assert, prop_assert_eq, prop_oneof, proptest};
use rustls::{AlertDescription, CertificateError, OtherError};

use super::*;
use crate::identity::{ClusterSecret, Identity};
use crate::tls::{UnexpectedKey, decode_key, encode_key};

const BINDING: [u8; 32] = [7; 32];

fn handshaker(secret: u8, cluster: u8) -> Handshaker {
    let credentials = Credentials::new(&Identity::generate());
    Handshaker { credentials, keychain: Keychain::in_memory(&ClusterSecret::new([secret; 32])), cluster: [cluster; 32] }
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
        ours.verify_hello(secret_of(&ours), &hello(&handshaker(1, 1), Role::Dials, &BINDING), Role::Dials, &BINDING),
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
