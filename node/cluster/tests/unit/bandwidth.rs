//! Tests of `bandwidth`.

use std::collections::BTreeMap;
use std::time::Duration;

use trellis_cluster::bandwidth::budget::{Budget, TransferSize};
use trellis_cluster::bandwidth::limit::{BandwidthLimit, BandwidthPeriod, InvalidLimit};
use trellis_cluster::bandwidth::throughput::Samples;
use trellis_link::Traffic;
use trellis_spec::quorum::NodeId;

const RATE: u64 = 250_000;

/// A limit that applies only during one period.
fn limit_during(from: &str, to: &str, utc_offset: Option<&str>) -> BandwidthLimit {
    let period = BandwidthPeriod { from: from.to_owned(), to: to.to_owned(), bytes_per_s: Some(RATE) };
    BandwidthLimit { bytes_per_s: None, schedule: vec![period], utc_offset: utc_offset.map(str::to_owned) }
}

#[test]
fn schedule_uses_its_offset_and_can_span_midnight() {
    for (from, to, offset, utc_hours) in [
        ("07:00", "10:00", "+00:00", vec![7, 8, 9]),
        ("07:00", "10:00", "+02:00", vec![5, 6, 7]),
        ("22:00", "01:00", "+00:00", vec![0, 22, 23]),
        ("18:00", "21:00", "-05:00", vec![0, 1, 23]),
        ("05:30", "06:30", "+05:30", vec![0]),
        ("22:00", "24:00", "+00:00", vec![22, 23]),
        ("22:00", "00:00", "+00:00", vec![22, 23]),
    ] {
        let limit = limit_during(from, to, Some(offset));
        assert_eq!(limit.check(), Ok(()));
        let limited: Vec<u64> = (0..24).filter(|hour| limit.at((480 + hour) * 3_600_000_000).is_some()).collect();
        assert_eq!(limited, utc_hours, "{limit:?}");
    }
}

#[test]
fn invalid_limits_are_rejected() {
    for time in ["7:00", "25:00", "07:60", "+7:00", "", "ü:00"] {
        let checked = limit_during(time, "10:00", Some("+00:00")).check();
        assert_eq!(checked, Err(InvalidLimit::Time(time.to_owned())));
    }
    for offset in ["01:00", "+15:00", "CET", "", "ü"] {
        let checked = limit_during("07:00", "10:00", Some(offset)).check();
        assert_eq!(checked, Err(InvalidLimit::Offset(offset.to_owned())));
    }
    assert_eq!(limit_during("07:00", "10:00", None).check(), Err(InvalidLimit::NoOffset));
    let empty = limit_during("07:00", "07:00", Some("+00:00"));
    assert!(matches!(empty.check(), Err(InvalidLimit::EmptyPeriod(_))));
    let zero = BandwidthLimit { bytes_per_s: Some(0), ..empty };
    assert_eq!(zero.check(), Err(InvalidLimit::Rate(0)));
}

#[test]
fn blocks_wait_for_all_reservations_and_rows_only_for_rows() {
    let mut budget = Budget::default();
    let mut reserve = |bytes, size, at_s| budget.reserve(bytes, size, 100, Duration::from_secs(at_s));
    assert_eq!(reserve(1_000, TransferSize::Large, 50), 0, "idle time is not saved up");
    assert_eq!(reserve(50, TransferSize::Small, 50), 0);
    assert_eq!(reserve(50, TransferSize::Small, 50), 100, "rows get half of the limit");
    assert_eq!(reserve(1_000, TransferSize::Large, 52), 900);
    assert_eq!(reserve(1_000, TransferSize::Large, 100), 0);
}

#[test]
fn throughput_covers_the_last_twenty_seconds() {
    let mut samples = Samples::default();
    let mut traffic = Traffic::default();
    for second in 0..=60 {
        traffic.sent.total_bytes += if second <= 50 { 1_000 } else { 0 };
        samples.record(Duration::from_secs(second), BTreeMap::from([(NodeId(1), traffic)]));
    }
    let (_, link) = samples.throughput()[0];
    assert_eq!((link.sent_bytes_per_s, link.sent_bytes, link.received_bytes_per_s), (500, 51_000, 0));
}
