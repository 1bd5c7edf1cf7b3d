//! The peers with which a node of a large cluster exchanges addresses in one round.
//!
//! The node sends its own entry to every peer once, so that a new or moved node is dialed without delay. All other
//! entries spread through a few random peers per round.

use std::collections::BTreeMap;

use trellis_env::Env;
use trellis_link::{PeerId, fanout};

/// The version number of this node's entry that each peer has acknowledged.
#[derive(Debug, Default)]
pub(super) struct Recipients(BTreeMap<PeerId, u64>);

impl Recipients {
    /// Selects the connected peers that have not acknowledged version `number` of this node's entry, and a few random
    /// others.
    pub(super) fn select(&self, env: &Env, connected: Vec<PeerId>, number: u64) -> Vec<PeerId> {
        let is_outdated = |peer: &PeerId| self.0.get(peer) != Some(&number);
        let (mut selected, others): (Vec<_>, Vec<_>) = connected.into_iter().partition(is_outdated);
        selected.extend(fanout::sample(env, others));
        selected
    }

    pub(super) fn record_acknowledgement(&mut self, peer: PeerId, number: u64) {
        self.0.insert(peer, number);
    }
}

#[cfg(test)]
mod tests {
    use trellis_env::simulation::Simulation;

    use super::*;

    #[test]
    fn each_entry_goes_to_every_peer_once_and_then_to_three() {
        Simulation::run(1, |simulation| async move {
            let env = simulation.node("node").env();
            let mut recipients = Recipients::default();
            let peers: Vec<PeerId> = (0..99).map(|number| PeerId([number; 32])).collect();
            assert_eq!(recipients.select(&env, peers.clone(), 1), peers);
            peers[1..].iter().for_each(|peer| recipients.record_acknowledgement(*peer, 1));
            let selected = recipients.select(&env, peers.clone(), 1);
            assert_eq!((selected.len(), selected[0]), (4, peers[0]));
            assert_eq!(recipients.select(&env, peers.clone(), 2), peers);
        });
    }
}
