//! Corrupt records in the log: finding them, rewriting those that can be recovered, and listing the others.
//!
//! The index knows the key of every record that is still needed, so corruption affects only the rows that it hits. A
//! small value is recovered from the index, and others from the parity record of their group (`log/parity.rs`) if
//! possible. The key of a value that cannot be recovered is listed in the table
//! [`CORRUPT_KEYS`](trellis_env::tags::table::CORRUPT_KEYS), from which the replica repairs it.

use bytes::Bytes;

use trellis_env::tags::table::INLINE_BODIES;

use super::clean::{COPY_BYTES, Candidate};
use super::{Engine, RowsError, WriteAdmission};
use crate::cold;
use crate::index::Entry;
use crate::log::format::{GROUP_HEADER_BYTES, GroupKind, SEGMENT_HEADER_BYTES};
use crate::log::{LogRead, Segment};
use crate::rows::{CORRUPT_VALUE, Change, KEYS_END, Verification, corrupt_key};

/// The number of index entries that one step examines. A *sweep* searches the index for the rows of some segments.
const SWEEP_ROWS: usize = 4096;

/// Index entries, and the key at which the sweep continues.
type SweepPage = (Vec<(Bytes, Entry)>, Option<Bytes>);

/// What the cleaning of a segment does with a live row whose value cannot be read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum UnreadableRows {
    /// It records the loss, because writes depend on the segment's space.
    Discard,
    /// It fails. The cause may be temporary, and an operator may still want to recover the bytes.
    Keep,
}

impl Engine {
    /// Adds the key to the table of corrupt keys, and returns the error for reads of it.
    pub(super) fn report_corrupt(&self, key: &[u8], reason: &str) -> RowsError {
        let list_key = corrupt_key(key);
        let is_listed = self.get(&list_key).is_ok_and(|row| row.value.is_some());
        // After a miss, the row's parity or its entry in the list may be unread, so the next attempt decides.
        if let Err(miss) = cold::check() {
            return miss;
        }
        if !is_listed && let Ok(mut table) = self.open_table() {
            tracing::error!(key = %key.escape_ascii(), why = reason, "a row is corrupt; check the disk");
            // A full disk has no space for the entry. The next read or scrub of the row then reports it again.
            if table.admission != WriteAdmission::Nothing {
                table.dirty.copy(vec![(list_key, Change::Put(Bytes::new()))]);
                self.to_write.notify_one();
            }
        }
        RowsError::Corrupt
    }

    /// Verifies the next part of the log. Returns the bytes read, or `None` when the pass is complete.
    pub(crate) fn verify(&self, pass: &mut Verification) -> Result<Option<u64>, RowsError> {
        drop(self.open_table()?);
        let segments = self.log.segments();
        // Segments that are started during the pass belong to the next one, so that a pass ends under load.
        let last = segments.last().map_or(0, |last| last.header.segment);
        let remaining = pass.segment..=*pass.last_segment.get_or_insert(last);
        let is_remaining = |segment: &&std::sync::Arc<Segment>| remaining.contains(&segment.header.segment);
        let bytes: u64 = segments.iter().filter(is_remaining).map(|segment| segment.used()).sum();
        let current = segments.iter().find(is_remaining);
        pass.remaining_bytes = bytes.saturating_sub(pass.offset);
        match current {
            Some(segment) => Ok(Some(self.verify_groups(segment, pass))),
            None if pass.damaged.is_empty() => Ok(None),
            None => self.verify_rows(pass).map(Some),
        }
    }

