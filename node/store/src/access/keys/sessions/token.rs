//! The format of session tokens, and the derivation of a session's keys (`docs/design/sessions.md`).
//!
//! A token is a header and the sealed session, in base64url. The header is the associated data of the seal. Tokens
//! stay in use across an upgrade, so a change to its content needs a new format number.

use std::collections::BTreeMap;

use aws_lc_rs::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use base64_simd::URL_SAFE_NO_PAD;
use blake2::digest::consts::{U16, U32};
use blake2::digest::{KeyInit, Mac};
use blake2::{Blake2b, Blake2bMac, Digest};
use serde::{Deserialize, Serialize};
use trellis_s3api::bucket::{AccessKey, Secret};
use trellis_s3api::object::hex;
use trellis_s3api::session::{Fingerprint, Rejection, Session, Source, TOKEN_MAX_BYTES};

use super::packing::{pack, unpack};

/// The first byte of a token.
const FORMAT: u8 = 1;
/// The length of a session's secret, which is that of a generated secret access key.
const SECRET_BYTES: usize = 20;

/// A decoded token that has not been authenticated.
pub struct Token {
    /// The generation of the cluster secret under which the token was issued.
    pub generation: u32,
    pub parent: AccessKey,
    bytes: Vec<u8>,
    header_bytes: usize,
}

/// The keys of one session.
pub struct SessionKeys<'a> {
    /// The key for sessions that is derived from the cluster secret.
    pub cluster_key: &'a [u8; 32],
    pub parent_secret: &'a Secret,
    /// The temporary access key. It is random, so the sealing key is used for only one token.
    pub key: &'a AccessKey,
}

/// The sealed part of a token, in postcard's encoding.
#[derive(Serialize, Deserialize)]
struct Content {
    issued_ms: u64,
    lifetime_ms: u64,
    name: String,
    source: SealedSource,
    packed_policy: Option<Vec<u8>>,
    claims: BTreeMap<String, Vec<String>>,
    groups: Vec<String>,
}

#[derive(Serialize, Deserialize)]
enum SealedSource {
    Parent,
    CallingKey { key: String, fingerprint: Fingerprint },
    Provider { name: String, id: String, subject: String },
}

/// Identifies a secret. It is not keyed, because it never leaves a node unencrypted.
pub fn fingerprint(secret: &Secret) -> Fingerprint {
    let hash = Blake2b::<U16>::new_with_prefix(b"trellis secret fingerprint 1");
    hash.chain_update(&secret.0).finalize().into()
}

impl SessionKeys<'_> {
    /// The secret of the temporary access key.
    pub fn secret(&self) -> Secret {
        Secret(hex(&self.derive(b's')[..SECRET_BYTES]))
    }

    /// The token of a session. It can exceed [`TOKEN_MAX_BYTES`].
    pub fn seal(&self, generation: u32, session: &Session) -> String {
        let header = encode(&(FORMAT, generation, session.parent.as_str()));
        self.seal_bytes(&header, encode(&Content::of(session)))
    }

    /// Like [`Self::seal`], for any header and content.
    pub fn seal_bytes(&self, header: &[u8], mut content: Vec<u8>) -> String {
        let result = self.cipher().seal_in_place_append_tag(nonce(), Aad::from(header), &mut content);
        result.expect("a session is far below the limit of the cipher");
        URL_SAFE_NO_PAD.encode_to_string([header, &content].concat())
    }

    /// Authenticates and decrypts a token.
    pub fn open(&self, mut token: Token) -> Result<Session, Rejection> {
        let (header, sealed) = token.bytes.split_at_mut(token.header_bytes);
        let content =
            self.cipher().open_in_place(nonce(), Aad::from(&*header), sealed).map_err(|_| Rejection::NotAuthentic)?;
        let Ok((content, [])) = postcard::take_from_bytes::<Content>(content) else {
            return Err(Rejection::Malformed);
        };
        let mut session = content.into_session(token.parent)?;
        session.key = self.key.clone();
        session.parent_fingerprint = fingerprint(self.parent_secret);
        Ok(session)
    }

    fn cipher(&self) -> LessSafeKey {
        let key = UnboundKey::new(&CHACHA20_POLY1305, &self.derive(b't'));
        LessSafeKey::new(key.expect("32 bytes are a valid key"))
    }

    fn derive(&self, label: u8) -> [u8; 32] {
        let mac = <Blake2bMac<U32> as KeyInit>::new_from_slice(self.cluster_key);
        let mut mac = mac.expect("32 bytes are a valid key");
        Mac::update(&mut mac, &encode(&(label, self.key.as_str(), &self.parent_secret.0)));
        mac.finalize().into_bytes().into()
    }
}

impl Token {
    /// Decodes a token and reads its header.
    pub fn parse(text: &str) -> Result<Token, Rejection> {
        if text.len() > TOKEN_MAX_BYTES {
            return Err(Rejection::Oversized);
        }
        let bytes = URL_SAFE_NO_PAD.decode_to_vec(text).map_err(|_| Rejection::Malformed)?;
        let rest = match bytes.split_first() {
            Some((&FORMAT, rest)) => rest,
            Some(_) => return Err(Rejection::UnknownFormat),
            None => return Err(Rejection::Malformed),
        };
        let header = postcard::take_from_bytes::<(u32, String)>(rest);
        let ((generation, parent), sealed) = header.map_err(|_| Rejection::Malformed)?;
        if parent.is_empty() || sealed.len() < CHACHA20_POLY1305.tag_len() {
            return Err(Rejection::Malformed);
        }
        Ok(Token { generation, parent: AccessKey(parent), header_bytes: bytes.len() - sealed.len(), bytes })
    }
}

impl Content {
    fn of(session: &Session) -> Content {
        Content {
            issued_ms: session.issued_ms,
            lifetime_ms: session.expires_ms.saturating_sub(session.issued_ms),
            name: session.name.clone(),
            source: match session.source.clone() {
                Source::Parent => SealedSource::Parent,
                Source::CallingKey { key, fingerprint } => SealedSource::CallingKey { key: key.0, fingerprint },
                Source::Provider { name, id, subject } => SealedSource::Provider { name, id, subject },
            },
            packed_policy: session.policy.as_deref().map(pack),
            claims: session.claims.clone(),
            groups: session.groups.clone(),
        }
    }

    fn into_session(self, parent: AccessKey) -> Result<Session, Rejection> {
        let source = match self.source {
            SealedSource::Parent => Source::Parent,
            SealedSource::CallingKey { key, fingerprint } => Source::CallingKey { key: AccessKey(key), fingerprint },
            SealedSource::Provider { name, id, subject } => Source::Provider { name, id, subject },
        };
        let mut session = Session::new(parent, self.name, source);
        let policy = self.packed_policy.map(|packed| unpack(&packed).ok_or(Rejection::Malformed));
        (session.policy, session.claims, session.groups) = (policy.transpose()?, self.claims, self.groups);
        session.issued_ms = self.issued_ms;
        session.expires_ms = self.issued_ms.saturating_add(self.lifetime_ms);
        Ok(session)
    }
}

/// A constant nonce is safe, because each key seals only one message.
fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; NONCE_LEN])
}

fn encode(value: &impl Serialize) -> Vec<u8> {
    postcard::to_vec(value).expect("all sequences have a known length")
}
