//! The syntax of sizes, rates and durations, which commands, configuration files, variables and searches share.
//!
//! Input that has two plausible meanings is rejected, and the error shows how to write each of them.
//!
//! This crate is internal: its interface can change in any release.

use std::time::Duration;

/// The most decimal places of a number.
const PLACES_MAX: usize = 9;
const DAY_MS: u64 = 86_400_000;
/// The longest duration. It leaves room to add a date to it in milliseconds.
const DURATION_MAX_MS: u64 = u32::MAX as u64 * DAY_MS;

/// The prefixes of sizes in ascending order. Each is 1000 times the previous one, or 1024 times with an `i`.
const PREFIXES: [&str; 5] = ["k", "m", "g", "t", "p"];

/// The units of a duration in descending order, with their names and their lengths in milliseconds.
const TIME_UNITS: [(&[&str], u64); 6] = [
    (&["w", "week", "weeks"], 7 * DAY_MS),
    (&["d", "day", "days"], DAY_MS),
    (&["h", "hr", "hour", "hours"], 3_600_000),
    (&["m", "min", "minute", "minutes"], 60_000),
    (&["s", "sec", "second", "seconds"], 1000),
    (&["ms"], 1),
];

/// Why a text is not a size, a rate or a duration.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidQuantity {
    #[error("expected a size, such as 512, 1MB or 1.5GiB")]
    Size,
    #[error("expected a rate above zero with a unit, such as 2Mbit/s or 250kB/s")]
    Rate,
    #[error("expected a duration with a unit (ms, s, m, h, d or w), such as 90s, 1h30m or 1w")]
    Duration,
    /// A number of bytes such as `500.000`, with the digits before and after the point.
    #[error("the point in {0}.{1} could separate thousands or decimals; write {0}{1}, or add a unit such as kB")]
    AmbiguousPoint(String, String),
    #[error("a comma could separate thousands or decimals; write numbers like 1500 or 1.5")]
    Comma,
    /// A prefix such as `G` without `B` or `iB`.
    #[error("the unit {0} could be decimal or binary; write {0}B or {0}iB")]
    AmbiguousPrefix(String),
    #[error("months and years vary in length; write days, such as 30d, or m for minutes")]
    CalendarUnit,
    /// A duration that is not a multiple of the named unit.
    #[error("the duration must be a whole number of {0}")]
    Fraction(&'static str),
    #[error("the value is too large")]
    TooLarge,
}

/// Parses a size into bytes. The unit is decimal (`MB`), binary (`MiB` or `Mi`), or absent for bytes. A fraction of a
/// byte is dropped.
pub fn parse_size(text: &str) -> Result<u64, InvalidQuantity> {
    let (number, unit) = Number::split(text, InvalidQuantity::Size)?;
    let has_thousands = number.fraction.len() == 3 && (1..=3).contains(&number.integer.len());
    if unit.is_empty() && has_thousands && !number.integer.starts_with('0') {
        return Err(InvalidQuantity::AmbiguousPoint(number.integer, number.fraction));
    }
    let name = unit.to_ascii_lowercase();
    if PREFIXES.contains(&name.as_str()) {
        return Err(InvalidQuantity::AmbiguousPrefix(unit.to_ascii_uppercase()));
    }
    let unit_bytes = multiplier(name.strip_suffix('b').unwrap_or(&name)).ok_or(InvalidQuantity::Size)?;
    number.times(unit_bytes).map(|(bytes, _)| bytes)
}

/// Parses a rate in bits (`2Mbit/s`, `2Mbps`) or bytes (`250kB/s`) into bytes per second. `/s` is optional. `Mb` is
/// rejected, because it is used for both.
pub fn parse_rate(text: &str) -> Result<u64, InvalidQuantity> {
    let (number, unit) = Number::split(text, InvalidQuantity::Rate)?;
    let unit = unit.strip_suffix("/s").unwrap_or(unit);
    let (prefix, per_byte) = match unit.strip_suffix("bit").or(unit.strip_suffix("bps")) {
        Some(prefix) => (prefix, 8),
        None => (unit.strip_suffix('B').ok_or(InvalidQuantity::Rate)?, 1),
    };
    let (amount, _) = number.times(multiplier(&prefix.to_ascii_lowercase()).ok_or(InvalidQuantity::Rate)?)?;
    Some(amount / per_byte).filter(|rate| *rate > 0).ok_or(InvalidQuantity::Rate)
}

