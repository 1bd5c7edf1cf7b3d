//! Tests of the verdict and the problems that are derived from a status.

use proptest::prelude::{prop_assert, prop_assert_eq, proptest};
use serde_json::{Value, json};
use trellis_cluster::{DiskState, Reason};
use trellis_storage::WriteAdmission;
use trellis_strategies::from_choices;

use super::next_step::NextStep;
use super::problem::Severity;
use super::*;
use crate::status::redundancy::writes::write_outage;
use crate::status::{HealthState, LinkState};

fn missing() -> Value {
    let none = json!({"rows": 0, "blocks": 0, "bytes": 0});
    json!({"at_least": none, "at_most": none, "uncounted": 0})
}

/// A healthy cluster of the nodes `a`, `b` and `c`, with one partition.
fn healthy() -> Status {
    let node = |id: &str, state: &str| {
        json!({
            "id": id, "role": "storage", "zone": id, "capacity_bytes": 1, "tags": [], "state": state, "connections_lost": 0,
            "name": "",
        })
    };
    let disks = |id: &str| {
        json!({
            "id": id, "told": "told", "waiting_partitions": 0, "waiting": missing(),
            "disks": [{"folder": "/data", "holds": "data", "state": "in-use"}],
        })
    };
    let status = json!({
        "version": "", "id": "a", "data_folder": "/data", "uptime_seconds": 1,
        "health": {"state": "well", "reason": "ok"},
        "overall": {"state": "healthy", "problems": []}, "serving": true, "work": [],
        "warnings": [], "webhooks": [], "older_nodes": [], "links": [],
        "relayed_links": [], "former_owners": [], "retained": [], "joining": [], "staged_on": {}, "backups": [],
        "layout": {
            "version": 1, "oldest_active": 1, "hash": "", "replication_factor": 3, "partitions": 1,
            "transition": {"state": "done"},
        },
        "nodes": [node("a", "this-node"), node("b", "connected"), node("c", "connected")],
        "disks": [disks("a"), disks("b"), disks("c")],
        "copies": {
            "state": "full", "partitions": 2, "partitions_whole": 2, "partitions_below": 0, "partitions_outdated": 0, "worst_missing": 0,
            "missing": missing(), "lacks": [], "below": [], "nodes": [],
        },
        "storage": {
            "start_counter": 1, "commit_counter": 1, "log_bytes": 0, "index_bytes": 0, "blocks_bytes": 0,
            "block_folders": [], "free_bytes": 0, "min_free_bytes": 0, "taking": "everything",
        },
    });
    serde_json::from_value(status).unwrap()
}

/// Marks the rows and blocks of these nodes as incomplete.
fn set_missing_data(status: &mut Status, missing_data: &[(&str, Reason)]) {
    let entry = |(id, reason): &(&str, Reason)| {
        json!({
            "id": id, "partitions": 2, "why": reason.for_first_release(), "reason": reason, "missing": missing(),
            "cannot_reach": [], "is_long_away": false,
        })
    };
    let entries: Vec<Value> = missing_data.iter().map(entry).collect();
    let below = [(0, "rows"), (1, "blocks")];
    let below = below.map(|(partition, holds)| json!({"partition": partition, "holds": holds, "replicas": entries}));
    status.copies.below = serde_json::from_value(json!(below)).unwrap();
    status.copies.lacks = serde_json::from_value(json!(entries)).unwrap();
}

/// Assesses a cluster whose only partition is on all three nodes.
fn assess(status: &Status) -> (Verdict, Vec<String>) {
    let count_blocked = |can_write: &dyn Fn(&str) -> bool| {
        let writable = ["a", "b", "c"].into_iter().filter(|id| can_write(id));
        (writable.count() < 2).then_some(1)
    };
    let facts = Facts { writes: write_outage(status, count_blocked), ..Facts::default() };
    let Assessment { state, problems } = Assessment::evaluate(status, facts);
    (state, problems.into_iter().map(|problem| problem.summary).collect())
}

#[test]
fn replicas_that_are_only_unverified_are_healthy() {
    let mut status = healthy();
    assert_eq!(assess(&status), (Verdict::Healthy, vec![]));
    set_missing_data(&mut status, &[("b", Reason::Starting), ("c", Reason::Outdated)]);
    assert_eq!(assess(&status), (Verdict::Healthy, vec![]));
}

