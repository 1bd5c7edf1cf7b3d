//! Keeps what providers publish up to date, in memory and in the cluster.
//!
//! Each node fetches from each provider hourly. A request causes a fetch only if the copy in memory cannot serve it,
//! and at most once a minute. The copy in the cluster lets a node that restarts verify tokens while the provider is
//! down. It is written only if its content has changed or a request has used a newer copy, so an idle node writes
//! nothing.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::sync::{OwnedMutexGuard, oneshot};
use trellis_locks::Mutex;
use trellis_s3api::error::StoreError;

use super::discovery::{Discovery, Published};
use super::transport::Transport;
use super::{Provider, ProviderSettings};
use crate::{Identity, IdentityError};

/// The kind of the entries that store the copies, by the name of the provider.
pub(super) const ENTRY_KIND: &str = "provider-keys";
const REFRESH_INTERVAL: Duration = Duration::from_secs(3600);
/// How long a copy is used while the provider is unreachable.
const LIFETIME: Duration = Duration::from_secs(86_400);
/// The minimum time between two fetches that requests cause.
const DEMAND_INTERVAL: Duration = Duration::from_secs(60);

/// The result of a fetch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Fetch {
    /// A digest of the settings that determine where the content comes from.
    source: String,
    /// The revision of the provider. After a change, an earlier copy is used only if no fetch succeeds.
    revision: u64,
    pub(super) fetched_ms: u64,
    pub(super) published: Published,
}

/// This node's state for one revision of a provider.
pub(crate) struct ProviderState {
    pub(super) transport: Arc<dyn Transport>,
    memory: Mutex<Memory>,
    /// Held during a fetch, so that concurrent requests share it.
    fetching: Arc<tokio::sync::Mutex<Attempts>>,
}

#[derive(Default)]
struct Memory {
    latest: Option<Arc<Fetch>>,
    /// Whether a request has already caused `latest` to be stored.
    is_stored: bool,
}

#[derive(Default)]
struct Attempts {
    /// When a request last caused a fetch, in monotonic time.
    demanded_at: Option<Duration>,
    /// Why the last fetch failed.
    error: Option<String>,
}

impl ProviderState {}

impl Identity {
    /// Fetches from all providers once an hour, until the node stops.
    pub async fn refresh_providers(self) {
        loop {
            self.env().clock.sleep(REFRESH_INTERVAL).await;
            // Without a quorum, no session can be issued anyway.
            let Ok(providers) = self.providers().await else {
                continue;
            };
            self.states().retain(|(id, revision), _| {
                (providers.iter()).any(|provider| provider.id == *id && provider.revision == *revision)
            });
            for provider in providers {
                // A failure is logged, and the previous copy stays in use.
                let _ = self.refresh(&provider).await;
            }
        }
    }

    /// Fetches from a provider now, for an operator or on schedule.
    pub(crate) async fn refresh(&self, provider: &Provider) -> Result<(), IdentityError> {
        if !provider.is_fetched() {
            return Ok(());
        }
        let state = self.state_of(provider);
        let mut attempts = state.fetching.lock().await;
        self.fetch(provider, &state, &mut attempts).await;
        (attempts.error.clone()).map_or(Ok(()), |problem| Err(IdentityError::Provider(problem)))
    }

    /// Applies `read` to what the provider publishes. If that fails, the provider may have rotated its keys, so `read`
    /// is retried after a fetch.
    pub(super) async fn read_published<T>(
        &self,
        provider: &Arc<Provider>,
        read: impl Fn(&Published) -> Result<T, IdentityError>,
    ) -> Result<T, IdentityError> {
        let state = self.state_of(provider);
        let read_recent = || {
            let fetch = self.latest_within(&state, REFRESH_INTERVAL);
            let fetch = fetch.filter(|fetch| fetch.revision >= provider.revision)?;
            let value = read(&fetch.published).ok()?;
            self.store_after_use(provider, &state);
            Some(value)
        };
        if let Some(value) = read_recent() {
            return Ok(value);
        }
        let attempts = state.fetching.clone().lock_owned().await;
        if self.latest_within(&state, LIFETIME).is_none()
            && let Some(stored) = self.stored_fetch(provider).await?
        {
            *state.memory.lock() = Memory { latest: Some(Arc::new(stored)), is_stored: true };
        }
        if let Some(value) = read_recent() {
            return Ok(value);
        }
        let error = self.fetch_on_demand(provider, &state, attempts).await;
        let result = (self.latest_within(&state, LIFETIME)).map(|fetch| read(&fetch.published));
        match (result, error) {
            (Some(Ok(value)), _) => {
                self.store_after_use(provider, &state);
                Ok(value)
            }
            (Some(Err(rejection)), None) => Err(rejection),
            (Some(Err(rejection)), Some(problem)) => {
                Err(IdentityError::Provider(format!("{rejection}, and newer keys could not be fetched: {problem}")))
            }
            (None, problem) => Err(IdentityError::Provider(
                problem.unwrap_or_else(|| "the keys of the provider are more than a day old".to_owned()),
            )),
        }
    }

    /// The newest copy that this node has or can read from the cluster.
    pub(super) async fn newest_fetch(&self, provider: &Provider) -> Result<Option<Fetch>, StoreError> {
        let in_memory = self.state_of(provider).memory.lock().latest.as_deref().cloned();
        let copies = self.stored_fetch(provider).await?.into_iter().chain(in_memory);
        Ok(copies.max_by_key(|fetch| fetch.fetched_ms))
    }

