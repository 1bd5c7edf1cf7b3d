//! Sizes as people write them: a number and a unit.

use serde::{Deserialize, Serialize};

/// No node and no disk is smaller: less than half a segment of the log would fit. A number below it was meant in another unit.
pub const CAPACITY_MIN_BYTES: u64 = 16 << 20;

/// A size as people write it: a number and a unit, decimal as disks are sold or binary. Without a unit it is bytes, if that
/// can be meant.
pub fn parse_bytes(text: &str) -> Result<u64, NotASize> {
    match read(text)? {
        (bytes, Unit::Left) if bytes < CAPACITY_MIN_BYTES => Err(NotASize::NotMeant(NotMeant(bytes))),
        (bytes, Unit::Left | Unit::Named) => Ok(bytes),
    }
}

/// A size as people write it, to three digits, rounded down: [`parse_bytes`] reads it.
pub fn written(bytes: u64) -> String {
    const UNITS: [&str; 7] = ["B", "kB", "MB", "GB", "TB", "PB", "EB"];
    let (mut unit, mut whole, mut rest) = (0, bytes, 0);
    while whole >= 1000 {
        (unit, whole, rest) = (unit + 1, whole / 1000, whole % 1000);
    }
    let digits = match whole {
        0..10 => 2,
        10..100 => 1,
        _ => 0,
    };
    let fraction = format!("{rest:03}");
    let fraction = fraction[..digits].trim_end_matches('0');
    let point = if fraction.is_empty() { "" } else { "." };
    format!("{whole}{point}{fraction}{}", UNITS[unit])
}

/// Whether somebody said what a number counts.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Unit {
    Named,
    Left,
}

fn read(text: &str) -> Result<(u64, Unit), NotASize> {
    let end = text
        .find(|c: char| !c.is_ascii_digit() && !"._".contains(c))
        .unwrap_or(text.len());
    let (number, name) = text.split_at(end);
    let name = name.trim().to_ascii_lowercase();
    let unit: u64 = match name.as_str() {
        "" | "b" => 1,
        "kb" => 1_000,
        "mb" => 1_000_000,
        "gb" => 1_000_000_000,
        "tb" => 1_000_000_000_000,
        "pb" => 1_000_000_000_000_000,
        "kib" => 1 << 10,
        "mib" => 1 << 20,
        "gib" => 1 << 30,
        "tib" => 1 << 40,
        "pib" => 1 << 50,
        _ => return Err(NotASize::Malformed),
    };
    let number = number.replace('_', "");
    let (whole, fraction) = number.split_once('.').unwrap_or((&number, ""));
    let digits = u32::try_from(fraction.len()).ok().filter(|digits| *digits <= 9);
    let digits = digits.ok_or(NotASize::Malformed)?;
    let scaled: u128 = format!("{whole}{fraction}").parse().map_err(|_| NotASize::Malformed)?;
    let bytes = scaled.checked_mul(u128::from(unit)).ok_or(NotASize::Malformed)? / 10_u128.pow(digits);
    let bytes = u64::try_from(bytes).ok().filter(|bytes| *bytes > 0);
    let unit = if name.is_empty() { Unit::Left } else { Unit::Named };
    Ok((bytes.ok_or(NotASize::Malformed)?, unit))
}

/// Not a size.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum NotASize {
    /// It cannot be read.
    #[error("a size is a number and a unit, such as 500GB, 2TB or 1.5TiB, and must be greater than zero")]
    Malformed,
    /// Nobody means so few bytes.
    #[error(transparent)]
    NotMeant(NotMeant),
}

/// A number of bytes that was meant in another unit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0} bytes is less than the minimum of 16MiB; a number without a unit means bytes, so add a unit, such as {likely}", likely = likely(.0)
)]
pub struct NotMeant(pub u64);

/// What somebody who left the unit out may have had in mind.
fn likely(number: &u64) -> String {
    match number {
        0..100 => format!("{number}TB"),
        100..100_000 => format!("{number}GB"),
        // It may have had a unit, and be too little.
        _ => "500GB".to_owned(),
    }
}

/// How much of a disk is for something, as a configuration says it: a size as text, or a number of bytes. Zero is said as
/// `"0"`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "Written", into = "u64")]
pub struct Capacity(pub u64);

impl Capacity {
    /// Refuses what cannot be meant. Where it was taken before, it works as a share beside others, and stays.
    pub fn check(self) -> Result<(), NotMeant> {
        match self.0 {
            1..CAPACITY_MIN_BYTES => Err(NotMeant(self.0)),
            _ => Ok(()),
        }
    }
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "a size is a number and a unit, such as 500GB, 2TB or 1.5TiB")]
enum Written {
    Bytes(u64),
    Text(String),
}

impl TryFrom<Written> for Capacity {
    type Error = NotASize;

    fn try_from(written: Written) -> Result<Self, NotASize> {
        match written {
            Written::Bytes(bytes) => Ok(Capacity(bytes)),
            Written::Text(text) if text == "0" => Ok(Capacity(0)),
            Written::Text(text) => read(&text).map(|(bytes, _)| Capacity(bytes)),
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
    fn sizes_are_read_as_people_write_them() {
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
        for text in [
            "",
            "GB",
            "-1GB",
            "2T",
            "1.2.3GB",
            "0",
            "1e3",
            "20000000PB",
            "0.0000000001GB",
            "0.1",
        ] {
            assert_eq!(parse_bytes(text), Err(NotASize::Malformed), "{text}");
        }
    }

    #[test]
    fn what_is_written_for_people_can_be_typed_again() {
        for (bytes, text) in [
            (999, "999B"),
            (630_800_000, "630MB"),
            (1_960_000_000_000, "1.96TB"),
            (20_100_000_000, "20.1GB"),
            (2_000_000_000_000, "2TB"),
        ] {
            assert_eq!(written(bytes), text);
            assert!(parse_bytes(text).unwrap() <= bytes);
        }
        assert_eq!(written(u64::MAX), "18.4EB");
    }

    #[test]
    fn a_number_that_cannot_be_bytes_is_refused_with_the_unit_to_write() {
        for (text, says) in [
            ("2", "add a unit, such as 2TB"),
            ("500", "500GB"),
            ("4_000_000", "500GB"),
        ] {
            let refused = parse_bytes(text).unwrap_err().to_string();
            assert!(refused.contains(says) && refused.contains(" bytes"), "{refused}");
        }
        assert_eq!(parse_bytes("16777216"), Ok(CAPACITY_MIN_BYTES));
        assert_eq!(Capacity(0).check(), Ok(()), "it gives its blocks to others");
        assert_eq!(Capacity(2).check(), Err(NotMeant(2)));
    }

    #[test]
    fn a_capacity_is_text_or_a_number() {
        for (json, bytes) in [("\"2TB\"", 2_000_000_000_000), ("12", 12), ("\"0\"", 0)] {
            assert_eq!(
                serde_json::from_str::<Capacity>(json).unwrap(),
                Capacity(bytes),
                "{json}"
            );
        }
        let error = serde_json::from_str::<Capacity>("\"2T\"").unwrap_err();
        assert!(error.to_string().contains("500GB"), "{error}");
    }
}
