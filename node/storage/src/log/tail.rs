//! Appending to the commit log. [`super::format`] defines groups, seals and positions, and [`super::extent`] the record
//! of the log's length.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use bytes::Bytes;

use trellis_env::Random;

use super::format::{self, GROUP_HEADER_BYTES, GroupHeader, GroupKind, SegmentHeader};
use super::parity::Parity;
use super::{AppendError, AppendedRow, Log, RecordLocation, Segment};
use crate::files::is_temporary;
use crate::rows::{Batch, Change, Position};
use crate::sync::Ordering;

/// The preallocation step of the last segment. Most commits then neither allocate space nor change the file length.
const RESERVE_STEP_BYTES: u64 = 4 << 20;
/// Zeros are written ahead after [`SMALL_GROUPS_MIN`] consecutive groups of at most this size. For larger groups,
/// writing every byte twice would cost more than it saves on a fast disk.
const SMALL_GROUP_MAX_BYTES: usize = 128 << 10;
const SMALL_GROUPS_MIN: u32 = 4;
/// Zeros are written ahead in this many parts per preallocation step, so that one part delays a commit only briefly.
const ZERO_STEPS: u64 = 4;
static ZEROS: [u8; 32 << 10] = [0; 32 << 10];

/// The end of the log, for its only writer.
pub(crate) struct Tail {
    segment: Arc<Segment>,
    reserved: u64,
    /// The end of the zeros that this process has written to the segment.
    zeroed: u64,
    /// The number of consecutive small groups.
    small_groups: u32,
    /// Whether the extent file records this segment, its reserved length and the current start count.
    is_recorded: bool,
    /// The next position.
    pub next: u64,
    pub starts: u64,
    segment_bytes: u64,
    /// The number of a segment that counts as full whatever its length, or zero.
    ended: u64,
    random: Arc<dyn Random>,
    group: Vec<u8>,
}

impl Tail {
    /// Opens the end of a log that has been opened `starts` times, and whose next position is `next`. Creates the first
    /// segment if there is none.
    pub(crate) fn open(
        log: &Log,
        starts: u64,
        next: u64,
        segment_bytes: u64,
        random: Arc<dyn Random>,
    ) -> io::Result<Self> {
        let last = log.segments().pop();
        let segment = match last {
            Some(segment) => segment,
            None => {
                let header = new_segment_header(1, starts, next, 0, random.as_ref());
                log.add_segment(header, reserve_step(segment_bytes))?
            }
        };
        Ok(Self {
            reserved: segment.file.size()?,
            segment,
            zeroed: 0,
            small_groups: 0,
            is_recorded: false,
            next,
            starts,
            segment_bytes,
            ended: 0,
            random,
            group: Vec::new(),
        })
    }

    /// Appends the batches, which continue the log's positions, as one group, and returns when they are on disk.
    pub(crate) fn append(
        &mut self,
        log: &Log,
        batches: &[(Position, Arc<Batch>)],
    ) -> Result<Vec<AppendedRow>, AppendError> {
        self.rotate_if_full(log)?;
        let start = self.segment.used();
        let mut appended_rows = Vec::new();
        let mut record_bytes = 0;
        self.group.clear();
        self.group.resize(GROUP_HEADER_BYTES, 0);
        let mut parity = Parity::new(self.segment_bytes);
        let mut last_batch = 0;
        for batch in &last_changes(batches) {
            last_batch = self.group.len();
            let offsets = format::encode_batch(batch, &mut self.group);
            for ((key, change), (offset, bytes)) in batch.iter().zip(offsets) {
                parity.add(&self.group[GROUP_HEADER_BYTES..], key, offset - GROUP_HEADER_BYTES, bytes);
                record_bytes += u64::from(bytes);
                let location = RecordLocation::new(self.segment.header.segment, start, offset, bytes)?;
                appended_rows.push(AppendedRow {
                    key: key.clone(),
                    row: change.clone().into_value().map(|value| (location, value)),
                });
            }
        }
        let batches = u32::try_from(batches.len()).map_err(io::Error::other)?;
        let extend = |key: Bytes| format::extend_batch(last_batch, &key, &Change::Remove, &mut self.group);
        let parity_bytes = parity.finish().map_or(0, extend);
        self.write_group(log, GroupKind::Rows { batches }, parity_bytes)?;
        let framing = self.group.len() as u64 - record_bytes;
        self.segment.framing.fetch_add(framing, Ordering::Relaxed);
        Ok(appended_rows)
    }