#[test]
fn unreachable_node_is_reported_once_and_degrades_the_cluster() {
    let mut status = healthy();
    status.nodes[2].state = LinkState::Failing;
    set_missing_data(&mut status, &[("c", Reason::Offline)]);
    let expected = vec!["node c is unreachable".to_owned()];
    assert_eq!(assess(&status), (Verdict::Degraded, expected));
    status.health.state = HealthState::Unwell;
    assert_eq!(assess(&status).0, Verdict::Unavailable);
}

#[test]
fn repair_is_one_problem_that_includes_the_partitions_behind_it() {
    let mut status = healthy();
    let reasons = [Reason::Missed, Reason::Comparing, Reason::Starting];
    set_missing_data(&mut status, &reasons.map(|reason| ("b", reason)));
    for replica in &mut status.copies.below[1].replicas {
        replica.missing.at_least.bytes = 1024;
    }
    let expected = "node b is not in sync for 1 of 1 partitions: it is repairing its replicas, with at least 3.0 KiB left to copy at the last count";
    assert_eq!(assess(&status), (Verdict::Degraded, vec![expected.to_owned()]));
}

/// The code and the next step of each problem of a node that reaches no other.
fn outage(lost_relays: Vec<LostRelay>) -> Vec<(ProblemCode, Option<NextStep>)> {
    let mut status = healthy();
    status.health.state = HealthState::Unwell;
    status.nodes[1].state = LinkState::Failing;
    status.nodes[2].state = LinkState::Failing;
    set_missing_data(&mut status, &[("b", Reason::Offline), ("c", Reason::Offline)]);
    let facts = Facts { lacks_quorum: true, lost_relays, ..Facts::default() };
    let diagnoses = diagnose(&status, facts).into_iter();
    diagnoses.map(|found| (found.problem.code, found.step)).collect()
}

#[test]
fn node_that_reaches_no_other_suspects_its_own_connection() {
    use ProblemCode::{NoQuorum, NodeUnreachable};
    let expected = [NoQuorum, NodeUnreachable, NodeUnreachable].map(|code| (code, Some(NextStep::CheckOwnConnection)));
    assert_eq!(outage(Vec::new()), expected);
}

#[test]
fn lost_relay_is_one_problem() {
    let lost = LostRelay { relay: "b".to_owned(), cut_off: vec!["c".to_owned()] };
    assert_eq!(outage(vec![lost]), [(ProblemCode::NoQuorum, Some(NextStep::RestoreRelay))]);
}

#[test]
fn unreadable_objects_are_critical_but_not_lost() {
    let facts = Facts { needed_nodes: vec!["b".to_owned()], needed_disks: vec!["c".to_owned()], ..Facts::default() };
    let Assessment { state, problems } = Assessment::evaluate(&healthy(), facts);
    assert_eq!(state, Verdict::Degraded);
    assert_eq!(problems[0].severity, Severity::Critical);
    assert_eq!(problems[0].code, ProblemCode::UnderReplicated);
    assert_eq!(problems[0].summary, "some objects are unreadable without node b or a disk of node c");
}

#[test]
fn full_disk_is_reported_once_for_each_node() {
    let mut status = healthy();
    status.storage.write_admission = WriteAdmission::Nothing;
    status.disks[0].disks[0].state = DiskState::Full;
    let expected = ["a", "b"].map(|id| format!("disk /data of node {id} is full"));
    assert_eq!(assess(&status), (Verdict::Degraded, expected[..1].to_vec()));
    status.disks[1].disks[0].state = DiskState::Full;
    let (state, summaries) = assess(&status);
    assert_eq!((state, &summaries[1..]), (Verdict::Unavailable, &expected[..]));
}

#[test]
fn stalled_disks_make_the_cluster_unavailable_only_without_a_quorum() {
    let mut status = healthy();
    status.disks[1].disks[0].state = DiskState::Stalled;
    set_missing_data(&mut status, &[("b", Reason::DiskStalled)]);
    let expected = vec!["disk /data of node b is stalled".to_owned()];
    assert_eq!(assess(&status), (Verdict::Degraded, expected));
    set_missing_data(&mut status, &[("b", Reason::DiskStalled), ("c", Reason::Offline)]);
    status.nodes[2].state = LinkState::Failing;
    let (state, summaries) = assess(&status);
    assert_eq!(state, Verdict::Unavailable);
    assert!(summaries[0].starts_with("uploads fail: 1 of 1 partitions have no quorum"));
}

