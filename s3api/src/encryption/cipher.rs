//! Keys, and the ciphers that they are used with.
//!
//! A *stream* is the content of one write of an object or part. Each stream is encrypted with its own derived key.

use std::fmt;

use aes::Aes256;
use aws_lc_rs::aead::{AES_256_GCM, LessSafeKey, UnboundKey};
use bytes::{Bytes, BytesMut};
use ctr::Ctr128BE;
use ctr::cipher::{KeyIvInit, StreamCipher, StreamCipherSeek};
use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;

use super::chunks::{Encryptor, StreamId};

/// How the bytes of an object are encrypted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scheme {
    /// AES-256 in counter mode. The stored size equals the plaintext size, and alterations are not detected.
    Ctr,
    /// AES-256-GCM in chunks of 64 KiB, each of which is authenticated.
    Gcm,
}

/// A 256-bit key. It is omitted from debug output.
#[derive(Clone, PartialEq, Eq)]
pub struct SecretKey([u8; 32]);

/// The key of one object, or of all parts of one upload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BodyKey {
    pub(super) key: SecretKey,
    /// The key that masks the MD5 in ETags, for the encryption methods with which S3 does not reveal it either.
    pub(super) etag_key: Option<SecretKey>,
    pub(super) scheme: Scheme,
}

/// Selects the keystream of an object or part. A key must never encrypt different content as the same stream, even
/// after a retry or replacement, because two such ciphertexts reveal the XOR of their plaintexts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stream {
    /// A single-part object.
    Whole,
    /// A part, with an ID that is unique to this write of it.
    Part([u8; 16]),
}

/// Encrypts or decrypts a stream in counter mode, starting at any offset.
struct Keystream(Ctr128BE<Aes256>);

enum Cipher {
    Ctr(Keystream),
    Gcm(Encryptor),
}

/// The encryption state of an incoming body.
pub(crate) struct Encryption {
    pub(super) key: BodyKey,
    cipher: Cipher,
    /// The response headers that describe the encryption.
    pub(crate) response_headers: Vec<(&'static str, String)>,
}

impl SecretKey {
    /// Creates a key from its bytes.
    pub const fn new(bytes: [u8; 32]) -> SecretKey {
        SecretKey(bytes)
    }

    pub(super) fn bytes(&self) -> &[u8; 32] {
        &self.0
    }

    /// Derives a key for one purpose and input. The result reveals nothing about this key.
    pub(super) fn derive(&self, purpose: &str, input: &[u8]) -> SecretKey {
        let mut mac = <Hmac<Sha256> as KeyInit>::new_from_slice(&self.0).expect("a key of any length is valid");
        mac.update(purpose.as_bytes());
        mac.update(&[0]);
        mac.update(input);
        SecretKey(mac.finalize().into_bytes().into())
    }

    /// An HMAC of `message`. Each `purpose` gives unrelated results.
    pub fn mac(&self, purpose: &str, message: &[u8]) -> [u8; 32] {
        self.derive("mac", purpose.as_bytes()).derive("message", message).0
    }

    pub(super) fn aead(&self) -> LessSafeKey {
        LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &self.0).expect("32 bytes are a valid key"))
    }
}

impl BodyKey {
    /// Decrypts bytes that were stored at `offset` of a stream with [`Scheme::Ctr`].
    pub fn decrypt(&self, stream: Stream, offset: u64, bytes: Bytes) -> Bytes {
        self.keystream(stream, offset).apply(bytes)
    }

    /// The scheme that this key is used with.
    pub fn scheme(&self) -> Scheme {
        self.scheme
    }

    fn keystream(&self, stream: Stream, offset: u64) -> Keystream {
        let key = match stream {
            Stream::Whole => self.key.derive("object", &[]),
            Stream::Part(id) => self.key.derive("part", &id),
        };
        let mut cipher = Ctr128BE::<Aes256>::new(key.bytes().into(), &[0; 16].into());
        // Seeking cannot fail, because the 128-bit counter covers every `u64` offset.
        cipher.seek(offset);
        Keystream(cipher)
    }

    /// The digest in the ETag of plaintext with this MD5.
    pub(crate) fn etag_digest(&self, md5: [u8; 16]) -> [u8; 16] {
        match &self.etag_key {
            Some(secret) => *secret.derive("tag", &md5).0.first_chunk().expect("a 32-byte key has a 16-byte prefix"),
            None => md5,
        }
    }
}

impl Keystream {
    /// Encrypts or decrypts the next bytes.
    fn apply(&mut self, bytes: Bytes) -> Bytes {
        let mut bytes = BytesMut::from(bytes);
        self.0.apply_keystream(&mut bytes);
        bytes.freeze()
    }
}

impl Encryption {
    /// Starts the encryption of a single-part object.
    pub(crate) fn for_object(key: &BodyKey) -> Encryption {
        Encryption::new(key, Stream::Whole, Vec::new())
    }

    pub(crate) fn new(key: &BodyKey, stream: Stream, response_headers: Vec<(&'static str, String)>) -> Encryption {
        let cipher = match (key.scheme, stream) {
            (Scheme::Ctr, stream) => Cipher::Ctr(key.keystream(stream, 0)),
            (Scheme::Gcm, Stream::Whole) => Cipher::Gcm(Encryptor::new(key, &StreamId::default())),
            (Scheme::Gcm, Stream::Part(id)) => Cipher::Gcm(Encryptor::new(key, &id)),
        };
        Encryption { key: key.clone(), cipher, response_headers }
    }

    /// Restarts the encryption as the stream `id`, and returns the key. Does nothing with [`Scheme::Ctr`].
    pub(crate) fn set_stream(&mut self, id: &StreamId) -> Option<&BodyKey> {
        let Cipher::Gcm(encryptor) = &mut self.cipher else {
            return None;
        };
        *encryptor = Encryptor::new(&self.key, id);
        Some(&self.key)
    }

    /// The chunk encryptor, with [`Scheme::Gcm`].
    pub(crate) fn encryptor(&self) -> Option<&Encryptor> {
        match &self.cipher {
            Cipher::Ctr(_) => None,
            Cipher::Gcm(encryptor) => Some(encryptor),
        }
    }

    /// Encrypts the next plaintext, and returns up to `bytes` of ciphertext. With [`Scheme::Gcm`], the plaintext must
    /// be as long as [`Encryptor::plaintext_needed`] unless it is the last.
    pub(crate) fn apply(&mut self, plaintext: Bytes, is_last: bool, bytes: usize) -> Bytes {
        match &mut self.cipher {
            Cipher::Ctr(keystream) => keystream.apply(plaintext),
            Cipher::Gcm(encryptor) => {
                encryptor.push(&plaintext, is_last);
                encryptor.take(bytes)
            }
        }
    }

    pub(crate) fn etag_digest(&self, md5: [u8; 16]) -> [u8; 16] {
        self.key.etag_digest(md5)
    }
}

impl fmt::Debug for SecretKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretKey")
    }
}