    /// Makes the next group start a new segment, if `segment` is still the newest one.
    pub(crate) fn end_segment(&mut self, segment: u64) {
        self.ended = segment;
    }

    /// Appends a *start* record, which counts this opening of the store.
    pub(crate) fn append_start(&mut self, log: &Log) -> Result<(), AppendError> {
        // Rotate before incrementing `starts`. Otherwise a new segment's header would count this start before its
        // commit exists, and peers rely on one commit for each start.
        self.rotate_if_full(log)?;
        self.starts += 1;
        self.group.clear();
        self.group.resize(GROUP_HEADER_BYTES, 0);
        let starts = u32::try_from(self.starts).map_err(io::Error::other)?;
        self.write_group(log, GroupKind::Start { starts }, 0)
    }

    /// Completes the group in the buffer with its header and makes it durable.
    fn write_group(&mut self, log: &Log, kind: GroupKind, parity_bytes: u32) -> Result<(), AppendError> {
        let payload = &self.group[GROUP_HEADER_BYTES..];
        let payload_bytes = u32::try_from(payload.len()).map_err(io::Error::other)?;
        let header =
            GroupHeader { first: self.next, kind, payload_bytes, payload_sum: crc32fast::hash(payload), parity_bytes };
        self.group[..GROUP_HEADER_BYTES].copy_from_slice(&header.encode(&self.segment.header.salt));
        let start = self.segment.used();
        let end = start + self.group.len() as u64;
        let sealed_end = end + GROUP_HEADER_BYTES as u64;
        if sealed_end > self.reserved {
            let reserved = sealed_end.next_multiple_of(reserve_step(self.segment_bytes));
            self.segment.file.reserve(reserved)?;
            (self.reserved, self.is_recorded) = (reserved, false);
        }
        self.segment.file.write_at(start, &self.group)?;
        self.write_zeros_after(end).map_err(AppendError::Failed)?;
        // After a failed sync, the state of the disk is unknown, whatever the cause.
        self.segment.file.sync_data().map_err(AppendError::Failed)?;
        self.segment.end.store(end, Ordering::Relaxed);
        self.next = header.last() + 1;
        if !self.is_recorded {
            let bytes = self.segment.file.size().map_err(AppendError::Failed)?;
            match self.record(log, bytes) {
                Ok(()) => self.is_recorded = true,
                // A copy-on-write file system needs space even for an overwrite. The next commit retries.
                Err(error) if is_temporary(&error) => {}
                Err(error) => return Err(AppendError::Failed(error)),
            }
        }
        Ok(())
    }

    /// Writes zeros after the group that ends at `end`, if groups are small and have used up the previous zeros.
    ///
    /// A file system marks preallocated space as unwritten. The first write to it changes that mark, so its sync also
    /// commits the journal, which is a second flush. An overwrite needs only one. Unwritten space reads as zeros too,
    /// so recovery finds the same bytes, whichever part of this write reaches the disk.
    fn write_zeros_after(&mut self, end: u64) -> io::Result<()> {
        self.small_groups =
            if self.group.len() <= SMALL_GROUP_MAX_BYTES { self.small_groups.saturating_add(1) } else { 0 };
        let file = &self.segment.file;
        if self.small_groups < SMALL_GROUPS_MIN || end <= self.zeroed {
            return Ok(());
        }
        let step_end = end + reserve_step(self.segment_bytes) / ZERO_STEPS;
        self.zeroed = step_end.min(self.reserved).min(self.segment_bytes);
        if !file.overwrites_in_place() {
            return Ok(());
        }
        let write = |offset: u64| file.write_at(offset, &ZEROS[..ZEROS.len().min((self.zeroed - offset) as usize)]);
        match (end..self.zeroed).step_by(ZEROS.len()).try_for_each(write) {
            // The group does not depend on the zeros.
            Err(error) if is_temporary(&error) => Ok(()),
            result => result,
        }
    }

    /// Durably records that the log reaches the current position, in a file of at least `bytes`.
    fn record(&self, log: &Log, bytes: u64) -> io::Result<()> {
        log.extent.record(|extent| {
            (extent.newest, extent.newest_bytes) = (self.segment.header.segment, bytes);
            (extent.durable, extent.starts) = (self.next - 1, self.starts);
        })
    }

