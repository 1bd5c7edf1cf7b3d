//! Range reads that do not read and hash the entire block.
//!
//! The checksums of a block's chunks are stored in an extended attribute, so they do not affect the file's content. If
//! the attribute is unsupported, was dropped by a copy, or does not match, the entire block is verified against its
//! hash, as it is when it is received, replicated or scrubbed.
//!
//! The checksums move with their file, so the attribute ends with a *tag* that binds them to the name of the block or
//! fragment. Earlier releases ignore the tag, and write attributes without one. Those are trusted until a scrub has
//! verified the file and added the tag.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::{BLOCK_MAX_BYTES, BlockDir, BlockName, BlocksError, Defect, Form, Packing};
use crate::blocks::fragment::FragmentFile;
use crate::files::{FileHandle, OpenFor};

/// The smallest unit that is read and verified.
pub(crate) const CHUNK_BYTES: usize = 64 << 10;
pub(super) const CHECKSUM_BYTES: usize = 4;
/// Less than a checksum, so that the length of an attribute shows whether it has a tag. With a longer tag or a second
/// attribute, the checksums of a 1 MiB block would no longer fit into a 256-byte inode, and would cost a seek.
const TAG_BYTES: usize = 3;

/// The little-endian CRC-32 of each chunk.
pub(super) fn checksums(data: &[u8]) -> Vec<u8> {
    let chunks = data.chunks(CHUNK_BYTES);
    chunks.flat_map(|chunk| crc32fast::hash(chunk).to_le_bytes()).collect()
}

/// The end of the name, in which a block and all its fragments differ.
fn tag(name: &BlockName) -> &[u8] {
    &name.0[name.0.len() - TAG_BYTES..]
}

/// The checksums for range reads of a verified file. No range includes a fragment's trailer, so a chunk with nothing
/// else is omitted. That leaves space for the tag in the inode of a 1 MiB fragment.
fn file_checksums(name: BlockName, content: &[u8]) -> Vec<u8> {
    let data = FragmentFile::parse_as(name, content).map_or(content, |file| file.data);
    checksums(&content[..data.len().next_multiple_of(CHUNK_BYTES).min(content.len())])
}

fn encode_attribute(name: BlockName, checksums: &[u8]) -> Vec<u8> {
    [checksums, tag(&name)].concat()
}

/// The checksums in an attribute, unless it is bound to another name.
fn decode_attribute(name: BlockName, attribute: &[u8]) -> Option<&[u8]> {
    let (checksums, stored_tag) = attribute.split_at(attribute.len() - attribute.len() % CHECKSUM_BYTES);
    (stored_tag.is_empty() || stored_tag == tag(&name)).then_some(checksums)
}

impl BlockDir {
    /// Reads the range `within`, truncated to the length of the block.
    pub(crate) fn read_within(&self, name: BlockName, within: Range<usize>) -> Result<Option<Bytes>, BlocksError> {
        if self.may_trust_checksums(name) {
            for form in Form::ALL {
                match self.read_verified_range(name, form, &within) {
                    Ok(Some(data)) => {
                        self.record_read(name);
                        return Ok(Some(data));
                    }
                    Ok(None) => break,
                    Err(_) => {}
                }
            }
        }
        let Some(data) = self.get(name)? else { return Ok(None) };
        self.restore_attribute(name, &self.cache_checksums(name, &data), || true);
        Ok(Some(data.slice(clamped(&within, data.len()))))
    }

    /// See [`crate::Blocks::scrub`]. It bypasses the checksum cache, from which it would evict the blocks in use.
    pub(crate) fn scrub(&self, name: BlockName) -> Result<Option<Bytes>, BlocksError> {
        let Some(data) = self.get(name)? else { return Ok(None) };
        // An attribute can need space, and those of all blocks could use up the disk's reserve.
        let has_space = || self.free_bytes().is_ok_and(|free| free > 0);
        self.restore_attribute(name, &encode_attribute(name, &file_checksums(name, &data)), has_space);
        Ok(Some(data))
    }

