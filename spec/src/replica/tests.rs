//! Tests of the [replica's step](super) on one unversioned row, and of the state that it loads.

use alloc::borrow::Cow;
use alloc::boxed::Box;
use alloc::vec::Vec;

use super::*;
use crate::flaw::Sound;
use crate::gate::{Gate, GateState};
use crate::layout::{Knowledge, Layout, LayoutMark, Partition};
use crate::local::Ledger;
use crate::quorum::NodeId;
use crate::register::{self, Accepted, Cell, Content, Fetch};
use crate::row::{BucketId, Object, Row};
use crate::shard::{KeySpan, ShardId};
use crate::trace::{Load, RecordingStore};
use crate::version::{Version, Window};

const SHARD: ShardId = BucketId([1; 16]);
const OTHER_SHARD: ShardId = BucketId([2; 16]);

/// A replica with a missing row.
#[derive(Default)]
struct Replica {
    fences: Vec<Fence>,
    watermark: Stamp,
    watermark_loads: usize,
    fence_loads: usize,
}

impl Store for Replica {
    type Value = Row;
    type Payload = Object;

    fn version_of(&self, _: Row) -> Option<Version<Object>> {
        None
    }

    fn value_of(&self, _: Version<Object>) -> Row {
        unreachable!("the row is not versioned")
    }

    fn row_key(&self, _: RowRef) -> Cow<'_, [u8]> {
        Cow::Borrowed(b"key")
    }

    fn openness(&mut self) -> Loaded<Openness> {
        Err(Unreadable::Failed)
    }

    fn watermark(&mut self) -> Loaded<Stamp> {
        self.watermark_loads += 1;
        Ok(self.watermark)
    }

    fn fence(&mut self, shard: ShardId) -> Loaded<Option<Fence>> {
        self.fence_loads += 1;
        Ok(self.fences.iter().find(|fence| fence.shard == shard).cloned())
    }

    fn gate(&mut self, _: GateRef) -> Loaded<GateState> {
        Ok(GateState::default())
    }

    fn row(&mut self, _: RowRef, _: Fetch) -> Loaded<Cell<Row>> {
        Ok(Cell::default())
    }

    fn mark(&mut self) -> Loaded<bool> {
        Ok(false)
    }

    fn newest_version(&mut self, _: Stamp, _: Option<Stamp>) -> Loaded<Option<(Stamp, Cell<Row>)>> {
        Ok(None)
    }

    fn window(&mut self, _: Window) -> Loaded<VersionPage<Row>> {
        Err(Unreadable::Failed)
    }

    fn ceiling(&mut self, _: RowRef) -> Loaded<Stamp> {
        Err(Unreadable::Failed)
    }

    fn is_sole_replica(&mut self) -> bool {
        false
    }

    fn clock(&mut self) -> Clock {
        Clock { now_us: 100, skew_us: 100, due_ms: 0 }
    }

    fn ledger(&self) -> Option<&Ledger> {
        None
    }

    fn ledger_ms(&mut self) -> u64 {
        0
    }
}

fn fence(shard: ShardId, version: u64) -> Fence {
    Fence { bucket: SHARD, shard, version, stable: KeySpan::EMPTY, end: None }
}

/// A request about a row of `SHARD`.
fn request<'a>(header: Option<&'a Header>, operation: Operation<'a, Row, Object>) -> Request<'a, Row, Object> {
    let knowledge = Knowledge::of(Layout::test(3, 1, &[0, 1, 2]));
    let partition = Partition(0);
    let fencing = Fencing {
        partition,
        state: knowledge.fencing_state(NodeId(1), partition),
        local_newest: LayoutMark(1),
        view: knowledge.view(partition),
        sender_newest: LayoutMark(1),
        needs_watermark: false,
    };
    let shard = Some(SHARD);
    let row = None;
    Request { fencing, header, target: Target { shard, row }, operation }
}

fn deletion(time: u64) -> register::Request<Row> {
    register::Request::Write(Accepted::anonymous(Stamp::new(time, 1), Content::Tombstone))
}

/// The result of a request that carries this fence version. The replica has version 5 for `SHARD`, and version 7 for
/// `OTHER_SHARD`.
fn enter(carried: Option<Fence>) -> Outcome<Row, Object> {
    let mut replica = Replica { fences: alloc::vec![fence(SHARD, 5), fence(OTHER_SHARD, 7)], ..Replica::default() };
    let header = carried.map(Header::from);
    serve::<_, Sound>(&mut replica, &request(header.as_ref(), Operation::Enter))
}

#[test]
fn replica_adopts_a_newer_fence_serves_its_own_and_rejects_an_older_one() {
    let newer = fence(SHARD, 6);
    let rejection = Rejection::Resharded(Box::new(fence(SHARD, 5)));
    assert_eq!(enter(Some(newer.clone())), Err(Adoption::Fence(Box::new(newer)).into()));
    assert_eq!(enter(Some(fence(SHARD, 5))), Ok(Served::unchanged(Reply::Entered)));
    for older in [Some(fence(SHARD, 4)), Some(fence(OTHER_SHARD, 7)), None] {
        assert_eq!(enter(older), Err(rejection.clone().into()));
    }
}

#[test]
fn fence_of_the_header_is_loaded_only_once() {
    let mut replica = Replica::default();
    let header = Header::from(fence(SHARD, 0));
    assert!(serve::<_, Sound>(&mut replica, &request(Some(&header), Operation::Enter)).is_ok());
    assert_eq!(replica.fence_loads, 1);
}

#[test]
fn purge_watermark_applies_to_writes_and_is_not_loaded_for_reads() {
    let mut replica = Replica { watermark: Stamp::new(5, 1), ..Replica::default() };
    let read = register::Request::Read(Fetch::Metadata);
    assert!(serve::<_, Sound>(&mut replica, &request(None, Operation::Row(&read))).is_ok());
    assert_eq!(replica.watermark_loads, 0);
    let mut reply = |time| serve::<_, Sound>(&mut replica, &request(None, Operation::Row(&deletion(time))));
    let seen = Stamp::new(5, 1);
    assert_eq!(reply(4).unwrap().reply, Reply::Row(register::Reply::Nack { seen }, Gate::Open));
    assert_eq!(reply(6).unwrap().reply, Reply::Row(register::Reply::Accept, Gate::Open));
}

#[test]
fn record_of_a_missing_row_has_the_purge_watermark_exactly_once() {
    for operation in [register::Request::Read(Fetch::Metadata), deletion(6)] {
        let mut replica = Replica::default();
        let request = request(None, Operation::Row(&operation));
        let mut store = RecordingStore::new(&mut replica, true);
        let outcome = serve::<_, Sound>(&mut store, &request);
        let record = store.finish(0, (b"key", None), &request, &outcome).unwrap();
        let watermarks = record.loads.iter().filter(|load| matches!(load, Load::Watermark(_)));
        assert_eq!(watermarks.count(), 1, "{record:?}");
    }
}
