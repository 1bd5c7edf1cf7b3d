//! The replica's step on the row store, which loads only some rows of a key.
//!
//! In a versioned bucket, each key has one row per version, and a *current row* with a copy of the newest one.

use std::sync::Arc;
use std::time::Duration;

use proptest::prelude::{ProptestConfig, proptest};
use trellis_cluster::replica::Payload;
use trellis_cluster::trace::Recorder;
use trellis_cluster::{Limits, Replica};
use trellis_env::simulation::Simulation;
use trellis_spec::flaw::Sound;
use trellis_spec::gate::{Gate, GateState};
use trellis_spec::layout::{Knowledge, LayoutMark, Member, Partition, initial};
use trellis_spec::peer::{Call, CallReply, Envelope, Peer};
use trellis_spec::register::{Accepted, Content, Fetch, OpId, Purpose, Request};
use trellis_spec::row::{self, Address, Body, BucketId, Object, Row, VersionedKey};
use trellis_spec::stamp::Stamp;
use trellis_spec::trace::{self, Load, ReplicaRecord};
use trellis_spec::version::{self, KeyRows, Response, RowId, State, Version, VersionId, Window};
use trellis_storage::{Flush, MemoryBlockDisk, MemoryBlocks, MemoryDisk, MemoryRows};

const PARTITION: Partition = Partition(0);
const BUCKET: BucketId = BucketId([1; 16]);
const ENABLED: GateState = GateState { gate: Gate::Enabled, ballot: Stamp::new(1, 1) };
/// The number of stamped versions. It exceeds the first step of the search for the newest one.
const VERSIONS: u64 = 7;

fn start(simulation: &Simulation) -> Replica {
    let env = simulation.node("one").env();
    let flush = Flush::After { least: Duration::from_micros(100), most: Duration::from_micros(200) };
    let (rows, _) = MemoryRows::open(&MemoryDisk::new(), env.clone(), flush).unwrap();
    let blocks = MemoryBlocks::open(&MemoryBlockDisk::new(), env.clone(), Duration::from_millis(2));
    let member = Member::storage([1; 32], [1; 16], "zone".to_owned(), 1 << 40);
    let me = member.id;
    let knowledge = Knowledge::of(initial(vec![member], 1, 2).unwrap());
    let peer = Peer { me, knowledge };
    let replica = Replica::new(env, peer, Arc::new(rows), Arc::new(blocks), Limits::default()).unwrap();
    replica.with_recorder(Some(Recorder::new(me, 1, usize::MAX, 100)))
}

async fn send(replica: &Replica, call: Call) -> CallReply {
    let knowledge = replica.layouts().knowledge();
    let envelope = Envelope {
        partition: PARTITION,
        view: knowledge.view(PARTITION),
        newest: LayoutMark::of(&knowledge.newest().unwrap().hash()),
        call,
    };
    replica.serve_call(envelope, Payload::Nothing).await.0
}

/// The loads of the steps since the last call.
fn take_loads(replica: &Replica) -> Vec<Load> {
    let frames = replica.recorder().unwrap().take();
    let mut loads = Vec::new();
    let mut rest = &frames[..];
    while let Some((length, remaining)) = rest.split_first_chunk() {
        let frame;
        (frame, rest) = remaining.split_at(u32::from_le_bytes(*length) as usize);
        if let Some(record) = frame.strip_prefix(&[ReplicaRecord::TAG]) {
            loads.extend(postcard::from_bytes::<ReplicaRecord>(record).unwrap().loads);
        }
    }
    loads
}

fn object_key() -> VersionedKey {
    VersionedKey { bucket: BUCKET, shard: 0, key: b"key".to_vec() }
}

fn key_call(request: version::Request<Object>) -> Call {
    let key = object_key();
    let gate = ENABLED;
    Call::Key { key, gate, request }
}

fn row_call(row: RowId, request: &Request<Version<Object>>) -> Call {
    let mut convert = |version: &Version<Object>| Row::from_version(version.clone(), Row::Object);
    Call::Row {
        key: object_key().row(row).key,
        gate: Some(Address::gate(BUCKET, 0).key),
        request: trace::request(request, &mut convert),
    }
}

/// Version 0 is from before versioning, the last is a null version, and those between them are stamped.
fn version(number: u64) -> Version<Object> {
    let legacy = Version::legacy(Object {
        version: row::VersionId([u8::try_from(number).unwrap(); 16]),
        modified_ms: 0,
        size: 0,
        etag: String::new(),
        headers: Default::default(),
        body: Body::Blocks(Vec::new()),
    });
    let (id, stamp) = match number {
        0 => return legacy,
        1..=VERSIONS => (VersionId::Stamped(Stamp::new(number, 2)), Stamp::new(number, 2)),
        _ => (VersionId::Null, Stamp::new(VERSIONS / 2, 4)),
    };
    Version { id, stamp, ..legacy }
}

fn accepted(ballot: Stamp, version: Option<Version<Object>>) -> Accepted<Version<Object>> {
    Accepted {
        ballot,
        op: OpId([ballot.time.to_le_bytes()[0]; 16]),
        base: None,
        content: version.map_or(Content::Tombstone, Content::Value),
    }
}

