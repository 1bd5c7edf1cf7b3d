//! Valid histories of a versioned key, and violations of each rule of the [checker](super).

use trellis_s3api::object::Timestamp;
use trellis_s3api::object::lock::{Mode, Retention};

use super::*;

const MS: u64 = 1_000_000;
const ENABLED: Option<Versioning> = Some(Versioning::Enabled);

type Step = (Action, Outcome);

fn id(number: u128) -> Id {
    if number == 0 { Id::Null } else { Id::Stamped(number) }
}

/// The content with this ETag. The empty ETag stands for a delete marker.
fn content(etag: &str) -> Content {
    match etag {
        "" => Content::Marker,
        _ => Content::Object(etag.to_owned()),
    }
}

fn write(etag: &str, condition: Condition, versioning: Option<Versioning>) -> Action {
    let source = match etag {
        "" => Source::Marker,
        _ => Source::Upload(etag.to_owned(), Attributes::default()),
    };
    Action::Write(source, condition, versioning)
}

fn put_if(number: u128, etag: &str, condition: Condition) -> Step {
    let versioning = if number == 0 { Some(Versioning::Suspended) } else { ENABLED };
    (write(etag, condition, versioning), Outcome::Written(id(number), content(etag)))
}

fn put(number: u128, etag: &str) -> Step {
    put_if(number, etag, Condition::Always)
}

fn unknown((action, _): Step) -> Step {
    (action, Outcome::Unknown(String::new()))
}

fn get(number: u128, etag: &str) -> Step {
    (Action::Get(None), Outcome::Found(id(number), content(etag), None))
}

fn delete(number: u128, bypass: Bypass) -> Step {
    (Action::Delete(id(number), bypass), Outcome::Done)
}

fn list(versions: &[(u128, &str)]) -> Step {
    let entry = |(position, (number, etag)): (usize, &(u128, &str))| (id(*number), content(etag), position == 0);
    let listed = versions.iter().enumerate().map(entry).collect();
    (Action::ListVersions(Window::default()), Outcome::Versions(listed))
}

fn retain(number: u128, mode: Mode, until_ms: u64) -> Step {
    let until = Timestamp::from_ms(until_ms);
    let change = LockChange::Retention(Some(Retention { mode, until }), Bypass::None);
    (Action::ChangeLock(id(number), change), Outcome::Done)
}

fn hold(number: u128, is_held: bool) -> Step {
    (Action::ChangeLock(id(number), LockChange::LegalHold(is_held)), Outcome::Done)
}

/// Runs one step every 10 ms.
fn sequential(steps: &[Step]) -> KeyHistory {
    let operation = |(number, (action, outcome)): (u64, Step)| {
        let start = number * 10 * MS;
        let end = (number * 10 + 1) * MS;
        let span = Span { start, end };
        Operation { span, action, outcome }
    };
    KeyHistory { operations: (1..).zip(steps.iter().cloned()).map(operation).collect(), ..KeyHistory::default() }
}

fn first_violation(history: &KeyHistory) -> Option<Rule> {
    check(history).first().map(|violation| violation.rule)
}

#[track_caller]
fn assert_violates(rule: Rule, steps: &[Step]) {
    assert_eq!(first_violation(&sequential(steps)), Some(rule));
}

#[track_caller]
fn assert_valid(steps: &[Step]) {
    assert_eq!(check(&sequential(steps)), []);
}

#[test]
fn versions_stay_until_they_are_deleted_and_never_return() {
    assert_valid(&[put(1, "a"), put(2, "b"), delete(2, Bypass::None), get(1, "a"), list(&[(1, "a")])]);
    assert_violates(Rule::LostVersion, &[put(1, "a"), put(2, "b"), list(&[(2, "b")])]);
    assert_violates(Rule::LostVersion, &[put(1, "a"), put(2, "b"), get(1, "a")]);
    assert_violates(Rule::DeletedVersionReturned, &[put(1, "a"), delete(1, Bypass::None), get(1, "a")]);
    let undecided = [put(1, "a"), unknown(delete(1, Bypass::None))];
    assert_valid(&[&undecided[..], &[get(1, "a"), list(&[])]].concat());
    assert_violates(Rule::DeletedVersionReturned, &[&undecided[..], &[list(&[]), get(1, "a")]].concat());
}

