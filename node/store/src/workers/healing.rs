//! [Automatic re-replication](trellis_spec::healing): its cluster-wide settings, and the worker that applies them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join;
use serde::{Deserialize, Serialize};
use serde_json::json;
use trellis_cluster::folder::NodeName;
use trellis_cluster::health::census::census;
use trellis_cluster::health::healing::{Timekeeper, collect_evidence, connected_members};
use trellis_cluster::{Coordinator, ElectionResult, elect, read_stale};
use trellis_env::seeded::NodeRules;
use trellis_env::{audit, boxed};
use trellis_link::Keychain;
use trellis_link::fanout::until_tick;
use trellis_locks::{Mutex, MutexGuard};
use trellis_s3api::error::StoreError;
use trellis_spec::healing::{Blocker, Decision, Evidence, Pending, Proposal, RoleChange, Sample, decide};
use trellis_spec::layout::{Layout, LayoutVersion, Member};
use trellis_spec::quorum::NodeId;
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

// The worker that keeps the healing timers, evaluates the decision and proposes its layouts.
//
// While every storage node is connected and no absent node is, it sends no messages and writes nothing.

/// The interval between two samples of the connections.
const TICK: Duration = Duration::from_secs(2);
/// The most time that one sample counts for.
const SAMPLE_MAX: Duration = Duration::from_secs(5);
/// The time that a starting node has to connect to its peers. Without it, every restart would reset the timers of
/// readmissions.
const START_DELAY: Duration = Duration::from_secs(5);
/// The interval between two evaluations while nothing changes, unless a tenth of the period is shorter.
const INTERVAL_MAX: Duration = Duration::from_secs(60);
/// The longest random delay before a proposal, unless the interval is shorter. It makes rival proposals rare.
const PROPOSAL_DELAY_MAX: Duration = Duration::from_secs(10);
/// With more than this product of members and partitions, planning is too slow for a thread that serves requests.
const INLINE_PLANNING_MAX: usize = 4_096;
/// The actor of automatic layouts in the audit trail.
const ACTOR: &str = "heal-after";

/// The inputs whose change causes an evaluation at the next tick.
#[derive(PartialEq, Eq)]
struct Situation {
    /// The storage nodes that are offline, and the absent nodes that are online.
    changing: BTreeSet<NodeId>,
    layout: LayoutVersion,
    policy: Option<HealingPolicy>,
}

impl Healer {
    /// Runs until the node stops.
    #[boxed]
    pub(crate) async fn run(self: Arc<Self>) {
        let timekeeper = Timekeeper::start(&self.coordinator, SAMPLE_MAX);
        self.coordinator.env.clock.sleep(START_DELAY).await;
        join(self.keep_time(timekeeper), self.evaluate_repeatedly()).await;
    }

    async fn tick(&self) {
        let clock = &self.coordinator.env.clock;
        clock.sleep(until_tick(clock.monotonic(), TICK)).await;
    }

    /// Runs separately from the evaluations, which can take longer than a sample may count for.
    async fn keep_time(&self, mut timekeeper: Timekeeper<'_>) {
        loop {
            let period_ms = self.policy().map_or(Some(0), HealingPolicy::period_ms);
            timekeeper.sample(period_ms.filter(|_| self.is_storage_node())).await;
            self.tick().await;
        }
    }

    async fn evaluate_repeatedly(&self) {
        let mut previous = None;
        let mut evaluated_at = Duration::ZERO;
        loop {
            let situation = self.situation();
            let now = self.coordinator.env.clock.monotonic();
            let was_queried = self.coordinator.replica.repairs().healing.take_queried();
            let is_enabled_elsewhere = was_queried && situation.policy.and_then(|policy| policy.after_s).is_none();
            let is_due = now.saturating_sub(evaluated_at) + TICK / 2 >= self.interval();
            if situation.changing.is_empty() {
                self.state().progress.pending.clear();
            } else if is_due || is_enabled_elsewhere || previous.as_ref() != Some(&situation) {
                evaluated_at = now;
                self.evaluate().await;
            }
            previous = Some(situation);
            self.tick().await;
        }
    }

    fn situation(&self) -> Situation {
        let snapshot = self.coordinator.layouts().now();
        let connected = connected_members(&self.coordinator.replica);
        let is_changing = |member: &&Member| RoleChange::of(member, connected.contains(&member.id)).is_some();
        let changing = snapshot.members().filter(is_changing);
        Situation {
            changing: changing.map(|member| member.id).collect(),
            layout: snapshot.newest(),
            policy: self.policy(),
        }
    }

