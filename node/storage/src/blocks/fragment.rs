//! The fragments of [erasure-coded](trellis_spec::share) blocks: their code, their names and their files.
//!
//! With a code k+m, a block is padded with zeros and divided into k ranges of equal length, which are its first k
//! fragments. The other m are Reed-Solomon parity over GF(2⁸), with the polynomial 0x11d. Their coefficients are the
//! last m rows of the Vandermonde matrix `row^column`, multiplied by the inverse of its first k rows.
//!
//! A fragment is stored like a block, under a [derived name](name_of). Checksums, compression, the choice of a disk and
//! the scrub therefore apply to it unchanged. Its file has these fields, with little-endian numbers:
//!
//! | Bytes | Content |
//! |---|---|
//! | The block's length divided by k, rounded up | The fragment |
//! | 32 for each fragment | The BLAKE2b-256 hashes of all k+m fragments |
//! | 32 | The block's hash |
//! | 4 | The block's length |
//! | 3 | k, m and the slot |
//! | 4 | The CRC-32 of the fields between the fragment and this one |

use bytes::Bytes;
use sia_reed_solomon::ReedSolomon;
use trellis_spec::share::{Code, Fragment};

use super::hashing::{hash_block, hash_blocks};
use super::{Block, BlockName};

const HASH_BYTES: usize = size_of::<BlockName>();

/// The name of a fragment's file: the block's hash, with the code and the slot XORed into its last two bytes. It is in
/// the block's partition and directory. The other 240 bits keep it distinct from the name of any other block.
pub fn name_of(block: BlockName, fragment: Fragment) -> BlockName {
    let mut name = block;
    let code = fragment.code();
    name.0[HASH_BYTES - 2] ^= code.data() << 4 | code.parity();
    name.0[HASH_BYTES - 1] ^= fragment.slot();
    name
}

/// The part of a name that a block and all its fragments have in common.
pub fn common_prefix(name: &BlockName) -> &[u8] {
    &name.0[..HASH_BYTES - 2]
}

/// Whether `content` is the block or the fragment with this name.
pub fn is_intact(name: BlockName, content: &[u8]) -> bool {
    match FragmentFile::parse_as(name, content) {
        Some(file) => file.is_intact(),
        None => hash_block(content) == name,
    }
}

/// The length of each fragment of a block.
pub fn length(code: Code, block_bytes: u32) -> u32 {
    block_bytes.div_ceil(code.data().into()).max(1)
}

/// The fields of a fragment's file.
#[derive(Debug, Clone, Copy)]
pub struct FragmentFile<'a> {
    pub block: BlockName,
    pub block_bytes: u32,
    pub fragment: Fragment,
    pub data: &'a [u8],
    /// The concatenated hashes of all fragments of the block.
    pub hashes: &'a [u8],
}

impl<'a> FragmentFile<'a> {
    /// Parses a file, and verifies all fields but `data`.
    pub fn parse(content: &'a [u8]) -> Option<Self> {
        let (checked, checksum) = content.split_last_chunk()?;
        let (rest, &[k, m, slot]) = checked.split_last_chunk()?;
        let (rest, block_bytes) = rest.split_last_chunk()?;
        let (rest, block) = rest.split_last_chunk()?;
        let code = Code::ALL.into_iter().find(|code| (code.data(), code.parity()) == (k, m))?;
        let block_bytes = u32::from_le_bytes(*block_bytes);
        let (data, hashes) = rest.split_at_checked(length(code, block_bytes) as usize)?;
        let is_valid = hashes.len() == usize::from(code.width()) * HASH_BYTES
            && crc32fast::hash(&checked[data.len()..]).to_le_bytes() == *checksum;
        is_valid.then_some(FragmentFile {
            block: BlockName(*block),
            block_bytes,
            fragment: code.fragment(slot)?,
            data,
            hashes,
        })
    }

    /// Like [`Self::parse`], for the fragment with this name. A user can upload a fragment's file, which is then an
    /// ordinary block with another name.
    pub(super) fn parse_as(name: BlockName, content: &'a [u8]) -> Option<Self> {
        Self::parse(content).filter(|file| name_of(file.block, file.fragment) == name)
    }

    /// Whether `data` matches its hash.
    pub fn is_intact(&self) -> bool {
        self.hashes.chunks(HASH_BYTES).nth(self.fragment.slot().into()) == Some(&hash_block(self.data).0)
    }
}

fn codec(code: Code) -> ReedSolomon {
    ReedSolomon::new(code.data().into(), code.parity().into()).expect("every code has valid dimensions")
}

/// All fragments of a block, in the order of their slots.
pub fn encode(code: Code, block: &[u8]) -> Vec<Vec<u8>> {
    let bytes = length(code, block_length(block)) as usize;
    let mut fragments = vec![vec![0; bytes]; code.width().into()];
    for (fragment, range) in fragments.iter_mut().zip(block.chunks(bytes)) {
        fragment[..range.len()].copy_from_slice(range);
    }
    codec(code).encode(&mut fragments).expect("the fragments have equal lengths");
    fragments
}

fn block_length(block: &[u8]) -> u32 {
    u32::try_from(block.len()).expect("blocks are at most a few MiB")
}

