//! Reads from the page cache that start no disk I/O, for network threads.
//!
//! `RWF_NOWAIT` alone is not enough. Linux can start to read the pages that such a call does not find, which blocks if
//! the device's queue is full or the file's extents are not in memory. mincore(2) reports the resident pages without
//! any I/O, so it is called immediately before every read.
//!
//! The first read of a resident page can still start readahead of the pages after it. A page is therefore read only if
//! this process has used it before, or if the same call shows that the rest of the file is resident too. An evicted
//! page can return through readahead, so a periodic check of the whole file resets the absent pages to unused.

use std::fs::File;
use std::io::{self, IoSliceMut};
use std::ops::{Deref, Range};
use std::os::fd::AsFd;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::fs::fstat;
use rustix::io::{Errno, ReadWriteFlags, preadv2};
use rustix::param::page_size;
use rustix::time::{ClockId, clock_gettime};
use trellis_env::closing::BackgroundClose;
use trellis_locks::{Mutex, MutexGuard};
use trellis_mincore::Mapping;

/// The limits of the time between two checks of a whole file. A check takes about 5 µs per MiB, so the time grows with
/// the size of the file.
const LIFETIME_MIN_MS: usize = 250;
const LIFETIME_MAX_MS: usize = 1000;
const PAGES_PER_LIFETIME_MS: usize = 8;

/// The longest remainder of a file that is checked for one read. A longer check costs more than a disk thread.
const TAIL_PAGES_MAX: usize = 1024;

/// The size of the smallest mapping. A mapping is doubled when its file outgrows it.
const MAPPED_PAGES_MIN: usize = 1024;

const WORD_BITS: usize = u64::BITS as usize;

/// The variable with which a systemd unit declares that its system call filter allows mincore.
const ALLOWED_VARIABLE: &str = "MINCORE_ALLOWED";

static HAS_MINCORE: LazyLock<AtomicBool> = LazyLock::new(|| {
    let is_set = |name: &str| std::env::var_os(name).is_some();
    let is_fatal = may_be_fatal(is_set, || std::fs::read_to_string("/proc/self/status").ok());
    if is_fatal {
        tracing::warn!(
            "the systemd unit may forbid mincore, which slows cached reads; add SystemCallFilter=mincore and \
             Environment={ALLOWED_VARIABLE}=1 to it"
        );
    }
    AtomicBool::new(!is_fatal)
});

/// An open file whose pages can be looked up in the page cache.
pub(crate) struct MappedFile {
    // The mapping is dropped first. Otherwise it could be the last reference to a removed file, which frees its space.
    mapping: Mutex<Option<Mapping>>,
    file: BackgroundClose,
}

/// The pages of one file that can be read without disk I/O.
#[derive(Default)]
pub(crate) struct Residency(Mutex<Pages>);

#[derive(Default)]
struct Pages {
    /// One bit for each page that this process has read or written, and that has not been found absent since.
    used: Vec<u64>,
    /// The monotonic time at which the whole file has to be checked again.
    expires_at_ms: u64,
}

impl MappedFile {
    pub(crate) fn new(file: File) -> Self {
        MappedFile {
            mapping: Mutex::default(),
            file: file.into(),
        }
    }

    /// Whether each page of the file is in the page cache. The result is empty if that cannot be determined.
    pub(crate) fn resident_pages(&self) -> Vec<bool> {
        self.look_up(0..self.page_count())
    }

    /// Whether the file is known to be in the page cache from this page to its end.
    fn is_resident_from(&self, page: usize) -> bool {
        let tail = page..self.page_count();
        (1..=TAIL_PAGES_MAX).contains(&tail.len()) && are_resident(&self.look_up(tail))
    }

    fn page_count(&self) -> usize {
        let bytes = fstat(&self.file).map_or(0, |status| usize::try_from(status.st_size).unwrap_or(0));
        bytes.div_ceil(page_size())
    }

    /// Whether one of these pages is known not to be in the page cache.
    fn has_absent_page(&self, pages: Range<usize>) -> bool {
        self.look_up(pages).contains(&false)
    }

    fn look_up(&self, pages: Range<usize>) -> Vec<bool> {
        if !HAS_MINCORE.load(Ordering::Relaxed) {
            return Vec::new();
        }
        self.call_mincore(pages).unwrap_or_else(|error| {
            let errno = Errno::from_io_error(&error);
            let is_forbidden = matches!(errno, Some(Errno::PERM | Errno::ACCESS | Errno::NOSYS));
            if is_forbidden && HAS_MINCORE.swap(false, Ordering::Relaxed) {
                tracing::warn!(%error, "mincore is unavailable, which slows cached reads; allow it in the node's sandbox");
            }
            Vec::new()
        })
    }

    fn call_mincore(&self, pages: Range<usize>) -> io::Result<Vec<bool>> {
        let mut slot = self.mapping.lock();
        let mapping = match slot.take() {
            Some(mapping) if mapping.pages() >= pages.end => mapping,
            Some(_) | None => Mapping::new(self.file.as_fd(), pages.end.next_power_of_two().max(MAPPED_PAGES_MIN))?,
        };
        slot.insert(mapping).resident(pages)
    }
}

