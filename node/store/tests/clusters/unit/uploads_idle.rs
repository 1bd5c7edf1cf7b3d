//! Tests of `uploads::idle`.

use trellis_cluster::Limits;
use trellis_store::uploads::idle::Periods;

const DAY_US: u64 = 24 * 3600 * 1_000_000;

#[test]
fn an_upload_ends_when_nothing_was_written_for_long_and_nothing_can_be_on_its_way() {
    let periods = Periods::of(&Limits::default()).unwrap();
    let now = 100 * DAY_US;
    assert!(periods.are_over(now, now - 7 * DAY_US - 1, 0));
    assert!(!periods.are_over(now, now - 7 * DAY_US, 0), "not idle yet");
    assert!(!periods.are_over(now, now - 30 * DAY_US, now - DAY_US), "a part is new");
    assert!(!periods.are_over(now, now + DAY_US, 0), "a clock that was put back");
    // A part that began just before it had to write the row again may take a day.
    let hour = Limits {
        upload_idle_s: 3600,
        ..Limits::default()
    };
    let periods = Periods::of(&hour).unwrap();
    assert!(!periods.are_over(now, now - DAY_US, 0) && periods.are_over(now, now - 2 * DAY_US, 0));
}

#[test]
fn nothing_ends_by_itself_where_that_is_switched_off() {
    let off = Limits {
        upload_idle_s: 0,
        ..Limits::default()
    };
    assert_eq!(Periods::of(&off), None);
}
