//! The on-disk format of the commit log.
//!
//! A segment is a header followed by groups. A *group* is the unit of one append and one `fdatasync`: a header, and a
//! payload of batches, each a list of rows. A group is written only after its predecessor is synced, so an intact group
//! proves that all earlier ones were durable, and only the last group of the log can be torn. When the log is idle, a
//! *seal* after the last group provides the same proof.
//!
//! Each segment has a random salt, which is part of the checksum of its group headers. Clients choose the bodies, so
//! without the salt a body could imitate a group, and a torn tail would be mistaken for corruption.
//!
//! A batch's *position* is its sequence number in the log. A *start* is one opening of the store. All numbers are
//! little-endian.

use bytes::Bytes;
use crc32fast::Hasher;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::rows::{Batch, Change};

/// The segment format that this version writes, and the newest that it reads.
pub(crate) const SEGMENT_FORMAT: u32 = 1;
pub(crate) const SEGMENT_HEADER_BYTES: usize = 64;
pub const GROUP_HEADER_BYTES: usize = 36;
/// The size of a row record, excluding its key and value.
pub(super) const ROW_HEADER_BYTES: usize = 12;
/// The prefix of the key of a [parity record](super::parity). No row has such a key.
pub(super) const PARITY_PREFIX: &[u8] = b"\xff\xffP";

const SEGMENT_MAGIC: [u8; 8] = *b"trellisL";
pub(crate) const GROUP_MAGIC: [u8; 4] = *b"TGrp";
/// The value length that marks a removal.
const REMOVED: u32 = u32::MAX;

/// The first bytes of a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SegmentHeader {
    pub segment: u64,
    pub salt: [u8; 16],
    /// The store's start count when the segment was created.
    pub starts: u64,
    /// The position of the segment's first batch.
    pub first: u64,
    /// Bytes in use in the previous segment; zero if unknown.
    pub previous_bytes: u64,
}

/// Why a segment header cannot be decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BadHeader {
    /// It is incomplete or corrupt. This is expected only if the power failed while the segment was being created.
    Torn,
    /// A newer version wrote it, in this format.
    Newer(u32),
}

impl SegmentHeader {
    pub fn encode(&self) -> [u8; SEGMENT_HEADER_BYTES] {
        let mut bytes = [0; SEGMENT_HEADER_BYTES];
        bytes[..8].copy_from_slice(&SEGMENT_MAGIC);
        bytes[8..12].copy_from_slice(&SEGMENT_FORMAT.to_le_bytes());
        bytes[12..20].copy_from_slice(&self.segment.to_le_bytes());
        bytes[20..36].copy_from_slice(&self.salt);
        bytes[36..44].copy_from_slice(&self.starts.to_le_bytes());
        bytes[44..52].copy_from_slice(&self.first.to_le_bytes());
        bytes[52..60].copy_from_slice(&self.previous_bytes.to_le_bytes());
        let checksum = crc32fast::hash(&bytes[..60]);
        bytes[60..].copy_from_slice(&checksum.to_le_bytes());
        bytes
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, BadHeader> {
        let mut reader = Reader(bytes.get(..SEGMENT_HEADER_BYTES).ok_or(BadHeader::Torn)?);
        // Check the format before the checksum, which a newer version may compute differently.
        let magic = reader.array().ok_or(BadHeader::Torn)?;
        let format = reader.u32().ok_or(BadHeader::Torn)?;
        if magic == SEGMENT_MAGIC && format > SEGMENT_FORMAT {
            return Err(BadHeader::Newer(format));
        }
        let checksum = u32::from_le_bytes(bytes[60..64].try_into().map_err(|_| BadHeader::Torn)?);
        if magic != SEGMENT_MAGIC || crc32fast::hash(&bytes[..60]) != checksum {
            return Err(BadHeader::Torn);
        }
        Self::read(&mut reader).ok_or(BadHeader::Torn)
    }

    /// Decodes a header with at most one flipped bit. Over so few bytes, the checksum identifies that bit.
    pub(crate) fn decode_correcting(bytes: &[u8]) -> Result<Self, BadHeader> {
        let with_flipped = |bit: usize| {
            let mut bytes = bytes.to_vec();
            *bytes.get_mut(bit / 8)? ^= 1 << (bit % 8);
            Self::decode(&bytes).ok()
        };
        Self::decode(bytes).or_else(|error| (0..8 * SEGMENT_HEADER_BYTES).find_map(with_flipped).ok_or(error))
    }

    fn read(reader: &mut Reader<'_>) -> Option<Self> {
        Some(Self {
            segment: reader.u64()?,
            salt: reader.array()?,
            starts: reader.u64()?,
            first: reader.u64()?,
            previous_bytes: reader.u64()?,
        })
    }
}

/// What a group holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GroupKind {
    /// `batches` batches of rows, at consecutive positions.
    Rows {
        /// The number of batches.
        batches: u32,
    },
    /// A start of the store. It occupies one position and has no payload.
    Start {
        /// The start count, including this start.
        starts: u32,
    },
    /// Proof that all earlier groups are durable, so that corruption of the last commit is not mistaken for a torn
    /// write. A seal occupies no position, is not synced, and is overwritten by the next group.
    Seal,
}