    fn interval(&self) -> Duration {
        match self.policy().map(HealingPolicy::period_ms) {
            Some(Some(period_ms)) => Duration::from_millis(period_ms / 10).clamp(TICK, INTERVAL_MAX),
            Some(None) => INTERVAL_MAX,
            // The timers stand still until the settings have been read.
            None => TICK,
        }
    }

    fn is_storage_node(&self) -> bool {
        let snapshot = self.coordinator.layouts().now();
        snapshot.storage_nodes().contains(&snapshot.peer.me)
    }

    fn revoked_members(&self) -> BTreeSet<NodeId> {
        let snapshot = self.coordinator.layouts().now();
        let keychain = self.keychain.state();
        let members = snapshot.members();
        let revoked = members.filter(|member| keychain.history().revoked().contains(&member.key));
        revoked.map(|member| member.id).collect()
    }

    /// Evaluates the decision. A proposal is confirmed after a random delay, with new evidence and new counts.
    async fn evaluate(&self) {
        let env = &self.coordinator.env;
        let decision = self.decide().await;
        let is_uncounted = (decision.pending.iter()).any(|pending| pending.blocker == Some(Blocker::Uncounted));
        if !self.is_storage_node() || decision.proposal.is_none() && !is_uncounted {
            return;
        }
        let delay_max = self.interval().min(PROPOSAL_DELAY_MAX);
        let per_mille = u32::try_from(env.random_u64() % 1000).unwrap_or(0);
        env.clock.sleep(delay_max / 1000 * per_mille).await;
        let snapshot = self.coordinator.layouts().now();
        if (decision.proposal).is_some_and(|proposal| proposal.layout.version <= snapshot.newest()) {
            return;
        }
        let newest = snapshot.newest_layout().into_iter();
        let partitions = newest.flat_map(Layout::partitions).collect();
        census(&self.coordinator, partitions).await;
        // The date of the election determines whether a node is flapping, so a wrong clock must not supply it.
        if let Some(proposal) = self.decide().await.proposal
            && self.coordinator.check_clock().await.is_ok()
        {
            self.propose(proposal).await;
        }
    }

    /// Decides on current evidence, and publishes the result. It has a proposal only if a quorum has just confirmed the
    /// settings, because an operator may have placed a hold through another node.
    async fn decide(&self) -> Decision {
        let is_confirmed = self.refresh().await;
        let policy = self.policy().unwrap_or_default();
        let Some(period_ms) = policy.period_ms() else {
            return Decision::default();
        };
        let evidence = Evidence {
            period_ms,
            hold_until_us: policy.hold_until_ms.saturating_mul(1000),
            revoked: self.revoked_members(),
            ..collect_evidence(&self.coordinator).await
        };
        let mut decision = decide_without_blocking(evidence).await;
        self.state().progress.pending.clone_from(&decision.pending);
        decision.proposal = decision.proposal.filter(|_| is_confirmed);
        decision
    }

    async fn propose(&self, Proposal { change, nodes, layout }: Proposal) {
        let members = layout.members.iter().filter(|member| nodes.contains(&member.id));
        let nodes: Vec<String> = members.map(|member| NodeName::of(member).to_string()).collect();
        let version = layout.version.0;
        match elect(&self.coordinator, layout).await {
            Ok(ElectionResult::Won) => {
                let details = match change {
                    RoleChange::LeaveOut => json!({ "version": version, "left_out": nodes }),
                    RoleChange::Readmit => json!({ "version": version, "readmitted": nodes }),
                };
                audit::automatic(ACTOR, "apply a layout", details);
            }
            Ok(ElectionResult::Lost(_)) => tracing::debug!(version, "another layout won against an automatic layout"),
            Err(error) => tracing::info!(version, ?change, ?nodes, %error, "an automatic layout was not confirmed"),
        }
    }
}

async fn decide_without_blocking(evidence: Evidence) -> Decision {
    let size = |newest: &Layout| newest.members.len() * newest.assignment.len();
    if evidence.knowledge.newest().map_or(0, size) <= INLINE_PLANNING_MAX {
        return decide::<NodeRules>(&evidence);
    }
    let planning = tokio::task::spawn_blocking(move || decide::<NodeRules>(&evidence));
    planning.await.unwrap_or_default()
}
