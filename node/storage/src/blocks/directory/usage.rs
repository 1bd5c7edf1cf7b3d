//! Counts the space that the blocks of a directory use, so that reporting it needs no disk access.
//!
//! Each subdirectory has a counter, which puts and removals update. The counters are saved without a sync, so they can
//! miss the changes before a crash, and also those of other programs and earlier releases. Each counter therefore has a
//! checksum of the blocks that it includes. The scrub lists every subdirectory anyway, and a subdirectory whose listing
//! does not match the checksum is counted again.

use std::io;
use std::path::Path;

use super::{BlockDir, BlockName, Form, LEAF_COUNT, LEAVES, leaf_number};
use crate::files::{Files, OpenFor};

const USAGE_FILE: &str = "usage";
/// The allocation unit of common file systems, to which the size of each block is rounded up.
const PAGE_BYTES: u64 = 4096;
const COUNTER_BYTES: usize = 17;

/// The counters of all subdirectories.
pub(super) struct Usage {
    counters: Vec<Counter>,
    is_saved: bool,
    /// Only the first save may create the file, so that it does not reappear in a directory that is being emptied.
    may_create_file: bool,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Counter {
    bytes: u64,
    checksum: u64,
    needs_recount: bool,
}

impl Counter {
    fn add(&mut self, name: BlockName, length: u64) {
        self.bytes = self.bytes.saturating_add(length.next_multiple_of(PAGE_BYTES));
        self.checksum = self.checksum.wrapping_add(checksum_of(name));
    }
}

impl Usage {
    /// Reads the saved counters. If they are missing or corrupt, every existing subdirectory needs a recount.
    pub(super) fn load(files: &dyn Files, dir: &Path) -> Self {
        let file = files.open(&dir.join(USAGE_FILE), OpenFor::Read);
        let content = file.and_then(|file| file.read_at(0, LEAF_COUNT * COUNTER_BYTES + size_of::<u32>()));
        let saved = content.as_deref().ok().and_then(decode);
        let uncounted = || {
            let names = files.list(dir).ok();
            let counters = |byte: u8| {
                let name = format!("{byte:02x}");
                let counter = Counter {
                    needs_recount: names.as_ref().is_none_or(|names| names.binary_search(&name).is_ok()),
                    ..Counter::default()
                };
                [counter; LEAVES.len()]
            };
            (0..=u8::MAX).flat_map(counters).collect()
        };
        Usage {
            is_saved: saved.is_some(),
            may_create_file: content.is_err(),
            counters: saved.unwrap_or_else(uncounted),
        }
    }

    pub(super) fn add(&mut self, name: BlockName, length: u64) {
        self.counter_mut(leaf_number(name)).add(name, length);
    }

    pub(super) fn subtract(&mut self, name: BlockName, length: u64) {
        let counter = self.counter_mut(leaf_number(name));
        counter.bytes = counter.bytes.saturating_sub(length.next_multiple_of(PAGE_BYTES));
        counter.checksum = counter.checksum.wrapping_sub(checksum_of(name));
    }

    /// Schedules a recount of the block's subdirectory.
    pub(super) fn invalidate(&mut self, name: BlockName) {
        self.counter_mut(leaf_number(name)).needs_recount = true;
    }

    /// Schedules a recount unless the subdirectory's counter includes exactly these blocks.
    pub(super) fn verify(&mut self, leaf: usize, names: impl Iterator<Item = BlockName>) {
        if names.map(checksum_of).fold(0, u64::wrapping_add) != self.counters[leaf].checksum {
            self.counter_mut(leaf).needs_recount = true;
        }
    }