/// One of ten kinds of request about a version.
fn request_of_kind(kind: u8, version: Version<Object>, ballot: Stamp) -> (RowId, Request<Version<Object>>) {
    let row = RowId::Version(version.id);
    let purpose = Purpose::Settle;
    let created = accepted(version.stamp.max(Stamp::new(0, 1)), Some(version.clone()));
    let pending = Version { state: if version.is_legacy() { State::Live } else { State::Pending }, ..version.clone() };
    match kind {
        0 => (RowId::Current, Request::Read(Fetch::Full)),
        1 => (RowId::Current, Request::Write(created)),
        2 => (RowId::Current, Request::Prepare { ballot, purpose }),
        3 => (RowId::Current, Request::Accept(accepted(ballot, Some(version)))),
        4 => (RowId::Current, Request::Accept(accepted(ballot, None))),
        5 => (row, Request::WriteBack(created)),
        6 => (row, Request::Prepare { ballot, purpose }),
        7 => (row, Request::Accept(accepted(ballot, Some(pending)))),
        _ => (row, Request::Accept(accepted(ballot, None))),
    }
}

/// Sends a versioned request to the replica, and requires the response that the rule gives if it has all rows.
async fn compare(replica: &Replica, all_rows: &mut KeyRows<Object>, request: version::Request<Object>) {
    let reply = send(replica, key_call(request.clone())).await;
    let CallReply::Key { response, .. } = reply else { panic!("{request:?} got {reply:?}") };
    let clock_ms = match response {
        Response::Version { clock_ms, .. } => clock_ms,
        Response::Current { .. } | Response::Scan(_) => 0,
    };
    let expected = all_rows.serve::<Sound>(Stamp::ZERO, clock_ms, &request).response;
    assert_eq!(response, expected, "{request:?}");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    #[test]
    fn loading_some_rows_equals_loading_all(
        script in proptest::collection::vec((0..10_u8, 0..=VERSIONS + 1, proptest::bool::ANY), 1..40),
    ) {
        Simulation::run(1, |simulation| async move {
            let replica = start(&simulation);
            let mut all_rows = KeyRows::default();
            for (time, (kind, number, is_single_row)) in (VERSIONS + 1..).zip(script) {
                let read = version::Request::Row(RowId::Current, Request::Read(Fetch::Metadata));
                compare(&replica, &mut all_rows, read).await;
                let (row, request) = request_of_kind(kind, version(number), Stamp::new(time, 2));
                // A repair addresses a single row. The gate rejects an unversioned client's write.
                if is_single_row && matches!(request, Request::WriteBack(_)) {
                    send(&replica, row_call(row, &request)).await;
                    all_rows.serve::<Sound>(Stamp::ZERO, 0, &version::Request::Row(row, request));
                } else {
                    compare(&replica, &mut all_rows, version::Request::Row(row, request)).await;
                }
            }
            compare(&replica, &mut all_rows, version::Request::Scan(Window::newest(100))).await;
            let epoch = replica.epoch(PARTITION).unwrap();
            let versions = all_rows.versions.iter().map(|(id, cell)| (RowId::Version(*id), cell));
            for (row, expected) in versions.chain([(RowId::Current, &all_rows.current)]) {
                let stored = replica.cells().load(epoch, &object_key().row(row).key, Fetch::Full).unwrap();
                assert_eq!(stored.value.try_map(Row::into_version).as_ref(), Some(expected), "{row:?}");
            }
        });
    }
}

/// The kinds of the loads that read the row store.
fn disk_reads(loads: &[Load]) -> Vec<&'static str> {
    let kinds = loads.iter().filter_map(|load| match load {
        Load::Fence(..) => Some("fence"),
        Load::Gate(..) => Some("gate"),
        Load::Row(..) => Some("row"),
        Load::Watermark(_) => Some("floor"),
        Load::Mark(_) => Some("mark"),
        Load::NewestVersion(..) | Load::Window(..) | Load::Ceiling(..) => Some("scan"),
        Load::Openness(_) | Load::SoleReplica(_) | Load::Clock(_) | Load::LedgerTime(_) | Load::Ledger(_) => None,
    });
    kinds.collect()
}

#[test]
fn unversioned_request_loads_only_its_fence_gate_and_row() {
    Simulation::run(1, |simulation| async move {
        let replica = start(&simulation);
        let write = |time| Request::Write(accepted(Stamp::new(time, 2), Some(version(0))));
        let expected = [
            (write(1), &["fence", "gate", "row", "floor"][..]),
            (write(2), &["fence", "gate", "row"]),
            (Request::Read(Fetch::Full), &["fence", "gate", "row"]),
        ];
        for (request, reads) in expected {
            send(&replica, row_call(RowId::Version(VersionId::Null), &request)).await;
            assert_eq!(disk_reads(&take_loads(&replica)), reads, "{request:?}");
        }
    });
}

#[test]
fn requests_about_a_consistent_key_need_no_scan() {
    Simulation::run(1, |simulation| async move {
        let replica = start(&simulation);
        let mut all_rows = KeyRows::default();
        for (number, kind) in (1..=VERSIONS).flat_map(|number| [(number, 1), (number, 0)]) {
            let (row, request) = request_of_kind(kind, version(number), Stamp::ZERO);
            compare(&replica, &mut all_rows, version::Request::Row(row, request)).await;
        }
        assert!(!disk_reads(&take_loads(&replica)).contains(&"scan"));
    });
}
