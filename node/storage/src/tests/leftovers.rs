//! Entries that other software leaves in a node's directories: foreign directories, and the cleaned log segments of a
//! copy that was made in two passes.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::disks::{Fixture, is_readable, put_all};
use super::subjects::small_config;
use super::workload::rows;
use super::{SeededRandom, put, remove};
use crate::disks::{AllowedLoss, DirectoryState, declare_block_directory_lost};
use crate::engine::{Engine, Step};
use crate::files::RealFiles;
use crate::log::recovery::segment_numbers;
use crate::log::segment_path;
use crate::salvage::{Remains, Remnant};
use crate::{Batch, OpenError, check_row_store};

fn open(dir: &Path) -> Result<Engine, OpenError> {
    let random = Arc::new(SeededRandom::new(5));
    Engine::open(Arc::new(RealFiles), dir, small_config(), random).map(|(engine, _)| engine)
}

fn commit(engine: &Engine, batch: Batch) {
    engine.apply(batch).unwrap();
    while [engine.write_step(), engine.index_step(), engine.clean_step()].contains(&Step::Worked) {}
}

fn overwrite(engine: &Engine, rounds: u8) {
    (0..rounds).for_each(|round| commit(engine, vec![put("rewritten", vec![round; 1000])]));
}

fn close(engine: &Engine) {
    engine.begin_close();
    engine.finish_close().unwrap();
}

/// Copies a directory as `rsync` does without `--delete`.
fn copy_over(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy_over(&entry.path(), &target)
        } else {
            _ = fs::copy(entry.path(), target).unwrap();
        }
    }
}

fn segments(dir: &Path) -> Vec<u64> {
    segment_numbers(&RealFiles, &dir.join("log")).unwrap()
}

fn salvage(dir: &Path) -> (Remains, tempfile::TempDir) {
    let scratch = tempfile::tempdir().unwrap();
    (Remains::read(dir, scratch.path()).unwrap(), scratch)
}

/// A running store, and a copy of it that has the rows `kept` and `deleted`. The store has deleted the latter since.
struct FirstPass {
    engine: Engine,
    source: tempfile::TempDir,
    copy: tempfile::TempDir,
}

impl FirstPass {
    fn new() -> Self {
        let source = tempfile::tempdir().unwrap();
        let copy = tempfile::tempdir().unwrap();
        let engine = open(source.path()).unwrap();
        commit(&engine, vec![put("kept", [1; 600]), put("deleted", [2; 600])]);
        copy_over(source.path(), copy.path());
        commit(&engine, vec![remove("deleted")]);
        FirstPass { engine, source, copy }
    }

    /// Writes until the store has cleaned the segments before `oldest`.
    fn clean_before(&self, oldest: u64) {
        while segments(self.source.path())[0] < oldest {
            overwrite(&self.engine, 1);
        }
    }
}

#[test]
fn cleaned_segments_of_a_second_pass_are_ignored_and_removed() {
    // The leftover segment either adjoins the log or is followed by a gap.
    for (oldest, is_closed, has_index) in [(2, true, true), (2, false, false), (4, true, false), (4, false, true)] {
        let pass = FirstPass::new();
        let source = pass.source.path();
        let copy = pass.copy.path();
        pass.clean_before(oldest);
        let expected = rows(&pass.engine);
        if is_closed {
            close(&pass.engine);
        }
        copy_over(source, copy);
        if !has_index {
            fs::remove_dir_all(copy.join("index")).unwrap();
        }
        check_row_store(copy, u64::MAX).unwrap();
        let (remains, _scratch) = salvage(copy);
        assert_eq!(remains.losses, Vec::<String>::new());
        assert_eq!(remains.get(b"deleted").unwrap(), None);
        assert_eq!(segments(copy)[0], 1, "checks remove nothing");
        assert_eq!(rows(&open(copy).unwrap()), expected);
        assert_eq!(segments(copy)[0], segments(source)[0]);
    }
}

