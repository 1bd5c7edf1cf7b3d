//! The handshakes of simulated nodes that have a [`Keychain`]. Nodes without one are always admitted.

use std::sync::Arc;

use trellis_env::seeded::NodeRules;
use trellis_spec::secret::{Admission, History};

use super::{Path, SimulatedNetwork};
use crate::{Keychain, PeerId};

/// The result of a handshake between two nodes.
pub(super) enum Handshake {
    /// Both nodes have the history of this generation.
    Connected(u32),
    /// The second node of the path must first receive this history from the first.
    Update(Path, History),
    Rejected,
}

impl SimulatedNetwork {
    /// Sets the keychain of the current incarnation of a node.
    pub fn set_keychain(&self, node: PeerId, keychain: Arc<Keychain>) {
        self.state(|state| state.keychains.insert(node, keychain));
    }

    pub(super) fn handshake(&self, (from, to): Path) -> Handshake {
        let state_of = |node| self.state(|state| Some(state.keychains.get(&node)?.state()));
        let Some((sender, receiver)) = state_of(from).zip(state_of(to)) else {
            return Handshake::Connected(0);
        };
        let sender = sender.history();
        let receiver = receiver.history();
        let admit = |ours: &History, peer: PeerId, theirs: &History| {
            ours.admit::<NodeRules>(&peer.0, Some(theirs.current()), theirs.is_rotated())
        };
        match (admit(sender, to, receiver), admit(receiver, from, sender)) {
            (Admission::Serve, Admission::Serve) => Handshake::Connected(sender.generation()),
            (Admission::Update, _) => Handshake::Update((from, to), sender.clone()),
            (_, Admission::Update) => Handshake::Update((to, from), receiver.clone()),
            _ => Handshake::Rejected,
        }
    }

    /// Whether a connection that was opened at this generation is still open.
    pub(super) fn is_open(&self, path: Path, generation: u32) -> bool {
        matches!(self.handshake(path), Handshake::Connected(current) if current == generation)
    }

    /// Sends a history, which its receiver switches to unless it crashes first.
    pub(super) async fn send_history(self, path: Path, history: History) {
        if self.travel(path).await.is_err() {
            return;
        }
        let keychain = self.state(|state| state.keychains.get(&path.1).cloned());
        if let Some((attached, keychain)) = self.attached(path.1).zip(keychain) {
            // The next call repeats the handshake.
            let _ = attached.node.run(async move { keychain.switch(history).await }).await;
        }
    }
}