    fn counter_mut(&mut self, leaf: usize) -> &mut Counter {
        self.is_saved = false;
        &mut self.counters[leaf]
    }
}

impl BlockDir {
    /// The space that the blocks use. Hashes spread blocks evenly, so a subdirectory that needs a recount is estimated
    /// from the others. Returns `None` if all need one.
    pub(crate) fn used_bytes(&self) -> Option<u64> {
        let usage = self.usage.lock();
        let counted = usage.counters.iter().filter(|counter| !counter.needs_recount);
        let bytes: u128 = counted.clone().map(|counter| u128::from(counter.bytes)).sum();
        let estimate = (bytes * LEAF_COUNT as u128).checked_div(counted.count() as u128)?;
        u64::try_from(estimate).ok()
    }

    /// Counts the subdirectories that need it. It returns when `is_time_up` between two of them, or when `is_cancelled`
    /// between two files.
    pub(crate) fn recount_usage(&self, is_time_up: &dyn Fn() -> bool, is_cancelled: &dyn Fn() -> bool) {
        let is_needed = |leaf: &usize| self.usage.lock().counters[*leaf].needs_recount;
        for leaf in (0..LEAF_COUNT).filter(is_needed) {
            let before = self.usage.lock().counters[leaf];
            let Some(counter) = self.count_leaf(leaf, is_cancelled) else {
                return;
            };
            let mut usage = self.usage.lock();
            // The count may or may not include a concurrent change, so the next call repeats it.
            if usage.counters[leaf] == before {
                *usage.counter_mut(leaf) = counter;
            }
            if is_time_up() {
                return;
            }
        }
    }

    /// Unreadable files are omitted. The checksum then differs, so they are retried after the next scrub.
    fn count_leaf(&self, leaf: usize, is_cancelled: &dyn Fn() -> bool) -> Option<Counter> {
        let path = self.leaf_at(leaf);
        let mut counter = Counter::default();
        let mut files = self.files.list_inodes(&path).unwrap_or_default();
        files.sort_unstable_by_key(|(_, inode)| *inode);
        for (file, _) in files {
            if is_cancelled() {
                return None;
            }
            if let Some(name) = Form::parse(&file)
                && let Ok(Some(length)) = self.files.size(&path.join(file))
            {
                counter.add(name, length);
            }
        }
        Some(counter)
    }

    /// Saves the counters if they have changed. After a failure, the next change causes another attempt.
    pub(crate) fn save_usage(&self) -> io::Result<()> {
        let mut usage = self.usage.lock();
        if self.check_open().is_err() || std::mem::replace(&mut usage.is_saved, true) {
            return Ok(());
        }
        let mode = if std::mem::take(&mut usage.may_create_file) { OpenFor::Create } else { OpenFor::Write };
        let counters = usage.counters.clone();
        drop(usage);
        let file = self.files.open(&self.dir.join(USAGE_FILE), mode)?;
        file.write_at(0, &encode(&counters))
    }
}

fn checksum_of(name: BlockName) -> u64 {
    name.0.last_chunk().copied().map_or(0, u64::from_le_bytes)
}

fn encode(counters: &[Counter]) -> Vec<u8> {
    let mut content = Vec::new();
    for counter in counters {
        content.extend(counter.bytes.to_le_bytes());
        content.extend(counter.checksum.to_le_bytes());
        content.push(u8::from(counter.needs_recount));
    }
    content.extend(crc32fast::hash(&content).to_le_bytes());
    content
}

fn decode(content: &[u8]) -> Option<Vec<Counter>> {
    let (counters, crc) = content.split_last_chunk()?;
    if counters.len() != LEAF_COUNT * COUNTER_BYTES || crc32fast::hash(counters) != u32::from_le_bytes(*crc) {
        return None;
    }
    let decode_counter = |counter: &[u8]| {
        let (bytes, rest) = counter.split_first_chunk()?;
        let (checksum, flag) = rest.split_first_chunk()?;
        Some(Counter {
            bytes: u64::from_le_bytes(*bytes),
            checksum: u64::from_le_bytes(*checksum),
            needs_recount: flag[0] != 0,
        })
    };
    counters.chunks(COUNTER_BYTES).map(decode_counter).collect()
}
