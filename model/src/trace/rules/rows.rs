//! Replays the register's rule on replicas, and tracks a node's rows.
//!
//! A step must receive the row that the previous step left, because only syncs and tombstone purges change a row
//! otherwise, and both are recorded. After a crash, it may receive an older row, as described for [`History`]. If the
//! row was purged, the purge watermark (floor) that the step receives must cover its tombstone.

use std::collections::BTreeMap;

use trellis_spec::flaw::{Rules, Sound};
use trellis_spec::gate::{Gate, GateState};
use trellis_spec::layout::{Admitted, LayoutVersion, Partition};
use trellis_spec::peer::{StoredRow, serve_row};
use trellis_spec::quorum::NodeId;
use trellis_spec::register::{Cell, Fetch, Request};
use trellis_spec::row::{Row, RowKey};
use trellis_spec::stamp::Stamp;
use trellis_spec::tombstone;
use trellis_spec::trace::{
    self, Omitted, PageOf, PurgedRow, RaisedFloor, Replacement, ReportStep, RowCommit, RowStep, ValueRef,
};

use super::purge::Floors;
use super::scans;
use crate::trace::Mismatch;
use crate::trace::describe::{self, Describer};
use crate::trace::history::{Certainty, History};
use crate::trace::machines::attempt::ValueTable;

/// Identifies a row by its partition, the layout at which the node entered the partition, and its key.
pub(super) type RowId = (Partition, LayoutVersion, RowKey);

/// The rows of one node.
#[derive(Default)]
pub(crate) struct Rows {
    known: BTreeMap<RowId, History<State>>,
    floors: Floors,
    /// Every change up to this position was durable.
    durable: u64,
}

/// A possible state of a row.
struct State {
    cell: Cell<Row>,
    /// A lower bound for the purge watermark, which applies if the row holds no value.
    floor: Stamp,
    /// A reader that started after this log position became durable sees this state or a later one.
    visible_from: u64,
}

impl Rows {
    /// Returns the log position up to which all changes are known to be durable.
    pub(crate) fn durable(&self) -> u64 {
        self.durable
    }

    /// Discards all tracked state after a gap in the trace.
    pub(crate) fn reset(&mut self) {
        self.known.clear();
        self.floors = Floors::default();
        // The node may have restarted during the gap, and log positions are not comparable across restarts.
        self.durable = 0;
    }

    /// Stops tracking a row that a sync has replaced.
    pub(crate) fn untrack_row(&mut self, place: RowId) {
        self.known.remove(&place);
    }

    /// Stops tracking a partition whose rows the node is deleting. `entered` is the layout at which it entered.
    pub(crate) fn cleared(&mut self, partition: Partition, entered: Option<LayoutVersion>) {
        self.known
            .retain(|(of, since, _), _| *of != partition || Some(*since) != entered);
        self.floors.cleared(partition, entered);
    }

    /// Handles a restart after a clean shutdown.
    pub(crate) fn reopened(&mut self) {
        for known in self.known.values_mut() {
            known.reopened();
            known.last_mut().visible_from = 0;
        }
        self.floors.reopened();
        self.durable = 0;
    }

    /// Handles a restart after a crash.
    pub(crate) fn crashed(&mut self) {
        self.known.retain(|_, known| known.crashed(self.durable));
        self.floors.crashed(self.durable);
        self.durable = 0;
    }

    /// Replays an admitted step, and returns whether its row was already tracked.
    pub(crate) fn step<R: Rules>(
        &mut self,
        node: NodeId,
        admitted: &Admitted,
        step: &RowStep,
        aftermath: RowCommit,
    ) -> Result<bool, Mismatch> {
        let context = Context { node, step };
        context.replay::<R>(admitted)?;
        context.check_stored(aftermath.kept)?;
        let cell = step.values.read(|mut row| trace::cell(&step.cell, &mut row))?;
        context.check_body(&cell)?;
        self.check_gate(&context)?;
        if let Some((expected, recorded)) = self.floors.find_mismatch(step) {
            return Err(context.mismatch(&expected, &recorded));
        }
        let place = (step.partition, step.entered, step.key.clone());
        self.durable = self.durable.max(aftermath.durable);
        // The step was taken before any later position became durable.
        let seen = aftermath.durable.saturating_add(1);
        let known = self.known.get_mut(&place);
        let is_known = known.is_some();
        let known = match known {
            Some(known) => {
                check_continuity(known, &context, &cell, seen)?;
                known.discard_before(self.durable);
                known
            }
            None => {
                let first = State::of(cell, Stamp::ZERO, seen);
                self.known.entry(place).or_insert(History::of(0, first))
            }
        };
        if let (Some(changed), Replacement::Replaced(position)) = (&step.changed, aftermath.kept) {
            let after = step.values.read(|mut row| trace::cell(changed, &mut row))?;
            let floor = known.last().floor;
            known.push(position, State::of(after, floor, position));
        }
        Ok(is_known)
    }

