//! Detects a restore time that may have been cut off to a whole second.
//!
//! `ListObjectsV2` and `Last-Modified` omit the milliseconds, so an object's listed time precedes its write. Taking
//! that time literally would hide the object, and rounding it up could restore an attacker's write. A fraction of `.000`
//! is no sign of an exact time, because listings contain it too.

use serde::{Deserialize, Serialize};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// The maximum number of versions that are reported.
const VERSIONS_MAX: usize = 10;

/// A version or a delete marker that was written during the whole second that a restore specifies.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AmbiguousVersion {
    /// The exact time of the write, in milliseconds since the Unix epoch.
    pub modified_ms: u64,
    /// The object key.
    pub key: String,
}

/// Sorts the versions by time, and keeps the first few and the last.
pub(super) fn condense(versions: &mut Vec<AmbiguousVersion>) {
    versions.sort();
    versions.dedup();
    if versions.len() > VERSIONS_MAX {
        versions.drain(VERSIONS_MAX - 1..versions.len() - 1);
    }
}

/// The error message for these condensed versions, if there are any. Keys are escaped because clients choose them.
pub(super) fn explain(versions: &[AmbiguousVersion]) -> Option<String> {
    let second_ms = versions.first()?.modified_ms / 1000 * 1000;
    let line =
        |version: &AmbiguousVersion| format!("\n  {}  {:?}", restore_timestamp(version.modified_ms), version.key);
    let lines: String = versions.iter().map(line).collect();
    Some(format!(
        "{} is ambiguous, because object listings omit milliseconds, and the writes during that second include:{lines}\n\
         Specify the exact time of the last write to keep, or {} to keep no write from that second",
        restore_timestamp(second_ms),
        restore_timestamp(second_ms.saturating_sub(1))
    ))
}

/// A time in the form that `trellis bucket restore --to` accepts, without loss of precision.
pub fn restore_timestamp(unix_ms: u64) -> String {
    let time = OffsetDateTime::from_unix_timestamp_nanos(i128::from(unix_ms) * 1_000_000).ok();
    let text = time.and_then(|time| time.format(&Rfc3339).ok());
    text.unwrap_or_else(|| format!("{unix_ms} ms after 1970"))
}
