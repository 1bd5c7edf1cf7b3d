//! The ranges of files (*extents*) that the [attempts](super) of one read have missed and loaded.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::sync::{Arc, Weak};

use bytes::Bytes;

use super::Access;
use crate::files::FileHandle;
use crate::rows::RowsError;

/// The first sequential read of a file loads this much, and each further one twice as much as the one before. A scan
/// therefore needs few attempts and few seeks.
const READ_AHEAD_MIN_BYTES: usize = 64 << 10;
const READ_AHEAD_MAX_BYTES: usize = 2 << 20;

/// The address of a file's handle, and an offset in the file.
type Start = (usize, u64);
type Task = Box<dyn FnOnce() -> Result<(), RowsError> + Send>;

/// Work that has to wait for the disk.
pub(super) enum Miss {
    Read {
        file: Arc<dyn FileHandle>,
        offset: u64,
        bytes: usize,
        /// At least `bytes`.
        bytes_with_read_ahead: usize,
    },
    Task(Task),
}

/// The result of a [`Miss`].
pub(super) enum Loaded {
    Read(Start, Extent),
    Task(Result<(), RowsError>),
}

pub(super) struct Extent {
    /// Prevents the reuse of the handle's address. It does not keep a removed file open.
    _file: Weak<dyn FileHandle>,
    /// The requested length. The data is shorter at the end of the file.
    bytes: usize,
    data: io::Result<Bytes>,
}

#[derive(Default)]
pub(super) struct Extents {
    loaded: BTreeMap<Start, Extent>,
    /// The misses of the last attempt, in its order, and their starts.
    misses: VecDeque<Miss>,
    miss_starts: BTreeSet<Start>,
    task_failure: Option<RowsError>,
}

fn start_of(file: &Arc<dyn FileHandle>, offset: u64) -> Start {
    (Arc::as_ptr(file).addr(), offset)
}

impl Miss {
    /// Waits for the disk.
    pub(super) fn load(self) -> Loaded {
        match self {
            Miss::Task(task) => Loaded::Task(task()),
            Miss::Read { file, offset, bytes, bytes_with_read_ahead } => {
                let read = |bytes| Extent {
                    _file: Arc::downgrade(&file),
                    bytes,
                    data: file.read_at(offset, bytes).map(Bytes::from),
                };
                let mut extent = read(bytes_with_read_ahead);
                // A bad sector after the needed data must not fail the read.
                if extent.data.is_err() && bytes < bytes_with_read_ahead {
                    extent = read(bytes);
                }
                Loaded::Read(start_of(&file, offset), extent)
            }
        }
    }
}

impl Extents {
    /// The result of a read, if it has been loaded.
    pub(super) fn get(&self, file: &Arc<dyn FileHandle>, offset: u64, bytes: usize) -> Option<io::Result<Bytes>> {
        let (start, extent) = self.preceding(file, offset)?;
        let from = usize::try_from(offset - start).ok()?;
        let to = from.checked_add(bytes).filter(|to| *to <= extent.bytes)?;
        match &extent.data {
            Ok(data) => Some(Ok(data.slice(from.min(data.len())..to.min(data.len())))),
            Err(error) => (from == 0).then(|| Err(copy_of(error))),
        }
    }

    /// The last extent of the file that starts at or before `offset`, and its offset.
    fn preceding(&self, file: &Arc<dyn FileHandle>, offset: u64) -> Option<(u64, &Extent)> {
        let mut extents = self.loaded.range(start_of(file, 0)..=start_of(file, offset));
        extents.next_back().map(|((_, start), extent)| (*start, extent))
    }

    pub(super) fn add_read(&mut self, file: &Arc<dyn FileHandle>, offset: u64, bytes: usize, access: Access) {
        let read_ahead = match access {
            Access::Random => 0,
            Access::Sequential => {
                let previous_bytes = self.preceding(file, offset).map_or(0, |(_, extent)| extent.bytes);
                (2 * previous_bytes).clamp(READ_AHEAD_MIN_BYTES, READ_AHEAD_MAX_BYTES)
            }
        };
        if self.miss_starts.insert(start_of(file, offset)) {
            self.misses.push_back(Miss::Read {
                file: file.clone(),
                offset,
                bytes,
                bytes_with_read_ahead: bytes.max(read_ahead),
            });
        }
    }

    pub(super) fn add_task(&mut self, task: Task) {
        self.misses.push_back(Miss::Task(task));
    }

    pub(super) fn task_failure(&self) -> Option<RowsError> {
        self.task_failure.clone()
    }

    pub(super) fn has_misses(&self) -> bool {
        !self.misses.is_empty()
    }

    pub(super) fn clear_misses(&mut self) {
        self.misses.clear();
        self.miss_starts.clear();
    }

    pub(super) fn take_misses(&mut self, count: usize) -> Vec<Miss> {
        self.misses.drain(..count.min(self.misses.len())).collect()
    }

    pub(super) fn extend(&mut self, results: Vec<Loaded>) {
        for result in results {
            match result {
                Loaded::Read(start, extent) => self.insert(start, extent),
                Loaded::Task(result) => self.task_failure = result.err(),
            }
        }
    }

    /// Adds an extent. Those that it covers are removed, because a lookup sees only the nearest one.
    fn insert(&mut self, start: Start, extent: Extent) {
        let file = start.0;
        let end = start.1 + extent.bytes as u64;
        if extent.data.is_ok() {
            let is_covered = |(_, offset): &Start, other: &mut Extent| offset + other.bytes as u64 <= end;
            self.loaded.extract_if(start..(file, end), is_covered).for_each(drop);
        }
        self.loaded.insert(start, extent);
    }
}

fn copy_of(error: &io::Error) -> io::Error {
    let from_kind = || io::Error::new(error.kind(), error.to_string());
    error.raw_os_error().map_or_else(from_kind, io::Error::from_raw_os_error)
}
