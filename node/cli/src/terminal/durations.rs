//! Options whose names have a unit of time, such as `--days`.

use std::time::Duration;

use trellis_env::units::parse_duration_in;

/// A unit of time, with its plural.
pub(crate) type Unit = (Duration, &'static str);

pub(crate) const SECONDS: Unit = (Duration::from_secs(1), "seconds");
pub(crate) const HOURS: Unit = (Duration::from_secs(3600), "hours");
pub(crate) const DAYS: Unit = (Duration::from_secs(86_400), "days");

/// Parses a number of `unit` from 1 to `max`, or a duration such as `1w` that amounts to one.
pub(crate) fn count_or_duration(text: &str, (unit, name): Unit, max: u64) -> Result<u64, String> {
    let count = text.parse::<u64>().or_else(|_| parse_duration_in(text, unit, name));
    match count.map_err(|error| error.to_string())? {
        count if (1..=max).contains(&count) => Ok(count),
        count => Err(format!("{count} is not between 1 and {max} {name}")),
    }
}
