//! Issues [sessions](trellis_s3api::session). Nodes store nothing about them: [`token`] seals a session into the token
//! that its client sends, and `verify` checks it against the present state of its parent and its source.

mod cache;
pub mod mapping;
mod packing;
pub mod token;
mod verify;

use std::sync::Arc;

use trellis_cluster::Coordinator;
use trellis_env::boxed;
use trellis_s3api::bucket::{AccessKey, Secret};
use trellis_s3api::error::StoreError;
use trellis_s3api::session::{DURATION_MAX_S, Session, Source, TOKEN_MAX_BYTES, temporary_key};

use crate::common::cache::Cache;
use crate::{ClusterStore, write_failed};
use cache::TokenCache;
use token::{SessionKeys, fingerprint};

/// The credentials of a new session.
#[derive(Debug, Clone)]
pub struct TemporaryCredentials {
    /// The temporary access key ID.
    pub key: AccessKey,
    /// The secret of that key.
    pub secret: Secret,
    /// The session token.
    pub token: Secret,
    /// The expiry time, in milliseconds since the Unix epoch.
    pub expires_ms: u64,
}

/// Why a session could not be issued.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum IssueError {
    /// The token would exceed [`TOKEN_MAX_BYTES`].
    #[error(
        "the session token would have {bytes} bytes, but the limit is {TOKEN_MAX_BYTES}; shorten the session policy, or \
         keep fewer claims and groups"
    )]
    TooLarge {
        /// The length of the token.
        bytes: usize,
    },
    /// The parent or the calling key cannot be used.
    #[error("the access key or the role was deleted, disabled or rotated, or has expired")]
    NoParent,
    /// The cluster operation failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// The caches with which a node verifies sessions.
pub(crate) struct SessionCaches {
    tokens: TokenCache,
    /// The identity providers, by name.
    providers: Arc<Cache<String, Arc<verify::ProviderEntry>>>,
}

impl SessionCaches {
    pub(crate) fn new(coordinator: &Arc<Coordinator>) -> Self {
        SessionCaches { tokens: TokenCache::default(), providers: Arc::new(Cache::new(coordinator)) }
    }
}

impl ClusterStore {
    /// Issues a session of a role, whose trust policy the caller has checked. It expires after `duration_s`, or with
    /// the role or the calling key.
    pub async fn issue_session(&self, session: Session, duration_s: u64) -> Result<TemporaryCredentials, IssueError> {
        self.issue(session, duration_s, None).await
    }

    /// Like [`Self::issue_session`], for an access key that has signed the request with `secret`.
    pub async fn issue_key_session(
        &self,
        session: Session,
        duration_s: u64,
        secret: &Secret,
    ) -> Result<TemporaryCredentials, IssueError> {
        self.issue(session, duration_s, Some(secret)).await
    }

    /// The source of a session for which `key` has signed the request with `secret`.
    pub fn calling_key(&self, key: &AccessKey, secret: &Secret) -> Source {
        Source::CallingKey { key: key.clone(), fingerprint: fingerprint(secret) }
    }

    /// Makes this node read an identity provider again before it accepts a session of that provider.
    pub fn evict_provider(&self, name: &str) {
        self.sessions.providers.remove(&name.to_owned());
    }

    /// Whether a revoked node may know the secret of a session's parent or calling key. A secret that has been replaced
    /// counts as known, because the session may have been verified with a cached key.
    #[boxed]
    pub async fn is_exposed_session(&self, session: &Session) -> Result<bool, StoreError> {
        let last_revocation = self.keychain().state().history().last_revocation();
        if last_revocation == 0 {
            return Ok(false);
        }
        let mut keys = vec![(&session.parent, session.parent_fingerprint)];
        if let Source::CallingKey { key, fingerprint } = &session.source {
            keys.push((key, *fingerprint));
        }
        for (key, expected) in keys {
            let row = self.access_keys.key_row(key.as_str()).await?;
            let stored = row.and_then(|row| self.access_keys.stored_secret(&row));
            let is_safe =
                |(secret, generation)| generation >= last_revocation && fingerprint(&Secret(secret)) == expected;
            if !stored.is_some_and(is_safe) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    #[boxed]
    async fn issue<'a>(
        &'a self,
        mut session: Session,
        duration_s: u64,
        signing_secret: Option<&'a Secret>,
    ) -> Result<TemporaryCredentials, IssueError> {
        self.enter_identity_format().await?;
        // With a clock that is ahead, the session would last too long.
        session.issued_ms = self.coordinator.creation_ms().await.map_err(write_failed)?;
        // The cache is refreshed, because a client would keep using a token under a replaced secret until it expires.
        let parent = self.access_keys.look_up_key(&session.parent).await?;
        let parent = parent.filter(|parent| parent.has_secret && verify::fits_parent(&session, &parent.identity));
        let parent_secret = parent.ok_or(IssueError::NoParent)?.credential.secret;
        // The key may have been rotated since it signed the request, and its old secret must not obtain a new session.
        if !session.is_of_role() && signing_secret != Some(&parent_secret) {
            return Err(IssueError::NoParent);
        }
        session.expires_ms = self.expiry_ms(&session, duration_s).await?;
        let mut random = [0; 16];
        self.coordinator.env.random.fill(&mut random);
        let key = temporary_key(random);
        let generation = self.keychain().generation();
        let keys = SessionKeys {
            cluster_key: &self.access_keys.wrapping.generations()[generation as usize].sessions,
            parent_secret: &parent_secret,
            key: &key,
        };
        let secret = keys.secret();
        let token = keys.seal(generation, &session);
        if token.len() > TOKEN_MAX_BYTES {
            return Err(IssueError::TooLarge { bytes: token.len() });
        }
        Ok(TemporaryCredentials { key, secret, token: Secret(token), expires_ms: session.expires_ms })
    }

    /// The expiry of a new session. Clients renew their credentials by it, so it is not later than that of the keys.
    async fn expiry_ms(&self, session: &Session, duration_s: u64) -> Result<u64, IssueError> {
        let mut expires_ms = session.issued_ms.saturating_add(duration_s.min(DURATION_MAX_S) * 1000);
        let calling_key = match &session.source {
            Source::CallingKey { key, .. } => Some(key),
            Source::Parent | Source::Provider { .. } => None,
        };
        for key in [Some(&session.parent), calling_key].into_iter().flatten() {
            let cached = self.access_keys.cached_key(key).await?.ok_or(IssueError::NoParent)?;
            expires_ms = expires_ms.min(cached.expires_ms.unwrap_or(u64::MAX));
        }
        if expires_ms > session.issued_ms { Ok(expires_ms) } else { Err(IssueError::NoParent) }
    }
}
