//! How a node becomes trusted or rejected: the driver of [`trellis_spec::incarnation`].
//!
//! An *incarnation* is one run of a node's process, identified by a random ID. Nodes report their commit positions to
//! each other in periodic *greetings*.

use std::sync::Arc;

use bytes::Bytes;
use trellis_env::Env;
use trellis_env::seeded::{NodeFlaw, NodeRules, lacks};
use trellis_env::tags::message::RECALL;
use trellis_link::{Lane, Message, Network, PeerId, SINCE_RECALL};
use trellis_spec::incarnation::{Position, Start};

use super::rotation::Report;
use super::{IncarnationState, PeerTrust, REPLY_TIMEOUT};
use crate::common::limits::Limits;
use crate::peers::history;
use crate::peers::logs::{PeerLogs, locked, persist_duplicate};
use crate::peers::refusal::{Cause, Refusal};
use crate::wire::{decode, encode};

/// The number of starts that the history always keeps. A restored snapshot may not know the newer nodes that would
/// detect it, so acceptance by all known nodes does not prove that the data directory is current.
const STARTS_KEPT: usize = 1_000;

/// The refusal that an earlier incarnation has recorded, if any.
pub(super) fn recorded_refusal(logs: &PeerLogs) -> Refusal {
    let older_copy = || logs.history.get().rejection().map(Refusal::recorded_older_copy);
    logs.duplicate_commit()
        .map(Refusal::recorded_duplicate)
        .or_else(older_copy)
        .unwrap_or_default()
}

impl PeerTrust {
    /// Records a start in the node's history, and creates its trust state. `start_counter` is how often the row store
    /// has been opened. Blocks until the history is durable.
    pub fn tracked(env: Env, initial_state: IncarnationState, start_counter: u64, limits: &Limits) -> Arc<Self> {
        let start = Start {
            nonce: env.random_u64() as u32,
            number: start_counter,
            opened_at: initial_state.opened_at,
        };
        locked(&initial_state.peer_logs).history.update(|history| {
            history.record_start::<NodeRules>(start);
            true
        });
        // A node with a full disk must still start.
        let incarnation = start.incarnation(history::save(&initial_state.peer_logs));
        Self::begin(env, initial_state, incarnation, true, limits)
    }

    /// Why this node must not serve, if so.
    pub fn refusal_cause(&self) -> Option<Cause> {
        self.state().refusal.cause()
    }

    /// Whether this node's replicas are missing commits that its peers have seen.
    pub(crate) fn is_stale(&self) -> bool {
        matches!(self.refusal_cause(), Some(Cause::OlderCopy | Cause::Duplicate))
    }

    /// Stops serving, because this node has taken the address of a node of another cluster.
    pub fn refuse_as_wrong_cluster(&self, explanation: &str) {
        tracing::error!("{explanation}");
        self.state().refusal = Refusal::new(Cause::WrongCluster, explanation);
        self.changes.changed();
    }

    /// The reply to a message, if it is a query for the position that this node has recorded for the sender.
    pub(super) fn serve_recall(&self, from: PeerId, message: &Message) -> Option<Message> {
        if message.head[..] != [RECALL] {
            return None;
        }
        self.greet_unless_accepted(from);
        let position = self.peer_logs().position_of(from);
        Some(Message {
            head: [&[RECALL][..], &encode(&position)[..]].concat().into(),
            body: Bytes::new(),
        })
    }

    /// Greets a peer. A greeting replaces the position that the peer has recorded, so the first one follows a check of
    /// that position. Returns `None` if the peer did not reply.
    pub(super) async fn check_and_greet(&self, network: Arc<dyn Network>, peer: PeerId, report: Report) -> Option<()> {
        let is_accepted = self.state().accepted_by.contains(&peer);
        if is_accepted || !self.is_tracked || network.version(peer) < SINCE_RECALL {
            return self.greet_once(network, peer, report).await;
        }
        let query = Message {
            head: Bytes::from_static(&[RECALL]),
            body: Bytes::new(),
        };
        let pending_reply = network.call(peer, Lane::Control, query);
        // Waiting for the reply must not prevent the network from being dropped at shutdown.
        let weak = Arc::downgrade(&network);
        drop(network);
        let reply = self.env.timeout(REPLY_TIMEOUT, pending_reply).await.ok()?.ok()?;
        let position: Option<Position> = decode(reply.head.strip_prefix(&[RECALL])?).ok()?;
        let missing = position.filter(|position| !self.peer_logs().history.get().contains::<NodeRules>(*position));
        match missing.filter(|_| !lacks(NodeFlaw::OldCopyUnnoticed)) {
            Some(missing) => self.record_and_refuse(peer, missing.commits).await,
            // This directory is a stale copy. If the peer recorded its position, the peer would reject the real
            // directory once that is restored.
            None if self.is_refused() => {}
            None => self.greet_once(weak.upgrade()?, peer, report).await?,
        }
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
            let Some(explanation) = state
                .refusal
                .record_rejection(peer, missing, self.opened_at, was_accepted)
            else {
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
            self.is_tracked && state.knows_layouts && state.others.is_subset(&state.accepted_by)
        };
        let stored = &mut self.peer_logs().history;
        stored.update(|history| history.prune::<NodeRules>(STARTS_KEPT, is_accepted_by_all));
    }
}
