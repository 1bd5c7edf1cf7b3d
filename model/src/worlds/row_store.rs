//! One row of a modelled replica, as the [replica's step](trellis_spec::replica) reads it. The row belongs to no shard
//! and to no versioned key.

use std::borrow::Cow;

use trellis_spec::flaw::Rules;
use trellis_spec::gate::GateState;
use trellis_spec::local::Ledger;
use trellis_spec::register::{Cell, Fetch, Value};
use trellis_spec::replica::{
    self, Clock, Fencing, GateRef, Loaded, Openness, Operation, Outcome, Request, RowRef, Store, Target, Unreadable,
    VersionPage,
};
use trellis_spec::shard::{Fence, ShardId};
use trellis_spec::stamp::Stamp;
use trellis_spec::version::{Version, Window};

use super::key_store::{OPEN, lenient_clock};

/// A replica's state for a request about one row.
pub(crate) struct RowStore<'a, V> {
    pub(crate) cell: &'a Cell<V>,
    /// The gate that the request names.
    pub(crate) gate: GateState,
    pub(crate) openness: Openness,
    pub(crate) watermark: Stamp,
    /// The ceiling of the row, if it is corrupt.
    pub(crate) corrupt_ceiling: Option<Stamp>,
    /// Whether only the head of the row can be read.
    pub(crate) has_corrupt_body: bool,
    pub(crate) is_sole_replica: bool,
}

impl<'a, V: Value> RowStore<'a, V> {
    /// An intact row on an open replica that has purged no tombstone.
    pub(crate) fn new(cell: &'a Cell<V>, gate: GateState) -> Self {
        RowStore {
            cell,
            gate,
            openness: OPEN,
            watermark: Stamp::ZERO,
            corrupt_ceiling: None,
            has_corrupt_body: false,
            is_sole_replica: false,
        }
    }

    /// Calls the step.
    pub(crate) fn serve<R: Rules>(mut self, fencing: Fencing, operation: Operation<'_, V, V>) -> Outcome<V, V> {
        let request = Request { fencing, header: None, target: Target::default(), operation };
        replica::serve::<_, R>(&mut self, &request)
    }
}

impl<V: Value> Store for RowStore<'_, V> {
    type Value = V;
    type Payload = V;

    fn version_of(&self, _: V) -> Option<Version<V>> {
        None
    }

    fn value_of(&self, _: Version<V>) -> V {
        unreachable!("the row holds no version")
    }

    /// Only fences and ledgers refer to a row by its key.
    fn row_key(&self, _: RowRef) -> Cow<'_, [u8]> {
        Cow::Borrowed(&[])
    }

    fn openness(&mut self) -> Loaded<Openness> {
        Ok(self.openness)
    }

    fn watermark(&mut self) -> Loaded<Stamp> {
        Ok(self.watermark)
    }

    fn fence(&mut self, _: ShardId) -> Loaded<Option<Fence>> {
        Ok(None)
    }

    fn gate(&mut self, _: GateRef) -> Loaded<GateState> {
        Ok(self.gate)
    }

    fn row(&mut self, _: RowRef, fetch: Fetch) -> Loaded<Cell<V>> {
        match self.corrupt_ceiling {
            Some(_) => Err(Unreadable::Corrupt),
            None if self.has_corrupt_body && fetch == Fetch::Full => Err(Unreadable::Corrupt),
            None => Ok(self.cell.clone()),
        }
    }

    fn mark(&mut self) -> Loaded<bool> {
        Ok(false)
    }

    fn newest_version(&mut self, _: Stamp, _: Option<Stamp>) -> Loaded<Option<(Stamp, Cell<V>)>> {
        Ok(None)
    }

    fn window(&mut self, _: Window) -> Loaded<VersionPage<V>> {
        let rows = Vec::new();
        let bound = None;
        Ok(VersionPage { rows, bound })
    }

    fn ceiling(&mut self, _: RowRef) -> Loaded<Stamp> {
        Ok(self.corrupt_ceiling.unwrap_or_default())
    }

    fn is_sole_replica(&mut self) -> bool {
        self.is_sole_replica
    }

    fn clock(&mut self) -> Clock {
        lenient_clock(0)
    }

    fn ledger(&self) -> Option<&Ledger> {
        None
    }

    fn ledger_ms(&mut self) -> u64 {
        0
    }
}
