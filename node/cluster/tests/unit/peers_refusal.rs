//! Tests of `peers::refusal`.

use std::sync::Arc;

use trellis_cluster::peers::refusal::Refusal;
use trellis_cluster::{IncarnationState, Limits, PeerLogs, PeerTrust};
use trellis_env::simulation::Simulation;
use trellis_link::PeerId;
use trellis_locks::Mutex;

const PEERS: [PeerId; 2] = [PeerId([1; 32]), PeerId([2; 32])];

#[test]
fn rejection_after_acceptance_indicates_a_duplicate() {
    let mut refusal = Refusal::default();
    let message = refusal.record_rejection(PEERS[0], 20, 10, true).unwrap();
    assert!(message.contains("duplicate node") && refusal.is_duplicate(), "{message}");
    assert_eq!(refusal.explanation(), Some(message));
    assert_eq!(refusal.record_rejection(PEERS[1], 21, 10, false), None, "the duplicate was already reported");
}

#[test]
fn rejection_without_acceptance_indicates_a_stale_copy_unless_the_position_advances() {
    let mut refusal = Refusal::default();
    let message = refusal.record_rejection(PEERS[0], 20, 10, false).unwrap();
    assert!(message.contains("older copy") && !refusal.is_duplicate(), "{message}");
    assert_eq!(refusal.record_rejection(PEERS[1], 25, 10, false), None, "peers may have recorded different positions");
    assert_eq!(refusal.record_rejection(PEERS[0], 20, 10, false), None);
    let message = refusal.record_rejection(PEERS[0], 21, 10, false).unwrap();
    assert!(message.contains("duplicate node") && refusal.is_duplicate(), "{message}");
}

#[test]
fn duplicated_node_stays_rejected_after_a_restart() {
    Simulation::run(1, |simulation| async move {
        let env = simulation.node("node").env();
        let peer_logs = Arc::new(Mutex::new(PeerLogs::default()));
        let start_node = |start_counter, opened_at| {
            let peers = PEERS.to_vec();
            let peer_logs = peer_logs.clone();
            let state = IncarnationState { opened_at, peers, peer_logs };
            PeerTrust::new(env.clone(), state, start_counter, &Limits::default())
        };
        let original = start_node(1, 10);
        original.record_acceptance(PEERS[0]);
        original.refuse(PEERS[0], 20);
        assert!(original.is_duplicate());
        // The original's log has grown, so no peer rejects it after the restart.
        let restarted = start_node(2, 25);
        restarted.record_acceptance(PEERS[0]);
        let explanation = restarted.refusal_message().unwrap();
        assert!(restarted.is_duplicate() && explanation.contains("duplicate node"), "{explanation}");
        assert!(!restarted.is_accepted_by(PEERS[0]).await && !restarted.is_accepted().await);
    });
}