#[test]
fn only_unknown_outcomes_explain_versions_that_no_response_named() {
    assert_valid(&[put(2, "a"), unknown(put(1, "b")), get(2, "a"), list(&[(2, "a"), (1, "b")])]);
    assert_violates(Rule::LostVersion, &[unknown(put(1, "a")), get(1, "a"), list(&[])]);
    assert_violates(Rule::RepeatedWrite, &[put_if(2, "a", Condition::Absent), list(&[(2, "a"), (1, "a")])]);
    assert_violates(Rule::UnwrittenVersion, &[put(1, "a"), put(2, "b"), get(2, "a")]);
}

#[test]
fn a_write_creates_at_most_one_version_or_marker() {
    for etag in ["a", ""] {
        let failed = unknown(put(1, etag));
        let both = list(&[(2, etag), (1, etag)]);
        assert_violates(Rule::RepeatedWrite, &[put(2, etag), both.clone()]);
        assert_violates(Rule::RepeatedWrite, &[failed.clone(), both.clone()]);
        assert_valid(&[failed.clone(), put(2, etag), both.clone()]);
        assert_valid(&[failed.clone(), failed.clone(), both.clone()]);
        assert_violates(Rule::RepeatedWrite, &[failed.clone(), both.clone(), failed.clone()]);
        // Only the first write can have created the newer version.
        assert_valid(&[failed.clone(), get(2, etag), failed, both]);
    }
}

#[test]
fn a_write_during_a_change_of_versioning_is_either_a_null_version_or_another() {
    let racing = |number| (write("a", Condition::Always, None), put(number, "a").1);
    assert_violates(Rule::WrongNullVersion, &[racing(1), list(&[(1, "a"), (0, "a")])]);
    assert_violates(Rule::RepeatedWrite, &[racing(0), list(&[(0, "a"), (1, "a")])]);
}

#[test]
fn a_null_version_does_not_return_after_its_successor() {
    let failed = unknown(put(0, "a"));
    assert_valid(&[failed.clone(), put(0, "b"), get(0, "a")]);
    assert_violates(Rule::RepeatedWrite, &[failed, get(0, "a"), put(0, "b"), get(0, "a")]);
}

#[test]
fn acknowledged_versions_are_in_real_time_order() {
    assert_violates(Rule::OutOfOrder, &[put(2, "a"), put(1, "b")]);
    let mut concurrent = sequential(&[put(2, "a"), put(1, "b"), list(&[(2, "a"), (1, "b")])]);
    concurrent.operations[1].span.start = 0;
    assert_eq!(first_violation(&concurrent), None);
    assert_violates(Rule::MalformedPage, &[put(1, "a"), put(2, "b"), list(&[(1, "a"), (2, "b")])]);
}

#[test]
fn a_listing_shows_all_versions_at_one_instant() {
    let mut history = sequential(&[put(1, "a"), put(2, "b"), list(&[(2, "b")])]);
    history.operations[2].span.start = 0;
    assert_eq!(first_violation(&history), Some(Rule::LostVersion));
}

#[test]
fn conditions_and_object_listings_use_the_current_version() {
    let if_match = |etag: &str| Condition::Is(etag.to_owned());
    assert_valid(&[put(1, "a"), put_if(2, "b", if_match("a")), put(3, ""), put_if(4, "c", Condition::Absent)]);
    assert_violates(Rule::WrongCurrentVersion, &[put(1, "a"), put(2, "b"), put_if(3, "c", if_match("a"))]);
    assert_violates(Rule::WrongCurrentVersion, &[put(1, "a"), (write("b", if_match("a"), ENABLED), Outcome::Refused)]);
    let listed = (Action::ListObjects, Outcome::Current(Some("a".to_owned())));
    assert_violates(Rule::WrongCurrentVersion, &[put(1, "a"), put(2, ""), listed]);
    let mut race = sequential(&[put_if(1, "a", Condition::Absent), put_if(2, "b", Condition::Absent)]);
    race.operations[1].span.start = 0;
    assert_eq!(first_violation(&race), Some(Rule::WrongCurrentVersion));
}

