//! Tests of the replica's rule for a versioned key, whose *current row* holds a copy of the current version.

use super::{Object, new_version};
use crate::flaw::Sound;
use crate::register::{self, Accepted, Content, Purpose, Reply};
use crate::stamp::Stamp;
use crate::version::{KeyRows, Request, Response, RowId, State, Version, VersionId};

type Row = Accepted<Version<Object>>;

fn stamp(time: u64) -> Stamp {
    Stamp::new(time, 0)
}

fn id(time: u64) -> VersionId {
    VersionId::Stamped(stamp(time))
}

fn tombstone(time: u64) -> Row {
    Accepted::anonymous(stamp(time), Content::Tombstone)
}

fn value(id: VersionId, time: u64, state: State) -> Row {
    let content = Content::Value(new_version("a").to_version(id, stamp(time), state));
    Accepted { content, ..tombstone(time) }
}

fn put(id: VersionId, time: u64) -> Request<Object> {
    Request::Row(RowId::Current, register::Request::Write(value(id, time, State::Live)))
}

fn accept(row: RowId, value: Row) -> Request<Object> {
    Request::Row(row, register::Request::Accept(value))
}

fn prepare(id: VersionId, time: u64) -> Request<Object> {
    let ballot = stamp(time);
    let purpose = Purpose::Propose;
    Request::Row(RowId::Version(id), register::Request::Prepare { ballot, purpose })
}

/// Serves a request, and returns whether it was granted. A rejected request must change nothing.
fn is_granted(rows: &mut KeyRows<Object>, request: &Request<Object>) -> bool {
    let before = rows.clone();
    let served = rows.serve::<Sound>(Stamp::ZERO, 0, request);
    let (Response::Current { reply, .. } | Response::Version { reply, .. }) = served.response else {
        panic!("the request is for one row");
    };
    let is_rejected = matches!(reply, Reply::Nack { .. });
    assert!(!is_rejected || (*rows == before && served.transaction.is_empty()));
    !is_rejected
}

fn rows_after(requests: &[Request<Object>]) -> KeyRows<Object> {
    let mut rows = KeyRows::default();
    for request in requests {
        assert!(is_granted(&mut rows, request), "{request:?}");
    }
    rows
}

#[test]
fn put_changes_both_rows_in_one_transaction() {
    let mut rows = KeyRows::default();
    let served = rows.serve::<Sound>(Stamp::ZERO, 0, &put(id(5), 5));
    assert_eq!(served.transaction, [RowId::Version(id(5)), RowId::Current]);
    assert_eq!(rows.versions[&id(5)].ballot(), stamp(5));
    assert!(rows.agrees::<Sound>());
}

#[test]
fn put_changes_neither_row_if_one_rejects_it() {
    let deleted_null = accept(RowId::Version(VersionId::Null), tombstone(9));
    assert!(!is_granted(&mut rows_after(&[put(id(7), 7)]), &put(id(5), 5)));
    assert!(!is_granted(&mut rows_after(&[prepare(id(5), 9)]), &put(id(5), 5)));
    assert!(!is_granted(&mut rows_after(&[deleted_null]), &put(VersionId::Null, 5)));
}

#[test]
fn settling_the_current_row_does_not_restore_a_deleted_version() {
    let settled = accept(RowId::Current, value(id(5), 5, State::Live).with_ballot(stamp(9)));
    let deleted = rows_after(&[put(id(5), 5), accept(RowId::Version(id(5)), tombstone(6)), settled.clone()]);
    assert_eq!(deleted.versions[&id(5)].accepted, Some(tombstone(6)));
    assert!(!deleted.agrees::<Sound>());

    let mut purged = KeyRows::default();
    let served = purged.serve::<Sound>(stamp(6), 0, &settled);
    assert!(matches!(served.response, Response::Current { agrees: false, .. }));
    assert_eq!(served.transaction, [RowId::Current]);
    assert!(purged.versions.is_empty());
}

#[test]
fn pending_row_is_stored_just_below_its_creation_stamp() {
    let rows = rows_after(&[accept(RowId::Current, value(id(5), 5, State::Pending))]);
    assert_eq!(rows.versions[&id(5)].ballot(), Stamp::new(4, u64::MAX));
    assert!(!rows.agrees::<Sound>());
}

#[test]
fn current_row_disagrees_with_newer_versions_but_not_with_older_ones() {
    for state in [State::Live, State::Pending] {
        let with_version_at =
            |time| rows_after(&[put(id(5), 5), accept(RowId::Version(id(time)), value(id(time), time, state))]);
        assert!(with_version_at(4).agrees::<Sound>());
        assert!(!with_version_at(6).agrees::<Sound>());
    }
}

#[test]
fn version_row_rejects_unconditional_writes() {
    let overwrite = Request::Row(RowId::Version(id(5)), register::Request::Write(tombstone(9)));
    assert!(!is_granted(&mut rows_after(&[put(id(5), 5)]), &overwrite));
}

#[test]
fn promise_for_a_missing_or_null_row_must_exceed_the_current_row() {
    let mut rows = rows_after(&[put(VersionId::Null, 2), put(id(3), 3), put(id(8), 8)]);
    for id in [VersionId::Null, id(4)] {
        assert!(!is_granted(&mut rows, &prepare(id, 7)));
        assert!(is_granted(&mut rows, &prepare(id, 9)));
    }
    assert!(is_granted(&mut rows, &prepare(id(3), 7)));
}

#[test]
fn current_row_accepts_a_legacy_version_without_creating_its_row() {
    let legacy = Accepted { content: Content::Value(Version::legacy(super::object("a"))), ..tombstone(5) };
    let rows = rows_after(&[Request::Row(RowId::Current, register::Request::Write(legacy))]);
    assert!(rows.current.accepted.is_some() && rows.versions.is_empty());
}
