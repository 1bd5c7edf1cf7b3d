//! Writes with `O_DIRECT` from huge pages.
//!
//! The disk reads such a write directly from process memory. One MiB on the heap consists of 256 scattered pages, which
//! can take a virtual disk twice as long as contiguous memory. Data is therefore copied to a transparent huge page
//! first. If the kernel provides none, the buffer is ordinary memory with the alignment that direct I/O requires.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicUsize, Ordering};

use memmap2::{Advice, MmapMut};
use rustix::fs::{OFlags, fcntl_getfl, fcntl_setfl};
use rustix::io::Errno;
use trellis_locks::{Mutex, MutexGuard};

/// The largest sector size of common disks. Direct I/O requires addresses and lengths that are multiples of the sector
/// size.
const SECTOR_MAX_BYTES: usize = 4096;
const HUGE_PAGE_BYTES: usize = 2 << 20;
/// The number of concurrent direct writes per disk. More buffers would use memory without being faster, because writers
/// spend most of their time in syncs.
const BUFFERS: usize = 3;

/// The buffers of one disk, mapped on first use. Disks do not share buffers, so a hung disk does not block the others.
#[derive(Default)]
pub(crate) struct DirectWriter {
    buffers: [Mutex<Option<MmapMut>>; BUFFERS],
    /// Distributes waiting writers among the buffers.
    waits: AtomicUsize,
}

impl DirectWriter {
    /// Writes the complete sectors of `data` to the start of the file, and returns their length. The caller must write
    /// the rest through the page cache.
    pub(crate) fn write(&self, file: &File, data: &[u8]) -> io::Result<usize> {
        let sectors = &data[..data.len() - data.len() % SECTOR_MAX_BYTES];
        let mut buffer = self.lock_buffer();
        if buffer.is_none() {
            *buffer = map_buffer().ok();
        }
        let Some(mapped) = buffer.as_mut() else { return Ok(0) };
        let start = mapped.as_ptr().addr().wrapping_neg() % HUGE_PAGE_BYTES;
        match write_direct(&mut mapped[start..][..HUGE_PAGE_BYTES], file, sectors) {
            Ok(()) => Ok(sectors.len()),
            // The file system does not support direct I/O, or requires another alignment (see `O_DIRECT` in open(2)).
            Err(error) if Errno::from_io_error(&error) == Some(Errno::INVAL) => Ok(0),
            Err(error) => Err(error),
        }
    }

    fn lock_buffer(&self) -> MutexGuard<'_, Option<MmapMut>> {
        let free = self.buffers.iter().find_map(Mutex::try_lock);
        free.unwrap_or_else(|| {
            let buffer = &self.buffers[self.waits.fetch_add(1, Ordering::Relaxed) % BUFFERS];
            buffer.lock()
        })
    }
}

/// Maps enough memory to contain an aligned huge page. Pages that are never touched cost nothing.
fn map_buffer() -> io::Result<MmapMut> {
    let mapped = MmapMut::map_anon(2 * HUGE_PAGE_BYTES)?;
    // This fails on a kernel without transparent huge pages.
    let _ = mapped.advise(Advice::HugePage);
    Ok(mapped)
}

fn write_direct(buffer: &mut [u8], file: &File, sectors: &[u8]) -> io::Result<()> {
    let flags = fcntl_getfl(file)?;
    fcntl_setfl(file, flags | OFlags::DIRECT)?;
    let mut chunks = (0..).step_by(buffer.len()).zip(sectors.chunks(buffer.len()));
    let written = chunks.try_for_each(|(at, chunk)| {
        let copy = &mut buffer[..chunk.len()];
        copy.copy_from_slice(chunk);
        file.write_all_at(copy, at)
    });
    fcntl_setfl(file, flags)?;
    written
}
