//! Reading the chain of segments at start.
//!
//! A power cut may tear the last group and the header of a segment just made; both are cut off, for nobody was told
//! about them. Everything else that does not fit is damage, and the store refuses to open: a group that does not match
//! its checksum while a later one does, a segment missing in the middle, positions that do not continue.
//!
//! What is read need not be on the disk. Linux keeps in memory what a process wrote before it was killed, and what it wrote
//! before a sync failed; the latter counts as written, so that later syncs succeed without it. Nobody may be told of that, and
//! nothing written behind it, before it is written again: see [`secure_end`].

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;

use super::format::{
    self, BadHeader, GROUP_HEADER_BYTES, GROUP_MAGIC, GroupHeader, GroupKind, RowRecord, SEGMENT_FORMAT,
    SEGMENT_HEADER_BYTES, SegmentHeader,
};
use super::{Segment, segment_number, segment_path};
use crate::storage::files::{FileHandle, Files, OpenFor};
use crate::storage::folder::OpenError;
use crate::sync::AtomicU64;

/// How much is read at a time when looking for groups behind the end.
const SEARCH_BYTES: usize = 1 << 20;
/// How much is copied at a time when a segment is written again.
const COPY_BYTES: usize = 1 << 20;
/// What becomes the last segment when it is written again. A start that was cut short may leave it behind.
pub(crate) const FRESH_FILE: &str = "segment.new";

/// Which segments are read through.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scan {
    /// All, to rebuild the index.
    Everything,
    /// This one and all later ones, which have what the index lacks.
    From(u64),
    /// The last, to find the end; the index is known to be complete.
    LastSegment,
}

/// What the log says.
pub(crate) struct Recovered {
    pub(crate) segments: BTreeMap<u64, Arc<Segment>>,
    /// The newest position in it.
    pub(crate) last: u64,
    /// How often the store was opened.
    pub(crate) starts: u64,
    ending: Ending,
}

/// How the last segment ends.
#[derive(Default)]
struct Ending {
    /// The last group, and where it begins.
    group: Option<(u64, GroupHeader, Bytes)>,
    /// Whether it is on disk for certain. The groups before it are, or it would not have been written.
    is_sealed: bool,
}

/// The rows of one group.
pub(crate) struct Commit {
    pub(crate) segment: SegmentHeader,
    /// Position of its first batch.
    pub(crate) first: u64,
    /// Where in the segment its payload begins.
    pub(crate) start: u64,
    pub(crate) rows: Vec<RowRecord>,
}

pub(crate) type Visitor<'a> = dyn FnMut(Commit) -> Result<(), OpenError> + 'a;

/// The header of this segment, or of the oldest one if it was cleaned away; nothing where the chain ends before it.
pub(crate) fn header_from(files: &dyn Files, folder: &Path, segment: u64) -> Result<Option<SegmentHeader>, OpenError> {
    let reader = Reader { files, folder };
    let Some(number) = reader.chain()?.into_iter().find(|number| *number >= segment) else {
        return Ok(None);
    };
    Ok(reader.open(number, false)?.map(|segment| segment.header))
}

/// Reads the chain in `folder` and shows every row read to `visit`. Nothing may be appended before [`secure_end`].
pub(crate) fn recover(
    files: &dyn Files,
    folder: &Path,
    scan: Scan,
    visit: &mut Visitor<'_>,
) -> Result<Recovered, OpenError> {
    let reader = Reader { files, folder };
    let mut recovered = Recovered {
        segments: BTreeMap::new(),
        last: 0,
        starts: 0,
        ending: Ending::default(),
    };
    let numbers = reader.chain()?;
    let read_from = match scan {
        Scan::Everything => 0,
        Scan::From(segment) => segment,
        Scan::LastSegment => numbers.last().copied().unwrap_or(0),
    };
    for (index, &number) in numbers.iter().enumerate() {
        let is_last = index + 1 == numbers.len();
        let may_be_torn = is_last && scan != Scan::LastSegment;
        let Some(mut segment) = reader.open(number, may_be_torn)? else {
            break;
        };
        let header = segment.header;
        if index > 0 && number > read_from && header.first != recovered.last + 1 {
            let what = format!(
                "commits {} to {} are missing before it",
                recovered.last + 1,
                header.first - 1
            );
            return Err(reader.damaged(number, &what));
        }
        recovered.last = header.first - 1;
        recovered.starts = header.starts;
        if number >= read_from {
            let end = reader.scan(&segment, &mut recovered, visit)?;
            segment.end = AtomicU64::new(end);
        }
        recovered.segments.insert(number, Arc::new(segment));
    }
    Ok(recovered)
}

