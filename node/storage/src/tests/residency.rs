//! The reads that network threads make of real files must not start disk I/O after a miss.
//!
//! Any read of an absent page can start it, so these tests count the thread's read system calls, as the kernel reports
//! them. They need a file system that can evict pages, which tmpfs cannot, and therefore run with the system tests.

use std::fs::{self, File};
use std::io::Read;
use std::os::fd::AsFd;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use rustix::fs::{Advice, fadvise};
use rustix::param::page_size;
use trellis_mincore::Mapping;

use crate::Block;
use crate::blocks::directory::{BlockDir, CHUNK_BYTES};
use crate::blocks::packing::Packing;
use crate::cold::{self, Access, Attempts};
use crate::disks::rooted::RootedFiles;
use crate::files::{FileHandle, Files, OpenFor, RealFiles};
use crate::residency::{CHECKED_READS, MappedFile, may_be_fatal};

const FILE_BYTES: usize = 1 << 20;
const CACHED_READS: &str = "the kernel and the file system of TMPDIR support cache-only reads";

/// The number of read system calls of this thread so far. Getting it takes one more.
fn read_calls() -> Option<u64> {
    let mut text = [0; 512];
    let bytes = File::open("/proc/thread-self/io").ok()?.read(&mut text).ok()?;
    let mut lines = str::from_utf8(&text[..bytes]).ok()?.lines();
    lines.find_map(|line| line.strip_prefix("syscr: "))?.parse().ok()
}

#[track_caller]
fn assert_misses_without_reading<T>(read: impl FnOnce() -> Option<T>) {
    let before = read_calls().unwrap();
    assert!(read().is_none(), "the read must miss");
    assert_eq!(read_calls(), Some(before + 1), "the read could have started disk I/O");
}

/// Removes a file from the page cache.
fn evict(path: &Path) {
    let file = File::open(path).unwrap();
    file.sync_all().unwrap();
    fadvise(&file, 0, None, Advice::DontNeed).unwrap();
    let pages = MappedFile::new(file).resident(0..FILE_BYTES / page_size());
    assert!(!pages.is_empty() && !pages.contains(&true), "cannot evict {path:?}; set TMPDIR to a directory on a disk");
}

fn attempt(file: &Arc<dyn FileHandle>, offset: u64) -> Option<()> {
    Attempts::default().run(|| drop(cold::read(file, offset, 100, Access::Random)))
}

/// Makes this thread miss, by a read beyond the end of a file.
fn miss() {
    assert!(!MappedFile::new(tempfile::tempfile().unwrap()).read_cached(0, &mut [0]));
}

#[test]
#[ignore = "system"]
fn reads_are_checked_only_after_a_recent_miss() {
    let home = tempfile::tempdir().unwrap();
    let [warm, cold] = ["warm", "cold"].map(|name| {
        let path = home.path().join(name);
        fs::write(&path, vec![7; FILE_BYTES]).unwrap();
        RealFiles.open(&path, OpenFor::Read).unwrap()
    });
    evict(&home.path().join("cold"));
    let hit = |count| (0..count).for_each(|_| attempt(&warm, 0).expect(CACHED_READS));
    miss();
    for offset in [0, 500_000, FILE_BYTES as u64 - 100] {
        hit(CHECKED_READS - 1);
        assert_misses_without_reading(|| attempt(&cold, offset));
    }
    hit(CHECKED_READS);
    let before = read_calls().unwrap();
    attempt(&cold, 0);
    assert_eq!(read_calls(), Some(before + 2), "mincore was still called");
}

#[test]
#[ignore = "system"]
fn a_download_does_not_read_an_evicted_block_after_a_miss() {
    let home = tempfile::tempdir().unwrap();
    let files = Arc::new(RootedFiles::open(home.path()).unwrap());
    let dir = BlockDir::open(files, home.path(), 0, Packing::Uncompressed).unwrap();
    let [warm, cold] = [1, 2].map(|byte| Block::from_data(vec![byte; FILE_BYTES].into()));
    dir.put(&warm).unwrap();
    dir.put(&cold).unwrap();
    let name = cold.name();
    let within = CHUNK_BYTES..CHUNK_BYTES + 10;
    let text = name.to_string();
    let path = home.path().join(&text[..2]).join(&text[2..3]).join(&text);
    dir.read_cached(warm.name(), within.clone()).expect(CACHED_READS);
    evict(&path);
    miss();
    assert_misses_without_reading(|| dir.cached(name, FILE_BYTES, &(0..FILE_BYTES)));
    assert_misses_without_reading(|| dir.read_cached(name, within.clone()));

    let data = dir.read_within(name, within.clone()).unwrap();
    let open_block = dir.cached(name, FILE_BYTES, &within).unwrap();
    assert_eq!(open_block.read(within), data);
}

#[test]
#[ignore = "system"]
fn pages_are_found_after_a_file_outgrows_its_mapping() {
    let writer = tempfile::tempfile().unwrap();
    let file = MappedFile::new(writer.try_clone().unwrap());
    for page in [0, 5000] {
        writer.write_all_at(&[7], (page * page_size()) as u64).unwrap();
        let resident = file.resident(0..page + 1);
        assert_eq!((resident.len(), resident[page]), (page + 1, true));
    }
}

#[test]
#[ignore = "system"]
fn a_query_outside_the_mapping_is_rejected() {
    let file = tempfile::tempfile().unwrap();
    let mapping = Mapping::new(file.as_fd(), 4).unwrap();
    assert_eq!(mapping.resident(1..4).unwrap(), [false; 3]);
    assert!(mapping.resident(1..5).is_err());
    assert!(Mapping::new(file.as_fd(), usize::MAX).is_err());
}

#[test]
#[ignore = "system"]
fn mincore_is_not_called_under_a_systemd_filter_that_may_forbid_it() {
    let is_fatal = |variables: &[&str], mode: u8| {
        let status = format!("Name:\ttrellis\nSeccomp:\t{mode}\n");
        may_be_fatal(|name| variables.contains(&name), || Some(status))
    };
    assert!(is_fatal(&["INVOCATION_ID"], 2));
    assert!(!is_fatal(&["INVOCATION_ID"], 0));
    assert!(!is_fatal(&["INVOCATION_ID", "MINCORE_ALLOWED"], 2));
    assert!(!is_fatal(&[], 2), "a container");

    let unit = include_str!("../../../../deploy/trellis.service");
    for setting in ["SystemCallFilter=@system-service mincore", "Environment=MINCORE_ALLOWED=1"] {
        assert!(unit.lines().any(|line| line == setting), "{setting}");
    }
}
