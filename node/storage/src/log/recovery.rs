//! Reads the commit log's chain of segments at startup. [`super::format`] defines groups, seals and positions.
//!
//! A power failure can tear the last group, or the header of a new segment. Neither was acknowledged, so both are
//! discarded. A corrupt group that was durable is [skipped or rebuilt](super::damage) if the keys that it changed are
//! known. Otherwise data is lost and the store does not open: a segment is missing or truncated, positions have a gap,
//! or unknown rows were changed.
//!
//! Readable data is not necessarily durable. The page cache keeps the writes of a killed process, and also writes whose
//! sync failed, which later syncs skip. Such data must be rewritten before it is served or appended to: see
//! [`make_end_durable`].

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;

use super::damage::{Content, Span};
use super::extent::Extent;
use super::format::{
    BadHeader, GROUP_HEADER_BYTES, GroupHeader, GroupKind, RowRecord, SEGMENT_FORMAT, SEGMENT_HEADER_BYTES,
    SegmentHeader,
};
use super::parity::{CorruptRecord, Rebuilt};
use super::tail::seal_header;
use super::{Segment, segment_number, segment_path};
use crate::data_dir::OpenError;
use crate::files::{FileHandle, Files, OpenFor, parent, remove_leftover};
use crate::sync::{AtomicU64, Ordering};

/// The read size when searching for data after the end of the log.
const SEARCH_BYTES: usize = 1 << 20;
/// The chunk size when rewriting a segment.
const COPY_BYTES: usize = 1 << 20;
/// The temporary file to which the last segment is rewritten. An interrupted start may leave it behind.
pub(crate) const TEMP_SEGMENT_FILE: &str = "segment.new";

/// Which segments are read in full.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scan {
    /// All, to rebuild the index.
    Everything,
    /// This segment and all later ones. The index already has the keys of all changes up to the position `indexed`.
    From { segment: u64, indexed: u64 },
    /// The last, to find the end; the index is known to be complete.
    LastSegment,
}

/// The result of reading the log.
pub(crate) struct Recovered {
    pub segments: BTreeMap<u64, Arc<Segment>>,
    /// The newest position in the log.
    pub last: u64,
    /// The number of times that the store has been opened.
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
    /// The last group and its offset, unless it is corrupt.
    group: Option<(u64, GroupHeader, Bytes)>,
    /// Whether that group is known to be durable. Earlier groups always are, or it would not have been written.
    is_sealed: bool,
}

/// The rows of one group.
pub(crate) struct Commit {
    pub segment: SegmentHeader,
    /// Position of its first batch.
    pub first: u64,
    /// The offset of its payload in the segment.
    pub start: u64,
    pub rows: Vec<RowRecord>,
    /// Its records whose values are lost.
    pub corrupt: Vec<CorruptRecord>,
}

/// The last segment that a loss affects, and a description.
pub(crate) type Loss = (u64, String);

pub(crate) type Visitor<'a> = dyn FnMut(Commit) -> Result<(), OpenError> + 'a;

/// The header of the first remaining segment at or after `segment`, if there is one.
pub(crate) fn header_from(files: &dyn Files, dir: &Path, segment: u64) -> Result<Option<SegmentHeader>, OpenError> {
    let reader = Reader::strict(files, dir);
    let chain = reader.chain(reader.recorded_oldest()?)?;
    let Some(number) = chain.into_iter().find(|number| *number >= segment) else {
        return Ok(None);
    };
    Ok(reader.open(number, false)?.map(|segment| segment.header))
}

/// Reads the chain in `dir`, without its [cleaned](super::extent) segments, and passes each commit to `visit`. Nothing
/// may be appended before [`make_end_durable`].
pub(crate) fn recover(
    files: &dyn Files,
    dir: &Path,
    scan: Scan,
    visit: &mut Visitor<'_>,
) -> Result<Recovered, OpenError> {
    let reader = Reader::strict(files, dir);
    reader.recover(reader.recorded_oldest()?, scan, visit)
}

