//! Tests of `inventory::returning`.

use trellis_cluster::inventory::returning::{ByTime, Findings};
use trellis_spec::row::BlockName;

#[test]
fn a_block_comes_back_when_the_last_of_its_versions_is_gone() {
    let (mut found, block) = (Findings::default(), |number| BlockName([number; 32]));
    found.mark(block(0), 1);
    found.begin_marks();
    found.mark(block(1), 1_500_000);
    for (number, due_us) in [
        (2, Some(1)),
        (2, Some(2_000_000)),
        (3, Some(1)),
        (3, None),
        (4, Some(1)),
    ] {
        found.refer(block(number), due_us);
    }
    found.end_block();
    assert_eq!(found.sum(10), ByTime::from([(1_000_000, 10), (2_000_000, 20)]));
}
