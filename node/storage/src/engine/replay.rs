//! Replays the log into the index at startup.
//!
//! The cleaner (log compaction) does not wait for checkpoints of the index, so a checkpointed entry may point into a
//! segment that has been removed. The cleaner's copy of that row is then later in the log, and the replay corrects the
//! entry. A checkpoint whose own segment was removed is useless, because the entire log is newer than it.

use std::io;
use std::path::Path;

use bytes::Bytes;

use super::IndexStart;
use crate::data_dir::OpenError;
use crate::files::Files;
use crate::index::{Checkpoint, Entry, Index, IndexError};
use crate::log::RecordLocation;
use crate::log::recovery::{Commit, Recovered, Scan, header_from, recover};
use crate::sync::Ordering;

/// Replays the log in `dir` from the index's checkpoint, or from the start if it has no usable one.
pub(super) fn replay(files: &dyn Files, dir: &Path, index: &Index) -> Result<(Recovered, IndexStart), OpenError> {
    let replay_from = |checkpoint| Replay { files, dir, index, checkpoint, rows: 0 };
    if let Some(checkpoint) = index.last_checkpoint() {
        match replay_from(checkpoint).resume()? {
            Ok((recovered, 0)) => return Ok((recovered, IndexStart::Kept)),
            Ok((recovered, rows)) => return Ok((recovered, IndexStart::Resumed { rows })),
            Err(reason) => tracing::info!(why = %reason, "rebuilding the index from the log"),
        }
        index.clear().map_err(OpenError::io(dir))?;
    }
    let rebuilt = replay_from(Checkpoint::default()).read(Scan::Everything)?;
    let (recovered, rows) = rebuilt.map_err(|error| OpenError::io(dir)(error.0))?;
    Ok((recovered, IndexStart::Rebuilt { rows }))
}

struct Replay<'a> {
    files: &'a dyn Files,
    dir: &'a Path,
    index: &'a Index,
    /// The checkpoint at which the replay started. Its counts of live bytes are updated along with the index.
    checkpoint: Checkpoint,
    rows: u64,
}

/// The log and the number of replayed rows, unless the index failed.
type ReplayResult = Result<(Recovered, u64), IndexError>;

impl Replay<'_> {
    fn resume(self) -> Result<ReplayResult, OpenError> {
        let Checkpoint { segment, salt, position: indexed, .. } = self.checkpoint;
        match header_from(self.files, self.dir, segment)? {
            Some(header) if (header.segment, header.salt) == (segment, salt) => {
                self.read(Scan::From { segment, indexed })
            }
            Some(_) => Ok(Err(IndexError::new("its checkpoint is not in this log"))),
            None => Err(self.damaged(format!("segment {segment} is missing"))),
        }
    }

    fn damaged(&self, description: String) -> OpenError {
        let dir = self.dir.to_owned();
        OpenError::Damaged { directory: dir, what: description }
    }

    fn read(mut self, scan: Scan) -> Result<ReplayResult, OpenError> {
        let dir = self.dir;
        let mut index_error = None;
        let recovered = recover(self.files, dir, scan, &mut |commit| {
            self.apply(commit).map_err(|error| {
                index_error = Some(error);
                OpenError::io(dir)(io::ErrorKind::Interrupted.into())
            })
        });
        if let Some(error) = index_error {
            return Ok(Err(error));
        }
        let recovered = recovered?;
        let last = recovered.last;
        let durable = self.checkpoint.position;
        if last < durable {
            return Err(self.damaged(format!("it ends at commit {last}, but commit {durable} was on disk")));
        }
        for (number, live) in self.checkpoint.live.iter().filter(|(_, live)| **live > 0) {
            let missing = || self.damaged(format!("segment {number} is missing and contains live rows"));
            let segment = recovered.segments.get(number).ok_or_else(missing)?;
            segment.live.store(*live, Ordering::Relaxed);
        }
        Ok(Ok((recovered, self.rows)))
    }

    fn apply(&mut self, commit: Commit) -> Result<(), IndexError> {
        if commit.first <= self.checkpoint.position {
            return Ok(());
        }
        let live = &mut self.checkpoint.live;
        // Checkpoint only up to the previous commit. This commit may exist only in the page cache, but its existence
        // proves that all earlier ones are durable.
        if self.index.is_memtable_full() {
            let previous_checkpoint = Checkpoint::new(commit.first - 1, &commit.segment, live.clone());
            // Run at most two merge steps, so that startup does not wait for an entire merge. Each step writes several
            // times as much as a checkpoint.
            if self.index.checkpoint(previous_checkpoint)? && self.index.merge_step()? {
                self.index.merge_step()?;
            }
        }
        for (key, entry) in index_entries(self.index, commit)? {
            if let Some(old) = self.index.set(&key, entry.as_ref())? {
                let live = live.entry(old.location.segment).or_default();
                let remaining = live.checked_sub(u64::from(old.location.bytes));
                *live =
                    remaining.ok_or_else(|| IndexError::new("its counts of live bytes do not match its entries"))?;
            }
            if let Some(Entry { location, .. }) = entry {
                *live.entry(location.segment).or_default() += u64::from(location.bytes);
            }
            self.rows += 1;
        }
        Ok(())
    }
}

/// The index entries for the rows of a commit, and `None` for removals. A corrupt row has an entry: it is not absent.
pub(crate) fn index_entries(index: &Index, commit: Commit) -> io::Result<Vec<(Bytes, Option<Entry>)>> {
    let location = |offset, bytes| RecordLocation::new(commit.segment.segment, commit.start, offset, bytes);
    let mut entries = Vec::with_capacity(commit.rows.len());
    for row in commit.rows {
        let location = location(row.offset, row.bytes)?;
        let entry = row.change.into_value().map(|value| index.entry(&row.key, location, &value));
        entries.push((row.key, entry));
    }
    for record in commit.corrupt {
        let location = location(record.offset, record.bytes)?;
        entries.push((record.key, Some(Entry { location, value: None })));
    }
    Ok(entries)
}