#[test]
fn any_second_node_that_rejects_writes_makes_the_cluster_unavailable() {
    let mut one_offline = healthy();
    one_offline.nodes[2].state = LinkState::Failing;
    for state in [DiskState::NearlyFull, DiskState::Full, DiskState::ReadOnly, DiskState::Resting] {
        let mut status = one_offline.clone();
        status.disks[1].disks[0].state = state;
        assert_eq!(assess(&status).0, Verdict::Unavailable, "{state:?}");
    }
    for reason in [Reason::OldCopy, Reason::Failing, Reason::Clock] {
        let mut status = one_offline.clone();
        set_missing_data(&mut status, &[("b", reason)]);
        assert_eq!(assess(&status).0, Verdict::Unavailable, "{reason:?}");
    }
    // A rejected write is evidence only for a node that cannot report its disks.
    set_missing_data(&mut one_offline, &[("b", Reason::DiskFull)]);
    assert_eq!(assess(&one_offline).0, Verdict::Degraded);
    one_offline.disks[1].report_state = crate::status::DiskReportState::NoResponse;
    assert_eq!(assess(&one_offline).0, Verdict::Unavailable);
}

#[test]
fn large_uploads_need_one_usable_block_disk_on_a_majority() {
    let mut status = healthy();
    status.nodes[2].state = LinkState::Failing;
    for (folder, state) in [("/full", "full"), ("/spare", "in-use")] {
        let disk = json!({"folder": folder, "holds": "blocks", "state": state});
        status.disks[1].disks.push(serde_json::from_value(disk).unwrap());
    }
    assert_eq!(assess(&status).0, Verdict::Degraded);
    status.disks[1].disks[2].state = DiskState::Offline;
    let (state, summaries) = assess(&status);
    assert_eq!(state, Verdict::Unavailable);
    assert!(summaries[0].starts_with("uploads fail, except for small objects"));
}

#[test]
fn disk_is_filling_unless_other_files_fill_it_and_the_data_can_still_double() {
    const GB: u64 = 1_000_000_000;
    let mut status = healthy();
    status.nodes[1].capacity_bytes = 900 * GB;
    let codes = |free: u64, stored: u64| {
        let disk = json!({"folder": "/data", "holds": "data", "state": "in-use", "size_bytes": 1000 * GB, "free_bytes": free * GB});
        let condition = serde_json::from_value(json!({"disks": [disk], "stored_bytes": stored * GB})).unwrap();
        let problems = disks::space(&status, &status.nodes[1], &condition);
        Vec::from_iter(problems.iter().map(|problem| problem.code.name())).join(" ")
    };
    assert_eq!([codes(100, 900), codes(20, 5)], [""; 2]);
    assert_eq!([codes(99, 900), codes(20, 21), codes(1, 0)], ["disk-filling"; 3]);
    assert_eq!(codes(99, 901), "disk-filling capacity-exceeded");
}

#[test]
fn retained_blocks_are_a_warning_that_names_their_size_and_the_command() {
    let mut status = healthy();
    let id = status.nodes[1].id.clone();
    status.retained = serde_json::from_value(json!([{"id": id, "bytes": 3_000_000}])).unwrap();
    let assessment = Assessment::evaluate(&status, Facts::default());
    assert_eq!(assessment.state, Verdict::Degraded);
    let [problem] = &assessment.problems[..] else {
        panic!("{assessment:?}");
    };
    assert_eq!((problem.code.name(), &problem.node), ("blocks-retained", &Some(id)));
    assert!(problem.summary.contains("retains 3MB"), "{problem:?}");
    assert!(problem.action.contains("trellis repair free-retained --yes-lose-data"));
}

#[test]
fn retaining_partitions_are_named_before_they_have_an_unused_block() {
    let summary = |partitions: Vec<u16>| {
        let mut status = healthy();
        status.retained = serde_json::from_value(json!([{"id": "b", "bytes": 0, "partitions": partitions}])).unwrap();
        Assessment::evaluate(&status, Facts::default()).problems.remove(0).summary
    };
    assert!(summary(vec![3]).contains("will retain the blocks of deleted objects in partition 3,"));
    assert!(summary((0..10).collect()).contains("in partitions 0, 1, 2, 3, 4, 5, 6, 7 and 2 more,"));
}

#[test]
fn each_fault_of_a_webhook_is_a_problem() {
    let faults = json!([{"name": "index", "has_lost_events": true}, {"name": "audit", "keeps_failing": true}]);
    let faults: Vec<_> = serde_json::from_value(faults).unwrap();
    let problems = webhooks::problems(&healthy(), "b", &faults);
    let described = problems.iter().map(|problem| (problem.code.name(), problem.subject.as_deref()));
    assert_eq!(Vec::from_iter(described), [("events-lost", Some("index")), ("webhook-failing", Some("audit"))]);
}

