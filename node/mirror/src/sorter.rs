//! A stable sort in bounded memory.
//!
//! Sorted runs are written to one temporary file, which has no name and so disappears when the process is killed. The file
//! is accessed synchronously, by the task that starts the transfers.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Seek, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::{Error, Result};

/// The memory for records that have not been written to the file. The small value in tests gives a few records many runs.
const RUN_BYTES: usize = if cfg!(test) { 4 << 10 } else { 16 << 20 };

/// Records that consist of a sort key and a value, in the order in which they arrived.
pub(crate) struct ExternalSorter<K, V> {
    records: Vec<(K, V)>,
    record_bytes: usize,
    file: Option<File>,
    runs: Vec<Range<u64>>,
}

impl<K, V> Default for ExternalSorter<K, V> {
    fn default() -> Self {
        ExternalSorter { records: Vec::new(), record_bytes: 0, file: None, runs: Vec::new() }
    }
}

impl<K: Ord + Serialize + DeserializeOwned, V: Serialize + DeserializeOwned> ExternalSorter<K, V> {
    /// Adds a record that uses about `bytes` of memory.
    pub(crate) fn push(&mut self, key: K, value: V, bytes: usize) -> Result<()> {
        self.record_bytes += bytes;
        self.records.push((key, value));
        if self.record_bytes >= RUN_BYTES { self.write_run().map_err(file_error) } else { Ok(()) }
    }

    fn write_run(&mut self) -> io::Result<()> {
        let mut file = self.file.take().map_or_else(tempfile::tempfile, Ok)?;
        let start = file.stream_position()?;
        self.records.sort_by(|a, b| a.0.cmp(&b.0));
        let mut writer = BufWriter::new(&file);
        for record in self.records.drain(..) {
            let bytes = postcard::to_vec(&record).map_err(|error| io::Error::other(error.to_string()))?;
            writer.write_all(&(bytes.len() as u32).to_le_bytes())?;
            writer.write_all(&bytes)?;
        }
        writer.flush()?;
        drop(writer);
        self.runs.push(start..file.stream_position()?);
        (self.file, self.record_bytes) = (Some(file), 0);
        Ok(())
    }

    pub(crate) fn finish(mut self) -> Result<SortedRecords<K, V>> {
        self.records.sort_by(|a, b| a.0.cmp(&b.0));
        let mut runs = Vec::new();
        if let Some(file) = self.file.map(Arc::new) {
            let open = |range| {
                let file = Arc::clone(&file);
                Run::File(BufReader::new(FileRange { file, range }))
            };
            runs.extend(self.runs.into_iter().map(open));
        }
        runs.push(Run::Memory(self.records.into_iter()));
        let mut sorted = SortedRecords { keys: BinaryHeap::new(), values: runs.iter().map(|_| None).collect(), runs };
        (0..sorted.runs.len()).try_for_each(|run| sorted.advance(run))?;
        Ok(sorted)
    }
}

/// Records in the order of their keys.
pub(crate) struct SortedRecords<K, V> {
    runs: Vec<Run<K, V>>,
    /// The next key of each run, with the run's index. Earlier runs come first, which makes the sort stable.
    keys: BinaryHeap<Reverse<(K, usize)>>,
    /// The next value of each run.
    values: Vec<Option<V>>,
}

impl<K: Ord + DeserializeOwned, V: DeserializeOwned> SortedRecords<K, V> {
    /// The key of the next record.
    pub(crate) fn peek(&self) -> Option<&K> {
        self.keys.peek().map(|Reverse((key, _))| key)
    }

    /// Removes the next record, and returns its value.
    pub(crate) fn pop(&mut self) -> Result<Option<V>> {
        let Some(Reverse((_, run))) = self.keys.pop() else {
            return Ok(None);
        };
        let value = self.values[run].take();
        self.advance(run)?;
        Ok(value)
    }

    fn advance(&mut self, run: usize) -> Result<()> {
        if let Some((key, value)) = self.runs[run].next_record().map_err(file_error)? {
            self.keys.push(Reverse((key, run)));
            self.values[run] = Some(value);
        }
        Ok(())
    }
}

enum Run<K, V> {
    Memory(std::vec::IntoIter<(K, V)>),
    File(BufReader<FileRange>),
}

impl<K: DeserializeOwned, V: DeserializeOwned> Run<K, V> {
    fn next_record(&mut self) -> io::Result<Option<(K, V)>> {
        let reader = match self {
            Run::Memory(records) => return Ok(records.next()),
            Run::File(reader) if reader.buffer().is_empty() && reader.get_ref().range.is_empty() => return Ok(None),
            Run::File(reader) => reader,
        };
        let mut length = [0; 4];
        reader.read_exact(&mut length)?;
        let mut bytes = vec![0; u32::from_le_bytes(length) as usize];
        reader.read_exact(&mut bytes)?;
        postcard::from_bytes(&bytes).map(Some).map_err(|error| io::Error::other(error.to_string()))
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

pub(crate) fn file_error(error: io::Error) -> Error {
    Error::Other(format!(
        "cannot sort the listing in {}: {error}; set TMPDIR to a writable directory with free space",
        std::env::temp_dir().display()
    ))
}