/// Parses a duration: numbers with units in descending order, such as `1h30m`, or `0`. A day has 24 hours.
pub fn parse_duration(text: &str) -> Result<Duration, InvalidQuantity> {
    let text = text.trim();
    if text == "0" {
        return Ok(Duration::ZERO);
    }
    let mut rest = text.strip_prefix('+').unwrap_or(text);
    let mut units = TIME_UNITS.iter();
    let mut total_ms = 0_u64;
    loop {
        let (number, tail) = Number::split(rest, InvalidQuantity::Duration)?;
        let (unit, tail) = tail.split_at(tail.find(|next: char| !next.is_ascii_alphabetic()).unwrap_or(tail.len()));
        let name = unit.to_ascii_lowercase();
        if unit == "M" || ["mo", "month", "months", "y", "year", "years"].contains(&name.as_str()) {
            return Err(InvalidQuantity::CalendarUnit);
        }
        let found = units.find(|(names, _)| names.contains(&name.as_str()));
        let (ms, is_exact) = number.times(found.ok_or(InvalidQuantity::Duration)?.1)?;
        if !is_exact {
            return Err(InvalidQuantity::Fraction("milliseconds"));
        }
        total_ms = total_ms.saturating_add(ms);
        if total_ms > DURATION_MAX_MS {
            return Err(InvalidQuantity::TooLarge);
        }
        if tail.is_empty() {
            return Ok(Duration::from_millis(total_ms));
        }
        rest = tail;
    }
}

/// Parses a [duration](parse_duration) of whole seconds.
pub fn parse_seconds(text: &str) -> Result<u64, InvalidQuantity> {
    parse_duration_in(text, Duration::from_secs(1), "seconds")
}

/// Parses a [duration](parse_duration) into a whole number of `unit`, whose plural is `name`.
pub fn parse_duration_in(text: &str, unit: Duration, name: &'static str) -> Result<u64, InvalidQuantity> {
    let ms = parse_duration(text)?.as_millis();
    let unit_ms = unit.as_millis().max(1);
    match ms % unit_ms {
        0 => u64::try_from(ms / unit_ms).map_err(|_| InvalidQuantity::TooLarge),
        _ => Err(InvalidQuantity::Fraction(name)),
    }
}

/// Formats a duration exactly, such as `1d 2m`. [`parse_seconds`] accepts the result.
pub fn format_seconds(seconds: u64) -> String {
    let parts = [(seconds / 86_400, 'd'), (seconds / 3600 % 24, 'h'), (seconds / 60 % 60, 'm'), (seconds % 60, 's')];
    let parts = parts.iter().filter(|(count, unit)| *count > 0 || (seconds, *unit) == (0, 's'));
    let parts: Vec<String> = parts.map(|(count, unit)| format!("{count}{unit}")).collect();
    parts.join(" ")
}

/// The factor of a lower-case prefix such as `k` or `gi`, which may be empty.
fn multiplier(prefix: &str) -> Option<u64> {
    if prefix.is_empty() {
        return Some(1);
    }
    let (letter, base) = prefix.strip_suffix('i').map_or((prefix, 1000_u64), |letter| (letter, 1024));
    let (_, exponent) = PREFIXES.into_iter().zip(1..).find(|(known, _)| *known == letter)?;
    Some(base.pow(exponent))
}

/// The digits of a decimal number, before and after its point.
struct Number {
    integer: String,
    fraction: String,
}

impl Number {
    /// Splits `text` into its leading number, in which `_` can group digits, and the trimmed rest.
    fn split(text: &str, syntax_error: InvalidQuantity) -> Result<(Number, &str), InvalidQuantity> {
        let text = text.trim();
        let end = text.find(|next: char| !next.is_ascii_digit() && !"._".contains(next));
        let (digits, rest) = text.split_at(end.unwrap_or(text.len()));
        if rest.starts_with(',') {
            return Err(InvalidQuantity::Comma);
        }
        let digits = digits.replace('_', "");
        let (integer, fraction) = digits.split_once('.').unwrap_or((&digits, ""));
        if (integer.is_empty() && fraction.is_empty()) || fraction.len() > PLACES_MAX || fraction.contains('.') {
            return Err(syntax_error);
        }
        let integer = integer.to_owned();
        let fraction = fraction.to_owned();
        Ok((Number { integer, fraction }, rest.trim_start()))
    }

    /// The product, rounded down, and whether it is exact.
    fn times(&self, factor: u64) -> Result<(u64, bool), InvalidQuantity> {
        let scaled = format!("{}{}", self.integer, self.fraction).parse::<u128>().ok();
        let scaled = scaled.and_then(|scaled| scaled.checked_mul(u128::from(factor)));
        let scaled = scaled.ok_or(InvalidQuantity::TooLarge)?;
        let scale: u128 = self.fraction.bytes().map(|_| 10_u128).product();
        let product = u64::try_from(scaled / scale).map_err(|_| InvalidQuantity::TooLarge)?;
        Ok((product, scaled.is_multiple_of(scale)))
    }
}
