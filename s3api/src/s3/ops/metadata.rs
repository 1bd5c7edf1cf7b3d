//! Conversion between object metadata and the headers of requests and responses.

use std::borrow::Cow;
use std::collections::BTreeMap;

use hyper::header::{
    CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_ENCODING, CONTENT_LANGUAGE, CONTENT_TYPE, EXPIRES, HeaderMap,
    HeaderName, HeaderValue,
};

use super::{acl, tagging};
use crate::auth::chunked;
use crate::http::error::{Code, S3Error};
use crate::http::headers::{find, text};
use crate::object::{Metadata, STANDARD, STORAGE_CLASSES, USER_METADATA_MAX_BYTES};

const USER_PREFIX: &str = "x-amz-meta-";

/// Parses the metadata of a new object from the request headers.
pub(crate) fn parse(headers: &HeaderMap) -> Result<Metadata, S3Error> {
    let field = |name: &str| {
        let value = find(headers, name).filter(|value| !value.is_empty())?;
        Some(decode(value).into_owned())
    };
    let user = user_metadata(headers)?;
    // Policy conditions see this header only if it is UTF-8, so no other encoding may be stored.
    let redirect = text(headers, "x-amz-website-redirect-location")?.map(str::to_owned);
    if redirect
        .as_ref()
        .is_some_and(|location| !["/", "http://", "https://"].iter().any(|prefix| location.starts_with(prefix)))
    {
        let text = "The website redirect location must have a prefix of 'http://' or 'https://' or '/'.";
        return Err(S3Error::with(Code::InvalidRequest, text));
    }
    Ok(Metadata {
        content_type: field("content-type"),
        cache_control: field("cache-control"),
        content_disposition: field("content-disposition"),
        content_encoding: content_encoding(headers),
        content_language: field("content-language"),
        expires: field("expires"),
        website_redirect_location: redirect,
        storage_class: storage_class(headers)?,
        user,
        internal: parse_acl_and_tags(headers)?,
    })
}

/// Decodes a value as UTF-8 if possible, and otherwise as ISO 8859-1, in which browsers send headers.
fn decode(value: &HeaderValue) -> Cow<'_, str> {
    match std::str::from_utf8(value.as_bytes()) {
        Ok(text) => Cow::Borrowed(text),
        Err(_) => Cow::Owned(value.as_bytes().iter().copied().map(char::from).collect()),
    }
}

/// The ACL and the tags of a new object, as entries of the internal metadata ([`Metadata::internal`]).
fn parse_acl_and_tags(headers: &HeaderMap) -> Result<BTreeMap<String, String>, S3Error> {
    let mut stored = acl::metadata_entry(headers)?;
    stored.append(&mut tagging::metadata_entry(headers)?);
    Ok(stored)
}

/// The requested storage class; `None` for `STANDARD`, or if the header is absent or empty.
fn storage_class(headers: &HeaderMap) -> Result<Option<String>, S3Error> {
    match text(headers, "x-amz-storage-class")? {
        None | Some(STANDARD) => Ok(None),
        Some(class) if STORAGE_CLASSES.contains(&class) => Ok(Some(class.to_owned())),
        Some(class) => Err(S3Error::new(Code::InvalidStorageClass).field("StorageClassRequested", class)),
    }
}

/// The object's `Content-Encoding`, without `aws-chunked`, which applies only to the transfer.
fn content_encoding(headers: &HeaderMap) -> Option<String> {
    let values: Vec<Cow<'_, str>> = headers.get_all("content-encoding").iter().map(decode).collect();
    let codings = values.iter().flat_map(|codings| codings.split(','));
    let stored: Vec<&str> =
        codings.filter(|coding| !coding.trim().is_empty() && !chunked::is_coding(coding.trim())).collect();
    (!stored.is_empty()).then(|| stored.join(",").trim().to_owned())
}

fn user_metadata(headers: &HeaderMap) -> Result<BTreeMap<String, String>, S3Error> {
    let mut user = BTreeMap::new();
    for name in headers.keys() {
        let Some(user_name) = name.as_str().strip_prefix(USER_PREFIX).filter(|user_name| !user_name.is_empty()) else {
            continue;
        };
        let values: Vec<Cow<'_, str>> = headers.get_all(name).iter().map(decode).collect();
        user.insert(user_name.to_owned(), values.join(","));
    }
    let size: usize = user.iter().map(|(name, value)| name.len() + value.len()).sum();
    if size > USER_METADATA_MAX_BYTES {
        let limit = USER_METADATA_MAX_BYTES.to_string();
        return Err(S3Error::new(Code::MetadataTooLarge)
            .field("Size", size.to_string())
            .field("MaxSizeAllowed", limit));
    }
    Ok(user)
}

