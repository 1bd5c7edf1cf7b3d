//! The documents in a repository, as `docs/reference/backup-format.md` specifies them.

use std::collections::BTreeMap;
use std::io::Read;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::names::{FileId, RunId};
use crate::error::{Error, Result};

pub(super) const FORMAT: u32 = 1;
pub(super) const FILE_MAX_BYTES: usize = 64 << 20;
const DECOMPRESSED_MAX_BYTES: usize = 1 << 30;
const COMPRESSION_LEVEL: i32 = 3;

/// The only document that is not encrypted.
#[derive(Serialize, Deserialize)]
pub(super) struct Header {
    pub(super) format: u32,
    #[serde(default)]
    pub(super) id: String,
    #[serde(default)]
    pub(super) key_check: String,
}

/// Whether a file is the header of a repository.
pub(crate) fn is_header(content: &[u8]) -> bool {
    let header = serde_json::from_slice::<Header>(content);
    header.is_ok_and(|header| !header.id.is_empty() && !header.key_check.is_empty())
}

/// The description of a snapshot.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    pub id: RunId,
    /// When the run started.
    pub time_ms: u64,
    pub source: String,
    pub buckets: u64,
    pub objects: u64,
    pub bytes: u64,
    /// The size of the packs and segments that the run wrote.
    pub added_bytes: u64,
    /// The number of failures to read from the source. A snapshot is complete if there were none.
    pub failures: u64,
}

/// The content of a record.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Snapshot {
    pub(crate) summary: Summary,
    /// Settings and configuration, which the repository does not interpret.
    pub(crate) details: serde_json::Value,
    pub(crate) segments: Vec<Segment>,
}

/// A file of catalogue entries.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Segment {
    pub(crate) label: Label,
    pub(super) file: FileId,
    /// The packs that the entries use, so that neither a backup nor a prune has to read the segment.
    pub(super) packs: Vec<PackUse>,
}

/// The range of a bucket that a segment covers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Label {
    pub(crate) bucket: String,
    pub(crate) kind: String,
    pub(crate) first: String,
    pub(crate) last: String,
    /// The digest of the source's listing of the range.
    pub(crate) digest: String,
    pub(crate) objects: u64,
    pub(crate) bytes: u64,
}

/// A pack, the number of its bytes that are used, and the offset at which the last of them ends.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct PackUse(pub(super) FileId, pub(super) u32, pub(super) u32);

/// A pack, and an offset and a length in its plaintext.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Extent(pub(super) FileId, pub(super) u32, pub(super) u32);

/// How a record uses a file. The numbers are 0 for a segment.
#[derive(Clone, Copy, Default)]
pub(super) struct Usage {
    pub(super) is_pack: bool,
    pub(super) bytes: u32,
    pub(super) end: u32,
}

pub(super) type Usages = BTreeMap<FileId, Usage>;

fn add_pack(usages: &mut Usages, PackUse(pack, bytes, end): PackUse) {
    let usage = usages.entry(pack).or_default();
    (usage.is_pack, usage.bytes, usage.end) = (true, usage.bytes.saturating_add(bytes), usage.end.max(end));
}

impl Extent {
    pub(crate) fn length(&self) -> u64 {
        self.2.into()
    }
}

impl Segment {
    pub(super) fn new(label: Label, file: FileId, extents: &[Extent]) -> Segment {
        let mut usages = Usages::new();
        for &Extent(pack, offset, length) in extents {
            add_pack(&mut usages, PackUse(pack, length, offset.saturating_add(length)));
        }
        let packs = usages.iter().map(|(pack, usage)| PackUse(*pack, usage.bytes, usage.end)).collect();
        Segment { label, file, packs }
    }

    /// A name that is unique in the repository.
    pub(crate) fn name(&self) -> String {
        self.file.into()
    }

    /// A copy that suffices to read the entries, and is much smaller.
    pub(crate) fn without_packs(&self) -> Segment {
        Segment::new(self.label.clone(), self.file, &[])
    }

    pub(super) fn files(&self) -> impl Iterator<Item = FileId> {
        self.packs.iter().map(|pack| pack.0).chain([self.file])
    }
}

impl Snapshot {
    pub(super) fn usages(&self) -> Usages {
        let mut usages = Usages::new();
        for segment in &self.segments {
            usages.insert(segment.file, Usage::default());
            segment.packs.iter().for_each(|pack| add_pack(&mut usages, *pack));
        }
        usages
    }

    /// Raises each file's usage to that of this record.
    pub(super) fn merge_usages(&self, all: &mut Usages) {
        for (file, usage) in self.usages() {
            let merged = all.entry(file).or_insert(usage);
            (merged.bytes, merged.end) = (merged.bytes.max(usage.bytes), merged.end.max(usage.end));
        }
    }
}

/// Encodes values as compressed JSON lines.
pub(super) fn encode<T: Serialize>(values: &[T]) -> Result<Vec<u8>> {
    let failure = |cause: String| Error::Other(format!("cannot encode the catalogue: {cause}"));
    let mut lines = Vec::new();
    for value in values {
        serde_json::to_writer(&mut lines, value).map_err(|cause| failure(cause.to_string()))?;
        lines.push(b'\n');
    }
    let compressed = zstd::bulk::compress(&lines, COMPRESSION_LEVEL).map_err(|cause| failure(cause.to_string()))?;
    if lines.len() >= DECOMPRESSED_MAX_BYTES || super::key::stored_bytes(compressed.len()) > FILE_MAX_BYTES {
        return Err(failure("a file would be too large; back up large buckets to separate repositories".to_owned()));
    }
    Ok(compressed)
}

pub(super) fn decode<T: DeserializeOwned>(compressed: &[u8]) -> Option<Vec<T>> {
    let decoder = zstd::Decoder::with_buffer(compressed).ok()?;
    let mut lines = Vec::new();
    let size = decoder.take(DECOMPRESSED_MAX_BYTES as u64).read_to_end(&mut lines).ok()?;
    parse_lines(&lines).filter(|_| size < DECOMPRESSED_MAX_BYTES)
}

pub(super) fn parse_lines<T: DeserializeOwned>(lines: &[u8]) -> Option<Vec<T>> {
    let values = serde_json::Deserializer::from_slice(lines).into_iter::<T>();
    values.map(|value| value.ok()).collect()
}