    /// Whether a read may skip the hash. A file that is known to be corrupt can still match checksums without a tag.
    pub(super) fn may_trust_checksums(&self, name: BlockName) -> bool {
        !self.unsynced().contains(&name) && self.pending_repair.lock().get(&name) != Some(&Defect::Corrupt)
    }

    /// Whether the block or one of its fragments has been read or written recently.
    pub(crate) fn is_recently_used(&self, name: BlockName) -> bool {
        self.checksums.has_any_file_of(name)
    }

    /// See [`crate::Blocks::load_metadata`]. All inodes are loaded before the first attribute, because the file system
    /// keeps each kind together. Errors are left to the reads that follow.
    pub(crate) fn load_metadata(&self, names: &[BlockName]) {
        // The lookup of an absent name costs a seek, so compressed files are looked for only where they are likely.
        let forms: &[Form] = match self.packing {
            Packing::Uncompressed => &[Form::Raw],
            Packing::Zstd { .. } => &Form::ALL,
        };
        let existing_path = |name: &BlockName| {
            let mut paths = forms.iter().map(|form| self.path(*name, *form));
            paths.find(|path| matches!(self.files.size(path), Ok(Some(_))))
        };
        let paths: Vec<_> = names.iter().filter_map(existing_path).collect();
        for path in paths {
            let _ = self.files.open(&path, OpenFor::Read).and_then(|file| file.checksums());
        }
    }

    /// Reads a range. Returns `None` unless the chunk checksums confirm it.
    fn read_verified_range(&self, name: BlockName, form: Form, within: &Range<usize>) -> io::Result<Option<Bytes>> {
        let file = self.files.open(&self.path(name, form), OpenFor::Read)?;
        let Some(checksums) = self.expected_checksums(name, file.as_ref())? else {
            return Ok(None);
        };
        let first_chunk = within.start / CHUNK_BYTES;
        let needed_bytes = within.end.min(BLOCK_MAX_BYTES).saturating_sub(first_chunk * CHUNK_BYTES);
        let aligned_bytes = needed_bytes.next_multiple_of(CHUNK_BYTES);
        let from = first_chunk * CHUNK_BYTES;
        let data = match form {
            Form::Raw => Some(Bytes::from(file.read_at(from as u64, aligned_bytes)?)),
            Form::Zstd => form.unpack(file.read_at(0, BLOCK_MAX_BYTES)?).map(|data| {
                let data = Bytes::from(data);
                data.slice(clamped(&(from..from + aligned_bytes), data.len()))
            }),
        };
        let Some(data) = data else { return Ok(None) };
        let stored = checksums.get(first_chunk * CHECKSUM_BYTES..).unwrap_or_default();
        // The data includes a fragment's trailer only if it is the entire file. The trailer has its own checksum.
        let computed = file_checksums(name, &data);
        let is_valid = stored.starts_with(&computed) && (data.len() >= needed_bytes || stored.len() == computed.len());
        let within = within.start - from..within.end.saturating_sub(from);
        if is_valid {
            self.checksums.insert(name, &checksums);
        }
        Ok(is_valid.then(|| data.slice(clamped(&within, data.len()))))
    }

    /// The checksums that `file` must match. Cached ones take precedence, because they do not move with a file. On a
    /// file system without attributes, only the first range of a block therefore has to verify its hash.
    fn expected_checksums(&self, name: BlockName, file: &dyn FileHandle) -> io::Result<Option<Arc<[u8]>>> {
        if let Some(cached) = self.checksums.get(name) {
            return Ok(Some(cached));
        }
        let attribute = file.checksums()?;
        Ok(attribute.and_then(|attribute| decode_attribute(name, &attribute).map(Arc::from)))
    }

