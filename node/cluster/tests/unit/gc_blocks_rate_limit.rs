//! Tests of `gc::blocks::rate_limit`.

use trellis_cluster::jobs::collector::CollectionCounts;
use trellis_cluster::jobs::collector::rate_limit::Speed;

#[test]
fn collector_slows_down_once_there_is_free_space_despite_new_garbage() {
    let counts = CollectionCounts { references: 10, ..CollectionCounts::default() };
    let mut speed = Speed::Throttled(1).next(true, counts, counts);
    assert_eq!(speed, Speed::Urgent);
    assert_eq!(speed.next(true, counts, CollectionCounts::default()), Speed::Urgent);
    for speedup in [8, 4, 2, 1, 1] {
        speed = speed.next(false, counts, counts);
        assert_eq!(speed, Speed::Throttled(speedup));
    }
}
