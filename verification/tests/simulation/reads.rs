//! Local reads, which one replica serves without a quorum, on simulated nodes: runs that must pass, and seeded bugs
//! that must be detected.

use trellis_verification::history::reads::Claim;
use trellis_verification::simulation::{Counters, SEEDED_READ_BUGS};

use crate::runs::{CHEAP, Runs, passing_run, require};

/// What the runs must cover, and how often.
const EVENTS: &[(&str, u64)] = &[
    ("reads: a bounded read was local", 250),
    ("reads: a session read with a token was local", 50),
    ("reads: a content-addressed read was local", 20),
    ("reads: a read was served offline", 5),
    ("reads: a read fell back to a quorum", 100),
    ("reads: a local read found an object", 100),
    ("reads: a local read found no object", 50),
    ("reads: a versioned key was read locally", 100),
    ("reads: a read was local during a layout change", 5),
    ("reads: a read was local during a shard move", 5),
    ("reads: a search found an object", 20),
    ("a tombstone was purged everywhere", 1),
    ("a node crashed", 1),
];

fn assert_pass_with_events(runs: Runs) {
    let counters = Counters::default();
    runs.until(|setup| {
        counters.add_all(&passing_run(setup).counters);
        let missing: Vec<_> = EVENTS.iter().filter(|(event, times)| counters.get(event) < *times).collect();
        require(missing.is_empty(), &format!("too rare: {missing:?}\n{counters}"))
    });
}

fn assert_bugs_detected(runs: impl Fn(Claim) -> Runs) {
    for (bug, claim) in SEEDED_READ_BUGS {
        runs(*claim).assert_bug_detected(bug, &[&format!("FAULT {claim:?} is violated")]);
    }
}

#[test]
fn local_reads_satisfy_their_claims_under_faults() {
    let options = format!(
        "--profile reads --clients-max 4 --without corruption --spare clocks --spare disks {CHEAP} pace=varied \
         max-stale-s=2 offline-s=3 clients=4 think-time-ms=50 key-period-ms=2000 fault-gap-ms=2000 downtime-ms=200 \
         crash-all=false link-fault-ms=300 layout-gap-ms=1500 limits.repair_interval_ms=2000 \
         limits.tombstone_age_s=1 limits.gc_interval_ms=1000 limits.shard_interval_ms=1000"
    );
    assert_pass_with_events(Runs::forced([
        // A shard can be split only if there are more nodes than replicas.
        &format!(
            "{options} outage=false versions-workload=false --nodes 4 --safety-max-s 10 \
             --with versions,shards,layouts"
        ),
        // Only a replica can serve offline reads, so every node must be one.
        &format!(
            "{options} outage=true versions-workload=true reads-workload=true --nodes 3 --safety-max-s 4 \
             --with versions --without shards,layouts"
        ),
    ]));
}

#[test]
fn seeded_bugs_violate_their_claims() {
    assert_bugs_detected(|claim| {
        // A session read violates L4 on a replica that lags. The other claims need a replica that is cut off.
        let faults = if claim == Claim::L4 {
            "--safety-max-s 4 --force pace=storm outage=false max-stale-s=4 burst=inbound burst-delay-ms=200"
        } else {
            "--safety-max-s 1 --force pace=varied outage=true max-stale-s=1 offline-s=3"
        };
        Runs::forced([&format!(
            "--profile reads --nodes 3 --without versions,shards --spare layouts --spare clocks --spare disks \
             --spare processes {faults} {CHEAP} partitions=1 clients=4 think-time-ms=30 replicas=3 \
             limits.repair_interval_ms=2000"
        )])
    });
}

mod extended {
    use super::*;

    const SEEDS_MAX: usize = 60;

    #[test]
    #[ignore = "extended"]
    fn unforced_local_reads_satisfy_their_claims() {
        // A shard can be split only if there are more nodes than replicas.
        let options = [
            "--profile reads --nodes 4 --safety-max-s 6 --clients-max 4",
            "--profile reads --nodes 3 --safety-max-s 6 --clients-max 4",
        ];
        assert_pass_with_events(Runs::search(&options, SEEDS_MAX));
    }

    #[test]
    #[ignore = "extended"]
    fn unforced_runs_detect_the_seeded_bugs() {
        // Runs without these features are the fastest.
        let options = "--profile reads --nodes 3 --safety-max-s 8 --clients-max 6 --without versions,shards";
        assert_bugs_detected(|_| Runs::search(&[options], SEEDS_MAX));
    }
}
