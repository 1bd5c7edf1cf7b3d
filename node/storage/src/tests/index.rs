//! Tests of the index in isolation, against a reference map.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use proptest::prelude::{any, prop_assert_eq, proptest};

use trellis_env::tags::table::INLINE_BODIES;

use super::SeededRandom;
use super::subjects::small_config;
use crate::index::{Checkpoint, Entry, Index, IndexSizes};
use crate::log::RecordLocation;
use crate::memory::{LOSSES, SimDisk};

fn open(disk: &SimDisk) -> Index {
    let sizes = IndexSizes { cache_bytes: 0, ..small_config().index_sizes() };
    Index::open(Arc::new(disk.clone()), Path::new("/"), sizes).unwrap()
}

fn entry(number: u64) -> Entry {
    let location = RecordLocation { segment: number, offset: 1, bytes: 2 };
    Entry::new(b"", location, &vec![7; (number % 20) as usize].into(), 512)
}

fn key(number: usize) -> Bytes {
    format!("key{number:05}").into()
}

fn checkpoint(index: &Index) {
    assert!(index.checkpoint(Checkpoint::default()).unwrap());
}

/// Gives these keys an entry, or removes them, in one run.
fn add_run(index: &Index, keys: impl Iterator<Item = usize>, entry: Option<&Entry>) {
    for number in keys {
        index.set(&key(number), entry).unwrap();
    }
    checkpoint(index);
}

fn all_entries(index: &Index) -> BTreeMap<Bytes, Entry> {
    index.range(b"", b"z", usize::MAX).unwrap().into_iter().collect()
}

proptest! {
    #[test]
    fn entry_round_trips(
        key in any::<Vec<u8>>(),
        (segment, offset, bytes) in any::<(u64, u32, u32)>(),
        value in any::<Option<Vec<u8>>>(),
    ) {
        let entry = Entry {
            location: RecordLocation { segment, offset, bytes },
            value: value.map(Bytes::from),
        };
        let disk = SimDisk::new();
        let index = open(&disk);
        index.set(&key, Some(&entry)).unwrap();
        checkpoint(&index);
        prop_assert_eq!(open(&disk).get(&key).unwrap(), Some(entry));
    }
}

#[test]
fn index_matches_map_across_checkpoints_merges_and_power_failures() {
    for seed in 0..12 {
        let random = SeededRandom::new(seed);
        let mut disk = SimDisk::new();
        let mut index = open(&disk);
        let mut map = BTreeMap::new();
        let mut durable = BTreeMap::new();
        let keys = [100, 1000, 10_000][random.below(3)];
        for _ in 0..1500 {
            let first = random.below(keys);
            match random.below(40) {
                kind @ 0..16 => {
                    for number in (first..).step_by(1 + kind % 2 * 9).take(1 << random.below(7)) {
                        let entry = (kind < 10).then(|| entry(random.next()));
                        let old = match entry.clone() {
                            Some(entry) => map.insert(key(number), entry),
                            None => map.remove(&key(number)),
                        };
                        assert_eq!(index.set(&key(number), entry.as_ref()).unwrap(), old, "seed {seed}");
                    }
                }
                16..28 => {
                    let from = key(first);
                    let to = key(first + random.below(keys));
                    let limit = random.below(200);
                    let found = index.range(&from, &to, limit).unwrap();
                    let found = found.iter().map(|(key, entry)| (key, entry));
                    assert!(found.eq(map.range(from..to).take(limit)), "seed {seed}");
                }
                28..32 => {
                    checkpoint(&index);
                    durable.clone_from(&map);
                }
                32..39 => drop(index.merge_step().unwrap()),
                _ => {
                    let before = disk.steps();
                    index.merge_step().unwrap();
                    let steps = before + random.below(disk.steps() - before + 1);
                    disk = disk.after_power_cut(steps, LOSSES[random.below(LOSSES.len())], seed);
                    (index, map) = (open(&disk), durable.clone());
                    assert_eq!(all_entries(&index), map, "seed {seed}");
                }
            }
        }
    }
}

