//! Items of the K2V key-value API (docs/use/k2v.md) on simulated nodes: runs that must pass, and an injected bug that
//! must be detected.

use trellis_model::trace::replay;
use trellis_verification::simulation::{Counters, run_recorded};

use crate::runs::{CHEAP, Runs, assert_good, require, require_events};

/// What the runs must cover.
const EVENTS: &[&str] = &[
    "k2v: a value was inserted with a token",
    "k2v: a value was inserted without a token",
    "k2v: an item was deleted",
    "k2v: a write had an unknown outcome",
    "k2v: a read returned concurrent values",
    "k2v: a range had several pages",
    "k2v: a range was read in reverse",
    "k2v: an item poll returned a change",
    "k2v: an item poll timed out",
    "k2v: a range poll returned changes",
    "k2v: a range poll timed out",
    "k2v: polls that outlasted the faults were woken",
    "k2v: the index matched the items",
    "k2v: all tombstones were purged",
    "k2v: the replicas converged",
    "k2v: a bucket's deletion prevented an insert",
    "k2v: an insert prevented a bucket's deletion",
    "a layout was elected",
    "a node crashed",
];

const SHORT: &str = "--profile k2v --nodes 3 --safety-max-s 6";
const EAGER_WRITES: &str = "--profile k2v --nodes 1 --safety-max-s 6 --sabotage eager-writes";

fn assert_claims_hold_and_traces_replay(runs: Runs) {
    let counters = Counters::default();
    let mut replayed = [0; 8];
    runs.until(|setup| {
        let (run, trace) = run_recorded(setup);
        let report = replay(trace);
        assert_good(&run);
        assert!(report.is_good(), "{}\n{report}", run.setup);
        counters.add_all(&run.counters);
        let items = report.items;
        let of_replicas = [items.steps, items.linked, items.sync_pages, items.commits];
        let of_coordinators = [items.operations, items.scans, items.watches, items.index_reads];
        let counts = of_replicas.into_iter().chain(of_coordinators);
        replayed.iter_mut().zip(counts).for_each(|(sum, count)| *sum += count);
        require_events(&counters, EVENTS)?;
        require(!replayed.contains(&0), &format!("a kind of record is missing: {replayed:?}"))
    });
}

fn assert_lost_writes_detected(runs: Runs) {
    let mut is_in_history = false;
    let mut is_in_trace = false;
    runs.until(|setup| {
        let (run, trace) = run_recorded(setup);
        let report = replay(trace);
        is_in_history |= (run.violations.iter()).any(|violation| violation.starts_with("LostWrite"));
        is_in_trace |= report.divergence.is_some_and(|divergence| divergence.wrong.machine.contains("K2V"));
        require(
            is_in_history && is_in_trace,
            &format!("detected by the history: {is_in_history}; by the trace: {is_in_trace}"),
        )
    });
}

#[test]
fn items_satisfy_their_claims_under_faults_and_their_traces_replay() {
    let options = format!(
        "--profile k2v --nodes 3 --safety-max-s 10 --with layouts --without corruption --spare clocks --spare disks \
         {CHEAP} pace=varied early-setup=true deletion-delay-ms=1,400 clients=5 keys=3 partitions=2 think-time-ms=40 \
         flush-ms=30 fault-gap-ms=2000 downtime-ms=200 crash-all=false link-fault-ms=300 layout-gap-ms=3000 \
         limits.request_deadline_ms=500 limits.gc_interval_ms=1000"
    );
    assert_claims_hold_and_traces_replay(Runs::forced([&options]));
}

#[test]
fn writes_that_were_acknowledged_before_they_were_durable_are_detected() {
    let options = format!(
        "{EAGER_WRITES} --spare clocks --spare disks --force early-setup=true clients=4 \
         think-time-ms=40 fault-gap-ms=500 downtime-ms=100"
    );
    assert_lost_writes_detected(Runs::forced([&options]));
}

mod extended {
    use super::*;

    #[test]
    #[ignore = "extended"]
    fn unforced_items_satisfy_their_claims_and_their_traces_replay() {
        assert_claims_hold_and_traces_replay(Runs::search(&[SHORT], 60));
    }

    #[test]
    #[ignore = "extended"]
    fn unforced_runs_detect_writes_that_were_not_durable() {
        assert_lost_writes_detected(Runs::search(&[EAGER_WRITES], 60));
    }
}
