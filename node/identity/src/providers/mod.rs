//! OpenID Connect providers: the issuers whose tokens the cluster accepts.
//!
//! A provider is an entry, a small named record that is replicated like an access key. A session names the provider and
//! its ID, so removing a provider ends its sessions, and adding it again does not revive them.

mod cache;
mod discovery;
mod messages;
mod settings;
pub(crate) mod transport;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::Request;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use trellis_env::hex::hex;
use trellis_s3api::error::StoreError;
use trellis_store::StoredEntry;
use trellis_store::access::identity::{Holder, PROVIDERS as ENTRY_KIND};

use crate::jwt::{self, KeySet, Token};
use crate::snapshot::Rows;
use crate::{Identity, IdentityError, arn};
pub(crate) use cache::ProviderState;
pub use discovery::Endpoints;
pub use messages::{NewProvider, ProviderChange, ProviderReport, ProviderSecret};
pub use settings::ProviderSettings;
use transport::Fetched;

const NAME_MAX_BYTES: usize = 64;
/// As on AWS.
const PROVIDERS_MAX: usize = 100;
const CLIENT_SECRET: &str = "client secret";
const BEARER_TOKEN: &str = "bearer token";

/// A provider, as it is stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Provider {
    /// The name that operators use.
    pub name: String,
    /// A random ID, which sessions refer to.
    pub id: String,
    /// The settings.
    pub settings: ProviderSettings,
    pub(crate) created_ms: u64,
    /// Increases with each change, after which all nodes discard the keys in their memory.
    revision: u64,
    /// Encrypted like the secret of an access key, in base64.
    client_secret: Option<String>,
    /// Encrypted like `client_secret`.
    bearer_token: Option<String>,
}

impl Provider {
    /// The ARN by which trust policies refer to the provider.
    pub fn arn(&self) -> String {
        arn::of_provider(&self.settings.issuer)
    }

    /// Whether nodes contact the provider at all.
    pub(crate) fn is_fetched(&self) -> bool {
        self.settings.keys.is_none() || self.settings.uses_discovery()
    }

    /// The keys in the settings, if there are any.
    fn static_keys(&self) -> Option<KeySet> {
        let keys = self.settings.keys.as_ref()?;
        Some(KeySet::parse(keys).unwrap_or_default())
    }

    /// The context that an encrypted secret is bound to. No access key has such an ID.
    fn secret_context(&self, kind: &str) -> String {
        format!("provider {} {kind}", self.id)
    }
}

impl Identity {
    /// All providers, ordered by name. The list can be as old as the cache period.
    pub async fn providers(&self) -> Result<Vec<Arc<Provider>>, IdentityError> {
        Ok(self.providers_within(self.cache_period()).await?.to_vec())
    }

    /// The provider with this name. It can be as old as the cache period.
    pub async fn provider(&self, name: &str) -> Result<Arc<Provider>, IdentityError> {
        let provider = self.find_provider(&|provider| provider.name == name).await?;
        provider.ok_or_else(|| no_such_provider(name))
    }

    /// Looks for a provider in the cache, and then in the cluster, so that a new one works on all nodes at once.
    pub(crate) async fn find_provider(
        &self,
        is_match: &(dyn Fn(&Provider) -> bool + Sync),
    ) -> Result<Option<Arc<Provider>>, StoreError> {
        for max_age in [self.cache_period(), Duration::ZERO] {
            let providers = self.providers_within(max_age).await?;
            if let Some(provider) = providers.iter().find(|provider| is_match(provider)) {
                return Ok(Some(provider.clone()));
            }
        }
        Ok(None)
    }

    pub(crate) async fn providers_within(&self, max_age: Duration) -> Result<Rows<Provider>, StoreError> {
        let scan = async {
            let entries = self.store().entries(ENTRY_KIND).await?;
            // A provider with settings from a later release accepts no tokens, because they may restrict it.
            let providers = entries.iter().filter_map(|(_, text)| serde_json::from_slice(text).ok());
            Ok(providers.collect())
        };
        self.0.providers.get(max_age, Box::pin(scan)).await
    }

