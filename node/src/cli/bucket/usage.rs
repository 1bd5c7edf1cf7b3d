//! Formats the usage of a bucket.

use trellis_admin::BucketSummary;

use crate::cli::terminal::output::bytes;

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

pub(super) fn objects(bucket: &BucketSummary) -> String {
    let objects = bucket
        .usage
        .map(|usage| format!("{}{}", approximate(bucket), usage.objects));
    objects.unwrap_or_else(unknown)
}

pub(super) fn size(bucket: &BucketSummary) -> String {
    let size = bucket
        .usage
        .map(|usage| format!("{}{}", approximate(bucket), bytes(usage.bytes)));
    size.unwrap_or_else(unknown)
}

/// The number of incomplete multipart uploads, or an empty string if there are none.
pub(super) fn uploads(bucket: &BucketSummary) -> String {
    match bucket.usage.map_or(0, |usage| usage.uploads) {
        0 => String::new(),
        uploads => format!("{uploads} unfinished"),
    }
}
