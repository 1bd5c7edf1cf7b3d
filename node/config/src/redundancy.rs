//! The text form of the zone redundancy: a number, or `maximum`.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use trellis_spec::layout::assign::ZoneRedundancy;

const MAXIMUM: &str = "maximum";

/// The number of zones per partition: a minimum, or as many as possible.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "ZoneRedundancyValue", into = "ZoneRedundancyValue")]
pub struct Redundancy(pub ZoneRedundancy);

/// The error for a value that is neither a number nor `maximum`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("zone redundancy must be a number of zones, or \"{MAXIMUM}\" for as many as possible")]
pub struct NotARedundancy;

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum ZoneRedundancyValue {
    Zones(u8),
    Word(String),
}

impl Default for Redundancy {
    fn default() -> Self {
        Redundancy(ZoneRedundancy::Maximum)
    }
}

impl fmt::Display for Redundancy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            ZoneRedundancy::Maximum => f.write_str(MAXIMUM),
            ZoneRedundancy::AtLeast(zones) => zones.fmt(f),
        }
    }
}

impl FromStr for Redundancy {
    type Err = NotARedundancy;

    fn from_str(text: &str) -> Result<Self, NotARedundancy> {
        if text == MAXIMUM {
            return Ok(Redundancy(ZoneRedundancy::Maximum));
        }
        let zones = text.parse().map_err(|_| NotARedundancy)?;
        Ok(Redundancy(ZoneRedundancy::AtLeast(zones)))
    }
}

impl TryFrom<ZoneRedundancyValue> for Redundancy {
    type Error = NotARedundancy;

    fn try_from(value: ZoneRedundancyValue) -> Result<Self, NotARedundancy> {
        match value {
            ZoneRedundancyValue::Zones(zones) => Ok(Redundancy(ZoneRedundancy::AtLeast(zones))),
            ZoneRedundancyValue::Word(word) if word == MAXIMUM => Ok(Redundancy::default()),
            ZoneRedundancyValue::Word(_) => Err(NotARedundancy),
        }
    }
}

impl From<Redundancy> for ZoneRedundancyValue {
    fn from(redundancy: Redundancy) -> Self {
        match redundancy.0 {
            ZoneRedundancy::Maximum => ZoneRedundancyValue::Word(MAXIMUM.to_owned()),
            ZoneRedundancy::AtLeast(zones) => ZoneRedundancyValue::Zones(zones),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redundancy_round_trips() {
        let numbers = (0..=u8::MAX).map(|zones| (zones.to_string(), zones.to_string()));
        for (text, json) in numbers.chain([("maximum".to_owned(), "\"maximum\"".to_owned())]) {
            let parsed: Redundancy = text.parse().unwrap();
            assert_eq!(parsed.to_string(), text);
            assert_eq!(serde_json::to_string(&parsed).unwrap(), json);
            assert_eq!(serde_json::from_str::<Redundancy>(&json).unwrap(), parsed);
        }
        assert_eq!("most".parse::<Redundancy>(), Err(NotARedundancy));
        assert!(serde_json::from_str::<Redundancy>("\"2\"").is_err());
    }
}
