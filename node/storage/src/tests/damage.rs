//! Segments that are lost, truncated or corrupt: the store either confines the damage to the rows that it hit, or does
//! not open.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use trellis_env::tags::table::{CORRUPT_KEYS, INLINE_BODIES};

use super::put;
use super::subjects::{open_engine, small};
use super::workload::content;
use crate::engine::{Engine, Step};
use crate::files::{Files, OpenFor};
use crate::memory::{Loss, SimDisk};
use crate::{OpenError, RowsConfig, RowsError, Verification};

type State = BTreeMap<Bytes, Bytes>;

/// Segments that are large enough for parity to protect the metadata rows entirely.
fn config() -> RowsConfig {
    RowsConfig {
        segment_bytes: 16 << 10,
        ..small()
    }
}

fn finish(engine: &Engine) {
    while [engine.write_step(), engine.settle_step(), engine.clean_step()].contains(&Step::Worked) {}
}

fn copy(disk: &SimDisk) -> SimDisk {
    disk.after_power_cut(disk.steps(), Loss::Nothing, 1)
}

fn body_key(number: u8) -> Bytes {
    vec![INLINE_BODIES, number].into()
}

/// A running store with `objects` objects, each with a body and a metadata row that is too large for the index.
fn filled(objects: u8, body_bytes: usize) -> (SimDisk, Engine, State) {
    let (disk, mut state) = (SimDisk::new(), State::new());
    let (engine, _) = open_engine(&disk, config()).unwrap();
    for number in 1..=objects {
        let batch = vec![
            put(body_key(number), vec![number; body_bytes]),
            put([b'h', number], vec![!number; 600]),
        ];
        super::apply_to(&mut state, &batch);
        engine.apply(batch).unwrap();
        finish(&engine);
    }
    (disk, engine, state)
}

/// The keys that read as corrupt. Every other row must have its value.
fn corrupt_rows(engine: &Engine, state: &State) -> Vec<Bytes> {
    let is_corrupt = |(key, value): &(&Bytes, &Bytes)| match engine.get(key) {
        Err(RowsError::Corrupt) => true,
        found => {
            assert_eq!(found.unwrap().value.as_ref(), Some(*value), "{key:?}");
            false
        }
    };
    state.iter().filter(is_corrupt).map(|(key, _)| key.clone()).collect()
}

fn listed(engine: &Engine) -> Vec<Bytes> {
    let rows = engine.scan(&[CORRUPT_KEYS], &[CORRUPT_KEYS + 1], 100).unwrap().value;
    rows.into_iter().map(|(key, _)| key.slice(1..)).collect()
}

fn segments(disk: &SimDisk) -> Vec<PathBuf> {
    disk.files(Path::new("/log"))
}

fn used(disk: &SimDisk, path: &Path) -> usize {
    content(disk, path).iter().rposition(|byte| *byte != 0).unwrap() + 1
}

/// Overwrites `bytes` bytes from the start of the first run of `byte` in the log.
fn overwrite(disk: &SimDisk, byte: u8, bytes: usize) {
    let find = |path: PathBuf| {
        Some((
            content(disk, &path).windows(64).position(|run| run == [byte; 64])?,
            path,
        ))
    };
    let (at, path) = segments(disk).into_iter().find_map(find).unwrap();
    let file = disk.open(&path, OpenFor::Write).unwrap();
    file.write_at(at as u64, &vec![0x55; bytes]).unwrap();
}

fn scrub(engine: &Engine) {
    let mut pass = Verification::default();
    while engine.verify(&mut pass).unwrap().is_some() {}
    finish(engine);
}

fn assert_rejected(disk: &SimDisk, naming: &str) {
    for _ in 0..2 {
        let error = open_engine(disk, config()).map(drop).unwrap_err();
        assert!(matches!(error, OpenError::Damaged { .. }), "{error}");
        assert!(error.to_string().contains(naming), "{error}");
    }
}

#[test]
fn any_missing_segment_prevents_a_start_with_or_without_the_index() {
    let (disk, ..) = filled(30, 2000);
    assert!(segments(&disk).len() > 4);
    for (path, has_index) in segments(&disk).iter().flat_map(|path| [(path, true), (path, false)]) {
        let left = copy(&disk);
        left.remove(path).unwrap();
        if !has_index {
            left.remove(Path::new("/index/manifest")).unwrap();
        }
        assert_rejected(&left, "missing");
    }
}

#[test]
fn any_truncation_that_loses_a_commit_prevents_a_start_even_after_a_power_cut() {
    let (disk, _, state) = filled(15, 2000);
    for path in segments(&disk) {
        let crashed = || disk.after_power_cut(disk.steps(), Loss::Everything, 1);
        let end = used(&crashed(), &path);
        // The ends of commits are the hardest, because the rest of the file is a valid log.
        let data = content(&crashed(), &path);
        let boundaries = (0..end).filter(|at| data[*at..].starts_with(b"TGrp"));
        for bytes in boundaries.chain((0..end).step_by(997)) {
            let left = crashed();
            left.open(&path, OpenFor::Write)
                .unwrap()
                .truncate(bytes as u64)
                .unwrap();
            assert_rejected(&left, ".log");
        }
    }
    assert!(corrupt_rows(&open_engine(&copy(&disk), config()).unwrap().0, &state).is_empty());
}