/// The header that precedes the payload of a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GroupHeader {
    /// Position of its first batch.
    pub first: u64,
    pub kind: GroupKind,
    pub payload_bytes: u32,
    pub payload_sum: u32,
    /// The length of the parity record that ends the payload; zero if there is none.
    pub parity_bytes: u32,
}

const KIND_ROWS: u32 = 1;
const KIND_START: u32 = 2;
const KIND_SEAL: u32 = 3;

impl GroupHeader {
    pub fn encode(&self, salt: &[u8; 16]) -> [u8; GROUP_HEADER_BYTES] {
        let (kind, number) = match self.kind {
            GroupKind::Rows { batches } => (KIND_ROWS, batches),
            GroupKind::Start { starts } => (KIND_START, starts),
            GroupKind::Seal => (KIND_SEAL, 0),
        };
        let mut bytes = [0; GROUP_HEADER_BYTES];
        bytes[..4].copy_from_slice(&GROUP_MAGIC);
        bytes[4..12].copy_from_slice(&self.first.to_le_bytes());
        bytes[12..16].copy_from_slice(&kind.to_le_bytes());
        bytes[16..20].copy_from_slice(&number.to_le_bytes());
        bytes[20..24].copy_from_slice(&self.payload_bytes.to_le_bytes());
        bytes[24..28].copy_from_slice(&self.payload_sum.to_le_bytes());
        bytes[28..32].copy_from_slice(&self.parity_bytes.to_le_bytes());
        let checksum = salted_checksum(salt, &bytes[..32]);
        bytes[32..].copy_from_slice(&checksum.to_le_bytes());
        bytes
    }

    /// Decodes a header. Returns `None` unless it is intact and belongs to the segment with this salt.
    pub fn decode(bytes: &[u8], salt: &[u8; 16]) -> Option<Self> {
        let bytes = bytes.get(..GROUP_HEADER_BYTES)?;
        let checksum = u32::from_le_bytes(bytes[32..].try_into().ok()?);
        if bytes[..4] != GROUP_MAGIC || salted_checksum(salt, &bytes[..32]) != checksum {
            return None;
        }
        let mut reader = Reader(&bytes[4..]);
        let first = reader.u64()?;
        let kind = match (reader.u32()?, reader.u32()?) {
            (KIND_ROWS, batches) => GroupKind::Rows { batches },
            (KIND_START, starts) => GroupKind::Start { starts },
            (KIND_SEAL, _) => GroupKind::Seal,
            (_, _) => return None,
        };
        Some(Self {
            first,
            kind,
            payload_bytes: reader.u32()?,
            payload_sum: reader.u32()?,
            parity_bytes: reader.u32()?,
        })
    }

