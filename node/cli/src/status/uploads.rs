//! The line of `trellis status` about incomplete multipart uploads.

use trellis_admin::UploadsStatus;

use crate::terminal::output::{bytes, format_duration};

/// Formats the number, size and age of the uploads.
pub(super) fn uploads(status: Option<&UploadsStatus>) -> String {
    let Some(status) = status else {
        return "not counted yet; the first count runs a minute after the node starts".to_owned();
    };
    let counted = format!("counted {} ago", format_duration(status.seen_seconds_ago));
    match status.oldest_seconds {
        Some(oldest) => format!(
            "{} incomplete, using {}; the oldest was initiated {} ago ({counted})",
            status.unfinished,
            bytes(status.bytes),
            format_duration(oldest)
        ),
        None => format!("none incomplete ({counted})"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn incomplete_uploads_are_summarised_in_one_line() {
        let none = UploadsStatus { unfinished: 0, bytes: 0, oldest_seconds: None, seen_seconds_ago: 61 };
        assert_eq!(uploads(Some(&none)), "none incomplete (counted 1 min 1 s ago)");
        let several = UploadsStatus { unfinished: 3, bytes: 3 << 30, oldest_seconds: Some(5 * 86_400), ..none };
        assert_eq!(
            uploads(Some(&several)),
            "3 incomplete, using 3.0 GiB; the oldest was initiated 5 d 0 h ago (counted 1 min 1 s ago)"
        );
        assert!(uploads(None).contains("not counted yet"));
    }
}
