//! Annotations: named texts beside an object, which change without it.
//!
//! They belong to one write of the object. When it is written again or deleted they are gone, and a copy has them unless it
//! is to be made without. Where the object is encrypted so are they, each under a key of its own.

use std::borrow::Borrow;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::scan::Page;
use super::{ObjectReader, read_whole};
use crate::body::Body;
use crate::checksum::Algorithm;
use crate::encryption::{KeyRing, Locked, Seal};
use crate::error::StoreError;
use crate::object::condition::WriteCondition;
use crate::object::{Metadata, ObjectInfo};

/// The longest name, in bytes of UTF-8.
pub const NAME_MAX_BYTES: usize = 512;
/// The longest text.
pub const TEXT_MAX_BYTES: u64 = 1 << 20;
/// The most annotations of one object.
pub const ANNOTATIONS_MAX: usize = 1000;

/// What no name begins with, in any case of letters.
const RESERVED: [&str; 2] = ["aws", "s3"];

/// The name of an annotation: letters of any language, digits, `_`, `.` and `-`. Names are ordered by their bytes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct AnnotationName(String);

/// Why a text is not the name of an annotation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidName {
    /// It has more than [`NAME_MAX_BYTES`] bytes.
    #[error("the name is too long")]
    TooLong,
    /// It is empty, or has other characters than names have.
    #[error("a name consists of letters, digits, underscores, periods and hyphens")]
    Characters,
    /// It begins like those that S3 keeps for itself.
    #[error("a name cannot begin with aws or s3")]
    Reserved,
}

/// An annotation without its text. `info` says of the text what it says of the bytes of an object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Annotation {
    /// Its name.
    pub name: AnnotationName,
    /// Its size, tag, time and checksum, and how it is encrypted.
    pub info: ObjectInfo,
}

/// An annotation, as a client wants it written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PutAnnotation {
    /// Its name.
    pub name: AnnotationName,
    /// What must be true of the object.
    pub object: WriteCondition,
}

/// Which annotations of an object to list, in the order of their names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AnnotationScan {
    /// Only names that begin with this.
    pub prefix: String,
    /// Only names after this one.
    pub after: Option<String>,
    /// At most so many.
    pub limit: usize,
}

/// A page of annotations; go on after the name that it ends with.
pub type AnnotationPage = Page<Annotation, String>;

/// What becomes of the annotations of an object that is copied.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum AnnotationDirective {
    /// The copy has them too.
    #[default]
    Copy,
    /// The copy has none.
    Exclude,
}

impl AnnotationName {
    /// Checks a name.
    pub fn parse(name: impl Into<String>) -> Result<AnnotationName, InvalidName> {
        let name = name.into();
        if name.len() > NAME_MAX_BYTES {
            return Err(InvalidName::TooLong);
        }
        if name.is_empty() || !has_characters_of_names(&name) {
            return Err(InvalidName::Characters);
        }
        let begins = |reserved: &&str| {
            let start = name.get(..reserved.len());
            start.is_some_and(|start| start.eq_ignore_ascii_case(reserved))
        };
        match RESERVED.iter().any(begins) {
            true => Err(InvalidName::Reserved),
            false => Ok(AnnotationName(name)),
        }
    }

    /// The name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// The error of a store that does not implement annotations.
pub(super) fn unsupported() -> StoreError {
    StoreError::Unavailable("this store does not support annotations".to_owned())
}

/// Whether names can have the characters of this text.
pub(crate) fn has_characters_of_names(text: &str) -> bool {
    text.chars()
        .all(|letter| letter.is_alphabetic() || letter.is_ascii_digit() || matches!(letter, '_' | '.' | '-'))
}

/// Names are ordered like their texts, so that a map of names can be searched by text.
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
    /// The first of all.
    pub fn first(limit: usize) -> AnnotationScan {
        AnnotationScan {
            prefix: String::new(),
            after: None,
            limit,
        }
    }
}

/// Encrypts a text if the object that it is to stand beside is encrypted. Also gives what is to be kept with it.
///
/// A store calls it with the object that it found, before it pulls the first piece.
pub async fn seal(ring: &impl KeyRing, object: &Metadata, text: Body) -> Result<(Metadata, Body), StoreError> {
    let Some(Seal { method, .. }) = Seal::of(object).map_err(locked)? else {
        return Ok((Metadata::default(), text));
    };
    let Some(name) = method.key_name() else {
        let why = "Objects that are encrypted with customer-provided keys (SSE-C) cannot have annotations.";
        return Err(StoreError::InvalidRequest(why.to_owned()));
    };
    let wrapping = ring.cluster_key(name, None).await?;
    let wrapping = wrapping.ok_or_else(|| locked(Locked::NoSuchKey(name.to_owned())))?;
    let (seal, key) = Seal::with_scheme(ring, ring.scheme().await, method, &wrapping);
    let metadata = Metadata {
        beside: seal.to_beside(),
        ..Metadata::default()
    };
    Ok((metadata, text.encrypted(Some(&key))))
}

/// Has the text of an annotation be decrypted when it is read.
pub async fn unlock(ring: &impl KeyRing, text: &mut impl ObjectReader) -> Result<(), StoreError> {
    if let Some(seal) = Seal::of(&text.info().metadata).map_err(locked)? {
        text.try_unlock(seal.open(ring, None).await.map_err(locked)?)?;
    }
    Ok(())
}

/// The text of an annotation for a copy of its object, like [`seal`]. `checksum` is the one that the copy is to have.
pub async fn copied(
    ring: &impl KeyRing,
    mut text: impl ObjectReader,
    copy: &Metadata,
    checksum: Option<Algorithm>,
) -> Result<(Metadata, Body), StoreError> {
    unlock(ring, &mut text).await?;
    seal(ring, copy, read_whole(text, checksum)).await
}

fn locked(locked: Locked) -> StoreError {
    match locked {
        Locked::Store(error) => error,
        Locked::Broken => StoreError::Internal(locked.to_string()),
        Locked::NeedsKey | Locked::OtherKey | Locked::NotApplicable | Locked::NoSuchKey(_) => {
            StoreError::InvalidRequest(locked.to_string())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_those_of_s3() {
        for name in ["a", "labels.v2", "Größe_3-x", "日本語", "as3", &"é".repeat(256)] {
            assert_eq!(AnnotationName::parse(name).unwrap().as_str(), name);
        }
        for (name, wrong) in [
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
            assert_eq!(AnnotationName::parse(name), Err(wrong), "{name}");
        }
    }
}
