//! Encryption of access key secrets at rest, under a key derived from the cluster secret.

use blake2::Blake2bMac;
use blake2::digest::consts::U32;
use blake2::digest::{KeyInit, Mac};
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use trellis_env::Random;
use trellis_s3api::encryption::SecretKey;
use trellis_spec::row::Blob;

/// The keys that are derived from the cluster secret: one wraps stored secrets, and the other is the default key for
/// objects.
pub struct SecretWrapping {
    secrets: LessSafeKey,
    objects: SecretKey,
}

impl SecretWrapping {
    /// Derives the keys from a cluster secret.
    pub fn new(cluster_secret: &[u8; 32]) -> Self {
        let derive = |purpose: &[u8]| -> [u8; 32] {
            let key = <Blake2bMac<U32> as KeyInit>::new_from_slice(cluster_secret);
            let mut mac = key.expect("32 bytes are a valid key");
            mac.update(purpose);
            mac.finalize().into_bytes().into()
        };
        let secrets = derive(b"trellis access key secrets 1");
        let secrets = UnboundKey::new(&CHACHA20_POLY1305, &secrets).expect("32 bytes are a valid key");
        SecretWrapping {
            secrets: LessSafeKey::new(secrets),
            objects: SecretKey::new(derive(b"trellis objects 1")),
        }
    }

    /// The first version of the default encryption key, which is used for objects that do not name a key.
    pub(crate) fn default_key(&self) -> &SecretKey {
        &self.objects
    }

    /// Encrypts a secret, bound to `id`. The result is the nonce followed by the ciphertext.
    pub fn wrap(&self, random: &dyn Random, id: &str, secret: &str) -> Blob {
        let mut nonce = [0; NONCE_LEN];
        random.fill(&mut nonce);
        let mut sealed = secret.as_bytes().to_vec();
        let result = self.secrets.seal_in_place_append_tag(
            Nonce::assume_unique_for_key(nonce),
            Aad::from(id.as_bytes()),
            &mut sealed,
        );
        result.expect("a secret is far below the limit of the cipher");
        Blob::from(&[&nonce[..], &sealed].concat()[..])
    }

    /// Decrypts the result of [`Self::wrap`]; `None` if it was wrapped with another key or `id`.
    pub fn unwrap(&self, id: &str, wrapped: &[u8]) -> Option<String> {
        let (nonce, sealed) = wrapped.split_at_checked(NONCE_LEN)?;
        let nonce = Nonce::try_assume_unique_for_key(nonce).ok()?;
        let mut sealed = sealed.to_vec();
        let secret = self
            .secrets
            .open_in_place(nonce, Aad::from(id.as_bytes()), &mut sealed)
            .ok()?;
        String::from_utf8(secret.to_vec()).ok()
    }
}
