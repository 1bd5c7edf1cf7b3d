//! Tests of `common::limits`.

use trellis_cluster::common::limits::Limits;

#[test]
fn tombstone_age_must_cover_clock_skew() {
    let aged = |tombstone_age_s, clock_skew_max_ms| Limits {
        tombstone_age_s,
        clock_skew_max_ms,
        ..Limits::default()
    };
    assert_eq!(aged(60, 10_000).check(), Ok(()));
    for invalid in [aged(59, 10_000), aged(60, 10_001), aged(u64::MAX, 10_000)] {
        assert!(invalid.check().is_err_and(|error| error.name == "tombstone_age_s"));
    }
}

#[test]
fn defaults_are_valid_and_zero_block_size_is_not() {
    assert_eq!(Limits::default().check(), Ok(()));
    let endless = Limits {
        block_bytes: 0,
        ..Limits::default()
    };
    assert!(endless.check().is_err_and(|error| error.name == "block_bytes"));
}
