//! Pages of rows that a replica shows to listings; and, for the recorder, what it made of them.

use trellis_spec::layout::{Admitted, Partition};
use trellis_spec::listing::Scanned;
use trellis_spec::peer::{Answer, scanned_rows};
use trellis_spec::register::Cell;
use trellis_spec::row::{Row, RowKey};
use trellis_spec::trace::{PageOf, PageStep, Reading, Record, Shape, Shown};

use super::Replica;
use super::cells::Range;
use super::fencing::{Refused, RequestContext};
use super::summary::Listable;
use crate::common::keyspace::{CellsError, PartitionEpoch};
use crate::trace::Recorder;

/// A longer page is not recorded.
const RECORDED_ROWS_MAX: usize = 4_096;

/// A page that is to be recorded. It exists from before the rows are read.
pub(super) struct Sight<'a> {
    recorder: &'a Recorder,
    durable: u64,
}

/// What was read, and what is said of it.
pub(crate) struct Page<'a, V = Row> {
    pub from: &'a RowKey,
    pub limit: usize,
    pub cells: &'a [(RowKey, Cell<V>)],
    pub bound: Option<&'a RowKey>,
}

impl Sight<'_> {
    /// The record of the page, but for what was said.
    pub fn read<V: Shape>(&self, admitted: Admitted, shown: Shown, page: &Page<'_, V>, of: PageOf) -> Option<PageStep> {
        let at = Reading {
            durable: self.durable,
            admitted,
            shown,
        };
        let is_short = page.cells.len() <= RECORDED_ROWS_MAX;
        is_short.then(|| PageStep::read(at, page.from.clone(), page.limit, page.cells, page.bound.cloned(), of))
    }

    /// It was said.
    pub fn told(&self, step: PageStep) {
        self.recorder.record(&Record::Page(step));
    }
}

impl Replica {
    /// A page will be read. It is recorded, if anybody records, where this is among what is recorded.
    pub(super) fn sight(&self, chosen_by: &[u8]) -> Option<Sight<'_>> {
        let recorder = self.recorder().filter(|recorder| recorder.wants(chosen_by))?;
        let durable = recorder.durable_so_far();
        Some(Sight { recorder, durable })
    }

    /// Rows of a range as they lie here, durable or not, for people to look at: no protocol may rest on them.
    pub fn look(&self, partition: Partition, from: &[u8], to: &[u8], limit: usize) -> Result<Range, CellsError> {
        let Some(epoch) = self.epoch(partition) else {
            return Ok(Range {
                cells: Vec::new(),
                bound: None,
            });
        };
        let limit = self.limits.scan_max_rows.min(limit);
        let range = self
            .cells
            .scan(epoch, from, Some(to), limit, self.limits.scan_max_bytes)?;
        Ok(range.value)
    }

    /// A page of a listing.
    pub async fn scan<V: Listable>(
        &self,
        at: RequestContext,
        from: &RowKey,
        to: &RowKey,
        limit: u32,
        gate_key: Option<&[u8]>,
    ) -> Result<Answer, Refused> {
        let sight = self.sight(from);
        let (_, admitted) = self.enter_for(at, from)?;
        let epoch = PartitionEpoch::of(&admitted);
        let limit = self.limits.scan_max_rows.min(limit as usize).max(1);
        // The gate first: when it is closed, everything it ever let through is visible to the scan.
        let gate = self.gate(epoch, gate_key)?;
        let range = self
            .cells
            .scan_as::<V>(epoch, from, Some(to), limit, self.limits.scan_max_bytes)?;
        // What was read after a fence must not be told to those whom it keeps out.
        let (shown, admitted) = self.enter_for(at, from)?;
        self.check_row_fence(at, epoch, from)?;
        let read = sight.as_ref().and_then(|sight| {
            let page = Page {
                from,
                limit: limit + V::UNCOUNTED_MAX_ROWS,
                cells: &range.value.cells,
                bound: range.value.bound.as_ref(),
            };
            let of = PageOf::Scan {
                to: to.clone(),
                gate_key: gate_key.map(<[u8]>::to_vec),
                gate: gate.value,
                told: Vec::new(),
            };
            sight.read(admitted, shown, &page, of)
        });
        let rows = scanned_rows(range.value.cells);
        if let Some((sight, mut step)) = sight.zip(read) {
            if let PageOf::Scan { told, .. } = &mut step.of {
                told.extend(rows.iter().map(|(_, held)| held.ballot));
            }
            sight.told(step);
        }
        self.durable(range.written_at.max(gate.written_at)).await?;
        Ok(V::answer(Scanned {
            rows,
            bound: range.value.bound,
            gate: gate.value,
        }))
    }
}