    /// Describes all providers.
    pub async fn provider_reports(&self) -> Result<Vec<ProviderReport>, IdentityError> {
        let mut reports = Vec::new();
        for provider in self.providers_within(Duration::ZERO).await?.iter() {
            reports.push(self.report(provider).await?);
        }
        Ok(reports)
    }

    /// Describes one provider.
    pub async fn provider_report(&self, name: &str) -> Result<ProviderReport, IdentityError> {
        self.report(&self.stored_provider(name).await?.0).await
    }

    /// Adds a provider, and fetches its keys.
    pub async fn add_provider(&self, request: NewProvider) -> Result<ProviderReport, IdentityError> {
        self.validate_provider(&request).await?;
        let existing = self.providers_within(Duration::ZERO).await?;
        let arn = arn::of_provider(&request.settings.issuer);
        let is_duplicate = |other: &&Arc<Provider>| other.name == request.name || other.arn() == arn;
        if let Some(other) = existing.iter().find(is_duplicate) {
            return Err(IdentityError::Exists(format!(
                "the provider {0} already exists with the issuer {1}; change it with `trellis provider set {0}`",
                other.name, other.settings.issuer
            )));
        }
        if existing.len() >= PROVIDERS_MAX {
            return Err(IdentityError::Invalid(format!(
                "a cluster can have at most {PROVIDERS_MAX} providers; remove one first"
            )));
        }
        self.check_mappings(&request, None).await?;
        self.store().enter_identity_format().await?;
        self.store().remove_stale_labels(&Holder::Provider(request.name.clone())).await?;
        let provider = Provider {
            name: request.name.clone(),
            id: hex(&self.env().random_id()),
            settings: ProviderSettings::default(),
            created_ms: self.now_ms(),
            revision: 0,
            client_secret: None,
            bearer_token: None,
        };
        self.save_provider(provider, request, None).await
    }

    /// Replaces the settings of a provider, and fetches its keys. Sessions that lose a mapping become invalid.
    pub async fn change_provider(&self, name: &str, change: ProviderChange) -> Result<ProviderReport, IdentityError> {
        let (provider, entry) = self.stored_provider(name).await?;
        if change.settings.issuer != provider.settings.issuer {
            return Err(IdentityError::Invalid(format!(
                "the issuer of the provider {name} is {}, and cannot be changed; add another provider instead",
                provider.settings.issuer
            )));
        }
        let request = change.with_name(name.to_owned());
        self.validate_provider(&request).await?;
        self.check_mappings(&request, Some(&provider.settings)).await?;
        self.save_provider(provider, request, Some(entry)).await
    }

    /// Whether a change would leave a provider as it is. Only the node can tell, because secrets are never shown.
    pub async fn provider_matches(&self, name: &str, change: ProviderChange) -> Result<bool, IdentityError> {
        let (provider, _) = self.stored_provider(name).await?;
        let is_kept = |new: &Option<ProviderSecret>, stored: Option<String>| {
            new.as_ref().is_none_or(|new| new.0 == stored.unwrap_or_default())
        };
        Ok(provider.settings == change.settings
            && is_kept(&change.client_secret, self.client_secret(&provider)?)
            && is_kept(&change.bearer_token, self.bearer_token(&provider)?))
    }

    /// Removes a provider, which ends all sessions that its tokens have started.
    pub async fn remove_provider(&self, name: &str) -> Result<(), IdentityError> {
        let entry = self.provider_entry(name).await?;
        let store = self.store();
        if let Some(keys) = store.entry(cache::ENTRY_KIND, name).await? {
            // If a node stores keys concurrently, they remain unused, because they name the provider's ID.
            (store.change_entry(cache::ENTRY_KIND, name, Some(keys.written_by), None)).await?;
        }
        let result = store.change_entry(ENTRY_KIND, name, Some(entry.written_by), None).await;
        self.0.providers.invalidate();
        store.evict_provider(name);
        if !result? {
            return Err(concurrent_change(name));
        }
        store.remove_labels_after(&Holder::Provider(name.to_owned())).await;
        Ok(())
    }

