//! A replica's fence, gate and object rows as the rows of one partition, which is how a sync pulls and copies them.

use std::ops::Range;

use trellis_spec::gate::{Gate, GateState};
use trellis_spec::layout::{Pulled, pulled_rows};
use trellis_spec::quorum::NodeId;
use trellis_spec::register::{self, Accepted, Cell, Content};
use trellis_spec::shard::Fence;
use trellis_spec::stamp::Stamp;
use trellis_spec::trace;
use trellis_spec::version::RowId;

use super::replica::{Replica, Row, Value};
use super::step::Position;

/// The key of a row in the partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Slot {
    Fence,
    Gate,
    Object(Row),
}

/// The value of a row in the partition.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Stored {
    Fence(Fence),
    Gate(Gate),
    Object(Value),
}

/// The keys of the fence and the gate.
pub(super) const CONTROL_SLOTS: Range<Slot> = Slot::Fence..Slot::Object(Row { key: 0, id: RowId::Current });

/// This node ends its first page after the gate, as if other rows followed. Depending on the quorum, a sync therefore
/// pulls the fence either together with the first object row or before it.
const SHORT_PAGE_NODE: NodeId = NodeId(3);

impl Slot {
    /// The object row that this slot names, for a sync that runs a Paxos round on it.
    pub(super) fn object(self) -> Row {
        match self {
            Slot::Object(row) => row,
            Slot::Fence | Slot::Gate => unreachable!("fences and gates are never settled"),
        }
    }
}

impl Stored {
    pub(super) fn of_object(value: &Value) -> Self {
        Stored::Object(value.clone())
    }

    pub(super) fn object(&self) -> Value {
        match self {
            Stored::Object(value) => value.clone(),
            Stored::Fence(_) | Stored::Gate(_) => unreachable!("the slot of an object holds a version"),
        }
    }
}

/// Pages always include inline bodies.
impl register::Value for Stored {
    fn head(&self) -> Self {
        self.clone()
    }

    fn is_whole(&self) -> bool {
        true
    }

    fn keeps_stamp(&self) -> bool {
        !matches!(self, Stored::Object(_))
    }
}

impl Replica {
    /// The page that this replica, which is `node`, returns: the fence and the gate unless it starts after them, and
    /// one object row.
    pub(super) fn page(&self, node: NodeId, from: Option<Slot>) -> Pulled<Slot, Stored> {
        let fence = (self.fence.clone()).map(|fence| (Slot::Fence, cell(fence.ballot(), Stored::Fence(fence))));
        let GateState { gate, ballot } = self.gate;
        let gate = (ballot != Stamp::ZERO).then(|| (Slot::Gate, cell(ballot, Stored::Gate(gate))));
        let objects = (self.rows()).map(|(row, cell)| (Slot::Object(row), trace::cell(cell, &mut Stored::of_object)));
        let all = fence.into_iter().chain(gate).chain(objects);
        let mut rows: Vec<_> = all.filter(|(slot, _)| Some(*slot) >= from).collect();
        let control_rows = rows.iter().filter(|(slot, _)| CONTROL_SLOTS.contains(slot)).count();
        let watermark = self.watermark;
        if node == SHORT_PAGE_NODE && from < Some(CONTROL_SLOTS.end) {
            rows.truncate(control_rows);
            let bound = Some(CONTROL_SLOTS.end);
            return Pulled { rows, bound, watermark };
        }
        pulled_rows(rows, watermark, control_rows + 1)
    }

    /// Stores a row that a sync copies, or returns the promise that prevents it.
    pub(super) fn store(&mut self, position: Position<'_>, slot: Slot, value: &Accepted<Stored>) -> Result<(), Stamp> {
        let ballot = value.ballot;
        match value.content.live() {
            Some(Stored::Fence(fence)) => {
                self.fence = (self.fence.take().into_iter().chain([fence.clone()])).max_by_key(Fence::ballot);
            }
            Some(&Stored::Gate(gate)) => {
                self.gate = std::cmp::max_by_key(self.gate, GateState { gate, ballot }, |gate| gate.ballot);
            }
            Some(Stored::Object(_)) | None => {
                self.copy(position, slot.object(), &trace::accepted(value, &mut Stored::object))?;
            }
        }
        Ok(())
    }
}

fn cell(ballot: Stamp, value: Stored) -> Cell<Stored> {
    let accepted = Accepted::anonymous(ballot, Content::Value(value));
    Cell { promised: ballot, accepted: Some(accepted) }
}
