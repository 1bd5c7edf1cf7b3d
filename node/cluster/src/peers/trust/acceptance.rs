//! How a node becomes trusted or rejected: the driver of [`trellis_spec::incarnation`].
//!
//! Nodes report their commit positions to each other in periodic *greetings*.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use trellis_env::Env;
use trellis_env::seeded::{NodeFlaw, NodeRules, has_flaw};
use trellis_link::{Lane, Message, Network, PeerId};
use trellis_spec::incarnation::{
    Position, Start, adoption_at_rejection, applies_adoption, checks_before_report, was_reported,
};
use trellis_spec::layout::LayoutVersion;

use super::rotation::Report;
use super::{IncarnationState, PeerTrust, REPLY_TIMEOUT};
use crate::common::limits::Limits;
use crate::framing::PeerRequest;
use crate::peers::history;
use crate::peers::logs::{PeerLogs, persist_duplicate};
use crate::peers::refusal::{Cause, Refusal};

/// The number of starts that the history always keeps. A restored snapshot may not know the newer nodes that would
/// detect it, so acceptance by all known nodes does not prove that the data directory is current.
const STARTS_KEPT: usize = 1_000;

/// The state of the replying node, which follows the position in a [`RecallReply`].
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Standing {
    /// The last adoption that the node has applied, or zero.
    adoption: LayoutVersion,
    pub(crate) is_older_copy: bool,
}

/// The query for the position that a peer has stored for this node.
#[derive(Default)]
pub(crate) struct RecallQuery;

pub(crate) type RecallReply = (Option<Position>, Standing);

/// The refusal that an earlier incarnation has recorded, if any.
pub(super) fn recorded_refusal(logs: &PeerLogs) -> Refusal {
    let older_copy = || logs.history.get().rejection().map(Refusal::recorded_older_copy);
    logs.duplicate_commit().map(Refusal::recorded_duplicate).or_else(older_copy).unwrap_or_default()
}

impl PeerTrust {
    /// Records a start in the node's history, and creates its trust state. `start_counter` is how often the row store
    /// has been opened. Blocks until the history is durable.
    pub fn new(env: Env, initial_state: IncarnationState, start_counter: u64, limits: &Limits) -> Arc<Self> {
        let start = Start { nonce: env.random_u64() as u32, number: start_counter, opened_at: initial_state.opened_at };
        initial_state.peer_logs.lock().history.update(|history| {
            history.record_start::<NodeRules>(start);
            true
        });
        // A node with a full disk must still start.
        let incarnation = start.incarnation(history::save(&initial_state.peer_logs));
        Self::begin(env, initial_state, incarnation, limits)
    }

    /// Why this node must not serve, if so.
    pub fn refusal_cause(&self) -> Option<Cause> {
        self.state().refusal.cause()
    }

    /// Whether this node's replicas are missing commits that its peers have seen.
    pub(crate) fn is_stale(&self) -> bool {
        matches!(self.refusal_cause(), Some(Cause::OlderCopy | Cause::Duplicate))
    }

    /// Waits until this node is rejected as an older copy or as a duplicate.
    pub async fn until_stale(&self) {
        let mut changes = self.changes.subscribe();
        while !self.is_stale() {
            changes.changed().await;
        }
    }

    /// Stops serving, because this node has taken the address of a node of another cluster.
    pub fn refuse_as_wrong_cluster(&self, explanation: &str) {
        tracing::error!("{explanation}");
        self.state().refusal = Refusal::new(Cause::WrongCluster, explanation);
        self.changes.changed();
    }

    /// Reports the position that this node has recorded for a peer.
    pub(crate) fn serve_recall(&self, from: PeerId) -> RecallReply {
        self.greet_unless_accepted(from);
        // An adoption clears the positions, so one that is read later is never from before the reported adoption.
        let standing = self.standing();
        let position = self.peer_logs().position_of(from);
        (position, standing)
    }

    pub(crate) fn standing(&self) -> Standing {
        let adoption = self.peer_logs().reports.adoption();
        let is_older_copy = self.refusal_cause() == Some(Cause::OlderCopy);
        Standing { adoption, is_older_copy }
    }

    /// Applies an adoption once: forgets the peers' positions, and that this directory was rejected.
    pub(crate) fn adopt(&self, version: LayoutVersion) {
        let mut logs = self.peer_logs();
        if !applies_adoption::<NodeRules>(logs.reports.adoption(), version) {
            return;
        }
        logs.reports.record_adoption(version);
        logs.peers.clear();
        logs.changed = true;
        logs.history.update(|history| {
            history.clear_rejection();
            true
        });
        drop(logs);
        let mut state = self.state();
        if state.refusal.cause() == Some(Cause::OlderCopy) {
            tracing::warn!(layout = version.0, "this node's restored data directory was adopted");
            state.refusal = Refusal::default();
        }
        // Every peer is greeted again, which also replaces the position that it has forgotten.
        state.accepted_by.clear();
        state.update_majority();
    }