    /// Fails if a provider maps a claim to this group. Without the group, all requests of those sessions would be denied.
    pub async fn check_group_is_unmapped(&self, group: &str) -> Result<(), IdentityError> {
        let providers = self.providers_within(Duration::ZERO).await?;
        let maps_group =
            |provider: &&Arc<Provider>| provider.settings.groups.values().flatten().any(|name| name == group);
        match providers.iter().find(maps_group) {
            Some(provider) => Err(IdentityError::Conflict(format!(
                "the provider {0} maps a claim to the group {group}; change that first with `trellis provider set {0} --map-group`",
                provider.name
            ))),
            None => Ok(()),
        }
    }

    /// The endpoints for console sign-in.
    pub async fn endpoints(&self, provider: &Arc<Provider>) -> Result<Endpoints, IdentityError> {
        (self.read_published(provider, |published| Ok(published.endpoints.clone()))).await
    }

    /// Sends a request to a provider, with its certificate authorities. The time and the size of the response are
    /// limited, but the number of requests is not.
    pub async fn send(&self, provider: &Provider, request: Request<Full<Bytes>>) -> Result<Fetched, IdentityError> {
        let state = self.state_of(provider);
        let response = transport::send(self.env(), &*state.transport, request, transport::SIGN_IN_TIMEOUT).await;
        response.map_err(IdentityError::Provider)
    }

    /// The client secret for console sign-in.
    pub fn client_secret(&self, provider: &Provider) -> Result<Option<String>, IdentityError> {
        self.decrypt(provider, CLIENT_SECRET, provider.client_secret.as_deref())
    }

    /// The bearer token for fetching the keys.
    pub fn bearer_token(&self, provider: &Provider) -> Result<Option<String>, IdentityError> {
        self.decrypt(provider, BEARER_TOKEN, provider.bearer_token.as_deref())
    }

    pub(crate) async fn check_signature(
        &self,
        provider: &Arc<Provider>,
        token: &Token<'_>,
    ) -> Result<(), IdentityError> {
        match provider.static_keys() {
            Some(keys) => token.check_signature(&keys),
            None => (self.read_published(provider, |published| token.check_signature(&published.keys))).await,
        }
    }

    async fn validate_provider(&self, request: &NewProvider) -> Result<(), IdentityError> {
        request.validate().map_err(IdentityError::Invalid)?;
        let settings = &request.settings;
        if let Some(text) = &settings.ca {
            transport::check_ca(self.env(), text).map_err(|error| IdentityError::Invalid(error.to_string()))?;
        }
        // A missing group would deny all requests of the sessions that have it.
        let groups = self.store().groups().await?;
        let is_missing = |name: &&String| groups.iter().all(|(existing, _)| existing != *name);
        match settings.groups.values().flatten().find(is_missing) {
            Some(name) => Err(IdentityError::Invalid(format!(
                "there is no group {name}; create it with `trellis group create` first"
            ))),
            None => Ok(()),
        }
    }

