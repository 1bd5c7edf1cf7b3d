//! Reports which pages of a file are in the page cache, and writes them back. This crate is internal to `trellis-node`.
//!
//! It contains the only `unsafe` blocks of the workspace. The available libraries map and query a whole file in each
//! call of mincore(2), which is too slow to precede every read, and rustix has no sync_file_range(2).

use std::io;
use std::ops::Range;
use std::os::fd::{AsRawFd, BorrowedFd};

use libc::{SYNC_FILE_RANGE_WAIT_AFTER, SYNC_FILE_RANGE_WAIT_BEFORE, SYNC_FILE_RANGE_WRITE, c_uint};
use memmap2::{MmapOptions, MmapRaw};
use rustix::param::page_size;

/// A mapping of the start of a file. Its memory is never accessed, so it uses only address space.
pub struct Mapping(MmapRaw);

impl Mapping {
    /// Maps the first `pages` pages of a file, which may be shorter.
    pub fn new(file: BorrowedFd<'_>, pages: usize) -> io::Result<Self> {
        let bytes = pages.checked_mul(page_size()).ok_or(io::ErrorKind::InvalidInput)?;
        MmapOptions::new().len(bytes).map_raw_read_only(&file).map(Self)
    }

    /// The number of mapped pages.
    pub fn pages(&self) -> usize {
        self.0.len() / page_size()
    }

    /// Whether each of these pages is in the page cache. This starts no I/O. Fails if a page is not mapped.
    pub fn resident(&self, pages: Range<usize>) -> io::Result<Vec<bool>> {
        if pages.start > pages.end || pages.end > self.pages() {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        let start = self.0.as_mut_ptr().wrapping_add(pages.start * page_size());
        let mut states = vec![0_u8; pages.len()];
        // SAFETY: The range lies within the mapping, and the call does not access it. It writes one byte for each page
        // of the range, which is the length of `states`.
        let status = unsafe { libc::mincore(start.cast(), states.len() * page_size(), states.as_mut_ptr()) };
        match status {
            0 => Ok(states.into_iter().map(|state| state & 1 != 0).collect()),
            _ => Err(io::Error::last_os_error()),
        }
    }
}

/// Starts to write the file's modified pages to the drive.
pub fn start_write_back(file: BorrowedFd<'_>) -> io::Result<()> {
    sync_file_range(file, SYNC_FILE_RANGE_WRITE)
}

/// Writes the file's modified pages to the drive, and waits for them. This neither flushes the drive's cache nor writes
/// the file's metadata.
pub fn write_back(file: BorrowedFd<'_>) -> io::Result<()> {
    sync_file_range(file, SYNC_FILE_RANGE_WAIT_BEFORE | SYNC_FILE_RANGE_WRITE | SYNC_FILE_RANGE_WAIT_AFTER)
}

fn sync_file_range(file: BorrowedFd<'_>, flags: c_uint) -> io::Result<()> {
    // SAFETY: The call takes no pointers, and the descriptor is open. A length of 0 means the whole file.
    match unsafe { libc::sync_file_range(file.as_raw_fd(), 0, 0, flags) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}
