//! Tracks a node's rows across the steps of its replica.
//!
//! A step must receive the row that the previous step left, because every other change of a row, such as a
//! purge, is recorded too. After a crash, it may receive an older row, as described for [`History`]. If the row was
//! purged, the purge watermark that the step receives must cover its tombstone.
//!
//! [`trace`](crate::trace) defines *entered*.

use std::collections::BTreeMap;

use trellis_spec::flaw::Sound;
use trellis_spec::gate::{Gate, GateState};
use trellis_spec::layout::{LayoutVersion, Partition};
use trellis_spec::quorum::NodeId;
use trellis_spec::register::{Cell, Fetch};
use trellis_spec::row::{Row, RowKey};
use trellis_spec::shard::Fence;
use trellis_spec::stamp::Stamp;
use trellis_spec::tombstone;
use trellis_spec::trace::{Omitted, Openness, PageOf, PurgedRow, RaisedWatermark, ReportStep};

use super::purge::Watermarks;
use super::scans;
use crate::trace::history::{Certainty, History};
use crate::trace::{Mismatch, describe};

/// Builds the mismatch of the step being checked from the expected and the recorded output.
pub(super) type Reporter<'a> = &'a dyn Fn(&str, &str) -> Mismatch;

/// Identifies a row by its partition, the layout at which the node entered the partition, and its key.
pub(super) type RowId = (Partition, LayoutVersion, RowKey);

/// The rows of one node.
#[derive(Default)]
pub(crate) struct Rows {
    tracked: BTreeMap<RowId, History<State>>,
    watermarks: Watermarks,
    /// Every change up to this position was durable.
    durable: u64,
}

