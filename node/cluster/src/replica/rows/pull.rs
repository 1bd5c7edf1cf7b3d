//! Both ends of copying rows to a new owner, or to a replica that is missing some.
//!
//! Keys are not ordered by digest leaf, so the rows of a leaf are found by scanning. A request for some leaves examines
//! many more rows than it returns, to avoid one message per row.
//!
//! A *leaf* is one hash range of a partition's digest tree (`docs/design/anti-entropy.md`). A *view* is the range of
//! layout versions that are active for a partition. A row is *settled* if a quorum has accepted its value. A
//! partition's *epoch* is the layout in which this node last became its replica. The *floor*, or purge watermark, is
//! the stamp above which a replica has purged no tombstone (`docs/design/tombstones.md`). A *cell* is a replica's state
//! for one row: its promise and its accepted value.

use std::sync::atomic::Ordering;
use std::time::Duration;

use trellis_env::seeded::{NodeFlaw, NodeRules, lacks};
use trellis_spec::digest::leaves::{Extent, Leaf, LeafSet};
use trellis_spec::layout::Pulled;
use trellis_spec::peer::CallReply;
use trellis_spec::register::{Accepted, Copied, Fetch};
use trellis_spec::row::{Row, RowKey, gate_of};
use trellis_spec::stamp::Stamp;
use trellis_spec::trace::{PageOf, Record};
use trellis_storage::{Position, Versioned};

use super::RowReplica;
use super::scan::Page;
use crate::common::keyspace::PartitionEpoch;
use crate::replica::cells::writer::{Mark, RowChange};
use crate::replica::cells::{Range, reserve};
use crate::replica::fencing::{ReplicaError, RequestContext};
use crate::replica::versions;
use crate::wire::encode;

/// The number of rows or references that are examined before other tasks can run.
pub(in crate::replica) const STEP: usize = 500;
pub(in crate::replica) const BETWEEN_STEPS: Duration = Duration::from_millis(1);
/// The maximum number of steps for one reply, which must arrive within the requester's straggler timeout
/// (`limits.patience_ms`).
pub(in crate::replica) const STEPS_MAX: usize = 8;

