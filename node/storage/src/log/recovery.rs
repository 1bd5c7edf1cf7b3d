//! Reading the chain of segments at start.
//!
//! A power cut may tear the last group and the header of a segment just made; both are cut off, for nobody was told
//! about them. A group that was durable and is corrupt is [skipped or rebuilt](super::damage) if the keys that it changed are
//! known. Otherwise data is lost and the store does not open: a segment is missing or truncated, positions do not continue, or
//! unknown rows were changed.
//!
//! What is read need not be on the disk. Linux keeps in memory what a process wrote before it was killed, and what it wrote
//! before a sync failed; the latter counts as written, so that later syncs succeed without it. Nobody may be told of that, and
//! nothing written behind it, before it is written again: see [`secure_end`].

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;

use super::damage::{Content, Span};
use super::format::{
    BadHeader, GROUP_HEADER_BYTES, GroupHeader, GroupKind, RowRecord, SEGMENT_FORMAT, SEGMENT_HEADER_BYTES,
    SegmentHeader,
};
use super::parity::{CorruptRecord, Rebuilt};
use super::{Segment, segment_number, segment_path};
use crate::files::{FileHandle, Files, OpenFor};
use crate::folder::OpenError;
use crate::sync::{AtomicU64, Ordering};

/// How much is read at a time when looking for data behind the end.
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
    /// This segment and all later ones. The index already has the keys of all changes up to the position `indexed`.
    From { segment: u64, indexed: u64 },
    /// The last, to find the end; the index is known to be complete.
    LastSegment,
}

/// What the log says.
pub(crate) struct Recovered {
    pub segments: BTreeMap<u64, Arc<Segment>>,
    /// The newest position in it.
    pub last: u64,
    /// How often the store was opened.
    pub starts: u64,
    /// The keys of corrupt records that were read. Later records may have replaced them.
    pub corrupt: Vec<Bytes>,
    ending: Ending,
}

impl Recovered {
    /// Whether the log ends with a seal.
    pub(super) fn is_sealed(&self) -> bool {
        self.ending.is_sealed
    }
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
    pub segment: SegmentHeader,
    /// Position of its first batch.
    pub first: u64,
    /// Where in the segment its payload begins.
    pub start: u64,
    pub rows: Vec<RowRecord>,
    /// Rows that it changed to values that are lost.
    pub corrupt: Vec<CorruptRecord>,
}

/// The last segment that a loss affects, and a description.
pub(crate) type Loss = (u64, String);

pub(crate) type Visitor<'a> = dyn FnMut(Commit) -> Result<(), OpenError> + 'a;

/// The header of this segment, or of the oldest one if it was cleaned away; nothing where the chain ends before it.
pub(crate) fn header_from(files: &dyn Files, folder: &Path, segment: u64) -> Result<Option<SegmentHeader>, OpenError> {
    let reader = Reader::strict(files, folder);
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
    Reader::strict(files, folder).recover(scan, visit)
}

/// Like [`recover`], but continues past lost data, and also returns a description of each loss.
pub(crate) fn recover_remains(
    files: &dyn Files,
    folder: &Path,
    scan: Scan,
    visit: &mut Visitor<'_>,
) -> Result<(Recovered, Vec<Loss>), OpenError> {
    let reader = Reader {
        losses: Some(RefCell::default()),
        ..Reader::strict(files, folder)
    };
    let recovered = reader.recover(scan, visit)?;
    if let Some(last) = recovered.segments.values().next_back() {
        reader.check_behind(last, last.used())?;
    }
    Ok((recovered, reader.losses.unwrap_or_default().into_inner()))
}

/// The numbers of the segments in `folder`, in order.
pub(crate) fn segment_numbers(files: &dyn Files, folder: &Path) -> io::Result<Vec<u64>> {
    let names = match files.list(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        names => names?,
    };
    let mut numbers: Vec<u64> = names.iter().filter_map(|name| segment_number(name)).collect();
    numbers.sort_unstable();
    Ok(numbers)
}

