//! Reads of rows that are not in the page cache.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;

use super::subjects::small_config;
use super::{SeededRandom, apply_to, block_on, env, put, remove};
use crate::cold::{Attempts, HeldLock};
use crate::{ColdCache, Flush, MemoryDisk, MemoryRows, Rows};

const KEYS: usize = 200;

fn key(number: usize) -> Bytes {
    format!("key{number:03}").into()
}

/// A store with values in the index and in the log, and its expected content.
fn cold_store(miss_percent: u8) -> (MemoryDisk, MemoryRows, BTreeMap<Bytes, Bytes>) {
    let disk = MemoryDisk::with_config(small_config());
    let random = SeededRandom::new(1);
    let (rows, _) = MemoryRows::open(&disk, env(), Flush::ByHand).unwrap();
    let mut expected = BTreeMap::new();
    for number in 0..2 * KEYS {
        let batch = vec![match random.below(4) {
            0 => remove(key(random.below(KEYS))),
            _ => put(key(number % KEYS), vec![number as u8; random.below(800)]),
        }];
        apply_to(&mut expected, &batch);
        rows.apply(batch).unwrap();
        rows.flush();
    }
    disk.set_cold_cache(Some(ColdCache { miss_percent, seek: Duration::ZERO, seed: 1, is_strict: false }));
    (disk, rows, expected)
}

/// Repeats `work` until it finishes, and checks that no attempt reads the disk. Also returns the number of attempts.
async fn read<T>(disk: &MemoryDisk, rows: &MemoryRows, mut work: impl FnMut() -> T) -> (T, usize) {
    let mut attempts = Attempts::default();
    let mut count = 0;
    loop {
        let disk_reads = disk.disk_reads();
        let result = attempts.run(&mut work);
        count += 1;
        assert_eq!(disk.disk_reads(), disk_reads, "an attempt has waited for the disk");
        match result {
            Some(result) => return (result, count),
            None => attempts.load(rows, usize::MAX).await,
        }
    }
}

#[test]
fn attempts_return_the_stored_rows_without_reading_the_disk() {
    for miss_percent in [30, 100] {
        let (disk, rows, expected) = cold_store(miss_percent);
        block_on(async {
            for key in (0..KEYS).step_by(7).map(key) {
                let (row, _) = read(&disk, &rows, || rows.get(&key)).await;
                assert_eq!(row.unwrap().value.as_ref(), expected.get(&key));
            }
            let (page, attempts) = read(&disk, &rows, || rows.scan(b"", b"z", KEYS)).await;
            assert_eq!(page.unwrap().value, Vec::from_iter(expected.clone()));
            assert!((2..expected.len()).contains(&attempts), "{attempts} attempts");
        });
        let page = rows.scan(b"", b"z", KEYS).unwrap().value;
        assert_eq!(page, Vec::from_iter(expected), "a read outside an attempt waits");
    }
}

#[test]
fn an_attempt_that_ignores_a_miss_cannot_write() {
    let (_, rows, _) = cold_store(100);
    let ignore_miss = || {
        assert!(rows.scan(b"", b"z", KEYS).is_err());
        assert!(rows.apply(vec![put("wrong", "")]).is_err());
    };
    assert_eq!(Attempts::default().run(ignore_miss), None);
    assert_eq!(rows.get(b"wrong").unwrap().value, None);
    rows.apply(vec![put("right", "")]).unwrap();
}

#[test]
fn a_format_is_raised_between_attempts() {
    let (disk, rows, _) = cold_store(100);
    disk.set_format(3);
    let (result, attempts) = block_on(read(&disk, &rows, || rows.enter_format(4)));
    assert_eq!((result.is_ok(), attempts, rows.format()), (true, 2, 4));
}

#[test]
#[should_panic(expected = "can block a request or a partition's lock")]
fn the_simulated_disk_detects_a_read_that_waits_under_a_lock() {
    let (_, rows, _) = cold_store(0);
    let _lock = HeldLock::default();
    let _ = rows.get(&key(0));
}
