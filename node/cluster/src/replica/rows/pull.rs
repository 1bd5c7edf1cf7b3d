//! Both ends of copying rows to a new owner, or to a replica that is missing some.
//!
//! Keys are not ordered by digest leaf, so the rows of a leaf are found by scanning. A request for some leaves examines
//! many more rows than it returns, to avoid one message per row.
//!
//! A row is *settled* if a quorum has accepted its value.

use std::sync::atomic::Ordering;
use std::time::Duration;

use trellis_env::seeded::{NodeFlaw, has_flaw};
use trellis_spec::digest::leaves::{Extent, Leaf, LeafSet};
use trellis_spec::layout::Pulled;
use trellis_spec::peer::CallReply;
use trellis_spec::register::Accepted;
use trellis_spec::replica::CopyOutcome;
use trellis_spec::replica::Reply;
use trellis_spec::row::{Row, RowKey, gate_of};
use trellis_spec::trace::PageOf;
use trellis_storage::{Position, Versioned};

use super::RowReplica;
use super::scan::Page;
use crate::common::keyspace::PartitionEpoch;
use crate::replica::cells::Range;
use crate::replica::cells::substitutes::unsettled_row;
use crate::replica::fencing::{ReplicaError, RequestContext};
use crate::replica::step::StepRequest;
use crate::wire::encode;

/// The number of rows or references that are examined before other tasks can run.
pub(in crate::replica) const STEP: usize = 500;
pub(in crate::replica) const BETWEEN_STEPS: Duration = Duration::from_millis(1);
/// The maximum number of steps for one reply, which must arrive within the requester's straggler timeout
/// (`limits.straggler_timeout_ms`).
const STEPS_MAX: usize = 8;

impl RowReplica<'_> {
    /// Returns a page of rows to another owner. Its view is adopted first, so every change under an older view is
    /// visible.
    pub(crate) async fn pull(
        &self,
        context: RequestContext,
        extent: &Extent,
        from: RowKey,
        limit: u32,
    ) -> Result<CallReply, ReplicaError> {
        let admit = || {
            let _rows = self.replica.cells.lock(context.partition);
            Ok(PartitionEpoch::of(&self.replica.admit(context)?))
        };
        let epoch = self.replica.serve_read(admit).await?;
        let limit = self.replica.pull_limit(limit);
        let page_recorder = self.page_recorder(&context.partition.0.to_be_bytes());
        let first = from.clone();
        let range = match extent {
            Extent::Everything => {
                let max_bytes = self.replica.limits.scan_max_bytes;
                let scan = |limit| self.scan_for_pull(epoch, &from, limit, max_bytes);
                self.replica.serve_page(limit, scan).await?
            }
            Extent::Leaves(leaves) => self.scan_leaves(epoch, leaves, from, limit).await?,
        };
        // Read the watermark after the rows, so that it covers the tombstones that were purged from them.
        let watermark = self.replica.cells.watermark(epoch)?;
        let (fencing_input, admitted) = self.replica.admit_for_row(context, &first)?;
        self.replica.durable(range.written_at.max(watermark.written_at)).await?;
        let Range { cells, bound } = range.value;
        let sends_rows = !has_flaw(NodeFlaw::EmptyPulls);
        let pulled = Pulled {
            rows: cells.into_iter().filter(|_| sends_rows).collect(),
            bound: bound.filter(|_| sends_rows),
            watermark: watermark.value.unwrap_or_default(),
        };
        // A replay compares the page with the stored rows, which a substitute does not match.
        if let Some(page_recorder) = &page_recorder
            && pulled.rows.iter().all(|(_, cell)| *cell != unsettled_row())
        {
            let page = Page { from: &first, limit, cells: &pulled.rows, bound: pulled.bound.as_ref() };
            let extent = *extent;
            let watermark = pulled.watermark;
            let step = page_recorder.read(admitted, fencing_input, &page, PageOf::Pull { extent, watermark });
            step.into_iter().for_each(|step| page_recorder.record(step));
        }
        Ok(CallReply::Pulled(pulled))
    }

    fn scan_for_pull(
        &self,
        epoch: PartitionEpoch,
        from: &[u8],
        limit: usize,
        max_bytes: usize,
    ) -> Result<Versioned<Range>, ReplicaError> {
        let cells = &self.replica.cells;
        Ok(cells.scan_substituting(epoch, (from, None), (limit, max_bytes), &unsettled_row())?)
    }

    /// The rows in the given leaves, starting at `from`.
    async fn scan_leaves(
        &self,
        epoch: PartitionEpoch,
        leaves: &LeafSet,
        from: RowKey,
        limit: usize,
    ) -> Result<Versioned<Range>, ReplicaError> {
        let mut cells = Vec::new();
        let mut bytes = 0_usize;
        let mut bound = Some(from);
        let mut written_at = Position::default();
        let deadline = self.replica.reply_deadline();
        'steps: for _ in 0..STEPS_MAX {
            let Some(from) = bound.take() else { break };
            let scan = |limit| self.scan_for_pull(epoch, &from, limit, usize::MAX);
            let step = self.replica.serve_page(STEP, scan).await?;
            (bound, written_at) = (step.value.bound, written_at.max(step.written_at));
            for (key, cell) in step.value.cells {
                if !leaves.has(Leaf::of(&key)) {
                    continue;
                }
                bytes += key.len() + encode(&cell).len();
                if cells.len() == limit || (bytes > self.replica.limits.scan_max_bytes && !cells.is_empty()) {
                    bound = Some(key);
                    break 'steps;
                }
                cells.push((key, cell));
            }
            if deadline.has_passed() {
                break;
            }
            self.replica.sleep(BETWEEN_STEPS).await;
        }
        let value = Range { cells, bound };
        Ok(Versioned { value, written_at })
    }

    /// Stores a settled row for a sync of this node under this view, or for a mover.
    pub async fn copy(
        &self,
        context: RequestContext,
        key: &[u8],
        accepted: &Accepted<Row>,
    ) -> Result<CopyOutcome, ReplicaError> {
        let gate_key = gate_of(key);
        let request = StepRequest::copy(context, key, gate_key.as_deref(), accepted);
        let Versioned { value, written_at } = self.replica.step(request).await?;
        // A value that was already stored may come from a client's write that is not durable yet.
        self.replica.copied.fetch_max(written_at.0, Ordering::Relaxed);
        let Reply::Copied(outcome) = value else {
            unreachable!("the operation is a copy");
        };
        Ok(outcome)
    }

    /// Waits until all rows that were copied so far are durable.
    pub(crate) async fn copies_durable(&self) -> Result<(), ReplicaError> {
        let copied = Position(self.replica.copied.load(Ordering::Relaxed));
        self.replica.durable(copied).await
    }
}
