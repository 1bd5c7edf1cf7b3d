//! The headers and tags with which a multipart upload was created, by which a policy authorises its parts and its
//! completion.
//!
//! Most of them follow from the metadata of the upload. Only if they do not, for example because the bucket supplied
//! the encryption, are the headers stored with the metadata.

use hyper::header::HeaderMap;

use crate::access::acl::{ACL, Acl};
use crate::access::facts::UPLOAD_HEADERS;
use crate::http::headers;
use crate::object::Metadata;
use crate::routing::headers::LOCK;
use crate::tags::{Tag, Tags};

/// The entry of the internal metadata ([`Metadata::internal`]) that stores the headers. Clients never see it.
const RECORD: &str = "x-trellis-upload-headers";

/// The part of a CreateMultipartUpload request that policies depend on.
pub(super) struct UploadContext {
    /// The names and values of the headers.
    pub(super) headers: Tags,
    pub(super) tags: Tags,
}

impl UploadContext {
    /// The context of an upload with this metadata.
    pub(super) fn from_metadata(metadata: &Metadata) -> UploadContext {
        let recorded = metadata.internal.get(RECORD).and_then(|text| Tags::decode(text));
        UploadContext {
            headers: recorded.unwrap_or_else(|| implied_headers(metadata)),
            tags: Tags::from_metadata(metadata),
        }
    }

    /// Completes the metadata of a new upload, so that [`UploadContext::from_metadata`] returns these headers.
    pub(super) fn record(request_headers: &HeaderMap, metadata: &mut Metadata) {
        let sent_headers = collect(|name| headers::text(request_headers, name).ok().flatten());
        if sent_headers != implied_headers(metadata) {
            metadata.internal.insert(RECORD.to_owned(), sent_headers.encode());
        }
    }
}

/// The headers that would give an upload this metadata.
fn implied_headers(metadata: &Metadata) -> Tags {
    let stored = |name: &str| metadata.internal.get(name).map(String::as_str);
    collect(|name| match name {
        ACL => Acl::parse(stored(ACL)?)?.canned_name(),
        "x-amz-storage-class" => metadata.storage_class.as_deref(),
        "x-amz-website-redirect-location" => metadata.website_redirect_location.as_deref(),
        // A store can add the default retention, so the metadata does not show which Object Lock headers were sent.
        _ if LOCK.contains(&name) => None,
        _ => stored(name),
    })
}

fn collect<'v>(value: impl Fn(&str) -> Option<&'v str>) -> Tags {
    let header = |name: &str| Some(Tag { key: name.to_owned(), value: value(name)?.to_owned() });
    UPLOAD_HEADERS.into_iter().filter_map(header).collect()
}
