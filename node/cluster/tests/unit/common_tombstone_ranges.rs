//! Tests of `common::tombstone_ranges`.

use trellis_cluster::common::tombstone_ranges::TombstoneRanges;
use trellis_spec::layout::Partition;

const PARTITION: Partition = Partition(1);

fn after_first_scan() -> TombstoneRanges {
    let ranges = TombstoneRanges::default();
    assert!(ranges.take_due(PARTITION, 0)[0].contains(&b"any key".to_vec()));
    ranges
}

#[test]
fn only_the_keys_of_old_tombstones_are_due() {
    let ranges = after_first_scan();
    for (key, time) in [(1, Some(10)), (2, Some(10)), (3, Some(20)), (2, None)] {
        ranges.record(PARTITION, &[key], time);
    }
    let due = ranges.take_due(PARTITION, 19);
    assert_eq!((due.len(), &due[0]), (1, &(vec![1]..vec![1, 0])));
    assert!(ranges.take_due(PARTITION, 19).is_empty());
    ranges.restore(PARTITION, due);
    assert_eq!(ranges.take_due(PARTITION, 20).len(), 2);
}

#[test]
fn merged_ranges_cover_every_old_tombstone() {
    const KEYS: u16 = 8_000;
    let ranges = after_first_scan();
    let key = |number: u16| number.to_le_bytes().repeat(500);
    for number in 0..KEYS {
        ranges.record(PARTITION, &key(number), Some(number.into()));
    }
    for number in (1..KEYS).step_by(2) {
        ranges.record(PARTITION, &key(number), None);
    }
    let due = ranges.take_due(PARTITION, (KEYS / 2).into());
    for key in (0..KEYS / 2).step_by(2).map(key) {
        assert!(due[due.partition_point(|range| range.end <= key)].contains(&key));
    }
    assert!(due.len() + ranges.take_due(PARTITION, u64::MAX).len() < usize::from(KEYS / 2));
}
