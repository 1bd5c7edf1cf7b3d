//! A node's two secrets: the key pair that identifies it, and the secret of its cluster.

use std::fmt;
use std::path::Path;
use std::str::FromStr;

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair};
use trellis_env::hex::{hex, unhex};
use trellis_env::secret_file::{self, SecretFileError};

use crate::PeerId;

/// A node's ed25519 key pair. The public key is the node's [`PeerId`].
#[derive(Clone)]
pub struct Identity {
    peer: PeerId,
    pkcs8: Vec<u8>,
}

/// The secret that all nodes of a cluster share, and that proves membership.
#[derive(Clone, PartialEq, Eq)]
pub struct ClusterSecret([u8; 32]);

impl Identity {
    /// Generates a new identity without persisting it.
    pub fn generate() -> Self {
        let document = Ed25519KeyPair::generate_pkcs8(&SystemRandom::new())
            .expect("the operating system provides randomness after boot");
        Self::from_pkcs8(document.as_ref()).expect("a generated key is well formed")
    }

    /// Loads the identity from `path`. Returns `None` if the file does not exist.
    pub fn load(path: &Path) -> Result<Option<Self>, SecretFileError> {
        let Some(pkcs8) = secret_file::read(path)? else {
            return Ok(None);
        };
        let identity = Self::from_pkcs8(&pkcs8);
        identity
            .map(Some)
            .ok_or_else(|| secret_file::malformed(path, "an ed25519 key in PKCS#8: restore the file from a backup"))
    }

    /// Loads the identity from `path`, or generates and persists one if the file does not exist.
    pub fn load_or_create(path: &Path) -> Result<Self, SecretFileError> {
        if let Some(identity) = Self::load(path)? {
            return Ok(identity);
        }
        let identity = Self::generate();
        secret_file::write(path, &identity.pkcs8)?;
        Ok(identity)
    }

    /// The public key.
    pub fn peer_id(&self) -> PeerId {
        self.peer
    }

    pub(crate) fn pkcs8(&self) -> &[u8] {
        &self.pkcs8
    }

    fn from_pkcs8(pkcs8: &[u8]) -> Option<Self> {
        let key = Ed25519KeyPair::from_pkcs8(pkcs8).ok()?;
        let peer = PeerId(key.public_key().as_ref().try_into().ok()?);
        Some(Self { peer, pkcs8: pkcs8.to_vec() })
    }
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Identity({})", self.peer)
    }
}

impl ClusterSecret {
    /// Creates a secret from 32 random bytes.
    pub fn new(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }

    /// Parses 64 hexadecimal digits, ignoring surrounding whitespace.
    pub fn parse(text: &str) -> Option<Self> {
        unhex(text.trim()).map(Self)
    }

    /// Loads a secret of 64 hexadecimal digits from `path`. Returns `None` if the file does not exist.
    pub fn load(path: &Path) -> Result<Option<Self>, SecretFileError> {
        let Some(text) = secret_file::read_text(path)? else {
            return Ok(None);
        };
        let secret = Self::parse(&text);
        secret.map(Some).ok_or_else(|| {
            secret_file::malformed(path, "64 hexadecimal digits: copy the file from another node of the cluster")
        })
    }

    /// The bytes of the secret.
    pub fn bytes(&self) -> &[u8; 32] {
        &self.0
    }

    /// Identifies the secret without revealing it. Data directories store this value, so it must never change.
    pub fn fingerprint(&self) -> [u8; 8] {
        let key = aws_lc_rs::hmac::Key::new(aws_lc_rs::hmac::HMAC_SHA256, &self.0);
        let tag = aws_lc_rs::hmac::sign(&key, b"trellis cluster secret fingerprint 1");
        *tag.as_ref().first_chunk().expect("the tag has 32 bytes")
    }
}

impl fmt::Debug for ClusterSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClusterSecret")
    }
}

/// The error for a node ID that is not 64 hexadecimal digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a node ID must have 64 hexadecimal digits")]
pub struct NotAPeerId;

impl FromStr for PeerId {
    type Err = NotAPeerId;

    fn from_str(text: &str) -> Result<Self, NotAPeerId> {
        unhex(text).map(Self).ok_or(NotAPeerId)
    }
}

impl fmt::Display for PeerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // A precision truncates the ID, as in `{peer:.8}` in logs.
        f.pad(&hex(&self.0))
    }
}

impl fmt::Debug for PeerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PeerId({self:.8})")
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    use proptest::prelude::{any, prop_assert, prop_assert_eq, proptest};
    use proptest::sample::Index;

    use super::*;

    #[test]
    fn identity_is_created_once_with_owner_only_permissions() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("node-key");
        assert!(Identity::load(&path).unwrap().is_none());
        let identity = Identity::load_or_create(&path).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(Identity::load_or_create(&path).unwrap().peer_id(), identity.peer_id());
        assert_ne!(Identity::generate().peer_id(), identity.peer_id());
    }

    #[test]
    fn malformed_key_file_is_rejected_and_not_overwritten() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("node-key");
        secret_file::write(&path, b"0").unwrap();
        let rejected = Identity::load_or_create(&path);
        assert!(matches!(rejected, Err(SecretFileError::Malformed { .. })));
        assert_eq!(fs::read(&path).unwrap(), b"0");
    }

    #[test]
    fn secret_file_needs_64_digits_with_optional_newline() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("secret");
        assert_eq!(ClusterSecret::load(&path).unwrap(), None);
        secret_file::write(&path, format!("{}\n", "aB".repeat(32)).as_bytes()).unwrap();
        assert_eq!(ClusterSecret::load(&path).unwrap(), Some(ClusterSecret::new([0xab; 32])));
        for text in [String::new(), "ab".repeat(31), "ag".repeat(32), "ab".repeat(33), "é".repeat(32)] {
            secret_file::write(&path, text.as_bytes()).unwrap();
            assert!(matches!(ClusterSecret::load(&path), Err(SecretFileError::Malformed { .. })), "{text}");
        }
    }

    proptest! {
        #[test]
        fn secret_and_peer_id_round_trip_as_hex(bytes in any::<[u8; 32]>(), prefix_len in 0..64_usize) {
            let peer = PeerId(bytes).to_string();
            prop_assert_eq!(peer.parse::<PeerId>().ok(), Some(PeerId(bytes)));
            prop_assert!(peer[..prefix_len].parse::<PeerId>().is_err() && ClusterSecret::parse(&peer[..prefix_len]).is_none());
            let secret = ClusterSecret::parse(&format!("{peer}\n"));
            prop_assert_eq!(secret.as_ref().map(ClusterSecret::bytes), Some(&bytes));
        }
    }

    proptest! {
        #[test]
        fn key_pair_round_trips_and_any_modified_byte_is_rejected(at in any::<Index>(), mask in 1_u8..) {
            let identity = Identity::generate();
            let parsed = Identity::from_pkcs8(identity.pkcs8()).map(|parsed| parsed.peer_id());
            prop_assert_eq!(parsed, Some(identity.peer_id()));
            let mut changed = identity.pkcs8().to_vec();
            changed[at.index(identity.pkcs8().len())] ^= mask;
            prop_assert!(Identity::from_pkcs8(&changed).is_none());
        }
    }

    #[test]
    fn peer_id_round_trips_and_can_be_abbreviated() {
        let peer = Identity::generate().peer_id();
        assert_eq!(peer.to_string().parse(), Ok(peer));
        assert_eq!(format!("{:.8}", PeerId([0x5a; 32])), "5a5a5a5a");
        assert_eq!("5a".parse::<PeerId>(), Err(NotAPeerId));
    }
}
