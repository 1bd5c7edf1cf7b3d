//! The cleaner, which compacts the commit log by removing its oldest segments. [`crate::log::format`] defines segments
//! and groups, and [`crate::dirty`] the stages of a batch.
//!
//! Once more than half of the log is garbage, the cleaner reads the oldest segment, and appends each row that the index
//! still points to as an ordinary batch. It then records the newest assigned position (batch sequence number) as a
//! *barrier*: every write that supersedes a row of the segment is at or before it. Once the barrier is indexed, nothing
//! points to the segment, and it is removed. Removals need not be copied, because no older segment can hold the removed
//! rows.
//!
//! From the first corrupt group on, the rows of a segment are [found through the index](super::corrupt) instead.
//!
//! Each pass over the log frees at least as much as it copies, so on average a byte is copied at most once. On a nearly
//! full disk, cleaning [starts with less garbage](super::reclaim).

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::corrupt::UnreadableRows;
use super::reclaim::{FINISH_MARGIN_STEPS, START_MARGIN_STEPS};
use super::{Engine, Position, RowsError, SpaceClass, State, Step, Table, WriteAdmission};
use crate::files::is_temporary;
use crate::index::{Index, IndexError};
use crate::log::format::{self, GROUP_HEADER_BYTES, GroupHeader, GroupKind};
use crate::log::{RecordLocation, Segment, is_bad_sector};
use crate::rows::{Batch, Change};

/// The maximum bytes that one step copies and reads. A step may exceed them by one group.
pub(super) const COPY_BYTES: usize = 256 << 10;
pub(super) const READ_BYTES: u64 = 4 << 20;
/// The interval at which the cleaner retries on a full disk. Space that other files release causes no notification.
const FULL_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The state of the cleaner.
#[derive(Clone)]
pub(super) enum Cleaning {
    /// No segment is being cleaned.
    Idle,
    /// Reading a segment.
    Copying(Copying),
    /// All live rows of the segment have been appended again, at or before the barrier.
    Copied {
        /// The segment to remove.
        segment: Arc<Segment>,
        /// The position that must be indexed first.
        barrier: Position,
        unreadable: UnreadableRows,
    },
}

#[derive(Clone)]
pub(super) struct Copying {
    segment: Arc<Segment>,
    /// The offset of the next group.
    offset: u64,
    /// The position of that group's first batch.
    next: u64,
    /// Position of the first batch in the next segment.
    end: u64,
    /// The position of the latest batch of copies.
    copied: Position,
    /// The next key to look up in the index, once a group was found corrupt.
    sweep_key: Option<Bytes>,
    unreadable: UnreadableRows,
}

impl Cleaning {
    /// The start of the cleaning of the oldest segment.
    pub(super) fn start(oldest: &Arc<Segment>, second: &Segment, unreadable: UnreadableRows) -> Self {
        Cleaning::Copying(Copying {
            segment: oldest.clone(),
            offset: format::SEGMENT_HEADER_BYTES as u64,
            next: oldest.header.first,
            end: second.header.first,
            copied: Position::default(),
            sweep_key: None,
            unreadable,
        })
    }

    pub(super) fn segment(&self) -> Option<&Arc<Segment>> {
        match self {
            Cleaning::Idle => None,
            Cleaning::Copying(Copying { segment, .. }) | Cleaning::Copied { segment, .. } => Some(segment),
        }
    }

    /// The offset up to which the segment has been read, while it is being read.
    pub(super) fn offset(&self) -> Option<u64> {
        match self {
            Cleaning::Copying(copying) => Some(copying.offset),
            Cleaning::Idle | Cleaning::Copied { .. } => None,
        }
    }

    /// The position that must be indexed before the next step. Only the index shows which rows of a segment are live,
    /// so that includes all of its batches.
    pub(super) fn awaited(&self) -> Position {
        match self {
            Cleaning::Idle => Position::default(),
            Cleaning::Copying(copying) => copying.copied.max(Position(copying.end - 1)),
            Cleaning::Copied { barrier, .. } => *barrier,
        }
    }
}

