//! Wrong dates and restored snapshots: runs that must pass, and seeded bugs that must be detected.
//!
//! A *witness* is a peer that saw a node's state after its snapshot was taken, and an *unaware* peer did not. A *seeded
//! bug* is a deliberate one, which an environment variable enables.

use crate::runs::{CHEAP, Runs};

const DATE_EVENTS: &[&str] = &[
    "dates: a clock was years ahead",
    "dates: a clock was years behind",
    "dates: a clock was wrong while another node was down",
    "dates: several clocks were wrong",
    "dates: a node restarted with another date",
    "dates: a lock prevented a deletion",
    "dates: an object did not expire",
    "dates: a noncurrent version did not expire",
    "dates: a locked version was kept",
    "dates: an upload could be completed",
    "dates: a slow PUT succeeded",
    "dates: a key was writable afterwards",
];
const SNAPSHOT_EVENTS: &[&str] = &[
    "snapshots: the node restarted after the snapshot",
    "snapshots: the node restarted without a witness",
    "snapshots: only unaware peers were up",
    "snapshots: the node was rejected",
    "snapshots: a rejected node restarted without a witness",
    "all older layouts were retired",
];

/// Wrong dates and a few brief crashes, with little load.
const DATES: &str = "--profile dates --clients-max 1 --spare links --spare disks --spare layouts \
    --force progress-phase=false partitions=1 think-time-ms=1000 flush-ms=3 fault-gap-ms=4000 downtime-ms=50 \
    crash-all=false restart-after-dates=false limits.scrub_interval_s=60";
/// One of three nodes is down while another has a wrong date, so that no majority contradicts that date.
const DISPUTED: &str =
    "--nodes 3 --safety-max-s 12 --force peers-down=true peer-down=true,false restart-with-date=false";
/// A restore without clients, before which one peer is unaware and the witness is down.
const RESTORE: &str = "--profile snapshots --nodes 3 --safety-max-s 2 --clients-max 2 \
    --force restore-under-load=false unaware-peers=true witnesses-down=true";
/// The same with a snapshot that includes memory, and with writes before the node meets the witness.
const ROLLBACK: &str = "--profile rollbacks --nodes 3 --safety-max-s 1 --clients-max 2 \
    --force restore-under-load=false restart-after-snapshot=false unaware-peers=true unaware-writes=true";

#[test]
fn wrong_dates_delete_nothing_and_block_no_key() {
    // The slow PUT lasts for the whole run, so a crash would nearly always end it.
    let without_crashes = format!(
        "{DATES} --nodes 5 --safety-max-s 3 --spare processes --force wrong-dates=2 date-error-years=5,-4 \
         limits.upload_timeout_min_s=600 limits.upload_timeout_max_s=86400"
    );
    let with_crashes = format!(
        "{DATES} {DISPUTED} date-error-years=5,-4 restart-with-date=true,false restart-after-dates=true \
         think-time-ms=200"
    );
    let single_node = format!("{DATES} --nodes 1 --safety-max-s 8 --force date-error-years=5,-4");
    Runs::forced([&without_crashes, &with_crashes, &single_node]).assert_pass_with(DATE_EVENTS);
}

#[test]
fn restored_node_is_rejected_permanently() {
    let runs = Runs::forced([
        &format!("{RESTORE} {CHEAP} restart-after-snapshot=true unaware-writes=false restarts=40"),
        &format!("{RESTORE} {CHEAP} unaware-writes=true restarts=40"),
        &format!(
            "--profile snapshots --nodes 5 --safety-max-s 2 --clients-max 2 {CHEAP} restore-under-load=true \
             partitions=2"
        ),
    ]);
    runs.assert_pass_with(SNAPSHOT_EVENTS);
}

#[test]
fn node_that_resumes_with_its_memory_is_rejected() {
    let runs = Runs::forced([
        &format!("{ROLLBACK} {CHEAP} restarts=0"),
        &format!("{ROLLBACK} {CHEAP} restarts=2"),
        &format!("{ROLLBACK} {CHEAP} unaware-writes=false witnesses-down=false"),
    ]);
    runs.assert_pass_with(&[
        "snapshots: the node resumed with its memory",
        "snapshots: the log grew past the lost commits",
        "snapshots: the node restarted without a witness",
        "snapshots: the node was rejected",
        "all older layouts were retired",
    ]);
}

