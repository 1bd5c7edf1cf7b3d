//! Runs of consecutive tombstones and other dead rows, which listings skip ([`trellis_spec::listing::Skip`]).
//!
//! The digest of each run is cached until one of its rows changes.

use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};

use tokio::task::yield_now;
use trellis_spec::listing::{TombstoneRun, Tombstones};
use trellis_spec::peer::CallReply;
use trellis_spec::row::RowKey;
use trellis_storage::{Position, Versioned};

use super::RowReplica;
use crate::common::keyspace::{CellsError, PartitionEpoch};
use crate::replica::cells::writer::Writer;
use crate::replica::fencing::{ReplicaError, RequestContext};

/// The number of rows that are read in one step, under the lock of their partition.
const STEP_ROWS: usize = 512;
/// Shorter runs are read again rather than cached.
const CACHED_MIN_ROWS: u64 = 64;

/// The cached runs, by their first keys. They do not overlap.
#[derive(Debug, Default)]
pub(in crate::replica) struct RunCache(BTreeMap<RowKey, CachedRun>);

/// The tombstones before the key `end`, and the log position that must be durable before they are reported.
#[derive(Debug, Default)]
pub struct CachedRun {
    pub tombstones: Tombstones,
    pub end: RowKey,
    written_at: Position,
}

impl RunCache {
    /// Invalidates the run that contains a row which was changed or removed.
    pub(in crate::replica) fn change(&mut self, key: &[u8]) {
        if let Some(first) = self.run_containing(key).cloned() {
            self.0.remove(&first);
        }
    }

    /// The end of the adjacent cached runs that contain `from` and follow it, as far as is needed to reach `to`.
    pub(in crate::replica) fn end_of_runs(&self, from: &[u8], to: &[u8]) -> Option<Versioned<RowKey>> {
        let mut run = self.0.get(self.run_containing(from)?)?;
        let mut written_at = run.written_at;
        while let Some(next) = self.0.get(&run.end).filter(|_| *run.end < *to) {
            (run, written_at) = (next, written_at.max(next.written_at));
        }
        let value = run.end.clone();
        Some(Versioned { value, written_at })
    }

    fn run_containing(&self, key: &[u8]) -> Option<&RowKey> {
        let mut before = self.0.range::<[u8], _>((Bound::Unbounded, Bound::Included(key)));
        let (first, run) = before.next_back()?;
        (*key < *run.end).then_some(first)
    }
}

impl CachedRun {
    fn extend(&mut self, next: &CachedRun) {
        self.tombstones.add_all(next.tombstones);
        self.end.clone_from(&next.end);
        self.written_at = self.written_at.max(next.written_at);
    }
}

impl Writer<'_> {
    /// Extends `skipped` by the cached runs that follow it, and then by one step of rows. Returns `Break` at the end of
    /// the tombstones, with the first key that was not skipped, if any.
    pub fn skip_tombstones(
        &mut self,
        epoch: PartitionEpoch,
        skipped: &mut CachedRun,
        to: &RowKey,
        limit: u64,
    ) -> Result<ControlFlow<Option<RowKey>>, CellsError> {
        let cache = self.state.tombstone_runs.entry(epoch).or_default();
        while let Some(next) = cache.0.get(&skipped.end)
            && next.end <= *to
            && skipped.tombstones.count + next.tombstones.count <= limit
        {
            skipped.extend(next);
        }
        let from = skipped.end.clone();
        if from >= *to {
            return Ok(ControlFlow::Break(None));
        }
        let mut later = cache.0.range::<RowKey, _>((Bound::Excluded(&from), Bound::Unbounded));
        let end = later.next().map_or(to, |(first, _)| first.min(to));
        let page = self.cells.scan(epoch, &from, Some(end), STEP_ROWS, usize::MAX)?;
        let mut tombstones = Tombstones::default();
        let remaining = limit - skipped.tombstones.count;
        let cells = page.value.cells.into_iter();
        let mut values = cells.filter_map(|(key, cell)| Some((key, cell.accepted?)));
        let until = values.find_map(|(key, accepted)| (!tombstones.try_add(&key, &accepted, remaining)).then_some(key));
        let next = CachedRun {
            tombstones,
            end: until.clone().or(page.value.bound).unwrap_or_else(|| end.clone()),
            written_at: page.written_at,
        };
        skipped.extend(&next);
        if tombstones.count >= CACHED_MIN_ROWS && cache.run_containing(&from).is_none() {
            cache.0.insert(from, next);
        }
        Ok(until.map_or(ControlFlow::Continue(()), |until| ControlFlow::Break(Some(until))))
    }
}

impl RowReplica<'_> {
    /// The key at which a local scan can continue after dead rows, which is `to` at the end of the range. It passes the
    /// cached runs, and reads at most one step of rows.
    pub async fn skip_dead_rows(&self, epoch: PartitionEpoch, from: RowKey, to: &RowKey) -> Result<RowKey, CellsError> {
        let mut skipped = CachedRun { end: from, ..CachedRun::default() };
        let skip = || {
            let mut rows = self.replica.cells.lock(epoch.partition);
            rows.skip_tombstones(epoch, &mut skipped, to, u64::MAX).map(|_| ())
        };
        self.replica.read(skip).await?;
        Ok(skipped.end)
    }

    /// Summarises the tombstones at the start of a range, at most `limit` of them.
    pub(in crate::replica) async fn summarize_tombstones(
        &self,
        context: RequestContext,
        from: RowKey,
        to: &RowKey,
        limit: u64,
    ) -> Result<CallReply, ReplicaError> {
        let epoch = PartitionEpoch::of(&self.replica.serve_read(|| self.replica.admit(context)).await?);
        let first = from.clone();
        let mut skipped = CachedRun { end: from, ..CachedRun::default() };
        let until = loop {
            let skip = || {
                let mut rows = self.replica.cells.lock(context.partition);
                Ok(rows.skip_tombstones(epoch, &mut skipped, to, limit)?)
            };
            let step = self.replica.serve_read(skip).await?;
            // Rows that were read after a newer view or fence took effect must not be sent under the older one.
            let check = || {
                self.replica.admit(context)?;
                self.replica.shards().check_row_fence(context, epoch, &first)
            };
            self.replica.serve_read(check).await?;
            match step {
                ControlFlow::Break(until) => break until,
                ControlFlow::Continue(()) => yield_now().await,
            }
        };
        self.replica.durable(skipped.written_at).await?;
        let tombstones = skipped.tombstones;
        Ok(CallReply::Deleted(TombstoneRun { tombstones, until }))
    }
}
