//! The commit log: the durable truth of the row store.
//!
//! It is a chain of segments, `00000001.log` and so on. Writers append groups to the last one; rows are read from any.
//! Segments leave the chain only at its old end, one by one, after every row in them that still counts was appended
//! again (see the cleaner). What remains is therefore always enough to rebuild everything. The [`extent`] records which
//! segments that must be.

mod damage;
pub(crate) mod extent;
pub mod format;
mod parity;
pub(crate) mod recovery;
mod tail;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use rustix::io::Errno;

use crate::fault::StorageFault;
use crate::files::{FileHandle, Files, OpenFor, is_temporary};
use crate::rows::Change;
use crate::sync::{AtomicU64, Ordering, PoisonError, RwLock};
use extent::ExtentFile;
use format::{GROUP_HEADER_BYTES, GroupHeader, RowRecord, SEGMENT_HEADER_BYTES, SegmentHeader};
pub(crate) use tail::{Tail, reserve_step};

/// Where a row lies in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LogPosition {
    pub segment: u64,
    pub offset: u32,
    /// Bytes of its record.
    pub bytes: u32,
}

/// A row that was appended, and where it lies; nothing when it was removed.
#[derive(Debug, Clone)]
pub(crate) struct Placed {
    pub key: Bytes,
    pub row: Option<(LogPosition, Bytes)>,
}

/// One file of the chain.
pub(crate) struct Segment {
    pub header: SegmentHeader,
    pub file: Arc<dyn FileHandle>,
    /// Bytes in use: the end of its last group.
    pub end: AtomicU64,
    /// Bytes of row records that the index points to.
    pub live: AtomicU64,
}

impl LogPosition {
    /// Where the record at `offset` of a payload that begins at `start` lies.
    pub fn new(segment: u64, start: u64, offset: usize, bytes: u32) -> io::Result<Self> {
        let offset = u32::try_from(start + offset as u64).map_err(io::Error::other)?;
        Ok(Self { segment, offset, bytes })
    }
}

impl Segment {
    /// Bytes in use.
    pub(crate) fn used(&self) -> u64 {
        self.end.load(Ordering::Relaxed)
    }

    /// Bytes of row records that the index points to.
    pub fn live(&self) -> u64 {
        self.live.load(Ordering::Relaxed)
    }

    /// The group at `offset`, if it is whole.
    pub(crate) fn group(&self, offset: u64) -> io::Result<Option<(GroupHeader, Bytes)>> {
        let head = self.file.read_at(offset, GROUP_HEADER_BYTES)?;
        let Some(header) = GroupHeader::decode(&head, &self.header.salt) else {
            return Ok(None);
        };
        let payload_bytes = header.payload_bytes as usize;
        let payload = self.file.read_at(offset + GROUP_HEADER_BYTES as u64, payload_bytes)?;
        let whole = payload.len() == payload_bytes && crc32fast::hash(&payload) == header.payload_sum;
        Ok(whole.then(|| (header, Bytes::from(payload))))
    }

    /// The value of `key`, whose record is at `place`.
    pub fn read(&self, place: LogPosition, key: &[u8]) -> io::Result<LogRead> {
        let corrupt = |why: &str| LogRead::Corrupt(format!("{:08}.log, byte {}: {why}", place.segment, place.offset));
        let record = match self.file.read_at(u64::from(place.offset), place.bytes as usize) {
            Ok(record) => Bytes::from(record),
            Err(error) if is_bad_sector(&error) => return Ok(corrupt(&error.to_string())),
            Err(error) => return Err(error),
        };
        let value_of = |row: RowRecord| match row.change {
            Change::Put(value) if row.key == key && row.bytes == place.bytes => Some(value),
            Change::Put(_) | Change::Remove => None,
        };
        if let Some(row) = format::decode_row(&record, 0) {
            return Ok(value_of(row).map_or_else(|| corrupt("the record belongs to another row"), LogRead::Value));
        }
        let rebuilt = format::is_recognisable(&record, key).then(|| self.rebuild_row(place).ok()?.and_then(value_of));
        Ok(rebuilt
            .flatten()
            .map_or_else(|| corrupt("checksum mismatch"), LogRead::Rebuilt))
    }
}

/// The chain of segments, for readers.
pub(crate) struct Log {
    pub files: Arc<dyn Files>,
    pub folder: PathBuf,
    segments: RwLock<BTreeMap<u64, Arc<Segment>>>,
    extent: ExtentFile,
    /// The last segment whose file this process created, whether or not it joined the chain.
    newest_created: AtomicU64,
}

/// Why a group was not appended. Nobody was told of it.
#[derive(Debug)]
pub(crate) enum AppendError {
    /// The disk is full or read-only, or no file descriptor is free. Nothing was synced; the group can be appended again.
    Temporary(io::Error),
    /// What is on disk now is unknown.
    Failed(io::Error),
}

impl From<io::Error> for AppendError {
    fn from(error: io::Error) -> Self {
        if is_temporary(&error) {
            Self::Temporary(error)
        } else {
            Self::Failed(error)
        }
    }
}

impl From<AppendError> for io::Error {
    fn from(error: AppendError) -> Self {
        match error {
            AppendError::Temporary(error) | AppendError::Failed(error) => error,
        }
    }
}

