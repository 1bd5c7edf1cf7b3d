//! Tests of `common::limits`.

use trellis_cluster::common::limits::Limits;

#[test]
fn tombstone_age_must_cover_clock_skew() {
    let limits_with =
        |tombstone_age_s, clock_skew_max_ms| Limits { tombstone_age_s, clock_skew_max_ms, ..Limits::default() };
    assert_eq!(limits_with(60, 10_000).check(), Ok(()));
    for invalid in [limits_with(59, 10_000), limits_with(60, 10_001), limits_with(u64::MAX, 10_000)] {
        assert!(invalid.check().is_err_and(|error| error.name == "tombstone_age_s"));
    }
}

#[test]
fn defaults_are_valid_and_zero_block_size_is_not() {
    assert_eq!(Limits::default().check(), Ok(()));
    let zero_blocks = Limits { block_bytes: 0, ..Limits::default() };
    assert!(zero_blocks.check().is_err_and(|error| error.name == "block_bytes"));
}