    /// Writes a seal after the last group, to mark it as durable. The seal itself may be lost in a power failure, so it
    /// can also be omitted. That happens on a full disk whose file system does not preallocate.
    pub(crate) fn seal(&self, log: &Log) -> io::Result<()> {
        let unless_temporary = |error: io::Error| if is_temporary(&error) { Ok(()) } else { Err(error) };
        let recorded = log.extent.write(|extent| extent.durable = self.next - 1);
        recorded.or_else(unless_temporary)?;
        let end = self.segment.used();
        if end + GROUP_HEADER_BYTES as u64 > self.reserved {
            return Ok(());
        }
        let seal = seal_header(self.next).encode(&self.segment.header.salt);
        self.segment.file.write_at(end, &seal).or_else(unless_temporary)
    }

    /// Makes the seal durable, so that corruption of the last commit is never taken for a torn write.
    pub(crate) fn sync_seal(&self) -> io::Result<()> {
        self.segment.file.sync_data()
    }

    /// Starts a new segment if the current one is full.
    fn rotate_if_full(&mut self, log: &Log) -> Result<(), AppendError> {
        let end = self.segment.used();
        if end < self.segment_bytes && self.segment.header.segment != self.ended {
            return Ok(());
        }
        // The shorter length is recorded first, because a start would otherwise take the truncation for a loss.
        self.is_recorded = false;
        self.record(log, end)?;
        // Release the unused preallocated space. Later writes use it, so a power failure must not take it back.
        self.segment.file.truncate(end)?;
        self.segment.file.sync_data().map_err(AppendError::Failed)?;
        (self.reserved, self.zeroed) = (end, 0);
        let next = self.segment.header.segment + 1;
        let header = new_segment_header(next, self.starts, self.next, end, self.random.as_ref());
        self.segment = log.add_segment(header, reserve_step(self.segment_bytes))?;
        self.reserved = self.segment.file.size()?;
        Ok(())
    }
}

/// The seal of a log whose next position is `next`.
pub(super) fn seal_header(next: u64) -> GroupHeader {
    GroupHeader { first: next, kind: GroupKind::Seal, payload_bytes: 0, payload_sum: 0, parity_bytes: 0 }
}

/// The batches of a group, without the changes that a later change in the group overwrites. A group is atomic, so
/// recovery can never observe the omitted changes. They are common, because every write to a bucket updates the row
/// that counts its usage.
fn last_changes(batches: &[(Position, Arc<Batch>)]) -> Vec<Batch> {
    let mut later_keys = BTreeSet::new();
    let mut filtered = vec![Batch::new(); batches.len()];
    for ((_, batch), filtered) in batches.iter().zip(&mut filtered).rev() {
        filtered.extend(batch.iter().rev().filter(|(key, _)| later_keys.insert(key)).cloned());
        filtered.reverse();
    }
    filtered
}

/// How far a segment is extended at a time.
pub(crate) fn reserve_step(segment_bytes: u64) -> u64 {
    RESERVE_STEP_BYTES.min(segment_bytes)
}

fn new_segment_header(
    segment: u64,
    starts: u64,
    first: u64,
    previous_bytes: u64,
    random: &dyn Random,
) -> SegmentHeader {
    let mut salt = [0; 16];
    random.fill(&mut salt);
    SegmentHeader { segment, salt, starts, first, previous_bytes }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::path::Path;

    use proptest::prelude::{any, prop_assert_eq, proptest};

    use super::*;
    use crate::log::{segment_number, segment_path};
    use crate::rows::Change;

    proptest! {
        #[test]
        fn a_group_has_the_last_change_of_each_key_and_no_other(rows in any::<[[(bool, bool, Option<u8>); 3]; 4]>()) {
            let row = |(a, b, value): (bool, bool, Option<u8>)| {
                let change = value.map_or(Change::Remove, |value| Change::Put(vec![value].into()));
                (Bytes::from(vec![u8::from(a), u8::from(b)]), change)
            };
            let group = rows.map(|batch| (Position::default(), Arc::new(batch.map(row).to_vec())));
            let filtered = last_changes(&group);
            let last: BTreeMap<_, _> = rows.concat().into_iter().map(row).collect();
            prop_assert_eq!((filtered.len(), filtered.concat().len()), (group.len(), last.len()));
            prop_assert_eq!(filtered.concat().into_iter().collect::<BTreeMap<_, _>>(), last);
        }

        #[test]
        fn segment_number_round_trips_through_file_name(number in any::<u64>()) {
            let path = segment_path(Path::new("log"), number);
            let name = path.file_name().and_then(|name| name.to_str()).unwrap();
            prop_assert_eq!(segment_number(name), Some(number));
        }
    }
}
