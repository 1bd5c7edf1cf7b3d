//! The read modes of a bucket, and whether it is content-addressed.
//!
//! A *local read* is served by one replica without a quorum, and may be stale; see `docs/use/read-modes.md`.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::{Setting, Settings, SettingsChange};

/// The default of [`Consistency::max_stale_s`].
pub const MAX_STALE_DEFAULT_S: u32 = 120;
/// The highest [`Consistency::max_stale_s`].
pub const MAX_STALE_MAX_S: u32 = 3600;
/// The highest [`Consistency::offline_s`]: 30 days.
pub const OFFLINE_MAX_S: u32 = 30 * 86_400;

/// The guarantee of a GET or HEAD.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum ReadMode {
    /// The read sees every acknowledged write, and needs a quorum.
    #[default]
    Linearizable,
    /// As `bounded`, and the read is no older than the client's session token.
    Session,
    /// The nearest replica serves the read, within the staleness bound.
    Bounded,
}

/// How the objects of a bucket are read. In a request, an omitted field has its default.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct Consistency {
    /// The mode of requests that do not choose one. The default is `linearizable`.
    pub mode: ReadMode,
    /// Whether requests may choose a local mode although `mode` is `linearizable`.
    pub per_request: bool,
    /// The staleness bound of local reads, from 1 to 3600 seconds.
    pub max_stale_s: u32,
    /// For how many seconds beyond that bound a site without a quorum keeps serving bounded reads, up to 30 days.
    pub offline_s: u32,
    /// Whether such a site also serves signed requests, although it cannot learn that an access key was revoked.
    pub offline_signed: bool,
}

/// The configuration of a bucket in which every key ends in the SHA-256 of its object. It is fixed at creation.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ContentAddressing {
    /// Whether objects can be deleted, by a request or by a lifecycle rule.
    pub allow_delete: bool,
}

impl ReadMode {
    /// The name in headers and documents.
    pub fn name(self) -> &'static str {
        match self {
            ReadMode::Linearizable => "linearizable",
            ReadMode::Session => "session",
            ReadMode::Bounded => "bounded",
        }
    }
}

impl fmt::Display for ReadMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for ReadMode {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        [ReadMode::Linearizable, ReadMode::Session, ReadMode::Bounded]
            .into_iter()
            .find(|mode| mode.name().eq_ignore_ascii_case(text))
            .ok_or("the read mode must be linearizable, session or bounded")
    }
}

impl Default for Consistency {
    fn default() -> Self {
        Consistency {
            mode: ReadMode::Linearizable,
            per_request: false,
            max_stale_s: MAX_STALE_DEFAULT_S,
            offline_s: 0,
            offline_signed: false,
        }
    }
}

impl Consistency {
    /// The configuration of a new bucket. Content-addressed objects are read locally by default.
    pub fn initial(is_content_addressed: bool) -> Consistency {
        let mode = if is_content_addressed { ReadMode::Bounded } else { ReadMode::Linearizable };
        Consistency { mode, ..Consistency::default() }
    }

    /// Whether any read may be served by a single replica.
    pub fn allows_local_reads(&self) -> bool {
        self.mode != ReadMode::Linearizable || self.per_request
    }

    /// The staleness up to which a site without a quorum serves bounded reads, in milliseconds.
    pub fn offline_limit_ms(&self) -> u64 {
        (u64::from(self.max_stale_s) + u64::from(self.offline_s)) * 1000
    }

    /// Checks the limits. The error names the field.
    pub fn check(&self) -> Result<(), String> {
        if !(1..=MAX_STALE_MAX_S).contains(&self.max_stale_s) {
            return Err(format!("max_stale_s must be between 1 and {MAX_STALE_MAX_S} seconds"));
        }
        if self.offline_s > OFFLINE_MAX_S {
            return Err(format!("offline_s must be at most {OFFLINE_MAX_S} seconds (30 days)"));
        }
        if !self.allows_local_reads() && (self.offline_s > 0 || self.offline_signed) {
            return Err("offline reads need a local mode: set the mode to bounded".to_owned());
        }
        Ok(())
    }

