//! The webhook lines of `trellis status`.

use trellis_cluster::events::WebhookStatus;

use crate::cli::terminal::output::{counted, utc_time};

/// One or two lines for each webhook.
pub(super) fn webhooks(seen: &[WebhookStatus]) -> String {
    seen.iter().map(webhook).collect()
}

fn webhook(seen: &WebhookStatus) -> String {
    let events = |count| counted(count, "event", "events");
    let buckets = |count| counted(count, "bucket", "buckets");
    let mut parts = vec![match (seen.waiting, seen.waiting_since_ms) {
        (0, _) => "no events queued".to_owned(),
        (count, Some(since_ms)) => format!("{} queued, the oldest from {}", events(count), utc_time(since_ms)),
        (count, None) => format!("{} queued", events(count)),
    }];
    if seen.full_buckets > 0 {
        parts.push(format!(
            "QUEUE FULL: new events of {} are lost",
            buckets(seen.full_buckets)
        ));
    }
    if seen.lost > 0 {
        parts.push(format!("{} lost since the node started", events(seen.lost)));
    }
    if seen.dropped > 0 {
        parts.push(format!("{} dropped by an operator", events(seen.dropped)));
    }
    let failure = match (&seen.problem, seen.failing_since_ms) {
        (Some(problem), Some(since_ms)) => {
            let bucket = seen.failing_bucket.as_ref();
            let bucket = bucket.map_or_else(String::new, |bucket| format!(" for bucket {bucket}"));
            let others = match seen.failing_buckets.saturating_sub(1) {
                0 => String::new(),
                others => format!(" (and for {})", counted(others, "other bucket", "other buckets")),
            };
            let since = utc_time(since_ms);
            format!("\n         delivery failing{bucket} since {since}{others}: {problem}; see `trellis webhook list`")
        }
        _ => String::new(),
    };
    format!("\nwebhook  {}: {}{failure}", seen.name, parts.join("; "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_shows_queued_events_and_the_failing_bucket() {
        let well = WebhookStatus {
            name: "audit".to_owned(),
            queue_max: 3,
            ..WebhookStatus::default()
        };
        assert_eq!(
            webhooks(std::slice::from_ref(&well)),
            "\nwebhook  audit: no events queued"
        );
        let dead = WebhookStatus {
            waiting: 3,
            waiting_since_ms: Some(1_000),
            lost: 2,
            failing_since_ms: Some(2_000),
            problem: Some("the webhook returned 500".to_owned()),
            failing_bucket: Some("photos".to_owned()),
            failing_buckets: 3,
            full_buckets: 1,
            dropped: 1,
            ..well
        };
        let output = webhooks(&[dead]);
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
