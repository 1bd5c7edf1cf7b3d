//! The row store as the [replica's step](trellis_spec::replica) reads it.

use std::borrow::Cow;
use std::cell::OnceCell;

use trellis_env::tags::table::DISAGREEMENTS;
use trellis_spec::gate::GateState;
use trellis_spec::local::Ledger;
use trellis_spec::register::{Cell, Fetch};
use trellis_spec::replica::{Clock, GateRef, Loaded, Openness, Rejection, RowRef, Store, Target, VersionPage};
use trellis_spec::row::{Address, Object, Row, VersionedKey, successor};
use trellis_spec::shard::{Fence, ShardId};
use trellis_spec::stamp::Stamp;
use trellis_spec::version::{RowId, Version, VersionId, Window};
use trellis_storage::{Position, Versioned};

use crate::common::keyspace::{CellsError, PartitionEpoch, physical};
use crate::common::running_total::SharedGuard;
use crate::layouts::LayoutSnapshot;
use crate::replica::Replica;
use crate::replica::cells::writer::{PartitionState, Writer};
use crate::replica::fencing::unreadable;
use crate::replica::versions::{after_version, mark_of, row_of};
use crate::wire::DecodeError;

/// The sizes of the first and of later steps of the search for the newest version.
const SEARCH_ROWS: [usize; 2] = [4, 512];

/// The row or the object key that a request addresses.
#[derive(Clone, Copy)]
pub(in crate::replica) enum Location<'a> {
    Row(&'a [u8]),
    Key(&'a VersionedKey),
}

/// The keys of the rows that a request can refer to.
pub(super) struct Keys<'a> {
    location: Location<'a>,
    gate: Option<&'a [u8]>,
    /// The object key of a row, which is decoded only if the step needs another row of that key.
    decoded: OnceCell<VersionedKey>,
}

/// The lock of the partition.
pub(super) enum Lock<'a> {
    Shared(SharedGuard<'a, PartitionState>),
    Exclusive(Writer<'a>),
    HeldByCaller,
}

/// The stored state for one call of the step.
pub(super) struct StoredKey<'a> {
    replica: &'a Replica,
    snapshot: &'a LayoutSnapshot,
    epoch: PartitionEpoch,
    keys: &'a Keys<'a>,
    lock: Lock<'a>,
    /// A search has found no version above this stamp. One step can search several times.
    no_version_above: Option<Stamp>,
    /// How far the log must be durable before anything that was loaded is reported.
    pub(super) written_at: Position,
    /// The cause of the last load that failed.
    pub(super) failure: Option<CellsError>,
}

impl Location<'_> {
    pub(super) fn target(self) -> Target {
        match self {
            Location::Row(key) => Target::of_row(key),
            Location::Key(key) => Target { shard: Some(key.bucket), row: Some(RowId::Current) },
        }
    }
}

impl<'a> Keys<'a> {
    pub(super) fn new(location: Location<'a>, gate: Option<&'a [u8]>) -> Self {
        Keys { location, gate, decoded: OnceCell::new() }
    }

    pub(super) fn row(&self, row: RowRef) -> Cow<'a, [u8]> {
        match (row, self.location) {
            (RowRef::Target, Location::Row(key)) => Cow::Borrowed(key),
            (RowRef::Target, Location::Key(key)) => Cow::Owned(key.row(RowId::Current).key),
            (RowRef::OfKey(row), _) => Cow::Owned(self.versioned().row(row).key),
        }
    }

    pub(super) fn versioned(&self) -> &VersionedKey {
        match self.location {
            Location::Key(key) => key,
            Location::Row(row) => self.decoded.get_or_init(|| {
                // The number of the index shard does not affect the keys of rows.
                let decoded = VersionedKey::of_row(row, 0);
                decoded.expect("the step refers to a key only if its target has one").0
            }),
        }
    }
}

impl<'a> StoredKey<'a> {
    pub(super) fn new(
        replica: &'a Replica,
        snapshot: &'a LayoutSnapshot,
        epoch: PartitionEpoch,
        keys: &'a Keys<'a>,
        lock: Lock<'a>,
    ) -> Self {
        StoredKey {
            replica,
            snapshot,
            epoch,
            keys,
            lock,
            no_version_above: None,
            written_at: Position::default(),
            failure: None,
        }
    }

    /// The writer, if the lock is exclusive.
    pub(super) fn writer(&mut self) -> Option<&mut Writer<'a>> {
        match &mut self.lock {
            Lock::Exclusive(writer) => Some(writer),
            Lock::Shared(_) | Lock::HeldByCaller => None,
        }
    }

    /// The cause of a rejection while rows were loaded.
    pub(super) fn error(&mut self, rejection: &Rejection) -> CellsError {
        let failure = self.failure.take().filter(|_| *rejection != Rejection::NotAVersion);
        failure.unwrap_or(DecodeError::NoObject.into())
    }

    fn track<T>(&mut self, loaded: Result<Versioned<T>, CellsError>) -> Loaded<T> {
        let loaded = loaded.map_err(|error| unreadable(error, &mut self.failure))?;
        self.written_at = self.written_at.max(loaded.written_at);
        Ok(loaded.value)
    }

    /// The in-memory state of the partition, unless the caller holds its lock.
    fn state(&self) -> Option<&PartitionState> {
        match &self.lock {
            Lock::Shared(state) => Some(state),
            Lock::Exclusive(writer) => Some(&writer.state),
            Lock::HeldByCaller => None,
        }
    }

    /// The lowest row key of the stamped rows that are strictly below `below`.
    fn first_row(&self, below: Option<Stamp>) -> Vec<u8> {
        let key = self.keys.versioned();
        below.map_or_else(|| key.versions(), |below| after_version(key, below))
    }

    /// Scans at most `limit` stamped rows between two row keys.
    fn scan_versions(&self, from: &[u8], to: &[u8], limit: usize) -> Result<Versioned<VersionPage<Row>>, CellsError> {
        let max_bytes = self.replica.limits.scan_max_bytes;
        let Versioned { value, written_at } = self.replica.cells.scan(self.epoch, from, Some(to), limit, max_bytes)?;
        let rows = value.cells.into_iter().map(|(row, cell)| Some((stamp_of(&row)?, cell)));
        let value = VersionPage {
            rows: rows.collect::<Option<_>>().ok_or(DecodeError::NoObject)?,
            bound: value.bound.and_then(|bound| stamp_of(&bound)),
        };
        Ok(Versioned { value, written_at })
    }
}