#[test]
fn trust_in_the_running_incarnation_is_detected() {
    let runs = Runs::forced([&format!("{ROLLBACK} {CHEAP} restarts=0")]);
    runs.assert_bug_detected("running-incarnation-trusted", &["a restored node serves, although"]);
}

#[test]
fn restarts_that_hide_a_restore_are_detected() {
    let runs = Runs::forced([&format!("{RESTORE} {CHEAP} unaware-writes=true restarts=40")]);
    runs.assert_bug_detected("restart-counts-as-progress", &["a restored node serves, although"]);
}

#[test]
fn rejection_that_is_not_durable_is_detected() {
    let runs = Runs::forced([&format!("{RESTORE} {CHEAP} unaware-writes=false restarts=1")]);
    runs.assert_bug_detected("rejection-not-persisted", &["a restored node serves again"]);
}

#[test]
fn expiry_by_one_clock_is_detected() {
    let runs = Runs::forced([&format!("{DATES} {DISPUTED} date-error-years=5")]);
    runs.assert_bug_detected("due-by-own-clock", &["deleted early: Object"]);
}

#[test]
fn ballots_from_a_wrong_clock_are_detected() {
    let runs = Runs::forced([&format!("{DATES} {DISPUTED} date-error-years=5 think-time-ms=100")]);
    runs.assert_bug_detected("stamps-from-own-clock", &["not writable"]);
}

#[test]
fn objects_dated_by_a_wrong_clock_are_detected() {
    let runs = Runs::forced([&format!("{DATES} {DISPUTED} date-error-years=-4")]);
    runs.assert_bug_detected("disputed-clock-writes", &["deleted early"]);
}

#[test]
fn single_node_that_accepts_a_clock_jump_is_detected() {
    let runs =
        Runs::forced([&format!("{DATES} --nodes 1 --safety-max-s 6 --spare processes --force date-error-years=5")]);
    runs.assert_bug_detected("forward-jump-accepted", &["deleted early"]);
}

mod extended {
    use super::*;

    const SEEDS_MAX: usize = 60;
    /// The seeds that run even if all events have occurred.
    const SEEDS_MIN: usize = 4;

    fn options(profile: &str, nodes: usize) -> String {
        format!("--profile {profile} --nodes {nodes} --clients-max 2 --safety-max-s 10")
    }

    #[test]
    #[ignore = "extended"]
    fn unforced_wrong_dates_delete_nothing_and_block_no_key() {
        // Every third run has no crash or disk failure, which would end the slow PUT.
        let spared = ["", "", " --spare processes --spare disks"];
        let options: [String; 12] =
            std::array::from_fn(|run| options("dates", [3, 1, 3, 5][run % 4]) + spared[run % 3]);
        let runs = Runs::search(&options.each_ref().map(String::as_str), SEEDS_MAX);
        runs.at_least(SEEDS_MIN).assert_pass_with(DATE_EVENTS);
    }

    #[test]
    #[ignore = "extended"]
    fn unforced_restores_are_rejected_permanently() {
        let options = [3, 3, 3, 5].map(|nodes| options("snapshots", nodes));
        Runs::search(&options.each_ref().map(String::as_str), SEEDS_MAX).assert_pass_with(SNAPSHOT_EVENTS);
    }

    #[test]
    #[ignore = "extended"]
    fn unforced_runs_detect_the_seeded_bugs() {
        for (bug, profile, nodes, violation) in [
            ("restart-counts-as-progress", "snapshots", 3, "a restored node serves, although"),
            ("rejection-not-persisted", "snapshots", 3, "a restored node serves again"),
            ("due-by-own-clock", "dates", 3, "deleted early: Object"),
            ("stamps-from-own-clock", "dates", 3, "not writable"),
            ("disputed-clock-writes", "dates", 3, "deleted early"),
            ("forward-jump-accepted", "dates", 1, "deleted early"),
        ] {
            Runs::search(&[&options(profile, nodes)], SEEDS_MAX).assert_bug_detected(bug, &[violation]);
        }
    }
}
