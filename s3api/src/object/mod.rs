//! Objects: their keys, ETags, metadata and size limits.

pub mod condition;
pub mod import;
pub mod lock;
pub mod version;

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::checksum::{Checksum, Digests, ObjectChecksum};

/// The longest key, in bytes of UTF-8.
pub const KEY_MAX_BYTES: usize = 1024;
/// The largest object: 5 TiB.
pub const OBJECT_MAX_BYTES: u64 = 5 << 40;
/// The largest body of one request: 5 GiB.
pub const PUT_MAX_BYTES: u64 = 5 << 30;
/// The minimum size of every part but the last: 5 MiB.
pub const PART_MIN_BYTES: u64 = 5 << 20;
/// The maximum total size of the names and values of user metadata.
pub const USER_METADATA_MAX_BYTES: usize = 2048;
/// The default storage class.
pub const STANDARD: &str = "STANDARD";
/// The storage classes that S3 accepts in a general purpose bucket. Trellis stores them all alike, and none needs a
/// restore.
pub const STORAGE_CLASSES: [&str; 8] = [
    STANDARD,
    "REDUCED_REDUNDANCY",
    "STANDARD_IA",
    "ONEZONE_IA",
    "INTELLIGENT_TIERING",
    "GLACIER",
    "GLACIER_IR",
    "DEEP_ARCHIVE",
];

/// A key: 1 to [`KEY_MAX_BYTES`] bytes of UTF-8, kept exactly as given. Keys are ordered by their bytes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ObjectKey(String);

/// Why a string is not a valid object key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidKey {
    /// The key is empty.
    #[error("the key is empty")]
    Empty,
    /// The key is longer than [`KEY_MAX_BYTES`].
    #[error("the key is too long")]
    TooLong,
}

/// Milliseconds since the Unix epoch. S3 responses show whole seconds, except in listings of versions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Timestamp(u64);

/// An ETag, without its quotes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Etag(String);

/// The metadata of an object. Header values are stored as they were received.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Metadata {
    /// `Content-Type`.
    pub content_type: Option<String>,
    /// `Cache-Control`.
    pub cache_control: Option<String>,
    /// `Content-Disposition`.
    pub content_disposition: Option<String>,
    /// `Content-Encoding`, without the `aws-chunked` of the transfer.
    pub content_encoding: Option<String>,
    /// `Content-Language`.
    pub content_language: Option<String>,
    /// `Expires`.
    pub expires: Option<String>,
    /// `x-amz-website-redirect-location`.
    pub website_redirect_location: Option<String>,
    /// `x-amz-storage-class`, unless it is [`STANDARD`].
    pub storage_class: Option<String>,
    /// The `x-amz-meta-…` headers; names in lower case, without the prefix.
    pub user: BTreeMap<String, String>,
    /// The internal metadata: all other attributes, such as tags, the ACL and encryption parameters, by lower-case
    /// header name (`x-amz-tagging`).
    #[serde(rename = "beside")]
    pub internal: BTreeMap<String, String>,
}

/// A change to the internal metadata ([`Metadata::internal`]): the new value of each header, or `None` to remove it.
pub type InternalMetadataChange = BTreeMap<String, Option<String>>;

/// The attributes of an object, without its content.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectInfo {
    /// The size in bytes.
    pub size: u64,
    /// The ETag.
    pub etag: Etag,
    /// When the object was written.
    pub modified: Timestamp,
    /// The metadata.
    pub metadata: Metadata,
    /// The checksum. An object has at most one; a single-part upload that specified no algorithm has CRC64NVME.
    pub checksum: Option<ObjectChecksum>,
    /// The parts of a multipart object, in ascending order; empty for a single-part object. A read may omit them unless it
    /// [requests](crate::store::HeadObject::needs_parts) them, but the [ETag](Etag::parts) always has their number.
    pub parts: Vec<ObjectPart>,
}

/// One part of a multipart object.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ObjectPart {
    /// The part number in the upload.
    pub number: u16,
    /// The size in bytes.
    pub size: u64,
    /// The checksum, in the algorithm of the upload.
    pub checksum: Option<Checksum>,
}

impl ObjectKey {
    /// Checks the length of a key; every character is allowed.
    pub fn parse(key: impl Into<String>) -> Result<ObjectKey, InvalidKey> {
        let key = key.into();
        match key.len() {
            0 => Err(InvalidKey::Empty),
            1..=KEY_MAX_BYTES => Ok(ObjectKey(key)),
            _ => Err(InvalidKey::TooLong),
        }
    }

    /// The key as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl Metadata {
    /// Applies a change to the internal metadata ([`internal`](Self::internal)).
    pub fn change(&mut self, change: &InternalMetadataChange) {
        for (name, value) in change {
            match value {
                Some(value) => self.internal.insert(name.clone(), value.clone()),
                None => self.internal.remove(name),
            };
        }
    }
}