    /// Records that the node entered these partitions.
    pub(crate) fn entered(&mut self, epochs: Vec<(Partition, LayoutVersion)>, position: u64) {
        self.floors.entered(epochs, position);
    }

    /// Checks and records a purge watermark that a sync raised.
    pub(crate) fn raised(&mut self, node: NodeId, step: &RaisedFloor) -> Result<(), Mismatch> {
        self.floors.raised(node, step)
    }

    /// Checks that a tombstone report matches the rows that earlier steps left.
    pub(crate) fn check_report(&self, node: NodeId, step: &ReportStep) -> Result<(), Mismatch> {
        for (key, held) in &step.held {
            let known = self.known.get(&(step.partition, step.entered, key.clone()));
            let known = known.filter(|known| known.certainty() == Certainty::Exact);
            let Some(left) = known.map(|known| &known.last().cell) else {
                continue;
            };
            if tombstone::report(left) != *held {
                return Err(Mismatch {
                    machine: replica(key, step.partition, node),
                    input: format!("tombstone report requested for a purge: {}", describe::cell(left)),
                    expected: format!("held under {}", describe::stamp(tombstone::report(left))),
                    recorded: format!("held under {}", describe::stamp(*held)),
                });
            }
        }
        Ok(())
    }

    /// Checks and records the purge of a row's tombstone.
    pub(crate) fn check_purge(&mut self, node: NodeId, gone: PurgedRow) -> Result<(), Mismatch> {
        let PurgedRow { tombstone, floor, .. } = gone;
        self.floors
            .raise_to((gone.partition, gone.entered), floor, gone.position);
        let place = (gone.partition, gone.entered, gone.key);
        let Some(known) = self.known.get_mut(&place) else {
            return Ok(());
        };
        let left = known.last();
        let is_removable = match known.certainty() {
            Certainty::Exact => tombstone::floor_after_purge::<Row, Sound>(&left.cell, floor, tombstone) == Some(floor),
            Certainty::AtLeast => tombstone >= left.cell.reports(left.floor) && floor >= tombstone,
        };
        if !is_removable {
            let (partition, _, key) = &place;
            return Err(Mismatch {
                machine: replica(key, *partition, node),
                input: format!("purge the tombstone under {}", describe::stamp(tombstone)),
                expected: format!("that tombstone, where there is {}", describe::cell(&left.cell)),
                recorded: format!("it was purged, with the floor at {}", describe::stamp(floor)),
            });
        }
        known.push(gone.position, State::of(Cell::default(), floor, gone.position));
        Ok(())
    }

    /// Checks that each row of a page is in the state that it had when the scan started, or in a later one.
    pub(crate) fn check_page(&self, page: &scans::Context<'_>) -> Result<(), Mismatch> {
        let step = page.step;
        if let PageOf::Pull { floor, .. } = step.of {
            let least = self.floors.least_at((step.partition, step.entered), step.durable);
            if floor < least {
                let expected = format!("a floor of at least {}", describe::stamp(least));
                return Err(page.mismatch(&expected, &describe::stamp(floor)));
            }
        }
        let place = |key: &RowKey| (step.partition, step.entered, key.clone());
        let is_of_it = |(partition, entered, key): &RowId| {
            (*partition, *entered) == (step.partition, step.entered) && page.end().is_none_or(|end| key < end)
        };
        let read: BTreeMap<&RowKey, &Cell<Omitted>> = step.cells.iter().map(|(key, cell)| (key, cell)).collect();
        let extent = page.extent();
        let known = self.known.range(place(&step.from)..);
        for ((_, _, key), known) in known.take_while(|(place, _)| is_of_it(place)) {
            let Some(since) = visible(known, step.durable).filter(|_| extent.has(key)) else {
                continue;
            };
            let read = read.get(key).map(|cell| (cell.promised, cell.ballot()));
            check_page_row(since, read, &step.of).map_err(|(expected, found)| {
                let left = describe::cell(&since[0].1.cell);
                let key = describe::key(key);
                page.mismatch(&format!("{expected}, where {key} was: {left}"), &found)
            })?;
        }
        let PageOf::Scan {
            gate_key: Some(key),
            gate,
            ..
        } = &step.of
        else {
            return Ok(());
        };
        let known = self.known.get(&place(key));
        let Some(since) = known.and_then(|known| visible(known, step.durable)) else {
            return Ok(());
        };
        let newest = since
            .iter()
            .map(|(_, state)| state.cell.ballot())
            .max()
            .unwrap_or_default();
        let is_as_left = since.iter().any(|(_, state)| gate_of(&state.cell) == *gate);
        if is_as_left || gate.ballot > newest {
            return Ok(());
        }
        let left = gate_of(&since[0].1.cell);
        let expected = format!(
            "the gate {:?} under {}, or newer",
            left.gate,
            describe::stamp(left.ballot)
        );
        Err(page.mismatch(&expected, "another gate"))
    }

