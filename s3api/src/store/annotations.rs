//! Annotations: named texts that are attached to an object and can change without rewriting it.
//!
//! Annotations belong to one write of the object, so overwriting or deleting the object removes them. A copy inherits
//! them unless the request excludes them. If the object is encrypted, each annotation is encrypted under a separate
//! key.
//!
//! `Metadata::internal` is an object's internal metadata, such as its tags, ACL, lock and encryption parameters.

use std::borrow::Borrow;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::scan::Page;
use super::{Reader, read_as_body};
use crate::body::Body;
use crate::checksum::Algorithm;
use crate::encryption::{KeyRing, Scheme, Seal, UnsealError};
use crate::error::StoreError;
use crate::object::condition::WriteCondition;
use crate::object::{Metadata, ObjectInfo};

/// The maximum length of a name, in bytes of UTF-8.
pub const NAME_MAX_BYTES: usize = 512;
/// The maximum length of an annotation's text.
pub const TEXT_MAX_BYTES: u64 = 1 << 20;
/// The maximum number of annotations per object.
pub const ANNOTATIONS_MAX: usize = 1000;

/// Name prefixes that S3 reserves, compared case-insensitively.
const RESERVED: [&str; 2] = ["aws", "s3"];

/// The name of an annotation: letters of any language, digits, `_`, `.` and `-`. Names are ordered by their bytes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct AnnotationName(String);

/// The reason why an annotation name is invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidName {
    /// The name is longer than [`NAME_MAX_BYTES`].
    #[error("the name is too long")]
    TooLong,
    /// The name is empty or contains an invalid character.
    #[error("a name consists of letters, digits, underscores, periods and hyphens")]
    Characters,
    /// The name starts with a prefix that S3 reserves.
    #[error("a name cannot begin with aws or s3")]
    Reserved,
}

/// The name and attributes of an annotation, without its text.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Annotation {
    /// The name.
    pub name: AnnotationName,
    /// The size, ETag, modification time, checksum and encryption of the text.
    pub info: ObjectInfo,
}

/// A request to write an annotation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PutAnnotation {
    /// The name.
    pub name: AnnotationName,
    /// The precondition, which is evaluated on the annotated object.
    pub object: WriteCondition,
}

/// Which annotations of an object to list, in the order of their names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AnnotationScan {
    /// Only names that start with this prefix.
    pub prefix: String,
    /// Only names after this one.
    pub after: Option<String>,
    /// The maximum number of annotations.
    pub limit: usize,
}

/// A page of annotations. Its resume position is the next [`AnnotationScan::after`].
pub type AnnotationPage = Page<Annotation, String>;

/// Whether a copy of an object inherits its annotations.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum AnnotationDirective {
    /// The annotations are copied.
    #[default]
    Copy,
    /// The copy has no annotations.
    Exclude,
}

impl AnnotationName {
    /// Validates a name.
    pub fn parse(name: impl Into<String>) -> Result<AnnotationName, InvalidName> {
        let name = name.into();
        if name.len() > NAME_MAX_BYTES {
            return Err(InvalidName::TooLong);
        }
        if name.is_empty() || !has_only_name_characters(&name) {
            return Err(InvalidName::Characters);
        }
        let has_prefix = |reserved: &&str| {
            let start = name.get(..reserved.len());
            start.is_some_and(|start| start.eq_ignore_ascii_case(reserved))
        };
        if RESERVED.iter().any(has_prefix) { Err(InvalidName::Reserved) } else { Ok(AnnotationName(name)) }
    }

    /// The name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// Whether `text` consists only of characters that are valid in a name.
pub(crate) fn has_only_name_characters(text: &str) -> bool {
    text.chars().all(|letter| letter.is_alphabetic() || letter.is_ascii_digit() || matches!(letter, '_' | '.' | '-'))
}

/// Allows a map of names to be searched by `&str`, which has the same order.
impl Borrow<str> for AnnotationName {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for AnnotationName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl AnnotationScan {
    /// A scan of the first `limit` annotations, without a prefix.
    pub fn first(limit: usize) -> AnnotationScan {
        AnnotationScan { prefix: String::new(), after: None, limit }
    }
}

/// Encrypts an annotation's text if its object is encrypted. Returns the metadata and the body to store.
///
/// A store calls this with the metadata of the object, before it reads the first chunk of the text.
pub async fn seal(ring: &dyn KeyRing, object: &Metadata, text: Body) -> Result<(Metadata, Body), StoreError> {
    let Some(Seal { method, .. }) = Seal::from_metadata(object).map_err(encryption_error)? else {
        return Ok((Metadata::default(), text));
    };
    let Some(name) = method.key_name() else {
        let message = "Objects that are encrypted with customer-provided keys (SSE-C) cannot have annotations.";
        return Err(StoreError::InvalidRequest(message.to_owned()));
    };
    let wrapping_key = ring.cluster_key(name, None).await?;
    let wrapping_key = wrapping_key.ok_or_else(|| encryption_error(UnsealError::NoSuchKey(name.to_owned())))?;
    let (seal, key) = Seal::new(ring, Scheme::Gcm, method, &wrapping_key);
    let metadata = Metadata { internal: seal.to_internal_metadata(), ..Metadata::default() };
    Ok((metadata, text.encrypted(Some(&key))))
}

/// Unlocks the reader of an encrypted annotation, so that it returns plaintext.
pub async fn unlock(ring: &dyn KeyRing, text: &mut Reader) -> Result<(), StoreError> {
    if let Some(seal) = Seal::from_metadata(&text.info().metadata).map_err(encryption_error)? {
        text.unlock(seal.open(ring, None).await.map_err(encryption_error)?)?;
    }
    Ok(())
}

/// Prepares an annotation for a copy of its object: decrypts the text, then applies [`seal`] with the metadata of the
/// copy. `checksum` is the checksum algorithm that was requested for the copy.
pub async fn prepare_copy(
    ring: &dyn KeyRing,
    mut text: Reader,
    copy: &Metadata,
    checksum: Option<Algorithm>,
) -> Result<(Metadata, Body), StoreError> {
    unlock(ring, &mut text).await?;
    seal(ring, copy, read_as_body(text, checksum)).await
}

fn encryption_error(error: UnsealError) -> StoreError {
    match error {
        UnsealError::Store(error) => error,
        UnsealError::Broken => StoreError::Internal(error.to_string()),
        UnsealError::NeedsKey | UnsealError::OtherKey | UnsealError::NotApplicable | UnsealError::NoSuchKey(_) => {
            StoreError::InvalidRequest(error.to_string())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_validated_as_in_s3() {
        for name in ["a", "labels.v2", "Größe_3-x", "日本語", "as3", &"é".repeat(256)] {
            assert_eq!(AnnotationName::parse(name).unwrap().as_str(), name);
        }
        for (name, error) in [
            ("", InvalidName::Characters),
            (" ", InvalidName::Characters),
            ("a b", InvalidName::Characters),
            ("a/b", InvalidName::Characters),
            ("a\u{0}", InvalidName::Characters),
            ("AWS", InvalidName::Reserved),
            ("awsome", InvalidName::Reserved),
            ("S3-x", InvalidName::Reserved),
            (&"é".repeat(257), InvalidName::TooLong),
        ] {
            assert_eq!(AnnotationName::parse(name), Err(error), "{name}");
        }
    }
}