    /// Stores the attribute of a block whose hash was verified, unless its file already has it.
    ///
    /// The attribute describes the name, so it can never confirm a wrong file, even if the file was replaced meanwhile.
    /// It needs no sync and may fail: the file then keeps its old attribute, and the next scrub retries.
    fn restore_attribute(&self, name: BlockName, attribute: &[u8], has_space: impl Fn() -> bool) {
        if self.check_open().is_err() {
            return;
        }
        // Reads use the first form that exists. Looking for the other one would read another page of the directory.
        let open = |form| self.files.open(&self.path(name, form), OpenFor::Write).ok();
        if let Some(file) = Form::ALL.into_iter().find_map(open)
            && file.checksums().ok().flatten().as_deref() != Some(attribute)
            && has_space()
        {
            let _ = file.set_checksums(attribute);
        }
    }

    /// Computes the chunk checksums of a verified block, and keeps them for later reads. Returns its attribute.
    pub(super) fn cache_checksums(&self, name: BlockName, data: &[u8]) -> Vec<u8> {
        let checksums = file_checksums(name, data);
        self.checksums.insert(name, &checksums);
        encode_attribute(name, &checksums)
    }
}

fn clamped(within: &Range<usize>, length: usize) -> Range<usize> {
    within.start.min(length)..within.end.clamp(within.start.min(length), length)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use proptest::prelude::{ProptestConfig, prop_assert_eq, proptest};

    use super::*;
    use crate::blocks::Block;
    use crate::files::{Files, RealFiles};

    fn open(home: &tempfile::TempDir, packing: Packing) -> BlockDir {
        BlockDir::open(Arc::new(RealFiles), home.path(), 0, packing).unwrap()
    }

    fn numbers(bytes: usize) -> Bytes {
        (0_u32..).flat_map(u32::to_le_bytes).take(bytes).collect()
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn range_read_matches_slice_of_block(
            bytes in 0_usize..300_000,
            from in 0_usize..310_000,
            length in 0_usize..310_000,
            is_packed: bool,
            has_checksums: bool,
        ) {
            let home = tempfile::tempdir().unwrap();
            let packing = if is_packed { Packing::Zstd { level: 1 } } else { Packing::Uncompressed };
            let dir = open(&home, packing);
            let data = numbers(bytes);
            let block = Block::from_data(data.clone());
            dir.put(&block).unwrap();
            if !has_checksums {
                for form in Form::ALL {
                    if let Ok(file) = RealFiles.open(&dir.path(block.name(), form), OpenFor::Write) {
                        file.set_checksums(&[]).unwrap();
                    }
                }
            }
            let within = from..from + length;
            let expected = data.slice(clamped(&within, bytes));
            for _ in ["as it was stored", "with restored checksums"] {
                let dir = open(&home, packing);
                prop_assert_eq!(dir.read_within(block.name(), within.clone()).unwrap(), Some(expected.clone()));
            }
        }
    }

    #[test]
    fn range_read_fails_only_if_its_chunks_are_corrupt() {
        let home = tempfile::tempdir().unwrap();
        let dir = open(&home, Packing::Uncompressed);
        let data = numbers(1 << 20);
        let block = Block::from_data(data.clone());
        dir.put(&block).unwrap();
        let path = dir.path(block.name(), Form::Raw);
        let mut corrupt = data.to_vec();
        corrupt[200_000] ^= 1;
        let file = RealFiles.open(&path, OpenFor::Write).unwrap();
        file.write_at(0, &corrupt).unwrap();
        let read_range = |within: Range<usize>| dir.read_within(block.name(), within);
        assert_eq!(read_range(0..4096), Ok(Some(data.slice(0..4096))));
        assert!(matches!(read_range(199_000..201_000), Err(BlocksError::Damaged { .. })));
        assert!(!fs::exists(path).unwrap());
        assert_eq!(read_range(0..4096), Ok(None));
    }
}
