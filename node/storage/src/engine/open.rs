//! Start and orderly close.

use std::collections::VecDeque;
use std::io;
use std::path::Path;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use trellis_env::Random;

use super::clean::Cleaning;
use super::gather::Gather;
use super::replay::replay;
use super::{Engine, RowsConfig, State, Table, locked};
use crate::dirty::Dirty;
use crate::files::{Files, FilesToLookAt, read_file, renew_folder, replace_file};
use crate::folder::OpenError;
use crate::index::{Checkpoint, Index};
use crate::log::extent::{Extent, ExtentFile};
use crate::log::format::{decode_note, encode_note};
use crate::log::recovery::{FRESH_FILE, Recovered, Scan, check_end, recover, secure_end, segment_numbers};
use crate::log::{Log, Tail};
use crate::progress::Progress;
use crate::rows::{Position, RowsError, Taking};
use crate::sync::{Condvar, Mutex, Notify, RwLock};

pub const LOG_FOLDER: &str = "log";
pub const INDEX_FOLDER: &str = "index";
const CLOSED_FILE: &str = "closed";
/// What [`replace_file`] writes before it is the note.
const FRESH_CLOSED_FILE: &str = "closed.new";
const CLOSED_FORMAT: u8 = 1;

/// What an opened store knows about its past.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Opened {
    /// How often the store was opened, this time included. No number is used twice.
    pub start_counter: u64,
    /// The newest position in the log. It never falls, so a peer that remembers a greater one knows that this disk is
    /// an old copy.
    pub commit_counter: u64,
    /// How the index was made.
    pub index: IndexStart,
}

/// How the index was made.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IndexStart {
    /// It had everything, as after an orderly close.
    Kept,
    /// It was given what followed its last checkpoint, as after a crash.
    Resumed {
        /// Rows read from the log.
        rows: u64,
    },
    /// There was none that could be used; it was rebuilt from the whole log.
    Rebuilt {
        /// Rows read from the log.
        rows: u64,
    },
}

/// Written when the store was closed in order, removed before anything changes again.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Closed {
    /// The newest position in the log.
    last: u64,
    /// The segments and how many bytes of each the index points to.
    live: Vec<(u64, u64)>,
}

impl Engine {
    /// Opens the store in `folder`, which exists and belongs to this process.
    pub fn open(
        files: Arc<dyn Files>,
        folder: &Path,
        config: RowsConfig,
        random: Arc<dyn Random>,
    ) -> Result<(Self, Opened), OpenError> {
        Self::open_after(files, folder, config, random, (0, 0))
    }

