//! Serves pages of rows for listings, and records pages in the trace.

use trellis_env::seeded::NodeRules;
use trellis_spec::layout::{Admitted, Partition};
use trellis_spec::listing::Scanned;
use trellis_spec::listing::unreadable::{is_stand_in, stand_in};
use trellis_spec::peer::{CallReply, scanned_rows};
use trellis_spec::register::Cell;
use trellis_spec::row::{Row, RowKey};
use trellis_spec::trace::{FencingInput, PageOf, PageStep, Reading, Record, Shape};

use super::RowReplica;
use crate::common::keyspace::{CellsError, PartitionEpoch};
use crate::replica::cells::Range;
use crate::replica::cells::summary::Listable;
use crate::replica::fencing::{ReplicaError, RequestContext};
use crate::trace::Recorder;

/// A longer page is not recorded.
const RECORDED_ROWS_MAX: usize = 4_096;

/// Records one page. It is created before the rows are read, to capture the durable log position at that time.
pub(super) struct PageRecorder<'a> {
    recorder: &'a Recorder,
    durable: u64,
}

/// A page as it was read, with the parameters of its request.
pub(crate) struct Page<'a, V = Row> {
    pub from: &'a RowKey,
    pub limit: usize,
    pub cells: &'a [(RowKey, Cell<V>)],
    pub bound: Option<&'a RowKey>,
}

impl PageRecorder<'_> {
    /// Builds the record of a page, without the reply. Returns `None` if the page is too long to record.
    pub(in crate::replica) fn read<V: Shape>(
        &self,
        admitted: Admitted,
        fencing_input: FencingInput,
        page: &Page<'_, V>,
        page_kind: PageOf,
    ) -> Option<PageStep> {
        let reading = Reading { durable: self.durable, admitted, shown: fencing_input };
        let is_short = page.cells.len() <= RECORDED_ROWS_MAX;
        is_short.then(|| {
            PageStep::from_cells(reading, page.from.clone(), page.limit, page.cells, page.bound.cloned(), page_kind)
        })
    }

    /// Adds the record to the trace.
    pub(in crate::replica) fn record(&self, step: PageStep) {
        self.recorder.record(&Record::Page(step));
    }
}

impl RowReplica<'_> {
    /// Prepares to record a page, if tracing is enabled and its sample includes `sample_key`.
    pub(super) fn page_recorder(&self, sample_key: &[u8]) -> Option<PageRecorder<'_>> {
        let recorder = self.replica.recorder().filter(|recorder| recorder.is_traced(sample_key))?;
        let durable = recorder.durable_so_far();
        Some(PageRecorder { recorder, durable })
    }

    /// The local rows of a range, durable or not. For diagnostics only: no protocol may depend on them.
    pub fn scan_local(&self, partition: Partition, from: &[u8], to: &[u8], limit: usize) -> Result<Range, CellsError> {
        let Some(epoch) = self.replica.epoch(partition) else {
            return Ok(Range { cells: Vec::new(), bound: None });
        };
        let limit = self.replica.limits.scan_max_rows.min(limit);
        let range = self.replica.cells.scan(epoch, from, Some(to), limit, self.replica.limits.scan_max_bytes)?;
        Ok(range.value)
    }

    /// Like [`Self::scan_local`], but omits corrupt rows.
    pub fn scan_local_intact(
        &self,
        partition: Partition,
        from: &[u8],
        to: &[u8],
        limit: usize,
    ) -> Result<Range, CellsError> {
        let limits = &self.replica.limits;
        match self.replica.epoch(partition) {
            Some(epoch) => (self.replica.cells).scan_intact(epoch, from, to, limit, limits.scan_max_bytes),
            None => self.scan_local(partition, from, to, limit),
        }
    }

    /// A page of a listing, which may be [incomplete](super::incomplete).
    pub(in crate::replica) async fn scan<V: Listable>(
        &self,
        context: RequestContext,
        from: &RowKey,
        to: &RowKey,
        limit: u32,
        gate_key: Option<&[u8]>,
    ) -> Result<CallReply, ReplicaError> {
        let page_recorder = self.page_recorder(from);
        let limit = self.replica.pull_limit(limit);
        let max_bytes = self.replica.limits.scan_max_bytes;
        let read_page = |limit| {
            let (_, admitted) = self.replica.admit_for_row(context, from)?;
            let epoch = PartitionEpoch::of(&admitted);
            // Read the gate first: if it is closed, every write that it ever admitted is visible to the scan.
            let gate = self.replica.gate(epoch, gate_key)?;
            let range = self.replica.cells.scan_substituting(
                epoch,
                (from.as_slice(), Some(to.as_slice())),
                (limit, max_bytes),
                &stand_in::<V, NodeRules>(),
            )?;
            // Rows that were read after a newer view or fence took effect must not be sent under the older one.
            let admission = self.replica.admit_for_row(context, from)?;
            self.replica.shards().check_row_fence(context, epoch, from)?;
            Ok((gate, range, admission))
        };
        let (gate, range, (fencing_input, admitted)) = self.replica.serve_page(limit, read_page).await?;
        let is_corrupt = |(_, cell): &(RowKey, Cell<V>)| cell.accepted.as_ref().is_some_and(is_stand_in);
        let page_recorder = page_recorder.filter(|_| !range.value.cells.iter().any(is_corrupt));
        let traced_step = page_recorder.as_ref().and_then(|page_recorder| {
            let page = Page {
                from,
                limit: limit + V::UNCOUNTED_MAX_ROWS,
                cells: &range.value.cells,
                bound: range.value.bound.as_ref(),
            };
            let page_kind = PageOf::Scan {
                to: to.clone(),
                gate_key: gate_key.map(<[u8]>::to_vec),
                gate: gate.value,
                told: Vec::new(),
            };
            page_recorder.read(admitted, fencing_input, &page, page_kind)
        });
        let rows = scanned_rows(range.value.cells);
        if let Some((page_recorder, mut step)) = page_recorder.zip(traced_step) {
            if let PageOf::Scan { told: ballots, .. } = &mut step.of {
                ballots.extend(rows.iter().map(|(_, accepted)| accepted.ballot));
            }
            page_recorder.record(step);
        }
        self.replica.durable(range.written_at.max(gate.written_at)).await?;
        Ok(V::into_reply(Scanned { rows, bound: range.value.bound, gate: gate.value }))
    }
}
