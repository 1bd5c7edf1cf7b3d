//! The date formats of S3, and the wall clock that request dates are compared with.

use std::cell::RefCell;
use std::time::{Duration, SystemTime};

use hyper::header::HeaderValue;
use time::format_description::BorrowedFormatItem;
use time::macros::format_description;
use time::parsing::Parsed;
use time::{Date, Month, OffsetDateTime};

use crate::object::Timestamp;

/// The W3C profile of ISO 8601, in which the separators and everything after the year are optional.
const ISO: &[BorrowedFormatItem<'_>] = format_description!(
    version = 2,
    "[year][optional [[optional [-]][month][optional [[optional [-]][day]]]]]\
     [optional [[first [T][ ]][hour][optional [:]][minute][optional [[optional [:]][second][optional [.[subsecond]]]]]\
     [optional [[first [Z][[offset_hour sign:mandatory][optional [[optional [:]][offset_minute]]]]]]]]]"
);
/// The first and the last second of the years 0 to 9999.
const SECONDS_RANGE: (i64, i64) = (-62_167_219_200, 253_402_300_799);

/// A point in time, in seconds since the Unix epoch. It is negative before the epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct WallTime(i64);

impl WallTime {
    /// Creates a time from seconds since the epoch.
    pub const fn from_seconds(seconds: i64) -> WallTime {
        WallTime(seconds)
    }

    /// Seconds since the epoch.
    pub const fn seconds(self) -> i64 {
        self.0
    }
}

/// Reads the system clock.
#[expect(clippy::disallowed_methods, reason = "this is the default; a simulation sets its own clock")]
pub(crate) fn system() -> WallTime {
    let since_epoch = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    WallTime(i64::try_from(since_epoch.as_secs()).unwrap_or(i64::MAX))
}

/// Parses the compact format, `YYYYMMDD'T'HHMMSS'Z'`.
pub(crate) fn parse_compact(text: &str) -> Option<WallTime> {
    // Every signed request has such a date, and the parser of the `time` crate interprets its format at run time.
    let bytes = text.as_bytes();
    if bytes.len() != 16 || bytes[8] != b'T' || bytes[15] != b'Z' {
        return None;
    }
    let digit = |index: usize| bytes[index].checked_sub(b'0').filter(|digit| *digit < 10);
    let pair = |index: usize| Some(10 * digit(index)? + digit(index + 1)?);
    let year = 100 * i32::from(pair(0)?) + i32::from(pair(2)?);
    let date = Date::from_calendar_date(year, Month::try_from(pair(4)?).ok()?, pair(6)?).ok()?;
    let time = date.with_hms(pair(9)?, pair(11)?, pair(13)?).ok()?;
    Some(WallTime(time.assume_utc().unix_timestamp()))
}

/// Parses a date such as `2026`, `2026-01-31`, `2026-01-31T12:00Z` or `2026-01-31T12:00:00.5+02:00`, in UTC unless it
/// has an offset.
///
/// A day beyond the end of its month rolls over into the next month, because stored policies can contain such dates.
pub(crate) fn parse_iso(text: &str) -> Option<WallTime> {
    let mut parsed = Parsed::new();
    let rest = parsed.parse_items(text.as_bytes(), ISO).ok()?;
    let month = Date::from_calendar_date(parsed.year()?, parsed.month().unwrap_or(Month::January), 1).ok()?;
    let number = |field: Option<u8>| field.map_or(0, i64::from);
    let signed = |field: Option<i8>| field.map_or(0, i64::from);
    let days = number(parsed.day().map(|day| day.get() - 1));
    let hours = days * 24 + number(parsed.hour_24()) - signed(parsed.offset_hour());
    let minutes = hours * 60 + number(parsed.minute()) - signed(parsed.offset_minute_signed());
    let seconds = month.midnight().assume_utc().unix_timestamp() + minutes * 60 + number(parsed.second());
    rest.is_empty().then_some(WallTime(seconds))
}

