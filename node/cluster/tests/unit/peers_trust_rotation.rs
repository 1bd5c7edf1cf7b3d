//! Tests of `peers::trust::rotation`.

use std::time::Duration;

use trellis_cluster::peers::trust::rotation::{RETRY_DELAY, Schedule};

const SECOND: Duration = Duration::from_secs(1);

fn delay(position: u32, failures: u32, peers: usize, is_accepted: bool) -> Duration {
    let schedule = Schedule { interval: SECOND, position, failures };
    schedule.delay(Duration::ZERO, peers, is_accepted)
}

#[test]
fn ten_peers_are_greeted_per_interval_at_any_size() {
    for peers in [10, 100, 1_000] {
        let due_in = |seconds| {
            let is_due = |position: &u32| delay(*position, 0, peers as usize, true) == seconds * SECOND;
            (0..peers).filter(is_due).count()
        };
        assert!((1..=peers / 10).all(|seconds| due_in(seconds) == 10), "{peers} peers");
    }
}

#[test]
fn failed_greetings_back_off_only_in_large_clusters() {
    assert_eq!(delay(0, 99, 10, true), RETRY_DELAY);
    let unaccepted = [1, 3, 99].map(|failures| delay(0, failures, 100, false));
    assert_eq!(unaccepted, [RETRY_DELAY, 4 * RETRY_DELAY, 10 * SECOND]);
    assert_eq!(delay(0, 1, 100, true), 10 * SECOND);
}
