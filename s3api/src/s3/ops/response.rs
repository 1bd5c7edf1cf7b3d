//! Elements and headers that several responses share.
//!
//! `Metadata::internal` is an object's internal metadata, such as its tags, ACL, lock and encryption parameters.

use hyper::header::{HOST, HeaderMap, HeaderName};

use crate::bucket::BucketName;
use crate::checksum::{Algorithm, Checksum, ChecksumKind};
use crate::http::response::S3Response;
use crate::http::uri::{Target, encode};
use crate::http::xml::Writer;
use crate::object::version::{VERSION_ID, VersionId};
use crate::object::{ObjectInfo, ObjectKey};
use crate::s3::context::FORWARDED_SCHEME;
use crate::s3::server::ServerState;

/// The URL of an object, with the scheme and the host that the client used to reach this server or its reverse proxy.
pub(super) fn object_url(
    server: &ServerState,
    request_headers: &HeaderMap,
    is_tls: bool,
    bucket: &BucketName,
    key: &ObjectKey,
) -> String {
    let forwarded = request_headers.get(FORWARDED_SCHEME);
    let is_proxied_tls = forwarded.is_some_and(|scheme| scheme.as_bytes().eq_ignore_ascii_case(b"https"));
    let scheme = if is_tls || is_proxied_tls { "https" } else { "http" };
    let key = encode(key.as_str().as_bytes(), b"/");
    let Some(host) = request_headers.get(HOST).and_then(|host| host.to_str().ok()) else {
        return format!("/{bucket}/{key}");
    };
    match Target::parse("/", host, server.config.domain.as_deref()) {
        Ok(Target::Bucket(_)) => format!("{scheme}://{host}/{key}"),
        Ok(Target::Service | Target::Object(..)) | Err(_) => format!("{scheme}://{host}/{bucket}/{key}"),
    }
}

/// Adds the ID of the version that a request read or changed, if the bucket has ever had versioning.
pub(super) fn with_version(response: S3Response, info: &ObjectInfo) -> S3Response {
    response.opt_header(const { HeaderName::from_static(VERSION_ID) }, info.metadata.internal.get(VERSION_ID))
}

/// Adds the ID of the version that a request wrote. As on AWS, a new null version is not reported.
pub(super) fn with_new_version(response: S3Response, info: &ObjectInfo) -> S3Response {
    match VersionId::from_metadata(&info.metadata) {
        Some(version) if !version.is_null() => with_version(response, info),
        Some(_) | None => response,
    }
}

/// Adds the checksum headers of an object.
pub(super) fn with_checksum(response: S3Response, info: &ObjectInfo) -> S3Response {
    let Some(checksum) = info.checksum else { return response };
    let text = checksum.to_text(info.etag.parts());
    checksum_headers(response, checksum.value.algorithm(), &text, checksum.kind)
}

/// Adds the headers for one checksum.
pub(super) fn checksum_headers(
    response: S3Response,
    algorithm: Algorithm,
    text: &str,
    kind: ChecksumKind,
) -> S3Response {
    response
        .header(HeaderName::from_static(algorithm.header()), text)
        .header(HeaderName::from_static("x-amz-checksum-type"), kind.name())
}

/// Writes the checksum of an object, if it has one.
pub(super) fn write_object_checksum(writer: &mut Writer, info: &ObjectInfo) {
    if let Some(checksum) = info.checksum {
        writer.text(checksum.value.algorithm().element(), checksum.to_text(info.etag.parts()));
    }
}

/// Writes the checksum of a part, if it has one.
pub(super) fn write_part_checksum(writer: &mut Writer, checksum: Option<Checksum>) {
    if let Some(checksum) = checksum {
        writer.text(checksum.algorithm().element(), checksum.to_base64());
    }
}

/// Writes `ChecksumAlgorithm` and `ChecksumType`, if there is a checksum.
pub(super) fn write_checksum_kind(writer: &mut Writer, checksum: Option<(Algorithm, ChecksumKind)>) {
    if let Some((algorithm, kind)) = checksum {
        writer.text("ChecksumAlgorithm", algorithm.name()).text("ChecksumType", kind.name());
    }
}

/// Writes an `Owner` or `Initiator` element for an access key.
pub(super) fn write_identity(writer: &mut Writer, element: &str, key: &str) {
    writer.group(element, |writer| {
        writer.text("DisplayName", key).text("ID", key);
    });
}

/// The encoding of keys and prefixes in a listing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum KeyEncoding {
    /// No encoding.
    Plain,
    /// Percent-encoding.
    Url,
}

impl KeyEncoding {
    pub(super) fn apply(self, name: &str) -> String {
        match self {
            KeyEncoding::Plain => name.to_owned(),
            KeyEncoding::Url => encode(name.as_bytes(), b"/"),
        }
    }

    pub(crate) fn name(self) -> Option<&'static str> {
        match self {
            KeyEncoding::Plain => None,
            KeyEncoding::Url => Some("url"),
        }
    }
}