/// The result of copying a row to this replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CopyOutcome {
    /// The replica already holds the value, or a newer one.
    AlreadyStored,
    /// The replica has stored the value.
    Stored,
    /// The value must be sent again with its inline body.
    NeedsBody,
    /// The replica has promised this ballot, which is above the value's.
    Promised(Stamp),
}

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
        let epoch = {
            let _rows = self.replica.cells.lock(context.partition);
            PartitionEpoch::of(&self.replica.admit(context)?)
        };
        let limit = self.replica.pull_limit(limit);
        let (page_recorder, first) = (self.page_recorder(&context.partition.0.to_be_bytes()), from.clone());
        let range = match extent {
            Extent::Everything => {
                self.replica
                    .cells
                    .scan(epoch, &from, None, limit, self.replica.limits.scan_max_bytes)?
            }
            Extent::Leaves(leaves) => self.scan_leaves(epoch, leaves, from, limit).await?,
        };
        // Read the watermark after the rows, so that it covers the tombstones that were purged from them.
        let floor = self.replica.cells.floor(epoch)?;
        let (fencing_input, admitted) = self.replica.admit_for_row(context, &first)?;
        self.replica.durable(range.written_at.max(floor.written_at)).await?;
        let Range { cells, bound } = range.value;
        let sends_rows = !lacks(NodeFlaw::EmptyPulls);
        let pulled = Pulled {
            rows: cells.into_iter().filter(|_| sends_rows).collect(),
            bound: bound.filter(|_| sends_rows),
            floor: floor.value.unwrap_or_default(),
        };
        if let Some(page_recorder) = &page_recorder {
            let page = Page {
                from: &first,
                limit,
                cells: &pulled.rows,
                bound: pulled.bound.as_ref(),
            };
            let (extent, floor) = (*extent, pulled.floor);
            let step = page_recorder.read(admitted, fencing_input, &page, PageOf::Pull { extent, floor });
            step.into_iter().for_each(|step| page_recorder.record(step));
        }
        Ok(CallReply::Pulled(pulled))
    }

    /// The rows in the given leaves, starting at `from`.
    async fn scan_leaves(
        &self,
        epoch: PartitionEpoch,
        leaves: &LeafSet,
        from: RowKey,
        limit: usize,
    ) -> Result<Versioned<Range>, ReplicaError> {
        let (mut cells, mut bytes) = (Vec::new(), 0_usize);
        let (mut bound, mut written_at) = (Some(from), Position::default());
        'steps: for _ in 0..STEPS_MAX {
            let Some(from) = bound.take() else { break };
            let step = self.replica.cells.scan(epoch, &from, None, STEP, usize::MAX)?;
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
            self.replica.sleep(BETWEEN_STEPS).await;
        }
        let value = Range { cells, bound };
        Ok(Versioned { value, written_at })
    }

    /// Stores a settled row for a sync of this node under this view.
    pub async fn copy(
        &self,
        context: RequestContext,
        key: &[u8],
        accepted: &Accepted<Row>,
    ) -> Result<CopyOutcome, ReplicaError> {
        self.replica.cells.ready().await?;
        let partition = context.partition;
        let mut rows = self.replica.cells.lock(partition);
        let epoch = PartitionEpoch::of(&self.replica.admit(context)?);
        if !self.replica.shards().admits_copy(context, epoch, key)? {
            return Ok(CopyOutcome::AlreadyStored);
        }
        let Versioned {
            value: cell,
            written_at,
        } = self.replica.cells.load(epoch, key, Fetch::Head)?;
        let copied = match context.is_frozen() {
            true => cell.merge(accepted),
            false => cell.copy::<NodeRules>(accepted),
        };
        match copied {
            Copied::Held => {
                // A client's write may have stored it just now, and may not be durable yet.
                self.replica.copied.fetch_max(written_at.0, Ordering::Relaxed);
                Ok(CopyOutcome::AlreadyStored)
            }
            Copied::Promised(above) => Ok(CopyOutcome::Promised(above)),
            Copied::Taken(_) if !accepted.content.is_whole() => Ok(CopyOutcome::NeedsBody),
            Copied::Taken(changed) => {
                let (space_class, gate) = (
                    reserve::for_value(accepted, &cell),
                    self.replica.gate(epoch, gate_of(key).as_deref())?,
                );
                let position = match versions::versioned_row(key, gate.value.gate) {
                    None => rows.replace(epoch, key, &cell, changed, space_class)?,
                    Some((versioned, row)) => {
                        let disagrees = self
                            .replica
                            .versions()
                            .disagrees_with(epoch, (&versioned, row), &changed)?;
                        let mark = Mark {
                            key: &versioned,
                            disagrees,
                        };
                        rows.replace_all(epoch, vec![RowChange::new(key, cell, changed)], Some(mark), space_class)?
                    }
                };
                self.replica.copied.fetch_max(position.0, Ordering::Relaxed);
                if let Some(recorder) = self.replica.recorder().filter(|recorder| recorder.is_traced(key)) {
                    recorder.record(&Record::Copied {
                        partition,
                        entered: epoch.entered,
                        key: key.to_vec(),
                    });
                }
                self.replica.record_stamp(accepted.ballot);
                if accepted.content.live().is_some_and(|row| row.fence().is_some()) {
                    self.replica.shards.fences.changed();
                }
                Ok(CopyOutcome::Stored)
            }
        }
    }

    /// Waits until all rows that were copied so far are durable.
    pub(crate) async fn copies_durable(&self) -> Result<(), ReplicaError> {
        let copied = Position(self.replica.copied.load(Ordering::Relaxed));
        self.replica.durable(copied).await
    }
}
