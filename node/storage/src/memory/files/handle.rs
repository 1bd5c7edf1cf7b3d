//! An open file of a simulated disk.

use std::io;

use bytes::Bytes;

use super::SimDisk;
use crate::files::FileHandle;
use crate::memory::power_loss::{SECTOR_BYTES, Step};

pub(super) struct SimFile {
    pub(super) disk: SimDisk,
    pub(super) file: usize,
}

impl SimFile {
    fn read(&self, offset: u64, bytes: usize) -> io::Result<Vec<u8>> {
        let inner = self.disk.inner();
        let size = inner.live.files[self.file].len();
        let start = size.min(to_usize(offset)?);
        Ok(inner.read(self.file, start..size.min(start + bytes)))
    }
}

impl FileHandle for SimFile {
    fn read_at(&self, offset: u64, bytes: usize) -> io::Result<Vec<u8>> {
        self.disk.cache.count_disk_read();
        self.read(offset, bytes)
    }

    fn read_cached(&self, offset: u64, data: &mut [u8]) -> bool {
        let content = self.read(offset, data.len()).ok();
        let content = content.filter(|content| content.len() == data.len() && self.disk.cache.is_hit());
        content.map(|content| data.copy_from_slice(&content)).is_some()
    }

    fn write_at(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        let mut inner = self.disk.inner();
        if inner.is_read_only {
            return Err(io::ErrorKind::ReadOnlyFilesystem.into());
        }
        let offset = to_usize(offset)?;
        let growth = (offset + data.len()).saturating_sub(inner.live.files[self.file].len());
        let needed = if inner.is_like_zfs { data.len() } else { growth };
        let shortfall = (needed as u64).saturating_sub(inner.free());
        // Write as much as fits.
        let mut writable = data.len() - to_usize(shortfall)?;
        if inner.is_like_zfs && shortfall > 0 {
            // ZFS replaces whole records, so a write within one sector is never torn.
            writable -= writable.min((offset + writable) % SECTOR_BYTES);
        }
        inner.write(self.file, offset, Bytes::copy_from_slice(&data[..writable]))?;
        if shortfall > 0 {
            return Err(io::ErrorKind::StorageFull.into());
        }
        Ok(())
    }

    fn reserve(&self, bytes: u64) -> io::Result<()> {
        let mut inner = self.disk.inner();
        if inner.is_like_zfs {
            return Ok(());
        }
        let size = inner.live.files[self.file].len();
        let bytes = to_usize(bytes)?.max(size);
        if (bytes - size) as u64 > inner.free() {
            return Err(io::ErrorKind::StorageFull.into());
        }
        inner.step(Step::Resize { file: self.file, bytes })
    }

    fn overwrites_in_place(&self) -> bool {
        !self.disk.inner().is_like_zfs
    }

    fn truncate(&self, bytes: u64) -> io::Result<()> {
        let bytes = to_usize(bytes)?;
        self.disk.inner().step(Step::Resize { file: self.file, bytes })
    }

    fn size(&self) -> io::Result<u64> {
        Ok(self.disk.inner().live.files[self.file].len() as u64)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.disk.inner().step(Step::Sync { file: self.file })
    }

    fn write_back(&self) -> io::Result<()> {
        let mut inner = self.disk.inner();
        // Without a journal, the data stays in the drive's cache, where it is no safer than in memory.
        if inner.has_journal { inner.step(Step::WriteBack { file: self.file }) } else { Ok(()) }
    }
}

fn to_usize(bytes: u64) -> io::Result<usize> {
    usize::try_from(bytes).map_err(io::Error::other)
}