#[test]
fn keys_may_be_empty_longer_than_pages_and_prefixes_of_each_other() {
    let index = open(&SimDisk::new());
    let lengths = [0, 1, 2, 127, 128, 65_500, 65_536, 200_000];
    let map = BTreeMap::from(lengths.map(|length| (Bytes::from(vec![b'a'; length]), entry(length as u64))));
    for (key, entry) in &map {
        index.set(key, Some(entry)).unwrap();
    }
    checkpoint(&index);
    assert_eq!(all_entries(&index), map);
    assert!(map.iter().all(|(key, entry)| index.get(key).unwrap().as_ref() == Some(entry)));
    assert_eq!(index.get(b"aaa").unwrap(), None);
}

#[test]
fn merge_needs_little_space_and_reclaims_garbage() {
    let disk = SimDisk::new();
    let index = open(&disk);
    add_run(&index, 0..2000, Some(&entry(19)));
    let full_size = disk.in_use();
    add_run(&index, (0..2000).step_by(2), None);
    disk.set_capacity(disk.in_use() + 2000);
    let before = disk.in_use();
    assert!(!index.merge_step().unwrap(), "there is no space for the manifest");
    assert!(disk.in_use() <= before + 2000 && all_entries(&index).len() == 1000);
    disk.set_capacity(before + full_size / 6);
    while index.merge_step().unwrap() {}
    assert!(disk.in_use() < full_size / 10 * 6, "{} of {full_size}", disk.in_use());
    assert_eq!(all_entries(&index).len(), 1000);
    disk.set_capacity(u64::MAX);
    add_run(&index, 0..2000, None);
    while index.merge_step().unwrap() {}
    assert_eq!(disk.files(Path::new("/")), [Path::new("/manifest")]);
}

#[test]
fn merge_does_not_rewrite_disjoint_tables() {
    let disk = SimDisk::new();
    let index = open(&disk);
    for run in 0..3 {
        add_run(&index, (run * 1000..).take(100 + run * 100), Some(&entry(19)));
    }
    let first = disk.files(Path::new("/")).remove(0);
    assert!(index.merge_step().unwrap());
    while index.merge_step().unwrap() {}
    assert!(disk.files(Path::new("/")).contains(&first));
    assert_eq!(all_entries(&index).len(), 600);
}

#[test]
fn runs_are_merged_once_scans_have_read_enough_stale_slots() {
    let index = open(&SimDisk::new());
    add_run(&index, 0..3000, Some(&entry(19)));
    add_run(&index, 0..1000, Some(&entry(18)));
    let before = all_entries(&index);
    assert!(!index.merge_step().unwrap(), "one scan does not justify a merge");
    (0..4).for_each(|_| drop(all_entries(&index)));
    assert!(index.merge_step().unwrap());
    while index.merge_step().unwrap() {}
    let budget = index.merge_budget();
    (0..5).for_each(|_| assert_eq!(all_entries(&index), before));
    assert_eq!(index.merge_budget(), budget, "no stale slots are left");
    checkpoint(&index);
    assert_eq!(index.merge_budget(), 0);
}

#[test]
fn scan_reads_range_of_removals_only_once() {
    let disk = SimDisk::new();
    let index = open(&disk);
    add_run(&index, 0..1000, Some(&entry(19)));
    let tables = disk.files(Path::new("/"));
    add_run(&index, 0..999, None);
    assert_eq!(all_entries(&index).len(), 1);
    disk.flip_bit(&tables[tables.len() / 2], 0).unwrap();
    index.set(&key(100), Some(&entry(1))).unwrap();
    assert!(all_entries(&index).into_keys().eq([key(100), key(999)]));
    assert!(open(&disk).range(b"", b"z", 1).is_err(), "reading the corrupt table would have failed");
}

#[test]
fn small_bodies_are_not_stored_in_index() {
    let location = entry(1).location;
    let value = Bytes::from_static(b"small");
    assert_eq!(Entry::new(&[INLINE_BODIES, 1], location, &value, 512).value, None);
    assert_eq!(Entry::new(b"head", location, &value, 512).value, Some(value));
}
