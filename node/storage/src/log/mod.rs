//! The commit log, which is the authoritative copy of all rows.
//!
//! The log is a chain of segments: `00000001.log` and so on. Groups of batches (see [`mod@format`]) are appended to the
//! last segment, and rows are read from any. Only the oldest segment is ever removed, after the cleaner (compaction)
//! has appended its live rows again, so the remaining segments always suffice to rebuild the store. The `extent` module
//! records which segments must exist.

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

use crate::cold::{self, Access};
use crate::fault::StorageFault;
use crate::files::{FileHandle, Files, OpenFor, is_temporary};
use crate::rows::{Change, Position};
use crate::sync::{AtomicU64, Ordering, RwLock};
use extent::ExtentFile;
use format::{GROUP_HEADER_BYTES, GroupHeader, RowRecord, SEGMENT_HEADER_BYTES, SegmentHeader};
pub(crate) use tail::{Tail, reserve_step};

/// The location of a row record in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RecordLocation {
    pub segment: u64,
    pub offset: u32,
    /// Bytes of its record.
    pub bytes: u32,
}

/// An appended change: the row's key, and its location and value unless it was removed.
#[derive(Debug, Clone)]
pub(crate) struct AppendedRow {
    pub key: Bytes,
    pub row: Option<(RecordLocation, Bytes)>,
}

/// One file of the chain.
pub(crate) struct Segment {
    pub header: SegmentHeader,
    pub file: Arc<dyn FileHandle>,
    /// Bytes in use: the end of its last group.
    pub end: AtomicU64,
    /// Bytes of row records that the index points to.
    pub live: AtomicU64,
    /// Bytes of group headers, batch headers and parity that this process has appended.
    pub framing: AtomicU64,
}

impl RecordLocation {
    /// The location of the record at `offset` in a payload that starts at `start`.
    pub(crate) fn new(segment: u64, start: u64, offset: usize, bytes: u32) -> io::Result<Self> {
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
    pub(crate) fn live(&self) -> u64 {
        self.live.load(Ordering::Relaxed)
    }

    /// The bytes that cleaning frees: the obsolete records, and their share of the framing. Copies of the live rows
    /// need framing again. The framing that an earlier process wrote is unknown, so all of it counts.
    pub(crate) fn garbage(&self) -> u64 {
        let groups = self.used().saturating_sub(SEGMENT_HEADER_BYTES as u64);
        let records = groups.saturating_sub(self.framing.load(Ordering::Relaxed));
        let obsolete = records.saturating_sub(self.live());
        groups.saturating_mul(obsolete).checked_div(records).unwrap_or(0)
    }

    /// The group at `offset`, if it is intact.
    pub(crate) fn group(&self, offset: u64) -> io::Result<Option<(GroupHeader, Bytes)>> {
        let header_bytes = self.file.read_at(offset, GROUP_HEADER_BYTES)?;
        let Some(header) = GroupHeader::decode(&header_bytes, &self.header.salt) else {
            return Ok(None);
        };
        let payload_bytes = header.payload_bytes as usize;
        let payload = self.file.read_at(offset + GROUP_HEADER_BYTES as u64, payload_bytes)?;
        let is_intact = payload.len() == payload_bytes && crc32fast::hash(&payload) == header.payload_sum;
        Ok(is_intact.then(|| (header, Bytes::from(payload))))
    }

    /// Reads part of the durable groups, without waiting if an [attempt](cold) is in progress.
    fn read_durable(&self, offset: u64, bytes: usize) -> io::Result<Bytes> {
        cold::read(&self.file, offset, bytes, Access::Random)
    }

    /// The value of `key`, whose record is at `location`.
    pub(crate) fn read(&self, location: RecordLocation, key: &[u8]) -> io::Result<LogRead> {
        let corrupt =
            |reason: &str| LogRead::Corrupt(format!("{:08}.log, byte {}: {reason}", location.segment, location.offset));
        let record = match self.read_durable(u64::from(location.offset), location.bytes as usize) {
            Ok(record) => record,
            Err(error) if is_bad_sector(&error) => return Ok(corrupt(&error.to_string())),
            Err(error) => return Err(error),
        };
        let value_of = |row: RowRecord| match row.change {
            Change::Put(value) if row.key == key && row.bytes == location.bytes => Some(value),
            Change::Put(_) | Change::Remove => None,
        };
        if let Some(row) = format::decode_row(&record, 0) {
            return Ok(value_of(row).map_or_else(|| corrupt("the record belongs to another row"), LogRead::Value));
        }
        let rebuilt =
            format::is_recognisable(&record, key).then(|| self.rebuild_row(location).ok()?.and_then(value_of));
        Ok(rebuilt.flatten().map_or_else(|| corrupt("checksum mismatch"), LogRead::Rebuilt))
    }
}

/// The chain of segments, for readers.
pub(crate) struct Log {
    pub files: Arc<dyn Files>,
    pub dir: PathBuf,
    segments: RwLock<BTreeMap<u64, Arc<Segment>>>,
    extent: ExtentFile,
    /// The last segment whose file this process created, whether or not it joined the chain.
    newest_created: AtomicU64,
}

/// Why a group was not appended. It has not been acknowledged.
#[derive(Debug)]
pub(crate) enum AppendError {
    /// The disk is full or read-only, or no file descriptor is free. Nothing was synced; the group can be appended
    /// again.
    Temporary(io::Error),
    /// The state of the disk is now unknown.
    Failed(io::Error),
}

impl From<io::Error> for AppendError {
    fn from(error: io::Error) -> Self {
        if is_temporary(&error) { Self::Temporary(error) } else { Self::Failed(error) }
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
    /// The segment was removed by the cleaner in the meantime; the index knows the row's new location.
    Moved,
    /// The value is lost, for this reason.
    Corrupt(String),
}

/// Whether a read failed because the disk or the file system cannot return that part of the file.
pub(crate) fn is_bad_sector(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::IO | Errno::BADMSG | Errno::UCLEAN))
}

