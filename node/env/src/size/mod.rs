//! Capacities and quotas, which are [sizes](crate::units) above zero.

#[cfg(test)]
mod syntax_tests;

use serde::{Deserialize, Serialize};

use crate::units::parse_size;

/// The minimum capacity of a node or disk: half a log segment. A smaller number almost certainly lacks a unit.
pub const CAPACITY_MIN_BYTES: u64 = 16 << 20;

/// Parses a number with a decimal (`GB`) or binary (`GiB`) unit. A number without a unit means bytes, and must be at
/// least [`CAPACITY_MIN_BYTES`].
pub fn parse_bytes(text: &str) -> Result<u64, NotASize> {
    match parse_with_unit(text)? {
        (bytes, Unit::Omitted) if bytes < CAPACITY_MIN_BYTES => Err(NotASize::NotMeant(SizeTooSmall(bytes))),
        (bytes, Unit::Omitted | Unit::Named) => Ok(bytes),
    }
}

/// Formats a size with a decimal unit, rounded down to three digits. [`parse_bytes`] accepts the result.
pub fn format_bytes(bytes: u64) -> String {
    const UNITS: [&str; 7] = ["B", "kB", "MB", "GB", "TB", "PB", "EB"];
    let mut unit = 0;
    let mut integer = bytes;
    let mut rest = 0;
    while integer >= 1000 {
        (unit, integer, rest) = (unit + 1, integer / 1000, integer % 1000);
    }
    let digits = match integer {
        0..10 => 2,
        10..100 => 1,
        _ => 0,
    };
    let fraction = format!("{rest:03}");
    let fraction = fraction[..digits].trim_end_matches('0');
    let point = if fraction.is_empty() { "" } else { "." };
    format!("{integer}{point}{fraction}{}", UNITS[unit])
}

/// Whether a size was written with a unit.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Unit {
    Named,
    Omitted,
}

fn parse_with_unit(text: &str) -> Result<(u64, Unit), NotASize> {
    let (bytes, unit) = if text.contains(char::is_alphabetic) {
        (parse_size(text), Unit::Named)
    } else {
        // A number such as `500.000` is below the minimum, and existing configurations can have it as a weight.
        (parse_size(&format!("{text}B")), Unit::Omitted)
    };
    let bytes = bytes.ok().filter(|bytes| *bytes > 0);
    Ok((bytes.ok_or(NotASize::Malformed)?, unit))
}

/// Why a size cannot be parsed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum NotASize {
    /// The syntax is invalid, or the size is zero or too large.
    #[error("a size is a number and a unit, such as 500GB, 2TB or 1.5TiB, and must be greater than zero")]
    Malformed,
    /// The number has no unit and is implausibly small.
    #[error(transparent)]
    NotMeant(SizeTooSmall),
}

/// A number of bytes below [`CAPACITY_MIN_BYTES`], which probably lacks a unit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0} bytes is less than the minimum of 16MiB; a number without a unit means bytes, so add a unit, such as {suggestion}", suggestion = suggestion(.0)
)]
pub struct SizeTooSmall(pub u64);

/// Suggests the size that was probably intended.
fn suggestion(number: &u64) -> String {
    match number {
        0..100 => format!("{number}TB"),
        100..100_000 => format!("{number}GB"),
        // The size may have had a unit and simply be too small, so suggest a typical capacity.
        _ => "500GB".to_owned(),
    }
}

/// A configured capacity: a size with a unit, or a number of bytes. As a string, zero is written `"0"`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "RawCapacity", into = "u64")]
pub struct Capacity(pub u64);

impl Capacity {
    /// Rejects a nonzero capacity below the minimum. Apply this only to new entries, because an existing small value
    /// still works as a relative weight.
    pub fn check(self) -> Result<(), SizeTooSmall> {
        match self.0 {
            1..CAPACITY_MIN_BYTES => Err(SizeTooSmall(self.0)),
            _ => Ok(()),
        }
    }
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "a size is a number and a unit, such as 500GB, 2TB or 1.5TiB")]
enum RawCapacity {
    Bytes(u64),
    Text(String),
}

impl TryFrom<RawCapacity> for Capacity {
    type Error = NotASize;

    fn try_from(raw: RawCapacity) -> Result<Self, NotASize> {
        match raw {
            RawCapacity::Bytes(bytes) => Ok(Capacity(bytes)),
            RawCapacity::Text(text) if text == "0" => Ok(Capacity(0)),
            RawCapacity::Text(text) => parse_with_unit(&text).map(|(bytes, _)| Capacity(bytes)),
        }
    }
}

impl From<Capacity> for u64 {
    fn from(capacity: Capacity) -> u64 {
        capacity.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_with_units_are_parsed() {
        for (text, size) in [
            ("2_000_000_000", 2_000_000_000),
            ("1B", 1),
            ("500GB", 500_000_000_000),
            ("2 tb", 2_000_000_000_000),
            ("1.5TiB", 3 << 39),
            ("0.5kb", 500),
        ] {
            assert_eq!(parse_bytes(text), Ok(size), "{text}");
        }
        for text in ["", "GB", "-1GB", "2T", "1.2.3GB", "0", "1e3", "20000000PB", "0.0000000001GB", "0.1"] {
            assert_eq!(parse_bytes(text), Err(NotASize::Malformed), "{text}");
        }
    }

    #[test]
    fn formatted_size_can_be_parsed() {
        for (bytes, text) in [
            (999, "999B"),
            (630_800_000, "630MB"),
            (1_960_000_000_000, "1.96TB"),
            (20_100_000_000, "20.1GB"),
            (2_000_000_000_000, "2TB"),
        ] {
            assert_eq!(format_bytes(bytes), text);
            assert!(parse_bytes(text).unwrap() <= bytes);
        }
        assert_eq!(format_bytes(u64::MAX), "18.4EB");
    }

    #[test]
    fn small_number_without_unit_is_rejected_with_suggestion() {
        for (text, expected) in [("2", "add a unit, such as 2TB"), ("500", "500GB"), ("4_000_000", "500GB")] {
            let rejection = parse_bytes(text).unwrap_err().to_string();
            assert!(rejection.contains(expected) && rejection.contains(" bytes"), "{rejection}");
        }
        assert_eq!(parse_bytes("16777216"), Ok(CAPACITY_MIN_BYTES));
        assert_eq!(Capacity(0).check(), Ok(()), "zero drains a disk");
        assert_eq!(Capacity(2).check(), Err(SizeTooSmall(2)));
    }

    #[test]
    fn a_capacity_is_text_or_a_number() {
        for (json, bytes) in [("\"2TB\"", 2_000_000_000_000), ("12", 12), ("\"0\"", 0)] {
            assert_eq!(serde_json::from_str::<Capacity>(json).unwrap(), Capacity(bytes), "{json}");
        }
        let error = serde_json::from_str::<Capacity>("\"2T\"").unwrap_err();
        assert!(error.to_string().contains("500GB"), "{error}");
    }
}