/// A possible state of a row.
struct State {
    cell: Cell<Row>,
    /// A lower bound for the purge watermark, which applies if the row holds no value.
    watermark: Stamp,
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
        self.tracked.clear();
        self.watermarks = Watermarks::default();
        // The node may have restarted during the gap, and log positions are not comparable across restarts.
        self.durable = 0;
    }

    /// Stops tracking a row whose state is no longer known.
    pub(crate) fn untrack_row(&mut self, id: RowId) {
        self.tracked.remove(&id);
    }

    /// Stops tracking a partition whose rows the node is deleting. `entered` is the layout at which it entered.
    pub(crate) fn on_cleared(&mut self, partition: Partition, entered: Option<LayoutVersion>) {
        self.tracked.retain(|(tracked, entry, _), _| *tracked != partition || Some(*entry) != entered);
        self.watermarks.on_cleared(partition, entered);
    }

    /// Handles a restart after a clean shutdown.
    pub(crate) fn on_clean_restart(&mut self) {
        for history in self.tracked.values_mut() {
            history.on_clean_restart();
            history.last_mut().visible_from = 0;
        }
        self.watermarks.on_clean_restart();
        self.durable = 0;
    }

    /// Handles a restart after a crash.
    pub(crate) fn on_crash(&mut self) {
        self.tracked.retain(|_, history| history.on_crash(self.durable));
        self.watermarks.on_crash(self.durable);
        self.durable = 0;
    }

    /// Records that every change up to this log position was durable.
    pub(super) fn record_durable(&mut self, position: u64) {
        self.durable = self.durable.max(position);
    }

    /// Checks a row that a step loaded when the log was durable up to `durable`, and returns whether the row was
    /// already tracked. `watermark` is the purge watermark, which matters only if the row holds no value.
    pub(super) fn observe(
        &mut self,
        id: RowId,
        cell: Cell<Row>,
        watermark: Stamp,
        durable: u64,
        mismatch: Reporter<'_>,
    ) -> Result<bool, Mismatch> {
        // The step ran before position `durable + 1` became durable, so a reader that started after that sees this
        // state or a later one.
        let visible_from = durable.saturating_add(1);
        let Some(history) = self.tracked.get_mut(&id) else {
            let first = State::new(cell, Stamp::ZERO, visible_from);
            self.tracked.insert(id, History::new(0, first));
            return Ok(false);
        };
        check_continuity(history, (cell, watermark), visible_from, mismatch)?;
        history.discard_before(self.durable);
        Ok(true)
    }

    /// Records that a step stored a row at this log position.
    pub(super) fn record_change(&mut self, id: RowId, after: Cell<Row>, position: u64) {
        match self.tracked.get_mut(&id) {
            Some(history) => history.push(position, State::new(after, history.last().watermark, position)),
            None => _ = (self.tracked).insert(id, History::new(position, State::new(after, Stamp::ZERO, position))),
        }
    }

    /// Checks the purge watermark that a step loaded, if any. If `openness` says that a sync has raised the node's
    /// watermark, the trace must show that too.
    pub(super) fn check_watermark(
        &self,
        epoch: (Partition, LayoutVersion),
        watermark: Option<Stamp>,
        openness: Option<Openness>,
        mismatch: Reporter<'_>,
    ) -> Result<(), Mismatch> {
        let found = self.watermarks.find_mismatch(epoch, watermark, openness);
        found.map_or(Ok(()), |(expected, recorded)| Err(mismatch(&expected, &recorded)))
    }

    /// Records that the node entered these partitions.
    pub(crate) fn entered(&mut self, epochs: Vec<(Partition, LayoutVersion)>, position: u64) {
        self.watermarks.entered(epochs, position);
    }

    /// Checks and records a purge watermark that a sync raised.
    pub(crate) fn on_raised(&mut self, node: NodeId, step: &RaisedWatermark) -> Result<(), Mismatch> {
        self.watermarks.on_raised(node, step)
    }

    /// Checks that a tombstone report matches the rows that earlier steps left.
    pub(crate) fn check_report(&self, node: NodeId, step: &ReportStep) -> Result<(), Mismatch> {
        for (key, ballot) in &step.held {
            let history = self.tracked.get(&(step.partition, step.entered, key.clone()));
            let history = history.filter(|history| history.certainty() == Certainty::Exact);
            let Some(previous) = history.map(|history| &history.last().cell) else {
                continue;
            };
            if tombstone::report(previous) != *ballot {
                return Err(Mismatch {
                    machine: replica_name(key, step.partition, node),
                    input: format!("tombstone report requested for a purge: {}", describe::cell(previous)),
                    expected: format!("a value under {}", describe::stamp(tombstone::report(previous))),
                    recorded: format!("a value under {}", describe::stamp(*ballot)),
                });
            }
        }
        Ok(())
    }

    /// Checks and records the purge of a row's tombstone.
    pub(crate) fn check_purge(&mut self, node: NodeId, purged: PurgedRow) -> Result<(), Mismatch> {
        let PurgedRow { tombstone, watermark, .. } = purged;
        self.watermarks.raise_to((purged.partition, purged.entered), watermark, purged.position);
        let id = (purged.partition, purged.entered, purged.key);
        let Some(history) = self.tracked.get_mut(&id) else {
            return Ok(());
        };
        let previous = history.last();
        let is_removable = match history.certainty() {
            Certainty::Exact => {
                tombstone::watermark_after_purge::<Row, Sound>(&previous.cell, watermark, tombstone) == Some(watermark)
            }
            Certainty::AtLeast => {
                tombstone >= previous.cell.ballot_or_watermark(previous.watermark) && watermark >= tombstone
            }
        };
        if !is_removable {
            let (partition, _, key) = &id;
            return Err(Mismatch {
                machine: replica_name(key, *partition, node),
                input: format!("purge the tombstone under {}", describe::stamp(tombstone)),
                expected: format!("that tombstone, where there is {}", describe::cell(&previous.cell)),
                recorded: format!("it was purged, with the purge watermark at {}", describe::stamp(watermark)),
            });
        }
        history.push(purged.position, State::new(Cell::default(), watermark, purged.position));
        Ok(())
    }

    /// Checks that each row of a page is in the state that it had when the scan started, or in a later one.
    pub(crate) fn check_page(&self, page: &scans::Context<'_>) -> Result<(), Mismatch> {
        let step = page.step;
        if let PageOf::Pull { watermark, .. } = step.of {
            let min_watermark = self.watermarks.lower_bound_at((step.partition, step.entered), step.durable);
            if watermark < min_watermark {
                let expected = format!("a purge watermark of at least {}", describe::stamp(min_watermark));
                return Err(page.mismatch(&expected, &describe::stamp(watermark)));
            }
        }
        let id = |key: &RowKey| (step.partition, step.entered, key.clone());
        let is_in_page = |(partition, entered, key): &RowId| {
            (*partition, *entered) == (step.partition, step.entered) && page.end().is_none_or(|end| key < end)
        };
        let returned: BTreeMap<&RowKey, &Cell<Omitted>> = step.cells.iter().map(|(key, cell)| (key, cell)).collect();
        let extent = page.extent();
        let history = self.tracked.range(id(&step.from)..);
        for ((_, _, key), history) in history.take_while(|(id, _)| is_in_page(id)) {
            let Some(candidates) = visible_states(history, step.durable).filter(|_| extent.has(key)) else {
                continue;
            };
            let returned = returned.get(key).map(|cell| (cell.promised, cell.ballot()));
            check_page_row(candidates, returned, &step.of).map_err(|(expected, found)| {
                let previous = describe::cell(&candidates[0].1.cell);
                let key = describe::key(key);
                page.mismatch(&format!("{expected}, where {key} was: {previous}"), &found)
            })?;
        }
        let PageOf::Scan { gate_key: Some(key), gate, .. } = &step.of else {
            return Ok(());
        };
        let history = self.tracked.get(&id(key));
        let Some(candidates) = history.and_then(|history| visible_states(history, step.durable)) else {
            return Ok(());
        };
        let newest = candidates.iter().map(|(_, state)| state.cell.ballot()).max().unwrap_or_default();
        let is_unchanged = candidates.iter().any(|(_, state)| gate_of(&state.cell) == *gate);
        if is_unchanged || gate.ballot > newest {
            return Ok(());
        }
        let previous = gate_of(&candidates[0].1.cell);
        let expected = format!("the gate {:?} under {}, or newer", previous.gate, describe::stamp(previous.ballot));
        Err(page.mismatch(&expected, "another gate"))
    }

    /// The state of a row, if it is known exactly.
    fn exact(&self, id: &RowId) -> Option<&Cell<Row>> {
        let history = self.tracked.get(id)?;
        (history.certainty() == Certainty::Exact).then(|| &history.last().cell)
    }

    /// Checks the gate that a step saw. The gate is also a row, and is read atomically with the step's row.
    pub(super) fn check_gate(&self, id: &RowId, gate: GateState, mismatch: Reporter<'_>) -> Result<(), Mismatch> {
        let describe = |gate: GateState| format!("{:?} under {}", gate.gate, describe::stamp(gate.ballot));
        match self.exact(id).map(gate_of).filter(|previous| *previous != gate) {
            Some(previous) => {
                Err(mismatch(&format!("the gate as it was left: {}", describe(previous)), &describe(gate)))
            }
            None => Ok(()),
        }
    }

    /// Checks the fence that a step saw, and returns whether its row is tracked.
    pub(super) fn check_fence(
        &self,
        id: &RowId,
        fence: Option<&Fence>,
        mismatch: Reporter<'_>,
    ) -> Result<bool, Mismatch> {
        let Some(cell) = self.exact(id) else { return Ok(false) };
        let previous = cell.accepted.as_ref().and_then(|value| value.content.live()?.fence());
        let describe = |fence: Option<&Fence>| format!("fence {}", fence.map_or(0, |fence| fence.version));
        if previous == fence {
            Ok(true)
        } else {
            Err(mismatch(&format!("as it was left: {}", describe(previous)), &describe(fence)))
        }
    }
}