fn stamp_of(row: &[u8]) -> Option<Stamp> {
    match VersionedKey::of_row(row, 0)? {
        (_, RowId::Version(id)) => id.stamp(),
        (_, RowId::Current) => None,
    }
}

impl Store for StoredKey<'_> {
    type Value = Row;
    type Payload = Object;

    fn version_of(&self, value: Row) -> Option<Version<Object>> {
        value.into_version()
    }

    fn value_of(&self, version: Version<Object>) -> Row {
        row_of(version)
    }

    fn row_key(&self, row: RowRef) -> Cow<'_, [u8]> {
        self.keys.row(row)
    }

    fn openness(&mut self) -> Loaded<Openness> {
        let openness = self.replica.openness(self.snapshot, self.epoch);
        openness.map_err(|error| unreadable(error, &mut self.failure))
    }

    fn watermark(&mut self) -> Loaded<Stamp> {
        let watermark = self.replica.cells.watermark(self.epoch);
        Ok(self.track(watermark)?.unwrap_or_default())
    }

    fn fence(&mut self, shard: ShardId) -> Loaded<Option<Fence>> {
        let fence = self.replica.shards().stored_fence(self.epoch, shard);
        self.track(fence)
    }

    fn gate(&mut self, gate: GateRef) -> Loaded<GateState> {
        let gate = match gate {
            GateRef::Named => self.replica.gate(self.epoch, self.keys.gate),
            GateRef::OfShard(shard) => self.replica.gate(self.epoch, Some(&Address::gate(shard, 0).key)),
        };
        self.track(gate)
    }

    fn row(&mut self, row: RowRef, fetch: Fetch) -> Loaded<Cell<Row>> {
        let cell = self.replica.cells.load(self.epoch, &self.keys.row(row), fetch);
        self.track(cell)
    }

    fn mark(&mut self) -> Loaded<bool> {
        let key = physical(DISAGREEMENTS, self.epoch, &mark_of(self.keys.versioned()));
        let mark = self.replica.cells.rows.get(&key);
        Ok(self.track(mark.map_err(CellsError::from))?.is_some())
    }

    fn newest_version(&mut self, above: Stamp, below: Option<Stamp>) -> Loaded<Option<(Stamp, Cell<Row>)>> {
        if self.no_version_above.is_some_and(|stamp| stamp <= above) {
            return Ok(None);
        }
        let to = self.keys.versioned().version(VersionId::Stamped(above)).key;
        let mut from = self.first_row(below);
        let mut limit = SEARCH_ROWS[0];
        let holds_version = |(_, cell): &(Stamp, Cell<Row>)| {
            (cell.accepted.as_ref()).is_some_and(|accepted| accepted.content.live().is_some())
        };
        loop {
            let cache = self.state().and_then(|state| state.tombstone_runs.get(&self.epoch));
            if let Some(end) = cache.and_then(|cache| cache.end_of_runs(&from, &to)) {
                from = self.track(Ok(end))?;
            }
            if from >= to {
                break;
            }
            let page = self.scan_versions(&from, &to, limit);
            let page = self.track(page)?;
            if let Some(found) = page.rows.into_iter().find(holds_version) {
                return Ok(Some(found));
            }
            let Some(bound) = page.bound else { break };
            (from, limit) = (self.keys.versioned().version(VersionId::Stamped(bound)).key, SEARCH_ROWS[1]);
        }
        if below.is_none() {
            self.no_version_above = Some(above);
        }
        Ok(None)
    }

    fn window(&mut self, window: Window) -> Loaded<VersionPage<Row>> {
        let to = successor(&self.keys.versioned().versions()).expect("a table tag is below 0xff");
        let page = self.scan_versions(&self.first_row(window.below), &to, self.replica.pull_limit(window.limit));
        self.track(page)
    }

    fn ceiling(&mut self, row: RowRef) -> Loaded<Stamp> {
        let epoch = self.epoch;
        let key = self.keys.row(row);
        let now_us = self.replica.env.clock.wall_us();
        let writer = self.writer().expect("a read does not request the ceiling");
        let ceiling = writer.ceiling_of(epoch, &key, now_us);
        ceiling.map_err(|error| unreadable(error, &mut self.failure))
    }

    fn is_sole_replica(&mut self) -> bool {
        matches!(self.failure, Some(CellsError::LostBody)) || self.replica.is_sole_replica(self.epoch.partition)
    }

    fn clock(&mut self) -> Clock {
        self.replica.clock()
    }

    fn ledger(&self) -> Option<&Ledger> {
        self.state()?.ledgers.get(&self.epoch).map(Box::as_ref)
    }

    fn ledger_ms(&mut self) -> u64 {
        self.replica.rows().ledger_ms()
    }
}
