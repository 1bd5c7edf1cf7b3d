//! Runs in which the cluster secret is rotated and a stolen machine is revoked.

use crate::runs::{CHEAP, Runs};

const EVENTS: [&str; 7] = [
    "rotation: a node was revoked",
    "rotation: the coordinator crashed",
    "rotation: the thief had access before the switch",
    "rotation: the stolen node was rejected",
    "rotation: the thief's new key was rejected",
    "rotation: an access key was decrypted",
    "an encrypted object was read",
];

#[test]
fn single_node_keeps_its_data_across_rotations() {
    Runs::forced(["--profile rotation --nodes 1 --safety-max-s 6 --clients-max 2 --force fault-gap-ms=1000"])
        .assert_pass_with(&["rotation: the secret was rotated"]);
}

#[test]
fn revocations_with_crashes_lose_nothing_and_exclude_the_thief() {
    let options = format!(
        "--profile rotation --nodes 4 --safety-max-s 10 --clients-max 2 \
         --without versions,locks,k2v,shards,read-modes,layouts --spare links --spare disks --spare clocks {CHEAP} \
         partitions=2 think-time-ms=200 fault-gap-ms=1000 downtime-ms=200 rotation-crash=true,false early-thief=true \
         thief-keeps-key=true,false"
    );
    Runs::forced([&options]).assert_pass_with(&EVENTS);
}

mod extended {
    use super::*;

    #[test]
    #[ignore = "extended"]
    fn unforced_revocations_lose_nothing_and_exclude_the_thief() {
        let options = "--profile rotation --nodes 4 --safety-max-s 12 --clients-max 2";
        Runs::search(&[options], 40).assert_pass_with(&EVENTS);
    }
}