impl Timestamp {
    /// The moment `ms` milliseconds after the epoch.
    pub const fn from_ms(ms: u64) -> Timestamp {
        Timestamp(ms)
    }

    /// Milliseconds since the epoch.
    pub const fn ms(self) -> u64 {
        self.0
    }

    /// Whole seconds since the epoch, rounded down.
    pub const fn seconds(self) -> u64 {
        self.0 / 1000
    }
}

impl Etag {
    /// The ETag of a single-part object.
    pub fn of_md5(md5: [u8; 16]) -> Etag {
        Etag(hex(&md5))
    }

    /// The ETag of a multipart object. `md5` is the MD5 of the concatenated MD5s of its parts.
    pub fn of_parts(md5: [u8; 16], parts: usize) -> Etag {
        Etag(format!("{}-{parts}", hex(&md5)))
    }

    /// Parses an ETag from a request or from storage, with or without quotes.
    pub fn parse(text: &str) -> Etag {
        let text = text.trim();
        let bare = text.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
        Etag(bare.unwrap_or(text).to_owned())
    }

    /// The ETag without quotes.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The number of parts of a multipart object; 0 for a single-part object.
    pub fn parts(&self) -> usize {
        let suffix = self.0.rsplit_once('-');
        suffix.and_then(|(_, parts)| parts.parse().ok()).unwrap_or(0)
    }

    /// The digest of a single-part ETag; `None` for any other ETag.
    pub fn md5(&self) -> Option<[u8; 16]> {
        unhex(&self.0)
    }
}

/// Keys are ordered like their strings, so a map of keys can be searched by `&str`.
impl Borrow<str> for ObjectKey {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for ObjectKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Formats the ETag in quotes, as in headers and XML.
impl fmt::Display for Etag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{}\"", self.0)
    }
}

/// Encodes bytes as lower-case hexadecimal.
pub fn hex(bytes: &[u8]) -> String {
    const_hex::encode(bytes)
}

/// Decodes hexadecimal text; `None` unless it encodes exactly `N` bytes.
pub fn unhex<const N: usize>(text: &str) -> Option<[u8; N]> {
    // The length check rejects the prefix `0x`, which the library would skip.
    const_hex::decode_to_array(text).ok().filter(|_| text.len() == 2 * N)
}

impl Digests {
    /// The ETag of a single-part object with this body.
    pub fn etag(&self) -> Etag {
        Etag::of_md5(self.md5)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{any, prop_assert_eq, proptest};

    use super::*;

    proptest! {
        #[test]
        fn hex_round_trips_and_rejects_truncated_text(bytes in any::<[u8; 16]>(), cut in 0..32_usize) {
            let text = hex(&bytes);
            prop_assert_eq!(unhex(&text), Some(bytes));
            prop_assert_eq!(unhex::<16>(&text[..cut]), None);
            let prefixed = format!("0x{text}");
            prop_assert_eq!(unhex::<16>(&prefixed), None);
            prop_assert_eq!(unhex::<16>(&prefixed[..32]), None);
        }
    }

    proptest! {
        #[test]
        fn etag_round_trips_with_and_without_quotes(md5 in any::<[u8; 16]>(), parts in 1..10_000_usize) {
            for (tag, expected_md5) in [(Etag::of_md5(md5), Some(md5)), (Etag::of_parts(md5, parts), None)] {
                prop_assert_eq!(&Etag::parse(&tag.to_string()), &tag);
                prop_assert_eq!(&Etag::parse(tag.as_str()), &tag);
                prop_assert_eq!(tag.md5(), expected_md5);
            }
        }
    }

    #[test]
    fn keys_keep_every_character() {
        for key in ["/", "//a", ".", "..", "a\u{0}b", "\u{10ffff}", "é/ß", " "] {
            assert_eq!(ObjectKey::parse(key).unwrap().as_str(), key);
        }
        assert_eq!(ObjectKey::parse(""), Err(InvalidKey::Empty));
        assert!(ObjectKey::parse("é".repeat(512)).is_ok());
        assert_eq!(ObjectKey::parse("é".repeat(513)), Err(InvalidKey::TooLong));
    }

    #[test]
    fn etags_are_compared_without_their_quotes() {
        let tag = Etag::of_md5([0xab; 16]);
        assert_eq!(tag, Etag::parse(&tag.to_string()));
        assert_eq!(tag, Etag::parse(tag.as_str()));
        assert_eq!(tag.md5(), Some([0xab; 16]));
        assert_eq!(Etag::of_parts([0; 16], 3).md5(), None);
    }
}