    /// Position of its last batch.
    pub fn last(&self) -> u64 {
        match self.kind {
            GroupKind::Rows { batches } => self.first.saturating_add(u64::from(batches)).saturating_sub(1),
            GroupKind::Start { .. } => self.first,
            GroupKind::Seal => self.first.saturating_sub(1),
        }
    }
}

fn salted_checksum(salt: &[u8; 16], bytes: &[u8]) -> u32 {
    let mut hasher = Hasher::new();
    hasher.update(salt);
    hasher.update(bytes);
    hasher.finalize()
}

/// Appends the batch to `out`. Returns the offset in `out` and the length of each row record.
pub fn encode_batch(batch: &Batch, out: &mut Vec<u8>) -> Vec<(usize, u32)> {
    out.extend_from_slice(&length(batch.len()).to_le_bytes());
    batch.iter().map(|(key, change)| encode_row(key, change, out)).collect()
}

/// Appends one more row to the batch that starts at `batch` of `out` and ends `out`. Returns the length of the record.
pub(super) fn extend_batch(batch: usize, key: &[u8], change: &Change, out: &mut Vec<u8>) -> u32 {
    let count = Reader(&out[batch..]).u32().expect("a batch starts with its count");
    out[batch..batch + 4].copy_from_slice(&(count + 1).to_le_bytes());
    encode_row(key, change, out).1
}

pub(super) fn encode_row(key: &[u8], change: &Change, out: &mut Vec<u8>) -> (usize, u32) {
    let start = out.len();
    let (value_bytes, value): (u32, &[u8]) = match change {
        Change::Put(value) => (length(value.len()), value),
        Change::Remove => (REMOVED, &[]),
    };
    out.extend_from_slice(&[0; 4]);
    out.extend_from_slice(&length(key.len()).to_le_bytes());
    out.extend_from_slice(&value_bytes.to_le_bytes());
    out.extend_from_slice(key);
    out.extend_from_slice(value);
    let checksum = crc32fast::hash(&out[start + 4..]);
    out[start..start + 4].copy_from_slice(&checksum.to_le_bytes());
    (start, length(out.len() - start))
}

pub(super) fn length(bytes: usize) -> u32 {
    u32::try_from(bytes).expect("batches over BATCH_MAX_BYTES were already rejected")
}

/// A decoded row of a payload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RowRecord {
    pub key: Bytes,
    pub change: Change,
    /// The offset of the record in the decoded bytes.
    pub offset: usize,
    /// Bytes of the record.
    pub bytes: u32,
}

/// Decodes the row at `offset`. Returns `None` if it is corrupt.
pub(crate) fn decode_row(data: &Bytes, offset: usize) -> Option<RowRecord> {
    let mut reader = Reader(data.get(offset..)?);
    let checksum = reader.u32()?;
    let key_bytes = reader.u32()? as usize;
    let value_bytes = reader.u32()?;
    let key_start = offset + ROW_HEADER_BYTES;
    let value_start = key_start.checked_add(key_bytes)?;
    let end = value_start.checked_add(if value_bytes == REMOVED { 0 } else { value_bytes as usize })?;
    if crc32fast::hash(data.get(offset + 4..end)?) != checksum {
        return None;
    }
    let change = if value_bytes == REMOVED { Change::Remove } else { Change::Put(data.slice(value_start..end)) };
    let bytes = u32::try_from(end - offset).ok()?;
    Some(RowRecord { key: data.slice(key_start..value_start), change, offset, bytes })
}

/// Whether the lengths or the key in a corrupt record of `key` are intact. If neither is, more than a few bits were
/// overwritten.
pub(super) fn is_recognisable(record: &[u8], key: &[u8]) -> bool {
    let lengths = record.get(4..).and_then(|lengths| {
        let mut reader = Reader(lengths);
        Some((reader.u32()? as usize, reader.u32()? as usize))
    });
    let value_bytes = record.len().saturating_sub(ROW_HEADER_BYTES + key.len());
    lengths == Some((key.len(), value_bytes)) || record.get(ROW_HEADER_BYTES..ROW_HEADER_BYTES + key.len()) == Some(key)
}

