//! Sorts a listing by key in bounded memory.
//!
//! Not every store lists keys in byte order. Sorted runs are written to one temporary file, which has no name and so
//! disappears when the process is killed. The file is accessed synchronously, by the task that starts the transfers.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Seek, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use super::{Entry, Listed, NULL_VERSION, oldest_first};
use crate::error::{Error, Result};
use crate::settings::is_record_key;

/// The memory for entries that have not been written to the file.
const RUN_BYTES: usize = 16 << 20;
/// The approximate memory of an entry without its key.
const ENTRY_BYTES: usize = 200;

/// The entries of a listing, in the order in which they arrived.
#[derive(Default)]
pub(crate) struct Sorter {
    records: Vec<Listed>,
    record_bytes: usize,
    file: Option<File>,
    runs: Vec<Range<u64>>,
    /// The number of entries.
    pub(crate) count: u64,
    /// The number of entries that are records of a backup's settings.
    pub(crate) record_count: u64,
    /// Whether an entry has a version ID other than `null`.
    pub(crate) has_version_ids: bool,
    /// The first entry that arrived.
    pub(crate) first: Option<(String, Entry)>,
}

impl Sorter {
    pub(super) fn push(&mut self, (key, entry, is_latest): Listed) -> Result<()> {
        self.first.get_or_insert_with(|| (key.clone(), entry.clone()));
        self.count += 1;
        self.record_count += u64::from(is_record_key(&key));
        self.has_version_ids |= &*entry.version != NULL_VERSION;
        self.record_bytes += ENTRY_BYTES + key.len();
        self.records.push((key, entry, is_latest));
        match self.record_bytes >= RUN_BYTES {
            true => self.write_run().map_err(file_error),
            false => Ok(()),
        }
    }

    fn write_run(&mut self) -> io::Result<()> {
        let mut file = self.file.take().map_or_else(tempfile::tempfile, Ok)?;
        let start = file.stream_position()?;
        self.records.sort_by(|a, b| a.0.cmp(&b.0));
        let mut writer = BufWriter::new(&file);
        for record in self.records.drain(..) {
            let bytes = postcard::to_allocvec(&record).map_err(|error| io::Error::other(error.to_string()))?;
            writer.write_all(&(bytes.len() as u32).to_le_bytes())?;
            writer.write_all(&bytes)?;
        }
        writer.flush()?;
        drop(writer);
        self.runs.push(start..file.stream_position()?);
        (self.file, self.record_bytes) = (Some(file), 0);
        Ok(())
    }

    pub(super) fn finish(mut self) -> Result<Sorted> {
        self.records.sort_by(|a, b| a.0.cmp(&b.0));
        let mut runs: Vec<Run> = Vec::new();
        if let Some(file) = self.file.map(Arc::new) {
            let open = |range| {
                let file = Arc::clone(&file);
                Run::File(BufReader::new(FileRange { file, range }))
            };
            runs.extend(self.runs.into_iter().map(open));
        }
        runs.push(Run::Memory(self.records.into_iter()));
        let mut sorted = Sorted {
            keys: BinaryHeap::new(),
            entries: vec![None; runs.len()],
            runs,
        };
        (0..sorted.runs.len()).try_for_each(|run| sorted.advance(run))?;
        Ok(sorted)
    }
}

/// The keys of a listing in byte order.
pub(super) struct Sorted {
    runs: Vec<Run>,
    /// The next key of each run, with the run's index. Earlier runs come first, which keeps the order of versions.
    keys: BinaryHeap<Reverse<(String, usize)>>,
    /// The next entry of each run, and whether it is marked as the latest.
    entries: Vec<Option<(Entry, bool)>>,
}

impl Sorted {
    pub(super) fn peek(&self) -> Option<&str> {
        self.keys.peek().map(|Reverse((key, _))| key.as_str())
    }

    /// Removes the versions of a key if it is the next one, and returns them oldest first.
    pub(super) fn take(&mut self, key: &str) -> Result<Vec<Entry>> {
        let mut entries = Vec::new();
        while self.peek() == Some(key)
            && let Some(Reverse((_, run))) = self.keys.pop()
        {
            entries.extend(self.entries[run].take());
            self.advance(run)?;
        }
        Ok(oldest_first(entries))
    }

    fn advance(&mut self, run: usize) -> Result<()> {
        if let Some((key, entry, is_latest)) = self.runs[run].next_record().map_err(file_error)? {
            self.keys.push(Reverse((key, run)));
            self.entries[run] = Some((entry, is_latest));
        }
        Ok(())
    }
}

enum Run {
    Memory(std::vec::IntoIter<Listed>),
    File(BufReader<FileRange>),
}

impl Run {
    fn next_record(&mut self) -> io::Result<Option<Listed>> {
        let reader = match self {
            Run::Memory(records) => return Ok(records.next()),
            Run::File(reader) if reader.buffer().is_empty() && reader.get_ref().range.is_empty() => return Ok(None),
            Run::File(reader) => reader,
        };
        let mut length = [0; 4];
        reader.read_exact(&mut length)?;
        let mut bytes = vec![0; u32::from_le_bytes(length) as usize];
        reader.read_exact(&mut bytes)?;
        postcard::from_bytes(&bytes)
            .map(Some)
            .map_err(|error| io::Error::other(error.to_string()))
    }
}

struct FileRange {
    file: Arc<File>,
    range: Range<u64>,
}

impl Read for FileRange {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = (self.range.end - self.range.start).min(buffer.len() as u64) as usize;
        let count = self.file.read_at(&mut buffer[..length], self.range.start)?;
        self.range.start += count as u64;
        Ok(count)
    }
}

fn file_error(error: io::Error) -> Error {
    Error::Other(format!(
        "cannot sort the listing in {}: {error}; set TMPDIR to a writable directory with free space",
        std::env::temp_dir().display()
    ))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn unordered_listing_is_sorted_across_runs_and_keeps_the_order_of_versions() {
        let (mut random, mut sorter) = (fastrand::Rng::with_seed(1), Sorter::default());
        let mut expected = BTreeMap::<String, Vec<Entry>>::new();
        for number in 0..2000_u64 {
            let key = format!("{}{}", ["a", "a/", "a-", "é"][random.usize(..4)], random.u8(..40));
            let entry = Entry {
                version: number.to_string().into(),
                etag: random.bool().then(|| "etag".into()),
                size: number,
                modified_ms: random.u64(..),
                token: None,
            };
            expected.entry(key.clone()).or_default().insert(0, entry.clone());
            sorter.push((key, entry, false)).unwrap();
            if number % 700 == 699 {
                sorter.write_run().unwrap();
            }
        }
        let mut sorted = sorter.finish().unwrap();
        for (key, entries) in expected {
            assert_eq!(sorted.take(&key).unwrap(), entries, "{key}");
        }
        assert_eq!(sorted.peek(), None);
    }
}
