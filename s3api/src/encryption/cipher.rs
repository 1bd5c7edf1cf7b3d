//! Keys, and the stream cipher that they are used with.

use std::fmt;

use aes::Aes256;
use bytes::{Bytes, BytesMut};
use ctr::Ctr128BE;
use ctr::cipher::{KeyIvInit, StreamCipher, StreamCipherSeek};
use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;

/// A key of 256 bits. It does not show in debug output.
#[derive(Clone, PartialEq, Eq)]
pub struct SecretKey([u8; 32]);

/// The key of one object, or of all parts of one upload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BodyKey {
    pub(super) key: SecretKey,
    /// Hides the MD5 of the bytes in entity tags, where S3 does not show it either.
    pub(super) tags: Option<SecretKey>,
}

/// Which bytes are encrypted. What a key encrypts as one stream has one content, whatever is repeated or replaced: two under
/// the same stream would tell how they differ.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stream {
    /// An object in one piece.
    Whole,
    /// A part, by an id that no other write of a part has.
    Part([u8; 16]),
}

/// Encrypts or decrypts a stream from some place on.
pub(crate) struct Cipher(Ctr128BE<Aes256>);

/// What encrypts an incoming body.
pub(crate) struct Encryption {
    pub(super) key: BodyKey,
    pub(super) cipher: Cipher,
    /// What the client is told of it, as headers.
    pub(crate) told: Vec<(&'static str, String)>,
}

impl SecretKey {
    /// The key with these bytes.
    pub const fn new(bytes: [u8; 32]) -> SecretKey {
        SecretKey(bytes)
    }

    pub(super) fn bytes(&self) -> &[u8; 32] {
        &self.0
    }

    /// A key for one purpose, which tells nothing of this one.
    pub(super) fn derive(&self, purpose: &str, of: &[u8]) -> SecretKey {
        let mut mac = <Hmac<Sha256> as KeyInit>::new_from_slice(&self.0).expect("a key of any length is valid");
        mac.update(purpose.as_bytes());
        mac.update(&[0]);
        mac.update(of);
        SecretKey(mac.finalize().into_bytes().into())
    }
}

impl BodyKey {
    /// Decrypts bytes that were stored at `offset` of a stream.
    pub fn decrypt(&self, stream: Stream, offset: u64, bytes: Bytes) -> Bytes {
        self.cipher(stream, offset).apply(bytes)
    }

    pub(super) fn cipher(&self, stream: Stream, offset: u64) -> Cipher {
        let key = match stream {
            Stream::Whole => self.key.derive("object", &[]),
            Stream::Part(id) => self.key.derive("part", &id),
        };
        let mut cipher = Ctr128BE::<Aes256>::new(key.bytes().into(), &[0; 16].into());
        // The counter has room for more than any offset.
        cipher.seek(offset);
        Cipher(cipher)
    }

    /// What stands in the entity tag of bytes with this MD5.
    pub(crate) fn tag(&self, md5: [u8; 16]) -> [u8; 16] {
        match &self.tags {
            Some(secret) => *secret
                .derive("tag", &md5)
                .0
                .first_chunk()
                .expect("32 bytes begin with 16"),
            None => md5,
        }
    }
}

impl Cipher {
    /// The next bytes.
    pub(crate) fn apply(&mut self, bytes: Bytes) -> Bytes {
        let mut bytes = BytesMut::from(bytes);
        self.0.apply_keystream(&mut bytes);
        bytes.freeze()
    }
}

impl Encryption {
    /// Encrypts a body in one piece.
    pub(crate) fn whole(key: &BodyKey) -> Encryption {
        Encryption::of(key, Stream::Whole, Vec::new())
    }

    pub(crate) fn of(key: &BodyKey, stream: Stream, told: Vec<(&'static str, String)>) -> Encryption {
        Encryption {
            key: key.clone(),
            cipher: key.cipher(stream, 0),
            told,
        }
    }

    pub(crate) fn apply(&mut self, bytes: Bytes) -> Bytes {
        self.cipher.apply(bytes)
    }

    pub(crate) fn tag(&self, md5: [u8; 16]) -> [u8; 16] {
        self.key.tag(md5)
    }
}

impl fmt::Debug for SecretKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretKey")
    }
}
