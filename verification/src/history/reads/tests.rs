//! Valid histories, and a violation of each claim. All operations are on one key, and times are in seconds.

use std::ops::Range;

use super::*;
use crate::history::{Condition, Entry, Outcome};

const SECOND: u64 = 1_000_000_000;
const BOUND_S: u64 = 10;
const KEY: &str = "key";
/// The value of a missing object.
const NONE: &str = "";

impl History {
    fn push(&mut self, span: Range<u64>, action: Action, outcome: Outcome) -> usize {
        self.operations.push(Operation {
            client: 1,
            call: span.start * SECOND,
            response_time: Some(span.end * SECOND),
            action,
            outcome,
        });
        self.operations.len() - 1
    }

    fn write_if(&mut self, span: Range<u64>, value: &str, condition: Condition, outcome: Outcome) -> usize {
        let key = KEY.to_owned();
        let value = value.to_owned();
        let action = match value.as_str() {
            NONE => Action::Delete { key, condition },
            _ => Action::Put { key, value, condition },
        };
        self.push(span, action, outcome)
    }

    fn write(&mut self, span: Range<u64>, value: &str) -> usize {
        self.write_if(span, value, Condition::Always, Outcome::Done)
    }

    fn read(&mut self, start_s: u64, value: &str) -> usize {
        let key = KEY.to_owned();
        let value = value.to_owned();
        let condition = Condition::Always;
        let outcome = match value.as_str() {
            NONE => Outcome::NotFound,
            _ => Outcome::Found { value },
        };
        self.push(start_s..start_s + 1, Action::Get { key, condition }, outcome)
    }

    fn read_with_staleness(&mut self, start_s: u64, value: &str, mode: Mode, staleness_s: u64) -> usize {
        let index = self.read(start_s, value);
        let bound = BOUND_S * SECOND;
        let staleness = staleness_s * SECOND;
        self.local_reads.insert(index, LocalRead { mode, bound, staleness });
        index
    }

    fn read_locally(&mut self, start_s: u64, value: &str, mode: Mode) -> usize {
        self.read_with_staleness(start_s, value, mode, BOUND_S)
    }

    /// Adds a search that returns this value. The filter matches only the value "red".
    fn search(&mut self, start_s: u64, value: &str) {
        let key = KEY.to_owned();
        let value = value.to_owned();
        let entries = (value != NONE).then_some(Entry { key, value }).into_iter().collect();
        let prefix = String::new();
        let after = String::new();
        let until = None;
        let index = self.push(start_s..start_s + 1, Action::List { prefix, after }, Outcome::Page { entries, until });
        self.searches.insert(index);
        self.matching.insert("red".to_owned());
    }

    fn violated_claim(&self) -> Option<Claim> {
        let verdict = self.check();
        assert!(verdict.undecided.is_empty());
        verdict.violations.first().map(|violation| violation.claim)
    }
}

/// A history in which the value "old" is written at the start.
fn history() -> History {
    let mut history = History::default();
    history.write(1..2, "old");
    history
}

fn unknown() -> Outcome {
    let reason = "timeout".to_owned();
    Outcome::Unknown { reason }
}

fn session(after: usize) -> Mode {
    Mode::Session { after: Some(after) }
}

#[test]
fn a_quorum_read_must_be_linearizable() {
    let mut history = history();
    history.write(20..21, "new");
    history.read(22, "old");
    assert_eq!(history.violated_claim(), Some(Claim::Linearizability));
}

#[test]
fn bounded_reads_may_go_back_and_do_not_delay_a_write() {
    let mut history = history();
    history.write(20..21, "new");
    history.read_locally(22, "new", Mode::Bounded);
    history.read_locally(24, "old", Mode::Bounded);
    history.read(26, "new");
    history.read_locally(28, "old", Mode::Bounded);
    assert_eq!(history.violated_claim(), None);
}

#[test]
fn only_an_offline_read_may_return_an_unconditional_write_that_was_not_chosen() {
    for mode in [Mode::Bounded, Mode::Session { after: None }, Mode::Offline] {
        // The key was also missing at the start, so a missing object counts as stale.
        for (value, claim) in [("lost", Claim::L1), (NONE, Claim::L2)] {
            let expected = (mode != Mode::Offline).then_some(claim);
            let mut history = history();
            history.write_if(20..21, value, Condition::Always, unknown());
            history.read_locally(22, value, mode);
            assert_eq!(history.violated_claim(), None);
            history.read(24, "old");
            assert_eq!(history.violated_claim(), expected, "{mode:?} {value}");
        }
    }
}

#[test]
fn no_read_may_return_a_conditional_write_that_was_not_chosen() {
    for (mode, expected) in [(Mode::Bounded, Claim::L1), (Mode::Offline, Claim::L3)] {
        for (condition, outcome) in [(Condition::Absent, Outcome::Refused), (Condition::Present, unknown())] {
            let mut history = history();
            history.write_if(20..21, "loser", condition, outcome);
            history.read_locally(22, "loser", mode);
            history.read(24, "old");
            assert_eq!(history.violated_claim(), Some(expected));
        }
    }
}