    /// The same, but a new store continues after the given number of starts and position.
    pub(crate) fn open_after(
        files: Arc<dyn Files>,
        folder: &Path,
        config: RowsConfig,
        random: Arc<dyn Random>,
        (starts, last): (u64, u64),
    ) -> Result<(Self, Opened), OpenError> {
        let io = |error| OpenError::Io {
            folder: folder.to_owned(),
            error,
        };
        let (log_folder, index_folder) = (folder.join(LOG_FOLDER), folder.join(INDEX_FOLDER));
        files.create_folder(&log_folder).map_err(io)?;
        files.create_folder(&index_folder).map_err(io)?;
        // What an earlier process made or removed there counts from now on.
        for scratch in [folder.join(FRESH_CLOSED_FILE), log_folder.join(FRESH_FILE)] {
            renew_folder(files.as_ref(), &scratch).map_err(io)?;
        }
        let extent = Extent::read(files.as_ref(), folder).map_err(io)?;
        // Before the index is touched: a salvage needs it to name the lost rows.
        check_head(files.as_ref(), folder, extent.as_ref())?;
        closed_at(files.as_ref(), folder)?;
        if files.size(&folder.join(CLOSED_FILE)).map_err(io)?.is_some() {
            // From here on the log may change, so nobody may find it called closed.
            files.remove(&folder.join(CLOSED_FILE)).map_err(io)?;
            files.sync_folder(folder).map_err(io)?;
        }
        let index = Index::open(files.clone(), &index_folder, config.index_sizes()).map_err(io)?;
        let (mut recovered, how) = replay(files.as_ref(), &log_folder, &index)?;
        check_tail(folder, extent.as_ref(), &recovered)?;
        check_end(files.as_ref(), &log_folder, &recovered)?;
        // The last segment and its length are recorded with the start, after the segment has been secured.
        let before = extent.unwrap_or_default();
        let extent = Extent {
            oldest: recovered.segments.keys().next().copied().unwrap_or(1),
            newest: before.newest,
            newest_bytes: 0,
            durable: before.durable,
            starts: starts.max(recovered.starts).max(before.starts),
        };
        let extent_file = ExtentFile::open(files.as_ref(), folder, extent).map_err(io)?;
        secure_end(files.as_ref(), &log_folder, &mut recovered)?;
        let log = Log::new(
            files.clone(),
            log_folder.clone(),
            recovered.segments.clone(),
            extent_file,
        );
        let next = last.max(recovered.last) + 1;
        let mut tail = Tail::open(&log, extent.starts, next, config.log_segment_bytes(), random).map_err(io)?;
        tail.append_start(&log).map_err(|error| io(error.into()))?;
        tail.seal(&log).map_err(io)?;
        let opened = Opened {
            start_counter: tail.starts,
            commit_counter: tail.next - 1,
            index: how,
        };
        let last = Position(opened.commit_counter);
        let table = Table {
            dirty: Dirty::new(last),
            gather: Gather::default(),
            to_settle: VecDeque::new(),
            state: State::Open,
            taking: Taking::Everything,
            is_stalled: false,
            fault: None,
        };
        let engine = Self {
            starts: opened.start_counter,
            folder: folder.to_owned(),
            config,
            log,
            tail: Mutex::new(tail),
            index,
            gate: RwLock::new(()),
            table: Mutex::new(table),
            cleaning: Mutex::new(Cleaning::Resting),
            to_write: Condvar::new(),
            to_settle: Condvar::new(),
            to_clean: Condvar::new(),
            room: Condvar::new(),
            settled_some: Notify::new(),
            progress: Progress::new(last),
        };
        let free = engine.log.files.free_bytes(folder).map_err(io)?;
        engine.judge(&mut locked(&engine.table), free);
        // A read lists the row if it is still corrupt.
        recovered.corrupt.iter().for_each(|key| drop(engine.get(key)));
        Ok((engine, opened))
    }

    /// Puts index and log away, after the last step. The next start finds them as they are.
    pub(crate) fn finish_close(&self) -> Result<(), RowsError> {
        let last = {
            let table = locked(&self.table);
            if let State::Closed(why) = &table.state {
                return Err(RowsError::Closed(why.to_string()));
            }
            table.dirty.settled()
        };
        locked(&self.tail).sync_seal().map_err(|error| self.fail(error))?;
        let checkpoint = self.checkpoint_at(last);
        let closed = Closed {
            last: last.0,
            live: checkpoint.live.clone().into_iter().collect(),
        };
        self.with_index(|index| index.checkpoint(checkpoint))?;
        let (path, note) = (self.folder.join(CLOSED_FILE), encode_note(CLOSED_FORMAT, &closed));
        replace_file(self.log.files.as_ref(), &path, &note).map_err(|error| self.fail(error))
    }
}

/// Fails if segments are missing at the old end of the log.
fn check_head(files: &dyn Files, folder: &Path, extent: Option<&Extent>) -> Result<(), OpenError> {
    let log_folder = folder.join(LOG_FOLDER);
    let numbers = segment_numbers(files, &log_folder).map_err(OpenError::io(folder))?;
    let Some(extent) = extent.filter(|extent| numbers.first().is_some_and(|first| *first > extent.oldest)) else {
        return Ok(());
    };
    // The last segment may be empty or torn, in which case the one before it has the last start.
    let (segment, indexed) = (numbers[numbers.len().saturating_sub(2)], u64::MAX);
    let recovered = recover(files, &log_folder, Scan::From { segment, indexed }, &mut |_| Ok(()))?;
    incomplete(folder, extent.missing_head(&recovered))
}

/// Fails if segments or commits are missing at the new end of the log.
fn check_tail(folder: &Path, extent: Option<&Extent>, recovered: &Recovered) -> Result<(), OpenError> {
    let missing = extent.map_or(Ok(None), |extent| extent.missing_tail(recovered));
    incomplete(folder, missing.map_err(OpenError::io(folder))?)
}

fn incomplete(folder: &Path, missing: Option<String>) -> Result<(), OpenError> {
    let folder = folder.join(LOG_FOLDER);
    missing.map_or(Ok(()), |what| Err(OpenError::Damaged { folder, what }))
}

