//! Adds metadata to the index entries that earlier releases wrote without it.
//!
//! The converter reads the log in order, and appends those rows again, as the cleaner does. The indexer then stores
//! them with their values. The index's manifest records the progress after each segment. Until a row is converted,
//! reads load it from the log.

use std::time::Duration;

use bytes::Bytes;

use super::clean::{COPY_BYTES, READ_BYTES};
use super::{Engine, Position, RowsError, State, Step, Table, WriteAdmission};
use crate::index::SMALL_VALUE_MAX_BYTES;
use crate::log::format::{self, GROUP_HEADER_BYTES, GroupHeader, GroupKind, SEGMENT_HEADER_BYTES};
use crate::log::{RecordLocation, Segment};
use crate::rows::Change;

/// The progress within one segment. The default is the start of the conversion.
#[derive(Default)]
pub(crate) struct Conversion {
    segment: u64,
    /// The offset of the next group.
    offset: u64,
    /// The position of the latest batch of copies.
    copied: Position,
}

impl Engine {
    /// Whether the index may have entries that lack their metadata.
    pub(crate) fn needs_conversion(&self) -> bool {
        !self.index.unconverted().is_empty()
    }

    /// Converts the next rows. It stalls until earlier copies are indexed, and while the disk is nearly full.
    pub(crate) fn convert_step(&self, conversion: &mut Conversion) -> Result<Step, RowsError> {
        let unconverted = self.index.unconverted();
        if unconverted.is_empty() {
            return Ok(Step::Idle);
        }
        let indexed = self.open_table()?.dirty.indexed();
        if indexed < conversion.copied || self.admission() != WriteAdmission::Everything {
            return Ok(Step::Stalled);
        }
        let mut segments = self.log.segments().into_iter();
        let next = match segments.find(|segment| unconverted.contains(&segment.header.segment)) {
            None => unconverted.end,
            Some(segment) => match self.convert_groups(&segment, conversion) {
                Ok(Step::Idle) => segment.header.segment + 1,
                Err(RowsError::Full { .. }) => return Ok(Step::Stalled),
                step => return step,
            },
        };
        // The conversion removes nothing itself: the old records become garbage once their durable copies are indexed.
        self.with_index(|index| index.record_conversion(next))?;
        Ok(Step::Worked)
    }

    /// Copies the unconverted rows of the next groups. It is idle at the end of the segment, and at a group that cannot
    /// be read. The scrub reports such a group, and the rows after it are converted when the segment is cleaned.
    fn convert_groups(&self, segment: &Segment, conversion: &mut Conversion) -> Result<Step, RowsError> {
        if conversion.segment != segment.header.segment {
            (conversion.segment, conversion.offset) = (segment.header.segment, SEGMENT_HEADER_BYTES as u64);
        }
        let mut candidates = Vec::new();
        let mut bytes = 0;
        let mut offset = conversion.offset;
        while bytes < COPY_BYTES
            && offset < segment.used().min(conversion.offset + READ_BYTES)
            && let Ok(Some((header, payload))) = segment.group(offset)
            && header.kind != GroupKind::Seal
        {
            offset += GROUP_HEADER_BYTES as u64;
            for (key, value, location) in self.wide_rows(segment, offset, &header, &payload) {
                bytes += value.len();
                let entry = self.with_index(|index| index.get(&key))?;
                if entry.is_some_and(|entry| entry.location == location && entry.value.is_none()) {
                    let change = Change::Put(Bytes::copy_from_slice(&value));
                    candidates.push((Bytes::copy_from_slice(&key), change, location));
                }
            }
            offset += u64::from(header.payload_bytes);
        }
        if offset == conversion.offset {
            return Ok(Step::Idle);
        }
        (conversion.copied, conversion.offset) = (self.rewrite_rows(candidates)?, offset);
        Ok(Step::Worked)
    }

    /// The rows of a group whose values only this release stores in the index. The payload is at `start`.
    fn wide_rows(
        &self,
        segment: &Segment,
        start: u64,
        header: &GroupHeader,
        payload: &Bytes,
    ) -> Vec<(Bytes, Bytes, RecordLocation)> {
        let GroupKind::Rows { batches } = header.kind else {
            return Vec::new();
        };
        let rows = format::decode_payload(payload, batches).into_iter().flatten();
        let wide_rows = rows.filter_map(|row| {
            let value = row.change.into_value().filter(|value| value.len() > SMALL_VALUE_MAX_BYTES)?;
            let location = RecordLocation::new(segment.header.segment, start, row.offset, row.bytes).ok()?;
            let value = self.index.entry(&row.key, location, &value).value?;
            Some((row.key, value, location))
        });
        wide_rows.collect()
    }

    /// Waits for `duration`, or until the store closes.
    pub(crate) fn pause(&self, duration: Duration) {
        let is_open = |table: &mut Table| table.state == State::Open;
        let table = self.capacity_changed.wait_timeout_while(self.table.lock(), duration, is_open);
        drop(table);
    }
}