/// The change that moves a row, and the row's current location.
pub(super) type Candidate = (Bytes, Change, RecordLocation);

impl Engine {
    /// Runs the cleaner until the store closes.
    pub(crate) fn run_cleaner(&self) {
        let mut last_progress = (self.indexed(), self.index.merge_budget());
        while self.clean_step() == Step::Worked || self.await_cleaner_work(last_progress) {
            last_progress = (self.indexed(), self.index.merge_budget());
        }
    }

    /// Performs a bounded amount of index merging and log cleaning, without waiting for other steps.
    pub(crate) fn clean_step(&self) -> Step {
        if self.table.lock().state != State::Open {
            return Step::Idle;
        }
        let mut cleaning = self.cleaning.lock();
        let Ok(has_merged) = self.with_index(Index::merge_step) else {
            return Step::Idle;
        };
        // Merge first on a nearly full disk: copies add garbage to the index, which could use up the space before they
        // free any.
        let must_defer_copies = has_merged && self.table.lock().admission != WriteAdmission::Everything;
        let next = match cleaning.clone() {
            Cleaning::Idle => Ok(self.choose_segment()),
            Cleaning::Copying(copying) if must_defer_copies && copying.segment.live() > 0 => Ok(None),
            started @ (Cleaning::Copying(_) | Cleaning::Copied { .. }) => self.advance(started),
        };
        match next {
            Ok(Some(next)) => {
                *cleaning = next;
                Step::Worked
            }
            Ok(None) | Err(_) if has_merged => Step::Worked,
            // A full disk is retried later. Any other error has closed the store.
            Ok(None) | Err(_) => Step::Idle,
        }
    }

    /// Performs the next step on a segment. Returns `None` if the step must wait.
    pub(super) fn advance(&self, cleaning: Cleaning) -> Result<Option<Cleaning>, RowsError> {
        match cleaning {
            Cleaning::Idle => Ok(None),
            Cleaning::Copying(copying) => self.copy(copying),
            Cleaning::Copied { segment, barrier, unreadable } => self.remove_segment(segment, barrier, unreadable),
        }
    }

    /// The bytes of garbage in the log.
    #[cfg(test)]
    pub(crate) fn wasted_bytes(&self) -> u64 {
        let segments = self.log.segments();
        let wasted = segments.iter().map(|segment| segment.used().saturating_sub(segment.live()));
        wasted.sum()
    }

    /// Starts cleaning the oldest segment, if there is enough garbage and all of its batches are indexed.
    fn choose_segment(&self) -> Option<Cleaning> {
        let segments = self.log.segments();
        let oldest = segments.first()?;
        let is_in_pass = oldest.header.segment <= self.plan_pass(&segments);
        let Some(second) = segments.get(1) else {
            return (is_in_pass && self.start_successor(oldest)).then_some(Cleaning::Idle);
        };
        let total: u64 = segments.iter().map(|segment| segment.used()).sum();
        let live: u64 = segments.iter().map(|segment| segment.live()).sum();
        let is_worthwhile =
            is_in_pass || total.saturating_sub(live) > live.max(self.config.compaction_min_garbage_bytes);
        let cleaning = Cleaning::start(oldest, second, UnreadableRows::Discard);
        (is_worthwhile && cleaning.awaited() <= self.indexed()).then_some(cleaning)
    }

    /// Ends the only segment, so that it can be cleaned. Returns whether an empty batch was queued to start the next.
    fn start_successor(&self, only: &Segment) -> bool {
        if !self.free_bytes().is_ok_and(|free| self.can_copy(only, free, START_MARGIN_STEPS)) {
            return false;
        }
        self.tail.lock().end_segment(only.header.segment);
        let mut table = self.table.lock();
        let is_idle = table.state == State::Open && table.dirty.indexed() >= table.dirty.due();
        if is_idle {
            table.dirty.copy(Batch::new());
            self.to_write.notify_one();
        }
        is_idle
    }

