//! Replays the [replica's step](trellis_spec::replica) on the state that its record says it loaded, and checks that
//! this state is what earlier steps left.
//!
//! [`trace`](crate::trace) defines *driver* and *entered*.

use std::borrow::Cow;
use std::slice;

use trellis_spec::flaw::Sound;
use trellis_spec::gate::GateState;
use trellis_spec::local::Ledger;
use trellis_spec::quorum::NodeId;
use trellis_spec::register::{Cell, Fetch};
use trellis_spec::replica::{
    self, Clock, GateRef, Interruption, Loaded, Openness, Operation, Rejection, Request, RowRef, Store, Target,
    Unreadable, VersionPage,
};
use trellis_spec::row::{Address, Base, Extended, Object, Row, RowKey, VersionedKey};
use trellis_spec::shard::{Fence, ShardId};
use trellis_spec::stamp::Stamp;
use trellis_spec::trace::{self, FencingInput, Load, RecordedOperation, Replacement, ReplicaRecord, ValueRef};
use trellis_spec::version::{self, RowId, Version, VersionId, Window};

use super::fencing;
use super::layouts::Layouts;
use super::replica_text::{describe_input, describe_outcome};
use super::rows::{self, Rows, replica_name};
use crate::trace::machines::attempt::ValueTable;
use crate::trace::{Mismatch, ReplayCounts};

/// Checks the record of one step.
pub(crate) fn check(
    node: NodeId,
    record: &ReplicaRecord,
    (layouts, rows): (&Layouts, &mut Rows),
    counts: &mut ReplayCounts,
) -> Result<(), Mismatch> {
    let step = Step { node, record };
    let input = FencingInput {
        known_at: record.known_at,
        footing: record.fencing.state,
        asked: record.fencing.view,
        newest: record.fencing.sender_newest,
        opened: step.openness(),
    };
    let request = fencing::Request::new(node, record.fencing.partition, &record.key, input);
    request.check_inputs(layouts, record.fencing.local_newest)?;
    step.replay()?;
    let is_linked = step.check_loads(rows)?;
    step.check_commit(rows)?;
    counts.doors += u64::from(request.is_known(layouts));
    if let Err(Interruption::Reject(Rejection::OtherLayouts | Rejection::Refused(_))) = record.outcome {
        counts.refused += 1;
    } else {
        counts.steps += 1;
        counts.linked += u64::from(is_linked);
    }
    Ok(())
}

/// The step being checked.
#[derive(Clone, Copy)]
struct Step<'a> {
    node: NodeId,
    record: &'a ReplicaRecord,
}

