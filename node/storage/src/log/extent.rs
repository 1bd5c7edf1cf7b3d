//! The file `segments`: a durable record of which segments the log must have, and how long the newest one is.
//!
//! The log alone cannot reveal the loss of its oldest or newest segment, or of its tail: what remains looks like a log
//! that was cleaned, or cut off by a crash. This record is synced before a segment is removed or shortened, and before
//! a commit in newly reserved space is acknowledged. The newest durable position (batch sequence number) is also
//! written to it, but without a sync, so the recorded position may lag behind.
//!
//! A segment before the oldest one is *cleaned*: it is no longer part of the log, even if its file exists. A crash can
//! leave such a file behind, and so can a second `rsync` without `--delete`.
//!
//! The record fits into one sector and is overwritten in place while the store runs, so that needs no free space. Older
//! versions do not maintain the record, but they do count each start of the store in the log. A higher count there
//! shows that the record is out of date.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::format::{decode_small_file, encode_small_file};
use super::recovery::Recovered;
use crate::files::{FileHandle, Files, OpenFor, read_file, replace_file};
use crate::sync::Mutex;

const EXTENT_FILE: &str = "segments";
const EXTENT_FORMAT: u8 = 1;

/// Lower bounds on what the log holds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Extent {
    /// Segments before this one were cleaned.
    #[serde(with = "postcard::fixint::le")]
    pub oldest: u64,
    /// The log reaches this segment.
    #[serde(with = "postcard::fixint::le")]
    pub newest: u64,
    /// The file of that segment is at least this long.
    #[serde(with = "postcard::fixint::le")]
    pub(crate) newest_bytes: u64,
    /// The log reaches this position.
    #[serde(with = "postcard::fixint::le")]
    pub durable: u64,
    /// How often the store had been opened when this was recorded.
    #[serde(with = "postcard::fixint::le")]
    pub starts: u64,
}

/// The open `segments` file, and its current content.
pub(crate) struct ExtentFile {
    file: Arc<dyn FileHandle>,
    recorded: Mutex<Extent>,
}

impl Extent {
    /// The record of the row store in `dir`, unless it is missing or corrupt.
    pub(crate) fn read(files: &dyn Files, dir: &Path) -> io::Result<Option<Self>> {
        let data = read_file(files, &path(dir))?.filter(|data| !data.is_empty());
        let Some(data) = data else { return Ok(None) };
        let extent = decode_small_file(EXTENT_FORMAT, &data);
        if extent.is_none() {
            tracing::warn!(file = %path(dir).display(), "the list of log segments is corrupt and will be rebuilt");
        }
        Ok(extent)
    }

    /// The number of the oldest segment that is not cleaned, or 0 if the row store in `dir` has no intact record.
    pub(crate) fn read_oldest(files: &dyn Files, dir: &Path) -> io::Result<u64> {
        let data = read_file(files, &path(dir))?;
        let extent = data.and_then(|data| decode_small_file::<Self>(EXTENT_FORMAT, &data));
        Ok(extent.map_or(0, |extent| extent.oldest))
    }

    /// Describes segments that are missing at the old end of the log.
    pub(crate) fn missing_oldest(&self, log: &Recovered) -> Option<String> {
        let first = *log.segments.keys().next()?;
        (self.is_current(log) && first > self.oldest).then(|| describe_missing(self.oldest, first - 1))
    }

    /// Describes segments or commits that are missing at the new end of the log.
    pub(crate) fn missing_newest(&self, log: &Recovered) -> io::Result<Option<String>> {
        let Some((&last, segment)) = log.segments.last_key_value() else {
            return Ok(Some(describe_missing(self.oldest, self.newest)));
        };
        let bytes = segment.file.size()?;
        // A *seal* is an end-of-log record that the next commit overwrites. If the log ends with one, no commit is
        // missing, even if the file is shorter than recorded.
        let is_truncated = self.is_current(log) && last == self.newest && bytes < self.newest_bytes && !log.is_sealed();
        Ok(if last < self.newest {
            Some(describe_missing(last + 1, self.newest))
        } else if is_truncated {
            let expected = self.newest_bytes;
            Some(format!("{last:08}.log was truncated from {expected} to {bytes} bytes"))
        } else {
            (log.last < self.durable)
                .then(|| format!("the log ends at commit {}, but commit {} was durable", log.last, self.durable))
        })
    }

    /// Whether this record is up to date. It is not if an older release, which does not maintain it, has opened the
    /// store since.
    pub(crate) fn is_current(&self, log: &Recovered) -> bool {
        log.starts <= self.starts
    }
}

impl ExtentFile {
    /// Replaces the file of the row store in `dir`, because a sync of the old one may have failed. The new file durably
    /// holds `extent`, or is empty if no segment is known to be durable.
    pub(crate) fn open(files: &dyn Files, dir: &Path, extent: Extent) -> io::Result<Self> {
        let record = (extent.newest > 0).then(|| encode_small_file(EXTENT_FORMAT, &extent));
        replace_file(files, &path(dir), &record.unwrap_or_default())?;
        let file = files.open(&path(dir), OpenFor::Write)?;
        let recorded = Mutex::new(extent);
        Ok(ExtentFile { file, recorded })
    }

    /// Changes the record, and returns when the change is durable.
    pub(crate) fn record(&self, change: impl FnOnce(&mut Extent)) -> io::Result<()> {
        self.write(change)?;
        self.file.sync_data()
    }

    /// Changes the record without waiting for the disk.
    pub(crate) fn write(&self, change: impl FnOnce(&mut Extent)) -> io::Result<()> {
        let mut recorded = self.recorded.lock();
        change(&mut recorded);
        self.file.write_at(0, &encode_small_file(EXTENT_FORMAT, &*recorded))
    }
}

fn path(dir: &Path) -> PathBuf {
    dir.join(EXTENT_FILE)
}

fn describe_missing(from: u64, to: u64) -> String {
    if from == to { format!("{from:08}.log is missing") } else { format!("{from:08}.log to {to:08}.log are missing") }
}
