//! The key file, and the encryption of a repository's files.
//!
//! Unlike the chunks of an object, each chunk carries its nonce. A file then needs no header, so a range takes one request,
//! and damage affects only the chunks that it touches.

use std::fs::OpenOptions;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::hmac;
use bytes::{Bytes, BytesMut};
use trellis_env::hex::{hex, unhex};
use trellis_env::{Env, secret_file};

use super::directory::sync_parent;
use crate::error::{Error, Result};

/// The plaintext in each chunk but the last, which is always shorter and thereby marks the end of the file.
pub(super) const CHUNK_BYTES: usize = 64 << 10;
const OVERHEAD_BYTES: usize = NONCE_LEN + 16;
pub(super) const STORED_CHUNK_BYTES: usize = CHUNK_BYTES + OVERHEAD_BYTES;

/// The key of a repository.
#[derive(Clone, PartialEq, Eq)]
pub struct Key(pub(super) [u8; 32]);

/// The size of a file with this much plaintext.
pub(super) fn stored_bytes(plaintext: usize) -> usize {
    plaintext + (plaintext / CHUNK_BYTES + 1) * OVERHEAD_BYTES
}

impl Key {
    /// Reads a key file. It may have passed through a password manager, another system's editor, or paper.
    pub fn read(path: &Path) -> Result<Key> {
        let unusable = |cause| Error::Other(format!("cannot load the backup key: {cause}"));
        let text = secret_file::read_provided(path).map_err(unusable)?;
        Key::parse(&text).ok_or_else(|| {
            unusable(format!(
                "{} does not contain 64 hexadecimal digits; use the file that `trellis backup init` creates",
                path.display()
            ))
        })
    }

    pub(super) fn parse(text: &str) -> Option<Key> {
        let lines = text.split(['\n', '\r']).filter_map(|line| line.split('#').next());
        let mut digits: String = lines.collect();
        digits.retain(|character| !character.is_whitespace() && !"-\"'\u{200b}".contains(character));
        let base64 = || base64_simd::STANDARD.decode_to_vec(&digits).ok()?.try_into().ok();
        unhex::<32>(&digits).or_else(base64).map(Key)
    }

    /// Writes a new key. It never replaces a file.
    pub(super) fn create(env: &Env, path: &Path) -> Result<Key> {
        let mut key = [0; 32];
        env.random.fill(&mut key);
        let write = || -> io::Result<()> {
            let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
            let written = writeln!(file, "{}", hex(&key)).and_then(|()| file.sync_all());
            written.inspect_err(|_| drop(std::fs::remove_file(path)))?;
            sync_parent(&std::path::absolute(path)?)
        };
        write().map_err(|cause| Error::Other(format!("cannot create the key file {}: {cause}", path.display())))?;
        Ok(Key(key))
    }

    fn derive(&self, purpose: &str, input: &str) -> hmac::Tag {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &self.0);
        hmac::sign(&key, format!("trellis backup {purpose} {input}").as_bytes())
    }

    /// The value by which the repository with this ID recognises the key.
    pub(super) fn check(&self, id: &str) -> String {
        hex(self.derive("check", id).as_ref())
    }

    fn cipher(&self, name: &str) -> LessSafeKey {
        let key = UnboundKey::new(&AES_256_GCM, self.derive("file", name).as_ref());
        LessSafeKey::new(key.expect("32 bytes are a valid key"))
    }

    /// Encrypts a file in place.
    pub(super) fn encrypt(&self, env: &Env, name: &str, mut data: Vec<u8>) -> Bytes {
        let cipher = self.cipher(name);
        let length = data.len();
        data.reserve_exact(stored_bytes(length) - length);
        data.resize(stored_bytes(length), 0);
        for index in (0..=length / CHUNK_BYTES).rev() {
            let source = index * CHUNK_BYTES;
            let target = index * STORED_CHUNK_BYTES;
            let size = CHUNK_BYTES.min(length - source);
            data.copy_within(source..source + size, target + NONCE_LEN);
            let (nonce, rest) = data[target..target + size + OVERHEAD_BYTES].split_at_mut(NONCE_LEN);
            let (text, tag) = rest.split_at_mut(size);
            env.random.fill(nonce);
            let nonce = Nonce::try_assume_unique_for_key(nonce).expect("the nonce has the required length");
            let computed = cipher.seal_in_place_separate_tag(nonce, Aad::from((index as u64).to_be_bytes()), text);
            tag.copy_from_slice(computed.expect("a chunk is short enough").as_ref());
        }
        data.into()
    }

    /// Decrypts consecutive chunks, of which the first has the index `first`. A corrupt chunk is `None`.
    pub(super) fn decrypt_chunks(&self, name: &str, first: usize, stored: Bytes) -> Vec<Option<Bytes>> {
        let cipher = self.cipher(name);
        let mut stored = BytesMut::from(stored);
        let count = stored.len().div_ceil(STORED_CHUNK_BYTES);
        let decrypt = |index: usize| {
            let mut chunk = stored.split_to(stored.len().min(STORED_CHUNK_BYTES));
            let (nonce, rest) = chunk.split_first_chunk_mut::<NONCE_LEN>()?;
            let nonce = Nonce::assume_unique_for_key(*nonce);
            let aad = Aad::from((index as u64).to_be_bytes());
            let size = cipher.open_in_place(nonce, aad, rest).ok()?.len();
            Some(chunk.freeze().slice(NONCE_LEN..NONCE_LEN + size))
        };
        (first..first + count).map(decrypt).collect()
    }

    /// The chunks of an entire file; `None` if it is corrupt or truncated.
    pub(super) fn decrypt(&self, name: &str, stored: Bytes) -> Option<Vec<Bytes>> {
        let chunks: Vec<Bytes> = self.decrypt_chunks(name, 0, stored).into_iter().collect::<Option<_>>()?;
        (chunks.last()?.len() < CHUNK_BYTES).then_some(chunks)
    }
}