impl Step<'_> {
    fn openness(self) -> Option<Openness> {
        self.record.loads.iter().find_map(|load| {
            let Load::Openness(openness) = load else { return None };
            openness.ok()
        })
    }

    fn watermark(self) -> Option<Stamp> {
        self.record.loads.iter().find_map(|load| {
            let Load::Watermark(watermark) = load else { return None };
            watermark.ok()
        })
    }

    fn row_key(self, row: RowRef) -> RowKey {
        match (row, VersionedKey::of_row(&self.record.key, 0)) {
            (RowRef::OfKey(row), Some((key, _))) => key.row(row).key,
            (RowRef::Target, _) | (_, None) => self.record.key.clone(),
        }
    }

    fn row_id(self, key: RowKey) -> rows::RowId {
        let fencing = self.record.fencing;
        let entered = fencing.state.tenure().map(|tenure| tenure.entered);
        (fencing.partition, entered.unwrap_or_default(), key)
    }

    fn cell(self, cell: &Cell<ValueRef>) -> Result<Cell<Row>, Mismatch> {
        self.record.values.resolve(|mut row| trace::cell(cell, &mut row))
    }

    /// Calls the step again, and compares its outcome with the recorded one.
    fn replay(self) -> Result<(), Mismatch> {
        let values = &self.record.values;
        match &self.record.operation {
            RecordedOperation::Enter => self.replay_operation(Operation::Enter),
            RecordedOperation::Report(fetch) => self.replay_operation(Operation::Report(*fetch)),
            RecordedOperation::Row(request) => {
                let request = values.resolve(|mut row| trace::request(request, &mut row))?;
                self.replay_operation(Operation::Row(&request))
            }
            RecordedOperation::Key(gate, request) => {
                self.replay_operation(Operation::Key(*gate, &self.key_request(request)?))
            }
            RecordedOperation::Copy(value, mover) => {
                let value = &values.resolve(|mut row| trace::accepted(value, &mut row))?;
                self.replay_operation(Operation::Copy { value, mover: *mover })
            }
        }
    }

    fn key_request(self, request: &version::Request<ValueRef>) -> Result<version::Request<Object>, Mismatch> {
        let mut is_missing = false;
        let request = trace::key_request(request, &mut |name| {
            let object = self.record.values.get(*name).and_then(|row| row.object().cloned());
            is_missing |= object.is_none();
            object
        });
        if is_missing {
            Err(Mismatch::missing_value())
        } else {
            Ok(trace::key_request(&request, &mut |object| object.clone().expect("no object is missing")))
        }
    }

    fn replay_operation(self, operation: Operation<'_, Row, Object>) -> Result<(), Mismatch> {
        let record = self.record;
        let mut store = RecordedStore { step: self, loads: record.loads.iter(), mismatch: None };
        let request = Request {
            fencing: record.fencing,
            header: record.header.as_ref(),
            target: Target::of_row(&record.key),
            operation,
        };
        let outcome = replica::serve::<_, Sound>(&mut store, &request);
        if let Some(mismatch) = store.mismatch {
            return Err(mismatch);
        }
        let mut values = record.values.clone();
        let outcome = values.intern_outcome(&outcome);
        if outcome == record.outcome {
            return Ok(());
        }
        let [expected, recorded] = [&outcome, &record.outcome].map(|outcome| describe_outcome(&values, outcome));
        Err(if expected == recorded {
            self.mismatch(&format!("{outcome:?}"), &format!("{:?}", record.outcome))
        } else {
            self.mismatch(&expected, &recorded)
        })
    }

    /// Checks every row, gate and fence that the step loaded, and returns whether any of them was already tracked.
    fn check_loads(self, rows: &mut Rows) -> Result<bool, Mismatch> {
        let mismatch = &|expected: &str, recorded: &str| self.mismatch(expected, recorded);
        let (partition, entered, _) = self.row_id(RowKey::new());
        rows.check_watermark((partition, entered), self.watermark(), self.openness(), mismatch)?;
        rows.record_durable(self.record.commit.durable);
        let stamped = |stamp: &Stamp| RowRef::OfKey(RowId::Version(VersionId::Stamped(*stamp)));
        let mut is_linked = false;
        for load in &self.record.loads {
            match load {
                Load::Gate(gate, Ok(state)) => {
                    let key = match gate {
                        GateRef::Named => self.record.gate_key.clone(),
                        GateRef::OfShard(shard) => Some(Address::gate(*shard, 0).key),
                    };
                    if let Some(key) = key {
                        rows.check_gate(&self.row_id(key), *state, mismatch)?;
                    }
                }
                Load::Fence(shard, Ok(fence)) => {
                    let is_tracked = rows.check_fence(&self.row_id(Fence::key(*shard)), fence.as_ref(), mismatch)?;
                    is_linked |= is_tracked && self.record.operation == RecordedOperation::Enter;
                }
                Load::Row(row, fetch, Ok(cell)) => is_linked |= self.check_row(rows, *row, *fetch, cell)?,
                Load::Row(row, _, Err(_)) => rows.untrack_row(self.row_id(self.row_key(*row))),
                Load::NewestVersion(_, _, Ok(Some((stamp, cell)))) => {
                    self.check_row(rows, stamped(stamp), Fetch::Metadata, cell)?;
                }
                Load::Window(_, Ok(page)) => {
                    for (stamp, cell) in &page.rows {
                        self.check_row(rows, stamped(stamp), Fetch::Metadata, cell)?;
                    }
                }
                Load::Gate(..) | Load::Fence(..) | Load::NewestVersion(..) | Load::Window(..) => {}
                Load::Openness(_) | Load::Watermark(_) | Load::Mark(_) | Load::Ceiling(..) | Load::SoleReplica(_) => {}
                Load::Clock(_) | Load::LedgerTime(_) | Load::Ledger(_) => {}
            }
        }
        Ok(is_linked)
    }

    /// Checks one loaded row, and returns whether it was already tracked.
    fn check_row(self, rows: &mut Rows, row: RowRef, fetch: Fetch, cell: &Cell<ValueRef>) -> Result<bool, Mismatch> {
        let mismatch = &|expected: &str, recorded: &str| self.mismatch(expected, recorded);
        let id = self.row_id(self.row_key(row));
        let cell = self.cell(cell)?;
        rows::check_body(&cell, fetch, mismatch)?;
        match (self.watermark(), &cell.accepted) {
            // Without the purge watermark, a purged row cannot be distinguished from a lost one.
            (None, None) => {
                rows.untrack_row(id);
                Ok(false)
            }
            (watermark, _) => {
                rows.observe(id, cell, watermark.unwrap_or_default(), self.record.commit.durable, mismatch)
            }
        }
    }

    /// Checks that the driver passed a transaction to the store if and only if the step made one, and tracks its rows.
    fn check_commit(self, rows: &mut Rows) -> Result<(), Mismatch> {
        let served = self.record.outcome.as_ref().ok();
        match (served.and_then(|served| served.transaction.as_ref()), self.record.commit.kept) {
            (None, Replacement::AsItWas) | (Some(_), Replacement::NotTaken) => Ok(()),
            (None, Replacement::Replaced(_) | Replacement::NotTaken) => Err(self.mismatch("no change of a row", "one")),
            (Some(_), Replacement::AsItWas) => {
                let outcome = describe_outcome(&self.record.values, &self.record.outcome);
                Err(self.mismatch(&format!("a stored change: {outcome}"), "none"))
            }
            (Some(transaction), Replacement::Replaced(position)) => {
                for change in transaction.changes.as_slice() {
                    rows.record_change(self.row_id(self.row_key(change.row)), self.cell(&change.after)?, position);
                }
                Ok(())
            }
        }
    }

    fn mismatch(self, expected: &str, recorded: &str) -> Mismatch {
        Mismatch {
            machine: replica_name(&self.record.key, self.record.fencing.partition, self.node),
            input: describe_input(self.record),
            expected: expected.to_owned(),
            recorded: recorded.to_owned(),
        }
    }
}

