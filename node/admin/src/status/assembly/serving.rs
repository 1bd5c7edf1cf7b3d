//! Whether a node can serve all requests or at least some, and the probes that report it. The probes are public, so they
//! reveal no files, names or addresses, and their callers share cached results.
//!
//! Every request needs the *system partition*, which stores all buckets and access keys. While the system partition has
//! a quorum, an outage affects only the objects in the other partitions. Without that quorum, a node can serve only the
//! buckets that allow reads from a single replica (`docs/use/read-modes.md`).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use trellis_cluster::LayoutSnapshot;
use trellis_env::seeded::NodeRules;
use trellis_link::{PeerId, PeerStatus};
use trellis_locks::Mutex;
use trellis_s3api::front::Health;
use trellis_spec::quorum::{NodeId, Verdict, Vote};
use trellis_spec::row::Placement;
use trellis_storage::Rows;

use super::health_status;
use crate::context::{AdminContext, Stage, member};
use crate::status::health::{self, HealthReport};
use crate::status::local::clock::{clock_skew_message, write_outage};
use crate::status::local::exclusion::Exclusion;
use crate::status::peers::votes::Votes;
use crate::status::redundancy::survey::{CACHE_TTL, Survey};
use crate::status::{HealthState, HealthStatus};

/// The consequence of an outage of the system partition.
const SYSTEM_OUTAGE: &str = "the partition with all buckets and access keys has no quorum, so reads and writes fail, \
    unless a bucket's read mode allows stale reads";

/// How long `/health/serving` waits for a new survey, after which it uses the previous one.
const SERVING_SURVEY_WAIT: Duration = Duration::from_millis(250);
/// How long `/health/serving` reuses a survey while the connections are stable and every connected node votes.
const QUIET_SURVEY_TTL: Duration = Duration::from_secs(60);

/// The caches of the probes. Times are uptimes.
#[derive(Default)]
pub(crate) struct ProbeState {
    /// The number of peer connections so far, and when a probe first saw that number.
    connections: Mutex<(u64, Duration)>,
    /// The last verdict of the strict probe, and its time. The lock is held during an evaluation.
    verdict: Arc<tokio::sync::Mutex<Option<(crate::Verdict, Duration)>>>,
}

/// The response of `/health/serving`. It is public, so it reveals no files, names or addresses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ServingReport {
    /// Whether the node can serve at least some requests.
    pub serving: bool,
    /// A human-readable explanation.
    pub reason: String,
}

impl AdminContext {
    /// The verdict for `/health/strict`.
    pub async fn recent_verdict(&self) -> crate::Verdict {
        let mut cached = self.inner.probes.verdict.clone().lock_owned().await;
        if let Some((verdict, _)) = cached.filter(|(_, at)| self.uptime() <= *at + CACHE_TTL) {
            return verdict;
        }
        // The task outlives a caller that disconnects, which could otherwise cause any number of evaluations.
        let context = self.clone();
        let refresh = async move {
            let verdict = context.evaluate().await.state;
            *cached = Some((verdict, context.uptime()));
        };
        self.inner.components.env.spawner.spawn("evaluation", Box::pin(refresh));
        let refreshed = *self.inner.probes.verdict.lock().await;
        refreshed.map_or(crate::Verdict::Unavailable, |(verdict, _)| verdict)
    }

    /// The response of `/health`.
    pub async fn health_report(&self) -> HealthReport {
        let survey = self.survey().await;
        let snapshot = self.layouts();
        let now = self.survey_time();
        let is_storage_offline =
            health::is_storage_node_offline(&snapshot.peer.knowledge, |key| self.is_connected(key));
        let health = self.health_with(&self.votes(survey.as_deref()));
        let HealthStatus { state, reason } = health_status(self.readiness(health));
        HealthReport {
            serving: state == HealthState::Well,
            reason: reason.replace(&self.name().to_string(), "ID"),
            redundancy: health::redundancy(survey.as_deref(), now, snapshot.newest(), is_storage_offline),
        }
    }

