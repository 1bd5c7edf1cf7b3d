//! Reading past [groups](super::format) of the commit log that were durable and no longer match their checksums.
//!
//! A *group* is the unit of one append and one sync, and each of its batches has a *position* (a sequence number). A
//! later group header, or the next segment, proves that a group was durable: that distinguishes corruption from the
//! torn write of a power cut. Group headers are found by search. Their checksums are salted, so no object body can
//! imitate one.

use std::io;

use bytes::Bytes;

use super::format::{
    self, GROUP_HEADER_BYTES, GROUP_MAGIC, GroupHeader, GroupKind, RowRecord, SEGMENT_HEADER_BYTES, SegmentHeader,
};
use super::parity::{self, Rebuilt};
use super::{RecordLocation, Segment};

/// The read size when searching for a group header.
const SEARCH_BYTES: usize = 256 << 10;
/// An upper bound on the size of a group.
const GROUP_MAX_BYTES: u64 = 32 << 20;

/// A part of a segment, from the start of one group to the start of a later one.
pub(super) struct Span {
    /// The offset of the next group.
    pub(super) end: u64,
    /// The first position of the next group.
    pub(super) next: u64,
    pub(super) content: Content,
}

/// What a span holds.
pub(super) enum Content {
    /// One group of rows, all of whose keys are known.
    Rows(Rebuilt),
    /// The record that is appended each time the store is opened. It holds the number of openings, unless that number
    /// is corrupt.
    Start(Option<u32>),
    /// Changes of unknown rows.
    Unknown,
}

impl Content {
    /// The content of a payload that should be intact.
    pub(super) fn decode(payload: &Bytes, batches: u32) -> Self {
        let corrupt = Vec::new();
        format::decode_payload(payload, batches)
            .map_or(Content::Unknown, |rows| Content::Rows(Rebuilt { rows, corrupt }))
    }
}

impl Segment {
    /// Examines the unreadable group at `offset`, which should start with position `first`. Returns `None` if nothing
    /// proves that a group was durable there. `successor` is the header of the next segment.
    pub(super) fn damage_at(
        &self,
        offset: u64,
        first: u64,
        successor: Option<&SegmentHeader>,
    ) -> io::Result<Option<Span>> {
        let (end, next) = match (self.header_after(offset)?, successor) {
            (Some((end, header)), _) => (end, header.first),
            (None, Some(successor)) if successor.previous_bytes > 0 => (successor.previous_bytes, successor.first),
            (None, Some(successor)) => (self.file.size()?, successor.first),
            (None, None) => return Ok(None),
        };
        let start = offset + GROUP_HEADER_BYTES as u64;
        if next <= first || end < start {
            return Ok(None);
        }
        let header = GroupHeader::decode(&self.file.read_at(offset, GROUP_HEADER_BYTES)?, &self.header.salt);
        if let Some(header) = header.filter(|header| header.first == first && header.kind != GroupKind::Seal) {
            return Ok(Some(Span {
                end: start + u64::from(header.payload_bytes),
                next: header.last() + 1,
                content: self.rebuild(start, &header)?.map_or(Content::Unknown, Content::Rows),
            }));
        }
        // If only the header is corrupt, everything up to the next header is one payload.
        let content = match (end - start, u32::try_from(next - first)) {
            (0, Ok(1)) => Content::Start(None),
            (bytes @ 1..=GROUP_MAX_BYTES, Ok(batches)) => {
                Content::decode(&self.file.read_at(start, bytes as usize)?.into(), batches)
            }
            _ => Content::Unknown,
        };
        Ok(Some(Span { end, next, content }))
    }

    /// Rebuilds the corrupt record at `location` from the parity of its group, if that is possible.
    pub(super) fn rebuild_row(&self, location: RecordLocation) -> io::Result<Option<RowRecord>> {
        let Some((offset, header)) = self.header_before(u64::from(location.offset))? else {
            return Ok(None);
        };
        let start = offset + GROUP_HEADER_BYTES as u64;
        let mut rows = self.rebuild(start, &header)?.unwrap_or_default().rows.into_iter();
        Ok(rows.find(|row| start + row.offset as u64 == u64::from(location.offset)))
    }

    fn rebuild(&self, start: u64, header: &GroupHeader) -> io::Result<Option<Rebuilt>> {
        let GroupKind::Rows { batches } = header.kind else {
            return Ok(None);
        };
        let payload = self.read_durable(start, header.payload_bytes as usize)?;
        let is_complete = payload.len() == header.payload_bytes as usize;
        Ok(parity::rebuild(&payload, batches, header.parity_bytes).filter(|_| is_complete))
    }

    /// The first group header that starts after `offset`.
    pub(super) fn header_after(&self, offset: u64) -> io::Result<Option<(u64, GroupHeader)>> {
        let mut from = offset + 1;
        loop {
            // Windows overlap by the length of a header, so that none is cut in two.
            let window = self.file.read_at(from, SEARCH_BYTES + GROUP_HEADER_BYTES)?;
            let found = self.headers_in(&window, from).next();
            if found.is_some() || window.len() < SEARCH_BYTES + GROUP_HEADER_BYTES {
                return Ok(found);
            }
            from += SEARCH_BYTES as u64;
        }
    }

    /// The last group header that ends at or before `offset`.
    fn header_before(&self, offset: u64) -> io::Result<Option<(u64, GroupHeader)>> {
        let mut to = offset;
        while to > SEGMENT_HEADER_BYTES as u64 && offset - to < GROUP_MAX_BYTES {
            let from = to.saturating_sub((SEARCH_BYTES + GROUP_HEADER_BYTES) as u64);
            let window = self.read_durable(from, (to - from) as usize)?;
            if let Some(found) = self.headers_in(&window, from).next_back() {
                return Ok(Some(found));
            }
            to = to.saturating_sub(SEARCH_BYTES as u64);
        }
        Ok(None)
    }

    fn headers_in(&self, window: &[u8], from: u64) -> impl DoubleEndedIterator<Item = (u64, GroupHeader)> {
        let candidates = (0..window.len()).filter(|&at| window[at] == GROUP_MAGIC[0]);
        candidates
            .filter_map(move |at| Some((from + at as u64, GroupHeader::decode(&window[at..], &self.header.salt)?)))
    }
}