/// Decodes all rows of a payload of `batches` batches. Returns `None` if it is corrupt.
pub fn decode_payload(payload: &Bytes, batches: u32) -> Option<Vec<RowRecord>> {
    let mut rows = Vec::new();
    let mut offset = 0;
    for _ in 0..batches {
        let count = Reader(payload.get(offset..)?).u32()?;
        offset += 4;
        for _ in 0..count {
            let row = decode_row(payload, offset)?;
            offset += row.bytes as usize;
            if !row.key.starts_with(PARITY_PREFIX) {
                rows.push(row);
            }
        }
    }
    (offset == payload.len()).then_some(rows)
}

/// Encodes a small metadata file as a checksum, a format number and the content.
pub(crate) fn encode_small_file(format: u8, content: &impl Serialize) -> Vec<u8> {
    /// Enough for the list of segments, which is written with every commit.
    const USUAL_BYTES: usize = 64;
    let mut data = Vec::with_capacity(USUAL_BYTES);
    data.push(format);
    postcard::to_extend(content, &mut data).expect("writing to a vector cannot fail");
    [crc32fast::hash(&data).to_le_bytes().as_slice(), &data].concat()
}

/// Decodes a small metadata file. Returns `None` if it is corrupt or has another format.
pub(crate) fn decode_small_file<T: DeserializeOwned>(format: u8, data: &[u8]) -> Option<T> {
    let (checksum, data) = data.split_first_chunk()?;
    let is_valid = u32::from_le_bytes(*checksum) == crc32fast::hash(data);
    postcard::from_bytes(data.strip_prefix(&[format]).filter(|_| is_valid)?).ok()
}

struct Reader<'a>(&'a [u8]);

