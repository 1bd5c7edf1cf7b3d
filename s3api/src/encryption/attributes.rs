//! Encryption of the attributes that reveal an object's content: its checksums and its ETag.

use aes::Aes256;
use aes::cipher::{BlockCipherDecrypt as _, BlockCipherEncrypt as _, KeyInit as _};
use aws_lc_rs::aead::{Aad, LessSafeKey, NONCE_LEN, Nonce};
use base64_simd::STANDARD as BASE64;

use super::KeyRing;
use super::cipher::{BodyKey, Scheme, SecretKey};
use crate::object::{Etag, hex, unhex};

/// The first character of the stored form of an encrypted ETag. No plaintext ETag contains it.
const ENCRYPTED_ETAG: char = '~';

/// Encrypts and authenticates short values of one object, with AES-256-GCM and random nonces.
pub struct AttributeKey(Box<LessSafeKey>);

impl BodyKey {
    /// The key for the object's attributes, or `None` if its scheme stores them unencrypted.
    pub fn attribute_key(&self) -> Option<AttributeKey> {
        (self.scheme == Scheme::Gcm).then(|| AttributeKey::derive(&self.key, &[]))
    }
}

impl AttributeKey {
    /// Derives a key from `secret`. `scope` must identify one object or upload, so that the key encrypts few values.
    pub fn derive(secret: &SecretKey, scope: &[u8]) -> AttributeKey {
        AttributeKey(Box::new(secret.derive("attributes", scope).aead()))
    }

    /// Encrypts `value` and binds it to `context`. The result is Base64.
    pub fn seal(&self, ring: &dyn KeyRing, context: &[u8], value: &[u8]) -> String {
        let mut nonce = [0; NONCE_LEN];
        ring.fill_random(&mut nonce);
        let mut sealed = value.to_vec();
        self.0
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::from(context), &mut sealed)
            .expect("an attribute is far below the limit of the cipher");
        BASE64.encode_to_string([&nonce[..], &sealed].concat())
    }

    /// Decrypts a value. Returns `None` if it was altered, or encrypted with another key or context.
    pub fn open(&self, context: &[u8], sealed: &str) -> Option<Vec<u8>> {
        let mut bytes = BASE64.decode_to_vec(sealed).ok()?;
        let (nonce, sealed) = bytes.split_first_chunk_mut()?;
        let nonce = Nonce::assume_unique_for_key(*nonce);
        let value = self.0.open_in_place(nonce, Aad::from(context), sealed).ok()?;
        Some(value.to_vec())
    }
}

/// Encrypts ETags for storage, because the ETag of an SSE-S3 object is the MD5 of its plaintext.
///
/// Listings return ETags and conditions compare them without the key of each object. So one key serves the whole
/// cluster, and the encryption is deterministic: the digest is one AES block. The stored form reveals only which ETags
/// are equal.
pub struct EtagKey(Aes256);

impl EtagKey {
    /// Derives the key from a secret of the cluster.
    pub fn derive(secret: &SecretKey) -> EtagKey {
        EtagKey(Aes256::new(secret.derive("etags", &[]).bytes().into()))
    }

    /// The encrypted form of an ETag, or `None` if no object can have this ETag. A part count stays readable.
    pub fn encrypt(&self, etag: &Etag) -> Option<String> {
        let (digest, parts) = split_etag(etag.as_str())?;
        let mut block = digest.into();
        self.0.encrypt_block(&mut block);
        Some(format!("{ENCRYPTED_ETAG}{}{parts}", hex(&block)))
    }

    /// The ETag that clients see, from its stored form, which may be encrypted or not.
    pub fn decrypt(&self, stored: &str) -> Etag {
        let Some((digest, parts)) = stored.strip_prefix(ENCRYPTED_ETAG).and_then(split_etag) else {
            return Etag::parse(stored);
        };
        let mut block = digest.into();
        self.0.decrypt_block(&mut block);
        Etag::parse(&format!("{}{parts}", hex(&block)))
    }

    /// Every stored form that [`decrypt`](Self::decrypt)s to `etag`, for evaluating conditions on stored metadata.
    pub fn stored_forms(&self, etag: &Etag) -> impl Iterator<Item = String> + use<> {
        let plain = Some(etag.as_str()).filter(|text| !text.starts_with(ENCRYPTED_ETAG));
        plain.map(str::to_owned).into_iter().chain(self.encrypt(etag))
    }
}

/// Splits an ETag into its digest and the rest. ETags are compared as text, so only lower-case digits are accepted.
fn split_etag(etag: &str) -> Option<([u8; 16], &str)> {
    let (digest, rest) = etag.split_at_checked(32)?;
    let is_lower_case = !digest.bytes().any(|digit| digit.is_ascii_uppercase());
    Some((unhex(digest).filter(|_| is_lower_case)?, rest))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::encryption::test_ring::EmptyRing;

    #[test]
    fn a_sealed_value_opens_only_with_its_key_and_context() {
        let key = |scope: &[u8]| AttributeKey::derive(&SecretKey::new([1; 32]), scope);
        let ring = EmptyRing;
        let sealed = key(b"a").seal(&ring, b"context", b"value");
        assert_ne!(sealed, key(b"a").seal(&ring, b"context", b"value"));
        assert_eq!(key(b"a").open(b"context", &sealed), Some(b"value".to_vec()));
        assert_eq!(key(b"a").open(b"other", &sealed), None);
        assert_eq!(key(b"b").open(b"context", &sealed), None);
        assert_eq!(key(b"a").open(b"context", "AAAA"), None);
    }

    #[test]
    fn conditions_match_an_encrypted_etag_only_by_its_plaintext() {
        let key = EtagKey::derive(&SecretKey::new([1; 32]));
        for etag in [Etag::of_md5([0xab; 16]), Etag::of_parts([0xab; 16], 12)] {
            let stored = key.encrypt(&etag).unwrap();
            assert!(!stored.contains("abababab"), "{stored}");
            assert_eq!(key.decrypt(&stored), etag);
            assert_eq!(key.decrypt(etag.as_str()), etag);
            let matches = |text: &str| key.stored_forms(&Etag::parse(text)).any(|form| form == stored);
            assert!(matches(etag.as_str()));
            assert!(!matches(&stored) && !matches(&etag.as_str().to_uppercase()));
        }
    }
}