/// Makes sure that all groups are on disk, once it is known that the log is the right one, and cuts off what the last append
/// left unfinished.
///
/// Only of the last group that can be unknown. Its segment is written again, to a file that owes nothing to writes that may
/// have failed, and then takes the old one's place; so the log is whole at every moment.
pub(crate) fn secure_end(files: &dyn Files, folder: &Path, recovered: &mut Recovered) -> Result<(), OpenError> {
    check_end(files, folder, recovered)?;
    let reader = Reader::strict(files, folder);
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
    last.map_or(Ok(()), |last| {
        Reader::strict(files, folder).check_behind(last, last.used())
    })
}

struct Reader<'a> {
    files: &'a dyn Files,
    folder: &'a Path,
    /// Collects the losses, if they are not to end the reading.
    losses: Option<RefCell<Vec<Loss>>>,
}

impl<'a> Reader<'a> {
    fn strict(files: &'a dyn Files, folder: &'a Path) -> Self {
        let losses = None;
        Reader { files, folder, losses }
    }

    fn recover(&self, scan: Scan, visit: &mut Visitor<'_>) -> Result<Recovered, OpenError> {
        let mut recovered = Recovered {
            segments: BTreeMap::new(),
            last: 0,
            starts: 0,
            corrupt: Vec::new(),
            ending: Ending::default(),
        };
        let numbers = self.chain()?;
        let last = numbers.last().copied();
        let (read_from, indexed) = match scan {
            Scan::Everything => (0, 0),
            Scan::From { segment, indexed } => (segment, indexed),
            Scan::LastSegment => (last.unwrap_or(0), u64::MAX),
        };
        for number in numbers {
            let may_be_torn = Some(number) == last && scan != Scan::LastSegment;
            let segment = self.open(number, may_be_torn)?;
            recovered
                .segments
                .extend(segment.map(|segment| (number, Arc::new(segment))));
        }
        let segments = recovered.segments.clone();
        for (&number, segment) in &segments {
            let successor = segments.get(&(number + 1)).map(|successor| &successor.header);
            let (bytes, expected) = (
                segment.used(),
                successor.map_or(0, |successor| successor.previous_bytes),
            );
            if bytes < expected {
                self.lost(
                    number,
                    &format!("the file was truncated from {expected} to {bytes} bytes"),
                )?;
            }
            recovered.last = segment.header.first - 1;
            recovered.starts = segment.header.starts;
            if number < read_from {
                continue;
            }
            let end = self.scan(segment, successor, indexed, &mut recovered, visit)?;
            segment.end.store(end, Ordering::Relaxed);
            if let Some(successor) = successor.filter(|successor| successor.first != recovered.last + 1) {
                let (from, to) = (recovered.last + 1, successor.first - 1);
                self.lost(number, &format!("commits {from} to {to} are missing at its end"))?;
            }
        }
        Ok(recovered)
    }

    fn io<T>(&self, result: io::Result<T>) -> Result<T, OpenError> {
        result.map_err(OpenError::io(self.folder))
    }

    /// Reports data that is lost from a segment.
    fn lost(&self, segment: u64, what: &str) -> Result<(), OpenError> {
        let what = format!("{segment:08}.log: {what}");
        let Some(losses) = &self.losses else {
            let folder = self.folder.to_owned();
            return Err(OpenError::Damaged { folder, what });
        };
        losses.borrow_mut().push((segment, what));
        Ok(())
    }

    /// The numbers of the segments, which follow one another.
    fn chain(&self) -> Result<Vec<u64>, OpenError> {
        let numbers = self.io(segment_numbers(self.files, self.folder))?;
        for pair in numbers.windows(2).filter(|pair| pair[0] + 1 != pair[1]) {
            match pair[1] - pair[0] - 2 {
                0 => self.lost(pair[0] + 1, "the file is missing")?,
                more => self.lost(pair[1] - 1, &format!("the file and the {more} before it are missing"))?,
            }
        }
        Ok(numbers)
    }

