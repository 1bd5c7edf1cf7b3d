//! Lists the blocks of a directory in the order of their inode numbers.
//!
//! File systems place a file's data roughly in that order, so a hard disk reads the blocks with few seeks. The order of
//! hashes would cost two seeks per block.
//!
//! All subdirectories are listed once, in short steps. A large disk has too many blocks for memory, so sorted runs are
//! written to an unlinked temporary file, and merged. If that file cannot be used, only the first blocks are kept, and
//! the subdirectories are listed again for the rest.

use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::faults::read_error;
use super::{BlockDir, BlockName, BlockNames, Form, INCOMING_DIR, LEAF_COUNT};
use crate::files::{FileHandle, OpenFor};

/// The number of entries that are sorted in memory: 5 MiB.
pub(crate) const RUN_ENTRIES: usize = 1 << 17;
/// The number of entries of a run that are written or read together, with one checksum.
const CHUNK_ENTRIES: usize = 256;
const ENTRY_BYTES: usize = 40;
const CHECKSUM_BYTES: usize = 4;
/// One step lists this many subdirectories, or fewer if they have [`STEP_ENTRIES`] entries.
const STEP_LEAVES: usize = 64;
const STEP_ENTRIES: usize = 1024;

/// A block file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub inode: u64,
    pub name: BlockName,
}

/// Sorted entries.
struct Run {
    /// The next entries, in descending order.
    loaded: Vec<Entry>,
    /// The bytes of the temporary file that hold the entries after those.
    stored: Range<u64>,
}

/// The state of a listing.
pub(crate) struct InodeOrder {
    /// The last entry that was returned.
    pub last: Option<Entry>,
    pub is_finished: bool,
    run_entries: usize,
    /// The number of subdirectories that have been listed.
    listed_leaves: usize,
    unsorted: Vec<Entry>,
    runs: Vec<Run>,
    file: Option<Arc<dyn FileHandle>>,
    has_file_failed: bool,
    /// Entries after this one were left out, and need another listing.
    cutoff: Option<Entry>,
}

impl InodeOrder {
    /// Starts after the entry `last`, and keeps about `run_entries` entries in memory.
    pub(crate) fn after(last: Option<Entry>, run_entries: usize) -> Self {
        InodeOrder {
            last,
            is_finished: false,
            run_entries,
            listed_leaves: 0,
            unsorted: Vec::new(),
            runs: Vec::new(),
            file: None,
            has_file_failed: false,
            cutoff: None,
        }
    }

    /// Returns at most `limit` blocks. Returns none while the subdirectories are being listed.
    pub(crate) fn step(&mut self, dir: &BlockDir, limit: usize) -> BlockNames {
        let mut page = BlockNames::default();
        if self.listed_leaves < LEAF_COUNT {
            page.unread = self.list_leaves(dir).err().map(read_error);
            return page;
        }
        while page.found.len() < limit {
            match self.pop() {
                Ok(Some(entry)) if self.cutoff.is_none_or(|cutoff| entry <= cutoff) => {
                    self.last = Some(entry);
                    page.found.push(entry.name);
                    continue;
                }
                Ok(_) if self.cutoff.is_none() => self.is_finished = true,
                Ok(_) => self.list_again(),
                Err(error) => {
                    tracing::warn!(%error, "cannot read the temporary list of blocks; listing them again");
                    self.has_file_failed = true;
                    self.list_again();
                }
            }
            break;
        }
        page
    }

    fn list_again(&mut self) {
        *self = InodeOrder { has_file_failed: self.has_file_failed, ..InodeOrder::after(self.last, self.run_entries) };
    }

    /// Lists the next subdirectories. One that cannot be read is skipped, and its error is returned.
    fn list_leaves(&mut self, dir: &BlockDir) -> io::Result<()> {
        if self.listed_leaves == 0 {
            self.last = self.last.filter(|last| !is_renumbered(dir, *last));
        }
        let end = LEAF_COUNT.min(self.listed_leaves + STEP_LEAVES);
        let mut count = 0;
        let mut result = Ok(());
        while self.listed_leaves < end && count < STEP_ENTRIES {
            let leaf = self.listed_leaves;
            self.listed_leaves += 1;
            match entries_in(dir, &dir.leaf_at(leaf)) {
                Ok(entries) => {
                    dir.usage.lock().verify(leaf, entries.iter().map(|entry| entry.name));
                    count += entries.len();
                    entries.into_iter().for_each(|entry| self.push(dir, entry));
                }
                Err(error) => result = Err(error),
            }
        }
        if self.listed_leaves == LEAF_COUNT {
            let mut loaded = std::mem::take(&mut self.unsorted);
            loaded.sort_unstable_by(|left, right| right.cmp(left));
            self.runs.push(Run { loaded, stored: 0..0 });
        }
        result
    }