    fn verify_groups(&self, segment: &Segment, pass: &mut Verification) -> u64 {
        let number = segment.header.segment;
        if (pass.segment, pass.offset) < (number, SEGMENT_HEADER_BYTES as u64) {
            (pass.segment, pass.offset) = (number, SEGMENT_HEADER_BYTES as u64);
            pass.next = segment.header.first;
        }
        // Look up the successor before reading the length, because a segment with a successor no longer grows.
        let successor = self.log.segment(number + 1).map(|successor| successor.header.first);
        let start = pass.offset;
        let end = segment.used();
        while pass.offset < end && successor != Some(pass.next) {
            if pass.offset - start >= COPY_BYTES as u64 {
                return pass.offset - start;
            }
            match segment.group(pass.offset) {
                Ok(Some((header, _))) if header.kind != GroupKind::Seal => {
                    pass.offset += GROUP_HEADER_BYTES as u64 + u64::from(header.payload_bytes);
                    pass.next = header.last() + 1;
                }
                Ok(_) | Err(_) => break,
            }
        }
        if successor.map_or(pass.offset < end, |first| first != pass.next) {
            tracing::warn!(segment = number, offset = pass.offset, "a log segment is corrupt; checking its rows");
            pass.damaged.insert(number);
        }
        let bytes_read = pass.offset - start;
        (pass.segment, pass.offset) = (number + 1, 0);
        bytes_read
    }

    /// Checks the next rows of the damaged segments one by one.
    fn verify_rows(&self, pass: &mut Verification) -> Result<u64, RowsError> {
        let (entries, next) = self.sweep(&pass.key, |segment| pass.damaged.contains(&segment))?;
        let mut rewrites = Vec::new();
        let mut bytes = 0;
        for (key, entry) in entries {
            bytes += u64::from(entry.location.bytes);
            let value = match (self.log.read(entry.location, &key), entry.value) {
                (Ok(LogRead::Value(_) | LogRead::Moved), _) => continue,
                (Ok(LogRead::Rebuilt(value)), _) | (Ok(LogRead::Corrupt(_)), Some(value)) => value,
                (Ok(LogRead::Corrupt(reason)), None) => {
                    self.report_corrupt(&key, &reason);
                    continue;
                }
                (Err(error), _) => return Err(self.fail(error)),
            };
            rewrites.push((key, Change::Put(value), entry.location));
        }
        self.rewrite_rows(rewrites)?;
        match next {
            Some(next) => pass.key = next,
            None => pass.damaged.clear(),
        }
        Ok(bytes)
    }

    /// Returns the changes that move the next rows out of a corrupt segment, and the key at which to continue. A lost
    /// value is replaced by the placeholder `CORRUPT_VALUE`, because the row must not become absent. A lost inline body
    /// (the content of a small object) is removed, because older releases would serve the placeholder as the object's
    /// content; the row's metadata shows that the body is missing.
    pub(super) fn rescue_rows(
        &self,
        segment: u64,
        from: &[u8],
        unreadable: UnreadableRows,
    ) -> Result<(Vec<Candidate>, Option<Bytes>), RowsError> {
        let (entries, next) = self.sweep(from, |number| number == segment)?;
        let mut candidates = Vec::with_capacity(entries.len());
        for (key, entry) in entries {
            let change = match self.load(&key, &entry) {
                Ok(Some(value)) => Change::Put(value),
                Ok(None) => continue,
                Err(error) if unreadable == UnreadableRows::Keep => return Err(error),
                Err(RowsError::Corrupt) if key.first() == Some(&INLINE_BODIES) => Change::Remove,
                Err(RowsError::Corrupt) => Change::Put(Bytes::from_static(CORRUPT_VALUE)),
                Err(error) => return Err(error),
            };
            candidates.push((key, change, entry.location));
        }
        Ok((candidates, next))
    }

    /// The next index entries from `from` on that point into the selected segments.
    fn sweep(&self, from: &[u8], is_selected: impl Fn(u64) -> bool) -> Result<SweepPage, RowsError> {
        let entries = self.read(|| self.with_index(|index| index.range(from, &KEYS_END, SWEEP_ROWS + 1)))?;
        let mut selected = Vec::new();
        let mut bytes = 0;
        for (number, (key, entry)) in entries.into_iter().enumerate() {
            if number == SWEEP_ROWS || bytes >= COPY_BYTES {
                return Ok((selected, Some(key)));
            }
            if is_selected(entry.location.segment) {
                bytes += entry.location.bytes as usize;
                selected.push((key, entry));
            }
        }
        Ok((selected, None))
    }
}
