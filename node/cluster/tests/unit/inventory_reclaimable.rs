//! Tests of `inventory::reclaimable`.

use trellis_cluster::inventory::reclaimable::{ByTime, ReclaimableBlocks, ReclaimableSpace, WaitReason};
use trellis_spec::row::BlockName;

#[test]
fn space_is_summed_by_time_and_by_reason() {
    let (mut blocks, space) = (ReclaimableBlocks::default(), ReclaimableSpace::default());
    blocks.add(WaitReason::Grace, 1, 1, BlockName::default());
    blocks.add(WaitReason::Grace, 1_500_000, 2, BlockName::default());
    blocks.add(WaitReason::Quorum, 2_000_000, 4, BlockName::default());
    space.set(blocks, 10);
    assert_eq!(space.by_time(), ByTime::from([(1_000_000, 10), (2_000_000, 60)]));
    assert_eq!(space.waiting_for(WaitReason::Grace), 30);
}