    /// Checks the gate that a step saw. The gate is also a row, and is read atomically with the step's row.
    fn check_gate(&self, context: &Context<'_>) -> Result<(), Mismatch> {
        let step = context.step;
        let Some(key) = &step.gate_key else { return Ok(()) };
        let place = (step.partition, step.entered, key.clone());
        let known = self.known.get(&place);
        let Some(known) = known.filter(|known| known.certainty() == Certainty::Exact) else {
            return Ok(());
        };
        let left = gate_of(&known.last().cell);
        if left == step.gate {
            return Ok(());
        }
        let expected = format!(
            "the gate as it was left: {:?} under {}",
            left.gate,
            describe::stamp(left.ballot)
        );
        let recorded = format!("{:?} under {}", step.gate.gate, describe::stamp(step.gate.ballot));
        Err(context.mismatch(&expected, &recorded))
    }
}

impl State {
    fn of(cell: Cell<Row>, floor: Stamp, visible_from: u64) -> Self {
        State {
            cell: without_body(cell),
            floor,
            visible_from,
        }
    }

    /// Returns the promised ballot and the ballot of the accepted value.
    fn stamps(&self) -> (Stamp, Stamp) {
        (self.cell.promised, self.cell.ballot())
    }

    /// Returns the lowest purge watermark that is valid if the row is absent.
    fn floor_without(&self) -> Stamp {
        tombstone::tombstone_ballot(&self.cell).unwrap_or(self.floor)
    }

    /// Returns whether the row may be absent, because it is empty or is a tombstone that may have been purged.
    fn may_be_absent(&self) -> bool {
        self.cell == Cell::default() || tombstone::tombstone_ballot(&self.cell).is_some()
    }
}

/// Interprets a row as a gate.
fn gate_of(cell: &Cell<Row>) -> GateState {
    let gate = match cell.accepted.as_ref().and_then(|held| held.content.live()) {
        Some(Row::Gate(gate)) => *gate,
        Some(_) | None => Gate::Open,
    };
    GateState {
        gate,
        ballot: cell.ballot(),
    }
}

/// Returns the states of a row that a reader may have seen, if it started when all changes up to `durable` were
/// durable. The slice is never empty. Returns `None` if the states are unknown.
fn visible(known: &History<State>, durable: u64) -> Option<&[(u64, State)]> {
    let states = known.states();
    let first = states.iter().rposition(|(_, state)| state.visible_from <= durable)?;
    (known.certainty() == Certainty::Exact).then(|| &states[first..])
}

/// Checks that a page may show the stamps `read` for a row that was in one of the states `since`. The error describes
/// the expected and the recorded row.
fn check_page_row(since: &[(u64, State)], read: Option<(Stamp, Stamp)>, of: &PageOf) -> Result<(), (String, String)> {
    let states = || since.iter().map(|(_, state)| state);
    let Some((promised, held)) = read else {
        let gone = states().filter(|state| state.may_be_absent());
        let Some(least) = gone.map(State::floor_without).min() else {
            return Err(("that row, or newer".to_owned(), "it is not among the rows".to_owned()));
        };
        return match of {
            PageOf::Pull { floor, .. } if *floor < least => {
                let expected = format!("the tombstone, or a floor of at least {}", describe::stamp(least));
                Err((expected, format!("the floor {}", describe::stamp(*floor))))
            }
            PageOf::Pull { .. } | PageOf::Scan { .. } => Ok(()),
        };
    };
    let is_as_left = states().any(|state| state.stamps() == (promised, held));
    // A reader can see a change before the change is recorded.
    let is_newer = states().all(|state| promised >= state.cell.promised && held >= state.cell.ballot());
    if is_as_left || is_newer {
        return Ok(());
    }
    let (promised, held) = (describe::stamp(promised), describe::stamp(held));
    Err((
        "that row, or newer".to_owned(),
        format!("held under {held}, promised {promised}"),
    ))
}

