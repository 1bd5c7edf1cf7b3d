//! The requests and faults of the [replica step's world](super).
//!
//! The key can have two stamped versions, a null version between them, and a *legacy* version from before versioning.

use std::fmt::{self, Display, Formatter};

use trellis_spec::gate::{Gate, GateState};
use trellis_spec::register::{Accepted, Cell, Content, Fetch, OpId, Purpose, Request, Value as _};
use trellis_spec::row::BucketId;
use trellis_spec::shard::{Fence, KeySpan, ShardId, is_frozen_version};
use trellis_spec::stamp::Stamp;
use trellis_spec::version::{self, RowId, Version, VersionId, Window};

use super::Value;
use crate::operations::value::{Body, OpIndex, RowValue};
use crate::worlds::versions::describe;

pub(super) const SHARD: ShardId = BucketId([0; 16]);
pub(super) const OBJECT_KEY: &[u8] = b"key";

const CURRENT: RowId = RowId::Current;
const NULL: RowId = RowId::Version(VersionId::Null);
const ENABLED: GateState = GateState { gate: Gate::Enabled, ballot: stamp(1) };

/// Something that happens to the replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Event {
    /// A versioned request, with the bucket's gate as its sender knows it.
    Key(GateState, version::Request<RowValue>),
    /// A request for a single row.
    Row(RowId, Request<Value>),
    /// A row that is copied from another replica or, with this version of the shard map, from another shard.
    Copy(RowId, Accepted<Value>, Option<u64>),
    /// A request from a node that has another layout with the same version.
    RivalLayout,
    Fence(Fence),
    LoseHead(RowId),
    Purge(RowId),
}

impl Event {
    /// The value that a versioned request writes unconditionally.
    pub(super) fn written(&self) -> Option<&Accepted<Value>> {
        let Event::Key(_, version::Request::Row(_, Request::Write(new))) = self else {
            return None;
        };
        Some(new)
    }
}

const fn stamp(time: u64) -> Stamp {
    Stamp::new(time, 2)
}

fn legacy() -> Value {
    Version::legacy(RowValue::Object(OpIndex(0), Body::Here))
}

fn version(id: VersionId, time: u64) -> Value {
    let stamp = stamp(time);
    Version { id, stamp, ..legacy() }
}

fn stamped(time: u64) -> Value {
    version(VersionId::Stamped(stamp(time)), time)
}

fn accepted(time: u64, version: Option<&Value>) -> Accepted<Value> {
    Accepted {
        ballot: stamp(time),
        op: OpId([time as u8; 16]),
        base: None,
        content: version.cloned().map_or(Content::Tombstone, Content::Value),
    }
}

fn key(row: RowId, request: Request<Value>) -> Event {
    Event::Key(ENABLED, version::Request::Row(row, request))
}

