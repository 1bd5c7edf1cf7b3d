//! Tests of the periods after which `uploads::idle` aborts an upload.

use trellis_cluster::Limits;
use trellis_spec::flaw::Sound;

const DAY_US: u64 = 24 * 3600 * 1_000_000;

#[test]
fn upload_expires_only_if_it_is_idle_and_no_part_can_be_in_flight() {
    let periods = Limits::default().idle_periods().unwrap();
    let now = 100 * DAY_US;
    assert!(periods.has_expired::<Sound>(now, now - 7 * DAY_US - 1, 0));
    assert!(!periods.has_expired::<Sound>(now, now - 7 * DAY_US, 0), "not idle yet");
    assert!(!periods.has_expired::<Sound>(now, now - 30 * DAY_US, now - DAY_US), "a part is new");
    assert!(!periods.has_expired::<Sound>(now, now + DAY_US, 0), "the clock was set back");
    // A part that started just before the row needed renewal can be in flight for a day.
    let one_hour_timeout = Limits { upload_idle_s: 3600, ..Limits::default() };
    let periods = one_hour_timeout.idle_periods().unwrap();
    assert!(
        !periods.has_expired::<Sound>(now, now - DAY_US, 0) && periods.has_expired::<Sound>(now, now - 2 * DAY_US, 0)
    );
}

#[test]
fn zero_idle_timeout_disables_expiry() {
    let no_expiry = Limits { upload_idle_s: 0, ..Limits::default() };
    assert_eq!(no_expiry.idle_periods(), None);
}
