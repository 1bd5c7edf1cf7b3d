//! Writes with `O_DIRECT`, from huge pages.
//!
//! The disk reads such a write out of the program's memory. A megabyte on the heap is 256 pages that lie anywhere, and a virtual
//! disk may take twice as long for them as for one piece. So data are copied to a transparent huge page first. Where the kernel
//! gives none, it is ordinary memory, aligned as direct IO wants it.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use memmap2::{Advice, MmapMut};
use rustix::fs::{OFlags, fcntl_getfl, fcntl_setfl};
use rustix::io::Errno;

/// Direct IO wants addresses and lengths that are multiples of the disk's sectors, which are at most this large on usual disks.
const SECTOR_MAX_BYTES: usize = 4096;
const HUGE_PAGE_BYTES: usize = 2 << 20;
/// So many writes are with a disk at a time. More cost memory and were no faster: writers spend most of their time in syncs.
const BUFFERS: usize = 3;

/// The buffers of one disk, so that a disk that hangs holds up no other. Each is mapped when it is first needed.
#[derive(Default)]
pub(crate) struct DirectWriter {
    buffers: [Mutex<Option<MmapMut>>; BUFFERS],
    /// Spreads those who wait over the buffers.
    waits: AtomicUsize,
}

impl DirectWriter {
    /// Writes whole sectors from the beginning of `data` to that of the file, and says how many bytes. The rest is for the page cache.
    pub fn write(&self, file: &File, data: &[u8]) -> io::Result<usize> {
        let sectors = &data[..data.len() - data.len() % SECTOR_MAX_BYTES];
        let mut buffer = self.take();
        if buffer.is_none() {
            *buffer = map().ok();
        }
        let Some(mapped) = buffer.as_mut() else { return Ok(0) };
        let start = mapped.as_ptr().addr().wrapping_neg() % HUGE_PAGE_BYTES;
        match write_through(&mut mapped[start..][..HUGE_PAGE_BYTES], file, sectors) {
            Ok(()) => Ok(sectors.len()),
            // The file system has no direct IO, or wants another alignment (open(2), "O_DIRECT").
            Err(error) if Errno::from_io_error(&error) == Some(Errno::INVAL) => Ok(0),
            Err(error) => Err(error),
        }
    }

    fn take(&self) -> MutexGuard<'_, Option<MmapMut>> {
        let free = self.buffers.iter().find_map(|buffer| buffer.try_lock().ok());
        free.unwrap_or_else(|| {
            let buffer = &self.buffers[self.waits.fetch_add(1, Ordering::Relaxed) % BUFFERS];
            buffer.lock().unwrap_or_else(PoisonError::into_inner)
        })
    }
}

/// Memory in which a huge page lies, wherever it begins. What is never touched costs nothing.
fn map() -> io::Result<MmapMut> {
    let mapped = MmapMut::map_anon(2 * HUGE_PAGE_BYTES)?;
    // A kernel without transparent huge pages refuses.
    let _ = mapped.advise(Advice::HugePage);
    Ok(mapped)
}

fn write_through(buffer: &mut [u8], file: &File, sectors: &[u8]) -> io::Result<()> {
    let flags = fcntl_getfl(file)?;
    fcntl_setfl(file, flags | OFlags::DIRECT)?;
    let mut pieces = (0..).step_by(buffer.len()).zip(sectors.chunks(buffer.len()));
    let written = pieces.try_for_each(|(at, piece)| {
        let copy = &mut buffer[..piece.len()];
        copy.copy_from_slice(piece);
        file.write_all_at(copy, at)
    });
    fcntl_setfl(file, flags)?;
    written
}