/// Like [`recover`], but starts at the segment `oldest`, continues past lost data, and also describes each loss.
pub(crate) fn recover_remains(
    files: &dyn Files,
    dir: &Path,
    oldest: u64,
    scan: Scan,
    visit: &mut Visitor<'_>,
) -> Result<(Recovered, Vec<Loss>), OpenError> {
    let reader = Reader { losses: Some(RefCell::default()), ..Reader::strict(files, dir) };
    let recovered = reader.recover(oldest, scan, visit)?;
    if let Some(last) = recovered.segments.values().next_back() {
        reader.check_after_end(last, last.used())?;
    }
    Ok((recovered, reader.losses.unwrap_or_default().into_inner()))
}

/// The numbers of the segments in `dir`, in order.
pub(crate) fn segment_numbers(files: &dyn Files, dir: &Path) -> io::Result<Vec<u64>> {
    let names = match files.list(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        names => names?,
    };
    let mut numbers: Vec<u64> = names.iter().filter_map(|name| segment_number(name)).collect();
    numbers.sort_unstable();
    Ok(numbers)
}

/// Removes the files of the cleaned segments before `oldest`. Call this only after the log has opened without them.
pub(crate) fn remove_cleaned(files: &dyn Files, dir: &Path, oldest: u64) -> io::Result<()> {
    let mut cleaned = segment_numbers(files, dir)?;
    cleaned.retain(|number| *number < oldest);
    if cleaned.is_empty() {
        return Ok(());
    }
    tracing::info!(count = cleaned.len(), "removing log segments that were already compacted");
    for number in cleaned {
        remove_leftover(files, &segment_path(dir, number))?;
    }
    files.sync_dir(dir)
}

/// Makes all groups durable, and discards an unfinished append. Call this only after the log has passed its checks.
///
/// Only the last group can be in doubt. Its segment is copied to a new file, which no failed write can have affected,
/// and that file atomically replaces the old one.
pub(crate) fn make_end_durable(files: &dyn Files, dir: &Path, recovered: &mut Recovered) -> Result<(), OpenError> {
    check_end(files, dir, recovered)?;
    let reader = Reader::strict(files, dir);
    let Some((&number, last)) = recovered.segments.last_key_value() else {
        return Ok(());
    };
    if !recovered.ending.is_sealed {
        let rewritten = reader.rewrite(last, &recovered.ending, recovered.last + 1)?;
        recovered.segments.insert(number, Arc::new(rewritten));
    }
    Ok(())
}

/// Checks that no intact group follows the end of the log, which would indicate corruption instead of a torn write.
pub(crate) fn check_end(files: &dyn Files, dir: &Path, recovered: &Recovered) -> Result<(), OpenError> {
    let last = recovered.segments.values().next_back();
    last.map_or(Ok(()), |last| Reader::strict(files, dir).check_after_end(last, last.used()))
}

struct Reader<'a> {
    files: &'a dyn Files,
    dir: &'a Path,
    /// If set, losses are collected here instead of causing an error.
    losses: Option<RefCell<Vec<Loss>>>,
}

impl<'a> Reader<'a> {
    fn strict(files: &'a dyn Files, dir: &'a Path) -> Self {
        let losses = None;
        Reader { files, dir, losses }
    }