impl Reader<'_> {
    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (head, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        Some(*head)
    }

    fn u32(&mut self) -> Option<u32> {
        self.array().map(u32::from_le_bytes)
    }

    fn u64(&mut self) -> Option<u64> {
        self.array().map(u64::from_le_bytes)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{any, prop_assert_eq, proptest};

    use trellis_env::choices::Choices;
    use trellis_strategies::from_choices;

    use super::*;

    const SALT: [u8; 16] = [7; 16];
    const HEADER: SegmentHeader = SegmentHeader { segment: 3, salt: SALT, starts: 2, first: 9, previous_bytes: 0 };

    fn sample() -> Batch {
        vec![
            (Bytes::from_static(b"a"), Change::Put(Bytes::from_static(b"one"))),
            (Bytes::from_static(b"b"), Change::Remove),
            (Bytes::from_static(b""), Change::Put(Bytes::new())),
        ]
    }

    #[test]
    fn encoding_matches_golden_bytes() {
        let header = HEADER.encode();
        assert_eq!(&header[..20], b"trellisL\x01\0\0\0\x03\0\0\0\0\0\0\0");
        assert_eq!(header[60..], [203, 191, 137, 153]);
        let group = GroupHeader {
            first: 9,
            kind: GroupKind::Rows { batches: 1 },
            payload_bytes: 5,
            payload_sum: 6,
            parity_bytes: 0,
        }
        .encode(&SALT);
        assert_eq!(&group[..28], b"TGrp\x09\0\0\0\0\0\0\0\x01\0\0\0\x01\0\0\0\x05\0\0\0\x06\0\0\0");
        let mut out = Vec::new();
        encode_batch(&vec![(Bytes::from_static(b"k"), Change::Put(Bytes::from_static(b"v")))], &mut out);
        assert_eq!(out, [1, 0, 0, 0, 136, 182, 123, 248, 1, 0, 0, 0, 1, 0, 0, 0, b'k', b'v']);
    }

    fn batch(choices: &mut Choices) -> Batch {
        let change = |choices: &mut Choices| {
            choices.one_of(|before, choices| match before {
                None => Some(Change::Remove),
                Some(Change::Remove) => Some(Change::Put(choices.any::<Vec<u8>>().into())),
                Some(Change::Put(_)) => None,
            })
        };
        choices.list_of(|choices| (choices.any::<Vec<u8>>().into(), change(choices)))
    }

    fn group(choices: &mut Choices) -> GroupHeader {
        GroupHeader {
            first: choices.any(),
            kind: choices.one_of(|before, choices| match before {
                None => Some(GroupKind::Seal),
                Some(GroupKind::Seal) => Some(GroupKind::Start { starts: choices.any() }),
                Some(GroupKind::Start { .. }) => Some(GroupKind::Rows { batches: choices.any() }),
                Some(GroupKind::Rows { .. }) => None,
            }),
            payload_bytes: choices.any(),
            payload_sum: choices.any(),
            parity_bytes: choices.any(),
        }
    }

    proptest! {
        #[test]
        fn rows_round_trip(
            batches in from_choices(|choices| [batch(choices), batch(choices)]),
            cut in any::<usize>(),
        ) {
            let mut payload = Vec::new();
            let locations = batches.each_ref().map(|batch| encode_batch(batch, &mut payload));
            let payload = Bytes::from(payload);
            prop_assert_eq!(decode_payload(&payload.slice(..cut % payload.len()), 2), None);
            let rows = decode_payload(&payload, 2).unwrap();
            let found: Vec<(usize, u32)> = rows.iter().map(|row| (row.offset, row.bytes)).collect();
            prop_assert_eq!(found, locations.concat());
            let rows: Batch = rows.into_iter().map(|row| (row.key, row.change)).collect();
            prop_assert_eq!(rows, batches.concat());
        }

        #[test]
        fn headers_round_trip(
            (segment, salt, starts, first, previous_bytes) in any::<(u64, [u8; 16], u64, u64, u64)>(),
            group in from_choices(group),
            cut in any::<usize>(),
        ) {
            let header = SegmentHeader { segment, salt, starts, first, previous_bytes };
            prop_assert_eq!(SegmentHeader::decode(&header.encode()), Ok(header));
            let torn = &header.encode()[..cut % SEGMENT_HEADER_BYTES];
            prop_assert_eq!(SegmentHeader::decode(torn), Err(BadHeader::Torn));
            let encoded = group.encode(&salt);
            prop_assert_eq!(GroupHeader::decode(&encoded, &salt), Some(group));
            prop_assert_eq!(GroupHeader::decode(&encoded[..cut % GROUP_HEADER_BYTES], &salt), None);
            let other_salt = salt.map(|byte| byte ^ 1);
            prop_assert_eq!(GroupHeader::decode(&encoded, &other_salt), None, "another segment's salt");
        }
    }

    #[test]
    fn every_flipped_bit_is_detected() {
        let mut out = Vec::new();
        encode_batch(&sample(), &mut out);
        let header = HEADER.encode();
        for bit in 0..out.len() * 8 {
            let mut corrupt = out.clone();
            corrupt[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(decode_payload(&Bytes::from(corrupt), 1), None, "bit {bit}");
        }
        for bit in 0..header.len() * 8 {
            let mut corrupt = header;
            corrupt[bit / 8] ^= 1 << (bit % 8);
            assert!(SegmentHeader::decode(&corrupt).is_err(), "bit {bit}");
        }
    }

    #[test]
    fn newer_segment_is_distinguished_from_torn_one() {
        let mut header = HEADER.encode();
        header[8] = 2;
        assert_eq!(SegmentHeader::decode(&header), Err(BadHeader::Newer(2)));
        assert_eq!(SegmentHeader::decode(&header[..40]), Err(BadHeader::Torn));
    }
}
