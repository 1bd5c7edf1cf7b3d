//! The limits on background traffic that operators set at run time, and their daily schedules.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

/// The kind and the name of the cluster entry that stores the [`BandwidthLimits`] as JSON.
pub const LIMITS_ENTRY: (&str, &str) = ("bandwidth", "limits");
/// The allowed limits in bytes per second. A lower number probably has the wrong unit.
pub const RATES: RangeInclusive<u64> = 10_000..=1 << 40;
/// The maximum number of periods in a schedule.
const PERIODS_MAX: usize = 24;
const DAY_MINUTES: i64 = 24 * 60;
/// The largest offset of any time zone from UTC.
const OFFSET_MAX_MINUTES: i64 = 14 * 60;

/// The limits on the background traffic that each zone sends to other zones.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct BandwidthLimits {
    /// The limit of each zone that is not in `zones`. If null, the configuration of each node applies.
    pub default: Option<BandwidthLimit>,
    /// The limits of individual zones.
    pub zones: BTreeMap<String, BandwidthLimit>,
}

/// The limit on the background traffic of one zone. Its storage nodes get equal shares.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct BandwidthLimit {
    /// The limit outside the periods of the schedule. Null means unlimited.
    pub bytes_per_s: Option<u64>,
    /// Daily periods with other limits. If periods overlap, the first one applies.
    #[serde(default)]
    pub schedule: Vec<BandwidthPeriod>,
    /// The offset from UTC of the times in the schedule, such as `+01:00`. It does not follow daylight saving time.
    pub utc_offset: Option<String>,
}

/// A daily period with its own limit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct BandwidthPeriod {
    /// The start, as `HH:MM`.
    pub from: String,
    /// The end, as `HH:MM`. If it is before the start, the period spans midnight.
    pub to: String,
    /// The limit during the period. Null means unlimited.
    pub bytes_per_s: Option<u64>,
}

/// Why a limit is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidLimit {
    #[error(
        "a limit of {0} bytes per second is out of range; specify at least 10 kB/s (80 kbit/s), and at most 1 TiB/s"
    )]
    Rate(u64),
    #[error("{0:?} is not a time of day; specify it as HH:MM, such as 08:00 or 23:30")]
    Time(String),
    #[error("the period that starts at {0} ends at the same time; specify a different end")]
    EmptyPeriod(String),
    #[error("{0:?} is not an offset from UTC; specify it as +HH:MM or -HH:MM, as `date +%:z` prints it")]
    Offset(String),
    #[error("a schedule needs the offset of its times from UTC, such as +01:00; `date +%:z` prints the local one")]
    NoOffset,
    #[error("a schedule can have at most {PERIODS_MAX} periods")]
    TooManyPeriods,
}

impl BandwidthLimits {
    /// The limit of a zone, or of a node without a zone.
    pub fn of_zone(&self, zone: Option<&str>) -> Option<&BandwidthLimit> {
        zone.and_then(|zone| self.zones.get(zone)).or(self.default.as_ref())
    }
}

impl BandwidthLimit {
    /// Validates the rates and the schedule.
    pub fn check(&self) -> Result<(), InvalidLimit> {
        let scheduled = self.schedule.iter().filter_map(|period| period.bytes_per_s);
        if let Some(rate) = scheduled.chain(self.bytes_per_s).find(|rate| !RATES.contains(rate)) {
            return Err(InvalidLimit::Rate(rate));
        }
        if self.schedule.len() > PERIODS_MAX {
            return Err(InvalidLimit::TooManyPeriods);
        }
        for period in &self.schedule {
            period.contains(0)?;
        }
        self.offset_minutes().map(|_| ())
    }

    /// The limit in bytes per second at this time since the Unix epoch; `None` if there is none.
    pub fn at(&self, wall_us: u64) -> Option<u64> {
        let utc_minutes = (wall_us / 60_000_000).cast_signed();
        let minute = (utc_minutes + self.offset_minutes().unwrap_or(0)).rem_euclid(DAY_MINUTES);
        let period = self.schedule.iter().find(|period| period.contains(minute) == Ok(true));
        period.map_or(self.bytes_per_s, |period| period.bytes_per_s)
    }

    fn offset_minutes(&self) -> Result<i64, InvalidLimit> {
        let Some(text) = &self.utc_offset else {
            return self.schedule.is_empty().then_some(0).ok_or(InvalidLimit::NoOffset);
        };
        let offset = match text.split_at_checked(1) {
            Some(("+", time)) => minutes(time),
            Some(("-", time)) => minutes(time).map(|minutes| -minutes),
            Some(_) | None => None,
        };
        let offset = offset.filter(|offset| offset.abs() <= OFFSET_MAX_MINUTES);
        offset.ok_or_else(|| InvalidLimit::Offset(text.clone()))
    }
}

impl BandwidthPeriod {
    /// Whether the period includes this minute of the day.
    fn contains(&self, minute: i64) -> Result<bool, InvalidLimit> {
        let parse = |time: &String| minutes(time).ok_or_else(|| InvalidLimit::Time(time.clone()));
        let from = parse(&self.from)? % DAY_MINUTES;
        let to = parse(&self.to)?;
        if from == to {
            return Err(InvalidLimit::EmptyPeriod(self.from.clone()));
        }
        Ok((from..to).contains(&minute) || (to < from && !(to..from).contains(&minute)))
    }
}

/// Parses `HH:MM`, up to `24:00`.
fn minutes(time: &str) -> Option<i64> {
    let number = |digits: &str| {
        let is_valid = digits.len() == 2 && digits.bytes().all(|digit| digit.is_ascii_digit());
        digits.parse::<i64>().ok().filter(|_| is_valid)
    };
    let (hours, minutes) = time.split_once(':')?;
    let hours = number(hours)?;
    let minutes = number(minutes)?;
    Some(hours * 60 + minutes).filter(|total| minutes < 60 && *total <= DAY_MINUTES)
}
