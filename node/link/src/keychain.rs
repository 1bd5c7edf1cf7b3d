//! A node's generations of the cluster secret ([`trellis_spec::secret`]). Every change is durable before it is visible.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tokio::sync::{Mutex, oneshot, watch};
use trellis_env::seeded::NodeRules;
use trellis_env::{Boxed, Env, audit};
use trellis_spec::secret::{History, NodeKey, Secret, Secrets};

use crate::ClusterSecret;

/// The durable content of a [`Keychain`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeychainState {
    /// The history of the secret, and the proposals for its next generation.
    pub secrets: Secrets,
    /// The members that are known to have switched to the current secret. Only status reports use this.
    pub switched: BTreeSet<NodeKey>,
}

/// Persists a keychain.
pub trait KeychainStore: Send + Sync {
    /// Atomically replaces the stored state. Calls do not overlap.
    fn save(&self, state: Arc<KeychainState>) -> Boxed<'static, Result<(), SaveError>>;
}

/// A keychain could not be persisted, and is unchanged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("cannot store the cluster secret: {0}")]
pub struct SaveError(pub String);

/// The secrets of one node, shared by its handshakes and its encryption.
pub struct Keychain {
    /// The secret in the node's configuration.
    configured: Secret,
    state: watch::Sender<Arc<KeychainState>>,
    store: Option<(Env, Box<dyn KeychainStore>)>,
    /// Serialises changes.
    write_lock: Mutex<()>,
}

impl KeychainState {
    /// The state of a node that has only its configured secret.
    pub fn new(configured: &ClusterSecret) -> Self {
        KeychainState { secrets: Secrets::new(Secret(*configured.bytes())), switched: BTreeSet::new() }
    }

    /// The secrets that the node has switched to.
    pub fn history(&self) -> &History {
        self.secrets.history()
    }
}

impl Keychain {
    /// A keychain that is not persisted.
    pub fn in_memory(configured: &ClusterSecret) -> Arc<Self> {
        Self::with_state(configured, KeychainState::new(configured), None)
    }

    /// A keychain that starts with the state that was loaded from `store`, if there is one.
    pub fn durable(
        env: &Env,
        configured: &ClusterSecret,
        state: Option<KeychainState>,
        store: Box<dyn KeychainStore>,
    ) -> Arc<Self> {
        let state = state.unwrap_or_else(|| KeychainState::new(configured));
        Self::with_state(configured, state, Some((env.clone(), store)))
    }

    fn with_state(
        configured: &ClusterSecret,
        state: KeychainState,
        store: Option<(Env, Box<dyn KeychainStore>)>,
    ) -> Arc<Self> {
        Arc::new(Keychain {
            configured: Secret(*configured.bytes()),
            state: watch::Sender::new(Arc::new(state)),
            store,
            write_lock: Mutex::new(()),
        })
    }

    /// A snapshot of the content.
    pub fn state(&self) -> Arc<KeychainState> {
        self.state.borrow().clone()
    }

    /// The current generation. It rises whenever the history changes.
    pub fn generation(&self) -> u32 {
        self.state.borrow().history().generation()
    }

    /// The current secret.
    pub fn current(&self) -> ClusterSecret {
        ClusterSecret::new(self.state.borrow().history().current().0)
    }

    /// Whether the node's configuration has the current secret, rather than an earlier one.
    pub fn is_current_configured(&self) -> bool {
        self.state.borrow().history().current() == self.configured
    }

    /// Completes once the node is no longer at this generation.
    pub(crate) async fn superseded(&self, generation: u32) {
        let mut changes = self.state.subscribe();
        while self.generation() == generation {
            // The channel cannot close while `self` exists.
            let _ = changes.changed().await;
        }
    }

    /// Stores a proposal for the next generation. Returns whether the node has it now.
    pub async fn store_proposal(self: &Arc<Self>, proposal: History) -> Result<bool, SaveError> {
        self.update(move |state| state.secrets.store(proposal)).await
    }

    /// Switches to a later history, which closes all peer connections. Returns whether the node has its secret now.
    pub async fn switch(self: &Arc<Self>, next: History) -> Result<bool, SaveError> {
        self.update(move |state| {
            let generation = state.history().generation();
            let has_secret = state.secrets.switch::<NodeRules>(next);
            if state.history().generation() != generation {
                state.switched.clear();
            }
            has_secret
        })
        .await
    }

    /// Records that these members have switched to `generation`, unless this node has left it.
    pub async fn record_switched(
        self: &Arc<Self>,
        generation: u32,
        members: BTreeSet<NodeKey>,
    ) -> Result<bool, SaveError> {
        self.update(move |state| {
            let is_current = state.history().generation() == generation;
            state.switched.extend(members.into_iter().filter(|_| is_current));
            is_current
        })
        .await
    }

    /// Applies a change in a separate task, so that a caller that times out cannot leave a write running without the
    /// lock.
    async fn update(
        self: &Arc<Self>,
        change: impl FnOnce(&mut KeychainState) -> bool + Send + 'static,
    ) -> Result<bool, SaveError> {
        let Some((env, _)) = &self.store else {
            return self.apply(change).await;
        };
        let (sender, receiver) = oneshot::channel();
        let this = Arc::clone(self);
        let task = async move { drop(sender.send(this.apply(change).await)) };
        env.spawner.spawn("keychain", Box::pin(task));
        let stopped = |_| Err(SaveError("the node is stopping".to_owned()));
        receiver.await.unwrap_or_else(stopped)
    }

    async fn apply(&self, change: impl FnOnce(&mut KeychainState) -> bool) -> Result<bool, SaveError> {
        let _guard = self.write_lock.lock().await;
        let previous = self.state();
        let mut next = KeychainState::clone(&previous);
        let result = change(&mut next);
        if next == *previous {
            return Ok(result);
        }
        let next = Arc::new(next);
        if let Some((_, store)) = &self.store {
            store.save(Arc::clone(&next)).await?;
        }
        let generation = next.history().generation();
        self.state.send_replace(next);
        if generation != previous.history().generation() {
            let action = format!("switch to generation {generation} of the cluster secret");
            audit::automatic("cluster-secret", &action, Default::default());
        }
        Ok(result)
    }
}
