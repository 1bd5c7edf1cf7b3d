//! Reads from the page cache that do not wait for data, for network threads.
//!
//! A read normally uses only `RWF_NOWAIT`. Linux can start to load the pages that such a call does not find, which
//! bypasses the node's queue for the disk, and blocks if the device's queue is full. One miss is harmless, but hundreds
//! of cold readers would stall the thread. After a miss, a thread therefore checks its next reads with mincore(2), which
//! starts no I/O.

use std::cell::Cell;
use std::fs::File;
use std::io::{self, IoSliceMut};
use std::ops::{Deref, Range};
use std::os::fd::AsFd;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::io::{Errno, ReadWriteFlags, preadv2};
use rustix::param::page_size;
use trellis_env::closing::BackgroundClose;
use trellis_locks::RwLock;
use trellis_mincore::Mapping;

/// The number of consecutive hits after which a thread stops calling mincore.
pub(crate) const CHECKED_READS: u32 = 1024;

/// The size of the smallest mapping. A mapping is doubled when its file outgrows it.
const MAPPED_PAGES_MIN: usize = 1024;

/// The variable with which a systemd unit declares that its system call filter allows mincore.
const ALLOWED_VARIABLE: &str = "MINCORE_ALLOWED";

static HAS_MINCORE: LazyLock<AtomicBool> = LazyLock::new(|| {
    let is_set = |name: &str| std::env::var_os(name).is_some();
    let is_fatal = may_be_fatal(is_set, || std::fs::read_to_string("/proc/self/status").ok());
    if is_fatal {
        tracing::warn!(
            "the systemd unit may forbid mincore, so an overloaded disk can delay cached reads; add \
             SystemCallFilter=mincore and Environment={ALLOWED_VARIABLE}=1 to it"
        );
    }
    AtomicBool::new(!is_fatal)
});

thread_local! {
    /// The number of this thread's next reads that are checked with mincore.
    static REMAINING_CHECKS: Cell<u32> = const { Cell::new(0) };
}

/// An open file whose pages can be looked up in the page cache.
pub(crate) struct MappedFile {
    // The mapping is dropped first. Otherwise it could be the last reference to a removed file, which frees its space.
    mapping: RwLock<Option<Mapping>>,
    file: BackgroundClose,
}

impl MappedFile {
    pub(crate) fn new(file: File) -> Self {
        MappedFile { mapping: RwLock::default(), file: file.into() }
    }

    /// Fills `data` from the page cache at `offset`. Returns `false` if that needs disk I/O.
    pub(crate) fn read_cached(&self, offset: u64, data: &mut [u8]) -> bool {
        let checks = REMAINING_CHECKS.get();
        let is_absent = checks > 0 && self.resident(pages_of(offset, data.len())).contains(&false);
        let is_hit = !is_absent && self.read_without_waiting(offset, data);
        REMAINING_CHECKS.set(if is_hit { checks.saturating_sub(1) } else { CHECKED_READS });
        is_hit
    }

    #[expect(clippy::disallowed_methods, reason = "the caller limits the misses")]
    fn read_without_waiting(&self, offset: u64, data: &mut [u8]) -> bool {
        let mut filled = 0;
        while filled < data.len() {
            let rest = &mut [IoSliceMut::new(&mut data[filled..])];
            match preadv2(&self.file, rest, offset + filled as u64, ReadWriteFlags::NOWAIT) {
                Ok(0) | Err(_) => return false,
                Ok(bytes) => filled += bytes,
            }
        }
        true
    }

    /// Whether each of these pages is in the page cache. The result is empty if that cannot be determined.
    pub(crate) fn resident(&self, pages: Range<usize>) -> Vec<bool> {
        if !HAS_MINCORE.load(Ordering::Relaxed) {
            return Vec::new();
        }
        self.call_mincore(pages).unwrap_or_else(|error| {
            let errno = Errno::from_io_error(&error);
            let is_forbidden = matches!(errno, Some(Errno::PERM | Errno::ACCESS | Errno::NOSYS));
            if is_forbidden && HAS_MINCORE.swap(false, Ordering::Relaxed) {
                tracing::warn!(
                    %error,
                    "mincore is unavailable, so an overloaded disk can delay cached reads; allow it in the node's sandbox"
                );
            }
            Vec::new()
        })
    }

    fn call_mincore(&self, pages: Range<usize>) -> io::Result<Vec<bool>> {
        if let Some(mapping) = self.mapping.read().as_ref()
            && mapping.pages() >= pages.end
        {
            return mapping.resident(pages);
        }
        let mapping = Mapping::new(self.file.as_fd(), pages.end.next_power_of_two().max(MAPPED_PAGES_MIN))?;
        self.mapping.write().insert(mapping).resident(pages)
    }
}

impl Deref for MappedFile {
    type Target = File;

    fn deref(&self) -> &File {
        &self.file
    }
}

/// The pages that a range overlaps.
fn pages_of(offset: u64, bytes: usize) -> Range<usize> {
    let start = usize::try_from(offset).unwrap_or(usize::MAX);
    match bytes {
        0 => 0..0,
        _ => start / page_size()..start.saturating_add(bytes).div_ceil(page_size()),
    }
}

/// Whether calling mincore may kill the process. systemd does that by default for a call outside a unit's filter, and
/// the units of releases up to 0.2.0 do not list it. Container runtimes allow it, or return an error.
pub(crate) fn may_be_fatal(is_set: impl Fn(&str) -> bool, process_status: impl FnOnce() -> Option<String>) -> bool {
    let is_unfiltered = |status: String| status.lines().any(|line| line == "Seccomp:\t0");
    is_set("INVOCATION_ID") && !is_set(ALLOWED_VARIABLE) && !process_status().is_some_and(is_unfiltered)
}