/// Computes the file of one fragment, in the form in which it is stored.
pub fn cut(block: &Block, fragment: Fragment) -> Block {
    assert!(block.is_verified(), "a fragment of corrupt data would pass its own checks");
    let code = fragment.code();
    let fragments = encode(code, block.data());
    let mut trailer: Vec<u8> = hash_blocks(&fragments).into_iter().flat_map(|name| name.0).collect();
    trailer.extend(block.name().0);
    trailer.extend(block_length(block.data()).to_le_bytes());
    trailer.extend([code.data(), code.parity(), fragment.slot()]);
    trailer.extend(crc32fast::hash(&trailer).to_le_bytes());
    let content = [&fragments[usize::from(fragment.slot())][..], &trailer].concat();
    Block::verified(name_of(block.name(), fragment), content.into())
}

/// Reconstructs a block, without verifying its hash. Returns `None` unless k of the fragments have this code and the
/// right length.
pub fn decode(code: Code, block_bytes: u32, fragments: &[(Fragment, Bytes)]) -> Option<Bytes> {
    /// The library needs its own copy of the input. A stripe of this width stays in the CPU cache.
    const STRIPE_BYTES: usize = 64 << 10;
    let bytes = length(code, block_bytes) as usize;
    let find = |wanted: Fragment| {
        let (_, data) = fragments.iter().find(|(fragment, _)| *fragment == wanted)?;
        (data.len() == bytes).then_some(&data[..])
    };
    let slots: Vec<Option<&[u8]>> = code.fragments().map(find).collect();
    let mut block = Vec::with_capacity(bytes * usize::from(code.data()));
    let mut missing = Vec::new();
    for (slot, data) in slots.iter().enumerate().take(code.data().into()) {
        block.extend_from_slice(data.unwrap_or_default());
        block.resize((slot + 1) * bytes, 0);
        missing.extend(data.is_none().then_some(slot));
    }
    if !missing.is_empty() {
        let codec = codec(code);
        for start in (0..bytes).step_by(STRIPE_BYTES) {
            let end = bytes.min(start + STRIPE_BYTES);
            let mut stripe: Vec<_> = slots.iter().map(|data| Some((*data)?[start..end].to_vec())).collect();
            codec.reconstruct_data(&mut stripe).ok()?;
            for &slot in &missing {
                block[slot * bytes..][start..end].copy_from_slice(stripe[slot].as_ref()?);
            }
        }
    }
    block.truncate(block_bytes as usize);
    Some(block.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(bytes: u32) -> Block {
        Block::from_data((0..bytes).map(|index| ((index % 251).pow(2) % 251) as u8).collect())
    }

    /// The vectors were computed from the description of the format, without the library. A failure means that stored
    /// fragments have become unreadable.
    #[test]
    fn names_and_files_match_their_test_vectors() {
        let expected = [
            "b36488ab26c5c9b6ca6a55e8a0a3c6b377e1168e61809308b1afc214d8f0e86e",
            "842a495969147ff30f4f33a235c32be75a26d2e3958f1474e0ec16efe414afd7",
            "298c92c3c7b4c4cffa25af9393be1ebed19e5e4777730814a071b01bef88a69c",
            "799b71b8161bb702ba9d7ee72067f380f5686dbfa1d456e494aeda8f4e5e3518",
        ];
        for (code, expected) in Code::ALL.into_iter().zip(expected) {
            let files = code.fragments().map(|fragment| cut(&sample(1001), fragment));
            let all: Vec<u8> = files.flat_map(|file| [&file.name().0[..], file.data()].concat()).collect();
            assert_eq!(hash_block(&all).to_string(), expected, "{code}");
        }
    }

    #[test]
    fn any_k_fragments_decode_and_fewer_do_not() {
        for code in Code::ALL {
            for bytes in [0, 1, 5, 1200, 270_001] {
                let block = sample(bytes);
                let encoded = encode(code, block.data()).into_iter().map(Bytes::from);
                let all: Vec<(Fragment, Bytes)> = code.fragments().zip(encoded).collect();
                for slots in 0_u8..1 << code.width() {
                    let mut some = all.clone();
                    some.retain(|(fragment, _)| slots >> fragment.slot() & 1 == 1);
                    let expected = (some.len() >= code.data().into()).then(|| block.data().clone());
                    assert_eq!(decode(code, bytes, &some), expected, "{code}, {bytes} bytes, {slots:b}");
                }
            }
        }
    }

    #[test]
    fn a_changed_truncated_or_misnamed_file_is_corrupt() {
        let block = sample(100);
        let [own, other] = [2, 1].map(|slot| Code::TwoOne.fragment(slot).unwrap());
        let file = cut(&block, own);
        assert!(is_intact(file.name(), file.data()));
        for index in 0..file.data().len() {
            let mut changed = file.data().to_vec();
            changed[index] ^= 1;
            assert!(!is_intact(file.name(), &changed) && !is_intact(file.name(), &file.data()[..index]));
        }
        assert!(!is_intact(block.name(), file.data()) && !is_intact(name_of(block.name(), other), file.data()));
        assert!(is_intact(hash_block(file.data()), file.data()), "the file can be uploaded as an object");
    }
}
