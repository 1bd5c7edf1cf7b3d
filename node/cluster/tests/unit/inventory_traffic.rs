//! Tests of `inventory::traffic`.

use std::time::Duration;

use trellis_cluster::inventory::traffic::{INTERVAL_MS, INTERVALS, Sample, TrafficHistory};
use trellis_s3api::front::RequestMetrics;

fn request(status: u16, duration: Duration) -> RequestMetrics {
    RequestMetrics { operation: "GetObject", status, took: duration, received_bytes: 2, sent_bytes: 5 }
}

#[test]
fn history_keeps_only_the_newest_intervals() {
    let history = TrafficHistory::default();
    for interval in 0..3 * INTERVALS {
        for status in [200, 304, 404, 503] {
            history.record(interval * INTERVAL_MS, &request(status, Duration::ZERO));
        }
    }
    let samples = history.samples();
    assert!(samples.iter().map(|(interval, _)| *interval).eq(2 * INTERVALS..3 * INTERVALS));
    for (_, sample) in samples {
        let errors = (sample.client_errors, sample.server_errors);
        assert_eq!((sample.requests(), errors, sample.sent_bytes), (4, (1, 1), 20));
    }
}

#[test]
fn percentiles_of_added_samples_are_within_a_factor_of_two() {
    let mut fast = Sample::default();
    let mut slow = Sample::default();
    assert_eq!(fast.latency(50), None);
    (0..95).for_each(|_| fast.record(&request(200, Duration::from_millis(3))));
    (0..5).for_each(|_| slow.record(&request(200, Duration::from_millis(700))));
    fast.add(&slow);
    let [median, tail] = [50, 99].map(|percentile| fast.latency(percentile).unwrap().as_millis());
    assert!((2..6).contains(&median) && (350..1400).contains(&tail), "{median} {tail}");
}

#[test]
fn extreme_latency_is_counted_in_the_last_bucket() {
    let mut sample = Sample::default();
    sample.record(&request(200, Duration::MAX));
    assert!(sample.latency(50).unwrap() > Duration::from_secs(60));
}
