//! Making room at the old end of the log.
//!
//! Once more than half of the log is garbage, the oldest segment is read from front to back. A row that the index still
//! points to is appended to the log again, unchanged, like any other batch. When the whole segment was looked at, the
//! newest position given out is noted as a *fence*: everything that made a row of the segment superfluous is at or
//! before it. When all that is durable and settled, nothing points to the segment any more and it goes. Removals need
//! not be copied: there is no older segment that could still hold what they removed.
//!
//! From the first corrupt group on, the rows of a segment are [found through the index](super::corrupt) instead.
//!
//! Nothing is written twice more often than once on average, for each round frees at least as much as it copies; on a
//! disk that is nearly full less garbage is enough.

use std::sync::Arc;

use bytes::Bytes;

use super::{Engine, Position, Room, RowsError, State, Step, Table, Taking, locked};
use crate::fault::StorageFault;
use crate::index::{Index, IndexError};
use crate::log::format::{self, GROUP_HEADER_BYTES, GroupHeader, GroupKind};
use crate::log::{LogPosition, Segment, is_bad_sector};
use crate::rows::{Batch, Change};
use crate::sync::PoisonError;

/// Bytes that are copied into one batch, and read in one step, at most, give or take one group.
pub(super) const COPY_BYTES: usize = 256 << 10;
const LOOK_BYTES: u64 = 4 << 20;

/// How far the cleaner is.
#[derive(Clone)]
pub(super) enum Cleaning {
    /// Nothing to do as far as it knows.
    Resting,
    /// Reading a segment.
    Copying(Copying),
    /// All that is needed of the segment was appended again, at or before the fence.
    Fenced {
        /// The segment.
        segment: Arc<Segment>,
        /// See the module.
        fence: Position,
    },
}

#[derive(Clone)]
pub(super) struct Copying {
    segment: Arc<Segment>,
    /// Where the next group begins.
    offset: u64,
    /// Position of its first batch.
    next: u64,
    /// Position of the first batch in the next segment.
    end: u64,
    /// Copies are on their way up to here.
    copied: Position,
    /// The next key to look up in the index, once a group was found corrupt.
    sweep: Option<Bytes>,
}

/// The change that moves a row, and where the row lies now.
pub(super) type Candidate = (Bytes, Change, LogPosition);

impl Engine {
    /// Makes room whenever there is some to make, as long as the store is open.
    pub(crate) fn keep_cleaning(&self) {
        let mut seen = (self.settled(), self.index.merge_budget());
        while self.clean_step() == Step::Worked || self.await_clean(seen) {
            seen = (self.settled(), self.index.merge_budget());
        }
    }

    /// One bounded piece of merging the index and one of cleaning, if there is any and nothing to wait for.
    pub(crate) fn clean_step(&self) -> Step {
        if locked(&self.table).state != State::Open {
            return Step::Idle;
        }
        let mut cleaning = locked(&self.cleaning);
        let Ok(merged) = self.with_index(Index::merge_step) else {
            return Step::Idle;
        };
        // Copies leave garbage in the index, which could take the last room before they free any.
        let copies_wait = merged && locked(&self.table).taking != Taking::Everything;
        let next = match cleaning.clone() {
            Cleaning::Resting => Ok(self.choose()),
            Cleaning::Copying(copying) if copies_wait && copying.segment.live() > 0 => Ok(None),
            Cleaning::Copying(copying) => self.copy(copying),
            Cleaning::Fenced { segment, fence } => self.finish(segment, fence),
        };
        match next {
            Ok(Some(next)) => {
                *cleaning = next;
                Step::Worked
            }
            Ok(None) | Err(_) if merged => Step::Worked,
            // A full disk is looked at again later; every other error closed the store.
            Ok(None) | Err(_) => Step::Idle,
        }
    }

    /// Bytes of the log that nothing needs any more.
    pub fn wasted_bytes(&self) -> u64 {
        let segments = self.log.segments();
        let wasted = segments
            .iter()
            .map(|segment| segment.used().saturating_sub(segment.live()));
        wasted.sum()
    }

    /// The oldest segment, when cleaning pays and the index is past it.
    fn choose(&self) -> Option<Cleaning> {
        let segments = self.log.segments();
        let [oldest, second, ..] = segments.as_slice() else {
            return None;
        };
        let total: u64 = segments.iter().map(|segment| segment.used()).sum();
        let live: u64 = segments.iter().map(|segment| segment.live()).sum();
        let (settled, taking) = {
            let table = locked(&self.table);
            (table.dirty.settled(), table.taking)
        };
        let wasted = total.saturating_sub(live);
        let pays = match taking {
            Taking::Everything => wasted > live.max(self.config.waste_bytes),
            // Room is worth more than work: up to four bytes are copied for one that becomes free.
            Taking::Upkeep | Taking::Nothing => {
                wasted > (live / 4).max(self.config.log_segment_bytes()) || oldest.live() < oldest.used() / 4 * 3
            }
        };
        let next = oldest.header.first;
        let end = second.header.first;
        (pays && end <= settled.0 + 1).then(|| {
            let offset = format::SEGMENT_HEADER_BYTES as u64;
            Cleaning::Copying(Copying {
                segment: oldest.clone(),
                offset,
                next,
                end,
                copied: Position::default(),
                sweep: None,
            })
        })
    }

