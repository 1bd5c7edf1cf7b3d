//! The compatibility mode of a bucket whose applications were written for MinIO or Garage.
//!
//! The mode is a bucket tag, so that S3 clients can set it, and mirrors and backups preserve it. It only makes requests
//! succeed. The bucket stays private through its ownership controls and its public access block.

use super::{Setting, Settings};
use crate::object::ObjectKey;
use crate::tags::Tags;

/// The key of the bucket tag. Its value is the [name](Dialect::name) of a dialect; any other value disables the mode.
pub const TAG: &str = "trellis-compatibility";

/// A store that ignores ACLs, needs no permission for the tags of an upload, and drops the leading slashes of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dialect {
    /// MinIO.
    Minio,
    /// Garage.
    Garage,
}

impl Dialect {
    /// The value of [`TAG`].
    pub fn name(self) -> &'static str {
        match self {
            Dialect::Minio => "minio",
            Dialect::Garage => "garage",
        }
    }

    /// The `Id` of an identity policy whose keys create their buckets in this mode.
    pub fn policy_id(self) -> String {
        format!("{TAG}={}", self.name())
    }

    /// The dialect in encoded tags, or in a [`Dialect::policy_id`].
    pub(crate) fn from_tags(text: &str) -> Option<Dialect> {
        let tags = Tags::decode(text)?;
        let mut dialects = [Dialect::Minio, Dialect::Garage].into_iter();
        dialects.find(|dialect| tags.get(TAG) == Some(dialect.name()))
    }

    /// The key under which the store keeps an object. A key that has only slashes is returned unchanged.
    pub(crate) fn stored_key(self, key: ObjectKey) -> ObjectKey {
        let mut characters: Vec<char> = key.as_str().trim_start_matches('/').chars().collect();
        // MinIO merges repeated slashes only in a key that starts with one, and rejects them in other keys.
        if self == Dialect::Minio && key.as_str().starts_with('/') {
            characters.dedup_by(|a, b| (*a, *b) == ('/', '/'));
        }
        ObjectKey::parse(String::from_iter(characters)).unwrap_or(key)
    }
}

impl Settings {
    /// The compatibility mode, if it is enabled.
    pub fn dialect(&self) -> Option<Dialect> {
        Dialect::from_tags(self.get(Setting::Tagging)?)
    }
}
