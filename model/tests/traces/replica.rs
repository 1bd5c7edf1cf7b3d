//! Valid and forged traces of the replica's step, for a versioned key in a shard.
//!
//! `docs/design/replica-step.md` describes the step.

use std::collections::BTreeMap;

use trellis_spec::gate::{Gate, GateState};
use trellis_spec::register::{Accepted, Content, Fetch, OpId, Request};
use trellis_spec::replica::{Operation, Reply, Served};
use trellis_spec::row::{self, Address, Body, BucketId, Object, Row, VersionedKey};
use trellis_spec::shard::{Fence, Header, KeySpan};
use trellis_spec::stamp::Stamp;
use trellis_spec::trace::{Load, Replacement, ValueRef};
use trellis_spec::version::{self, Response, RowId, Version, VersionId};

use super::entry::Entry;
use super::fencing::layout_snapshot;
use super::store::MemoryStore;
use super::{assert_contains, forged_report_of, header, replay_single, stamp};

const BUCKET: BucketId = BucketId([1; 16]);
const ENABLED: GateState = GateState { gate: Gate::Enabled, ballot: Stamp::new(1, 1) };
// The indices of the entries of `valid_trace`.
const SECOND_PUT: usize = 3;
const READ: usize = 4;
const REPORT: usize = 5;
const STALE_MAP: usize = 6;

fn fence(version: u64) -> Fence {
    Fence { bucket: BUCKET, shard: BUCKET, version, stable: KeySpan::EMPTY, end: None }
}

/// A versioned key in a shard.
struct MemoryKey(MemoryStore);

impl MemoryKey {
    fn new() -> Self {
        let key = VersionedKey { bucket: BUCKET, shard: 0, key: b"key".to_vec() };
        let mut store = MemoryStore::new(key.row(RowId::Current).key);
        store.fence = Some(fence(2));
        store.gate_key = Some(Address::gate(BUCKET, 0).key);
        store.gate = ENABLED;
        MemoryKey(store)
    }

    /// Serves a request under this version of the shard map, and returns its record.
    fn serve(&mut self, map_version: u64, operation: Operation<'_, Row, Object>) -> Entry {
        let header = Header { fence: fence(map_version), watermark: Stamp::ZERO, gate: ENABLED };
        self.0.serve(Some(&header), operation)
    }

    fn put(&mut self, time: u8) -> Entry {
        let ballot = stamp(time.into());
        let legacy = Version::legacy(Object {
            version: row::VersionId([time; 16]),
            modified_ms: 0,
            size: 0,
            etag: String::new(),
            headers: BTreeMap::new(),
            body: Body::Blocks(Vec::new()),
        });
        let write = Request::Write(Accepted {
            ballot,
            op: OpId([time; 16]),
            base: None,
            content: Content::Value(Version { id: VersionId::Stamped(ballot), stamp: ballot, ..legacy }),
        });
        self.serve(2, Operation::Key(ENABLED, &version::Request::Row(RowId::Current, write)))
    }

    fn read(&mut self, map_version: u64) -> Entry {
        let read = version::Request::Row(RowId::Current, Request::Read(Fetch::Metadata));
        self.serve(map_version, Operation::Key(ENABLED, &read))
    }
}

/// Two PUTs, a read, a local read, and a read under an outdated shard map.
fn valid_trace() -> Vec<Entry> {
    let mut key = MemoryKey::new();
    let mut entries = vec![header(1, 0), layout_snapshot(), key.put(3), key.put(4), key.read(2)];
    entries.extend([key.serve(2, Operation::Report(Fetch::Metadata)), key.read(1)]);
    entries
}

fn forged_report(forge: impl FnOnce(&mut Vec<Entry>)) -> String {
    forged_report_of(valid_trace(), forge)
}

fn served(entry: &mut Entry) -> &mut Served<ValueRef, ValueRef> {
    entry.replica().outcome.as_mut().unwrap()
}

#[test]
fn valid_steps_are_linked_through_their_rows() {
    let report = replay_single(&valid_trace());
    assert!(report.is_good(), "{report}");
    assert_eq!((report.tally.steps, report.tally.linked), (5, 3));
}

#[test]
fn forged_agreement_is_reported() {
    let text = forged_report(|entries| {
        if let Reply::Key(Response::Current { agrees, .. }, _) = &mut served(&mut entries[READ]).reply {
            *agrees = false;
        }
    });
    assert_contains(&text, &["record 4", "for the current row", ", agrees", ", disagrees"]);
}

#[test]
fn forged_local_report_is_reported() {
    let text = forged_report(|entries| {
        if let Reply::Report { report, .. } = &mut served(&mut entries[REPORT]).reply {
            report.staleness_ms = Some(0);
        }
    });
    assert_contains(&text, &["local read", "staleness unbounded", "staleness 0 ms"]);
}

#[test]
fn request_served_under_an_outdated_map_is_reported() {
    let text = forged_report(|entries| {
        entries[READ].replica().header = entries[STALE_MAP].replica().header.clone();
    });
    assert_contains(&text, &["under fence 1", "expected  rejected by fence 2"]);
}

#[test]
fn lost_version_is_reported() {
    let mut key = MemoryKey::new();
    key.put(3);
    let text = forged_report(|entries| entries[READ] = key.read(2));
    assert_contains(&text, &["record 4", "expected  on the row as it was left"]);
}

#[test]
fn unstored_transaction_is_reported() {
    let text = forged_report(|entries| entries[SECOND_PUT].replica().commit.kept = Replacement::AsItWas);
    assert_contains(&text, &["expected  a stored change", "the current row then", "recorded  none"]);
}

#[test]
fn skipped_load_is_reported() {
    let text = forged_report(|entries| entries[READ].replica().loads.retain(|load| !matches!(load, Load::Mark(_))));
    assert_contains(&text, &["expected  a load of the mark"]);
}
