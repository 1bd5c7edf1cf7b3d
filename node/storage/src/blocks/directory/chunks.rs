//! Range reads that do not read and hash the entire block.
//!
//! The checksums of a block's chunks are stored in an extended attribute, so they do not affect the file's content. If
//! the attribute is unsupported, was dropped by a copy, or does not match, the entire block is verified against its
//! hash, as it is when it is received, replicated or scrubbed.

use std::io;
use std::ops::Range;

use bytes::Bytes;

use super::{BLOCK_MAX_BYTES, BlockDir, BlockName, BlocksError, Form};
use crate::files::OpenFor;

/// The smallest unit that is read and verified.
pub(crate) const CHUNK_BYTES: usize = 64 << 10;
pub(super) const CHECKSUM_BYTES: usize = 4;

/// The little-endian CRC-32 of each chunk. The checksums of a 1 MiB block fit into a 256-byte inode. Those of a
/// larger block are elsewhere on the disk.
pub(super) fn checksums(data: &[u8]) -> Vec<u8> {
    let chunks = data.chunks(CHUNK_BYTES);
    chunks.flat_map(|chunk| crc32fast::hash(chunk).to_le_bytes()).collect()
}

impl BlockDir {
    /// Reads the range `within`, truncated to the length of the block.
    pub(crate) fn read_within(&self, name: BlockName, within: Range<usize>) -> Result<Option<Bytes>, BlocksError> {
        if !self.unsynced().contains(&name) {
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
        self.restore_checksums(name, &data);
        Ok(Some(data.slice(clamped(&within, data.len()))))
    }

    /// Whether the block has been read or written recently.
    pub(crate) fn is_recently_used(&self, name: BlockName) -> bool {
        self.checksums.get(name).is_some()
    }

    /// See [`crate::Blocks::load_metadata`]. All inodes are loaded before the first attribute, because the file system
    /// keeps each kind together. Errors are left to the reads that follow.
    pub(crate) fn load_metadata(&self, names: &[BlockName]) {
        let mut paths: Vec<_> = names.iter().map(|name| self.path(*name, Form::Raw)).collect();
        paths.retain(|path| matches!(self.files.size(path), Ok(Some(_))));
        for path in paths {
            let _ = self.files.open(&path, OpenFor::Read).and_then(|file| file.checksums());
        }
    }

    /// Reads a range. Returns `None` unless the chunk checksums confirm it.
    fn read_verified_range(&self, name: BlockName, form: Form, within: &Range<usize>) -> io::Result<Option<Bytes>> {
        let file = self.files.open(&self.path(name, form), OpenFor::Read)?;
        // On a file system without attributes, only the first range of a block has to verify its hash.
        let cached = || self.checksums.get(name).map(|checksums| checksums.to_vec());
        let Some(checksums) = file.checksums()?.or_else(cached) else {
            return Ok(None);
        };
        let first_chunk = within.start / CHUNK_BYTES;
        let needed_bytes = within
            .end
            .min(BLOCK_MAX_BYTES)
            .saturating_sub(first_chunk * CHUNK_BYTES);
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
        let computed = self::checksums(&data);
        let is_valid = stored.starts_with(&computed) && (data.len() >= needed_bytes || stored.len() == computed.len());
        let within = within.start - from..within.end.saturating_sub(from);
        if is_valid {
            self.checksums.insert(name, &checksums);
        }
        Ok(is_valid.then(|| data.slice(clamped(&within, data.len()))))
    }

    /// Stores the chunk checksums of a block whose hash was verified. If that fails, the next read verifies the hash
    /// again.
    fn restore_checksums(&self, name: BlockName, data: &[u8]) {
        let checksums = self.cache_checksums(name, data);
        for form in Form::ALL {
            if let Ok(file) = self.files.open(&self.path(name, form), OpenFor::Write) {
                let _ = file.set_checksums(&checksums);
            }
        }
    }

    /// Computes the chunk checksums of a verified block, and keeps them for reads from the page cache.
    pub(super) fn cache_checksums(&self, name: BlockName, data: &[u8]) -> Vec<u8> {
        let checksums = checksums(data);
        self.checksums.insert(name, &checksums);
        checksums
    }
}

fn clamped(within: &Range<usize>, length: usize) -> Range<usize> {
    within.start.min(length)..within.end.clamp(within.start.min(length), length)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::sync::Arc;

    use proptest::prelude::{ProptestConfig, prop_assert_eq, proptest};

    use super::*;
    use crate::blocks::Block;
    use crate::blocks::packing::Packing;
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
            let (dir, data) = (open(&home, packing), numbers(bytes));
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
                prop_assert_eq!(dir.read_within(block.name(), within.clone()).unwrap(), Some(expected.clone()));
            }
        }
    }

    #[test]
    fn range_read_fails_only_if_its_chunks_are_corrupt() {
        let home = tempfile::tempdir().unwrap();
        let (dir, data) = (open(&home, Packing::Uncompressed), numbers(1 << 20));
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