    /// Opens a segment, or removes it and answers nothing when it was still being made as the power went.
    fn open(&self, number: u64, may_be_torn: bool) -> Result<Option<Segment>, OpenError> {
        let path = segment_path(self.folder, number);
        let file = self.io(self.files.open(&path, OpenFor::Write))?;
        let head = self.io(file.read_at(0, SEGMENT_HEADER_BYTES))?;
        match SegmentHeader::decode_correcting(&head) {
            Ok(header) if header.segment == number && header.first > 0 => {
                let end = AtomicU64::new(self.io(file.size())?);
                Ok(Some(Segment {
                    header,
                    file,
                    end,
                    live: AtomicU64::new(0),
                }))
            }
            Ok(_) => self
                .lost(number, "the header does not match this segment")
                .map(|()| None),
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
            Err(BadHeader::Torn) => self.lost(number, "the header is corrupt").map(|()| None),
        }
    }

    /// Shows the segment's rows to `visit`; returns where its last durable group ends.
    fn scan(
        &self,
        segment: &Segment,
        successor: Option<&SegmentHeader>,
        indexed: u64,
        recovered: &mut Recovered,
        visit: &mut Visitor<'_>,
    ) -> Result<u64, OpenError> {
        let number = segment.header.segment;
        let mut offset = SEGMENT_HEADER_BYTES as u64;
        recovered.ending = Ending::default();
        loop {
            let (first, start) = (recovered.last + 1, offset + GROUP_HEADER_BYTES as u64);
            let group = self.io(segment.group(offset))?;
            let Span { end, next, content } = match &group {
                Some((header, _)) if header.first != first => {
                    let what = format!("commit {} at byte {offset} follows {}", header.first, recovered.last);
                    return self.lost(number, &what).map(|()| offset);
                }
                Some((header, payload)) => Span {
                    end: start + payload.len() as u64,
                    next: header.last() + 1,
                    content: match header.kind {
                        GroupKind::Seal => {
                            recovered.ending.is_sealed = true;
                            return Ok(offset);
                        }
                        GroupKind::Start { starts } => Content::Start(Some(starts)),
                        GroupKind::Rows { batches } => Content::decode(payload, batches),
                    },
                },
                None => match self.io(segment.damage_at(offset, first, successor))? {
                    Some(damage) => damage,
                    None => return Ok(offset),
                },
            };
            match content {
                Content::Start(starts) => recovered.starts = starts.map_or(recovered.starts + 1, u64::from),
                Content::Rows(Rebuilt { rows, corrupt }) => {
                    recovered
                        .corrupt
                        .extend(corrupt.iter().map(|record| record.key.clone()));
                    visit(Commit {
                        segment: segment.header,
                        first,
                        start,
                        rows,
                        corrupt,
                    })?;
                }
                Content::Unknown if next - 1 <= indexed => {}
                Content::Unknown => {
                    let what = format!("commits {first} to {} at byte {offset} are corrupt", next - 1);
                    self.lost(number, &what)?;
                }
            }
            recovered.last = next - 1;
            recovered.ending.group = group.map(|(header, payload)| (offset, header, payload));
            offset = end;
        }
    }

    /// Makes sure that behind `end` there is nothing but what the last, unfinished append may have left.
    fn check_behind(&self, segment: &Segment, end: u64) -> Result<(), OpenError> {
        if self.is_zero(segment.file.as_ref(), end)? {
            return Ok(());
        }
        match self.io(segment.header_after(end))? {
            None => Ok(()),
            Some((later, _)) => {
                let what = format!("the commit at byte {end} is missing, but a later one is at byte {later}");
                self.lost(segment.header.segment, &what)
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
