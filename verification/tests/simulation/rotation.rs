//! Runs in which the cluster secret is rotated and a stolen machine is revoked.

use trellis_verification::simulation::{Counters, Setup, run};

const SEEDS_MAX: u64 = 40;
const EVENTS: [&str; 7] = [
    "rotation: a node was revoked",
    "rotation: the coordinator crashed",
    "rotation: the thief had access before the switch",
    "rotation: the stolen node was rejected",
    "rotation: the thief's new key was rejected",
    "rotation: an access key was decrypted",
    "an encrypted object was read",
];

fn run_briefly(seed: u64, nodes: usize, fault_time_max_s: u64) -> Counters {
    let mut setup = Setup::rotation(seed, nodes);
    (setup.scale.fault_time_max_s, setup.scale.clients_max) = (fault_time_max_s, 2);
    let run = run(setup);
    assert!(run.is_good(), "{}\n{}", run.setup, run.violations.join("\n"));
    run.counters
}

#[test]
fn single_node_keeps_its_data_across_rotations() {
    assert!(run_briefly(2, 1, 6).get("rotation: the secret was rotated") > 0);
}

#[test]
fn revocations_with_crashes_lose_nothing_and_exclude_the_thief() {
    let counters = Counters::default();
    let missing = || EVENTS.iter().find(|event| counters.get(event) == 0);
    for seed in (1..=SEEDS_MAX).take_while(|_| missing().is_some()) {
        counters.add_all(&run_briefly(seed, 4, 12));
    }
    assert_eq!(missing(), None, "\n{counters}");
}