#[test]
fn the_null_version_is_replaced_and_has_a_position() {
    assert_valid(&[put(0, "a"), put(1, "b"), put(0, "c"), list(&[(0, "c"), (1, "b")])]);
    assert_violates(Rule::WrongNullVersion, &[put(0, "a"), put(0, "b"), get(0, "a")]);
    assert_violates(Rule::WrongNullVersion, &[put(0, "a"), put(1, "b"), list(&[(1, "b")])]);
    assert_violates(Rule::WrongCurrentVersion, &[put(0, "a"), put(1, "b"), get(0, "a")]);
    assert_violates(Rule::WrongCurrentVersion, &[put(1, "a"), put(0, "b"), get(1, "a")]);
    assert_violates(Rule::WrongVersioningState, &[(write("a", Condition::Always, ENABLED), put(0, "a").1)]);
}

#[test]
fn locks_prevent_deletion_while_they_apply() {
    let plain = delete(1, Bypass::None);
    let bypass = delete(1, Bypass::Governance);
    assert_valid(&[put(1, "a"), retain(1, Mode::Compliance, 25), plain.clone()]);
    assert_valid(&[put(1, "a"), retain(1, Mode::Governance, 99), bypass.clone()]);
    assert_valid(&[put(1, "a"), hold(1, true), hold(1, false), plain.clone()]);
    assert_violates(Rule::LockIgnored, &[put(1, "a"), retain(1, Mode::Governance, 99), plain.clone()]);
    assert_violates(Rule::LockIgnored, &[put(1, "a"), retain(1, Mode::Compliance, 99), bypass.clone()]);
    assert_violates(Rule::LockIgnored, &[put(1, "a"), hold(1, true), unknown(bypass), list(&[])]);
    let shortened = [put(1, "a"), retain(1, Mode::Compliance, 99), retain(1, Mode::Compliance, 98)];
    assert_violates(Rule::LockIgnored, &shortened);
    assert_violates(Rule::DeniedWithoutLock, &[put(1, "a"), (plain.0, Outcome::Locked)]);
    assert_violates(
        Rule::WrongNullVersion,
        &[put(0, "a"), unknown(put(0, "b")), hold(0, true), get(0, "a"), get(0, "b")],
    );
}

#[test]
fn reads_return_the_latest_attributes() {
    let read = (Action::Get(None), Outcome::Found(id(1), content("a"), Some(Attributes::default())));
    let tag = (Action::SetTags(id(1), "k=v".to_owned()), Outcome::Done);
    assert_valid(&[put(1, "a"), unknown(tag.clone()), read.clone()]);
    assert_violates(Rule::WrongAttributes, &[put(1, "a"), tag, read.clone()]);
    assert_violates(Rule::WrongAttributes, &[put(1, "a"), hold(1, true), read]);
}

#[test]
fn lifecycle_rules_delete_only_eligible_versions() {
    let with_rule = |expiry_ms: u64, steps: &[Step]| {
        first_violation(&KeyHistory { noncurrent_expiry: Some(expiry_ms * MS), ..sequential(steps) })
    };
    let expired = [put(1, "a"), put(2, "b"), list(&[(2, "b")])];
    assert_eq!(with_rule(5, &expired), None);
    assert_eq!(with_rule(50, &expired), Some(Rule::LostVersion));
    assert_eq!(with_rule(5, &[put(1, "a"), list(&[])]), Some(Rule::LostVersion));
    assert_eq!(with_rule(5, &[put(1, "a"), put(2, ""), list(&[])]), None);
    let uncovered = [put(1, "a"), put(2, ""), list(&[(1, "a")]), get(1, "a")];
    assert_eq!(with_rule(5, &uncovered), Some(Rule::LostVersion));
    let with_legal_hold = [put(1, "a"), hold(1, true), put(2, "b"), list(&[(2, "b")])];
    assert_eq!(with_rule(5, &with_legal_hold), Some(Rule::LockIgnored));
}