/// Makes sure that all groups are on disk, once it is known that the log is the right one, and cuts off what the last append
/// left unfinished.
///
/// Only of the last group that can be unknown. Its segment is written again, to a file that owes nothing to writes that may
/// have failed, and then takes the old one's place; so the log is whole at every moment.
pub(crate) fn secure_end(files: &dyn Files, folder: &Path, recovered: &mut Recovered) -> Result<(), OpenError> {
    check_end(files, folder, recovered)?;
    let reader = Reader { files, folder };
    let Some((&number, last)) = recovered.segments.last_key_value() else {
        return Ok(());
    };
    if !recovered.ending.is_sealed {
        let again = reader.write_again(last, &recovered.ending)?;
        recovered.segments.insert(number, Arc::new(again));
    }
    Ok(())
}

/// Makes sure that the log ends where it was cut off, and was not damaged there.
pub(crate) fn check_end(files: &dyn Files, folder: &Path, recovered: &Recovered) -> Result<(), OpenError> {
    let last = recovered.segments.values().next_back();
    last.map_or(Ok(()), |last| Reader { files, folder }.check_behind(last, last.used()))
}

struct Reader<'a> {
    files: &'a dyn Files,
    folder: &'a Path,
}

impl Reader<'_> {
    fn io<T>(&self, result: io::Result<T>) -> Result<T, OpenError> {
        result.map_err(OpenError::io(self.folder))
    }

    fn damaged(&self, segment: u64, what: &str) -> OpenError {
        let file = segment_path(self.folder, segment);
        let file = file.file_name().unwrap_or_default().to_string_lossy();
        OpenError::Damaged {
            folder: self.folder.to_owned(),
            what: format!("{file}: {what}"),
        }
    }

    /// The numbers of the segments, which follow one another.
    fn chain(&self) -> Result<Vec<u64>, OpenError> {
        let names = self.io(self.files.list(self.folder))?;
        let mut numbers: Vec<u64> = names.iter().filter_map(|name| segment_number(name)).collect();
        numbers.sort_unstable();
        match numbers.windows(2).find(|pair| pair[0] + 1 != pair[1]) {
            Some(pair) => Err(self.damaged(pair[0] + 1, "the file is missing")),
            None => Ok(numbers),
        }
    }

    /// Opens a segment, or removes it and answers nothing when it was still being made as the power went.
    fn open(&self, number: u64, may_be_torn: bool) -> Result<Option<Segment>, OpenError> {
        let path = segment_path(self.folder, number);
        let file = self.io(self.files.open(&path, OpenFor::Write))?;
        let head = self.io(file.read_at(0, SEGMENT_HEADER_BYTES))?;
        match SegmentHeader::decode(&head) {
            Ok(header) if header.segment == number && header.first > 0 => {
                let end = AtomicU64::new(self.io(file.size())?);
                Ok(Some(Segment {
                    header,
                    file,
                    end,
                    live: AtomicU64::new(0),
                }))
            }
            Ok(_) => Err(self.damaged(number, "the file belongs elsewhere")),
            Err(BadHeader::Newer(found)) => Err(OpenError::Newer {
                folder: self.folder.to_owned(),
                found,
                known: SEGMENT_FORMAT,
            }),
            // Groups are only written behind a header that is on disk.
            Err(BadHeader::Torn) if may_be_torn && self.is_zero(file.as_ref(), SEGMENT_HEADER_BYTES as u64)? => {
                self.io(self.files.remove(&path))?;
                self.io(self.files.sync_folder(self.folder))?;
                Ok(None)
            }
            Err(BadHeader::Torn) => Err(self.damaged(number, "the header is not what was written")),
        }
    }

    /// Shows the segment's rows to `visit`; returns where its last whole group ends.
    fn scan(&self, segment: &Segment, recovered: &mut Recovered, visit: &mut Visitor<'_>) -> Result<u64, OpenError> {
        let number = segment.header.segment;
        let mut offset = SEGMENT_HEADER_BYTES as u64;
        recovered.ending = Ending::default();
        while let Some((header, payload)) = self.io(segment.group(offset))? {
            if header.first != recovered.last + 1 {
                let what = format!("commit {} at byte {offset} follows {}", header.first, recovered.last);
                return Err(self.damaged(number, &what));
            }
            let start = offset + GROUP_HEADER_BYTES as u64;
            match header.kind {
                GroupKind::Seal => {
                    recovered.ending.is_sealed = true;
                    break;
                }
                GroupKind::Start { starts } => recovered.starts = u64::from(starts),
                GroupKind::Rows { batches } => {
                    let rows = format::decode_payload(&payload, batches)
                        .ok_or_else(|| self.damaged(number, &format!("the rows at byte {start} cannot be read")))?;
                    visit(Commit {
                        segment: segment.header,
                        first: header.first,
                        start,
                        rows,
                    })?;
                }
            }
            recovered.last = header.last();
            let next = start + payload.len() as u64;
            recovered.ending.group = Some((offset, header, payload));
            offset = next;
        }
        Ok(offset)
    }

    /// Makes sure that behind `end` there is nothing but what the last, unfinished append may have left.
    fn check_behind(&self, segment: &Segment, end: u64) -> Result<(), OpenError> {
        if self.is_zero(segment.file.as_ref(), end)? {
            return Ok(());
        }
        match self.later_group(segment, end)? {
            None => Ok(()),
            Some(later) => {
                let what = format!(
                    "the commit at byte {end} is not what was written, but the one at byte {later} is, \
                     which was written after it was on disk"
                );
                Err(self.damaged(segment.header.segment, &what))
            }
        }
    }

    /// Puts a new file in the place of the last segment, with the same groups.
    fn write_again(&self, old: &Segment, ending: &Ending) -> Result<Segment, OpenError> {
        let fresh = self.folder.join(FRESH_FILE);
        let file = self.io(self.files.open(&fresh, OpenFor::Create))?;
        let written = copy(old, ending, file.as_ref()).and_then(|()| file.sync_data());
        if written.is_err() {
            // It may have taken the last room. Whether it could be removed does not matter: the next start removes it.
            let _ = self.files.remove(&fresh);
        }
        self.io(written)?;
        let path = segment_path(self.folder, old.header.segment);
        self.io(self.files.rename(&fresh, &path))?;
        self.io(self.files.sync_folder(self.folder))?;
        Ok(Segment {
            header: old.header,
            file,
            end: AtomicU64::new(old.used()),
            live: AtomicU64::new(old.live()),
        })
    }

    /// Where behind the torn group at `torn` another group begins.
    fn later_group(&self, segment: &Segment, torn: u64) -> Result<Option<u64>, OpenError> {
        let mut offset = torn + 1;
        loop {
            // Windows overlap by a header, so that none is cut in two.
            let window = self.io(segment.file.read_at(offset, SEARCH_BYTES + GROUP_HEADER_BYTES))?;
            let starts = (0..window.len()).filter(|&at| window[at..].starts_with(&GROUP_MAGIC));
            for at in starts {
                if GroupHeader::decode(&window[at..], &segment.header.salt).is_some() {
                    return Ok(Some(offset + at as u64));
                }
            }
            if window.len() < SEARCH_BYTES + GROUP_HEADER_BYTES {
                return Ok(None);
            }
            offset += SEARCH_BYTES as u64;
        }
    }

    fn is_zero(&self, file: &dyn FileHandle, from: u64) -> Result<bool, OpenError> {
        let mut offset = from;
        loop {
            let data = self.io(file.read_at(offset, SEARCH_BYTES))?;
            if data.iter().any(|&byte| byte != 0) {
                return Ok(false);
            }
            if data.len() < SEARCH_BYTES {
                return Ok(true);
            }
            offset += SEARCH_BYTES as u64;
        }
    }
}

/// Copies a segment. What may be in the page cache alone, its header and its last group, is written as it was when it was
/// checked: the cache may have lost it since.
fn copy(segment: &Segment, ending: &Ending, to: &dyn FileHandle) -> io::Result<()> {
    to.reserve(segment.used())?;
    to.write_at(0, &segment.header.encode())?;
    let Some((last, header, payload)) = &ending.group else {
        return Ok(());
    };
    let mut offset = SEGMENT_HEADER_BYTES as u64;
    while offset < *last {
        let piece = usize::try_from(last - offset).map_or(COPY_BYTES, |left| left.min(COPY_BYTES));
        let data = segment.file.read_at(offset, piece)?;
        if data.len() < piece {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        to.write_at(offset, &data)?;
        offset += piece as u64;
    }
    to.write_at(offset, &header.encode(&segment.header.salt))?;
    to.write_at(offset + GROUP_HEADER_BYTES as u64, payload)
}
