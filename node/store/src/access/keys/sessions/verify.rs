//! Verifies the token of a request. With warm caches, that needs no round trip.
//!
//! Expiry depends on clocks. A node whose clock is not confirmed issues no session, because it could last too long. If
//! its clock is ahead, it also rejects sessions early, while other nodes still accept them.

use std::sync::Arc;

use serde::Deserialize;
use trellis_env::boxed;
use trellis_s3api::access::identity::{Identity, Signer};
use trellis_s3api::bucket::AccessKey;
use trellis_s3api::error::StoreError;
use trellis_s3api::session::{Rejection, Session, Source};
use trellis_s3api::store::{ObjectStore, SessionError, SessionSigner};

use super::cache::OpenedToken;
use super::mapping::Mappings;
use super::token::{SessionKeys, Token};
use crate::ClusterStore;
use crate::api::entries;
use crate::common::cache::Lookup;
use crate::common::support::CoordinatorExt;

/// The kind of the entries of identity providers.
const PROVIDERS: &str = "provider";
/// How far the time of issue may be ahead of this node's clock. Signatures have the same tolerance.
const ISSUE_SKEW_MAX_MS: u64 = 15 * 60 * 1000;

/// The part of a provider's entry that sessions depend on.
#[derive(Deserialize)]
pub(super) struct ProviderEntry {
    id: String,
    #[serde(default)]
    settings: Mappings,
}

/// Whether a session has only the attributes that its kind of parent can have. Otherwise, an access key and a former
/// cluster secret would be enough to forge a session with any claims and groups.
pub(super) fn fits_parent(session: &Session, parent: &Identity) -> bool {
    if parent.is_role {
        session.is_of_role()
    } else {
        !session.is_of_role() && session.claims.is_empty() && session.groups.is_empty()
    }
}