    /// Applies a validated request, on the condition that the entry is still `previous`.
    async fn save_provider(
        &self,
        mut provider: Provider,
        request: NewProvider,
        previous: Option<StoredEntry>,
    ) -> Result<ProviderReport, IdentityError> {
        if let Some(ProviderSecret(secret)) = &request.client_secret {
            provider.client_secret = self.encrypt(&provider, CLIENT_SECRET, secret);
        }
        if let Some(ProviderSecret(token)) = &request.bearer_token {
            provider.bearer_token = self.encrypt(&provider, BEARER_TOKEN, token);
        }
        provider.settings = request.settings;
        provider.revision += 1;
        let json = serde_json::to_vec(&provider).expect("all of its keys are strings");
        let expected = previous.map(|entry| entry.written_by);
        let text = Some(json[..].into());
        let result = self.store().change_entry(ENTRY_KIND, &provider.name, expected, text).await;
        self.0.providers.invalidate();
        self.store().evict_provider(&provider.name);
        if !result? {
            return Err(concurrent_change(&provider.name));
        }
        let warning = self.refresh(&provider).await.err().map(|error| error.to_string());
        Ok(ProviderReport { warning, ..self.report(&provider).await? })
    }

    pub(crate) async fn report(&self, provider: &Provider) -> Result<ProviderReport, IdentityError> {
        let (keys, keys_fetched_ms) = match provider.static_keys() {
            Some(keys) => (Some(keys), None),
            None => {
                let fetch = self.newest_fetch(provider).await?;
                fetch.map(|fetch| (fetch.published.keys, fetch.fetched_ms)).unzip()
            }
        };
        Ok(ProviderReport {
            name: provider.name.clone(),
            arn: provider.arn(),
            settings: provider.settings.clone(),
            has_client_secret: provider.client_secret.is_some(),
            has_bearer_token: provider.bearer_token.is_some(),
            key_ids: keys.unwrap_or_default().ids(),
            keys_fetched_ms,
            warning: None,
        })
    }

    /// Reads a provider from a quorum.
    pub(crate) async fn stored_provider(&self, name: &str) -> Result<(Provider, StoredEntry), IdentityError> {
        let entry = self.provider_entry(name).await?;
        let provider = serde_json::from_slice(&entry.text).map_err(|_| {
            IdentityError::Conflict(format!(
                "the provider {name} was set by a newer version of Trellis; upgrade this node"
            ))
        })?;
        Ok((provider, entry))
    }

    async fn provider_entry(&self, name: &str) -> Result<StoredEntry, IdentityError> {
        let entry = if name.len() <= NAME_MAX_BYTES { self.store().entry(ENTRY_KIND, name).await? } else { None };
        entry.ok_or_else(|| no_such_provider(name))
    }

    /// `None` for an empty secret.
    fn encrypt(&self, provider: &Provider, kind: &str, secret: &str) -> Option<String> {
        let wrap = || self.store().wrap_secret(&provider.secret_context(kind), secret);
        (!secret.is_empty()).then(|| base64_simd::STANDARD.encode_to_string(&wrap()[..]))
    }

    fn decrypt(&self, provider: &Provider, kind: &str, stored: Option<&str>) -> Result<Option<String>, IdentityError> {
        let Some(stored) = stored else { return Ok(None) };
        let wrapped = base64_simd::STANDARD.decode_to_vec(stored).unwrap_or_default();
        match self.store().unwrap_secret(&provider.secret_context(kind), &wrapped) {
            Some(secret) => Ok(Some(secret)),
            None => {
                let message = format!("the {kind} of the provider {} cannot be decrypted", provider.name);
                Err(StoreError::Internal(message).into())
            }
        }
    }
}

/// Parses the content of a file with a JWK set.
pub fn parse_key_set(text: &str) -> Result<Value, String> {
    let json = serde_json::from_str(text).map_err(|error| format!("the key set is not JSON: {error}"))?;
    KeySet::parse(&json).map_err(|problem| format!("the key set is invalid: {problem}"))?;
    Ok(json)
}

fn no_such_provider(name: &str) -> IdentityError {
    IdentityError::NotFound(format!(
        "there is no provider {}; run `trellis provider list` to see the existing providers",
        jwt::quoted(name)
    ))
}

fn concurrent_change(name: &str) -> IdentityError {
    IdentityError::Conflict(format!(
        "the provider {name} was modified concurrently, so nothing was changed; retry the command"
    ))
}
