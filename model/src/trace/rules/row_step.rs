//! Replays a [`RowStep`]: the record of one request that a replica served on one row. Only releases with trace format 7
//! or older wrote such records.

use trellis_spec::flaw::Sound;
use trellis_spec::layout::Admitted;
use trellis_spec::peer::{StoredRow, serve_row};
use trellis_spec::quorum::NodeId;
use trellis_spec::register::{Cell, Fetch, Request};
use trellis_spec::row::Row;
use trellis_spec::trace::{self, Replacement, RowCommit, RowStep, ValueRef};

use super::rows::{Rows, check_body, replica_name};
use crate::trace::Mismatch;
use crate::trace::describe::Describer;
use crate::trace::machines::attempt::ValueTable;

/// Replays a step whose request passed the check of its layout versions, and returns whether its row was already
/// tracked.
pub(crate) fn check(
    node: NodeId,
    rows: &mut Rows,
    admitted: &Admitted,
    step: &RowStep,
    commit: RowCommit,
) -> Result<bool, Mismatch> {
    let context = Context { node, step };
    let mismatch = &|expected: &str, recorded: &str| context.mismatch(expected, recorded);
    context.replay(admitted)?;
    context.check_stored(commit.kept)?;
    let cell = step.values.resolve(|mut row| trace::cell(&step.cell, &mut row))?;
    let fetch = match &step.request {
        Request::Read(fetch) => *fetch,
        Request::Prepare { .. } => Fetch::Full,
        Request::Write(_) | Request::WriteBack(_) | Request::Accept(_) => Fetch::Metadata,
    };
    check_body(&cell, fetch, mismatch)?;
    if let Some(key) = &step.gate_key {
        rows.check_gate(&(step.partition, step.entered, key.clone()), step.gate, mismatch)?;
    }
    // The record has the purge watermark only for a row without a value.
    let watermark = cell.accepted.is_none().then_some(step.watermark);
    rows.check_watermark((step.partition, step.entered), watermark, step.shown.opened, mismatch)?;
    rows.record_durable(commit.durable);
    let id = (step.partition, step.entered, step.key.clone());
    let is_tracked = rows.observe(id.clone(), cell, step.watermark, commit.durable, mismatch)?;
    if let (Some(changed), Replacement::Replaced(position)) = (&step.changed, commit.kept) {
        let after = step.values.resolve(|mut row| trace::cell(changed, &mut row))?;
        rows.record_change(id, after, position);
    }
    Ok(is_tracked)
}

/// The step being checked, which provides the context of a mismatch.
struct Context<'a> {
    node: NodeId,
    step: &'a RowStep,
}

impl Context<'_> {
    fn replay(&self, admitted: &Admitted) -> Result<(), Mismatch> {
        let step = self.step;
        let rows = &self.step.values;
        let stored = StoredRow {
            cell: rows.resolve(|mut row| trace::cell(&step.cell, &mut row))?,
            watermark: step.watermark,
            gate: step.gate,
        };
        let request = rows.resolve(|mut row| trace::request(&step.request, &mut row))?;
        let served = serve_row::<Row, Sound>(admitted, &stored, step.now_us, step.skew_us, &request);
        let mut values = step.values.clone();
        let mut name_of = |row: &Row| values.intern(row);
        let reply = trace::reply(&served.reply, &mut name_of);
        let changed = served.changed.map(|changed| trace::cell(&changed, &mut name_of));
        if (&reply, &changed) == (&step.reply, &step.changed) {
            return Ok(());
        }
        let describer = Describer(&values);
        let outcome = |reply, changed: &Option<Cell<ValueRef>>| {
            let row = changed.as_ref().map_or("as it was".to_owned(), |cell| describer.cell(cell));
            format!("{}; the row then: {row}", describer.reply(reply))
        };
        Err(self.mismatch(&outcome(&reply, &changed), &outcome(&step.reply, &step.changed)))
    }

    /// Checks that the node passed a change to the store if and only if the rule made one.
    fn check_stored(&self, replacement: Replacement) -> Result<(), Mismatch> {
        match (&self.step.changed, replacement) {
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

    fn mismatch(&self, expected: &str, recorded: &str) -> Mismatch {
        let step = self.step;
        let describer = Describer(&step.values);
        Mismatch {
            machine: replica_name(&step.key, step.partition, self.node),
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
