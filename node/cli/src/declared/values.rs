//! Reads and writes the values that have their own syntax in the file.

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use trellis_env::size::parse_bytes;
use trellis_env::units::parse_size;
use trellis_s3api::access::PublicAccessBlock;

use crate::bucket::consistency;

/// The end of the year 9999, the latest time that RFC 3339 can express.
const TIME_MAX_MS: u64 = 253_402_300_799_999;
const NEVER: &str = "never";

/// Where a policy or another document comes from.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(untagged)]
pub(crate) enum DocumentSource {
    /// The name of a file, or the JSON or XML itself.
    Text(String),
    /// The fields of the JSON document. An empty table removes the document.
    Inline(toml::Table),
}

impl<'de> Deserialize<'de> for DocumentSource {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let value = toml::Value::deserialize(deserializer)?;
        let text = value.as_str().map(|text| DocumentSource::Text(text.to_owned()));
        let source = text.or_else(|| value.as_table().cloned().map(DocumentSource::Inline));
        source.ok_or_else(|| de::Error::custom("expected a file name or a table; `{}` removes the document"))
    }
}

/// An expiry time in the format of RFC 3339, or `never`. It stays text, because an import keeps the other store's spelling.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct DeclaredExpiry(String);

impl DeclaredExpiry {
    /// A time in milliseconds since the Unix epoch.
    pub(crate) fn at(unix_ms: u64) -> DeclaredExpiry {
        let time = OffsetDateTime::UNIX_EPOCH + std::time::Duration::from_millis(unix_ms.min(TIME_MAX_MS));
        DeclaredExpiry(time.format(&Rfc3339).expect("the year has four digits"))
    }

    /// The time that another store reports for a key, if the key expires.
    pub(crate) fn imported(time: Option<&str>) -> DeclaredExpiry {
        DeclaredExpiry(time.unwrap_or(NEVER).to_owned())
    }

    /// The time in milliseconds since the Unix epoch, or `None` for never.
    pub(crate) fn unix_ms(&self) -> Result<Option<u64>, &'static str> {
        if self.0 == NEVER {
            return Ok(None);
        }
        let time = OffsetDateTime::parse(&self.0, &Rfc3339).ok();
        let time_ms = time.and_then(|time| u64::try_from(time.unix_timestamp_nanos() / 1_000_000).ok());
        time_ms.map(Some).ok_or("expected \"never\", or a time with its zone, such as 2030-01-31T00:00:00Z")
    }
}

impl<'de> Deserialize<'de> for DeclaredExpiry {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let value = toml::Value::deserialize(deserializer)?;
        let text = value.as_str().map(str::to_owned);
        let expiry = DeclaredExpiry(text.or_else(|| value.as_datetime().map(ToString::to_string)).unwrap_or_default());
        expiry.unix_ms().map_err(de::Error::custom)?;
        Ok(expiry)
    }
}

/// Parses `true` for all settings, `false` for none, or the names of some.
pub(super) fn block<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<PublicAccessBlock>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged, expecting = "expected true, false or a list such as [\"IgnorePublicAcls\"]")]
    enum Declared {
        All(bool),
        Named(Vec<String>),
    }
    let block = match Declared::deserialize(deserializer)? {
        Declared::All(true) => PublicAccessBlock::ALL,
        Declared::All(false) => PublicAccessBlock::NONE,
        Declared::Named(names) => PublicAccessBlock::from_names(&names).map_err(de::Error::custom)?,
    };
    Ok(Some(block))
}

pub(super) fn write_block<S: Serializer>(block: &Option<PublicAccessBlock>, serializer: S) -> Result<S::Ok, S::Error> {
    match *block {
        Some(PublicAccessBlock::ALL) => serializer.serialize_bool(true),
        Some(PublicAccessBlock::NONE) => serializer.serialize_bool(false),
        block => block.map(PublicAccessBlock::names).serialize(serializer),
    }
}

pub(super) fn max_stale<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u32>, D::Error> {
    duration(deserializer, consistency::max_stale)
}

pub(super) fn offline<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u32>, D::Error> {
    duration(deserializer, consistency::offline)
}

fn duration<'de, D: Deserializer<'de>>(
    deserializer: D,
    parse: fn(&str) -> Result<u32, String>,
) -> Result<Option<u32>, D::Error> {
    let expected = "a duration is a number and a unit in quotes, such as \"90s\" or \"7d\"";
    let text = String::deserialize(deserializer).map_err(|_| de::Error::custom(expected))?;
    parse(&text).map(Some).map_err(de::Error::custom)
}

pub(super) fn write_duration<S: Serializer>(seconds: &Option<u32>, serializer: S) -> Result<S::Ok, S::Error> {
    match seconds {
        // Only the offline period can be zero.
        Some(0) => serializer.serialize_str("none"),
        seconds => seconds.map(|seconds| format!("{seconds}s")).serialize(serializer),
    }
}

pub(super) fn rate_bytes<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u64>, D::Error> {
    let value = toml::Value::deserialize(deserializer)?;
    let count = match value.as_str() {
        Some(text) => Some(parse_size(text).map_err(de::Error::custom)?),
        None => value.as_integer().and_then(|count| u64::try_from(count).ok()),
    };
    let expected = "expected a number of bytes, or a size in quotes, such as \"10MB\"";
    count.map(Some).ok_or_else(|| de::Error::custom(expected))
}

/// A size with a unit, or a number of bytes.
#[derive(Deserialize)]
#[serde(untagged, expecting = "a size is a number and a unit in quotes, such as \"500GB\" or \"1.5TiB\"")]
enum Size {
    Bytes(u64),
    Text(String),
}

/// Like [`size`], but `"0B"` closes a bucket to uploads.
pub(super) fn quota_size<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u64>, D::Error> {
    let value = toml::Value::deserialize(deserializer)?;
    match value.as_str() {
        Some("0B") => Ok(Some(0)),
        Some(_) | None => size(value).map_err(|error| de::Error::custom(error.message())),
    }
}

pub(super) fn size<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u64>, D::Error> {
    let text = match Size::deserialize(deserializer)? {
        Size::Bytes(bytes) => bytes.to_string(),
        Size::Text(text) => text,
    };
    parse_bytes(&text).map(Some).map_err(de::Error::custom)
}

/// Writes the unit, because [`size`] rejects a small number without one.
pub(super) fn write_size<S: Serializer>(bytes: &Option<u64>, serializer: S) -> Result<S::Ok, S::Error> {
    bytes.map(|bytes| format!("{bytes}B")).serialize(serializer)
}
