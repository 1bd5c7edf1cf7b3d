//! Tests of `gc::blocks::rate_limit`.

use trellis_cluster::gc::blocks::CollectionCounts;
use trellis_cluster::gc::blocks::rate_limit::Speed;

#[test]
fn collector_slows_down_once_there_is_free_space_despite_new_garbage() {
    let found = CollectionCounts {
        references: 10,
        ..CollectionCounts::default()
    };
    let mut pace = Speed::Throttled(1).next(true, found, found);
    assert_eq!(pace, Speed::Urgent);
    assert_eq!(pace.next(true, found, CollectionCounts::default()), Speed::Urgent);
    for speedup in [8, 4, 2, 1, 1] {
        pace = pace.next(false, found, found);
        assert_eq!(pace, Speed::Throttled(speedup));
    }
}