/// The events of a script.
pub(super) fn of_script(script: &str) -> Vec<Event> {
    let older = stamped(3);
    let null = version(VersionId::Null, 4);
    let newer = stamped(5);
    let older_row = RowId::Version(older.id);
    let newer_row = RowId::Version(newer.id);
    let created = |version: &Value| accepted(version.stamp.time, Some(version));
    let put = |version: &Value| key(CURRENT, Request::Write(created(version)));
    let prepare = |time| Request::Prepare { ballot: stamp(time), purpose: Purpose::Settle };
    let read = key(CURRENT, Request::Read(Fetch::Full));
    match script {
        "marks" => vec![
            put(&older),
            put(&newer),
            read,
            Event::Key(ENABLED, version::Request::Scan(Window::newest(1))),
            key(CURRENT, prepare(6)),
            key(newer_row, Request::Accept(accepted(7, None))),
            key(NULL, Request::Accept(accepted(7, None))),
            key(CURRENT, Request::Accept(accepted(8, Some(&legacy())))),
            key(CURRENT, Request::Accept(accepted(9, Some(&older)))),
            key(CURRENT, Request::Accept(accepted(10, None))),
            Event::Row(CURRENT, Request::WriteBack(created(&newer))),
            Event::Row(NULL, Request::WriteBack(accepted(6, Some(&legacy())))),
            Event::Copy(older_row, created(&older), None),
            Event::Copy(newer_row, created(&newer), None),
            Event::Copy(NULL, created(&null), None),
            Event::Copy(CURRENT, created(&null), None),
            Event::Purge(newer_row),
            Event::Purge(CURRENT),
        ],
        "corruption" => vec![
            put(&older),
            put(&newer),
            read,
            Event::LoseHead(CURRENT),
            Event::LoseHead(newer_row),
            key(newer_row, Request::Write(accepted(7, None))),
            Event::Row(newer_row, Request::Accept(accepted(8, None))),
            Event::Row(CURRENT, Request::Accept(accepted(9, Some(&older)))),
            Event::Copy(older_row, accepted(6, None), None),
            Event::Row(CURRENT, prepare(6)),
            Event::Row(older_row, prepare(4)),
        ],
        "input" => vec![
            put(&older),
            put(&stamped(30)),
            key(newer_row, prepare(6)),
            Event::Key(GateState::default(), version::Request::Scan(Window::newest(1))),
            Event::RivalLayout,
            Event::Copy(NULL, created(&null), None),
            Event::Copy(NULL, created(&null.head()), None),
            Event::Copy(newer_row, created(&newer), Some(frozen_version())),
            Event::Fence(Fence {
                bucket: SHARD,
                shard: SHARD,
                version: 1,
                stable: KeySpan::EMPTY,
                end: Some(Vec::new()),
            }),
        ],
        _ => unreachable!("unknown script {script:?}"),
    }
}

fn frozen_version() -> u64 {
    let mut versions = (0..u64::BITS).map(|bit| 1 << bit);
    let frozen = versions.find(|version| is_frozen_version(*version));
    frozen.expect("some power of two is a frozen version")
}

fn value(value: &Accepted<Value>) -> String {
    let version = value.content.live().map(|version| {
        let body = if version.is_whole() { "" } else { " without its body" };
        format!("v{}{body}", describe::stamp(version.stamp))
    });
    let content = version.unwrap_or_else(|| "tombstone".to_owned());
    format!("{content} at {}", describe::stamp(value.ballot))
}

pub(super) fn describe_cell(row: RowId, cell: &Cell<Value>) -> String {
    let stored = cell.accepted.as_ref().map_or("missing".to_owned(), value);
    let promise = (cell.has_open_promise()).then(|| format!(", promised {}", describe::stamp(cell.promised)));
    format!("{} = {stored}{}", describe::row(row), promise.unwrap_or_default())
}

fn request(row: RowId, request: &Request<Value>) -> String {
    let row = describe::row(row);
    match request {
        Request::Read(_) => format!("read {row}"),
        Request::Prepare { ballot, .. } => format!("prepare {row} at {}", describe::stamp(*ballot)),
        Request::Write(new) => format!("write {row} = {}", value(new)),
        Request::WriteBack(new) => format!("write back {row} = {}", value(new)),
        Request::Accept(new) => format!("accept {row} = {}", value(new)),
    }
}

impl Display for Event {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Event::Key(gate, version::Request::Scan(_)) => write!(f, "scan under the gate {:?}", gate.gate),
            Event::Key(_, version::Request::Row(row, row_request)) => f.write_str(&request(*row, row_request)),
            Event::Row(row, row_request) => write!(f, "single row: {}", request(*row, row_request)),
            Event::Copy(row, new, _) => write!(f, "copy {} = {}", describe::row(*row), value(new)),
            Event::RivalLayout => f.write_str("request under a rival layout"),
            Event::Fence(_) => f.write_str("the key moves to another shard"),
            Event::LoseHead(row) => write!(f, "{} becomes corrupt", describe::row(*row)),
            Event::Purge(row) => write!(f, "purge {}", describe::row(*row)),
        }
    }
}
