//! Segments that are lost, truncated or corrupt: the store either confines the damage to the rows that it hit, or does
//! not open.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use bytes::Bytes;

use trellis_env::tags::table::{CORRUPT_KEYS, INLINE_BODIES};

use super::put;
use super::subjects::{open_engine, small_config};
use super::workload::content;
use crate::engine::{Engine, Step};
use crate::files::{Files, OpenFor};
use crate::memory::{Loss, SimDisk};
use crate::{OpenError, RowsConfig, RowsError, Verification};

type State = BTreeMap<Bytes, Bytes>;

/// Segments that are large enough for parity to protect the metadata rows entirely.
fn config() -> RowsConfig {
    RowsConfig { segment_bytes: 16 << 10, ..small_config() }
}

fn finish_work(engine: &Engine) {
    while [engine.write_step(), engine.index_step(), engine.clean_step()].contains(&Step::Worked) {}
}

fn copy(disk: &SimDisk) -> SimDisk {
    disk.after_power_cut(disk.steps(), Loss::Nothing, 1)
}

fn body_key(number: u8) -> Bytes {
    vec![INLINE_BODIES, number].into()
}

/// A running store with `objects` objects, each with a body and a metadata row that is too large for the index.
fn filled_store(objects: u8, body_bytes: usize) -> (SimDisk, Engine, State) {
    let disk = SimDisk::new();
    let mut state = State::new();
    let (engine, _) = open_engine(&disk, config()).unwrap();
    for number in 1..=objects {
        let batch = vec![put(body_key(number), vec![number; body_bytes]), put([b'h', number], vec![!number; 600])];
        super::apply_to(&mut state, &batch);
        engine.apply(batch).unwrap();
        finish_work(&engine);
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

fn listed_corrupt_keys(engine: &Engine) -> Vec<Bytes> {
    let rows = engine.scan(&[CORRUPT_KEYS], &[CORRUPT_KEYS + 1], 100).unwrap().value;
    rows.into_iter().map(|(key, _)| key.slice(1..)).collect()
}

fn segments(disk: &SimDisk) -> Vec<PathBuf> {
    disk.files(Path::new("/log"))
}

fn used_bytes(disk: &SimDisk, path: &Path) -> usize {
    content(disk, path).iter().rposition(|byte| *byte != 0).unwrap() + 1
}

/// Overwrites `bytes` bytes from the start of the first run of `byte` in the log.
fn overwrite(disk: &SimDisk, byte: u8, bytes: usize) {
    let find = |path: PathBuf| Some((content(disk, &path).windows(64).position(|run| run == [byte; 64])?, path));
    let (at, path) = segments(disk).into_iter().find_map(find).unwrap();
    let file = disk.open(&path, OpenFor::Write).unwrap();
    file.write_at(at as u64, &vec![0x55; bytes]).unwrap();
}

fn scrub(engine: &Engine) {
    let mut pass = Verification::default();
    while engine.verify(&mut pass).unwrap().is_some() {}
    finish_work(engine);
}

fn assert_rejected(disk: &SimDisk, expected_text: &str) {
    for _ in 0..2 {
        let error = open_engine(disk, config()).map(drop).unwrap_err();
        assert!(matches!(error, OpenError::Damaged { .. }), "{error}");
        assert!(error.to_string().contains(expected_text), "{error}");
    }
}

#[test]
fn any_missing_segment_prevents_a_start_with_or_without_the_index() {
    let (disk, ..) = filled_store(30, 2000);
    assert!(segments(&disk).len() > 4);
    for (path, has_index) in segments(&disk).iter().flat_map(|path| [(path, true), (path, false)]) {
        let damaged_disk = copy(&disk);
        damaged_disk.remove(path).unwrap();
        if !has_index {
            damaged_disk.remove(Path::new("/index/manifest")).unwrap();
        }
        assert_rejected(&damaged_disk, "missing");
    }
}

#[test]
fn any_truncation_that_loses_a_commit_prevents_a_start_even_after_a_power_cut() {
    let (disk, _, state) = filled_store(15, 2000);
    for path in segments(&disk) {
        let crashed = || disk.after_power_cut(disk.steps(), Loss::Everything, 1);
        let end = used_bytes(&crashed(), &path);
        // Truncation at the end of a commit is the hardest to detect, because what remains is a valid log.
        let data = content(&crashed(), &path);
        let boundaries = (0..end).filter(|at| data[*at..].starts_with(b"TGrp"));
        for bytes in boundaries.chain((0..end).step_by(997)) {
            let damaged_disk = crashed();
            damaged_disk.open(&path, OpenFor::Write).unwrap().truncate(bytes as u64).unwrap();
            assert_rejected(&damaged_disk, ".log");
        }
    }
    assert!(corrupt_rows(&open_engine(&copy(&disk), config()).unwrap().0, &state).is_empty());
}

#[test]
fn a_zeroed_tail_prevents_a_start_after_a_kill() {
    let (disk, ..) = filled_store(2, 100);
    let damaged_disk = copy(&disk);
    let path = &segments(&disk)[0];
    let file = damaged_disk.open(path, OpenFor::Write).unwrap();
    file.write_at(used_bytes(&disk, path) as u64 - 500, &[0; 500]).unwrap();
    assert_rejected(&damaged_disk, "was durable");
}

#[test]
fn segments_cleaned_by_a_version_without_the_list_are_not_reported_as_lost() {
    let (disk, engine, _) = filled_store(1, 100);
    let list = content(&disk, Path::new("/segments"));
    drop(engine);
    let disk = copy(&disk);
    let (engine, _) = open_engine(&disk, config()).unwrap();
    for round in 0..40 {
        engine.apply(vec![put("rewritten", vec![round; 2000])]).unwrap();
        finish_work(&engine);
    }
    let damaged_disk = copy(&disk);
    assert_ne!(segments(&damaged_disk)[0], Path::new("/log/00000001.log"));
    let file = damaged_disk.open(Path::new("/segments"), OpenFor::Write).unwrap();
    file.write_at(0, &list).unwrap();
    let (engine, _) = open_engine(&damaged_disk, config()).unwrap();
    assert_eq!(engine.get(b"rewritten").unwrap().value.unwrap(), vec![39; 2000]);
}

#[test]
fn a_corrupt_or_missing_list_of_segments_is_rebuilt() {
    let (disk, _, state) = filled_store(15, 2000);
    let path = Path::new("/segments");
    let damages: [&dyn Fn(&SimDisk); 2] =
        [&|disk| disk.remove(path).unwrap(), &|disk| disk.flip_bit(path, 60).unwrap()];
    for damage in damages {
        let damaged_disk = copy(&disk);
        damage(&damaged_disk);
        assert!(corrupt_rows(&open_engine(&damaged_disk, config()).unwrap().0, &state).is_empty());
        let damaged_disk = copy(&damaged_disk);
        damaged_disk.remove(&segments(&damaged_disk)[0]).unwrap();
        assert_rejected(&damaged_disk, "00000001.log is missing");
    }
}

#[test]
fn a_flipped_bit_anywhere_in_the_log_affects_one_body_at_most() {
    let (disk, _, state) = filled_store(3, 40);
    let path = &segments(&disk)[0];
    let mut bodies = 0;
    for byte in 0..used_bytes(&disk, path) {
        let damaged_disk = copy(&disk);
        damaged_disk.flip_bit(path, 8 * byte + byte % 8).unwrap();
        // No index exists yet, so the start has to find every key in the log.
        let (engine, _) = open_engine(&damaged_disk, config()).unwrap_or_else(|error| panic!("byte {byte}: {error}"));
        let listed = listed_corrupt_keys(&engine);
        assert_eq!(corrupt_rows(&engine, &state), listed, "byte {byte}");
        assert!(listed.len() <= 1 && listed.iter().all(|key| key[0] == INLINE_BODIES), "byte {byte}");
        bodies += listed.len();
    }
    assert_eq!(bodies, 3 * 40, "only the bytes of bodies are unprotected");
}

#[test]
fn a_corrupt_commit_before_a_torn_one_affects_only_its_body() {
    let (disk, engine, state) = filled_store(3, 1000);
    let path = &segments(&disk)[0];
    let crashed = copy(&disk);
    engine.apply(vec![put("torn", vec![9; 1000])]).unwrap();
    finish_work(&engine);
    // The power fails when only the start of that commit is on the disk.
    let data = content(&disk, path);
    let torn_at = data.windows(64).position(|run| run == [9; 64]).unwrap();
    let file = crashed.open(path, OpenFor::Write).unwrap();
    file.write_at(0, &data[..torn_at]).unwrap();
    overwrite(&crashed, 3, 10);
    let crashed = copy(&crashed);
    let (engine, _) = open_engine(&crashed, config()).unwrap();
    assert_eq!(corrupt_rows(&engine, &state), [body_key(3)]);
    assert_eq!(engine.get(b"torn").unwrap().value, None);
    for steps in 0..=crashed.steps() {
        let (engine, _) = open_engine(&crashed.after_power_cut(steps, Loss::Everything, 1), config()).unwrap();
        assert_eq!(corrupt_rows(&engine, &state), [body_key(3)], "{steps} steps");
    }
}

#[test]
fn corruption_of_unknown_rows_prevents_a_start_unless_the_index_has_them() {
    let (disk, engine, state) = filled_store(3, 1000);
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
    let (disk, engine, state) = filled_store(15, 2000);
    scrub(&engine);
    assert!(listed_corrupt_keys(&engine).is_empty());
    overwrite(&disk, 3, 10);
    overwrite(&disk, !5, 10);
    overwrite(&disk, 15, 10);
    scrub(&engine);
    assert_eq!(listed_corrupt_keys(&engine), [body_key(3), body_key(15)]);
    // The metadata row was rewritten, so it survives the loss of its first record and of that record's parity.
    overwrite(&disk, !5, 700);
    assert_eq!(corrupt_rows(&engine, &state), listed_corrupt_keys(&engine));
}

#[test]
fn cleaner_passes_corrupt_rows_without_making_metadata_absent() {
    let (disk, engine, mut state) = filled_store(4, 1000);
    overwrite(&disk, 2, 1800);
    overwrite(&disk, !3, 10);
    for round in 0..60 {
        engine.apply(vec![put("rewritten", vec![round; 2000])]).unwrap();
        finish_work(&engine);
    }
    assert_ne!(segments(&disk)[0], Path::new("/log/00000001.log"));
    let damaged_disk = copy(&disk);
    damaged_disk.remove(Path::new("/index/manifest")).unwrap();
    let (engine, _) = open_engine(&damaged_disk, config()).unwrap();
    let metadata_key = Bytes::from(vec![b'h', 2]);
    assert_eq!(listed_corrupt_keys(&engine), [metadata_key.clone(), body_key(2)]);
    assert_eq!(engine.get(&body_key(2)).unwrap().value, None);
    state.remove(&body_key(2));
    assert_eq!(corrupt_rows(&engine, &state), std::slice::from_ref(&metadata_key));
    engine.apply(vec![put(&metadata_key, "new")]).unwrap();
    assert_eq!(engine.get(&metadata_key).unwrap().value.unwrap(), "new");
}
