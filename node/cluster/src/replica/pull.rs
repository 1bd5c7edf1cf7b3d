//! Rows and references on their way to a new owner, or to one that lacks some: what a replica hands out, and what one
//! takes in.
//!
//! What falls into a leaf is found by reading: keys lie in their own order. A question for some leaves looks at many more
//! rows than it hands out, so that it does not take a message for each.

use std::sync::atomic::Ordering;
use std::time::Duration;

use trellis_env::seeded::{NodeFlaw, NodeRules, lacks};
use trellis_spec::digest::leaves::{Extent, Leaf, LeafSet};
use trellis_spec::layout::{Partition, Pulled};
use trellis_spec::peer::Answer;
use trellis_spec::register::{Accepted, Copied, Fetch};
use trellis_spec::row::{BlockName, Row, RowKey, VersionId, gate_of};
use trellis_spec::stamp::Stamp;
use trellis_spec::trace::{PageOf, Record};
use trellis_storage::{Position, Versioned};

use super::cells::Range;
use super::fencing::{Refused, RequestContext};
use super::scan::Page;
use super::writer::{Mark, RowChange};
use super::{Replica, room, versions};
use crate::blocks::keeper::KeeperError;
use crate::blocks::presence::LocalReference;
use crate::common::keyspace::PartitionEpoch;
use crate::wire::encode;

/// Rows or references looked at, at a time, for those of some leaves; others have their turn in between.
const STEP: usize = 500;
const BETWEEN_STEPS: Duration = Duration::from_millis(1);
/// Steps for one answer: it has to arrive before the node that asks loses patience (`limits.patience_ms`).
const STEPS_MAX: usize = 8;

/// What became of a row that was to be taken in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RowCopied {
    /// This node holds it, or something newer.
    Held,
    /// It does now.
    Taken,
    /// It would, if it came with its body.
    NeedsBody,
    /// A promise above this stamp keeps it out.
    Promised(Stamp),
}

impl Replica {
    /// Hands rows to another owner. Its view was adopted first, and what was served before is visible.
    pub(crate) async fn pull(
        &self,
        at: RequestContext,
        extent: &Extent,
        from: RowKey,
        limit: u32,
    ) -> Result<Answer, Refused> {
        let epoch = {
            let _rows = self.cells.lock(at.partition);
            PartitionEpoch::of(&self.enter(at)?)
        };
        let limit = self.pull_limit(limit);
        let (sight, first) = (self.sight(&at.partition.0.to_be_bytes()), from.clone());
        let range = match extent {
            Extent::Everything => self.cells.scan(epoch, &from, None, limit, self.limits.scan_max_bytes)?,
            Extent::Leaves(leaves) => self.pick(epoch, leaves, from, limit).await?,
        };
        // After the rows: it stands for the tombstones that were not among them any more.
        let floor = self.cells.floor(epoch)?;
        let (shown, admitted) = self.enter_for(at, &first)?;
        self.durable(range.written_at.max(floor.written_at)).await?;
        let Range { cells, bound } = range.value;
        let is_told = !lacks(NodeFlaw::EmptyPulls);
        let pulled = Pulled {
            rows: cells.into_iter().filter(|_| is_told).collect(),
            bound: bound.filter(|_| is_told),
            floor: floor.value.unwrap_or_default(),
        };
        if let Some(sight) = &sight {
            let page = Page {
                from: &first,
                limit,
                cells: &pulled.rows,
                bound: pulled.bound.as_ref(),
            };
            let (extent, floor) = (*extent, pulled.floor);
            let step = sight.read(admitted, shown, &page, PageOf::Pull { extent, floor });
            step.into_iter().for_each(|step| sight.told(step));
        }
        Ok(Answer::Pulled(pulled))
    }