impl State {
    fn new(cell: Cell<Row>, watermark: Stamp, visible_from: u64) -> Self {
        State { cell: without_body(cell), watermark, visible_from }
    }

    /// Returns the promised ballot and the ballot of the accepted value.
    fn stamps(&self) -> (Stamp, Stamp) {
        (self.cell.promised, self.cell.ballot())
    }

    /// Returns the lowest purge watermark that is valid if the row is absent.
    fn watermark_if_absent(&self) -> Stamp {
        tombstone::tombstone_ballot(&self.cell).unwrap_or(self.watermark)
    }

    /// Returns whether the row may be absent, because it is empty or is a tombstone that may have been purged.
    fn may_be_absent(&self) -> bool {
        self.cell == Cell::default() || tombstone::tombstone_ballot(&self.cell).is_some()
    }
}

/// Interprets a row as a gate.
fn gate_of(cell: &Cell<Row>) -> GateState {
    let gate = cell.accepted.as_ref().and_then(|value| value.content.live()?.gate());
    let gate = gate.copied().unwrap_or(Gate::Open);
    GateState { gate, ballot: cell.ballot() }
}

/// Returns the states of a row that a reader may have seen, if it started when all changes up to `durable` were
/// durable. The slice is never empty. Returns `None` if the states are unknown.
fn visible_states(history: &History<State>, durable: u64) -> Option<&[(u64, State)]> {
    let states = history.states();
    let first = states.iter().rposition(|(_, state)| state.visible_from <= durable)?;
    (history.certainty() == Certainty::Exact).then(|| &states[first..])
}

