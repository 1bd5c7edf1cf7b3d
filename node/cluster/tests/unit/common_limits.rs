//! Tests of `common::limits`.

use trellis_cluster::common::limits::Limits;

#[test]
fn tombstones_outlive_the_difference_of_clocks() {
    let aged = |tombstone_age_s, clock_skew_max_ms| Limits {
        tombstone_age_s,
        clock_skew_max_ms,
        ..Limits::default()
    };
    assert_eq!(aged(60, 10_000).check(), Ok(()));
    for unfit in [aged(59, 10_000), aged(60, 10_001), aged(u64::MAX, 10_000)] {
        assert!(unfit.check().is_err_and(|error| error.name == "tombstone_age_s"));
    }
}

#[test]
fn the_defaults_are_in_range_and_nonsense_is_not() {
    assert_eq!(Limits::default().check(), Ok(()));
    let endless = Limits {
        block_bytes: 0,
        ..Limits::default()
    };
    assert!(endless.check().is_err_and(|error| error.name == "block_bytes"));
}