    /// Greets a peer. A greeting replaces the position that the peer has recorded, so it follows a check of that
    /// position unless it repeats the previous one. Returns `None` if it must be retried.
    pub(super) async fn check_and_greet(&self, network: Arc<dyn Network>, peer: PeerId, report: Report) -> Option<()> {
        let (connections, needs_check) = {
            let state = self.state();
            let is_later = checks_before_report::<NodeRules>(state.last_report(peer).commits, report.commits);
            let needs_check = is_later || !state.is_current_for(peer) || state.refusal.is_some();
            (state.unchecked.get(&peer).copied(), needs_check)
        };
        let pending_reply = needs_check.then(|| network.call(peer, Lane::Control, RecallQuery.to_message()));
        // Waiting for the reply must not prevent the network from being dropped at shutdown.
        let weak = Arc::downgrade(&network);
        drop(network);
        if let Some(pending_reply) = pending_reply {
            let sent_at = self.env.clock.monotonic();
            let Ok(Ok(reply)) = self.env.timeout(REPLY_TIMEOUT, pending_reply).await else {
                // As after a failed greeting, the peer no longer confirms this node's clock.
                if self.state().accepted_by.contains(&peer) {
                    self.clock.on_reply(peer, sent_at, None);
                }
                return None;
            };
            self.check_stored_position(peer, &reply).await?;
        }
        // If the peer recorded the position of a stale copy, it would reject the real directory once that is restored.
        if self.is_refused() {
            return Some(());
        }
        self.record_check(peer, connections);
        self.greet_once(weak.upgrade()?, peer, report).await
    }

    /// Stops serving unless the log contains the position in a peer's reply. Returns `None` if that is undecided.
    async fn check_stored_position(&self, peer: PeerId, reply: &Message) -> Option<()> {
        let (stored, standing) = RecallQuery::decode_reply(reply)?;
        let last = self.state().last_report(peer);
        let is_contained = |stored: &Position| {
            let logs = self.peer_logs();
            was_reported::<NodeRules>(logs.reports.sealed(peer).chain([last]), *stored)
                && logs.history.get().contains::<NodeRules>(*stored)
        };
        let Some(missing) = stored.filter(|stored| !is_contained(stored) && !has_flaw(NodeFlaw::OldCopyUnnoticed))
        else {
            return Some(());
        };
        {
            let reports = &mut self.peer_logs().reports;
            reports.record_adoption(adoption_at_rejection::<NodeRules>(reports.adoption(), standing.adoption)?);
        }
        if missing.incarnation == last.incarnation {
            // This process was rolled back. The acceptance that it remembers is no sign of a second process.
            self.state().accepted_by.remove(&peer);
        }
        self.record_and_refuse(peer, missing.commits).await;
        Some(())
    }

    /// Stops serving, because a peer has seen a commit that this incarnation does not have.
    pub(super) async fn record_and_refuse(&self, peer: PeerId, missing: u64) {
        let was_refused = self.is_refused();
        self.refuse(peer, missing);
        if !was_refused && self.refusal_cause() == Some(Cause::OlderCopy) {
            self.peer_logs().history.update(|history| {
                history.reject(missing);
                true
            });
            history::save_in_background(&self.peer_logs).await;
        }
    }

    /// Records a peer's rejection of this node, and logs the explanation if it is new.
    pub fn refuse(&self, peer: PeerId, missing: u64) {
        let is_duplicate = {
            let mut state = self.state();
            let was_accepted = state.accepted_by.contains(&peer);
            let opened_at = state.opened_at;
            let Some(explanation) = state.refusal.record_rejection(peer, missing, opened_at, was_accepted) else {
                return;
            };
            tracing::error!("{explanation}");
            state.refusal.is_duplicate()
        };
        if is_duplicate {
            self.peer_logs().record_duplicate(missing);
            let task = persist_duplicate(self.peer_logs.clone());
            self.env.spawner.spawn("record a duplicate", Box::pin(task));
        }
        self.changes.changed();
    }

    pub fn record_acceptance(&self, peer: PeerId) {
        let is_new = self.state().add_acceptance(peer);
        if is_new {
            self.prune_history();
            self.changes.changed();
        }
    }

    pub(super) fn prune_history(&self) {
        let is_accepted_by_all = {
            let state = self.state();
            state.knows_layouts && state.others.is_subset(&state.accepted_by)
        };
        let stored = &mut self.peer_logs().history;
        stored.update(|history| history.prune::<NodeRules>(STARTS_KEPT, is_accepted_by_all));
    }
}
