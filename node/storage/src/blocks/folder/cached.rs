//! Blocks in the page cache: they are read where they are given out, as handing them to another thread and back would take longer.
//!
//! Each part is read into a buffer that was used before, and checked and sent while the processor has it in its own cache. What
//! is not in memory after all, or not right, is read as any other block is.

use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;

use super::stretches::{STRETCH_BYTES, SUM_BYTES, sums};
use super::{BlockFolder, BlockName, Form};
use crate::files::FileHandle;

/// Buffers that are kept for the next reader.
const FREE_BUFFERS_MAX: usize = 32;

/// A block whose file is open, and was in the page cache a moment ago.
#[derive(Clone)]
pub struct CachedBlock {
    file: Arc<dyn FileHandle>,
    sums: Arc<[u8]>,
    length: usize,
    buffers: Arc<Buffers>,
}

/// Memory to read into. The kernel clears fresh memory and maps it page by page, which takes longer than to fill it.
#[derive(Default)]
pub(super) struct Buffers(Mutex<Vec<Vec<u8>>>);

/// A buffer, of which the first `length` bytes are in use. It goes back when it is dropped.
struct Buffer {
    bytes: Vec<u8>,
    length: usize,
    home: Arc<Buffers>,
}

impl BlockFolder {
    /// See [`crate::Blocks::cached`]. Blocks that are compressed are unpacked by the threads that read from disks.
    pub fn cached(&self, name: BlockName, length: usize, within: &Range<usize>) -> Option<CachedBlock> {
        if within.is_empty() || within.end > length || self.unsynced().contains(&name) {
            return None;
        }
        let file = self.files.open_cached(&self.path(name, Form::Raw))?;
        // The rest is usually there if its ends are.
        let has = |at: usize| file.read_cached(at as u64, &mut [0]);
        let is_cached = has(within.start) && (within.len() < STRETCH_BYTES || has(within.end - 1));
        let sums = is_cached.then(|| file.sums().ok().flatten()).flatten()?;
        self.was_read(name);
        Some(CachedBlock {
            file,
            sums: sums.into(),
            length,
            buffers: self.buffers.clone(),
        })
    }
}

impl CachedBlock {
    /// Whether its file was removed since.
    pub(crate) fn is_removed(&self) -> bool {
        self.file.is_removed()
    }

    /// The part of its data that lies in `within`; nothing where that has to come from a disk, or is not right.
    pub fn read(&self, within: Range<usize>) -> Option<Bytes> {
        if within.end > self.length {
            return None;
        }
        let first = within.start / STRETCH_BYTES;
        let from = first * STRETCH_BYTES;
        let to = within.end.next_multiple_of(STRETCH_BYTES).min(self.length);
        let known = self.sums.get(first * SUM_BYTES..)?;
        let mut buffer = self.buffers.take(to.checked_sub(from)?);
        let data = &mut buffer.bytes[..buffer.length];
        let is_right = self.file.read_cached(from as u64, data) && known.starts_with(&sums(data));
        is_right.then(|| Bytes::from_owner(buffer).slice(within.start - from..within.end - from))
    }
}

impl Buffers {
    fn take(self: &Arc<Self>, length: usize) -> Buffer {
        let mut bytes = self.free().pop().unwrap_or_default();
        if bytes.len() < length {
            bytes.resize(length, 0);
        }
        Buffer {
            bytes,
            length,
            home: self.clone(),
        }
    }

    fn free(&self) -> MutexGuard<'_, Vec<Vec<u8>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        &self.bytes[..self.length]
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        let mut free = self.home.free();
        if free.len() < FREE_BUFFERS_MAX {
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
    fn what_is_read_from_memory_is_right_or_nothing() {
        let home = tempfile::tempdir().unwrap();
        let files = Arc::new(RootedFiles::open(home.path()).unwrap());
        let folder = BlockFolder::open(files, home.path(), 0, Packing::AsTheyAre).unwrap();
        let data: Bytes = (0_u32..).flat_map(u32::to_le_bytes).take(300_000).collect();
        let block = Block::named(data.clone());
        folder.put(&block).unwrap();
        let cached = |within: Range<usize>| folder.cached(block.name(), data.len(), &within);
        assert!(cached(0..0).is_none() && cached(0..300_001).is_none());
        // Where the kernel or the file system cannot read like this, blocks are read as from a disk.
        let Some(whole) = cached(0..300_000) else { return };
        for within in [0..1, 0..300_000, 65_535..65_537, 131_072..196_608, 299_999..300_000] {
            assert_eq!(whole.read(within.clone()), Some(data.slice(within)));
        }
        assert_eq!(whole.read(0..300_001), None);
        let kept = whole.read(200_000..200_010);
        let mut rotten = data.to_vec();
        rotten[200_000] ^= 1;
        fs::write(folder.path(block.name(), Form::Raw), &rotten).unwrap();
        assert_eq!(whole.read(199_000..201_000), None);
        assert_eq!(whole.read(0..100_000), Some(data.slice(0..100_000)));
        assert_eq!(
            kept,
            Some(data.slice(200_000..200_010)),
            "a buffer is used again when nobody has it"
        );
        folder.remove(block.name()).unwrap();
        assert!(cached(0..1).is_none());
    }
}