/// Checks that a page may show the stamps `returned` for a row that was in one of the states `candidates`. The error
/// describes the expected and the recorded row.
fn check_page_row(
    candidates: &[(u64, State)],
    returned: Option<(Stamp, Stamp)>,
    kind: &PageOf,
) -> Result<(), (String, String)> {
    let states = || candidates.iter().map(|(_, state)| state);
    let Some((promised, ballot)) = returned else {
        let absent = states().filter(|state| state.may_be_absent());
        let Some(min_watermark) = absent.map(State::watermark_if_absent).min() else {
            return Err(("that row, or newer".to_owned(), "it is not among the rows".to_owned()));
        };
        return match kind {
            PageOf::Pull { watermark, .. } if *watermark < min_watermark => {
                let expected =
                    format!("the tombstone, or a purge watermark of at least {}", describe::stamp(min_watermark));
                Err((expected, format!("the purge watermark {}", describe::stamp(*watermark))))
            }
            PageOf::Pull { .. } | PageOf::Scan { .. } => Ok(()),
        };
    };
    let is_unchanged = states().any(|state| state.stamps() == (promised, ballot));
    // A reader can see a change before the change is recorded.
    let is_newer = states().all(|state| promised >= state.cell.promised && ballot >= state.cell.ballot());
    if is_unchanged || is_newer {
        return Ok(());
    }
    let promised = describe::stamp(promised);
    let ballot = describe::stamp(ballot);
    Err(("that row, or newer".to_owned(), format!("a value under {ballot}, promised {promised}")))
}

/// Checks that `found` is the row that the previous step left or, after a crash, no older than its durable state.
fn check_continuity(
    history: &mut History<State>,
    (found, watermark): (Cell<Row>, Stamp),
    visible_from: u64,
    mismatch: Reporter<'_>,
) -> Result<(), Mismatch> {
    let found = without_body(found);
    let differs = |qualifier: &str, expected: &Cell<Row>, found: &Cell<Row>| {
        let (first, second) = describe::differing(expected, found, describe::cell, |_, _| None);
        mismatch(&format!("on the row {qualifier}: {first}"), &format!("on this row: {second}"))
    };
    match history.certainty() {
        Certainty::Exact => {
            let previous = history.last();
            if previous.cell != found {
                return Err(differs("as it was left", &previous.cell, &found));
            }
        }
        Certainty::AtLeast => {
            let State { cell: durable, watermark: min_watermark, .. } = history.first();
            let ballot = found.ballot_or_watermark(watermark);
            let is_older =
                found.promised.max(ballot) < durable.promised || ballot < durable.ballot_or_watermark(*min_watermark);
            let is_other =
                found.accepted.is_some() && found.ballot() == durable.ballot() && found.accepted != durable.accepted;
            if is_older || is_other {
                return Err(differs("as it was durable before the crash, or newer", durable, &found));
            }
            // Keep the lower bound from before the crash, because the watermark that this step saw may not have been
            // durable.
            let min_watermark = durable.ballot_or_watermark(*min_watermark);
            history.reset_to(State::new(found, min_watermark, visible_from));
        }
    }
    Ok(())
}

/// Checks that a row was loaded with its inline body (the content of a small object) if `fetch` requested that.
pub(super) fn check_body(cell: &Cell<Row>, fetch: Fetch, mismatch: Reporter<'_>) -> Result<(), Mismatch> {
    if fetch == Fetch::Metadata || cell.accepted.as_ref().is_none_or(|value| value.content.is_whole()) {
        Ok(())
    } else {
        Err(mismatch("the row with its inline body", "only its metadata"))
    }
}

pub(super) fn replica_name(key: &[u8], partition: Partition, node: NodeId) -> String {
    let key = describe::key(key);
    let partition = partition.0;
    let node = describe::node(node);
    format!("the replica of {key} in partition {partition} at {node}")
}

/// Removes the inline body, because whether a row includes it depends on the request.
fn without_body(cell: Cell<Row>) -> Cell<Row> {
    Cell { accepted: cell.accepted.map(|value| value.head()), ..cell }
}
