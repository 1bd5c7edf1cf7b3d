//! The line of `trellis status` about incomplete multipart uploads.

use trellis_admin::UploadsStatus;

use crate::cli::terminal::output::{bytes, span};

/// Formats the number, size and age of the uploads.
pub(super) fn uploads(seen: Option<&UploadsStatus>) -> String {
    let Some(seen) = seen else {
        return "not counted yet; the first count runs a minute after the node starts".to_owned();
    };
    let counted = format!("counted {} ago", span(seen.seen_seconds_ago));
    match seen.oldest_seconds {
        Some(oldest) => format!(
            "{} incomplete, using {}; the oldest was initiated {} ago ({counted})",
            seen.unfinished,
            bytes(seen.bytes),
            span(oldest)
        ),
        None => format!("none incomplete ({counted})"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn incomplete_uploads_are_summarised_in_one_line() {
        let none = UploadsStatus {
            unfinished: 0,
            bytes: 0,
            oldest_seconds: None,
            seen_seconds_ago: 61,
        };
        assert_eq!(uploads(Some(&none)), "none incomplete (counted 1 min 1 s ago)");
        let some = UploadsStatus {
            unfinished: 3,
            bytes: 3 << 30,
            oldest_seconds: Some(5 * 86_400),
            ..none
        };
        assert_eq!(
            uploads(Some(&some)),
            "3 incomplete, using 3.0 GiB; the oldest was initiated 5 d 0 h ago (counted 1 min 1 s ago)"
        );
        assert!(uploads(None).contains("not counted yet"));
    }
}