    /// Whether the node can serve, as far as it knows without querying its peers.
    pub fn health(&self) -> Health {
        let survey = self.inner.surveys.fresh(self.survey_time(), self.layouts().newest());
        self.health_with(&self.votes(survey.as_deref()))
    }

    pub(super) fn votes(&self, survey: Option<&Survey>) -> Votes {
        let connected = self.connected_nodes(&self.inner.components.mesh.status());
        let votes = Votes::count(self.coordinator(), connected, survey);
        let snapshot = self.layouts();
        let is_unconfirmed = !self.inner.components.standing.has_majority()
            && member(&snapshot, self.name().id()).is_some_and(|member| member.role.stores());
        // If every request fails anyway, the unreachable nodes are the more useful explanation.
        if is_unconfirmed && missing_system_replicas(&snapshot, &votes.readers).is_empty() {
            votes.with_unconfirmed(self.name())
        } else {
            votes
        }
    }

    pub(super) fn health_with(&self, votes: &Votes) -> Health {
        let trust = self.inner.components.standing.clock().dates().trust;
        self.health_during(self.describe_unavailable(votes).or_else(|| write_outage(trust)))
    }

    /// Whether the node can serve, given the description of an outage that prevents it, if there is one.
    fn health_during(&self, outage: Option<String>) -> Health {
        if let Err(error) = self.inner.components.rows.check() {
            tracing::debug!(%error, "unwell");
            return Health::Unwell("the row store of this node is closed; see its log for the cause\n".to_owned());
        }
        let peer_trust = &self.inner.components.standing;
        if let Some(cause) = peer_trust.refusal_cause() {
            return Health::Unwell(format!("{}\n", cause.summary()));
        }
        if let Some(fenced) = self.layouts().fenced() {
            return Health::Unwell(format!("{fenced}\n"));
        }
        let unavailable = outage.or_else(|| peer_trust.clock_differs_us().map(clock_skew_message));
        let stage = *self.inner.stage.borrow();
        match (stage, unavailable) {
            (Stage::Starting, None) => Health::Unwell("starting\n".to_owned()),
            (Stage::Starting, Some(reason)) => Health::Unwell(format!("starting: {reason}\n")),
            (Stage::Stopping, _) => Health::Unwell("stopping\n".to_owned()),
            (Stage::Serving, Some(reason)) => Health::Unwell(format!("{reason}\n")),
            (Stage::Serving, None) => Health::Well("ok\n".to_owned()),
        }
    }

    /// The reason why this node can never serve again, if there is one.
    pub(super) fn exclusion(&self) -> Option<Exclusion> {
        let rejection = self.inner.components.standing.refusal_cause();
        (rejection.map(Exclusion::of_rejection)).or_else(|| self.layouts().fenced().map(Exclusion::of_forced_layout))
    }

    /// One sentence about the partitions that have no quorum for reads, unless this node could not serve anyway.
    pub(super) fn summarise_unavailable(&self, votes: &Votes) -> Option<String> {
        if self.inner.components.rows.check().is_err() || *self.inner.stage.borrow() == Stage::Stopping {
            return None;
        }
        let snapshot = self.layouts();
        let total = snapshot.newest_layout()?.assignment.len();
        let partitions = self.unavailable_partitions(&snapshot, &votes.readers)?.partitions;
        let state = if votes.readers == votes.connected { "are reachable" } else { "can vote" };
        let effect = if missing_system_replicas(&snapshot, &votes.readers).is_empty() {
            format!(
                "{partitions} of {total} partitions have no quorum, and only the objects in those partitions are unavailable"
            )
        } else {
            SYSTEM_OUTAGE.to_owned()
        };
        Some(format!("too few replicas {state}: {effect}"))
    }

