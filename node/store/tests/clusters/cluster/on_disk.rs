//! The stored formats, byte for byte: `on_disk.txt` has one value of each kind, as it was first released.
//!
//! A changed line means that existing rows become unreadable, or are looked up in another partition. A line may
//! therefore change only together with code that reads the old form. New kinds get new lines.

use std::collections::BTreeMap;
use std::fmt::Debug;

use serde::Serialize;
use serde::de::DeserializeOwned;
use trellis_cluster::item_keys::{item_key, placement_of};
use trellis_cluster::replica::cells::counters::UsageCounters;
use trellis_cluster::replica::items::sums::Sums;
use trellis_cluster::replica::items::tables::{StoredItem, StoredValue};
use trellis_cluster::{SHARDS_FIELD, decode, encode};
use trellis_env::seeded::NodeRules;
use trellis_s3api::object::hex;
use trellis_spec::causal::{self, Dot, Item};
use trellis_spec::gate::{Gate, GateState};
use trellis_spec::layout::{Layout, Member, initial};
use trellis_spec::register::{Accepted, Cell, Content, OpId};
use trellis_spec::row::{
    AccessKey, Address, Annotation, Base, Blob, Block, BlockName, BlockReference, Body, Bucket, BucketId, BucketName,
    BucketState, Completion, Document, Entry, Extended, Grant, Inline, KeyRights, Manifest, NeededBy, Object, Page,
    PageRef, Part, PartRef, Placement, Row, Upload, UploadId, UploadState, VersionId, VersionedKey,
};
use trellis_spec::shard::{Change, Fence, KeySpan, Overlap, ShardMap};
use trellis_spec::stamp::{Incarnation, Stamp};
use trellis_spec::usage::Usage;
use trellis_spec::version::attempts::{Attempt, AttemptLog};
use trellis_spec::version::lock::{Lock, Mode, Retention};
use trellis_spec::version::{self, RowId, State, Version};
use trellis_store::access::identity::{Attachments, Group};
use trellis_store::access::keys::row::KeyRow;

const RECORDED_FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/clusters/cluster/on_disk.txt");
const BUCKET: BucketId = BucketId([2; 16]);
const VERSION: VersionId = VersionId([4; 16]);
const UPLOAD: UploadId = UploadId([3; 16]);
const SHARD: BucketId = BucketId([6; 16]);
const OP: OpId = OpId([9; 16]);

fn text(word: &str) -> BTreeMap<String, String> {
    BTreeMap::from([(word.to_owned(), "value".to_owned())])
}

fn active_bucket() -> Bucket {
    Bucket {
        id: BUCKET,
        name: "bucket".to_owned(),
        created_ms: 300,
        owner: "KEY".to_owned(),
        grants: BTreeMap::new(),
        shards: 1,
        state: BucketState::Active,
    }
}

fn block() -> Block {
    Block { name: BlockName::of(b"hello"), length: 5 }
}

fn object(body: Body) -> Object {
    Object {
        version: VERSION,
        modified_ms: 1_700_000_000_000,
        size: 5,
        etag: "5d41402abc4b2a76b9719d911017c592".to_owned(),
        headers: text("content-type"),
        body,
    }
}

fn part() -> Part {
    Part {
        upload: Address::upload(BUCKET, 1, b"key", UPLOAD),
        number: 7,
        version: VERSION,
        turn: 2,
        modified_ms: 300,
        size: 5,
        etag: "etag".to_owned(),
        checksums: text("crc32"),
        body: Body::Blocks(vec![block()]),
    }
}