/// A store that returns the loads of a record, which the step must request in the same order.
struct RecordedStore<'a> {
    step: Step<'a>,
    loads: slice::Iter<'a, Load>,
    /// The first load that the record does not have. All later ones fail.
    mismatch: Option<Mismatch>,
}

/// Takes the next load of a [`RecordedStore`] if it matches the pattern, and otherwise records a mismatch.
macro_rules! next_load {
    ($store:ident, $name:literal, $pattern:pat $(if $guard:expr)? => $result:expr) => {
        match $store.loads.next().filter(|_| $store.mismatch.is_none()) {
            Some($pattern) $(if $guard)? => Ok($result),
            other => Err($store.fail($name, other)),
        }
    };
}

impl RecordedStore<'_> {
    fn fail(&mut self, name: &str, recorded: Option<&Load>) -> Unreadable {
        let recorded = recorded.map_or("no further load".to_owned(), |load| format!("{load:?}"));
        let mismatch = self.step.mismatch(&format!("a load of {name}"), &recorded);
        self.mismatch.get_or_insert(mismatch);
        Unreadable::Failed
    }

    fn cell(&mut self, cell: &Cell<ValueRef>) -> Loaded<Cell<Row>> {
        self.step.cell(cell).map_err(|mismatch| {
            self.mismatch.get_or_insert(mismatch);
            Unreadable::Failed
        })
    }
}

