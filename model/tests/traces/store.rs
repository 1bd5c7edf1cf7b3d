//! A replica in memory, which records its steps as a node does.

use std::borrow::Cow;
use std::collections::BTreeMap;

use trellis_spec::flaw::Sound;
use trellis_spec::gate::GateState;
use trellis_spec::local::Ledger;
use trellis_spec::register::{Cell, Fetch};
use trellis_spec::replica::{
    self, Clock, Fencing, GateRef, Loaded, Openness, Operation, RowRef, Store, Target, VersionPage,
};
use trellis_spec::row::{Object, Row, RowKey, VersionedKey};
use trellis_spec::shard::{Fence, Header, ShardId};
use trellis_spec::stamp::Stamp;
use trellis_spec::trace::{FencingInput, RecordingStore, Replacement};
use trellis_spec::version::{Version, Window};

use super::entry::Entry;
use super::fencing::{PARTITION, fencing_input};
use super::knowledge;

/// One row, or the rows of one key whose current row always agrees with its versions.
pub(super) struct MemoryStore {
    /// The row that requests address.
    key: RowKey,
    pub(super) rows: BTreeMap<RowKey, Cell<Row>>,
    pub(super) fencing: FencingInput,
    pub(super) fence: Option<Fence>,
    pub(super) gate_key: Option<RowKey>,
    pub(super) gate: GateState,
    /// The log position of the next change.
    pub(super) next_position: u64,
    pub(super) durable: u64,
}

impl MemoryStore {
    /// An empty replica under the first layout.
    pub(super) fn new(key: RowKey) -> Self {
        let knowledge = knowledge();
        MemoryStore {
            key,
            rows: BTreeMap::new(),
            fencing: fencing_input(&knowledge, knowledge.view(PARTITION)),
            fence: None,
            gate_key: None,
            gate: GateState::default(),
            next_position: 1,
            durable: 0,
        }
    }

    /// Serves a request, and returns its record. A change is durable before the next request.
    pub(super) fn serve(&mut self, header: Option<&Header>, operation: Operation<'_, Row, Object>) -> Entry {
        let input = self.fencing;
        let key = self.key.clone();
        let gate_key = self.gate_key.clone();
        let request = replica::Request {
            fencing: Fencing {
                partition: PARTITION,
                state: input.footing,
                local_newest: input.newest,
                view: input.asked,
                sender_newest: input.newest,
                needs_watermark: true,
            },
            header,
            target: Target::of_row(&key),
            operation,
        };
        let mut store = RecordingStore::new(self, true);
        let outcome = replica::serve::<_, Sound>(&mut store, &request);
        let mut record = store.finish(input.known_at, (&key, gate_key.as_deref()), &request, &outcome).unwrap();
        record.commit.durable = self.durable;
        if let Some(transaction) = outcome.ok().and_then(|served| served.transaction) {
            for change in transaction.changes.as_slice() {
                self.rows.insert(self.row_key(change.row).into_owned(), change.after.clone());
            }
            record.commit.kept = Replacement::Replaced(self.next_position);
            self.durable = self.next_position;
            self.next_position += 1;
        }
        Entry::Replica(Box::new(record))
    }
}

impl Store for MemoryStore {
    type Value = Row;
    type Payload = Object;

    fn version_of(&self, value: Row) -> Option<Version<Object>> {
        value.into_version()
    }

    fn value_of(&self, version: Version<Object>) -> Row {
        Row::from_version(version, Row::Object)
    }

    fn row_key(&self, row: RowRef) -> Cow<'_, [u8]> {
        match (row, VersionedKey::of_row(&self.key, 0)) {
            (RowRef::OfKey(row), Some((key, _))) => Cow::Owned(key.row(row).key),
            (RowRef::Target, _) | (_, None) => Cow::Borrowed(&self.key),
        }
    }

    fn openness(&mut self) -> Loaded<Openness> {
        Ok(self.fencing.opened.unwrap())
    }

    fn watermark(&mut self) -> Loaded<Stamp> {
        Ok(Stamp::ZERO)
    }

    fn fence(&mut self, _: ShardId) -> Loaded<Option<Fence>> {
        Ok(self.fence.clone())
    }

    fn gate(&mut self, _: GateRef) -> Loaded<GateState> {
        Ok(self.gate)
    }

    fn row(&mut self, row: RowRef, _: Fetch) -> Loaded<Cell<Row>> {
        Ok(self.rows.get(&*self.row_key(row)).cloned().unwrap_or_default())
    }

    fn mark(&mut self) -> Loaded<bool> {
        Ok(false)
    }

    fn newest_version(&mut self, _: Stamp, _: Option<Stamp>) -> Loaded<Option<(Stamp, Cell<Row>)>> {
        unreachable!("the key has no mark")
    }

    fn window(&mut self, _: Window) -> Loaded<VersionPage<Row>> {
        unreachable!("no request is a scan")
    }

    fn ceiling(&mut self, _: RowRef) -> Loaded<Stamp> {
        unreachable!("no row is corrupt")
    }

    fn is_sole_replica(&mut self) -> bool {
        false
    }

    fn clock(&mut self) -> Clock {
        Clock { now_us: 1000, skew_us: 1000, due_ms: 1 }
    }

    fn ledger(&self) -> Option<&Ledger> {
        None
    }

    fn ledger_ms(&mut self) -> u64 {
        0
    }
}