/// What a read from the log found.
pub(crate) enum LogRead {
    /// The record is intact.
    Value(Bytes),
    /// The record is corrupt, and its value was rebuilt from parity.
    Rebuilt(Bytes),
    /// The segment was cleaned away in the meantime; the index knows the row's new place.
    Moved,
    /// The value is lost, for this reason.
    Corrupt(String),
}

/// Whether a read failed because the disk or the file system cannot return that part of the file.
pub(crate) fn is_bad_sector(error: &io::Error) -> bool {
    matches!(
        Errno::from_io_error(error),
        Some(Errno::IO | Errno::BADMSG | Errno::UCLEAN)
    )
}

pub(crate) fn segment_path(folder: &Path, segment: u64) -> PathBuf {
    folder.join(format!("{segment:08}.log"))
}

/// The number of the segment with this name, if it is one's.
pub(crate) fn segment_number(name: &str) -> Option<u64> {
    name.strip_suffix(".log")?.parse().ok()
}

impl Log {
    pub fn new(
        files: Arc<dyn Files>,
        folder: PathBuf,
        segments: BTreeMap<u64, Arc<Segment>>,
        extent: ExtentFile,
    ) -> Self {
        Self {
            files,
            folder,
            segments: RwLock::new(segments),
            extent,
            newest_created: AtomicU64::new(0),
        }
    }

    /// The value of `key`, whose record is at `place`.
    pub fn read(&self, place: LogPosition, key: &[u8]) -> io::Result<LogRead> {
        let segment = self.segment(place.segment);
        segment.map_or(Ok(LogRead::Moved), |segment| segment.read(place, key))
    }

    pub(crate) fn segment(&self, segment: u64) -> Option<Arc<Segment>> {
        self.segments
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .get(&segment)
            .cloned()
    }

    /// The whole chain, oldest first.
    pub(crate) fn segments(&self) -> Vec<Arc<Segment>> {
        self.segments
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .values()
            .cloned()
            .collect()
    }

    /// Was the segment that is written to removed by somebody else?
    pub(crate) fn is_removed(&self) -> bool {
        let last = || {
            let segments = self.segments.read().unwrap_or_else(PoisonError::into_inner);
            segments.last_key_value().map(|(segment, _)| *segment)
        };
        let written = last();
        // Where it cannot be looked, nothing is known to be gone.
        let is_gone =
            written.is_some_and(|last| matches!(self.files.size(&segment_path(&self.folder, last)), Ok(None)));
        // One that was the last when the look began may have been cleaned since.
        is_gone && last() == written
    }

    /// Counts a record that the index points to from now on.
    pub fn gained(&self, place: LogPosition) {
        if let Some(segment) = self.segment(place.segment) {
            segment.live.fetch_add(u64::from(place.bytes), Ordering::Relaxed);
        }
    }

    /// Counts a record that the index does not point to any more.
    pub fn lost(&self, place: LogPosition) {
        if let Some(segment) = self.segment(place.segment) {
            segment.live.fetch_sub(u64::from(place.bytes), Ordering::Relaxed);
        }
    }

    /// Removes the oldest segment. It is gone from the disk before the next one may go: a chain with a hole would be
    /// taken for a damaged one, and an old row could outlive its removal. It can be repeated after a temporary fault.
    pub(crate) fn remove_oldest(&self, segment: u64) -> io::Result<()> {
        self.extent.record(|extent| extent.oldest = segment + 1)?;
        match self.files.remove(&segment_path(&self.folder, segment)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            removed => removed?,
        }
        self.files.sync_folder(&self.folder)?;
        self.segments
            .write()
            .unwrap_or_else(PoisonError::into_inner)
            .remove(&segment);
        Ok(())
    }

    /// Syncs the log's directory. Only a failure to open the directory is temporary.
    fn sync_new_name(&self) -> Result<(), AppendError> {
        let synced = self.files.sync_folder(&self.folder);
        synced.map_err(|error| match StorageFault::temporary(&error) {
            Some(_) => AppendError::Temporary(error),
            None => AppendError::Failed(error),
        })
    }

    /// Makes a segment with room for `reserve` bytes and adds it to the chain. It is on disk, empty, when this returns.
    fn add_segment(&self, header: SegmentHeader, reserve: u64) -> Result<Arc<Segment>, AppendError> {
        let path = segment_path(&self.folder, header.segment);
        // An earlier attempt cannot remove its file if the file system has become read-only.
        if self.newest_created.load(Ordering::Relaxed) == header.segment && self.files.size(&path)?.is_some() {
            self.files.remove(&path)?;
        }
        let file = self.files.open(&path, OpenFor::Create)?;
        self.newest_created.store(header.segment, Ordering::Relaxed);
        let made = file
            .write_at(0, &header.encode())
            .and_then(|()| file.reserve(reserve))
            .and_then(|()| file.sync_data())
            .map_err(AppendError::from)
            .and_then(|()| self.sync_new_name());
        if let Err(error) = made {
            // The next attempt is a new file. If this one cannot be removed, that is the greater trouble.
            return Err(match (self.files.remove(&path), error) {
                (Err(cause), AppendError::Temporary(_)) => cause.into(),
                (_, error) => error,
            });
        }
        let end = AtomicU64::new(SEGMENT_HEADER_BYTES as u64);
        let segment = Arc::new(Segment {
            header,
            file,
            end,
            live: AtomicU64::new(0),
        });
        self.segments
            .write()
            .unwrap_or_else(PoisonError::into_inner)
            .insert(header.segment, segment.clone());
        Ok(segment)
    }
}