    fn push(&mut self, dir: &BlockDir, entry: Entry) {
        if Some(entry) <= self.last || self.cutoff.is_some_and(|cutoff| entry > cutoff) {
            return;
        }
        self.unsorted.push(entry);
        if self.unsorted.len() < self.run_entries {
            return;
        }
        self.unsorted.sort_unstable();
        self.has_file_failed = self.has_file_failed || self.store_run(dir).is_err();
        if self.has_file_failed {
            self.unsorted.truncate(self.run_entries / 2);
            self.cutoff = self.unsorted.last().copied();
        }
    }

    /// Moves the entries in memory, which must be sorted, to the temporary file.
    fn store_run(&mut self, dir: &BlockDir) -> io::Result<()> {
        let free_bytes = dir.check_open().and_then(|()| dir.free_bytes()).unwrap_or(0);
        if free_bytes < (2 * ENTRY_BYTES * self.unsorted.len()) as u64 {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let file = match self.file.clone() {
            Some(file) => file,
            None => {
                let path = dir.unique_path(INCOMING_DIR, BlockName::default(), Form::Raw);
                let file = dir.files.open(&path, OpenFor::Create)?;
                dir.remove_if_exists(&path)?;
                self.file.insert(file).clone()
            }
        };
        let start = self.runs.last().map_or(0, |run| run.stored.end);
        let mut end = start;
        for chunk in self.unsorted.chunks(CHUNK_ENTRIES).map(encode_chunk) {
            file.write_at(end, &chunk)?;
            end += chunk.len() as u64;
        }
        self.unsorted.clear();
        self.runs.push(Run { loaded: Vec::new(), stored: start..end });
        Ok(())
    }

    /// Removes the smallest entry of all runs.
    fn pop(&mut self) -> io::Result<Option<Entry>> {
        for run in &mut self.runs {
            if run.loaded.is_empty()
                && !run.stored.is_empty()
                && let Some(file) = &self.file
            {
                let bytes =
                    (run.stored.end - run.stored.start).min((CHUNK_ENTRIES * ENTRY_BYTES + CHECKSUM_BYTES) as u64);
                let chunk = file.read_at(run.stored.start, bytes as usize)?;
                run.loaded = decode_chunk(&chunk).ok_or(io::ErrorKind::InvalidData)?;
                run.loaded.reverse();
                run.stored.start += bytes;
            }
        }
        let remaining = self.runs.iter_mut().filter(|run| !run.loaded.is_empty());
        let first = remaining.min_by_key(|run| run.loaded.last().copied());
        Ok(first.and_then(|run| run.loaded.pop()))
    }
}

/// The blocks in a subdirectory, which need not exist.
fn entries_in(dir: &BlockDir, leaf: &Path) -> io::Result<Vec<Entry>> {
    let files = match dir.files.list_inodes(leaf) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        files => files?,
    };
    let entry = |(file, inode): (String, u64)| Form::parse(&file).map(|name| Entry { inode, name });
    Ok(files.into_iter().filter_map(entry).collect())
}

/// Whether the block now has another inode number. The directory may then have been copied to another disk, on which a
/// position in the old order means nothing.
fn is_renumbered(dir: &BlockDir, block: Entry) -> bool {
    let entries = entries_in(dir, &dir.leaf(block.name)).unwrap_or_default();
    entries.iter().any(|entry| entry.name == block.name) && !entries.contains(&block)
}

fn encode_chunk(entries: &[Entry]) -> Vec<u8> {
    let mut chunk = Vec::with_capacity(entries.len() * ENTRY_BYTES + CHECKSUM_BYTES);
    for entry in entries {
        chunk.extend(entry.inode.to_le_bytes());
        chunk.extend(entry.name.0);
    }
    chunk.extend(crc32fast::hash(&chunk).to_le_bytes());
    chunk
}

/// Returns `None` if the chunk is corrupt or empty.
fn decode_chunk(chunk: &[u8]) -> Option<Vec<Entry>> {
    let (entries, checksum) = chunk.split_last_chunk::<CHECKSUM_BYTES>()?;
    if entries.is_empty() || crc32fast::hash(entries) != u32::from_le_bytes(*checksum) {
        return None;
    }
    let decode = |entry: &[u8]| {
        let (inode, name) = entry.split_first_chunk()?;
        Some(Entry { inode: u64::from_le_bytes(*inode), name: BlockName(name.try_into().ok()?) })
    };
    entries.chunks(ENTRY_BYTES).map(decode).collect()
}
