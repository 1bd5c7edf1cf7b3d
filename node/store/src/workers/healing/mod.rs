//! [Automatic re-replication](trellis_spec::healing): its cluster-wide settings, and the worker that applies them.

mod worker;

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use trellis_cluster::health::healing::connected_members;
use trellis_cluster::{Coordinator, read_stale};
use trellis_link::Keychain;
use trellis_locks::{Mutex, MutexGuard};
use trellis_s3api::error::StoreError;
use trellis_spec::healing::{Pending, Sample};
use trellis_spec::register::OpId;
use trellis_spec::row::{Address, Blob, Row};

use crate::api::entries;
use crate::read_failed;

/// The kind and the name of the entry that stores the [`HealingPolicy`].
const KIND: &str = "healing";
const NAME: &str = "policy";
/// How long a report waits for the current settings, after which it has the last known ones.
const REPORT_TIMEOUT: Duration = Duration::from_millis(500);

/// The settings of automatic re-replication.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HealingPolicy {
    /// The time for which a node must be offline before it is left out, and online before it is readmitted. `None`
    /// turns healing off.
    pub after_s: Option<u64>,
    /// The time until which healing is suspended, in milliseconds since the Unix epoch.
    pub hold_until_ms: u64,
}

/// A node's knowledge of the settings, and the result of its latest evaluation.
#[derive(Clone, Debug, Default)]
pub struct HealingProgress {
    /// The settings. `None` if the node has not been able to read them.
    pub policy: Option<HealingPolicy>,
    /// The changes that are counting down, due or blocked.
    pub pending: Vec<Pending>,
}

/// Reads and changes the settings, and runs the worker.
pub struct Healer {
    coordinator: Arc<Coordinator>,
    /// Lists the revoked nodes.
    keychain: Arc<Keychain>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    progress: HealingProgress,
    /// The monotonic time at which the settings were last read from a quorum.
    read_at: Option<Duration>,
}

impl HealingPolicy {
    fn period_ms(self) -> Option<u64> {
        self.after_s.map(|after_s| after_s.saturating_mul(1000))
    }
}

impl Healer {
    pub(crate) fn new(coordinator: Arc<Coordinator>, keychain: Arc<Keychain>) -> Self {
        Healer { coordinator, keychain, state: Mutex::default() }
    }

    /// Sets the period, or turns healing off.
    pub async fn set_period(&self, after_s: Option<u64>) -> Result<(), StoreError> {
        self.change(|policy| HealingPolicy { after_s, ..policy }).await
    }

    /// Suspends healing for this time from now, which replaces any earlier hold. Zero ends a hold.
    pub async fn hold(&self, duration_s: u64) -> Result<(), StoreError> {
        let now_ms = self.coordinator.creation_ms().await.map_err(read_failed)?;
        let hold_until_ms = match duration_s {
            0 => 0,
            _ => now_ms.saturating_add(duration_s.saturating_mul(1000)),
        };
        self.change(|policy| HealingPolicy { hold_until_ms, ..policy }).await
    }

    /// The progress as of the latest evaluation. No request is sent.
    pub fn progress(&self) -> HealingProgress {
        self.state().progress.clone()
    }

    /// Like [`Self::progress`], but first tries to read the settings if they are older than `max_age`.
    pub async fn recent_progress(&self, max_age: Duration) -> HealingProgress {
        let env = &self.coordinator.env;
        let read_at = self.state().read_at;
        if read_at.is_none_or(|read_at| env.clock.monotonic().saturating_sub(read_at) >= max_age) {
            // After a timeout, the last known settings apply.
            let _ = env.timeout(REPORT_TIMEOUT, self.refresh()).await;
        }
        self.progress()
    }

    async fn change(&self, change: impl FnOnce(HealingPolicy) -> HealingPolicy) -> Result<(), StoreError> {
        let (policy, last_write) = self.read().await?;
        let policy = change(policy);
        let text = serde_json::to_vec(&policy).expect("the settings have only string keys");
        if !entries::swap(&self.coordinator, KIND, NAME, last_write, Some(Blob::from(&text[..]))).await? {
            return Err(StoreError::ConditionalConflict);
        }
        self.adopt(policy);
        Ok(())
    }

    /// Reads the settings from a quorum. Also returns the write that stored them, which is the condition for replacing
    /// them.
    async fn read(&self) -> Result<(HealingPolicy, Option<OpId>), StoreError> {
        let Some(entry) = entries::get(&self.coordinator, KIND, NAME).await? else {
            return Ok((HealingPolicy::default(), None));
        };
        let policy = serde_json::from_slice(&entry.text).map_err(|error| {
            StoreError::Unavailable(format!("this version cannot parse the healing settings ({error})"))
        })?;
        Ok((policy, Some(entry.written_by)))
    }

    /// Updates the cached settings, and returns whether they come from a quorum. A node that has never reached one uses
    /// its own replica, so that it can report why nothing happens.
    async fn refresh(&self) -> bool {
        if self.has_majority()
            && let Ok((policy, _)) = self.read().await
        {
            self.adopt(policy);
            return true;
        }
        if self.policy().is_none()
            && let Some(Some(Row::Entry(entry))) = read_stale(&self.coordinator, &Address::entry(KIND, NAME))
        {
            // Outdated settings must not discard the timers.
            let policy = serde_json::from_slice::<HealingPolicy>(&entry.text).ok();
            self.state().progress.policy = policy.filter(|policy| policy.after_s.is_some());
        }
        false
    }

    fn has_majority(&self) -> bool {
        let sample =
            Sample { connected: &connected_members(&self.coordinator.replica), elapsed_ms: 0, elapsed_max_ms: 0 };
        let snapshot = self.coordinator.layouts().now();
        let newest = snapshot.newest_layout();
        newest.is_some_and(|newest| sample.has_majority(newest))
    }

    fn adopt(&self, policy: HealingPolicy) {
        let mut state = self.state();
        state.progress.policy = Some(policy);
        state.read_at = Some(self.coordinator.env.clock.monotonic());
        if policy.after_s.is_none() {
            state.progress.pending.clear();
        }
    }

    fn policy(&self) -> Option<HealingPolicy> {
        self.state().progress.policy
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // Every field is valid on its own, so a panic leaves the state consistent.
        self.state.lock()
    }
}
