//! Tests of the check that the stored data fits in a new layout.

use trellis_cluster::{DiskContents, DiskReport, DiskState};

use super::*;
use crate::layout::messages::explain_capacity;

const GIB: u64 = 1 << 30;

/// Four nodes store 48 of the 64 partitions each. The draft removes one, so that the others store all partitions.
fn shrinking_draft() -> Draft {
    let mut fixture = Fixture::new();
    fixture.assign(&prefix(4), Some("zone-4"), Some(STORAGE)).unwrap();
    fixture.apply();
    fixture.finish_migration();
    fixture.remove(4).unwrap();
    fixture.draft().unwrap()
}

/// Builds counts from the size in bytes of each partition.
pub(super) fn sizes_of(counted: impl Iterator<Item = (Partition, u64)>) -> PartitionSizes {
    let count = |(partition, bytes)| {
        let amount = Amount { bytes, ..Amount::default() };
        let count = Count { amount, ..Count::default() };
        (partition, count)
    };
    PartitionSizes::of(counted.map(count).collect(), 0)
}

/// Runs the capacity check, and returns the error message that an operator would see.
fn check_capacity(draft: &Draft, sizes: &PartitionSizes) -> Result<(), String> {
    draft.fits(sizes).map_err(|error| explain_capacity(&error))
}

#[test]
fn oversized_partition_is_accepted_if_its_nodes_have_capacity() {
    let draft = shrinking_draft();
    let large_bytes = 10 * draft.next.proof.partition_bytes;
    let size = |partition: Partition| (partition, if partition == Partition(7) { large_bytes } else { 0 });
    let sizes = sizes_of(draft.next.partitions().map(size));
    let preview = draft.preview(&sizes);
    assert!(preview.usable_bytes_after < preview.usable_bytes_before);
    assert_eq!((preview.capacity_check.too_small.len(), preview.capacity_check.uncounted), (0, 0));
    assert_eq!(check_capacity(&draft, &sizes), Ok(()));
}

/// The bytes that each node lacks under the draft, and those that are lacking already.
fn shortfalls(draft: &Draft, sizes: &PartitionSizes) -> (Vec<u64>, u64) {
    let check = draft.preview(sizes).capacity_check;
    let of_nodes = check.too_small.iter().map(|node| node.lacking_bytes);
    (of_nodes.collect(), check.lacking_bytes_now)
}

#[test]
fn uncounted_partitions_are_assumed_to_have_the_average_size() {
    let draft = shrinking_draft();
    let rows = draft.next.row_partitions();
    let blocks = draft.next.block_partitions();
    let counted = rows.take(8).chain(blocks.take(8));
    let sizes = sizes_of(counted.map(|partition| (partition, 10 * GIB)));
    // With its rows and blocks, a partition has 20 GiB. 48 partitions fit in 1 TiB, but 64 do not.
    assert_eq!(shortfalls(&draft, &sizes), (vec![256 * GIB; 3], 0));
    let error = check_capacity(&draft, &sizes).unwrap_err();
    for fragment in ["768 GiB", "0303030303030303", "because 56 partitions", "Nothing was changed"] {
        assert!(error.contains(fragment), "no {fragment:?} in: {error}");
    }
}

#[test]
fn smaller_layout_is_rejected_until_rows_and_blocks_are_counted() {
    let draft = shrinking_draft();
    let rows = sizes_of(draft.next.row_partitions().map(|partition| (partition, 1)));
    for counted in [PartitionSizes::default(), rows] {
        let error = check_capacity(&draft, &counted).unwrap_err();
        assert!(error.contains("has not been counted yet"), "{error}");
    }
}

#[test]
fn layout_that_reduces_an_existing_shortfall_is_accepted() {
    let mut fixture = Fixture::new();
    fixture.assign(&prefix(4), Some("zone-4"), Some(STORAGE)).unwrap();
    let draft = fixture.draft().unwrap();
    assert_eq!(check_capacity(&draft, &PartitionSizes::default()), Ok(()), "the capacity increases");
    let sizes = sizes_of(draft.next.partitions().map(|partition| (partition, 12 * GIB)));
    assert_eq!(shortfalls(&draft, &sizes), (vec![128 * GIB; 4], 3 * 512 * GIB));
    assert_eq!(check_capacity(&draft, &sizes), Ok(()));
}

#[test]
fn preview_compares_the_data_to_copy_with_the_free_space_of_each_kind_of_disk() {
    use DiskContents::{Blocks, Data};
    let draft = shrinking_draft();
    let disk = |holds, free_gib: u64| DiskReport {
        directory: String::new(),
        holds,
        size_bytes: Some(100 * GIB),
        free_bytes: Some(free_gib * GIB),
        state: DiskState::InUse,
        why: None,
    };
    let read_only = DiskReport { state: DiskState::ReadOnly, ..disk(Blocks, 90) };
    // Each node gains 16 GiB of rows and 16 GiB of blocks.
    for (disks, expected) in [
        (vec![disk(Data, 48)], vec![]),
        (vec![disk(Data, 46)], vec![(Data, false)]),
        (vec![disk(Data, 31)], vec![(Data, true)]),
        (vec![disk(Data, 32), disk(Blocks, 24), disk(Blocks, 24)], vec![]),
        (vec![disk(Data, 15), disk(Blocks, 90)], vec![(Data, true)]),
        (vec![disk(Data, 90), disk(Blocks, 15), read_only], vec![(Blocks, true)]),
    ] {
        let sizes = sizes_of(draft.next.partitions().map(|partition| (partition, GIB)));
        let check = draft.preview(&sizes.with_disks([(member(1).id, disks)].into())).disk_space;
        let low: Vec<_> = check.low.iter().map(|disk| (disk.holds, disk.overflows())).collect();
        assert_eq!((low, check.unknown.len()), (expected, 2));
    }
}