pub(crate) fn segment_path(dir: &Path, segment: u64) -> PathBuf {
    dir.join(format!("{segment:08}.log"))
}

/// Parses the number from the file name of a segment.
pub fn segment_number(name: &str) -> Option<u64> {
    name.strip_suffix(".log")?.parse().ok()
}

impl Log {
    pub(crate) fn new(
        files: Arc<dyn Files>,
        dir: PathBuf,
        segments: BTreeMap<u64, Arc<Segment>>,
        extent: ExtentFile,
    ) -> Self {
        Self { files, dir, segments: RwLock::new(segments), extent, newest_created: AtomicU64::new(0) }
    }

    /// The value of `key`, whose record is at `location`.
    pub(crate) fn read(&self, location: RecordLocation, key: &[u8]) -> io::Result<LogRead> {
        let segment = self.segment(location.segment);
        segment.map_or(Ok(LogRead::Moved), |segment| segment.read(location, key))
    }

    pub(crate) fn segment(&self, segment: u64) -> Option<Arc<Segment>> {
        self.segments.read().get(&segment).cloned()
    }

    /// All segments, oldest first.
    pub(crate) fn segments(&self) -> Vec<Arc<Segment>> {
        self.segments.read().values().cloned().collect()
    }

    /// Whether the last segment was removed externally.
    pub(crate) fn is_removed(&self) -> bool {
        let last = || {
            let segments = self.segments.read();
            segments.last_key_value().map(|(segment, _)| *segment)
        };
        let last_segment = last();
        // A failed check does not prove that the file is missing.
        let is_missing =
            last_segment.is_some_and(|last| matches!(self.files.size(&segment_path(&self.dir, last)), Ok(None)));
        // The cleaner may have removed the segment if a new one was started in the meantime.
        is_missing && last() == last_segment
    }

