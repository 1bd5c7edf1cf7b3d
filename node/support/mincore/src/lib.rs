//! Reports which pages of a file are in the page cache. This crate is internal to `trellis-node`.
//!
//! It contains the only `unsafe` block of the workspace. The available libraries map and query a whole file in each
//! call, which is too slow to precede every read.

use std::io;
use std::ops::Range;
use std::os::fd::BorrowedFd;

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