    /// Reads the next groups, and appends their live rows. Does nothing until earlier copies are indexed, so that
    /// client writes never queue behind more than one batch of copies.
    fn copy(&self, mut copying: Copying) -> Result<Option<Cleaning>, RowsError> {
        if self.table.lock().dirty.indexed() < copying.copied {
            return Ok(None);
        }
        if copying.segment.live() > 0 {
            let is_started = copying.offset > format::SEGMENT_HEADER_BYTES as u64 || copying.sweep_key.is_some();
            let margin_steps = if is_started { FINISH_MARGIN_STEPS } else { START_MARGIN_STEPS };
            let free = self.free_bytes()?;
            if !self.can_copy(&copying.segment, free, margin_steps) {
                return Ok(None);
            }
            self.keep_restart_possible(free);
        }
        if let Some(from) = &copying.sweep_key {
            let (candidates, next) = self.rescue_rows(copying.segment.header.segment, from, copying.unreadable)?;
            return self.rewrite_and_continue(copying, candidates, next).map(Some);
        }
        let mut candidates = Vec::new();
        let mut bytes = 0;
        let start = copying.offset;
        while bytes < COPY_BYTES && copying.offset < start + READ_BYTES {
            let group = match copying.segment.group(copying.offset) {
                Err(error) if is_bad_sector(&error) => None,
                group => group.map_err(|error| self.fail(error))?,
            };
            let Some((header, payload)) = group.filter(|(header, _)| header.kind != GroupKind::Seal) else {
                // If the groups that were read stop short of the next segment's first position, a group is corrupt, and
                // the remaining rows must be found through the index.
                let sweep_key = (copying.next != copying.end).then(Bytes::new);
                return self.rewrite_and_continue(copying, candidates, sweep_key).map(Some);
            };
            let group_rows = self.live_rows(&copying, header, payload)?;
            bytes += group_rows.iter().map(|(.., location)| location.bytes as usize).sum::<usize>();
            candidates.extend(group_rows);
            copying.offset += GROUP_HEADER_BYTES as u64 + u64::from(header.payload_bytes);
            copying.next = header.last() + 1;
        }
        copying.copied = self.read(|| self.append_unchanged(&candidates))?;
        Ok(Some(Cleaning::Copying(copying)))
    }

    /// Appends the candidates, and continues through the index at `sweep_key`. If `sweep_key` is `None`, all live rows
    /// of the segment have been copied.
    fn rewrite_and_continue(
        &self,
        mut copying: Copying,
        candidates: Vec<Candidate>,
        sweep_key: Option<Bytes>,
    ) -> Result<Cleaning, RowsError> {
        copying.copied = self.read(|| self.append_unchanged(&candidates))?;
        if sweep_key.is_some() {
            return Ok(Cleaning::Copying(Copying { sweep_key, ..copying }));
        }
        // The barrier is read after the last copy, because it must also cover the writes for which rows were skipped.
        let barrier = self.barrier();
        assert!(copying.copied <= barrier, "a segment outlasts the commit of its copies");
        Ok(Cleaning::Copied { segment: copying.segment, barrier, unreadable: copying.unreadable })
    }

    /// The rows of a group that the index still points to.
    fn live_rows(&self, copying: &Copying, header: GroupHeader, payload: Bytes) -> Result<Vec<Candidate>, RowsError> {
        let GroupKind::Rows { batches } = header.kind else {
            return Ok(Vec::new());
        };
        let segment = copying.segment.header.segment;
        let start = copying.offset + GROUP_HEADER_BYTES as u64;
        let rows = format::decode_payload(&payload, batches)
            .ok_or_else(|| self.fail(format!("rows at byte {start} of log segment {segment} cannot be read")))?;
        let mut live_rows = Vec::new();
        for row in rows {
            let Change::Put(value) = row.change else { continue };
            let location =
                RecordLocation::new(segment, start, row.offset, row.bytes).map_err(|error| self.fail(error))?;
            if self.with_index(|index| index.get(&row.key))?.is_some_and(|entry| entry.location == location) {
                let change = Change::Put(Bytes::copy_from_slice(&value));
                live_rows.push((Bytes::copy_from_slice(&row.key), change, location));
            }
        }
        Ok(live_rows)
    }