#[test]
fn backup_is_a_problem_although_failing_runs_keep_starting() {
    let code_with_limit = |complete_as_of_ms, hours: u64, max_age_s| {
        let now_ms = hours * 3_600_000;
        let backup = crate::BackupReport {
            name: "offsite".to_owned(),
            first_started_ms: 0,
            last_started_ms: now_ms,
            complete_as_of_ms,
            max_age_s,
            ..crate::BackupReport::default()
        };
        protection::backup_problem(&backup, &[], now_ms).map(|problem| problem.code)
    };
    let code = |complete_as_of_ms, hours| code_with_limit(complete_as_of_ms, hours, 60 * 3600);
    let weekly = |hours| code_with_limit(Some(0), hours, 192 * 3600);
    assert_eq!([weekly(191), weekly(192)], [None, Some(ProblemCode::BackupOld)]);
    assert_eq!([code(None, 23), code(Some(0), 59)], [None; 2]);
    assert_eq!(code(None, 24), Some(ProblemCode::BackupFailing));
    assert_eq!(code(Some(0), 60), Some(ProblemCode::BackupOld));
}

#[test]
fn backup_is_a_problem_as_soon_as_its_node_has_left() {
    let backup = crate::BackupReport { node: Some("b".to_owned()), ..crate::BackupReport::default() };
    let has_stopped = |nodes: &[NodeStatus]| protection::backup_problem(&backup, nodes, 0).is_some();
    let mut nodes = healthy().nodes;
    nodes[1].role = crate::NodeRole::None;
    assert!(!has_stopped(&nodes), "a connected node needs no role");
    nodes[1].state = LinkState::Lost;
    assert!(has_stopped(&nodes));
    nodes[1].role = crate::NodeRole::Storage;
    assert!(!has_stopped(&nodes), "an offline member can return");
    nodes.remove(1);
    assert!(has_stopped(&nodes));
}

#[test]
fn one_replica_on_several_disks_is_described_but_healthy() {
    let mut status = healthy();
    status.disks[0].disks.extend_from_within(..);
    assert!(protection::notes(&status, false).is_empty());
    status.layout.replication_factor = 1;
    assert!(protection::notes(&status, false)[0].contains("depends on all of them"));
    assert_eq!(assess(&status).0, Verdict::Healthy);
}

#[test]
fn problem_of_a_later_version_keeps_its_severity() {
    let later = json!({"code": "new", "severity": "error", "kind": "new", "summary": "", "action": ""});
    let problem: Problem = serde_json::from_value(later).unwrap();
    assert_eq!((problem.code, problem.severity), (ProblemCode::Other, Severity::Error));
}

#[test]
fn no_warning_delays_a_wait() {
    let is_settled_with = |code| {
        let mut status = healthy();
        status.overall.problems.push(Problem::new(code, "", ""));
        status.is_settled()
    };
    for code in ProblemCode::ALL {
        let severity = Problem::new(*code, "", "").severity;
        assert!(severity > Severity::Warning || is_settled_with(*code), "{code:?}");
    }
    assert!(!is_settled_with(ProblemCode::CannotVote));
}

proptest! {
    #[test]
    fn next_step_is_one_sentence_and_expels_no_node(generated in from_choices(crate::encodings::status)) {
        let mut status = healthy();
        status.nodes = generated.nodes;
        status.copies = generated.copies;
        status.health.state = generated.health.state;
        for problem in Assessment::evaluate(&status, Facts::default()).problems {
            let action = problem.action;
            let is_harmful = action.contains("layout force") || action.contains("layout remove");
            prop_assert!(!is_harmful && !action.contains(". "), "{action}");
        }
    }

    #[test]
    fn nothing_that_is_reported_as_wrong_is_healthy(status in from_choices(crate::encodings::status)) {
        let Assessment { state, problems } = Assessment::evaluate(&status, Facts::default());
        prop_assert_eq!(state == Verdict::Healthy, problems.is_empty());
        let mut baseline = healthy();
        baseline.copies.lacks = status.copies.lacks;
        let state = Assessment::evaluate(&baseline, Facts::default()).state;
        prop_assert!(baseline.copies.is_nothing_known_to_be_missing() || state == Verdict::Degraded);
    }
}
