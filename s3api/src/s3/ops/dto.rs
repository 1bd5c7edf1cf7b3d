//! Our types as the documents of the wire library want them.

use std::io::Write;

use hyper::header::HeaderName;
use s3s::dto;
use s3s::xml::{SerResult, SerializeContent, Serializer};

use crate::checksum::{Algorithm, Checksum, ChecksumKind, ObjectChecksum};
use crate::http::answer::Answer;
use crate::http::uri::encode;
use crate::object::{Etag, ObjectInfo, STANDARD};

/// Something of the wire library with the element of a checksum, as the library does not know all of them.
pub(super) struct WithChecksum<T> {
    pub(crate) content: T,
    pub(crate) checksum: Option<(Algorithm, String)>,
}

impl<T> WithChecksum<T> {
    /// With the checksum of an object, if it has one.
    pub(super) fn of_object(info: &ObjectInfo, content: T) -> WithChecksum<T> {
        let text = |sum: ObjectChecksum| (sum.value.algorithm(), sum.to_text(info.parts.len()));
        let checksum = info.checksum.map(text);
        WithChecksum { content, checksum }
    }

    /// With a plain checksum, if there is one.
    pub(crate) fn of(checksum: Option<Checksum>, content: T) -> WithChecksum<T> {
        let checksum = checksum.map(|sum| (sum.algorithm(), sum.to_base64()));
        WithChecksum { content, checksum }
    }
}

impl<T: SerializeContent> SerializeContent for WithChecksum<T> {
    fn serialize_content<W: Write>(&self, serializer: &mut Serializer<W>) -> SerResult {
        self.content.serialize_content(serializer)?;
        match &self.checksum {
            Some((algorithm, text)) => serializer.content(algorithm.element(), text),
            None => Ok(()),
        }
    }
}

/// A list of parts: the document without them, and a line for each.
pub(super) struct PartList {
    pub(crate) document: dto::ListPartsOutput,
    pub(crate) parts: Vec<WithChecksum<dto::Part>>,
}

impl SerializeContent for PartList {
    fn serialize_content<W: Write>(&self, serializer: &mut Serializer<W>) -> SerResult {
        self.document.serialize_content(serializer)?;
        serializer.flattened_list("Part", &self.parts)
    }
}

/// The checksum headers of an object.
pub(super) fn with_checksum(answer: Answer, info: &ObjectInfo) -> Answer {
    let Some(checksum) = info.checksum else { return answer };
    let text = checksum.to_text(info.parts.len());
    checksum_headers(answer, checksum.value.algorithm(), &text, checksum.kind)
}

/// The same answer with a checksum.
pub(super) fn checksum_headers(answer: Answer, algorithm: Algorithm, text: &str, kind: ChecksumKind) -> Answer {
    answer
        .header(HeaderName::from_static(algorithm.header()), text)
        .header(HeaderName::from_static("x-amz-checksum-type"), kind.name())
}

pub(crate) fn etag(etag: &Etag) -> Option<dto::ETag> {
    Some(dto::ETag::Strong(etag.as_str().to_owned()))
}

pub(crate) fn algorithm(algorithm: Algorithm) -> dto::ChecksumAlgorithm {
    dto::ChecksumAlgorithm::from_static(algorithm.name())
}

pub(crate) fn kind(kind: ChecksumKind) -> dto::ChecksumType {
    dto::ChecksumType::from_static(kind.name())
}

/// The storage class that a document shows.
pub(crate) fn storage_class<T: From<String>>(class: Option<&str>) -> Option<T> {
    Some(T::from(class.unwrap_or(STANDARD).to_owned()))
}

pub(crate) fn owner(key: &str) -> Option<dto::Owner> {
    Some(dto::Owner {
        display_name: Some(key.to_owned()),
        id: Some(key.to_owned()),
    })
}

pub(super) fn initiator(key: &str) -> Option<dto::Initiator> {
    Some(dto::Initiator {
        display_name: Some(key.to_owned()),
        id: Some(key.to_owned()),
    })
}

/// How names stand in a listing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Coding {
    /// As they are.
    Plain,
    /// With percent signs.
    Url,
}

impl Coding {
    pub(super) fn apply(self, name: &str) -> String {
        match self {
            Coding::Plain => name.to_owned(),
            Coding::Url => encode(name.as_bytes(), b"/"),
        }
    }

    pub(crate) fn name(self) -> Option<dto::EncodingType> {
        match self {
            Coding::Plain => None,
            Coding::Url => Some(dto::EncodingType::from_static(dto::EncodingType::URL)),
        }
    }
}
