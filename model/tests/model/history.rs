//! Histories that the checker must accept or reject.

use trellis_model::operations::coordinator::Outcome;
use trellis_model::operations::script::Kind;
use trellis_model::operations::value::{Condition, Key, OpIndex};
use trellis_model::search::history::{Entry, is_valid};
use trellis_spec::register::WriteMode;

fn entry(op: u8, kind: Kind, outcome: Outcome, after: u16) -> Entry {
    Entry { op: OpIndex(op), kind, key: Key(0), author: OpIndex(op), outcome: Some(outcome), after, attempts: 2 }
}

fn read(op: u8, value: Option<u8>, after: u16) -> Entry {
    entry(op, Kind::Read, Outcome::Found(value.map(OpIndex)), after)
}

#[test]
fn read_must_not_miss_an_acknowledged_write() {
    let write = entry(0, Kind::Write, Outcome::Wrote, 0);
    assert!(is_valid(&[write.clone(), read(1, None, 0)], 1, WriteMode::Strict));
    assert!(!is_valid(&[write, read(1, None, 0b1)], 1, WriteMode::Strict));
}

#[test]
fn old_value_reappears_only_if_a_write_may_apply_twice() {
    let first = Entry { outcome: Some(Outcome::Wrote), ..entry(0, Kind::Write, Outcome::Wrote, 0) };
    let second = entry(1, Kind::Write, Outcome::Wrote, 0);
    let reads = [read(2, Some(0), 0), read(3, Some(1), 0b100), read(4, Some(0), 0b1100)];
    let mut history = vec![first, second];
    history.extend(reads);
    assert!(!is_valid(&history, 1, WriteMode::Strict));
    assert!(is_valid(&history, 1, WriteMode::Available));
    history[0].attempts = 1;
    assert!(!is_valid(&history, 1, WriteMode::Available));
}

#[test]
fn only_one_of_two_creators_succeeds() {
    let create = |op| entry(op, Kind::Put(Condition::Absent), Outcome::Wrote, 0);
    assert!(!is_valid(&[create(0), create(1)], 1, WriteMode::Strict));
    let rejected = entry(1, Kind::Put(Condition::Absent), Outcome::Refused(Some(OpIndex(0))), 0);
    assert!(is_valid(&[create(0), rejected.clone()], 1, WriteMode::Strict));
    assert!(!is_valid(&[entry(0, Kind::Put(Condition::Absent), Outcome::Wrote, 0b10), rejected], 1, WriteMode::Strict));
}

#[test]
fn no_write_is_acknowledged_in_a_deleted_bucket() {
    let dropped = entry(0, Kind::DropBucket, Outcome::Dropped, 0);
    let write = |after| entry(1, Kind::Write, Outcome::Wrote, after);
    assert!(!is_valid(&[dropped.clone(), write(0)], 1, WriteMode::Strict));
    assert!(!is_valid(&[dropped, write(1)], 1, WriteMode::Strict));
}

#[test]
fn write_with_unknown_outcome_may_take_effect_late() {
    let write = entry(0, Kind::Write, Outcome::Unknown, 0);
    let history = [write, read(1, None, 0), read(2, Some(0), 0b10), read(3, Some(0), 0b110)];
    assert!(is_valid(&history, 1, WriteMode::Strict));
}
