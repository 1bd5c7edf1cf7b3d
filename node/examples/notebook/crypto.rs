//! The notebook's key, and the encryption of everything that leaves a device.

use std::fmt;

use aws_lc_rs::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::hkdf::{HKDF_SHA256, Prk};
use aws_lc_rs::rand::{SystemRandom, generate};
use serde::{Deserialize, Serialize};

use crate::Result;

/// A random name. Unlike a title, a counter or a content hash, it reveals nothing to the server.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Id([u8; 16]);

impl Id {
    pub(crate) fn random() -> Result<Id> {
        Ok(Id(generate(&SystemRandom::new())?.expose()))
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex(&self.0))
    }
}

/// The secret that all devices of a notebook share. The server never receives it.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Key([u8; 32]);

impl Key {
    pub(crate) fn random() -> Result<Key> {
        Ok(Key(generate(&SystemRandom::new())?.expose()))
    }

    pub(crate) fn parse(text: &str) -> Result<Key> {
        let bytes = base64_simd::STANDARD.decode_to_vec(text.trim()).ok();
        let bytes = bytes.and_then(|bytes| bytes.try_into().ok());
        let invalid = "this is not a notebook key; run `notebook key` on a device that has the notebook";
        Ok(Key(bytes.ok_or(invalid)?))
    }

    pub(crate) fn export(&self) -> String {
        base64_simd::STANDARD.encode_to_string(self.0)
    }

    /// The notebook's public name on the server. The key cannot be computed from it.
    pub(crate) fn notebook_id(&self) -> Result<Id> {
        Ok(Id(self.derive("notebook 1 id")?[..16].try_into()?))
    }

    /// Encrypts a value and binds it to its location, so that the server cannot substitute one value for another.
    /// The result is a random nonce, the ciphertext and the authentication tag.
    pub(crate) fn seal(&self, location: &str, mut bytes: Vec<u8>) -> Result<Vec<u8>> {
        let nonce: [u8; NONCE_LEN] = generate(&SystemRandom::new())?.expose();
        let cipher = self.cipher()?;
        cipher.seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::from(location), &mut bytes)?;
        Ok([&nonce[..], &bytes].concat())
    }

    /// Verifies and decrypts a value that was read from `location`.
    pub(crate) fn open(&self, location: &str, mut sealed: Vec<u8>) -> Result<Vec<u8>> {
        let invalid = || format!("cannot decrypt {location}: it was modified, moved, or written with another key");
        let (nonce, bytes) = sealed.split_first_chunk_mut().ok_or_else(invalid)?;
        let cipher = self.cipher()?;
        let opened = cipher.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::from(location), bytes);
        Ok(opened.map_err(|_| invalid())?.to_vec())
    }

    fn cipher(&self) -> Result<LessSafeKey> {
        let key = self.derive("notebook 1 encryption")?;
        Ok(LessSafeKey::new(UnboundKey::new(&CHACHA20_POLY1305, &key)?))
    }

    /// Derives an independent value for each purpose.
    fn derive(&self, purpose: &str) -> Result<[u8; 32]> {
        let secret = Prk::new_less_safe(HKDF_SHA256, &self.0);
        let mut derived = [0; 32];
        secret.expand(&[purpose.as_bytes()], HKDF_SHA256)?.fill(&mut derived)?;
        Ok(derived)
    }
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