    /// Adds a record to the live bytes of its segment, because the index now points to it.
    pub(crate) fn add_live(&self, location: RecordLocation) {
        if let Some(segment) = self.segment(location.segment) {
            segment.live.fetch_add(u64::from(location.bytes), Ordering::Relaxed);
        }
    }

    /// Subtracts a record from the live bytes of its segment, because the index no longer points to it.
    pub(crate) fn remove_live(&self, location: RecordLocation) {
        if let Some(segment) = self.segment(location.segment) {
            segment.live.fetch_sub(u64::from(location.bytes), Ordering::Relaxed);
        }
    }

    /// Durably removes the oldest segment, which the durable commits up to `superseded_at` have made obsolete. This must
    /// finish before the next one is removed: a gap in the chain would be reported as damage, and a row could outlive
    /// its removal. It can be retried after a temporary fault.
    pub(crate) fn remove_oldest(&self, segment: u64, superseded_at: Position) -> io::Result<()> {
        let chain: Vec<_> = self.segments.read().values().take(2).cloned().collect();
        assert!(
            matches!(&chain[..], [oldest, _] if oldest.header.segment == segment && oldest.live() == 0),
            "only the oldest segment is removed, once it has a successor and no live rows"
        );
        // The record comes first, because a start would otherwise take the removal for a loss. The segment leaves the
        // chain last, so that a retry still finds it.
        self.extent.record(|extent| {
            extent.oldest = segment + 1;
            // A start discards the segment on this record's evidence, so it must also require the copies of its rows.
            // A copy of the directory that was taken while the store ran could lack them.
            extent.durable = extent.durable.max(superseded_at.0);
        })?;
        match self.files.remove(&segment_path(&self.dir, segment)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            removed => removed?,
        }
        self.files.sync_dir(&self.dir)?;
        self.segments.write().remove(&segment);
        Ok(())
    }

    /// Syncs the log's directory. Only a failure to open the directory is temporary.
    fn sync_dir_entry(&self) -> Result<(), AppendError> {
        let synced = self.files.sync_dir(&self.dir);
        synced.map_err(|error| match StorageFault::temporary(&error) {
            Some(_) => AppendError::Temporary(error),
            None => AppendError::Failed(error),
        })
    }

    /// Durably creates an empty segment with `reserve` bytes preallocated, and adds it to the chain.
    fn add_segment(&self, header: SegmentHeader, reserve: u64) -> Result<Arc<Segment>, AppendError> {
        let path = segment_path(&self.dir, header.segment);
        assert!(
            self.segment(header.segment).is_none(),
            "a segment that may be removed here is not in the chain, so it has no commits"
        );
        // An earlier attempt may have left its file behind, because the file system had become read-only.
        if self.newest_created.load(Ordering::Relaxed) == header.segment && self.files.size(&path)?.is_some() {
            self.files.remove(&path)?;
        }
        let file = self.files.open(&path, OpenFor::Create)?;
        self.newest_created.store(header.segment, Ordering::Relaxed);
        let created = file
            .write_at(0, &header.encode())
            .and_then(|()| file.reserve(reserve))
            .and_then(|()| file.sync_data())
            .map_err(AppendError::from)
            .and_then(|()| self.sync_dir_entry());
        if let Err(error) = created {
            // The next attempt must create this file again. If it cannot be removed, that error is more important than
            // the original one.
            return Err(match (self.files.remove(&path), error) {
                (Err(cause), AppendError::Temporary(_)) => cause.into(),
                (_, error) => error,
            });
        }
        let end = AtomicU64::new(SEGMENT_HEADER_BYTES as u64);
        let segment = Arc::new(Segment { header, file, end, live: AtomicU64::new(0), framing: AtomicU64::new(0) });
        self.segments.write().insert(header.segment, segment.clone());
        Ok(segment)
    }
}
