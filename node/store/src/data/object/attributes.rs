//! Converts between the metadata and checksums of an object and the header map that its row stores.

use std::collections::BTreeMap;

use trellis_s3api::checksum::{Algorithm, Checksum, ChecksumKind, ObjectChecksum};
use trellis_s3api::object::import::LAST_MODIFIED;
use trellis_s3api::object::{Etag, Metadata, ObjectInfo, ObjectPart, Timestamp};
use trellis_spec::row::attribute::MARK_PREFIX;
use trellis_spec::row::{Object, Upload};

use super::import::IMPORTED_MS;

pub type Headers = BTreeMap<String, String>;

const USER_PREFIX: &str = "x-amz-meta-";
const CHECKSUM_PREFIX: &str = "x-amz-checksum-";
const CHECKSUM_TYPE: &str = "x-amz-checksum-type";
const CHECKSUM_ALGORITHM: &str = "x-amz-checksum-algorithm";
pub(crate) const STORAGE_CLASS: &str = "x-amz-storage-class";
/// Internal headers of a row, which must not be returned to clients or inherited by copies.
const INTERNAL_HEADERS: [&str; 4] = [Object::BODY_OWNER, Upload::VERSIONED, LAST_MODIFIED, IMPORTED_MS];

/// Converts metadata to stored headers.
pub fn to_headers(metadata: &Metadata) -> Headers {
    let standard =
        STANDARD_HEADERS.iter().filter_map(|(name, get, _)| Some(((*name).to_owned(), get(metadata).clone()?)));
    let user = metadata.user.iter().map(|(name, value)| (format!("{USER_PREFIX}{name}"), value.clone()));
    let other = metadata.internal.iter();
    let other = other.map(|(name, value)| (name.clone(), value.clone()));
    standard.chain(user).chain(other).collect()
}

/// Converts stored headers to metadata, without checksums and internal headers.
pub fn to_metadata(headers: &Headers) -> Metadata {
    let mut metadata = Metadata::default();
    for (name, value) in headers {
        if let Some(user) = name.strip_prefix(USER_PREFIX) {
            metadata.user.insert(user.to_owned(), value.clone());
        } else if let Some((_, _, get_mut)) =
            STANDARD_HEADERS.iter().find(|(standard_name, _, _)| standard_name == name)
        {
            *get_mut(&mut metadata) = Some(value.clone());
        } else if !name.starts_with(CHECKSUM_PREFIX)
            && !name.starts_with(MARK_PREFIX)
            && !INTERNAL_HEADERS.contains(&name.as_str())
        {
            metadata.internal.insert(name.clone(), value.clone());
        }
    }
    metadata
}

type Get = fn(&Metadata) -> &Option<String>;
type GetMut = fn(&mut Metadata) -> &mut Option<String>;

/// The headers that have their own field in [`Metadata`], with accessors for that field.
const STANDARD_HEADERS: [(&str, Get, GetMut); 8] = [
    ("content-type", |m| &m.content_type, |m| &mut m.content_type),
    ("cache-control", |m| &m.cache_control, |m| &mut m.cache_control),
    ("content-disposition", |m| &m.content_disposition, |m| &mut m.content_disposition),
    ("content-encoding", |m| &m.content_encoding, |m| &mut m.content_encoding),
    ("content-language", |m| &m.content_language, |m| &mut m.content_language),
    ("expires", |m| &m.expires, |m| &mut m.expires),
    ("x-amz-website-redirect-location", |m| &m.website_redirect_location, |m| &mut m.website_redirect_location),
    (STORAGE_CLASS, |m| &m.storage_class, |m| &mut m.storage_class),
];

/// The storage class in the headers, if any.
pub(crate) fn storage_class(headers: &Headers) -> Option<String> {
    headers.get(STORAGE_CLASS).cloned()
}

/// Adds a checksum to headers.
pub fn put_checksum(headers: &mut Headers, checksum: Option<ObjectChecksum>) {
    if let Some(checksum) = checksum {
        headers.insert(checksum.value.algorithm().header().to_owned(), checksum.value.to_base64());
        headers.insert(CHECKSUM_TYPE.to_owned(), checksum.kind.name().to_owned());
    }
}

/// The object's checksum in the headers, if any.
pub fn checksum(headers: &Headers) -> Option<ObjectChecksum> {
    let value = parse_checksums(headers).next()?;
    let kind = headers.get(CHECKSUM_TYPE).and_then(|name| ChecksumKind::parse(name));
    Some(ObjectChecksum { value, kind: kind.unwrap_or(ChecksumKind::FullObject) })
}

/// All checksums in the headers.
pub fn checksums(headers: &Headers) -> Vec<Checksum> {
    parse_checksums(headers).collect()
}

fn parse_checksums(headers: &Headers) -> impl Iterator<Item = Checksum> {
    let parse = |algorithm: Algorithm| Checksum::from_base64(algorithm, headers.get(algorithm.header())?);
    Algorithm::ALL.into_iter().filter_map(parse)
}

/// Converts checksums to stored headers.
pub fn from_checksums(checksums: &[Checksum]) -> Headers {
    checksums.iter().map(|checksum| (checksum.algorithm().header().to_owned(), checksum.to_base64())).collect()
}

/// Records the checksum algorithm and type that were chosen when a multipart upload was created.
pub fn put_upload_checksum(headers: &mut Headers, choice: Option<(Algorithm, ChecksumKind)>) {
    if let Some((algorithm, kind)) = choice {
        headers.insert(CHECKSUM_ALGORITHM.to_owned(), algorithm.name().to_owned());
        headers.insert(CHECKSUM_TYPE.to_owned(), kind.name().to_owned());
    }
}

/// The checksum algorithm and type that were chosen when a multipart upload was created.
pub fn upload_checksum(headers: &Headers) -> Option<(Algorithm, ChecksumKind)> {
    let algorithm = Algorithm::parse(headers.get(CHECKSUM_ALGORITHM)?)?;
    Some((algorithm, ChecksumKind::parse(headers.get(CHECKSUM_TYPE)?)?))
}

/// Converts an object's row to its description for clients.
pub(crate) fn info(object: &Object, parts: Vec<ObjectPart>) -> ObjectInfo {
    ObjectInfo {
        size: object.size,
        etag: Etag::parse(&object.etag),
        modified: Timestamp::from_ms(object.modified_ms),
        metadata: to_metadata(&object.headers),
        checksum: checksum(&object.headers),
        parts,
    }
}
