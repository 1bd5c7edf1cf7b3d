//! Tests of `peers::logs`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use proptest::prelude::{prop_assert_eq, proptest};
use trellis_cluster::peers::logs::{Greeting, PEERS_MAX, PeerLogs, parse_line};
use trellis_env::secret_file;
use trellis_env::secret_file::SecretFileError;
use trellis_link::PeerId;
use trellis_spec::incarnation::Position;
use trellis_strategies::any_value;

proptest! {
    #[test]
    fn stored_peer_positions_round_trip(peers in any_value::<BTreeMap<PeerId, (u64, u64)>>()) {
        let position = |(peer, (incarnation, commits))| (peer, Position { incarnation, commits });
        let mut logs = PeerLogs {
            peers: peers.into_iter().map(position).collect(),
            file: Some(PathBuf::new()),
            changed: true,
            ..PeerLogs::default()
        };
        let (_, text) = logs.take_unsaved().unwrap();
        prop_assert_eq!(text.lines().map(parse_line).collect::<Option<_>>(), Some(logs.peers));
    }
}

fn greeting(incarnation: u64, opened_at: u64, commits: u64) -> Greeting {
    Greeting { life: incarnation, opened_at, commits }
}

#[test]
fn tracked_peers_are_bounded_except_for_needed_ones() {
    let peer = |number: u64| {
        let mut key = [0; 32];
        key[..8].copy_from_slice(&number.to_be_bytes());
        PeerId(key)
    };
    let mut logs = PeerLogs::default();
    logs.set_needed(BTreeSet::from([peer(0), peer(1)]));
    let peer_count = PEERS_MAX as u64 + 10;
    for number in 0..peer_count {
        assert_eq!(logs.check_greeting(peer(number), &greeting(1, 5, 5)), None);
    }
    assert_eq!(logs.peers.len(), PEERS_MAX + 2);
    assert_eq!(logs.check_greeting(peer(1), &greeting(2, 4, 4)), Some(5));
    assert_eq!(logs.check_greeting(peer(peer_count - 1), &greeting(2, 4, 4)), Some(5), "the newest peer is tracked");
}

#[test]
fn detected_duplicate_is_persisted() {
    let temp_dir = tempfile::tempdir().unwrap();
    let file = temp_dir.path().join("peers");
    let mut logs = PeerLogs::load(file.clone()).unwrap();
    assert_eq!(logs.duplicate_commit(), None);
    logs.record_duplicate(20);
    logs.record_duplicate(15);
    let (path, text) = logs.take_unsaved_duplicate().unwrap();
    secret_file::write_public(&path, &text).unwrap();
    assert_eq!(logs.take_unsaved_duplicate(), None, "nothing changed");
    let reloaded = PeerLogs::load(file).unwrap();
    assert_eq!(reloaded.duplicate_commit(), Some(20));
}

#[test]
fn incarnation_that_starts_before_the_recorded_position_is_rejected() {
    let temp_dir = tempfile::tempdir().unwrap();
    let file = temp_dir.path().join("peers");
    let mut logs = PeerLogs::load(file.clone()).unwrap();
    let peer = PeerId([3; 32]);
    assert_eq!(logs.check_greeting(peer, &greeting(1, 1, 10)), None);
    assert_eq!(logs.check_greeting(peer, &greeting(1, 1, 20)), None, "the same incarnation continues");
    let late = logs.check_greeting(peer, &greeting(1, 1, 0));
    assert_eq!((late, logs.peers[&peer].commits), (None, 20), "status messages may be reordered");
    assert_eq!(logs.check_greeting(peer, &greeting(2, 21, 21)), None, "a normal restart");
    assert_eq!(
        logs.check_greeting(peer, &greeting(3, 20, 90)),
        Some(21),
        "a stale copy, regardless of its later commits"
    );
    let (path, text) = logs.take_unsaved().unwrap();
    secret_file::write_public(&path, &text).unwrap();
    assert_eq!(logs.take_unsaved(), None, "nothing changed");
    let mut reloaded = PeerLogs::load(file.clone()).unwrap();
    assert_eq!(reloaded.peers, logs.peers);
    assert_eq!(reloaded.check_greeting(peer, &greeting(4, 20, 20)), Some(21));
    std::fs::write(&file, "nonsense\n").unwrap();
    assert!(matches!(PeerLogs::load(file), Err(SecretFileError::Malformed { .. })));
}
