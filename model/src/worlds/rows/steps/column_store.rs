//! A column of a row world, as the [replica's step](trellis_spec::replica) reads it.
//!
//! [`rows`](crate::worlds::rows) defines *column*, *seat*, *floor* and *gate*. Its rows belong to no shard and to no
//! versioned key.

use std::borrow::Cow;

use trellis_spec::gate::GateState;
use trellis_spec::local::Ledger;
use trellis_spec::register::{Cell, Fetch};
use trellis_spec::replica::{Clock, GateRef, Loaded, Openness, RowRef, Store, Unreadable, VersionPage};
use trellis_spec::shard::{Fence, ShardId};
use trellis_spec::stamp::Stamp;
use trellis_spec::version::{Version, Window};

use super::corruption::{ceiling, is_corrupt};
use crate::operations::value::{Key, RowValue};
use crate::worlds::key_store::lenient_clock;
use crate::worlds::rows::{Column, World};

/// A replica's state for a request about the row `key`.
pub(super) struct ColumnStore<'a> {
    pub(super) world: &'a World,
    pub(super) replica: &'a Column,
    pub(super) key: Key,
}

impl Store for ColumnStore<'_> {
    type Value = RowValue;
    type Payload = RowValue;

    fn version_of(&self, _: RowValue) -> Option<Version<RowValue>> {
        None
    }

    fn value_of(&self, _: Version<RowValue>) -> RowValue {
        unreachable!("no row holds a version")
    }

    fn row_key(&self, _: RowRef) -> Cow<'_, [u8]> {
        Cow::Borrowed(std::slice::from_ref(&self.key.0))
    }

    fn openness(&mut self) -> Loaded<Openness> {
        Ok(self.world.openness(self.replica))
    }

    fn floor(&mut self) -> Loaded<Stamp> {
        Ok(self.replica.floor)
    }

    fn fence(&mut self, _: ShardId) -> Loaded<Option<Fence>> {
        Ok(None)
    }

    fn gate(&mut self, _: GateRef) -> Loaded<GateState> {
        Ok(self.world.gate_of_row(self.replica, self.key))
    }

    fn row(&mut self, _: RowRef, _: Fetch) -> Loaded<Cell<RowValue>> {
        match is_corrupt(self.replica, self.key) {
            true => Err(Unreadable::Corrupt),
            false => Ok(self.replica.rows[usize::from(self.key.0)].clone()),
        }
    }

    fn mark(&mut self) -> Loaded<bool> {
        Ok(false)
    }

    fn newest_version(&mut self, _: Stamp, _: Option<Stamp>) -> Loaded<Option<(Stamp, Cell<RowValue>)>> {
        Ok(None)
    }

    fn window(&mut self, _: Window) -> Loaded<VersionPage<RowValue>> {
        let (rows, bound) = (Vec::new(), None);
        Ok(VersionPage { rows, bound })
    }

    fn ceiling(&mut self, _: RowRef) -> Loaded<Stamp> {
        Ok(ceiling(self.replica))
    }

    fn is_sole_replica(&mut self) -> bool {
        self.world.replicas == 1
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