/// Converts an HTTP date to the compact format.
pub(crate) fn http_to_compact(text: &str) -> Option<String> {
    let seconds = parse_http(text)?.seconds();
    let iso = iso(WallTime(i64::try_from(seconds).ok()?));
    Some(iso.replace(['-', ':'], ""))
}

/// Parses any of the three HTTP date formats. Also accepts the zones `+0000` and `-0000` of email dates, which many
/// clients send.
pub(crate) fn parse_http(text: &str) -> Option<Timestamp> {
    let without_zone = text.strip_suffix("+0000").or_else(|| text.strip_suffix("-0000"));
    let time = match without_zone {
        Some(date) => httpdate::parse_http_date(&format!("{date}GMT")),
        None => httpdate::parse_http_date(text),
    };
    let time = time.ok()?;
    let since_epoch = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    Some(Timestamp::from_ms(since_epoch.as_secs() * 1000))
}

/// Parses a date in the compact or the HTTP format, ignoring a wrong day of the week.
pub(crate) fn parse_any(text: &str) -> Option<WallTime> {
    const DAYS: [&str; 7] = ["Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun"];
    let from_http = || {
        let (_, date) = text.split_once(", ")?;
        let time = DAYS.iter().find_map(|day| parse_http(&format!("{day}, {date}")))?;
        i64::try_from(time.seconds()).ok().map(WallTime)
    };
    parse_compact(text).or_else(from_http)
}

/// The `Date` header of a response. Each thread formats it once per second.
pub(crate) fn date_header(now: WallTime) -> HeaderValue {
    thread_local! {
        static LAST: RefCell<Option<(WallTime, HeaderValue)>> = const { RefCell::new(None) };
    }
    LAST.with_borrow_mut(|last| {
        last.take_if(|(time, _)| *time != now);
        let (_, value) = last.get_or_insert_with(|| {
            let time = Timestamp::from_ms(u64::try_from(now.0).unwrap_or(0).saturating_mul(1000));
            (now, HeaderValue::try_from(http(time)).expect("a date is printable ASCII"))
        });
        value.clone()
    })
}

/// Formats a time as an HTTP date.
pub(crate) fn http(time: Timestamp) -> String {
    // The formatter supports years up to 9999.
    let seconds = time.seconds().min(253_402_300_799);
    httpdate::fmt_http_date(SystemTime::UNIX_EPOCH + Duration::from_secs(seconds))
}

/// Formats a time as `YYYY-MM-DD'T'HH:MM:SS'Z'`.
pub(crate) fn iso(time: WallTime) -> String {
    let mut text = String::with_capacity(20);
    push_iso(&mut text, time, "Z");
    text
}

/// Formats a time as `YYYY-MM-DD'T'HH:MM:SS.mmm'Z'`.
pub(crate) fn iso_ms(time: Timestamp) -> String {
    let mut text = String::with_capacity(24);
    push_iso(&mut text, WallTime(time.seconds().cast_signed()), &format!(".{:03}Z", time.ms() % 1000));
    text
}

/// Appends `YYYY-MM-DD'T'HH:MM:SS`, followed by `end`.
pub(crate) fn push_iso(text: &mut String, time: WallTime, end: &str) {
    let time = OffsetDateTime::from_unix_timestamp(time.0.clamp(SECONDS_RANGE.0, SECONDS_RANGE.1));
    let time = time.unwrap_or(OffsetDateTime::UNIX_EPOCH);
    let (year, month, day) = time.to_calendar_date();
    push_two_digits(text, i64::from(year / 100));
    push_two_digits(text, i64::from(year % 100));
    let rest = [("-", u8::from(month)), ("-", day), ("T", time.hour()), (":", time.minute()), (":", time.second())];
    for (separator, number) in rest {
        text.push_str(separator);
        push_two_digits(text, i64::from(number));
    }
    text.push_str(end);
}