fn rows() -> Vec<(&'static str, Row)> {
    let inline = Inline { digest: block().name, bytes: None };
    let paged = PageRef { manifest: VERSION, page_bytes: vec![1 << 30, 5] };
    let upload = |state| {
        Row::Upload(Upload {
            initiated_ms: 300,
            initiator: "KEY".to_owned(),
            headers: text("cache-control"),
            state,
            until: 1 << 50,
        })
    };
    let completion = Completion {
        op: OP,
        asked: [5; 32],
        object: object(Body::Paged(paged.clone())),
        stamp: Stamp::new(300, 2),
        until: 1 << 50,
    };
    let bucket = |state| {
        Row::Bucket(Bucket {
            grants: BTreeMap::from([("GUEST".to_owned(), Grant::ReadWrite)]),
            state,
            ..active_bucket()
        })
    };
    let part_ref = PartRef { part: Address::part(UPLOAD, 7, OP), number: 7, size: 5, op: OP, checksums: text("crc32") };
    let page = |needed_by| {
        let entries = Manifest::Blocks(vec![block()]);
        Row::Page(Page { needed_by, listed: entries })
    };
    let of_version = NeededBy::Version { row: Address::object(BUCKET, 1, b"key"), version: VERSION, until: 1 << 50 };
    let annotation = Annotation { needed_by: of_version.clone(), text: object(Body::Blocks(vec![block()])) };
    let key = AccessKey {
        id: "KEY".to_owned(),
        name: "name".to_owned(),
        created_ms: 300,
        wrapped_secret: b"secret".as_slice().into(),
        rights: KeyRights::CreateBuckets,
    };
    let text = Inline { digest: block().name, bytes: None };
    let extended = Extended {
        base: Base::Bucket(active_bucket()),
        document: Some(Document { size: 5, text }),
        fields: BTreeMap::from([(300, b"field".as_slice().into())]),
    };
    vec![
        ("object-inline", Row::Object(object(Body::Inline(inline)))),
        ("object-blocks", Row::Object(object(Body::Blocks(vec![block(); 2])))),
        ("object-paged", Row::Object(object(Body::Paged(paged)))),
        ("upload-open", upload(UploadState::Open)),
        ("upload-completing", upload(UploadState::Completing(completion.clone()))),
        ("upload-completed", upload(UploadState::Completed(completion))),
        ("upload-aborted", upload(UploadState::Aborted)),
        ("part", Row::Part(part())),
        ("manifest-blocks", Row::Manifest(Manifest::Blocks(vec![block()]))),
        ("manifest-parts", Row::Manifest(Manifest::Parts(vec![part_ref]))),
        ("gate", Row::Gate(Gate::Closed)),
        ("bucket-active", bucket(BucketState::Active)),
        ("bucket-deleting", bucket(BucketState::Deleting { by: OP, since_ms: 300 })),
        ("bucket-deleted", bucket(BucketState::Deleted)),
        ("name", Row::Name(BucketName { bucket: BUCKET })),
        ("access-key", Row::AccessKey(key)),
        ("page-of-version", page(of_version)),
        ("page-of-upload", page(NeededBy::Upload(Address::upload(BUCKET, 1, b"key", UPLOAD)))),
        ("extended", Row::Extended(extended)),
        ("entry", Row::Entry(Entry { text: b"text".as_slice().into() })),
        ("annotation", Row::Annotation(annotation)),
    ]
}

fn cell(content: Content<Row>) -> Cell<Row> {
    Cell {
        promised: Stamp::new(301, 3),
        accepted: Some(Accepted { ballot: Stamp::new(300, 2), op: OP, base: Some(Stamp::new(7, 1)), content }),
    }
}

/// Encodes a value, and checks that it decodes to the same value.
fn round_trip<T: Serialize + DeserializeOwned + PartialEq + Debug>(value: &T) -> Vec<u8> {
    let bytes = encode(value);
    assert_eq!(decode::<T>(&bytes).as_ref(), Ok(value));
    bytes.to_vec()
}