impl ClusterStore {
    /// The secret and the permissions of the temporary access key `key`, if `text` is its token and is valid.
    #[boxed]
    pub(crate) async fn verify_session<'a>(
        &'a self,
        key: &'a AccessKey,
        text: &'a str,
    ) -> Result<SessionSigner, SessionError> {
        let token = match self.sessions.tokens.get(key, text) {
            Some(token) => token,
            None => self.open_token(key, text).await?,
        };
        let session = &token.session;
        self.check_lifetime(session)?;
        let parent = self.access_keys.find_session_parent(&session.parent).await?;
        let Signer { mut credential, identity } = parent.ok_or(Rejection::NoParent)?;
        if credential.secret != token.parent_secret {
            return Err(Rejection::NotAuthentic.into());
        }
        let identity = identity.unwrap_or_default();
        if !fits_parent(session, &identity) {
            return Err(Rejection::NotARole.into());
        }
        let group_names = self.check_source(&token).await?;
        let groups = if group_names.is_empty() { Vec::new() } else { self.group_policies(&group_names).await? };
        // This check is last, because a node that has missed a revocation learns of it during the lookups.
        if token.generation < self.keychain().state().history().last_revocation() {
            return Err(Rejection::NodeRevoked.into());
        }
        credential.secret.0.clone_from(&token.secret.0);
        let identity = Some(token.identity(identity, group_names, groups));
        Ok(SessionSigner { signer: Signer { credential, identity }, session: Arc::clone(session) })
    }

    #[boxed]
    async fn open_token<'a>(&'a self, key: &'a AccessKey, text: &'a str) -> Result<Arc<OpenedToken>, SessionError> {
        let token = Token::parse(text)?;
        let parent = token.parent.clone();
        let result = self.open_with_cached_parent(key, text, token).await;
        if !matches!(result, Err(SessionError::Rejected(Rejection::NotAuthentic))) {
            return result;
        }
        // The token may have been issued just after the parent was rotated through another node.
        self.access_keys.look_up_key(&parent).await?;
        self.open_with_cached_parent(key, text, Token::parse(text)?).await
    }

    async fn open_with_cached_parent(
        &self,
        key: &AccessKey,
        text: &str,
        token: Token,
    ) -> Result<Arc<OpenedToken>, SessionError> {
        let parent = self.access_keys.find_session_parent(&token.parent).await?;
        let parent_secret = parent.ok_or(Rejection::NoParent)?.credential.secret;
        let generation = token.generation;
        let generations = self.access_keys.wrapping.generations();
        let Some(derived_keys) = generations.get(generation as usize) else {
            // During a rotation, another node can switch to the next secret first.
            return Err(if generation as usize == generations.len() {
                StoreError::Unavailable("the cluster secret is being rotated".to_owned()).into()
            } else {
                Rejection::NotAuthentic.into()
            });
        };
        let keys = SessionKeys { cluster_key: &derived_keys.sessions, parent_secret: &parent_secret, key };
        let session = keys.open(token)?;
        let secret = keys.secret();
        let token = Arc::new(OpenedToken::new(text, generation, (parent_secret, secret), session)?);
        self.sessions.tokens.insert(Arc::clone(&token));
        Ok(token)
    }

    /// Checks the times of a session. A node whose clock is not confirmed uses the latest clock of its peers, so a
    /// clock that is behind does not extend sessions.
    fn check_lifetime(&self, session: &Session) -> Result<(), Rejection> {
        let now_ms = self.coordinator.creation_us() / 1000;
        if now_ms >= session.expires_ms {
            return Err(Rejection::Expired);
        }
        if session.issued_ms > now_ms.saturating_add(ISSUE_SKEW_MAX_MS) { Err(Rejection::NotYetValid) } else { Ok(()) }
    }

    /// Checks that the credential which was exchanged for the session is still valid, and returns the session's groups.
    async fn check_source(&self, token: &OpenedToken) -> Result<Vec<String>, SessionError> {
        match &token.session.source {
            Source::Parent => Ok(Vec::new()),
            Source::CallingKey { key, fingerprint } => {
                let credential = self.signer(key).await?.map(|signer| signer.credential);
                let is_valid = credential.is_some_and(|found| token.is_calling_secret(found.secret, fingerprint));
                is_valid.then(Vec::new).ok_or(Rejection::CallingKeyRevoked.into())
            }
            Source::Provider { name, id, .. } => {
                let groups = |provider: Option<Arc<ProviderEntry>>| {
                    let provider = provider.filter(|provider| provider.id == *id).ok_or(Rejection::ProviderRemoved)?;
                    provider.settings.resolve(&token.session).ok_or(Rejection::MappingRemoved)
                };
                match groups(self.cached_provider(name).await) {
                    Ok(groups) => Ok(groups),
                    // The session may have been issued just after the provider was changed through another node.
                    Err(_) => Ok(groups(self.look_up_provider(name).await?)?),
                }
            }
        }
    }

    async fn cached_provider(&self, name: &String) -> Option<Arc<ProviderEntry>> {
        match self.sessions.providers.get(name).await {
            Lookup::Fresh(provider) => Some(provider),
            Lookup::NeedsRefresh(provider) => {
                let this = self.clone();
                let name = name.clone();
                let refresh = async move { this.look_up_provider(&name).await.map(drop) };
                self.coordinator.spawn_refresh("provider-renewal", refresh);
                Some(provider)
            }
            Lookup::Miss => None,
        }
    }

    #[boxed]
    async fn look_up_provider<'a>(&'a self, name: &'a str) -> Result<Option<Arc<ProviderEntry>>, StoreError> {
        let providers = &self.sessions.providers;
        let name = name.to_owned();
        let (entry, reading) = providers.read(entries::get(&self.coordinator, PROVIDERS, &name)).await?;
        let provider = entry.and_then(|entry| serde_json::from_slice::<ProviderEntry>(&entry.text).ok()).map(Arc::new);
        match &provider {
            Some(provider) => providers.insert(name, Arc::clone(provider), reading),
            None => providers.remove(&name),
        }
        Ok(provider)
    }
}