    /// Looks at the next groups and appends what is still needed of them. Waits for its earlier copies first, so that
    /// clients' batches never queue behind more than one of them.
    fn copy(&self, mut copying: Copying) -> Result<Option<Cleaning>, RowsError> {
        if locked(&self.table).dirty.settled() < copying.copied {
            return Ok(None);
        }
        if let Some(from) = &copying.sweep {
            let (candidates, next) = self.rescue(copying.segment.header.segment, from)?;
            return self.continue_with(copying, candidates, next).map(Some);
        }
        let mut candidates = Vec::new();
        let (mut bytes, start) = (0, copying.offset);
        while bytes < COPY_BYTES && copying.offset < start + LOOK_BYTES {
            let group = match copying.segment.group(copying.offset) {
                Err(error) if is_bad_sector(&error) => None,
                group => group.map_err(|error| self.fail(error))?,
            };
            let Some((header, payload)) = group.filter(|(header, _)| header.kind != GroupKind::Seal) else {
                // Only positions that join those of the next segment prove that no group is left.
                let sweep = (copying.next != copying.end).then(Bytes::new);
                return self.continue_with(copying, candidates, sweep).map(Some);
            };
            let found = self.needed(&copying, header, payload)?;
            bytes += found.iter().map(|(.., place)| place.bytes as usize).sum::<usize>();
            candidates.extend(found);
            copying.offset += GROUP_HEADER_BYTES as u64 + u64::from(header.payload_bytes);
            copying.next = header.last() + 1;
        }
        copying.copied = self.append_again(candidates)?;
        Ok(Some(Cleaning::Copying(copying)))
    }

    /// Appends the candidates, and continues through the index at `sweep`. Without that key, the segment is done.
    fn continue_with(
        &self,
        mut copying: Copying,
        candidates: Vec<Candidate>,
        sweep: Option<Bytes>,
    ) -> Result<Cleaning, RowsError> {
        copying.copied = self.append_again(candidates)?;
        if sweep.is_some() {
            return Ok(Cleaning::Copying(Copying { sweep, ..copying }));
        }
        let fence = locked(&self.table).dirty.visible();
        Ok(Cleaning::Fenced {
            segment: copying.segment,
            fence,
        })
    }

    /// The rows of a group that the index still points to.
    fn needed(&self, copying: &Copying, header: GroupHeader, payload: Bytes) -> Result<Vec<Candidate>, RowsError> {
        let GroupKind::Rows { batches } = header.kind else {
            return Ok(Vec::new());
        };
        let segment = copying.segment.header.segment;
        let start = copying.offset + GROUP_HEADER_BYTES as u64;
        let rows = format::decode_payload(&payload, batches)
            .ok_or_else(|| self.fail(format!("rows at byte {start} of log segment {segment} cannot be read")))?;
        let mut needed = Vec::new();
        for row in rows {
            let Change::Put(value) = row.change else { continue };
            let place = LogPosition::new(segment, start, row.offset, row.bytes).map_err(|error| self.fail(error))?;
            if self
                .with_index(|index| index.get(&row.key))?
                .is_some_and(|entry| entry.place == place)
            {
                let change = Change::Put(Bytes::copy_from_slice(&value));
                needed.push((Bytes::copy_from_slice(&row.key), change, place));
            }
        }
        Ok(needed)
    }

    /// Appends the rows again unless they changed since. Under the table's lock nothing becomes visible, and what is
    /// not in the table is in the index; so a row that passes is the newest of its key.
    pub(super) fn append_again(&self, candidates: Vec<Candidate>) -> Result<Position, RowsError> {
        if candidates.is_empty() {
            return Ok(Position::default());
        }
        // Copies make room in the end, so they may use some of what everybody else must leave free.
        if self.free_bytes()? < self.config.cleaning_free_bytes() {
            return Err(self.full_error(Room::Upkeep));
        }
        let mut table = self.open_table()?;
        let batch = match self.unchanged(&table, candidates) {
            Ok(batch) => batch,
            Err(error) => {
                drop(table);
                return Err(self.fail(error));
            }
        };
        let position = if batch.is_empty() {
            Position::default()
        } else {
            table.dirty.copy(batch)
        };
        drop(table);
        self.to_write.notify_one();
        Ok(position)
    }

    fn unchanged(&self, table: &Table, candidates: Vec<Candidate>) -> Result<Batch, IndexError> {
        let mut batch = Batch::new();
        for (key, change, place) in candidates {
            let newest =
                table.dirty.get(&key).is_none() && self.index.get(&key)?.is_some_and(|entry| entry.place == place);
            if newest {
                batch.push((key, change));
            }
        }
        Ok(batch)
    }

    /// Removes the segment once everything up to the fence is settled (and hence durable).
    fn finish(&self, segment: Arc<Segment>, fence: Position) -> Result<Option<Cleaning>, RowsError> {
        if locked(&self.table).dirty.settled() < fence {
            return Ok(None);
        }
        let number = segment.header.segment;
        if segment.live() != 0 {
            return Err(self.fail(format!(
                "log segment {number} is still needed after cleaning; this is a bug"
            )));
        }
        match self.log.remove_oldest(number) {
            Ok(()) => Ok(Some(Cleaning::Resting)),
            Err(error) if StorageFault::temporary(&error).is_some() => Ok(None),
            Err(error) => Err(self.fail(error)),
        }
    }

    /// Waits until the settled position or the merge budget differs from `seen`. Returns whether there may be more to do.
    fn await_clean(&self, seen: (Position, u64)) -> bool {
        let mut table = locked(&self.table);
        while table.state == State::Open && (table.dirty.settled(), self.index.merge_budget()) == seen {
            table = self.to_clean.wait(table).unwrap_or_else(PoisonError::into_inner);
        }
        table.state == State::Open
    }

    /// Everything up to here is in the index.
    fn settled(&self) -> Position {
        locked(&self.table).dirty.settled()
    }
}