    pub(super) fn state_of(&self, provider: &Provider) -> Arc<ProviderState> {
        let mut states = self.states();
        // A request that started before a change keeps the state of its own revision, which holds its rate limit.
        let state = states.entry((provider.id.clone(), provider.revision)).or_insert_with(|| {
            Arc::new(ProviderState {
                transport: (self.0.connector)(&provider.settings),
                memory: Mutex::default(),
                fetching: Arc::default(),
            })
        });
        state.clone()
    }

    /// A copy from the future, which a wrong clock produces, ages like one from the past.
    fn latest_within(&self, state: &ProviderState, max_age: Duration) -> Option<Arc<Fetch>> {
        let latest = state.memory.lock().latest.clone();
        latest.filter(|fetch| Duration::from_millis(self.now_ms().abs_diff(fetch.fetched_ms)) < max_age)
    }

    /// Fetches unless a request has done so within the last minute. Returns the error of the last fetch.
    async fn fetch_on_demand(
        &self,
        provider: &Arc<Provider>,
        state: &Arc<ProviderState>,
        mut attempts: OwnedMutexGuard<Attempts>,
    ) -> Option<String> {
        let now = self.env().clock.monotonic();
        let is_too_soon = (attempts.demanded_at).is_some_and(|previous| now < previous + DEMAND_INTERVAL);
        if is_too_soon {
            return attempts.error.clone();
        }
        attempts.demanded_at = Some(now);
        // The fetch is a separate task. Otherwise a client could use up each minute's attempt by disconnecting.
        let (sender, receiver) = oneshot::channel();
        let this = self.clone();
        let provider = provider.clone();
        let state = state.clone();
        let task = async move {
            this.fetch(&provider, &state, &mut attempts).await;
            let _ = sender.send(attempts.error.clone());
        };
        self.env().spawner.spawn("providers", Box::pin(task));
        receiver.await.unwrap_or_default()
    }

    async fn fetch(&self, provider: &Provider, state: &ProviderState, attempts: &mut Attempts) {
        let fetched_ms = self.now_ms();
        let published = match self.download(provider, state).await {
            Ok(published) => published,
            Err(error) => {
                tracing::warn!(provider = provider.name, error, "cannot fetch from an identity provider");
                attempts.error = Some(error);
                return;
            }
        };
        let fetch = Arc::new(Fetch { source: source(provider), revision: provider.revision, fetched_ms, published });
        attempts.error = None;
        *state.memory.lock() = Memory { latest: Some(fetch.clone()), is_stored: false };
        self.store_fetch(&provider.name, &fetch, Duration::MAX).await;
    }

    async fn download(&self, provider: &Provider, state: &ProviderState) -> Result<Published, String> {
        let discovery = Discovery {
            env: self.env(),
            transport: &*state.transport,
            settings: &provider.settings,
            bearer_token: self.bearer_token(provider).map_err(|error| error.to_string())?,
        };
        discovery.fetch().await
    }

    /// Renews the copy in the cluster in the background, once for each fetch.
    fn store_after_use(&self, provider: &Provider, state: &ProviderState) {
        let mut memory = state.memory.lock();
        let was_stored = std::mem::replace(&mut memory.is_stored, true);
        if let Some(fetch) = memory.latest.clone().filter(|_| !was_stored) {
            let this = self.clone();
            let name = provider.name.clone();
            let task = async move { this.store_fetch(&name, &fetch, REFRESH_INTERVAL).await };
            self.env().spawner.spawn("providers", Box::pin(task));
        }
    }

    /// Stores a fetch, unless the cluster has the same content from less than `tolerated_age` before.
    async fn store_fetch(&self, name: &str, fetch: &Fetch, tolerated_age: Duration) {
        let store = async {
            let entry = self.store().entry(ENTRY_KIND, name).await?;
            let stored = entry.as_ref().and_then(|entry| parse(&entry.text));
            let is_sufficient = stored
                .filter(|stored| stored.source == fetch.source && stored.revision >= fetch.revision)
                .is_some_and(|stored| {
                    let age = Duration::from_millis(fetch.fetched_ms.abs_diff(stored.fetched_ms));
                    let is_newer = (fetch.fetched_ms + 1..=self.now_ms()).contains(&stored.fetched_ms);
                    is_newer || (stored.published == fetch.published && age < tolerated_age)
                });
            if is_sufficient {
                return Ok(());
            }
            let json = serde_json::to_vec(fetch).expect("all of its keys are strings");
            let expected = entry.map(|entry| entry.written_by);
            let text = Some(json[..].into());
            // If the condition fails, another node has just stored its own fetch.
            self.store().change_entry(ENTRY_KIND, name, expected, text).await.map(drop)
        };
        let result: Result<(), StoreError> = store.await;
        if let Err(error) = result {
            tracing::warn!(provider = name, %error, "cannot store the keys of an identity provider");
        }
    }

    async fn stored_fetch(&self, provider: &Provider) -> Result<Option<Fetch>, StoreError> {
        let entry = self.store().entry(ENTRY_KIND, &provider.name).await?;
        let stored = entry.and_then(|entry| parse(&entry.text));
        Ok(stored.filter(|stored| stored.source == source(provider)))
    }
}

fn parse(text: &[u8]) -> Option<Fetch> {
    serde_json::from_slice(text).ok()
}

fn source(provider: &Provider) -> String {
    let ProviderSettings { ca, keys, keys_url, .. } = &provider.settings;
    let inputs = (&provider.id, ca, keys.is_some(), keys_url, provider.settings.uses_discovery());
    let json = serde_json::to_vec(&inputs).expect("it contains no map");
    trellis_env::hex::hex(aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, &json).as_ref())
}
