//! Tests of `peers::history`.

use trellis_cluster::peers::history::{FILE, save};
use trellis_cluster::peers::logs::PeerLogs;
use trellis_env::secret_file::SecretFileError;
use trellis_locks::Mutex;
use trellis_spec::incarnation::{History, Start};

#[test]
fn history_survives_a_failed_save_and_a_restart() {
    let temp_dir = tempfile::tempdir().unwrap();
    let peers = temp_dir.path().join("peers");
    let obstacle = temp_dir.path().join("start-history.new");
    let logs = Mutex::new(PeerLogs::load(peers.clone()).unwrap());
    let start = Start { nonce: 0xab, number: 2, opened_at: 30 };
    let history = History::new(vec![start], Some(41));
    logs.lock().history.update(|stored| {
        stored.clone_from(&history);
        true
    });
    std::fs::create_dir(&obstacle).unwrap();
    assert!(!save(&logs));
    assert!(logs.lock().history.is_unsaved);
    std::fs::remove_dir(&obstacle).unwrap();
    assert!(save(&logs));
    assert!(!logs.lock().history.is_unsaved);
    assert_eq!(PeerLogs::load(peers).unwrap().history.get(), &history);
}

#[test]
fn corrupt_history_is_an_error() {
    let temp_dir = tempfile::tempdir().unwrap();
    for text in [&b"000000ab 2 3"[..], b"rejected\n", b"\xff\n"] {
        std::fs::write(temp_dir.path().join(FILE), text).unwrap();
        let loaded = PeerLogs::load(temp_dir.path().join("peers"));
        assert!(matches!(loaded, Err(SecretFileError::Malformed { .. })));
    }
}