    /// The change that gives a bucket with these settings this configuration.
    pub fn change(&self, settings: &Settings) -> SettingsChange {
        let initial = Consistency::initial(settings.content_addressing().is_some());
        let document = serde_json::to_string(self).ok().filter(|_| *self != initial);
        SettingsChange::from([(Setting::Consistency, document)])
    }
}

impl ContentAddressing {
    /// The change that gives a new bucket this configuration.
    pub fn change(&self) -> SettingsChange {
        SettingsChange::from([(Setting::ContentAddressing, serde_json::to_string(self).ok())])
    }
}

impl Settings {
    /// How objects are read. If a later version wrote a document that this one cannot parse, reads are linearizable.
    pub fn consistency(&self) -> Consistency {
        *self.parsed.consistency.get_or_init(|| match self.get(Setting::Consistency) {
            Some(document) => serde_json::from_str(document).unwrap_or_default(),
            None => Consistency::initial(self.content_addressing().is_some()),
        })
    }

    /// The configuration of a content-addressed bucket; `None` for other buckets.
    pub fn content_addressing(&self) -> Option<ContentAddressing> {
        let document = self.get(Setting::ContentAddressing)?;
        Some(serde_json::from_str(document).unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bounded() -> Consistency {
        Consistency { mode: ReadMode::Bounded, ..Consistency::default() }
    }

    fn with_consistency(settings: &Settings, consistency: Consistency) -> Settings {
        settings.changed(&consistency.change(settings)).unwrap()
    }

    #[test]
    fn modes_parse_in_any_case() {
        for mode in [ReadMode::Linearizable, ReadMode::Session, ReadMode::Bounded] {
            assert_eq!(mode.to_string().to_uppercase().parse(), Ok(mode));
            assert_eq!(serde_json::to_value(mode).unwrap(), mode.name());
        }
        assert!("eventual".parse::<ReadMode>().is_err());
    }

    #[test]
    fn check_enforces_the_limits() {
        let is_valid = |document: &str| serde_json::from_str::<Consistency>(document).unwrap().check().is_ok();
        for document in [
            "{}",
            r#"{"mode": "session", "max_stale_s": 1}"#,
            r#"{"mode": "bounded", "max_stale_s": 3600, "offline_s": 2592000, "offline_signed": true}"#,
            r#"{"per_request": true, "offline_s": 1}"#,
        ] {
            assert!(is_valid(document), "{document}");
        }
        for document in [
            r#"{"mode": "bounded", "max_stale_s": 0}"#,
            r#"{"mode": "bounded", "max_stale_s": 3601}"#,
            r#"{"mode": "bounded", "offline_s": 2592001}"#,
            r#"{"offline_s": 1}"#,
            r#"{"offline_signed": true}"#,
        ] {
            assert!(!is_valid(document), "{document}");
        }
    }

    #[test]
    fn initial_configuration_is_not_stored() {
        let addressed = ContentAddressing::default().settings();
        for (new_settings, initial, other) in
            [(Settings::default(), Consistency::default(), bounded()), (addressed, bounded(), Consistency::default())]
        {
            assert_eq!(new_settings.consistency(), initial);
            let changed = with_consistency(&new_settings, other);
            assert_eq!(changed.consistency(), other);
            assert_eq!(with_consistency(&changed, initial), new_settings);
        }
    }

    #[test]
    fn documents_of_a_later_version_fall_back_to_the_strictest_behaviour() {
        let change = SettingsChange::from([
            (Setting::Consistency, Some(r#"{"mode": "bounded", "zones": 2}"#.to_owned())),
            (Setting::ContentAddressing, Some(r#"{"allow_delete": "later"}"#.to_owned())),
        ]);
        let settings = Settings::default().changed(&change).unwrap();
        assert!(!settings.consistency().allows_local_reads());
        assert!(settings.forbids_deletion());
    }
}
