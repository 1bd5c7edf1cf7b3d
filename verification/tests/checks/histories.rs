//! Tests the history checkers. Invalid example histories must be rejected with the right anomaly, and valid ones
//! accepted. On random histories, the checkers must agree with a brute-force search.

use proptest::prelude::*;
use trellis_verification::history::anomaly::Kind;
use trellis_verification::history::report::Report;
use trellis_verification::history::{
    Action, Condition, Entry, Operation, Outcome, brute, check, conflict, file, key, linear,
};

fn recorded(call: u64, response_time: u64, action: Action, outcome: Outcome) -> Operation {
    Operation { client: 1, call, response_time: Some(response_time), action, outcome }
}

fn put(call: u64, response_time: u64, value: &str) -> Operation {
    put_if(call, response_time, value, Condition::Always, Outcome::Done)
}

fn put_if(call: u64, response_time: u64, value: &str, condition: Condition, outcome: Outcome) -> Operation {
    recorded(call, response_time, Action::Put { key: "k".to_owned(), value: value.to_owned(), condition }, outcome)
}

fn delete(call: u64, response_time: u64) -> Operation {
    delete_if(call, response_time, Condition::Always, Outcome::Done)
}

fn delete_if(call: u64, response_time: u64, condition: Condition, outcome: Outcome) -> Operation {
    recorded(call, response_time, Action::Delete { key: "k".to_owned(), condition }, outcome)
}

fn get(call: u64, response_time: u64, value: Option<&str>) -> Operation {
    let outcome = value.map_or(Outcome::NotFound, |value| Outcome::Found { value: value.to_owned() });
    recorded(call, response_time, Action::Get { key: "k".to_owned(), condition: Condition::Always }, outcome)
}

fn page(call: u64, response_time: u64, entries: &[(&str, &str)], until: Option<&str>) -> Operation {
    let entry = |(key, value): &(&str, &str)| Entry { key: (*key).to_owned(), value: (*value).to_owned() };
    let action = Action::List { prefix: String::new(), after: String::new() };
    let outcome = Outcome::Page { entries: entries.iter().map(entry).collect(), until: until.map(str::to_owned) };
    recorded(call, response_time, action, outcome)
}

fn unknown() -> Outcome {
    Outcome::Unknown { reason: "503".to_owned() }
}

fn if_match(value: &str) -> Condition {
    Condition::Is(value.to_owned())
}

#[track_caller]
fn assert_violation(kind: Kind, history: &[Operation]) {
    let verdict = check(history);
    let kinds: Vec<Kind> = verdict.findings.iter().map(|finding| finding.kind).collect();
    let report = Report { verdict: &verdict, history }.to_string();
    assert!(kinds.contains(&kind), "expected {kind:?} of\n{report}");
    assert!(report.contains(kind.description()), "{report}");
    let steps = &key::split(history)["k"].steps;
    let is_page_rule = matches!(kind, Kind::PageOutOfOrder | Kind::PageOutsideRange | Kind::AnsweredAgainstCondition);
    assert_eq!(brute::is_linearizable(steps), is_page_rule, "the brute-force checker disagrees about\n{report}");
}

#[track_caller]
fn assert_valid(history: &[Operation]) {
    let verdict = check(history);
    assert!(verdict.is_good(), "{}", Report { verdict: &verdict, history });
}

#[test]
fn lost_writes_are_detected() {
    assert_violation(Kind::LostWrite, &[put(0, 10, "a"), put(20, 30, "b"), get(40, 50, Some("a"))]);
    assert_violation(Kind::LostWrite, &[put(0, 10, "a"), get(20, 30, None)]);
    assert_violation(
        Kind::WentBack,
        &[
            put(0, 10, "a"),
            put_if(20, 90, "b", if_match("a"), Outcome::Done),
            get(30, 40, Some("b")),
            get(50, 60, Some("a")),
        ],
    );
}

#[test]
fn reappearing_deleted_values_are_detected() {
    assert_violation(Kind::DeletedReturned, &[put(0, 10, "a"), delete(20, 30), get(40, 50, Some("a"))]);
    assert_violation(Kind::WentBack, &[put(0, 10, "a"), delete(20, 90), get(30, 40, None), get(50, 60, Some("a"))]);
}

#[test]
fn reads_of_unwritten_values_are_detected() {
    assert_violation(Kind::UnwrittenValue, &[put(0, 10, "a"), get(20, 30, Some("x"))]);
    assert_violation(Kind::FutureValue, &[get(0, 10, Some("a")), put(20, 30, "a")]);
    let failed = Outcome::Failed { reason: "400 InvalidDigest".to_owned() };
    assert_violation(Kind::FailedWriteSeen, &[put_if(0, 10, "a", Condition::Always, failed), get(20, 30, Some("a"))]);
}

