//! Formats the usage of a bucket.

use trellis_admin::BucketSummary;
use trellis_cluster::ObjectCounts;

use crate::terminal::output::{bytes, counted};

/// The placeholder for usage that no replica reported.
fn unknown() -> String {
    "?".to_owned()
}

/// The prefix `~` if the usage is approximate because the replicas currently disagree.
fn approximate(bucket: &BucketSummary) -> &'static str {
    match bucket.usage {
        Some(usage) if !usage.is_exact => "~",
        Some(_) | None => "",
    }
}

/// The numbers of current objects, noncurrent versions and K2V items.
pub(super) fn columns(bucket: &BucketSummary, counts: Option<ObjectCounts>) -> [String; 3] {
    let numbers = match (counts, bucket.usage) {
        (Some(counts), _) => [counts.current_objects, counts.noncurrent_versions, counts.items],
        (None, Some(usage)) if usage.is_exact => return [format!("at most {}", usage.objects), unknown(), unknown()],
        (None, Some(_) | None) => return [unknown(), unknown(), unknown()],
    };
    numbers.map(|number| format!("{}{number}", approximate(bucket)))
}

/// The number of current objects, followed by everything else that a quota counts as an object.
pub(super) fn objects(bucket: &BucketSummary, counts: Option<ObjectCounts>) -> String {
    let prefix = approximate(bucket);
    let Some(counts) = counts else {
        let total = bucket.usage.map(|usage| usage.objects);
        return total.map_or_else(unknown, |total| format!("{prefix}{total}, including versions and K2V items"));
    };
    let others = [
        (counts.noncurrent_versions, "noncurrent version", "noncurrent versions"),
        (counts.delete_markers, "delete marker", "delete markers"),
        (counts.items, "K2V item", "K2V items"),
    ];
    let others = others.into_iter().filter(|(count, ..)| *count > 0);
    let others: Vec<String> = others.map(|(count, one, many)| counted(count, one, many)).collect();
    match others.as_slice() {
        [] => format!("{prefix}{}", counts.current_objects),
        others => format!("{prefix}{}, and {}", counts.current_objects, others.join(", ")),
    }
}

pub(super) fn size(bucket: &BucketSummary) -> String {
    let size = bucket.usage.map(|usage| format!("{}{}", approximate(bucket), bytes(usage.bytes)));
    size.unwrap_or_else(unknown)
}

/// The share of its quota that a bucket uses.
pub(super) fn quota(bucket: &BucketSummary) -> String {
    if bucket.quota.is_none() {
        return "-".to_owned();
    }
    if [bucket.quota.objects, bucket.quota.bytes].contains(&Some(0)) {
        return "zero".to_owned();
    }
    bucket.quota_percent().map_or_else(unknown, |percent| format!("{}{percent}%", approximate(bucket)))
}

/// The number of incomplete multipart uploads, or an empty string if there are none.
pub(super) fn uploads(bucket: &BucketSummary) -> String {
    match bucket.usage.map_or(0, |usage| usage.uploads) {
        0 => String::new(),
        uploads => format!("{uploads} unfinished"),
    }
}
