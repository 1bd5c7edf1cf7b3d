//! Reads the files of a trace.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;

use trellis_spec::trace::items::{self, ItemRecord};
use trellis_spec::trace::{MAGIC, Record, ReplicaRecord};

use super::Mismatch;

/// One file of a trace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TraceFile {
    /// The file name.
    pub name: String,
    /// The sequence number in the file name. A node numbers its files consecutively.
    pub number: u64,
    /// The content of the file.
    pub bytes: Vec<u8>,
}

impl TraceFile {
    /// Creates a trace file, and takes its number from a name of the form `NODE-NUMBER.trace`.
    pub fn new(name: String, bytes: Vec<u8>) -> Self {
        let stem = name.strip_suffix(".trace").unwrap_or(&name);
        let number = stem.rsplit('-').next().and_then(|number| number.parse().ok());
        TraceFile { number: number.unwrap_or(0), name, bytes }
    }
}

/// Returns the trace files in a directory, ordered by name. Each file is read only when the iterator reaches it.
pub fn read_directory(directory: &Path) -> io::Result<impl Iterator<Item = io::Result<TraceFile>>> {
    let entries = fs::read_dir(directory)?.map(|entry| Ok(entry?.path()));
    let mut paths: Vec<PathBuf> = entries.collect::<io::Result<_>>()?;
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "trace"));
    paths.sort();
    Ok(paths.into_iter().map(|path| {
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        Ok(TraceFile::new(name, fs::read(&path)?))
    }))
}

/// The next item in a file.
pub(super) enum Contents {
    Record(Box<Record>),
    Replica(Box<ReplicaRecord>),
    Item(Box<ItemRecord>),
    /// The end of the file.
    End,
    /// A truncated record.
    CutOff,
}

/// A reader of the length-prefixed records in a file.
pub(super) struct Frames<'a> {
    rest: &'a [u8],
}

impl<'a> Frames<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> Result<Self, Mismatch> {
        let rest = bytes.strip_prefix(&MAGIC);
        // The node stopped before it had written the complete header.
        let rest = rest.or_else(|| MAGIC.starts_with(bytes).then_some(&[]));
        let rest =
            rest.ok_or_else(|| Mismatch::malformed("the file must start with the trace header of this version"))?;
        Ok(Frames { rest })
    }

    pub(super) fn next(&mut self) -> Result<Contents, Mismatch> {
        let Some((length, rest)) = self.rest.split_first_chunk() else {
            return Ok(if self.rest.is_empty() { Contents::End } else { Contents::CutOff });
        };
        let length = u32::from_le_bytes(*length) as usize;
        let Some((record, rest)) = rest.split_at_checked(length) else {
            return Ok(Contents::CutOff);
        };
        self.rest = rest;
        let (contents, rest) = decode_frame(record)?;
        match rest.len() {
            0 => Ok(contents),
            surplus => {
                Err(Mismatch::malformed(&format!("a record must fill its frame, and {surplus} bytes are left over")))
            }
        }
    }
}

fn decode_frame(frame: &[u8]) -> Result<(Contents, &[u8]), Mismatch> {
    if let [items::TAG, record @ ..] = frame {
        return decode(record).map(|(record, rest)| (Contents::Item(record), rest));
    }
    if let [ReplicaRecord::TAG, record @ ..] = frame {
        return decode(record).map(|(record, rest)| (Contents::Replica(record), rest));
    }
    decode(frame).map(|(record, rest)| (Contents::Record(record), rest))
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<(T, &[u8]), Mismatch> {
    let decoded = postcard::take_from_bytes(bytes);
    decoded.map_err(|error| Mismatch::malformed(&format!("a readable record ({error})")))
}