#[test]
fn a_zeroed_tail_prevents_a_start_after_a_kill() {
    let (disk, ..) = filled(2, 100);
    let (left, path) = (copy(&disk), &segments(&disk)[0]);
    let file = left.open(path, OpenFor::Write).unwrap();
    file.write_at(used(&disk, path) as u64 - 500, &[0; 500]).unwrap();
    assert_rejected(&left, "was durable");
}

#[test]
fn segments_cleaned_by_a_version_without_the_list_are_not_reported_as_lost() {
    let (disk, engine, _) = filled(1, 100);
    let list = content(&disk, Path::new("/segments"));
    drop(engine);
    let disk = copy(&disk);
    let (engine, _) = open_engine(&disk, config()).unwrap();
    for round in 0..40 {
        engine.apply(vec![put("rewritten", vec![round; 2000])]).unwrap();
        finish(&engine);
    }
    let left = copy(&disk);
    assert_ne!(segments(&left)[0], Path::new("/log/00000001.log"));
    let file = left.open(Path::new("/segments"), OpenFor::Write).unwrap();
    file.write_at(0, &list).unwrap();
    let (engine, _) = open_engine(&left, config()).unwrap();
    assert_eq!(engine.get(b"rewritten").unwrap().value.unwrap(), vec![39; 2000]);
}

#[test]
fn a_corrupt_or_missing_list_of_segments_is_rebuilt() {
    let (disk, _, state) = filled(15, 2000);
    let path = Path::new("/segments");
    let damages: [&dyn Fn(&SimDisk); 2] = [&|disk| disk.remove(path).unwrap(), &|disk| disk.rot(path, 60).unwrap()];
    for damage in damages {
        let left = copy(&disk);
        damage(&left);
        assert!(corrupt_rows(&open_engine(&left, config()).unwrap().0, &state).is_empty());
        let left = copy(&left);
        left.remove(&segments(&left)[0]).unwrap();
        assert_rejected(&left, "00000001.log is missing");
    }
}

#[test]
fn a_flipped_bit_anywhere_in_the_log_affects_one_body_at_most() {
    let (disk, _, state) = filled(3, 40);
    let path = &segments(&disk)[0];
    let mut bodies = 0;
    for byte in 0..used(&disk, path) {
        let left = copy(&disk);
        left.rot(path, 8 * byte + byte % 8).unwrap();
        // No index exists yet, so the start has to find every key in the log.
        let (engine, _) = open_engine(&left, config()).unwrap_or_else(|error| panic!("byte {byte}: {error}"));
        let named = listed(&engine);
        assert_eq!(corrupt_rows(&engine, &state), named, "byte {byte}");
        assert!(
            named.len() <= 1 && named.iter().all(|key| key[0] == INLINE_BODIES),
            "byte {byte}"
        );
        bodies += named.len();
    }
    assert_eq!(bodies, 3 * 40, "only the bytes of bodies are unprotected");
}

#[test]
fn corruption_of_unknown_rows_prevents_a_start_unless_the_index_has_them() {
    let (disk, engine, state) = filled(3, 1000);
    let crashed = copy(&disk);
    engine.begin_close();
    engine.finish_close().unwrap();
    let closed = copy(&disk);
    for disk in [&crashed, &closed] {
        // Overwrite the body, the metadata and the parity of the second object.
        overwrite(disk, 2, 1800);
    }
    assert_rejected(&crashed, "are corrupt");
    let (engine, _) = open_engine(&closed, config()).unwrap();
    assert_eq!(corrupt_rows(&engine, &state), [vec![b'h', 2].into(), body_key(2)]);
}

#[test]
fn the_scrub_rewrites_recoverable_rows_and_lists_the_others() {
    let (disk, engine, state) = filled(15, 2000);
    scrub(&engine);
    assert!(listed(&engine).is_empty());
    overwrite(&disk, 3, 10);
    overwrite(&disk, !5, 10);
    overwrite(&disk, 15, 10);
    scrub(&engine);
    assert_eq!(listed(&engine), [body_key(3), body_key(15)]);
    // The metadata row was rewritten, so it survives the loss of its first record and of that record's parity.
    overwrite(&disk, !5, 700);
    assert_eq!(corrupt_rows(&engine, &state), listed(&engine));
}

#[test]
fn cleaner_passes_corrupt_rows_without_making_metadata_absent() {
    let (disk, engine, mut state) = filled(4, 1000);
    overwrite(&disk, 2, 1800);
    overwrite(&disk, !3, 10);
    for round in 0..60 {
        engine.apply(vec![put("rewritten", vec![round; 2000])]).unwrap();
        finish(&engine);
    }
    assert_ne!(segments(&disk)[0], Path::new("/log/00000001.log"));
    let left = copy(&disk);
    left.remove(Path::new("/index/manifest")).unwrap();
    let (engine, _) = open_engine(&left, config()).unwrap();
    let head = Bytes::from(vec![b'h', 2]);
    assert_eq!(listed(&engine), [head.clone(), body_key(2)]);
    assert_eq!(engine.get(&body_key(2)).unwrap().value, None);
    state.remove(&body_key(2));
    assert_eq!(corrupt_rows(&engine, &state), std::slice::from_ref(&head));
    engine.apply(vec![put(&head, "new")]).unwrap();
    assert_eq!(engine.get(&head).unwrap().value.unwrap(), "new");
}
