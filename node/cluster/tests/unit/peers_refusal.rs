//! Tests of `peers::refusal`.

use std::sync::Mutex;

use std::sync::Arc;
use trellis_cluster::peers::refusal::Refusal;
use trellis_cluster::{Life, Limits, PeerLogs, Standing};
use trellis_env::simulation::Simulation;
use trellis_link::PeerId;

const PEERS: [PeerId; 2] = [PeerId([1; 32]), PeerId([2; 32])];

#[test]
fn who_was_welcome_in_this_life_is_the_original_of_a_copy() {
    let mut refusal = Refusal::default();
    let said = refusal.note(PEERS[0], 20, 10, true).unwrap();
    assert!(said.contains("duplicate node") && refusal.is_copied(), "{said}");
    assert_eq!(refusal.why(), Some(said));
    assert_eq!(refusal.note(PEERS[1], 21, 10, false), None, "that is known");
}

#[test]
fn who_was_not_has_an_older_folder_unless_the_other_one_goes_on() {
    let mut refusal = Refusal::default();
    let said = refusal.note(PEERS[0], 20, 10, false).unwrap();
    assert!(said.contains("older copy") && !refusal.is_copied(), "{said}");
    assert_eq!(
        refusal.note(PEERS[1], 25, 10, false),
        None,
        "peers know it from different times"
    );
    assert_eq!(refusal.note(PEERS[0], 20, 10, false), None);
    let said = refusal.note(PEERS[0], 21, 10, false).unwrap();
    assert!(said.contains("duplicate node") && refusal.is_copied(), "{said}");
}

#[test]
fn who_was_copied_is_told_so_after_a_restart_as_well() {
    Simulation::run(1, |simulation| async move {
        let env = simulation.node("node").env();
        let peer_logs = Arc::new(Mutex::new(PeerLogs::default()));
        let live = |opened_at| {
            let (peers, peer_logs) = (PEERS.to_vec(), peer_logs.clone());
            let life = Life {
                opened_at,
                peers,
                peer_logs,
            };
            Standing::new(env.clone(), life, &Limits::default())
        };
        let original = live(10);
        original.welcome(PEERS[0]);
        original.refuse(PEERS[0], 20);
        assert!(original.is_copied());
        // Its own log has grown, and nobody refuses it.
        let restarted = live(25);
        restarted.welcome(PEERS[0]);
        let why = restarted.refused().unwrap();
        assert!(restarted.is_copied() && why.contains("duplicate node"), "{why}");
        assert!(!restarted.is_welcome_at(PEERS[0]).await && !restarted.is_welcome().await);
    });
}