/// The address of each kind of row.
fn addresses() -> [(&'static str, Address); 11] {
    let annotations = Address::annotations(BUCKET, 1, b"key", VERSION);
    [
        ("bucket", Address::bucket(BUCKET)),
        ("name", Address::name("bucket")),
        ("access-key", Address::access_key("KEY")),
        ("entry", Address::entry("kind", "name")),
        ("gate", Address::gate(BUCKET, 0)),
        ("object", Address::object(BUCKET, 1, b"k\0ey")),
        ("upload", Address::upload(BUCKET, 1, b"k\0ey", UPLOAD)),
        ("part", Address::part(UPLOAD, 7, OP)),
        ("manifest", Address::manifest(VERSION, 1)),
        ("reference", Address::reference(block().name, VERSION)),
        ("annotation", Address::annotation(&annotations, "name")),
    ]
}

/// The rows and keys of format 8.
fn versioned(layout: &Layout) -> Vec<(String, Vec<u8>)> {
    let stamp = Stamp::new(300, 2);
    let id = version::VersionId::Stamped(stamp);
    let retention = |mode| Some(Retention { mode, until_ms: 400 });
    let locked = Version {
        id,
        stamp,
        state: State::Live,
        body: version::Body::Object(object(Body::Blocks(vec![block()]))),
        lock: Lock { retention: retention(Mode::Compliance), legal_hold: true },
        revision: 3,
    };
    let marker = Version {
        id: version::VersionId::Null,
        state: State::Pending,
        body: version::Body::DeleteMarker,
        lock: Lock::default(),
        ..locked
    };
    let log = AttemptLog { object: VERSION, attempts: vec![Attempt { id, stamp }] };
    let rows = [
        ("version", Row::Version(locked)),
        ("delete-marker", Row::Version(marker)),
        ("attempt-log", Row::AttemptLog(log)),
        ("gate-enabled", Row::Gate(Gate::Enabled)),
        ("gate-suspended", Row::Gate(Gate::Suspended)),
        ("gate-closed-versioned", Row::Gate(Gate::ClosedVersioned)),
    ];
    let bucket = BUCKET;
    let key = b"k\0ey".to_vec();
    let key = VersionedKey { bucket, shard: 0, key };
    let partition = key.placement().partition(layout).0;
    let addresses =
        [("current", key.row(RowId::Current)), ("version", key.version(id)), ("attempt-log", key.attempt_log(VERSION))];
    let rows = rows.map(|(name, row)| (format!("row {name}"), round_trip(&cell(Content::Value(row)))));
    let keys = addresses.map(|(name, address)| (format!("key {name} in {partition}"), address.key));
    rows.into_iter().chain(keys).collect()
}

/// The rows and keys of format 9.
fn items(layout: &Layout) -> Vec<(String, Vec<u8>)> {
    let dot = |number| Dot { by: Incarnation(2), number };
    let entry = causal::Entry { replaces: vec![dot(1)], length: Some(5), time_ms: 300 };
    let item = Item { entries: [(dot(3), entry.clone())].into(), early: [dot(1)].into() };
    let stored = StoredItem { item, contents: vec![9] };
    let value: StoredValue = (entry, Some(Blob::from(&b"value"[..])));
    let key = item_key(BUCKET, "p\0k", "sort");
    let gate = Address::item_gate(BUCKET, 63);
    let partition = |placement: Placement| placement.partition(layout).0;
    vec![
        ("row item".to_owned(), encode(&stored).to_vec()),
        ("row item-value".to_owned(), round_trip(&value)),
        ("row item-sums".to_owned(), round_trip(&Sums::of(&stored, 7))),
        (format!("key item in {}", partition(placement_of(&key))), key),
        (format!("key item-gate in {}", partition(gate.placement)), gate.key),
    ]
}

/// A shard map with two shards. A range of keys has moved, and the source shard is still removing its rows.
fn shard_map() -> ShardMap {
    let usage = |objects, is_exact| Usage { objects, bytes: 5, uploads: 1, is_exact };
    let overlap = Overlap { shard: BUCKET, range: usage(7, true), rest: usage(300, false) };
    let start = Change::Start { from: b"k".to_vec(), destination: SHARD, now_ms: 300, bytes: 5, overlap: None };
    let gate = GateState { gate: Gate::Enabled, ballot: Stamp::new(7, 1) };
    let changes = [start, Change::Join(Stamp::new(300, 2)), Change::Commit(Some(overlap))];
    changes.into_iter().fold(ShardMap::single(BUCKET), |map, change| {
        map.changed::<NodeRules>(change, &BucketState::Active, gate).unwrap()
    })
}

/// The rows and keys of format 10.
fn shards() -> Vec<(String, Vec<u8>)> {
    let fence = Fence {
        bucket: BUCKET,
        shard: SHARD,
        version: 300,
        stable: KeySpan { from: b"a".to_vec(), to: Some(b"k".to_vec()) },
        end: Some(b"z".to_vec()),
    };
    let bucket = Extended {
        base: Base::Bucket(active_bucket()),
        document: None,
        fields: BTreeMap::from([(SHARDS_FIELD, round_trip(&shard_map()).as_slice().into())]),
    };
    let row = |row| round_trip(&cell(Content::Value(row)));
    vec![
        ("row fence".to_owned(), row(Row::Fence(fence))),
        ("row bucket-sharded".to_owned(), row(Row::Extended(bucket))),
        ("key fence".to_owned(), Fence::key(SHARD)),
    ]
}

/// The row of a role with every kind of attachment, and the text of a group.
fn identity_rows() -> [(String, Vec<u8>); 2] {
    let key = AccessKey {
        id: "KEY".to_owned(),
        name: "name".to_owned(),
        created_ms: 300,
        wrapped_secret: Blob::from(&[1, 2][..]),
        rights: KeyRights::None,
    };
    let mut row = KeyRow::new(key, false, Default::default());
    row.role = Some(serde_json::json!({}));
    row.attachments = Attachments {
        policies: ["p".to_owned()].into(),
        groups: ["g".to_owned()].into(),
        inline: [("i".to_owned(), "{}".to_owned())].into(),
        inherits_from: Some("K".to_owned()),
        limit: Some("{}".to_owned()),
        user: None,
    };
    let policies = row.attachments.policies.clone();
    [
        ("row role".to_owned(), round_trip(&cell(Content::Value(row.write())))),
        ("entry group".to_owned(), serde_json::to_vec(&Group { policies }).unwrap()),
    ]
}

#[test]
fn stored_encodings_and_keys_never_change() {
    let member = |node: u8| Member::storage([node; 32], [node; 16], format!("zone-{node}"), 1 << 40);
    let layout = initial((1..=4).map(member).collect(), 3, 256).unwrap();
    let reference = BlockReference {
        block: block().name,
        owner: Address::object(BUCKET, 1, b"key"),
        version: VERSION,
        until: 1 << 50,
    };
    let mut actual: Vec<(String, Vec<u8>)> =
        rows().into_iter().map(|(name, row)| (format!("row {name}"), round_trip(&cell(Content::Value(row))))).collect();
    actual.push(("row tombstone".to_owned(), round_trip(&cell(Content::Tombstone))));
    actual.push(("reference".to_owned(), round_trip(&reference)));
    actual.push(("layout".to_owned(), round_trip(&layout)));
    actual.push(("layout hash".to_owned(), layout.hash().to_vec()));
    let left_out = layout.members[0].role.absent_if(true);
    actual.push(("role of a member that is left out".to_owned(), round_trip(&left_out)));
    let counters = UsageCounters { objects: 300, bytes: 5, uploads: 1, written_by: 9 };
    actual.push(("usage counters of a bucket".to_owned(), round_trip(&counters)));
    for (name, address) in addresses() {
        let partition = address.placement.partition(&layout).0;
        actual.push((format!("key {name} in {partition}"), address.key));
    }
    actual.extend(versioned(&layout));
    actual.extend(items(&layout));
    actual.extend(shards());
    actual.extend(identity_rows());
    let actual: Vec<String> = actual.iter().map(|(name, bytes)| format!("{name}: {}", hex(bytes))).collect();
    let recorded = std::fs::read_to_string(RECORDED_FILE).unwrap();
    let recorded: Vec<&str> = recorded.lines().collect();
    assert_eq!(actual, recorded, "as a file:\n{}\n", actual.join("\n"));
}