    /// Describes the partitions that have no quorum, if there are any.
    fn describe_unavailable(&self, votes: &Votes) -> Option<String> {
        let snapshot = self.layouts();
        let total = snapshot.newest_layout()?.assignment.len();
        let unwritable = self.unavailable_partitions(&snapshot, &votes.writers)?.partitions;
        let Some(unavailable) = self.unavailable_partitions(&snapshot, &votes.readers) else {
            return Some(format!(
                "uploads fail: {unwritable} of {total} partitions have no quorum of nodes that can vote on writes"
            ));
        };
        let advice = match votes.connected.len() {
            1 if self.inner.components.mesh.status().iter().any(PeerStatus::disagrees) => {
                "; other nodes respond, but are incompatible with this node: `trellis status` shows why".to_owned()
            }
            1 => format!(
                "; no known node responds. If all of them have moved or were replaced, run `trellis node connect \
                 {}@HOST:PORT` on one of them, with this node's address",
                self.inner.components.name
            ),
            _ => String::new(),
        };
        let scope = if missing_system_replicas(&snapshot, &votes.readers).is_empty() {
            "only the objects in those partitions are unavailable"
        } else {
            SYSTEM_OUTAGE
        };
        let (state, nodes) = if votes.readers == votes.connected {
            ("are reachable", "unreachable nodes")
        } else {
            ("can vote", "unreachable or rejected nodes")
        };
        Some(format!(
            "too few replicas {state}: {} of {total} partitions have no quorum ({nodes}: {}); {scope}{advice}",
            unavailable.partitions,
            unavailable.missing.len()
        ))
    }

    /// The response of `/health/serving`. It is fast even during an outage.
    pub async fn serving_report(&self) -> ServingReport {
        let votes = match self.quiet_votes() {
            Some(votes) => votes,
            None => self.votes(self.survey_within(SERVING_SURVEY_WAIT).await.as_deref()),
        };
        self.serving_with(&votes).await
    }

    /// The votes according to an older survey, if they are unlikely to have changed: a peer that stops serving reads
    /// has usually just reconnected. This keeps load balancers from adding much to the traffic between sites.
    fn quiet_votes(&self) -> Option<Votes> {
        let peers = self.inner.components.mesh.status();
        let now = self.uptime();
        let connections: u64 = peers.iter().map(|peer| peer.control.connections).sum();
        let stable_for = {
            let mut seen = self.inner.probes.connections.lock();
            if seen.0 != connections {
                *seen = (connections, now);
            }
            now.saturating_sub(seen.1)
        };
        let time = self.survey_time().saturating_sub(QUIET_SURVEY_TTL - CACHE_TTL);
        let survey = self.inner.surveys.fresh(time, self.layouts().newest());
        let survey = survey.filter(|_| stable_for > QUIET_SURVEY_TTL)?;
        Some(self.votes(Some(&survey))).filter(|votes| votes.readers == votes.connected)
    }

    pub(crate) async fn serving_with(&self, votes: &Votes) -> ServingReport {
        let has_quorum = missing_system_replicas(&self.layouts(), &votes.readers).is_empty();
        let can_serve = has_quorum || self.store().buckets.serves_offline().await;
        let health = self.health_during((!can_serve).then(|| SYSTEM_OUTAGE.to_owned()));
        let HealthStatus { state, reason } = health_status(self.readiness(health));
        let serving = state == HealthState::Well;
        ServingReport {
            serving,
            reason: if serving && !has_quorum {
                SYSTEM_OUTAGE.to_owned()
            } else {
                reason.replace(&self.name().to_string(), "ID")
            },
        }
    }
}

/// The replicas of the system partition that are not connected. Empty while it has a quorum.
pub(super) fn missing_system_replicas(snapshot: &LayoutSnapshot, connected: &BTreeSet<PeerId>) -> Vec<NodeId> {
    let knowledge = &snapshot.peer.knowledge;
    let Some(partition) = knowledge.newest().map(|newest| Placement::System.partition(newest)) else {
        return Vec::new();
    };
    let sets = knowledge.replica_sets::<NodeRules>(partition, knowledge.view(partition));
    let is_connected = |node| member(snapshot, node).is_some_and(|member| connected.contains(&PeerId(member.key)));
    if sets.verdict(|node| if is_connected(node) { Vote::Yes } else { Vote::No }) == Verdict::Reached {
        Vec::new()
    } else {
        sets.members().into_iter().filter(|node| !is_connected(*node)).collect()
    }
}