    /// Appends the rows again, unless they have changed. The table's lock excludes new writes, and every change that is
    /// not in the table is in the index, so a row that passes the check is current.
    pub(super) fn rewrite_rows(&self, candidates: Vec<Candidate>) -> Result<Position, RowsError> {
        if candidates.is_empty() {
            return Ok(Position::default());
        }
        // Copies ultimately free space, so they may use part of the space that other writes must leave free.
        if self.free_bytes()? < self.config.cleaning_free_bytes() {
            return Err(self.full_error(SpaceClass::Upkeep));
        }
        self.read(|| self.append_unchanged(&candidates))
    }

    fn append_unchanged(&self, candidates: &[Candidate]) -> Result<Position, RowsError> {
        if candidates.is_empty() {
            return Ok(Position::default());
        }
        let mut table = self.open_table()?;
        let batch = match self.filter_unchanged(&table, candidates) {
            Ok(batch) => batch,
            Err(error) => {
                drop(table);
                return Err(self.read_error(error));
            }
        };
        let position = if batch.is_empty() { Position::default() } else { table.dirty.copy(batch) };
        drop(table);
        self.to_write.notify_one();
        Ok(position)
    }

    fn filter_unchanged(&self, table: &Table, candidates: &[Candidate]) -> Result<Batch, IndexError> {
        let mut batch = Batch::new();
        let mut failure = None;
        for (key, change, location) in candidates.iter().filter(|(key, ..)| table.dirty.get(key).is_none()) {
            match self.index.get(key) {
                Ok(Some(entry)) if entry.location == *location => batch.push((key.clone(), change.clone())),
                Ok(_) => {}
                // The remaining rows are visited too, so that one attempt finds all misses.
                Err(error) => failure = Some(error),
            }
        }
        failure.map_or(Ok(batch), Err)
    }

    /// Removes the segment once everything up to the barrier is indexed (and hence durable).
    fn remove_segment(
        &self,
        segment: Arc<Segment>,
        barrier: Position,
        unreadable: UnreadableRows,
    ) -> Result<Option<Cleaning>, RowsError> {
        let number = segment.header.segment;
        let (indexed, is_stalled) = {
            let table = self.table.lock();
            (table.dirty.indexed(), table.is_stalled)
        };
        // A stalled writer may need this segment's space to reach the barrier. Only durable rows are indexed, so a
        // segment without live rows is obsolete as soon as the log continues after it.
        let is_continued = || self.log.segment(number + 1).is_some_and(|next| next.header.first <= indexed.0);
        if indexed < barrier && !(is_stalled && segment.live() == 0 && is_continued()) {
            return Ok(None);
        }
        // This is an error instead of an assertion, because corruption can hide a row from the cleaner.
        if segment.live() != 0 {
            return Err(match unreadable {
                UnreadableRows::Keep => RowsError::Corrupt,
                UnreadableRows::Discard => {
                    self.fail(format!("log segment {number} is still needed after cleaning; this is a bug"))
                }
            });
        }
        match self.log.remove_oldest(number, self.indexed()) {
            Ok(()) => Ok(Some(Cleaning::Idle)),
            // A copy-on-write file system needs free space even to record the removal.
            Err(error) if is_temporary(&error) => Ok(None),
            Err(error) => Err(self.fail(error)),
        }
    }

    /// Waits until the indexed position or the index's merge budget (how much it may merge to speed up scans) differs
    /// from `last_progress`, or until a retry is due on a full disk. Returns whether there may be more
    /// to do.
    fn await_cleaner_work(&self, last_progress: (Position, u64)) -> bool {
        let mut table = self.table.lock();
        while table.state == State::Open && (table.dirty.indexed(), self.index.merge_budget()) == last_progress {
            if table.admission != WriteAdmission::Everything {
                table = self.to_clean.wait_timeout(table, FULL_RETRY_INTERVAL);
                break;
            }
            table = self.to_clean.wait(table);
        }
        table.state == State::Open
    }

    /// The position up to which all batches are in the index.
    pub(super) fn indexed(&self) -> Position {
        self.table.lock().dirty.indexed()
    }
}
