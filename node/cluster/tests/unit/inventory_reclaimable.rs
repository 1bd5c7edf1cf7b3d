//! Tests of `inventory::reclaimable`.

use trellis_cluster::inventory::reclaimable::{ByTime, ReclaimableBlocks};
use trellis_spec::row::BlockName;

#[test]
fn block_is_reclaimable_when_its_last_version_is_deleted() {
    let (mut reclaimable, block) = (ReclaimableBlocks::default(), |number| BlockName([number; 32]));
    reclaimable.mark(block(0), 1);
    reclaimable.begin_marks();
    reclaimable.mark(block(1), 1_500_000);
    for (number, due_us) in [
        (2, Some(1)),
        (2, Some(2_000_000)),
        (3, Some(1)),
        (3, None),
        (4, Some(1)),
    ] {
        reclaimable.refer(block(number), due_us);
    }
    reclaimable.end_block();
    assert_eq!(reclaimable.sum(10), ByTime::from([(1_000_000, 10), (2_000_000, 20)]));
}