#[test]
fn violated_conditions_are_detected() {
    let create = |call, value| put_if(call, call + 10, value, Condition::Absent, Outcome::Done);
    assert_violation(Kind::TwoWinners, &[create(0, "a"), create(5, "b")]);
    let from_a = |call, value| put_if(call, call + 10, value, if_match("a"), Outcome::Done);
    assert_violation(Kind::TwoWinners, &[put(0, 3, "a"), from_a(5, "b"), from_a(6, "c")]);
    assert_violation(Kind::WroteOnOldState, &[put(0, 3, "a"), put(5, 8, "b"), from_a(20, "c")]);
    assert_violation(Kind::ImpossibleSuccess, &[from_a(20, "c")]);
    let refused = |call, condition| put_if(call, call + 10, "z", condition, Outcome::Refused);
    assert_violation(Kind::ImpossibleRefusal, &[refused(0, Condition::Absent)]);
    assert_violation(Kind::ImpossibleRefusal, &[put(0, 3, "a"), refused(5, if_match("a"))]);
    assert_violation(Kind::ImpossibleRefusal, &[put(0, 3, "a"), delete_if(5, 9, if_match("a"), Outcome::Refused)]);
    let read = Action::Get { key: "k".to_owned(), condition: if_match("b") };
    let found = Outcome::Found { value: "a".to_owned() };
    assert_violation(Kind::AnsweredAgainstCondition, &[put(0, 3, "a"), recorded(5, 9, read, found)]);
}

/// A conditional write with an unknown outcome takes effect at most once. Detecting a second effect needs all five
/// operations.
#[test]
fn violation_across_several_operations_is_shrunk_to_its_conflict() {
    let create = put_if(10, 20, "a", Condition::Absent, unknown());
    let mut history = vec![create, get(30, 40, Some("a")), delete(50, 60), get(70, 80, None), get(90, 95, Some("a"))];
    assert_valid(&history[..4]);
    assert_violation(Kind::NotLinearizable, &history);
    for time in (1000..9000).step_by(100) {
        history.push(put(time, time + 10, &format!("noise {time}")));
        history.push(get(time + 20, time + 30, Some(&format!("noise {time}"))));
    }
    history.insert(0, put(0, 5, "noise"));
    history.insert(1, delete(6, 8));
    let verdict = check(&history);
    assert_eq!(verdict.findings.len(), 1);
    let conflicting = &verdict.findings[0].operations;
    assert!(conflicting.iter().all(|index| (2..7).contains(index)) && conflicting.len() >= 4, "{conflicting:?}");
}

#[test]
fn pages_are_reads_of_every_key_in_their_range() {
    let mut history = vec![put(0, 10, "a"), page(20, 30, &[], None)];
    assert_violation(Kind::MissingFromPage, &history);
    history[1] = page(20, 30, &[], Some("j"));
    assert_valid(&history);
    history[1] = page(20, 30, &[("k", "a")], Some("k"));
    assert_valid(&history);
    history.extend([delete(40, 50), page(60, 70, &[("k", "a")], None)]);
    assert_violation(Kind::DeletedInPage, &history);
    history[3] = page(45, 70, &[("k", "a")], None);
    assert_valid(&history);
    history.push(page(80, 90, &[("k", "a")], Some("j")));
    assert_violation(Kind::PageOutsideRange, &[put(0, 10, "a"), page(20, 30, &[("k", "a")], Some("j"))]);
    assert_violation(Kind::PageOutOfOrder, &[put(0, 10, "a"), page(20, 30, &[("k", "a"), ("k", "a")], None)]);
}

#[test]
fn write_that_takes_effect_twice_is_detected() {
    for outcome in [Outcome::Done, unknown()] {
        let overwritten = [put(30, 40, "b"), get(50, 60, Some("b"))];
        let repeated_put =
            [put_if(0, 100, "a", Condition::Always, outcome.clone()), get(10, 20, Some("a")), get(70, 80, Some("a"))];
        let repeated_delete =
            [delete_if(0, 100, Condition::Always, outcome), put(1, 2, "a"), get(10, 20, None), get(70, 80, None)];
        for repeated in [&repeated_put[..], &repeated_delete[..]] {
            let history = [&overwritten[..], repeated].concat();
            assert_valid(&history[..history.len() - 1]);
            assert_violation(Kind::NotLinearizable, &history);
            // A client's retry is a second write.
            assert_valid(&[&history[..], &repeated[..1]].concat());
        }
    }
}

#[test]
fn histories_that_the_specification_allows_are_accepted() {
    // A write of unknown outcome may take effect at any later time, or never.
    let uncertain = put_if(0, 10, "a", Condition::Always, unknown());
    assert_valid(&[
        uncertain.clone(),
        get(20, 30, None),
        put(40, 50, "b"),
        get(60, 70, Some("b")),
        get(80, 90, Some("a")),
    ]);
    assert_valid(&[uncertain, get(20, 30, None)]);
    // The one winner of a race to create an object gets 200, or its outcome is unknown.
    let create = |value, outcome| put_if(0, 10, value, Condition::Absent, outcome);
    assert_valid(&[create("a", Outcome::Refused), create("b", unknown()), get(20, 30, Some("b"))]);
}

