//! Tests of `inventory::reclaimable`.

use std::collections::BTreeMap;

use trellis_cluster::inventory::reclaimable::{ByTime, ReclaimableBlocks, ReclaimableSpace, WaitReason};
use trellis_spec::row::BlockName;

#[test]
fn space_is_summed_by_time_and_by_reason() {
    let mut blocks = ReclaimableBlocks::default();
    let space = ReclaimableSpace::default();
    blocks.add_marked(WaitReason::Grace, 1, BlockName::of(b"stored"));
    blocks.add_marked(WaitReason::Grace, 5_000_000, BlockName::of(b"absent"));
    blocks.add_bytes(WaitReason::Grace, 1_500_000, 20);
    blocks.add_bytes(WaitReason::Quorum, 2_000_000, 40);
    space.set(blocks, &BTreeMap::from([(BlockName::of(b"stored"), 10)]));
    assert_eq!(space.by_time(), ByTime::from([(1_000_000, 10), (2_000_000, 60)]));
    assert_eq!(space.waiting_for(WaitReason::Grace), 30);
}

#[test]
fn few_large_blocks_among_many_small_ones_are_estimated_from_a_bounded_sample() {
    let size_of = |number: u64| if number.is_multiple_of(60) { 4 << 20 } else { 70_000 };
    let block = |number: u64| (BlockName::of(&number.to_le_bytes()), size_of(number));
    let mut sizes: BTreeMap<BlockName, u64> = (0..10_000).map(block).collect();
    let total_bytes: u64 = sizes.values().sum();
    let mut blocks = ReclaimableBlocks::default();
    sizes.keys().for_each(|name| blocks.add_marked(WaitReason::Grace, 1, *name));

    let sample = blocks.sample();
    assert_eq!(sample.len(), 512);
    sizes.retain(|name, _| sample.contains(name));
    let space = ReclaimableSpace::default();
    space.set(blocks, &sizes);
    let estimate = space.waiting_for(WaitReason::Grace);
    assert!(estimate.abs_diff(total_bytes) < total_bytes / 2, "{estimate} of {total_bytes}");
}
