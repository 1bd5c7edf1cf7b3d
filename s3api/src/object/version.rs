//! Version IDs. A store reports the ID of an object in its internal metadata, [`Metadata::internal`].

use std::fmt;

use serde::{Deserialize, Serialize};

use super::Metadata;

/// The response header with a version ID, and its name in [`Metadata::internal`].
pub const VERSION_ID: &str = "x-amz-version-id";
/// The maximum length of a version ID.
pub const VERSION_ID_MAX_BYTES: usize = 64;

const NULL: &str = "null";

/// Identifies one version of a key. The text is opaque, and its order is not the order of the versions.
///
/// In a bucket that has ever had versioning, a store puts the ID into the metadata of every
/// [`ObjectInfo`](super::ObjectInfo) that it returns, including the results of writes. The S3 server never passes an ID
/// in the metadata of a write or a copy.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct VersionId(String);

impl VersionId {
    /// The ID of a version that was written while versioning was not enabled. A key has at most one such version.
    pub fn null() -> VersionId {
        VersionId(NULL.to_owned())
    }

    /// Whether this is [`VersionId::null`].
    pub fn is_null(&self) -> bool {
        self.0 == NULL
    }

    /// Checks only the syntax: 1 to [`VERSION_ID_MAX_BYTES`] ASCII letters, digits, `-`, `.`, `_` or `~`.
    pub fn parse(text: &str) -> Option<VersionId> {
        let is_url_safe = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte);
        let is_valid = (1..=VERSION_ID_MAX_BYTES).contains(&text.len()) && text.bytes().all(is_url_safe);
        is_valid.then(|| VersionId(text.to_owned()))
    }

    /// The ID as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The ID in an object's metadata; `None` in a bucket that never had versioning.
    pub fn from_metadata(metadata: &Metadata) -> Option<VersionId> {
        VersionId::parse(metadata.internal.get(VERSION_ID)?)
    }

    /// Records the ID in an object's metadata.
    pub fn write_to(&self, metadata: &mut Metadata) {
        metadata.internal.insert(VERSION_ID.to_owned(), self.0.clone());
    }
}

impl fmt::Display for VersionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_ids_are_short_and_url_safe() {
        for valid in ["null", "a", "A-z.0_9~", &"x".repeat(64)] {
            assert_eq!(VersionId::parse(valid).unwrap().as_str(), valid);
        }
        for invalid in ["", "a b", "a/b", "a+b", "é", "a\n", &"x".repeat(65)] {
            assert_eq!(VersionId::parse(invalid), None, "{invalid:?}");
        }
    }
}
