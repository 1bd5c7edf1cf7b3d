//! Temporary credentials, as STS issues them.
//!
//! A *session* acts for a *parent*, which is an access key or a role. Its client holds a temporary access key, that
//! key's secret and a *token*. The token contains the encrypted [`Session`], so a store does not have to record it.

use std::collections::BTreeMap;

use crate::bucket::AccessKey;

/// The shortest lifetime that a client can request, in seconds.
pub const DURATION_MIN_S: u64 = 900;
/// The lifetime of a session if the client requests none, in seconds.
pub const DURATION_DEFAULT_S: u64 = 3600;
/// The longest lifetime of a session, in seconds.
pub const DURATION_MAX_S: u64 = 43_200;
/// The maximum length of a token. Common proxies accept header lines of up to 8 KiB.
pub const TOKEN_MAX_BYTES: usize = 6 << 10;

const KEY_PREFIX: &str = "TS";
const KEY_RANDOM_BYTES: usize = 16;

/// A hash that identifies the secret of an access key.
pub type Fingerprint = [u8; 16];

/// A session. It contains neither the token nor the secret, so it can be logged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Session {
    /// The access key or the role whose permissions the session uses. A user's session has the access key that
    /// requested it as its parent, so that it ends with that key.
    pub parent: AccessKey,
    /// The name of the session. The client chooses it, so it is no evidence of who the client is.
    pub name: String,
    /// The credential that was exchanged for the session.
    pub source: Source,
    /// The session policy, in JSON. It can only narrow the permissions of the parent.
    pub policy: Option<String>,
    /// The claims that were kept from a web identity token. Names that start with a zero byte are reserved.
    pub claims: BTreeMap<String, Vec<String>>,
    /// The groups to which the claims were mapped when the session was issued.
    pub groups: Vec<String>,
    /// The temporary access key. The store sets this and the following fields.
    pub key: AccessKey,
    /// Identifies the secret that the parent had when the session was issued.
    pub parent_fingerprint: Fingerprint,
    /// The time of issue, in milliseconds since the Unix epoch.
    pub issued_ms: u64,
    /// The expiry time, in milliseconds since the Unix epoch.
    pub expires_ms: u64,
}

/// The credential that was exchanged for a session. The session is valid only while that credential is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Source {
    /// The parent, which is an access key, signed the request to STS.
    Parent,
    /// An access key assumed the role that is the parent.
    CallingKey {
        /// The ID of that access key.
        key: AccessKey,
        /// Identifies the secret that signed the request.
        fingerprint: Fingerprint,
    },
    /// A token of an identity provider was exchanged for the role that is the parent.
    Provider {
        /// The name of the provider.
        name: String,
        /// The unique ID of the provider. A provider that is removed and added again has a new ID.
        id: String,
        /// The `sub` claim of the token.
        subject: String,
    },
}

/// The check that a session token has failed. The messages are for the server's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum Rejection {
    #[error("the token was sent with an access key that is not temporary")]
    NotTemporaryKey,
    #[error("the request contains several different tokens")]
    SeveralTokens,
    #[error("the token is longer than {TOKEN_MAX_BYTES} bytes")]
    Oversized,
    #[error("the token is malformed")]
    Malformed,
    #[error("the token has a format that this version cannot read")]
    UnknownFormat,
    #[error("the key or role of the session does not exist, is disabled or has expired")]
    NoParent,
    #[error("the token was altered, belongs to another access key, or its key or role was rotated")]
    NotAuthentic,
    #[error("the session was issued before a node was revoked")]
    NodeRevoked,
    #[error("the session has expired")]
    Expired,
    #[error("the session was issued in the future; check the clocks of the nodes")]
    NotYetValid,
    #[error("the session claims a role's attributes, but belongs to an access key")]
    NotARole,
    #[error("the key that assumed the role was deleted, disabled or rotated, or has expired")]
    CallingKeyRevoked,
    #[error("the identity provider of the session was removed")]
    ProviderRemoved,
    #[error("the identity provider no longer maps the user to a group or the role of the session")]
    MappingRemoved,
}

impl Session {
    /// A session that has not been issued yet, without a policy, claims or groups.
    pub fn new(parent: AccessKey, name: String, source: Source) -> Session {
        Session {
            parent,
            name,
            source,
            policy: None,
            claims: BTreeMap::new(),
            groups: Vec::new(),
            key: AccessKey(String::new()),
            parent_fingerprint: Fingerprint::default(),
            issued_ms: 0,
            expires_ms: 0,
        }
    }

    /// The authenticated holder of a role's session: the subject at the provider, or the key that assumed the role.
    pub fn subject(&self) -> Option<&str> {
        match &self.source {
            Source::Parent => None,
            Source::CallingKey { key, .. } => Some(key.as_str()),
            Source::Provider { subject, .. } => Some(subject),
        }
    }

    /// Describes the sender of the session's requests, for an audit trail.
    fn actor(&self) -> String {
        let Session { parent, name, .. } = self;
        match self.subject() {
            Some(subject) => format!("role {parent} (session {name} of {subject})"),
            None if name.is_empty() => format!("key {parent} (session)"),
            None => format!("key {parent} (session {name})"),
        }
    }

    /// Whether the parent is a role.
    pub fn is_of_role(&self) -> bool {
        self.source != Source::Parent
    }
}

/// Describes the sender of a request, for an audit trail. `signing_key` differs from `principal` if it signs as a user.
pub fn actor(principal: &AccessKey, signing_key: &AccessKey, session: Option<&Session>) -> String {
    let signer = session.map_or_else(|| format!("key {signing_key}"), Session::actor);
    if signing_key == principal { signer } else { format!("{signer} of user {principal}") }
}

/// The temporary access key with these random bits.
pub fn temporary_key(random: [u8; KEY_RANDOM_BYTES]) -> AccessKey {
    AccessKey(format!("{KEY_PREFIX}{:032X}", u128::from_be_bytes(random)))
}

/// Whether an access key ID has the form of a [`temporary_key`].
pub fn is_temporary_key(id: &str) -> bool {
    let is_random_part =
        |digits: &str| digits.len() == 2 * KEY_RANDOM_BYTES && digits.bytes().all(|byte| byte.is_ascii_hexdigit());
    id.strip_prefix(KEY_PREFIX).is_some_and(is_random_part)
}