    fn recover(&self, oldest: u64, scan: Scan, visit: &mut Visitor<'_>) -> Result<Recovered, OpenError> {
        let mut recovered =
            Recovered { segments: BTreeMap::new(), last: 0, starts: 0, corrupt: Vec::new(), ending: Ending::default() };
        let numbers = self.chain(oldest)?;
        let last = numbers.last().copied();
        let (read_from, indexed) = match scan {
            Scan::Everything => (0, 0),
            Scan::From { segment, indexed } => (segment, indexed),
            Scan::LastSegment => (last.unwrap_or(0), u64::MAX),
        };
        for number in numbers {
            let may_be_torn = Some(number) == last && scan != Scan::LastSegment;
            let segment = self.open(number, may_be_torn)?;
            recovered.segments.extend(segment.map(|segment| (number, Arc::new(segment))));
        }
        let segments = recovered.segments.clone();
        for (&number, segment) in &segments {
            let successor = segments.get(&(number + 1)).map(|successor| &successor.header);
            let bytes = segment.used();
            let expected = successor.map_or(0, |successor| successor.previous_bytes);
            if bytes < expected {
                self.report_loss(number, &format!("the file was truncated from {expected} to {bytes} bytes"))?;
            }
            recovered.last = segment.header.first - 1;
            recovered.starts = segment.header.starts;
            if number < read_from {
                continue;
            }
            let end = self.scan(segment, successor, indexed, &mut recovered, visit)?;
            segment.end.store(end, Ordering::Relaxed);
            if let Some(successor) = successor.filter(|successor| successor.first != recovered.last + 1) {
                let from = recovered.last + 1;
                let to = successor.first - 1;
                self.report_loss(number, &format!("commits {from} to {to} are missing at its end"))?;
            }
        }
        Ok(recovered)
    }

    fn io<T>(&self, result: io::Result<T>) -> Result<T, OpenError> {
        result.map_err(OpenError::io(self.dir))
    }

    /// Reports data that is lost from a segment.
    fn report_loss(&self, segment: u64, description: &str) -> Result<(), OpenError> {
        let description = format!("{segment:08}.log: {description}");
        let Some(losses) = &self.losses else {
            let dir = self.dir.to_owned();
            return Err(OpenError::Damaged { directory: dir, what: description });
        };
        losses.borrow_mut().push((segment, description));
        Ok(())
    }

    fn recorded_oldest(&self) -> Result<u64, OpenError> {
        self.io(Extent::read_oldest(self.files, parent(self.dir)))
    }

    /// The numbers of the segments from `oldest` on. A gap is reported as a loss.
    fn chain(&self, oldest: u64) -> Result<Vec<u64>, OpenError> {
        let mut numbers = self.io(segment_numbers(self.files, self.dir))?;
        numbers.retain(|number| *number >= oldest);
        for pair in numbers.windows(2).filter(|pair| pair[0] + 1 != pair[1]) {
            match pair[1] - pair[0] - 2 {
                0 => self.report_loss(pair[0] + 1, "the file is missing")?,
                earlier => {
                    self.report_loss(pair[1] - 1, &format!("the file and the {earlier} before it are missing"))?
                }
            }
        }
        Ok(numbers)
    }

    /// Opens a segment. If a power failure interrupted its creation, removes it and returns `None`.
    fn open(&self, number: u64, may_be_torn: bool) -> Result<Option<Segment>, OpenError> {
        let path = segment_path(self.dir, number);
        let file = self.io(self.files.open(&path, OpenFor::Write))?;
        let header_bytes = self.io(file.read_at(0, SEGMENT_HEADER_BYTES))?;
        match SegmentHeader::decode_correcting(&header_bytes) {
            Ok(header) if header.segment == number && header.first > 0 => {
                let end = AtomicU64::new(self.io(file.size())?);
                Ok(Some(Segment { header, file, end, live: AtomicU64::new(0), framing: AtomicU64::new(0) }))
            }
            Ok(_) => self.report_loss(number, "the header does not match this segment").map(|()| None),
            Err(BadHeader::Newer(format)) => {
                Err(OpenError::Newer { directory: self.dir.to_owned(), found: format, known: SEGMENT_FORMAT })
            }
            // Groups are written only after the header is durable, and this file has only zeros in their place.
            Err(BadHeader::Torn) if may_be_torn && self.is_zero(file.as_ref(), SEGMENT_HEADER_BYTES as u64)? => {
                self.io(self.files.remove(&path))?;
                self.io(self.files.sync_dir(self.dir))?;
                Ok(None)
            }
            Err(BadHeader::Torn) => self.report_loss(number, "the header is corrupt").map(|()| None),
        }
    }

