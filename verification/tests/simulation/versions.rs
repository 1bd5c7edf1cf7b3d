//! Versioned buckets on simulated nodes: runs that must pass, and injected bugs that must be detected.

use crate::runs::{ANY_VIOLATION, CHEAP, Runs};

/// What the runs must cover.
const EVENTS: &[&str] = &[
    "versions: an object was written conditionally",
    "versions: a precondition failed",
    "versions: a multipart upload was completed",
    "versions: a delete marker was created",
    "versions: a version expired",
    "versions: a write raced with a change of versioning",
    "versions: a write had an unknown outcome",
    "versions: a version was restored",
    "versions: a null version was restored",
    "versions: a version was deleted",
    "versions: tags were changed",
    "versions: a lock prevented a deletion",
    "versions: a lock prevented a change",
    "versions: the lock of a null version was changed",
    "versions: a page started within a key",
    "versions: all rows and blocks were reclaimed",
    "a layout was elected",
    "a tombstone was purged everywhere",
];

const SHORT: &str = "--profile versions --nodes 3 --safety-max-s 6 --clients-max 5";

#[test]
fn versioned_buckets_satisfy_their_claims_under_faults() {
    let options = format!(
        "{SHORT} --with layouts --without corruption --spare clocks --spare disks {CHEAP} pace=varied \
         early-setup=true null-version=true,false,false clients=5 keys=2 key-period-ms=1000 partitions=2 \
         think-time-ms=60 fault-gap-ms=2000 downtime-ms=200 link-fault-ms=300 layout-gap-ms=3000 \
         limits.tombstone_age_s=1 limits.request_deadline_ms=500 limits.gc_interval_ms=1000 \
         locked-write=true retention-ms=10800000,600000,10000"
    );
    Runs::forced([&options]).assert_pass_with(EVENTS);
}

/// A regression seed. The request that enabled versioning failed before it wrote the gate, and tombstones were purged
/// before the next request.
#[test]
fn a_replica_adopts_a_gate_that_is_older_than_its_purge_watermark() {
    Runs::regression(525, "--profile versions --nodes 4 --safety-max-s 12")
        .assert_pass_with(&["versions: all rows and blocks were reclaimed"]);
}

#[test]
fn rows_that_a_new_owner_did_not_receive_are_detected() {
    let options = format!(
        "--profile versions --nodes 3 --sabotage empty-pulls --safety-max-s 2 --with layouts --spare clocks \
         --spare disks --spare links --spare processes {CHEAP} pace=varied clients=3 think-time-ms=100 partitions=1 \
         replicas=1 layout-replicas=1 layout-gap-ms=500 limits.gc_interval_ms=1000"
    );
    Runs::forced([&options]).assert_sabotage_detected(ANY_VIOLATION);
}

#[test]
fn extra_versions_are_detected() {
    let options = format!(
        "--profile versions --nodes 3 --sabotage false-rejections --safety-max-s 2 --spare layouts --spare clocks \
         --spare disks --spare links --spare processes {CHEAP} pace=varied early-setup=true clients=4 keys=2 \
         think-time-ms=20 partitions=1 replicas=3 limits.gc_interval_ms=1000"
    );
    Runs::forced([&options]).assert_sabotage_detected("RepeatedWrite");
}

mod extended {
    use super::*;

    #[test]
    #[ignore = "extended"]
    fn unforced_versioned_buckets_satisfy_their_claims() {
        Runs::search(&[SHORT], 60).assert_pass_with(EVENTS);
    }

    #[test]
    #[ignore = "extended"]
    fn unforced_runs_detect_rows_that_a_new_owner_did_not_receive() {
        // The search starts at a seed that has revealed the bug.
        let runs = Runs::search_from(11, &[&format!("{SHORT} --sabotage empty-pulls")], 50);
        runs.assert_sabotage_detected(ANY_VIOLATION);
    }
}
