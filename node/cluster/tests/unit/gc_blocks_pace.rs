//! Tests of `gc::blocks::pace`.

use trellis_cluster::gc::blocks::Collected;
use trellis_cluster::gc::blocks::pace::Pace;

#[test]
fn a_collector_that_always_finds_something_calms_down_once_there_is_room() {
    let found = Collected {
        references: 10,
        ..Collected::default()
    };
    let mut pace = Pace::Gentle(1).next(true, found, found);
    assert_eq!(pace, Pace::Urgent);
    assert_eq!(pace.next(true, found, Collected::default()), Pace::Urgent);
    for speedup in [8, 4, 2, 1, 1] {
        pace = pace.next(false, found, found);
        assert_eq!(pace, Pace::Gentle(speedup));
    }
}