impl Deref for MappedFile {
    type Target = File;

    fn deref(&self) -> &File {
        &self.file
    }
}

impl Residency {
    /// Records that a range has been read or written through the page cache.
    pub(crate) fn record_use(&self, offset: u64, bytes: usize) {
        self.pages().mark_used(pages_of(offset, bytes));
    }

    /// Whether a range of `file` can be read without disk I/O.
    pub(crate) fn contains(&self, file: &MappedFile, offset: u64, bytes: usize) -> bool {
        let (range, mut pages) = (pages_of(offset, bytes), self.pages());
        let whole_file = pages.refresh_if_expired(file);
        let is_used = range.clone().all(|page| pages.is_used(page));
        drop(pages);
        match whole_file {
            Some(resident) => is_used || resident.get(range.start..).is_some_and(are_resident),
            None if is_used => !file.has_absent_page(range),
            None => file.is_resident_from(range.start),
        }
    }

    /// Call this before a read that may wait for the disk, because its readahead can hide an eviction.
    pub(crate) fn prepare_load(&self, file: &MappedFile) {
        let mut pages = self.pages();
        if !pages.used.is_empty() {
            pages.refresh_if_expired(file);
        }
    }

    /// Fills `data` from the page cache at `offset`. Returns `false` if that might need disk I/O.
    #[expect(clippy::disallowed_methods, reason = "the pages are known to be resident")]
    pub(crate) fn read(&self, file: &MappedFile, offset: u64, data: &mut [u8]) -> bool {
        if !self.contains(file, offset, data.len()) {
            return false;
        }
        let mut filled = 0;
        while filled < data.len() {
            let rest = &mut [IoSliceMut::new(&mut data[filled..])];
            // A page may have been evicted since mincore reported it.
            match preadv2(&file.file, rest, offset + filled as u64, ReadWriteFlags::NOWAIT) {
                Ok(0) | Err(_) => return false,
                Ok(bytes) => filled += bytes,
            }
        }
        self.record_use(offset, filled);
        true
    }

    fn pages(&self) -> MutexGuard<'_, Pages> {
        self.0.lock()
    }
}

impl Pages {
    fn is_used(&self, page: usize) -> bool {
        let word = self.used.get(page / WORD_BITS);
        word.is_some_and(|word| word & (1 << (page % WORD_BITS)) != 0)
    }

    fn mark_used(&mut self, pages: Range<usize>) {
        let words = self.used.len().max(pages.end.div_ceil(WORD_BITS));
        self.used.resize(words, 0);
        for page in pages {
            self.used[page / WORD_BITS] |= 1 << (page % WORD_BITS);
        }
    }

    /// Checks the whole file if that is due, and then returns the result.
    fn refresh_if_expired(&mut self, file: &MappedFile) -> Option<Vec<bool>> {
        let now_ms = monotonic_ms();
        if now_ms < self.expires_at_ms {
            return None;
        }
        let resident = file.resident_pages();
        self.used.truncate(resident.len().div_ceil(WORD_BITS));
        for (word, pages) in self.used.iter_mut().zip(resident.chunks(WORD_BITS)) {
            *word &= pages.iter().rfold(0_u64, |bits, page| (bits << 1) | u64::from(*page));
        }
        let lifetime_ms = (resident.len() / PAGES_PER_LIFETIME_MS).clamp(LIFETIME_MIN_MS, LIFETIME_MAX_MS);
        self.expires_at_ms = now_ms + lifetime_ms as u64;
        Some(resident)
    }
}

/// Whether a result of mincore, which is empty if the call failed, has only resident pages.
fn are_resident(pages: &[bool]) -> bool {
    !pages.is_empty() && !pages.contains(&false)
}

/// The pages that a range overlaps.
fn pages_of(offset: u64, bytes: usize) -> Range<usize> {
    let start = usize::try_from(offset).unwrap_or(usize::MAX);
    match bytes {
        0 => 0..0,
        _ => start / page_size()..start.saturating_add(bytes).div_ceil(page_size()),
    }
}

/// The real monotonic time. A simulation has no real files, so it never calls this.
fn monotonic_ms() -> u64 {
    let time = clock_gettime(ClockId::Monotonic);
    time.tv_sec as u64 * 1000 + time.tv_nsec as u64 / 1_000_000
}

/// Whether calling mincore may kill the process. systemd does that by default for a call outside a unit's filter, and
/// the units of releases up to 0.2.0 do not list it. Container runtimes allow it, or return an error.
pub(crate) fn may_be_fatal(is_set: impl Fn(&str) -> bool, process_status: impl FnOnce() -> Option<String>) -> bool {
    let is_unfiltered = |status: String| status.lines().any(|line| line == "Seccomp:\t0");
    is_set("INVOCATION_ID") && !is_set(ALLOWED_VARIABLE) && !process_status().is_some_and(is_unfiltered)
}