    /// The rows of some leaves, from one key on.
    async fn pick(
        &self,
        epoch: PartitionEpoch,
        leaves: &LeafSet,
        from: RowKey,
        limit: usize,
    ) -> Result<Versioned<Range>, Refused> {
        let (mut cells, mut bytes) = (Vec::new(), 0_usize);
        let (mut bound, mut written_at) = (Some(from), Position::default());
        'steps: for _ in 0..STEPS_MAX {
            let Some(from) = bound.take() else { break };
            let step = self.cells.scan(epoch, &from, None, STEP, usize::MAX)?;
            (bound, written_at) = (step.value.bound, written_at.max(step.written_at));
            for (key, cell) in step.value.cells {
                if !leaves.has(Leaf::of(&key)) {
                    continue;
                }
                bytes += key.len() + encode(&cell).len();
                if cells.len() == limit || (bytes > self.limits.scan_max_bytes && !cells.is_empty()) {
                    bound = Some(key);
                    break 'steps;
                }
                cells.push((key, cell));
            }
            self.rest(BETWEEN_STEPS).await;
        }
        let value = Range { cells, bound };
        Ok(Versioned { value, written_at })
    }

    /// Takes a settled row in, for a sync of this node under this view.
    pub async fn copy(&self, at: RequestContext, key: &[u8], held: &Accepted<Row>) -> Result<RowCopied, Refused> {
        self.cells.ready().await?;
        let partition = at.partition;
        let mut rows = self.cells.lock(partition);
        let epoch = PartitionEpoch::of(&self.enter(at)?);
        if !self.admits_copy(at, epoch, key)? {
            return Ok(RowCopied::Held);
        }
        let Versioned {
            value: cell,
            written_at,
        } = self.cells.load(epoch, key, Fetch::Head)?;
        let copied = match at.is_frozen() {
            true => cell.merge(held),
            false => cell.copy::<NodeRules>(held),
        };
        match copied {
            Copied::Held => {
                // A client's write may have brought it a moment ago.
                self.copied.fetch_max(written_at.0, Ordering::Relaxed);
                Ok(RowCopied::Held)
            }
            Copied::Promised(above) => Ok(RowCopied::Promised(above)),
            Copied::Taken(_) if !held.content.is_whole() => Ok(RowCopied::NeedsBody),
            Copied::Taken(changed) => {
                let (room, gate) = (room::needed(held, &cell), self.gate(epoch, gate_of(key).as_deref())?);
                let position = match versions::versioned_row(key, gate.value.gate) {
                    None => rows.replace(epoch, key, &cell, changed, room)?,
                    Some((versioned, row)) => {
                        let disagrees = self.disagrees_with(epoch, (&versioned, row), &changed)?;
                        let mark = Mark {
                            key: &versioned,
                            disagrees,
                        };
                        rows.replace_all(epoch, vec![RowChange::new(key, cell, changed)], Some(mark), room)?
                    }
                };
                self.copied.fetch_max(position.0, Ordering::Relaxed);
                if let Some(recorder) = self.recorder().filter(|recorder| recorder.wants(key)) {
                    recorder.record(&Record::Copied {
                        partition,
                        entered: epoch.entered,
                        key: key.to_vec(),
                    });
                }
                self.note_stamp(held.ballot);
                if held.content.live().is_some_and(|row| row.fence().is_some()) {
                    self.shards.fences.changed();
                }
                Ok(RowCopied::Taken)
            }
        }
    }

    /// Returns when everything that was taken in until now is on disk.
    pub(crate) async fn copies_durable(&self) -> Result<(), Refused> {
        let copied = Position(self.copied.load(Ordering::Relaxed));
        self.durable(copied).await
    }

    /// Hands references to another owner. What is kept after this, under an older view, is not acknowledged.
    pub(crate) async fn pull_references(
        &self,
        at: RequestContext,
        extent: &Extent,
        after: Option<(BlockName, VersionId)>,
        limit: u32,
    ) -> Result<Answer, Refused> {
        self.enter(at)?;
        self.durable(Position::default()).await?;
        let limit = self.pull_limit(limit);
        let picked = self.pick_references(at.partition, extent, after, limit).await;
        self.enter(at)?;
        let (found, next) = picked?;
        let found = found.into_iter().map(LocalReference::told).collect();
        Ok(Answer::References { found, next })
    }

    /// At most `limit` references of an extent after this one, and where to go on.
    async fn pick_references(
        &self,
        partition: Partition,
        extent: &Extent,
        mut after: Option<(BlockName, VersionId)>,
        limit: usize,
    ) -> Result<(Vec<LocalReference>, Option<(BlockName, VersionId)>), KeeperError> {
        let mut found: Vec<LocalReference> = Vec::new();
        for _ in 0..STEPS_MAX {
            let step = STEP.min(limit - found.len());
            let (step, next) = self.keeper.own(partition, after, step, extent).await?;
            found.extend(step);
            after = next;
            if after.is_none() || found.len() == limit {
                break;
            }
            self.rest(BETWEEN_STEPS).await;
        }
        Ok((found, after))
    }

    pub(super) fn pull_limit(&self, asked: u32) -> usize {
        self.limits.scan_max_rows.min(asked as usize).max(1)
    }
}
