//! The tokens that this node has opened recently.
//!
//! The cache saves only computation: decryption, key derivation and the parsing of the session policy. Everything that
//! can end a session is checked for each request.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use trellis_locks::{Mutex, MutexGuard};
use trellis_s3api::access::identity::{self, Attached, Identity, IdentityPolicy};
use trellis_s3api::bucket::{AccessKey, Secret};
use trellis_s3api::session::{Fingerprint, Rejection, Session, Source};

use super::token::fingerprint;

/// The limit on the total weight of the cached tokens, which is mostly the length of their text and their policies. An
/// entry takes a few times its weight in memory.
const WEIGHT_MAX_BYTES: usize = 2 << 20;
/// The weight of an entry in addition to those lengths.
const ENTRY_WEIGHT_BYTES: usize = 256;

/// An authentic token with its content.
pub(super) struct OpenedToken {
    text: String,
    pub generation: u32,
    /// The secret with which the token was opened.
    pub parent_secret: Secret,
    /// The secret of the temporary access key.
    pub secret: Secret,
    pub session: Arc<Session>,
    policy: Option<Arc<IdentityPolicy>>,
    /// The secret of the calling key, once it has matched the fingerprint in the token.
    calling_secret: OnceLock<Secret>,
    /// The last identity of the parent, and the session's identity that was built from it.
    identities: Mutex<Option<(Arc<Identity>, Arc<Identity>)>>,
}

/// Opened tokens by their temporary access keys.
#[derive(Default)]
pub(super) struct TokenCache(Mutex<Entries>);

#[derive(Default)]
struct Entries {
    tokens: BTreeMap<AccessKey, Arc<OpenedToken>>,
    weight_bytes: usize,
}

impl OpenedToken {
    pub(super) fn new(
        text: &str,
        generation: u32,
        (parent_secret, secret): (Secret, Secret),
        session: Session,
    ) -> Result<OpenedToken, Rejection> {
        // The policy was valid on the node that issued the token, which may run a later version.
        let policy = session.policy.as_deref().map(IdentityPolicy::parse).transpose();
        Ok(OpenedToken {
            text: text.to_owned(),
            generation,
            parent_secret,
            secret,
            policy: policy.map_err(|_| Rejection::UnknownFormat)?.map(Arc::new),
            session: Arc::new(session),
            calling_secret: OnceLock::new(),
            identities: Mutex::default(),
        })
    }

    /// Whether `secret` is the one with which the calling key assumed the role. `expected` is its fingerprint.
    pub(super) fn is_calling_secret(&self, secret: Secret, expected: &Fingerprint) -> bool {
        if let Some(known) = self.calling_secret.get() {
            return *known == secret;
        }
        let is_match = fingerprint(&secret) == *expected;
        if is_match {
            self.calling_secret.get_or_init(|| secret);
        }
        is_match
    }

    /// The identity of the session, given the present identity of its parent and its present groups with their policies.
    pub(super) fn identity(
        &self,
        parent: Arc<Identity>,
        group_names: Vec<String>,
        groups: Vec<Attached>,
    ) -> Arc<Identity> {
        let mut identities = self.identities.lock();
        if let Some((last_parent, identity)) = &*identities
            && Arc::ptr_eq(last_parent, &parent)
            && let Some(session) = &identity.session
            && session.group_names == group_names
            && are_same_policies(&session.groups, &groups)
        {
            return Arc::clone(identity);
        }
        let mut session = identity::Session {
            name: self.session.name.clone(),
            policy: self.policy.clone(),
            groups,
            claims: self.session.claims.clone(),
            group_names,
        };
        if let Source::Provider { name, subject, .. } = &self.session.source {
            session = session.with_user(name, subject);
        }
        let identity = Arc::new(parent.with_session(session));
        *identities = Some((parent, Arc::clone(&identity)));
        identity
    }

    fn weight_bytes(&self) -> usize {
        self.text.len() + self.session.policy.as_ref().map_or(0, String::len) + ENTRY_WEIGHT_BYTES
    }
}

fn are_same_policies(left: &[Attached], right: &[Attached]) -> bool {
    let address = |attached: &Attached| attached.policy.as_ref().map(Arc::as_ptr);
    left.iter().map(address).eq(right.iter().map(address))
}

impl TokenCache {
    pub(super) fn get(&self, key: &AccessKey, text: &str) -> Option<Arc<OpenedToken>> {
        self.lock().tokens.get(key).filter(|token| token.text == text).cloned()
    }

    /// Adds a token. If the cache is full, it evicts the successors of the new key, which are random entries.
    pub(super) fn insert(&self, token: Arc<OpenedToken>) {
        let mut entries = self.lock();
        let key = token.session.key.clone();
        entries.remove(&key);
        while entries.weight_bytes + token.weight_bytes() > WEIGHT_MAX_BYTES {
            let mut successors = entries.tokens.range(&key..).chain(&entries.tokens);
            let Some(victim) = successors.next().map(|(victim, _)| victim.clone()) else {
                return;
            };
            entries.remove(&victim);
        }
        entries.weight_bytes += token.weight_bytes();
        entries.tokens.insert(key, token);
    }

    fn lock(&self) -> MutexGuard<'_, Entries> {
        self.0.lock()
    }
}

impl Entries {
    fn remove(&mut self, key: &AccessKey) {
        self.weight_bytes -= self.tokens.remove(key).map_or(0, |token| token.weight_bytes());
    }
}