/// The response headers that return an object's metadata.
pub(crate) fn to_headers(metadata: &Metadata) -> impl Iterator<Item = (HeaderName, &str)> {
    const REDIRECT: HeaderName = HeaderName::from_static("x-amz-website-redirect-location");
    const STORAGE_CLASS: HeaderName = HeaderName::from_static("x-amz-storage-class");
    let content_type = metadata.content_type.as_deref().unwrap_or("binary/octet-stream");
    let fields = [
        (CONTENT_TYPE, Some(content_type)),
        (CACHE_CONTROL, metadata.cache_control.as_deref()),
        (CONTENT_DISPOSITION, metadata.content_disposition.as_deref()),
        (CONTENT_ENCODING, metadata.content_encoding.as_deref()),
        (CONTENT_LANGUAGE, metadata.content_language.as_deref()),
        (EXPIRES, metadata.expires.as_deref()),
        (REDIRECT, metadata.website_redirect_location.as_deref()),
        (STORAGE_CLASS, metadata.storage_class.as_deref()),
    ];
    let fields = fields.into_iter().filter_map(|(name, value)| Some((name, value?)));
    let user = metadata
        .user
        .iter()
        .filter_map(|(name, value)| Some((HeaderName::try_from(format!("{USER_PREFIX}{name}")).ok()?, value.as_str())));
    fields.chain(user)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{prop_assert_eq, proptest};

    use super::*;
    use crate::http::headers::tests::headers;

    proptest! {
        /// Clients copy an object by sending its response headers in a new PUT. Empty values are excluded, because they
        /// count as absent.
        #[test]
        fn metadata_round_trips_through_response_headers(text in "[\\t\\P{Cc}]{1,20}", name in "[a-z][a-z0-9-]{0,9}") {
            let field = || Some(text.clone());
            let stored = Metadata {
                content_type: field(),
                cache_control: field(),
                content_disposition: field(),
                content_encoding: Some("gzip,br".to_owned()),
                content_language: field(),
                expires: field(),
                website_redirect_location: Some(format!("/{text}")),
                storage_class: Some("GLACIER_IR".to_owned()),
                user: [(name, text.clone())].into(),
                internal: Default::default(),
            };
            let sent_headers = to_headers(&stored);
            let sent_headers = sent_headers.map(|(name, value)| (name, HeaderValue::from_bytes(value.as_bytes()).unwrap()));
            let sent_headers = sent_headers.collect();
            prop_assert_eq!(parse(&sent_headers).ok(), Some(stored));
        }
    }

    #[test]
    fn metadata_is_parsed_and_its_size_is_limited() {
        let sent_headers = headers(&[
            ("content-encoding", "aws-chunked,gzip"),
            ("x-amz-meta-a", "gr\u{fc}n"),
            ("x-amz-meta-b", "1"),
            ("x-amz-meta-b", "2"),
        ]);
        let metadata = parse(&sent_headers).unwrap();
        assert_eq!(metadata.content_encoding.as_deref(), Some("gzip"));
        assert_eq!(metadata.user["a"], "gr\u{fc}n");
        assert_eq!(metadata.user["b"], "1,2");
        let big = "x".repeat(2048);
        let error = user_metadata(&headers(&[("x-amz-meta-c", &big)])).unwrap_err();
        assert_eq!(error.code, Code::MetadataTooLarge);
    }

    #[test]
    fn values_that_are_not_utf_8_are_decoded_as_iso_8859_1() {
        let parse_header = |name| {
            let value = HeaderValue::from_bytes(b"/Gr\xfc\xdfe").unwrap();
            parse(&HeaderMap::from_iter([(HeaderName::from_static(name), value)]))
        };
        for name in ["content-type", "content-encoding", "x-amz-meta-name"] {
            let metadata = parse_header(name).unwrap();
            let returned = to_headers(&metadata).find(|(returned, _)| returned.as_str() == name);
            assert_eq!(returned.unwrap().1, "/Grüße", "{name}");
        }
        let error = parse_header("x-amz-website-redirect-location").unwrap_err();
        assert_eq!(error.code, Code::InvalidArgument);
    }

    #[test]
    fn only_s3_storage_classes_are_accepted() {
        let class = |text| {
            let parsed = parse(&headers(&[("x-amz-storage-class", text)]));
            parsed.map(|parsed| parsed.storage_class).map_err(|error| error.code)
        };
        assert_eq!(class("STANDARD_IA"), Ok(Some("STANDARD_IA".to_owned())));
        assert_eq!(class("STANDARD"), Ok(None));
        assert_eq!(class(""), Ok(None));
        assert_eq!(class("standard_ia"), Err(Code::InvalidStorageClass));
    }
}