impl Store for RecordedStore<'_> {
    type Value = Row;
    type Payload = Object;

    fn version_of(&self, value: Row) -> Option<Version<Object>> {
        value.into_version()
    }

    /// Encodes a version as a row. An encrypted object uses an extended encoding, and the record shows whether the node
    /// chose it.
    fn value_of(&self, version: Version<Object>) -> Row {
        Row::from_version(version, |object| {
            let plain = Row::Object(object.clone());
            let extended =
                Row::Extended(Extended { base: Base::Object(object), document: None, fields: Default::default() });
            let mut recorded = (0..).map_while(|value| self.step.record.values.get(ValueRef { value, whole: false }));
            if recorded.any(|row| row.has_same_head(&extended)) { extended } else { plain }
        })
    }

    fn row_key(&self, row: RowRef) -> Cow<'_, [u8]> {
        Cow::Owned(self.step.row_key(row))
    }

    fn openness(&mut self) -> Loaded<Openness> {
        next_load!(self, "the sync state", Load::Openness(openness) => *openness)?
    }

    fn watermark(&mut self) -> Loaded<Stamp> {
        next_load!(self, "the purge watermark", Load::Watermark(watermark) => *watermark)?
    }

    fn fence(&mut self, shard: ShardId) -> Loaded<Option<Fence>> {
        next_load!(self, "the fence", Load::Fence(loaded, fence) if *loaded == shard => fence.clone())?
    }

    fn gate(&mut self, gate: GateRef) -> Loaded<GateState> {
        next_load!(self, "the gate", Load::Gate(loaded, state) if *loaded == gate => *state)?
    }

    fn row(&mut self, row: RowRef, fetch: Fetch) -> Loaded<Cell<Row>> {
        let cell =
            next_load!(self, "a row", Load::Row(loaded, part, cell) if (*loaded, *part) == (row, fetch) => cell)?;
        self.cell(&cell.clone()?)
    }

    fn mark(&mut self) -> Loaded<bool> {
        next_load!(self, "the mark", Load::Mark(mark) => *mark)?
    }

    fn newest_version(&mut self, above: Stamp, below: Option<Stamp>) -> Loaded<Option<(Stamp, Cell<Row>)>> {
        let found = next_load!(self, "the newest version",
            Load::NewestVersion(from, to, found) if (*from, *to) == (above, below) => found)?;
        let found = found.clone()?;
        found.map(|(stamp, cell)| Ok((stamp, self.cell(&cell)?))).transpose()
    }

    fn window(&mut self, window: Window) -> Loaded<VersionPage<Row>> {
        let page = next_load!(self, "a window of versions", Load::Window(loaded, page) if *loaded == window => page)?;
        let VersionPage { rows, bound } = page.clone()?;
        let rows = rows.iter().map(|(stamp, cell)| Ok((*stamp, self.cell(cell)?)));
        let rows = rows.collect::<Loaded<_>>()?;
        Ok(VersionPage { rows, bound })
    }

    fn ceiling(&mut self, row: RowRef) -> Loaded<Stamp> {
        next_load!(self, "the ceiling", Load::Ceiling(loaded, ceiling) if *loaded == row => *ceiling)?
    }

    fn is_sole_replica(&mut self) -> bool {
        next_load!(self, "the number of replicas", Load::SoleReplica(is_sole) => *is_sole).unwrap_or(false)
    }

    fn clock(&mut self) -> Clock {
        next_load!(self, "the clock", Load::Clock(clock) => *clock).unwrap_or(Clock {
            now_us: 0,
            skew_us: 0,
            due_ms: 0,
        })
    }

    fn ledger(&self) -> Option<&Ledger> {
        let Some(Load::Ledger(ledger)) = self.step.record.loads.last() else {
            return None;
        };
        Some(ledger)
    }

    fn ledger_ms(&mut self) -> u64 {
        next_load!(self, "the ledger's clock", Load::LedgerTime(now_ms) => *now_ms).unwrap_or(0)
    }
}
