//! The argument of `--to`.

use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
pub(super) use trellis_store::restore_timestamp as timestamp;

use crate::terminal::admin::seconds;

/// A time as the user wrote it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RestoreTime {
    SecondsAgo(u64),
    UnixMs(u64),
}

impl RestoreTime {
    pub(super) fn parse(text: &str) -> Result<RestoreTime, String> {
        if let Ok(seconds) = seconds(text) {
            return Ok(RestoreTime::SecondsAgo(seconds));
        }
        let time = OffsetDateTime::parse(text, &Rfc3339).map_err(|_| {
            "expected a duration such as 90m, 2h or 3d, or a timestamp with an offset such as 2026-01-31T09:00:00Z or \
             2026-01-31T10:00:00+01:00"
        })?;
        let unix_ms = u64::try_from(time.unix_timestamp_nanos() / 1_000_000).map_err(|_| BEFORE_1970)?;
        Ok(RestoreTime::UnixMs(unix_ms))
    }

    /// The time in milliseconds since the Unix epoch. It must not be in the future.
    pub(super) fn resolve(self, now_ms: u64) -> Result<u64, String> {
        match self {
            RestoreTime::SecondsAgo(seconds) => {
                // A whole second could be rejected as ambiguous.
                let ago_ms = seconds * 1000 + u64::from(now_ms.is_multiple_of(1000));
                now_ms.checked_sub(ago_ms).ok_or(BEFORE_1970.to_owned())
            }
            RestoreTime::UnixMs(unix_ms) if unix_ms <= now_ms => Ok(unix_ms),
            RestoreTime::UnixMs(unix_ms) => Err(format!(
                "{} is in the future (it is now {}); check the offset, or use a duration such as `--to 2h`",
                timestamp(unix_ms),
                timestamp(now_ms)
            )),
        }
    }
}

const BEFORE_1970: &str = "the time to restore to is before 1970; specify a later time";

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: u64 = 1_735_689_600_120;

    fn resolve(text: &str) -> Result<String, String> {
        RestoreTime::parse(text)?.resolve(NOW_MS).map(timestamp)
    }

    #[test]
    fn duration_never_resolves_to_a_whole_second() {
        assert_eq!(RestoreTime::SecondsAgo(2).resolve(5000), Ok(2999));
    }

    #[test]
    fn durations_and_timestamps_resolve_to_a_timestamp_that_parses_again() {
        for (text, expected) in [
            ("2h", "2024-12-31T22:00:00.12Z"),
            ("2025-01-01T01:00:00+01:00", "2025-01-01T00:00:00Z"),
            ("2024-06-01 12:00:00Z", "2024-06-01T12:00:00Z"),
            ("2024-06-01T12:00:00.999000+00:00", "2024-06-01T12:00:00.999Z"),
            ("2024-06-01T12:00:00.0019Z", "2024-06-01T12:00:00.001Z"),
        ] {
            assert_eq!(resolve(text).as_deref(), Ok(expected));
            assert_eq!(resolve(expected).as_deref(), Ok(expected));
        }
    }

    #[test]
    fn ambiguous_and_impossible_times_are_rejected() {
        for (text, problem) in [
            ("2024-06-01T12:00:00", "with an offset"),
            ("2024-06-01", "with an offset"),
            ("2", "expected a duration"),
            ("-2h", "expected a duration"),
            ("2025-01-01T00:00:00-01:00", "in the future"),
            ("1969-01-01T00:00:00Z", "before 1970"),
            ("4000000000d", "before 1970"),
        ] {
            assert!(resolve(text).unwrap_err().contains(problem), "{text}");
        }
    }
}
