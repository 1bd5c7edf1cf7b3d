//! The reads that network threads make of real files must not start disk I/O.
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
use crate::residency::{MappedFile, may_be_fatal};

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
    let pages = MappedFile::new(file).resident_pages();
    assert!(
        !pages.is_empty() && !pages.contains(&true),
        "cannot evict {path:?}; set TMPDIR to a directory on a disk"
    );
}

fn attempt(file: &Arc<dyn FileHandle>, offset: u64) -> Option<()> {
    Attempts::default().run(|| drop(cold::read(file, offset, 100, Access::Random)))
}

#[test]
fn an_attempt_reads_only_pages_that_cannot_start_io() {
    let home = tempfile::tempdir().unwrap();
    let path = home.path().join("rows");
    fs::write(&path, vec![7; FILE_BYTES]).unwrap();
    let open = || RealFiles.open(&path, OpenFor::Read).unwrap();
    attempt(&open(), 0).expect(CACHED_READS);
    evict(&path);
    assert_misses_without_reading(|| attempt(&open(), 0));

    let other_program = File::open(&path).unwrap();
    fadvise(&other_program, 0, None, Advice::Random).unwrap();
    other_program.read_exact_at(&mut [0], 0).unwrap();
    let file = open();
    // The page is resident, but its first read could start readahead.
    assert_misses_without_reading(|| attempt(&file, 0));
    file.read_at(0, 1).unwrap();
    assert_eq!(attempt(&file, 0), Some(()));

    fs::read(&path).unwrap();
    assert_eq!(attempt(&open(), 500_000), Some(()), "a resident file needs no load");
}

#[test]
fn a_download_does_not_read_an_evicted_block() {
    let home = tempfile::tempdir().unwrap();
    let files = Arc::new(RootedFiles::open(home.path()).unwrap());
    let dir = BlockDir::open(files, home.path(), 0, Packing::Uncompressed).unwrap();
    let [warm, cold] = [1, 2].map(|byte| Block::from_data(vec![byte; FILE_BYTES].into()));
    dir.put(&warm).unwrap();
    dir.put(&cold).unwrap();
    let (name, within) = (cold.name(), CHUNK_BYTES..CHUNK_BYTES + 10);
    let text = name.to_string();
    let path = home.path().join(&text[..2]).join(&text[2..3]).join(&text);
    dir.read_cached(warm.name(), within.clone()).expect(CACHED_READS);
    evict(&path);
    assert_misses_without_reading(|| dir.cached(name, FILE_BYTES, &(0..FILE_BYTES)));
    assert_misses_without_reading(|| dir.read_cached(name, within.clone()));

    let data = dir.read_within(name, within.clone()).unwrap();
    let open_block = dir.cached(name, FILE_BYTES, &within).unwrap();
    assert_eq!(open_block.read(within), data);
}

#[test]
fn an_eviction_is_noticed_by_the_next_read() {
    let home = tempfile::tempdir().unwrap();
    let path = home.path().join("rows");
    fs::write(&path, vec![7; FILE_BYTES]).unwrap();
    let file = RealFiles.open(&path, OpenFor::Read).unwrap();
    file.read_at(0, FILE_BYTES).unwrap();
    attempt(&file, 0).expect(CACHED_READS);
    evict(&path);
    for offset in [0, 500_000, FILE_BYTES as u64 - 100] {
        assert_misses_without_reading(|| attempt(&file, offset));
    }
}

#[test]
fn an_unused_page_is_not_read_after_the_rest_of_its_file_is_evicted() {
    let home = tempfile::tempdir().unwrap();
    let path = home.path().join("rows");
    fs::write(&path, vec![7; FILE_BYTES]).unwrap();
    let file = RealFiles.open(&path, OpenFor::Read).unwrap();
    let other_program = File::open(&path).unwrap();
    fadvise(&other_program, 0, None, Advice::Random).unwrap();
    other_program.sync_all().unwrap();
    attempt(&file, 0).expect(CACHED_READS);
    evict(&path);
    other_program.read_exact_at(&mut [0; 100], 500_000).unwrap();
    assert_misses_without_reading(|| attempt(&file, 500_000));
}

#[test]
fn pages_are_found_after_a_file_outgrows_its_mapping() {
    let writer = tempfile::tempfile().unwrap();
    let file = MappedFile::new(writer.try_clone().unwrap());
    for page in [0, 5000] {
        writer.write_all_at(&[7], (page * page_size()) as u64).unwrap();
        let resident = file.resident_pages();
        assert_eq!((resident.len(), resident[page]), (page + 1, true));
    }
}

#[test]
fn a_query_outside_the_mapping_is_rejected() {
    let file = tempfile::tempfile().unwrap();
    let mapping = Mapping::new(file.as_fd(), 4).unwrap();
    assert_eq!(mapping.resident(1..4).unwrap(), [false; 3]);
    assert!(mapping.resident(1..5).is_err());
    assert!(Mapping::new(file.as_fd(), usize::MAX).is_err());
}

#[test]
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
    for setting in [
        "SystemCallFilter=@system-service mincore",
        "Environment=MINCORE_ALLOWED=1",
    ] {
        assert!(unit.lines().any(|line| line == setting), "{setting}");
    }
}
