//! The webhook lines of `trellis status`.

use trellis_cluster::events::WebhookStatus;

use crate::terminal::output::{counted, utc_time};

/// One or two lines for each webhook.
pub(super) fn webhooks(statuses: &[WebhookStatus]) -> String {
    statuses.iter().map(webhook).collect()
}

fn webhook(status: &WebhookStatus) -> String {
    let events = |count| counted(count, "event", "events");
    let buckets = |count| counted(count, "bucket", "buckets");
    let mut parts = vec![match (status.waiting, status.waiting_since_ms) {
        (0, _) => "no events queued".to_owned(),
        (count, Some(since_ms)) => format!("{} queued, the oldest from {}", events(count), utc_time(since_ms)),
        (count, None) => format!("{} queued", events(count)),
    }];
    if status.full_buckets > 0 {
        parts.push(format!("QUEUE FULL: new events of {} are lost", buckets(status.full_buckets)));
    }
    if status.lost > 0 {
        parts.push(format!("{} lost since the node started", events(status.lost)));
    }
    if status.dropped > 0 {
        parts.push(format!("{} dropped by an operator or as corrupt", events(status.dropped)));
    }
    let failure = match (&status.problem, status.failing_since_ms) {
        (Some(problem), Some(since_ms)) => {
            let bucket = status.failing_bucket.as_ref();
            let bucket = bucket.map_or_else(String::new, |bucket| format!(" for bucket {bucket}"));
            let others = match status.failing_buckets.saturating_sub(1) {
                0 => String::new(),
                others => format!(" (and for {})", counted(others, "other bucket", "other buckets")),
            };
            let since = utc_time(since_ms);
            format!("\n         delivery failing{bucket} since {since}{others}: {problem}; see `trellis webhook list`")
        }
        _ => String::new(),
    };
    format!("\nwebhook  {}: {}{failure}", status.name, parts.join("; "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_shows_queued_events_and_the_failing_bucket() {
        let idle = WebhookStatus { name: "audit".to_owned(), queue_max: 3, ..WebhookStatus::default() };
        assert_eq!(webhooks(std::slice::from_ref(&idle)), "\nwebhook  audit: no events queued");
        let failing = WebhookStatus {
            waiting: 3,
            waiting_since_ms: Some(1_000),
            lost: 2,
            failing_since_ms: Some(2_000),
            problem: Some("the webhook returned 500".to_owned()),
            failing_bucket: Some("photos".to_owned()),
            failing_buckets: 3,
            full_buckets: 1,
            dropped: 1,
            ..idle
        };
        let output = webhooks(&[failing]);
        for part in [
            "3 events queued, the oldest from 1970",
            "FULL",
            "2 events lost",
            "1 event dropped",
            "failing for bucket photos since 1970",
            "2 other buckets",
            "the webhook returned 500",
        ] {
            assert!(output.contains(part), "{output}");
        }
    }
}