/// Appends a number below 100 as two digits. `format!` is too slow for the thousands of numbers in a listing.
fn push_two_digits(text: &mut String, number: i64) {
    for digit in [number / 10 % 10, number % 10] {
        text.push(char::from(b'0' + digit.unsigned_abs() as u8));
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{prop_assert_eq, proptest};

    use super::*;

    /// The number of seconds from the epoch to the year 10000.
    const SECONDS: u64 = 253_402_300_800;

    proptest! {
        /// Clients send `Last-Modified` values back in conditional requests.
        #[test]
        fn http_dates_round_trip_to_the_second(seconds in 0..SECONDS) {
            let text = http(Timestamp::from_ms(seconds * 1000 + 999));
            prop_assert_eq!(parse_http(&text), Some(Timestamp::from_ms(seconds * 1000)));
            let compact = http_to_compact(&text).and_then(|text| parse_compact(&text));
            prop_assert_eq!(compact, i64::try_from(seconds).ok().map(WallTime));
        }
    }

    #[test]
    fn http_date_accepts_a_numeric_utc_offset() {
        let expected = parse_http("Fri, 24 May 2013 00:00:00 GMT");
        assert!(expected.is_some());
        for zone in ["+0000", "-0000"] {
            assert_eq!(parse_http(&format!("Fri, 24 May 2013 00:00:00 {zone}")), expected);
        }
        for invalid in ["Fri, 24 May 2013 00:00:00 +0100", "+0000", " GMT"] {
            assert_eq!(parse_http(invalid), None);
        }
    }

    #[test]
    fn iso_dates_have_optional_parts() {
        for (text, expected) in [
            ("2026", "2026-01-01T00:00:00Z"),
            ("2026-03", "2026-03-01T00:00:00Z"),
            ("2026-06-31", "2026-07-01T00:00:00Z"),
            ("2026-01-31 12:00", "2026-01-31T12:00:00Z"),
            ("20260131T120001Z", "2026-01-31T12:00:01Z"),
            ("2026-01-31T12:00:00.5+02:00", "2026-01-31T10:00:00Z"),
            ("2026-01-31T12:00+02", "2026-01-31T10:00:00Z"),
            ("2026-01-31T12:00:00-0030", "2026-01-31T12:30:00Z"),
        ] {
            assert_eq!(parse_iso(text).map(iso).as_deref(), Some(expected), "{text}");
        }
        for invalid in ["", "2026-13-01", "2026-01-32", "2026-01-31T25:00Z", "2026-01-31x", "31.01.2026"] {
            assert_eq!(parse_iso(invalid), None, "{invalid}");
        }
    }

    #[test]
    fn dates_round_trip_and_malformed_ones_are_rejected() {
        assert_eq!(parse_compact("20130524T000000Z"), Some(WallTime(1_369_353_600)));
        assert_eq!(parse_compact("20000229T235959Z").map(iso).as_deref(), Some("2000-02-29T23:59:59Z"));
        for day in (-700_000..800_000).step_by(37) {
            let time = WallTime(day * 86_400 + 45_296);
            assert_eq!(parse_iso(&iso(time)), Some(time));
        }
        let invalid = [
            "",
            "20130524T000000",
            "20131324T000000Z",
            "20130231T000000Z",
            "+20130524T000000Z",
            "2013-0524T00000Z",
            "20130524T+10000Z",
            "2013052\u{e9}T00000Z",
        ];
        for text in invalid {
            assert_eq!(parse_compact(text), None, "{text}");
        }
        for day in ["Fri", "Mon"] {
            let date = format!("{day}, 24 May 2013 00:00:00 GMT");
            assert_eq!(parse_any(&date), Some(WallTime(1_369_353_600)));
        }
        assert_eq!(parse_http("Fri, 24 May 2013 00:00:00 GMT"), Some(Timestamp::from_ms(1_369_353_600_000)));
        assert_eq!(http_to_compact("Fri, 24 May 2013 00:00:00 GMT").as_deref(), Some("20130524T000000Z"));
        assert_eq!(http(Timestamp::from_ms(1_369_353_600_999)), "Fri, 24 May 2013 00:00:00 GMT");
    }

    #[test]
    fn date_header_follows_a_clock_that_is_set_back() {
        for second in [5, 5, 6, 1] {
            let expected = format!("Thu, 01 Jan 1970 00:00:0{second} GMT");
            assert_eq!(date_header(WallTime(second)), expected);
        }
    }
}
