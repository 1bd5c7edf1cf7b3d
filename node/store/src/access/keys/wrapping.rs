//! Encryption of access key secrets at rest, under a key derived from the cluster secret.
//!
//! New data uses the current [generation](trellis_spec::secret) of the secret. Existing data is never encrypted again,
//! so the generation that decrypts a key also shows whether a revoked node may know it.

use std::sync::Arc;

use aws_lc_rs::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use blake2::Blake2bMac;
use blake2::digest::consts::U32;
use blake2::digest::{KeyInit, Mac};
use trellis_env::Random;
use trellis_link::{ClusterSecret, Keychain};
use trellis_locks::RwLock;
use trellis_s3api::encryption::{EtagKey, SecretKey};
use trellis_s3api::object::hex;
use trellis_spec::row::Blob;
use trellis_spec::secret::Secret;

/// The keys that are derived from the cluster secret: one wraps stored secrets, and the others protect objects.
pub struct SecretWrapping {
    keychain: Arc<Keychain>,
    /// A cache, which is derived again when the keychain has switched.
    generations: RwLock<Generations>,
}

/// The keys of each generation, oldest first. Never empty.
pub(crate) type Generations = Arc<[DerivedKeys]>;

/// The keys of one generation of the cluster secret.
pub(crate) struct DerivedKeys {
    secrets: LessSafeKey,
    /// Keys the digests of secrets that are no longer in use.
    digests: [u8; 32],
    /// Keys the tokens and the secrets of sessions.
    pub sessions: [u8; 32],
    /// Keys the envelopes and digests of uploads. In generation 0, it is also version 1 of the default encryption key.
    pub objects: SecretKey,
    pub etags: EtagKey,
}

impl DerivedKeys {
    fn new(secret: Secret) -> Self {
        let derive = |purpose: &[u8]| -> [u8; 32] {
            let key = <Blake2bMac<U32> as KeyInit>::new_from_slice(&secret.0);
            let mut mac = key.expect("32 bytes are a valid key");
            mac.update(purpose);
            mac.finalize().into_bytes().into()
        };
        let secrets = derive(b"trellis access key secrets 1");
        let secrets = UnboundKey::new(&CHACHA20_POLY1305, &secrets).expect("32 bytes are a valid key");
        let objects = SecretKey::new(derive(b"trellis objects 1"));
        DerivedKeys {
            secrets: LessSafeKey::new(secrets),
            digests: derive(b"trellis retired secrets 1"),
            sessions: derive(b"trellis sessions 1"),
            etags: EtagKey::derive(&objects),
            objects,
        }
    }

    fn unwrap(&self, id: &str, wrapped: &[u8]) -> Option<String> {
        let (nonce, sealed) = wrapped.split_at_checked(NONCE_LEN)?;
        let nonce = Nonce::try_assume_unique_for_key(nonce).ok()?;
        let mut sealed = sealed.to_vec();
        let secret = self.secrets.open_in_place(nonce, Aad::from(id.as_bytes()), &mut sealed).ok()?;
        String::from_utf8(secret.to_vec()).ok()
    }
}

fn derive_all(keychain: &Keychain) -> Generations {
    keychain.state().history().secrets().map(DerivedKeys::new).collect()
}

/// The keys of the newest generation.
pub(crate) fn newest(generations: &[DerivedKeys]) -> &DerivedKeys {
    generations.last().expect("a history has at least one secret")
}

impl SecretWrapping {
    /// Derives the keys from a cluster secret.
    pub fn new(cluster_secret: &[u8; 32]) -> Self {
        Self::with_keychain(Keychain::in_memory(&ClusterSecret::new(*cluster_secret)))
    }

    /// Derives the keys from all secrets of a keychain, including those that it switches to later.
    pub fn with_keychain(keychain: Arc<Keychain>) -> Self {
        SecretWrapping { generations: RwLock::new(derive_all(&keychain)), keychain }
    }

    pub(crate) fn keychain(&self) -> &Arc<Keychain> {
        &self.keychain
    }

    /// The keys of all generations. Callers must not keep them, because a new node learns the first generation only from
    /// its first connection.
    pub(crate) fn generations(&self) -> Generations {
        let count = self.keychain.generation() as usize + 1;
        let cached = self.generations.read().clone();
        if cached.len() == count {
            return cached;
        }
        let derived = derive_all(&self.keychain);
        *self.generations.write() = derived.clone();
        derived
    }

    /// The first version of the default encryption key, which is used for objects that do not name a key.
    pub(crate) fn default_key(&self) -> SecretKey {
        self.generations()[0].objects.clone()
    }

    /// Encrypts a secret, bound to `id`. The result is the nonce followed by the ciphertext.
    pub fn wrap(&self, random: &dyn Random, id: &str, secret: &str) -> Blob {
        self.wrap_in(self.keychain.generation(), random, id, secret)
    }

    /// Like [`Self::wrap`], under any generation of the keychain.
    pub(crate) fn wrap_in(&self, generation: u32, random: &dyn Random, id: &str, secret: &str) -> Blob {
        let mut nonce = [0; NONCE_LEN];
        random.fill(&mut nonce);
        let mut sealed = secret.as_bytes().to_vec();
        let result = self.generations()[generation as usize].secrets.seal_in_place_append_tag(
            Nonce::assume_unique_for_key(nonce),
            Aad::from(id.as_bytes()),
            &mut sealed,
        );
        result.expect("a secret is far below the limit of the cipher");
        Blob::from(&[&nonce[..], &sealed].concat()[..])
    }

    /// Identifies a secret within one generation of the keychain. It is keyed, so a stolen disk cannot confirm a guess.
    pub(crate) fn digest(&self, generation: u32, secret: &str) -> String {
        let key = <Blake2bMac<U32> as KeyInit>::new_from_slice(&self.generations()[generation as usize].digests);
        let mut mac = key.expect("32 bytes are a valid key");
        mac.update(secret.as_bytes());
        let digest: [u8; 32] = mac.finalize().into_bytes().into();
        hex(&digest)
    }

    /// Decrypts the result of [`Self::wrap`]; `None` if it was wrapped with another key or `id`.
    pub fn unwrap(&self, id: &str, wrapped: &[u8]) -> Option<String> {
        self.unwrap_with_generation(id, wrapped).map(|(secret, _)| secret)
    }

    /// Like [`Self::unwrap`], and also returns the generation that wrapped the secret.
    pub(crate) fn unwrap_with_generation(&self, id: &str, wrapped: &[u8]) -> Option<(String, u32)> {
        let generations = self.generations();
        let mut newest_first = generations.iter().enumerate().rev();
        newest_first.find_map(|(generation, keys)| keys.unwrap(id, wrapped).zip(u32::try_from(generation).ok()))
    }
}