    /// Passes the segment's commits to `visit`. Returns the end of its last valid group.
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
            let first = recovered.last + 1;
            let start = offset + GROUP_HEADER_BYTES as u64;
            let group = self.io(segment.group(offset))?;
            let Span { end, next, content } = match &group {
                Some((header, _)) if header.first != first => {
                    let description = format!("commit {} at byte {offset} follows {}", header.first, recovered.last);
                    return self.report_loss(number, &description).map(|()| offset);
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
                    recovered.corrupt.extend(corrupt.iter().map(|record| record.key.clone()));
                    visit(Commit { segment: segment.header, first, start, rows, corrupt })?;
                }
                Content::Unknown if next - 1 <= indexed => {}
                Content::Unknown => {
                    let description = format!("commits {first} to {} at byte {offset} are corrupt", next - 1);
                    self.report_loss(number, &description)?;
                }
            }
            recovered.last = next - 1;
            recovered.ending.group = group.map(|(header, payload)| (offset, header, payload));
            offset = end;
        }
    }

    /// Checks that only the remains of one unfinished append follow `end`.
    fn check_after_end(&self, segment: &Segment, end: u64) -> Result<(), OpenError> {
        if self.is_zero(segment.file.as_ref(), end)? {
            return Ok(());
        }
        match self.io(segment.header_after(end))? {
            None => Ok(()),
            Some((later, _)) => {
                let description = format!("the commit at byte {end} is missing, but a later one is at byte {later}");
                self.report_loss(segment.header.segment, &description)
            }
        }
    }

    /// Replaces the last segment with a new file that has the same groups. `next` is the position after them.
    fn rewrite(&self, old: &Segment, ending: &Ending, next: u64) -> Result<Segment, OpenError> {
        let temp_path = self.dir.join(TEMP_SEGMENT_FILE);
        let file = self.io(self.files.open(&temp_path, OpenFor::Create))?;
        let written = copy(old, ending, next, file.as_ref()).and_then(|end| file.sync_data().map(|()| end));
        if written.is_err() {
            // The file may have used the last free space. If the removal fails, the next start retries it.
            let _ = self.files.remove(&temp_path);
        }
        // The rename destroys the old file, so the new one must first be complete and durable.
        let end = self.io(written)?;
        assert_eq!(end, old.used(), "the copy of a segment has all its groups");
        let path = segment_path(self.dir, old.header.segment);
        self.io(self.files.rename(&temp_path, &path))?;
        self.io(self.files.sync_dir(self.dir))?;
        Ok(Segment {
            header: old.header,
            file,
            end: AtomicU64::new(old.used()),
            live: AtomicU64::new(old.live()),
            framing: AtomicU64::new(0),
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

/// Copies a segment, and returns the end of its last group. Its header and last group may have existed only in the page
/// cache, and may since have been evicted, so they are written from the verified copies in memory.
fn copy(segment: &Segment, ending: &Ending, next: u64, to: &dyn FileHandle) -> io::Result<u64> {
    to.reserve(segment.used())?;
    to.write_at(0, &segment.header.encode())?;
    let durable_end = ending.group.as_ref().map_or(segment.used(), |(last, ..)| *last);
    let mut offset = SEGMENT_HEADER_BYTES as u64;
    while offset < durable_end {
        let chunk = usize::try_from(durable_end - offset).map_or(COPY_BYTES, |left| left.min(COPY_BYTES));
        let data = segment.file.read_at(offset, chunk)?;
        if data.len() < chunk {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        to.write_at(offset, &data)?;
        offset += chunk as u64;
    }
    if let Some((_, header, payload)) = &ending.group {
        to.write_at(offset, &header.encode(&segment.header.salt))?;
        to.write_at(offset + GROUP_HEADER_BYTES as u64, payload)?;
        offset += (GROUP_HEADER_BYTES + payload.len()) as u64;
    } else if offset > SEGMENT_HEADER_BYTES as u64 {
        // The last group is corrupt. Only the unfinished append after it proved that it was durable, so a seal must.
        to.write_at(offset, &seal_header(next).encode(&segment.header.salt))?;
    }
    Ok(offset)
}