#[test]
fn cleaned_segments_are_kept_if_any_other_segment_is_missing() {
    let pass = FirstPass::new();
    pass.clean_before(4);
    copy_over(pass.source.path(), pass.copy.path());
    for missing in segments(pass.source.path()) {
        let damaged = tempfile::tempdir().unwrap();
        copy_over(pass.copy.path(), damaged.path());
        fs::remove_file(segment_path(&damaged.path().join("log"), missing)).unwrap();
        let result = open(damaged.path()).map(drop);
        assert!(matches!(result, Err(OpenError::Damaged { .. })), "{result:?}");
        assert_eq!(segments(damaged.path())[0], 1);
    }
}

/// A single pass over a running store can copy the log before a segment is cleaned, and the list of segments after it.
#[test]
fn cleaned_segment_is_kept_and_salvaged_if_the_log_lacks_the_copies_of_its_rows() {
    let source = tempfile::tempdir().unwrap();
    let copy = tempfile::tempdir().unwrap();
    let engine = open(source.path()).unwrap();
    commit(&engine, vec![put("kept", [1; 600])]);
    for round in 0..14 {
        engine.apply(vec![put("rewritten", vec![round; 1000])]).unwrap();
        engine.write_step();
        engine.index_step();
    }
    copy_over(&source.path().join("log"), &copy.path().join("log"));
    while segments(source.path())[0] == 1 {
        assert!([engine.clean_step(), engine.write_step(), engine.index_step()].contains(&Step::Worked));
    }
    fs::copy(source.path().join("segments"), copy.path().join("segments")).unwrap();
    let result = open(copy.path()).map(drop);
    assert!(matches!(result, Err(OpenError::Damaged { .. })), "{result:?}");
    let (remains, _scratch) = salvage(copy.path());
    assert_eq!(remains.get(b"kept").unwrap(), Some(Remnant::Value(vec![1; 600].into())));
}

/// Creates Synology's directory in `dir` and in every directory below it. Returns the files in them.
fn add_foreign_dirs(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let subdirs: Vec<PathBuf> = entries.filter(|path| path.is_dir()).collect();
    let mut files: Vec<PathBuf> = subdirs.iter().flat_map(|subdir| add_foreign_dirs(subdir)).collect();
    let file = dir.join("@eaDir/SYNOINDEX_MEDIA_INFO");
    fs::create_dir(dir.join("@eaDir")).unwrap();
    fs::write(&file, "foreign").unwrap();
    files.push(file);
    files
}

#[test]
fn row_store_keeps_foreign_directories_when_it_opens_or_rebuilds_its_index() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path()).unwrap();
    overwrite(&engine, 3);
    let expected = rows(&engine);
    close(&engine);
    let foreign = add_foreign_dirs(dir.path());
    assert_eq!(rows(&open(dir.path()).unwrap()), expected);
    fs::remove_file(dir.path().join("index/manifest")).unwrap();
    assert_eq!(rows(&open(dir.path()).unwrap()), expected);
    assert!(foreign.iter().all(|file| file.exists()));
}

#[test]
fn block_directory_keeps_foreign_directories_when_it_opens_or_becomes_writable() {
    let fixture = Fixture::new(1);
    put_all(&fixture.open(), 0..2);
    let foreign = add_foreign_dirs(&fixture.path("a"));
    let disks = fixture.open();
    for is_read_only in [true, false] {
        fixture.faults.read_only.store(is_read_only, Ordering::Relaxed);
        disks.poll();
    }
    assert_eq!(disks.statuses()[0].how, DirectoryState::InUse);
    put_all(&disks, 2..3);
    assert!((0..3).all(|number| is_readable(&disks, number)));
    assert_eq!(disks.list(None, 10).found.len(), 3);
    assert!(foreign.iter().all(|file| file.exists()));
}

#[test]
fn block_directory_with_only_system_directories_counts_as_empty() {
    let fixture = Fixture::new(1);
    add_foreign_dirs(&fixture.path("a"));
    drop(fixture.open());
    fixture.unmount("a");
    add_foreign_dirs(&fixture.path("a"));
    declare_block_directory_lost(&fixture.path("data"), &fixture.path("a"), AllowedLoss::Nothing).unwrap();
}
