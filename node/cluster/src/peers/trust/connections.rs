//! Detects a rollback to a snapshot that includes this process's memory ([`trellis_spec::incarnation`]).
//!
//! After each new connection, this node neither serves the peer nor sends it requests until it has checked the position
//! that the peer has stored.

use trellis_env::seeded::NodeRules;
use trellis_link::PeerId;
use trellis_spec::incarnation::{Position, checks_new_connection};

use super::{PeerTrust, TrustState};
use crate::peers::logs::{Greeting, PeerLogs};

/// The part of a process's memory that concerns trust, with which simulations emulate the snapshot of a machine.
#[derive(Clone, Debug)]
pub struct TrustSnapshot(TrustState, PeerLogs);

impl TrustState {
    /// Whether the peer has accepted this node, and has not connected since.
    pub(super) fn is_current_for(&self, peer: PeerId) -> bool {
        self.accepted_by.contains(&peer) && !self.unchecked.contains_key(&peer)
    }

    /// The latest position that the peer can have received from this process.
    pub(super) fn last_report(&self, peer: PeerId) -> Position {
        Position { incarnation: self.incarnation, commits: self.reported.get(&peer).copied().unwrap_or(self.opened_at) }
    }
}

impl PeerTrust {
    /// Records a new connection to or from a peer.
    pub fn connected(&self, peer: PeerId) {
        let is_known = self.state().accepted_by.contains(&peer) || self.greeted.lock().contains_key(&peer);
        // Any other peer is checked before its first greeting.
        if is_known && checks_new_connection::<NodeRules>() {
            *self.state().unchecked.entry(peer).or_default() += 1;
            self.greet_now(peer);
        }
    }

    /// Whether a peer that has accepted this node has connected again, and has not been checked since.
    pub(crate) fn awaits_check(&self, peer: PeerId) -> bool {
        let state = self.state();
        state.unchecked.contains_key(&peer) && state.accepted_by.contains(&peer)
    }

    /// Records a successful check, which started when the peer had this many unchecked connections.
    pub(super) fn record_check(&self, peer: PeerId, connections: Option<u64>) {
        self.peer_logs().reports.unseal(|sealed| *sealed == peer);
        let mut state = self.state();
        // The reply may be from before a rollback if there has been another connection since the request.
        if connections.is_some() && state.unchecked.get(&peer).copied() == connections {
            state.unchecked.remove(&peer);
            drop(state);
            self.changes.changed();
        }
    }

    /// [Seals](crate::peers::reports) the last report to an unreachable peer, if the log has grown since.
    pub(super) fn seal_last_report(&self, peer: PeerId, commits: u64) {
        let last = self.state().last_report(peer);
        let mut logs = self.peer_logs();
        if commits > last.commits && logs.needed.contains(&peer) {
            logs.reports.seal(peer, last);
        }
    }

    /// The greeting that reports `commits`, or repeats the last report if that is still sealed.
    pub(super) fn record_report(&self, peer: PeerId, commits: u64) -> Greeting {
        let last = self.state().last_report(peer);
        let is_sealed = self.peer_logs().reports.may_be_sealed(peer, last.incarnation);
        let commits = if is_sealed { last.commits } else { commits.max(last.commits) };
        let mut state = self.state();
        state.reported.insert(peer, commits);
        Greeting { life: state.incarnation, opened_at: state.opened_at, commits }
    }

    /// The state that a snapshot of a simulated node's memory contains.
    pub fn snapshot(&self) -> TrustSnapshot {
        let state = self.state().clone();
        TrustSnapshot(state, self.peer_logs().clone())
    }

    /// Restores the state from a snapshot of a simulated node's memory.
    pub fn roll_back(&self, snapshot: &TrustSnapshot) {
        self.state().clone_from(&snapshot.0);
        self.peer_logs().clone_from(&snapshot.1);
    }
}
