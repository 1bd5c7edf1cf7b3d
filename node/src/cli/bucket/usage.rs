//! How it is shown what a bucket holds.

use trellis_admin::BucketSummary;

use crate::cli::terminal::output::bytes;

/// What no replica could tell.
fn unknown() -> String {
    "?".to_owned()
}

/// Where replicas do not agree just now, it is about so many.
fn about(bucket: &BucketSummary) -> &'static str {
    match bucket.usage {
        Some(usage) if !usage.is_exact => "~",
        Some(_) | None => "",
    }
}

pub(super) fn objects(bucket: &BucketSummary) -> String {
    let objects = bucket.usage.map(|usage| format!("{}{}", about(bucket), usage.objects));
    objects.unwrap_or_else(unknown)
}

pub(super) fn size(bucket: &BucketSummary) -> String {
    let size = bucket
        .usage
        .map(|usage| format!("{}{}", about(bucket), bytes(usage.bytes)));
    size.unwrap_or_else(unknown)
}

/// Nothing where there are none.
pub(super) fn uploads(bucket: &BucketSummary) -> String {
    match bucket.usage.map_or(0, |usage| usage.uploads) {
        0 => String::new(),
        uploads => format!("{uploads} unfinished"),
    }
}
