//! Reads of blocks in the page cache. They run on the caller's thread, because a hand-off would cost more than the
//! read.
//!
//! Each range is read into a recycled buffer, and is verified and sent while it is still in the CPU cache. If the data
//! is not in memory after all, or fails its checksum, the caller falls back to an ordinary read.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use trellis_locks::{Mutex, MutexGuard};

use super::chunks::{CHECKSUM_BYTES, CHUNK_BYTES, checksums};
use super::{BlockDir, BlockName, Form};
use crate::files::FileHandle;

/// The maximum number of idle buffers that are kept for reuse.
const FREE_BUFFERS_MAX: usize = 32;
/// A larger buffer is not kept.
const FREE_BUFFER_MAX_BYTES: usize = (1 << 20) + CHUNK_BYTES;

/// An open block file that was recently found in the page cache.
#[derive(Clone)]
pub struct CachedBlock {
    file: Arc<dyn FileHandle>,
    checksums: Arc<[u8]>,
    length: usize,
    buffers: Arc<Buffers>,
}

/// A pool of read buffers. The kernel zeroes and maps fresh memory page by page, which takes longer than filling it.
#[derive(Default)]
pub(super) struct Buffers(Mutex<Vec<Vec<u8>>>);

/// A buffer whose first `length` bytes are in use. It returns to its pool when dropped.
struct Buffer {
    bytes: Vec<u8>,
    length: usize,
    pool: Arc<Buffers>,
}

impl BlockDir {
    /// See [`crate::Blocks::cached`]. Compressed blocks are left to the disk threads, which decompress them.
    pub(crate) fn cached(&self, name: BlockName, length: usize, within: &Range<usize>) -> Option<CachedBlock> {
        if within.is_empty() || within.end > length || !self.may_trust_checksums(name) {
            return None;
        }
        let checksums = self.checksums.get(name)?;
        let file = self.files.open_cached(&self.path(name, Form::Raw))?;
        let block = CachedBlock { file, checksums, length, buffers: self.buffers.clone() };
        if !block.contains(within) {
            return None;
        }
        self.record_read(name);
        Some(block)
    }

    /// See [`crate::Blocks::read_cached`].
    pub(crate) fn read_cached(&self, name: BlockName, within: Range<usize>) -> Option<Bytes> {
        let mut block = self.cached(name, within.end, &within)?;
        // The inode of an open file is in memory.
        block.length = usize::try_from(block.file.size().ok()?).ok()?;
        block.read(within)
    }
}

impl CachedBlock {
    /// Whether the file has been removed since it was opened.
    pub(crate) fn is_removed(&self) -> bool {
        self.file.is_removed()
    }

    /// Whether the range `within` is probably in the page cache. Its last byte decides, because the readahead of an
    /// earlier range can have loaded its start.
    pub(crate) fn contains(&self, within: &Range<usize>) -> bool {
        self.file.read_cached(within.end.saturating_sub(1) as u64, &mut [0])
    }

    /// Reads the range `within`. Returns `None` if it may not be in the page cache, or fails its checksum.
    pub fn read(&self, within: Range<usize>) -> Option<Bytes> {
        if within.end > self.length {
            return None;
        }
        let first_chunk = within.start / CHUNK_BYTES;
        let from = first_chunk * CHUNK_BYTES;
        let to = within.end.next_multiple_of(CHUNK_BYTES).min(self.length);
        let stored_checksums = self.checksums.get(first_chunk * CHECKSUM_BYTES..)?;
        let mut buffer = self.buffers.take(to.checked_sub(from)?);
        let data = &mut buffer.bytes[..buffer.length];
        let is_valid = self.file.read_cached(from as u64, data) && stored_checksums.starts_with(&checksums(data));
        is_valid.then(|| Bytes::from_owner(buffer).slice(within.start - from..within.end - from))
    }
}

impl Buffers {
    fn take(self: &Arc<Self>, length: usize) -> Buffer {
        let mut bytes = self.free().pop().unwrap_or_default();
        if bytes.len() < length {
            bytes.resize(length, 0);
        }
        Buffer { bytes, length, pool: self.clone() }
    }

    fn free(&self) -> MutexGuard<'_, Vec<Vec<u8>>> {
        self.0.lock()
    }
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        &self.bytes[..self.length]
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        let mut free = self.pool.free();
        if free.len() < FREE_BUFFERS_MAX && self.bytes.len() <= FREE_BUFFER_MAX_BYTES {
            free.push(std::mem::take(&mut self.bytes));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::blocks::Block;
    use crate::blocks::packing::Packing;
    use crate::disks::rooted::RootedFiles;

    #[test]
    fn cached_read_returns_correct_data_or_none() {
        let home = tempfile::tempdir().unwrap();
        let files = Arc::new(RootedFiles::open(home.path()).unwrap());
        let dir = BlockDir::open(files, home.path(), 0, Packing::Uncompressed).unwrap();
        let data: Bytes = (0_u32..).flat_map(u32::to_le_bytes).take(300_000).collect();
        let block = Block::from_data(data.clone());
        dir.put(&block).unwrap();
        let cached = |within: Range<usize>| dir.cached(block.name(), data.len(), &within);
        assert!(cached(0..0).is_none() && cached(0..300_001).is_none());
        // Some kernels and file systems do not support cache-only reads.
        let Some(cached_block) = cached(0..300_000) else { return };
        for within in [0..1, 0..300_000, 65_535..65_537, 131_072..196_608, 299_999..300_000] {
            assert_eq!(cached_block.read(within.clone()), Some(data.slice(within)));
        }
        assert_eq!(cached_block.read(0..300_001), None);
        assert_eq!(dir.read_cached(block.name(), 10..20), Some(data.slice(10..20)));
        let earlier_read = cached_block.read(200_000..200_010);
        let mut corrupt = data.to_vec();
        corrupt[200_000] ^= 1;
        fs::write(dir.path(block.name(), Form::Raw), &corrupt).unwrap();
        assert_eq!(cached_block.read(199_000..201_000), None);
        assert_eq!(cached_block.read(0..100_000), Some(data.slice(0..100_000)));
        assert_eq!(earlier_read, Some(data.slice(200_000..200_010)), "a buffer is not reused while it is referenced");
        dir.remove(block.name()).unwrap();
        assert!(cached(0..1).is_none());
    }
}
