//! The parity record, which confines corruption in a [group](super::format) of the commit log to the values that it
//! hit.
//!
//! The checksum of a record covers its key and its value together, so a record that fails it has no trustworthy key.
//! The last record of a group therefore lists where every other record is, and holds the XOR of their *protected*
//! parts: all of a small record, and the header and key of a large one. One protected part in a group can be rebuilt
//! from the others. Any number of large values can be corrupt, and their keys are still known.
//!
//! The parity record is encoded as the removal of a key that no row has. Older releases, which do not know parity,
//! therefore replay it without any effect.

use std::ops::Range;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use trellis_env::tags::table::INLINE_BODIES;

use super::format::{self, PARITY_PREFIX, ROW_HEADER_BYTES, RowRecord};
use crate::rows::Change;

/// The largest record that is protected entirely.
const PROTECTED_MAX_BYTES: u64 = 8 << 10;
/// A protected part is at most the segment size divided by this number. Parity counts as garbage, so it must stay a
/// small fraction of a segment, or compaction would never finish.
const SEGMENT_FRACTION: u64 = 16;

/// Where a record is in the payload.
#[derive(Serialize, Deserialize)]
struct RecordInfo {
    /// Bytes between the end of the previous record and this one.
    gap: u32,
    bytes: u32,
    protected_bytes: u32,
    protected_checksum: [u8; 4],
}

/// Collects the parity of a group while its records are encoded.
pub(super) struct Parity {
    protected_max_bytes: usize,
    records: Vec<RecordInfo>,
    end: usize,
    xor: Vec<u8>,
}

/// The records of a group that failed its checksum.
#[derive(Debug, Default)]
pub(crate) struct Rebuilt {
    /// Records that are intact or were rebuilt.
    pub rows: Vec<RowRecord>,
    /// Records whose value is lost.
    pub corrupt: Vec<CorruptRecord>,
}

/// A record whose key is known and whose value is lost.
#[derive(Debug)]
pub(crate) struct CorruptRecord {
    pub key: Bytes,
    /// Its offset in the payload.
    pub offset: usize,
    pub bytes: u32,
}

impl Parity {
    pub(super) fn new(segment_bytes: u64) -> Self {
        Parity {
            protected_max_bytes: PROTECTED_MAX_BYTES.min(segment_bytes / SEGMENT_FRACTION) as usize,
            records: Vec::new(),
            end: 0,
            xor: Vec::new(),
        }
    }

    /// Adds the record with this key, which starts at `offset` of `payload` and follows the previous one.
    pub(super) fn add(&mut self, payload: &[u8], key: &[u8], offset: usize, bytes: u32) {
        let is_small = bytes as usize <= self.protected_max_bytes && key.first() != Some(&INLINE_BODIES);
        let protected_bytes = if is_small { bytes as usize } else { ROW_HEADER_BYTES + key.len() };
        let protected = &payload[offset..offset + protected_bytes];
        xor_into(&mut self.xor, protected);
        self.records.push(RecordInfo {
            gap: format::length(offset - self.end),
            bytes,
            protected_bytes: format::length(protected_bytes),
            protected_checksum: checksum(protected),
        });
        self.end = offset + bytes as usize;
    }

    /// The key of the parity record, or `None` for a group without records.
    pub(super) fn finish(self) -> Option<Bytes> {
        /// The usual encoded size of a record's entry, at most.
        const RECORD_BYTES: usize = 16;
        let mut key = Vec::with_capacity(PARITY_PREFIX.len() + RECORD_BYTES * self.records.len() + self.xor.len());
        key.extend_from_slice(PARITY_PREFIX);
        postcard::to_extend(&self.records, &mut key).expect("writing to a vector cannot fail");
        key.extend(self.xor);
        (!self.records.is_empty()).then(|| key.into())
    }
}

/// Reads a payload that failed its checksum and ends with a parity record of `parity_bytes`. Returns `None` unless the
/// key of every record is known.
pub(crate) fn rebuild(payload: &Bytes, batches: u32, parity_bytes: u32) -> Option<Rebuilt> {
    let parity_offset = payload.len().checked_sub(parity_bytes as usize)?;
    let Some(parity) = format::decode_row(payload, parity_offset) else {
        return rebuild_without_parity(payload, batches, parity_offset);
    };
    let (records, xor): (Vec<RecordInfo>, _) =
        postcard::take_from_bytes(parity.key.strip_prefix(PARITY_PREFIX)?).ok()?;
    let mut offsets = Vec::with_capacity(records.len());
    let mut end = 0_usize;
    let mut remaining_xor = xor.to_vec();
    let mut corrupt_range = None::<Range<usize>>;
    for record in &records {
        let offset = end.checked_add(record.gap as usize)?;
        let protected = offset..offset.checked_add(record.protected_bytes as usize)?;
        let data = payload.get(protected.clone())?;
        if checksum(data) == record.protected_checksum {
            xor_into(&mut remaining_xor, data);
        } else if corrupt_range.replace(protected).is_some() {
            return None;
        }
        offsets.push(offset);
        end = offset.checked_add(record.bytes as usize)?;
    }
    let mut repaired = payload.to_vec();
    if let Some(corrupt_range) = corrupt_range {
        repaired[corrupt_range.clone()].copy_from_slice(remaining_xor.get(..corrupt_range.len())?);
    }
    let repaired = Bytes::from(repaired);
    let mut rebuilt = Rebuilt::default();
    for (record, offset) in records.iter().zip(offsets) {
        let protected = offset..offset + record.protected_bytes as usize;
        match format::decode_row(&repaired, offset) {
            Some(row) => rebuilt.rows.push(row),
            None if record.protected_bytes < record.bytes
                && checksum(&repaired[protected.clone()]) == record.protected_checksum =>
            {
                rebuilt.corrupt.push(CorruptRecord {
                    key: Bytes::copy_from_slice(repaired[protected].get(ROW_HEADER_BYTES..)?),
                    offset,
                    bytes: record.bytes,
                });
            }
            None => return None,
        }
    }
    Some(rebuilt)
}

/// Reads a group whose parity record is corrupt. This succeeds only if every other record is intact.
fn rebuild_without_parity(payload: &Bytes, batches: u32, parity_offset: usize) -> Option<Rebuilt> {
    let mut key = PARITY_PREFIX.to_vec();
    key.resize((payload.len() - parity_offset).checked_sub(ROW_HEADER_BYTES)?, 0);
    let mut repaired = payload[..parity_offset].to_vec();
    format::encode_row(&key, &Change::Remove, &mut repaired);
    Some(Rebuilt { rows: format::decode_payload(&repaired.into(), batches)?, corrupt: Vec::new() })
}

fn xor_into(parity: &mut Vec<u8>, data: &[u8]) {
    if parity.len() < data.len() {
        parity.resize(data.len(), 0);
    }
    parity.iter_mut().zip(data).for_each(|(parity, byte)| *parity ^= byte);
}

fn checksum(data: &[u8]) -> [u8; 4] {
    crc32fast::hash(data).to_le_bytes()
}