#[test]
fn an_offline_read_may_not_return_a_write_that_has_not_started() {
    let mut history = history();
    history.read_locally(10, "new", Mode::Offline);
    history.write(20..21, "new");
    assert_eq!(history.violated_claim(), Some(Claim::L3));
}

#[test]
fn a_read_must_be_within_the_bound_and_the_reported_staleness() {
    for mode in [Mode::Bounded, Mode::Offline, Mode::Session { after: None }] {
        for (start_s, staleness_s, expected) in [
            (30, BOUND_S, None),
            (32, BOUND_S, Some(Claim::L2)),
            (25, 5, None),
            (25, 3, Some(Claim::L2)),
            (25, BOUND_S + 1, Some(Claim::L2)),
        ] {
            for (before, after) in [("first", "second"), ("first", NONE), (NONE, "second")] {
                let mut history = History::default();
                history.write(1..2, before);
                history.write(20..21, after);
                history.read_with_staleness(start_s, before, mode, staleness_s);
                assert_eq!(history.violated_claim(), expected, "{mode:?} at {start_s}, {staleness_s} s");
            }
        }
    }
}

#[test]
fn a_session_reads_its_own_write_or_a_later_one() {
    for own_value in ["own", NONE] {
        for (value, expected) in [(own_value, None), ("later", None), ("old", Some(Claim::L4))] {
            let mut history = history();
            let token = history.write(20..21, own_value);
            history.write(22..23, "later");
            history.read_locally(24, value, session(token));
            assert_eq!(history.violated_claim(), expected, "{own_value} {value}");
        }
    }
}

#[test]
fn a_session_does_not_miss_the_object_that_it_created() {
    let mut history = History::default();
    let token = history.write(2..3, "own");
    history.read_locally(4, NONE, session(token));
    assert_eq!(history.violated_claim(), Some(Claim::L4));
}

#[test]
fn session_reads_may_be_stale_but_do_not_go_back() {
    for new in ["new", NONE] {
        let mut history = history();
        history.write(20..21, new);
        let first = history.read_locally(22, "old", Mode::Session { after: None });
        let second = history.read_locally(24, "old", session(first));
        let third = history.read_locally(26, new, session(second));
        history.read_locally(28, "old", session(second));
        assert_eq!(history.violated_claim(), None);
        history.read_locally(29, "old", session(third));
        assert_eq!(history.violated_claim(), Some(Claim::L4), "{new}");
    }
}

#[test]
fn a_session_may_return_a_write_that_was_concurrent_with_its_own() {
    let mut history = history();
    history.write(19..21, "other");
    let token = history.write(20..22, "own");
    history.read_locally(23, "other", session(token));
    assert_eq!(history.violated_claim(), None);
}

#[test]
fn a_content_addressed_read_finds_every_acknowledged_object() {
    let mut history = history();
    history.write(3..4, "old");
    history.read_locally(5, "old", Mode::ContentAddressed);
    assert_eq!(history.violated_claim(), None);
    history.read_locally(7, NONE, Mode::ContentAddressed);
    assert_eq!(history.violated_claim(), Some(Claim::A2));
}

#[test]
fn a_content_addressed_object_does_not_disappear() {
    let mut history = History::default();
    history.write_if(1..2, "body", Condition::Always, unknown());
    history.read_locally(3, "body", Mode::ContentAddressed);
    history.read(5, NONE);
    assert_eq!(history.violated_claim(), Some(Claim::L1));
}

#[test]
fn a_search_returns_exactly_the_current_match() {
    for (current, found, expected) in [
        ("red", "red", None),
        ("blue", NONE, None),
        (NONE, NONE, None),
        ("red", NONE, Some(Claim::Q1)),
        ("blue", "red", Some(Claim::Q1)),
        ("blue", "blue", Some(Claim::Q1)),
        (NONE, "red", Some(Claim::Q1)),
    ] {
        let mut history = history();
        history.write_if(3..4, "loser", Condition::Absent, Outcome::Refused);
        history.write_if(5..6, "red", Condition::Is("old".to_owned()), Outcome::Done);
        history.write(7..8, current);
        history.read(9, current);
        history.search(11, found);
        assert_eq!(history.violated_claim(), expected, "{current} {found}");
    }
}

#[test]
fn successive_searches_do_not_go_back() {
    let mut history = history();
    history.write_if(3..4, "red", Condition::Always, unknown());
    history.search(5, NONE);
    history.search(7, "red");
    assert_eq!(history.violated_claim(), None);
    history.search(9, NONE);
    assert_eq!(history.violated_claim(), Some(Claim::Q1));
}