/// Checks that `found` is the row that the previous step left or, after a crash, no older than its durable state.
fn check_continuity(
    known: &mut History<State>,
    context: &Context<'_>,
    found: &Cell<Row>,
    seen: u64,
) -> Result<(), Mismatch> {
    let (found, floor) = (without_body(found.clone()), context.step.floor);
    match known.certainty() {
        Certainty::Exact => {
            let left = known.last();
            if left.cell != found {
                return Err(context.differs("as it was left", &left.cell, &found));
            }
        }
        Certainty::AtLeast => {
            let State {
                cell: durable,
                floor: least,
                ..
            } = known.first();
            let held = found.reports(floor);
            let is_older = found.promised.max(held) < durable.promised || held < durable.reports(*least);
            let is_other =
                found.accepted.is_some() && found.ballot() == durable.ballot() && found.accepted != durable.accepted;
            if is_older || is_other {
                return Err(context.differs("as it was durable before the crash, or newer", durable, &found));
            }
            // The watermark that the step saw may not have been durable.
            let least = durable.reports(*least);
            known.found(State::of(found, least, seen));
        }
    }
    Ok(())
}

/// The step being checked, which provides the context of a mismatch.
struct Context<'a> {
    node: NodeId,
    step: &'a RowStep,
}

impl Context<'_> {
    fn replay<R: Rules>(&self, admitted: &Admitted) -> Result<(), Mismatch> {
        let (step, rows) = (self.step, &self.step.values);
        let stored = StoredRow {
            cell: rows.read(|mut row| trace::cell(&step.cell, &mut row))?,
            floor: step.floor,
            gate: step.gate,
        };
        let request = rows.read(|mut row| trace::request(&step.request, &mut row))?;
        let served = serve_row::<Row, R>(admitted, &stored, step.now_us, step.skew_us, &request);
        let mut values = step.values.clone();
        let mut mention = |row: &Row| values.mention(row);
        let reply = trace::reply(&served.reply, &mut mention);
        let changed = served.changed.map(|changed| trace::cell(&changed, &mut mention));
        if (&reply, &changed) == (&step.reply, &step.changed) {
            return Ok(());
        }
        let describer = Describer(&values);
        let outcome = |reply, changed: &Option<Cell<ValueRef>>| {
            let row = changed
                .as_ref()
                .map_or("as it was".to_owned(), |cell| describer.cell(cell));
            format!("{}; the row then: {row}", describer.reply(reply))
        };
        Err(self.mismatch(&outcome(&reply, &changed), &outcome(&step.reply, &step.changed)))
    }

    /// Checks that the driver passed a change to the store if and only if the rule made one.
    fn check_stored(&self, kept: Replacement) -> Result<(), Mismatch> {
        match (&self.step.changed, kept) {
            (None, Replacement::AsItWas) | (Some(_), Replacement::Replaced(_) | Replacement::NotTaken) => Ok(()),
            (None, Replacement::Replaced(_) | Replacement::NotTaken) => {
                Err(self.mismatch("no change of the row", "one"))
            }
            (Some(changed), Replacement::AsItWas) => {
                let changed = Describer(&self.step.values).cell(changed);
                Err(self.mismatch(&format!("a change of the row to {changed}"), "none"))
            }
        }
    }

    /// Checks that the rule received the inline body if its reply includes the value.
    fn check_body(&self, cell: &Cell<Row>) -> Result<(), Mismatch> {
        let needs_body = match &self.step.request {
            Request::Read(fetch) => *fetch == Fetch::Full,
            Request::Prepare { .. } => true,
            Request::Write(_) | Request::WriteBack(_) | Request::Accept(_) => false,
        };
        let is_whole = cell.accepted.as_ref().is_none_or(|held| held.content.is_whole());
        if is_whole || !needs_body {
            return Ok(());
        }
        Err(self.mismatch("the row with its inline body", "only its metadata"))
    }

    fn differs(&self, what: &str, expected: &Cell<Row>, found: &Cell<Row>) -> Mismatch {
        let (one, other) = describe::differing(expected, found, describe::cell, |_, _| None);
        self.mismatch(&format!("on the row {what}: {one}"), &format!("on this row: {other}"))
    }

    fn mismatch(&self, expected: &str, recorded: &str) -> Mismatch {
        let step = self.step;
        let describer = Describer(&step.values);
        Mismatch {
            machine: replica(&step.key, step.partition, self.node),
            input: format!(
                "{} when it held {}, gate {:?}, clock {} µs",
                describer.request(&step.request),
                describer.cell(&step.cell),
                step.gate.gate,
                step.now_us
            ),
            expected: expected.to_owned(),
            recorded: recorded.to_owned(),
        }
    }
}

fn replica(key: &[u8], partition: Partition, node: NodeId) -> String {
    let (key, partition, node) = (describe::key(key), partition.0, describe::node(node));
    format!("the replica of {key} in partition {partition} at {node}")
}

/// Removes the inline body, because whether a row includes it depends on the request.
fn without_body(cell: Cell<Row>) -> Cell<Row> {
    Cell {
        accepted: cell.accepted.map(|held| held.head()),
        ..cell
    }
}