/// Where the row store in `folder` was closed; nothing after a crash. Refuses a log that has changed since.
pub fn closed_at(files: &dyn Files, folder: &Path) -> Result<Option<Checkpoint>, OpenError> {
    let Some(closed) = Closed::read(files, folder)? else {
        return Ok(None);
    };
    let recovered = recover(files, &folder.join(LOG_FOLDER), Scan::LastSegment, &mut |_| Ok(()))?;
    if let Some(what) = closed.contradicts(&recovered) {
        let folder = folder.to_owned();
        return Err(OpenError::Damaged { folder, what });
    }
    let last = recovered.segments.values().next_back();
    Ok(last.map(|last| Checkpoint::new(closed.last, &last.header, closed.live.into_iter().collect())))
}

/// How far a look at a log got.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Looked {
    /// As far as a start would read.
    Through,
    /// To its limit.
    AtSome,
}

/// Finds out whether a start would call the row store in `folder` damaged, and changes nothing. A start that follows a crash
/// may read all rows; this look ends after `rows_max_bytes` of them.
pub fn look(folder: &Path, rows_max_bytes: u64) -> Result<Looked, OpenError> {
    let (files, log_folder) = (FilesToLookAt, folder.join(LOG_FOLDER));
    if files.size(&log_folder).map_err(OpenError::io(folder))?.is_none() {
        return Ok(Looked::Through);
    }
    let closed = Closed::read(&files, folder)?;
    let extent = Extent::read(&files, folder).map_err(OpenError::io(folder))?;
    check_head(&files, folder, extent.as_ref())?;
    let scan = match closed {
        Some(_) => Scan::LastSegment,
        None => Scan::From {
            segment: 0,
            indexed: Checkpoint::read(&files, &folder.join(INDEX_FOLDER)).map_or(0, |checkpoint| checkpoint.position),
        },
    };
    let mut left = Some(rows_max_bytes);
    let recovered = recover(&files, &log_folder, scan, &mut |commit| {
        let bytes: u64 = commit.rows.iter().map(|row| u64::from(row.bytes)).sum();
        left = left.and_then(|left| left.checked_sub(bytes));
        // This error ends the reading, and is told to nobody.
        left.map(drop)
            .ok_or_else(|| OpenError::io(folder)(io::ErrorKind::Interrupted.into()))
    });
    if left.is_none() {
        return Ok(Looked::AtSome);
    }
    let recovered = recovered?;
    if let Some(what) = closed.and_then(|closed| closed.contradicts(&recovered)) {
        let folder = folder.to_owned();
        return Err(OpenError::Damaged { folder, what });
    }
    check_tail(folder, extent.as_ref(), &recovered)?;
    check_end(&files, &log_folder, &recovered)?;
    Ok(Looked::Through)
}

impl Closed {
    /// What the last close wrote; nothing after a crash.
    fn read(files: &dyn Files, folder: &Path) -> Result<Option<Self>, OpenError> {
        let data = read_file(files, &folder.join(CLOSED_FILE)).map_err(OpenError::io(folder))?;
        // A corrupt note only costs the recovery that follows a crash.
        Ok(data.and_then(|data| decode_note(CLOSED_FORMAT, &data)))
    }

    /// Why this cannot be the log that was closed. After an orderly close nothing is written before the note of it is
    /// removed, so the log must be exactly as it was.
    fn contradicts(&self, recovered: &Recovered) -> Option<String> {
        if recovered.last != self.last {
            return Some(format!(
                "the log ends at commit {}, but was closed at {}",
                recovered.last, self.last
            ));
        }
        let same = self
            .live
            .iter()
            .map(|(segment, _)| segment)
            .eq(recovered.segments.keys());
        (!same).then(|| {
            format!(
                "the log has the segments {:?}, which differ from those at the last shutdown",
                recovered.segments.keys()
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::{any, prop_assert_eq, proptest};

    use trellis_strategies::any_value;

    proptest! {
        #[test]
        fn the_note_of_an_orderly_close_comes_back(closed in any_value::<Closed>(), cut in any::<usize>()) {
            let written = encode_note(CLOSED_FORMAT, &closed);
            prop_assert_eq!(decode_note::<Closed>(CLOSED_FORMAT, &written), Some(closed));
            prop_assert_eq!(decode_note::<Closed>(CLOSED_FORMAT, &written[..cut % written.len()]), None);
        }
    }
}