#[test]
fn history_files_round_trip_and_invalid_ones_are_rejected() {
    let history = vec![
        put_if(1, 2, "a", Condition::Absent, Outcome::Done),
        get(3, 4, None),
        page(5, 6, &[("k", "a")], Some("k")),
    ];
    let path = tempfile::NamedTempFile::new().unwrap().into_temp_path();
    file::write(&path, &history).unwrap();
    assert_eq!(file::read(&path).unwrap(), history);
    for invalid in [
        put(5, 4, "a"),
        put_if(1, 2, "a", Condition::Always, Outcome::Refused),
        put_if(1, 2, "a", Condition::Always, Outcome::NotFound),
    ] {
        file::write(&path, &[invalid]).unwrap();
        assert!(matches!(file::read(&path), Err(file::ReadError::Invalid { line: 1, .. })));
    }
    assert!(matches!(file::parse("\n{}".as_bytes()), Err(file::ReadError::Syntax { line: 2, .. })));
    assert!(matches!(file::parse("\n".as_bytes()), Err(file::ReadError::Empty)));
}

#[test]
fn the_example_of_the_documentation_is_a_history() {
    let page = include_str!("../../../docs/development/verification/histories.md");
    let lines: Vec<&str> = page.lines().filter(|line| line.starts_with("{\"client\"")).collect();
    let history = file::parse(lines.join("\n").as_bytes()).unwrap();
    assert_eq!(history.len(), 5);
    assert_valid(&history);
}

/// The same conflict after a long chain of conditional writes is found quickly, and still attributed to few operations.
#[test]
fn conflict_in_a_long_history_is_shrunk() {
    let mut history = vec![put(0, 1, "step 0")];
    for step in 1..4000 {
        let condition = if_match(&format!("step {}", step - 1));
        history.push(put_if(step * 10, step * 10 + 5, &format!("step {step}"), condition, Outcome::Done));
        history.push(get(step * 10 + 6, step * 10 + 8, Some(&format!("step {step}"))));
    }
    let length = history.len();
    let end = 100_000;
    history.extend([delete(end, end + 1), put_if(end + 2, end + 3, "a", Condition::Absent, unknown())]);
    history.extend([get(end + 4, end + 5, Some("a")), delete(end + 6, end + 7), get(end + 8, end + 9, None)]);
    history.push(get(end + 10, end + 11, Some("a")));
    let verdict = check(&history);
    let conflicting = &verdict.findings[0].operations;
    assert!(conflicting.iter().all(|index| *index >= length) && conflicting.len() >= 4, "{conflicting:?}");
}

/// An operation from a small set of values, so that many histories are invalid.
fn operation() -> impl Strategy<Value = Operation> {
    let value = prop_oneof![Just("a"), Just("b"), Just("c"), Just("d")];
    let condition = prop_oneof![
        4 => Just(Condition::Always),
        2 => Just(Condition::Absent),
        3 => value.clone().prop_map(if_match),
        1 => Just(Condition::Present),
    ];
    (0_u64..30, 0_u64..10, 0..8, value, condition, 0..6).prop_map(
        |(call, length, kind, value, condition, outcome_roll)| {
            let outcome = match (outcome_roll, condition.is_always()) {
                (0, _) => unknown(),
                (1, false) => Outcome::Refused,
                (1.., _) | (_, _) => Outcome::Done,
            };
            match kind {
                0..=2 => put_if(call, call + length, value, condition, outcome),
                3 => delete_if(call, call + length, condition, outcome),
                4 => get(call, call + length, None),
                5 => page(call, call + length, &[("k", value)], None),
                _ => get(call, call + length, Some(value)),
            }
        },
    )
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 20_000, failure_persistence: None, ..ProptestConfig::default() })]

    /// The named rules are sound, the overall verdict is exact, and the reported operations form a conflict on their
    /// own.
    #[test]
    fn verdict_agrees_with_brute_force(history in proptest::collection::vec(operation(), 0..8)) {
        let keys = key::split(&history);
        let is_good = keys.values().all(|key| brute::is_linearizable(&key.steps));
        prop_assert_eq!(check(&history).is_good(), is_good, "{:#?}", history);
        if let Some(key) = keys.get("k")
            && let linear::Linearizability::Violated { step } = linear::check(&key.steps)
        {
            let conflict = conflict::shrink(&key.steps, step);
            let conflicting: Vec<usize> = conflict.steps.iter().map(|&index| key.steps[index].operation).collect();
            let is_kept = |index, operation: &Operation| {
                conflicting.contains(&index) || operation.response_time.is_some_and(|response_time| response_time < conflict.since)
            };
            let relaxed = history.iter().enumerate().map(|(index, operation)| relax(operation, is_kept(index, operation)));
            let relaxed: Vec<Operation> = relaxed.collect();
            let relaxed = &key::split(&relaxed)["k"].steps;
            prop_assert!(!brute::is_linearizable(relaxed), "{conflict:?} is blamed in {history:#?}");
        }
    }
}

fn relax(operation: &Operation, keep: bool) -> Operation {
    let outcome = if keep || operation.outcome == Outcome::Refused { operation.outcome.clone() } else { unknown() };
    Operation { outcome, ..operation.clone() }
}
