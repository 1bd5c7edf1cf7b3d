//! Stretches of tombstones, which listings skip ([`trellis_spec::listing::Skip`]).
//!
//! Their digests are remembered from one listing to the next, each until one of its rows changes.

use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};

use tokio::task::yield_now;
use trellis_spec::listing::{Deleted, Tombstones};
use trellis_spec::peer::Answer;
use trellis_spec::row::RowKey;
use trellis_storage::Position;

use super::Replica;
use super::fencing::{Refused, RequestContext};
use super::writer::Writer;
use crate::common::keyspace::{CellsError, PartitionEpoch};

/// Rows that are read at a time, under the lock of their partition.
const STRETCH_ROWS: usize = 512;
/// Fewer tombstones are read again rather than remembered.
const STRETCH_LEAST_ROWS: u64 = 64;

/// By their first keys. They do not overlap.
#[derive(Debug, Default)]
pub(super) struct Stretches(BTreeMap<RowKey, Stretch>);

/// Tombstones up to a key, and how far the log must be durable before they may be told.
#[derive(Debug, Default)]
pub struct Stretch {
    pub tombstones: Tombstones,
    pub end: RowKey,
    written_at: Position,
}

impl Stretches {
    /// A row was changed, or is gone.
    pub(super) fn change(&mut self, key: &[u8]) {
        if let Some(first) = self.around(key).cloned() {
            self.0.remove(&first);
        }
    }

    fn around(&self, key: &[u8]) -> Option<&RowKey> {
        let mut before = self.0.range::<[u8], _>((Bound::Unbounded, Bound::Included(key)));
        let (first, stretch) = before.next_back()?;
        (*key < *stretch.end).then_some(first)
    }
}

impl Stretch {
    fn extend(&mut self, next: &Stretch) {
        self.tombstones.add_all(next.tombstones);
        self.end.clone_from(&next.end);
        self.written_at = self.written_at.max(next.written_at);
    }
}

impl Writer<'_> {
    /// Extends what was passed by all that is remembered behind it, and by some rows more. Breaks where it ends.
    pub fn pass_deleted(
        &mut self,
        epoch: PartitionEpoch,
        passed: &mut Stretch,
        to: &RowKey,
        limit: u64,
    ) -> Result<ControlFlow<Option<RowKey>>, CellsError> {
        let known = self.trees.deleted.entry(epoch).or_default();
        while let Some(next) = known.0.get(&passed.end)
            && next.end <= *to
            && passed.tombstones.count + next.tombstones.count <= limit
        {
            passed.extend(next);
        }
        let from = passed.end.clone();
        if from >= *to {
            return Ok(ControlFlow::Break(None));
        }
        let mut later = known.0.range::<RowKey, _>((Bound::Excluded(&from), Bound::Unbounded));
        let end = later.next().map_or(to, |(first, _)| first.min(to));
        let read = self.cells.scan(epoch, &from, Some(end), STRETCH_ROWS, usize::MAX)?;
        let (mut tombstones, left) = (Tombstones::default(), limit - passed.tombstones.count);
        let cells = read.value.cells.into_iter();
        let mut held = cells.filter_map(|(key, cell)| Some((key, cell.accepted?)));
        let until = held.find_map(|(key, held)| (!tombstones.take(&key, &held, left)).then_some(key));
        let next = Stretch {
            tombstones,
            end: until.clone().or(read.value.bound).unwrap_or_else(|| end.clone()),
            written_at: read.written_at,
        };
        passed.extend(&next);
        if tombstones.count >= STRETCH_LEAST_ROWS && known.around(&from).is_none() {
            known.0.insert(from, next);
        }
        Ok(until.map_or(ControlFlow::Continue(()), |until| ControlFlow::Break(Some(until))))
    }
}

impl Replica {
    /// The tombstones that a range begins with, at most `limit`.
    pub(super) async fn deleted(
        &self,
        at: RequestContext,
        from: RowKey,
        to: &RowKey,
        limit: u64,
    ) -> Result<Answer, Refused> {
        let epoch = PartitionEpoch::of(&self.enter(at)?);
        let first = from.clone();
        let mut passed = Stretch {
            end: from,
            ..Stretch::default()
        };
        let until = loop {
            let step = self
                .cells
                .lock(at.partition)
                .pass_deleted(epoch, &mut passed, to, limit)?;
            // What was read after a fence must not be told to those whom it keeps out.
            self.enter(at)?;
            self.check_row_fence(at, epoch, &first)?;
            match step {
                ControlFlow::Break(until) => break until,
                ControlFlow::Continue(()) => yield_now().await,
            }
        };
        self.durable(passed.written_at).await?;
        let tombstones = passed.tombstones;
        Ok(Answer::Deleted(Deleted { tombstones, until }))
    }
}
