//! ListObjects, in both versions, and ListObjectVersions.

mod attributes;
pub(crate) mod entries;
mod search;

use std::ops::Bound;

use super::import::is_inspecting;
use super::response::KeyEncoding;
use crate::bucket::Action;
use crate::http::error::S3Error;
use crate::http::response::S3Response;
use crate::http::uri::Query as Parameters;
use crate::http::xml::Writer;
use crate::routing::minio;
use crate::s3::address::parse_version;
use crate::s3::request::S3Request;
use crate::s3::server::ServerState;
use crate::store::listing::{Entry, PAGE_MAX_ENTRIES, Query, list_objects_until, page_timer};
use crate::store::scan::UploadBound;
use crate::store::versions::{VersionBound, list_version_page_until};
use entries::ListingPage;

pub(crate) async fn list_objects_v1(server: &ServerState, request: &S3Request) -> Result<S3Response, S3Error> {
    let bucket = request.authorize(server, Action::Read).await?;
    let query = parse_query(&request.query, request.query.text("marker"))?;
    let encoding = encoding(&request.query)?;
    let limit = query.limit;
    let listing = list_objects_until(&*server.store, &bucket, query, page_timer()).await?;
    let next = listing.entries.last().filter(|_| listing.truncated && request.query.text("delimiter").is_some());
    let mut writer = Writer::new("ListBucketResult");
    writer
        .text("Name", bucket.name.as_str())
        .text("Prefix", encoding.apply(request.query.get("prefix").unwrap_or_default()))
        .text("Marker", encoding.apply(request.query.get("marker").unwrap_or_default()))
        .value("MaxKeys", limit)
        .value("IsTruncated", listing.truncated)
        .optional("Delimiter", request.query.text("delimiter").map(|text| encoding.apply(text)))
        .optional("NextMarker", next.map(|entry| encoding.apply(entry.name())))
        .optional("EncodingType", encoding.name());
    let page = ListingPage { listing: &listing, encoding, owner: Some(bucket.owner.as_str()), attributes: None };
    Ok(S3Response::xml(page.render(writer).await))
}

pub(crate) async fn list_objects_v2(server: &ServerState, request: &S3Request) -> Result<S3Response, S3Error> {
    let bucket = request.authorize(server, Action::Read).await?;
    let filter = search::filter(request)?;
    let is_search = filter.is_some();
    let token = request.query.text("continuation-token").filter(|_| !is_search);
    let resume = token.map(decode_token).transpose()?;
    let start = resume.as_deref().or(request.query.text("start-after"));
    let query = parse_query(&request.query, start)?;
    let encoding = encoding(&request.query)?;
    let limit = query.limit;
    let (listing, next) = if let Some(filter) = filter {
        Box::pin(search::page(server, request, &bucket, filter, limit)).await?
    } else {
        let listing = list_objects_until(&*server.store, &bucket, query, page_timer()).await?;
        let last = listing.entries.last().filter(|_| listing.truncated);
        let next = last.map(|entry| encode_token(entry.name()));
        (listing, next)
    };
    let attributes = if minio::wants_metadata(&request.query) {
        Some(Box::pin(attributes::read(server, request, &bucket, &listing)).await?)
    } else {
        None
    };
    let owner = (request.query.get("fetch-owner") == Some("true")).then_some(bucket.owner.as_str());
    let mut writer = Writer::new("ListBucketResult");
    writer
        .text("Name", bucket.name.as_str())
        .text("Prefix", encoding.apply(request.query.get("prefix").unwrap_or_default()))
        .value("MaxKeys", limit)
        .value("KeyCount", listing.entries.len())
        .optional("ContinuationToken", request.query.get("continuation-token"))
        .value("IsTruncated", listing.truncated)
        .optional("NextContinuationToken", next)
        .optional("Delimiter", request.query.text("delimiter").map(|text| encoding.apply(text)))
        .optional("EncodingType", encoding.name())
        .optional("StartAfter", request.query.text("start-after").map(|text| encoding.apply(text)));
    let page = ListingPage { listing: &listing, encoding, owner, attributes: attributes.as_ref() };
    let response = S3Response::xml(page.render(writer).await);
    Ok(if is_search { search::with_applied_header(response) } else { response })
}

pub(crate) async fn versions(server: &ServerState, request: &S3Request) -> Result<S3Response, S3Error> {
    let bucket = request.authorize(server, Action::Read).await?;
    let key_marker = request.query.text("key-marker");
    let version_marker = request.query.text("version-id-marker");
    let mut query = parse_query(&request.query, key_marker)?;
    let encoding = encoding(&request.query)?;
    if let Some(version) = version_marker {
        let text = "A version-id marker cannot be specified without a key marker.";
        let key = key_marker.ok_or_else(|| S3Error::argument("version-id-marker", version, text))?;
        query.from = VersionBound::After(key.to_owned(), parse_version("version-id-marker", version)?).into();
    }
    let limit = query.limit;
    let (listing, position) =
        list_version_page_until(&*server.store, &bucket, query, is_inspecting(request), page_timer()).await?;
    let next = listing.entries.last().filter(|_| listing.truncated);
    let next_version = match &position {
        Some(VersionBound::After(_, version)) => version.as_str(),
        Some(VersionBound::Key(_)) | None => "",
    };
    let mut writer = Writer::new("ListVersionsResult");
    writer
        .optional("Delimiter", request.query.text("delimiter").map(|text| encoding.apply(text)))
        .optional("EncodingType", encoding.name())
        .value("IsTruncated", listing.truncated)
        .text("KeyMarker", encoding.apply(key_marker.unwrap_or_default()))
        .value("MaxKeys", limit)
        .text("Name", bucket.name.as_str())
        .optional("NextKeyMarker", next.map(|entry| encoding.apply(entry.name())))
        .optional("NextVersionIdMarker", next.and_then(Entry::item).map(|_| next_version))
        .text("Prefix", encoding.apply(request.query.get("prefix").unwrap_or_default()))
        .text("VersionIdMarker", version_marker.unwrap_or_default());
    let page = ListingPage { listing: &listing, encoding, owner: Some(bucket.owner.as_str()), attributes: None };
    Ok(S3Response::xml(page.render(writer).await))
}

fn parse_query(parameters: &Parameters, start: Option<&str>) -> Result<Query, S3Error> {
    let from = start.map_or(Bound::Unbounded, |start| Bound::Excluded(start.to_owned()));
    Ok(Query {
        prefix: parameters.get("prefix").unwrap_or_default().to_owned(),
        delimiter: parameters.text("delimiter").map(str::to_owned),
        from: UploadBound::Key(from),
        limit: limit(parameters, "max-keys")?,
    })
}

/// The page size that the client requests, capped at [`PAGE_MAX_ENTRIES`].
pub(crate) fn limit(parameters: &Parameters, name: &str) -> Result<usize, S3Error> {
    let requested = parameters.number(name, i32::MAX.unsigned_abs())?;
    Ok(requested.map_or(PAGE_MAX_ENTRIES, |requested| PAGE_MAX_ENTRIES.min(requested as usize)))
}

pub(crate) fn encoding(parameters: &Parameters) -> Result<KeyEncoding, S3Error> {
    match parameters.text("encoding-type") {
        None => Ok(KeyEncoding::Plain),
        Some("url") => Ok(KeyEncoding::Url),
        Some(other) => Err(S3Error::argument("encoding-type", other, "Invalid Encoding Method specified in Request")),
    }
}

pub(crate) fn write_common_prefixes<T>(writer: &mut Writer, entries: &[Entry<T>], encoding: KeyEncoding) {
    for prefix in entries.iter().filter_map(Entry::prefix) {
        writer.group("CommonPrefixes", |writer| {
            writer.text("Prefix", encoding.apply(prefix));
        });
    }
}

pub(crate) fn encode_token(name: &str) -> String {
    base64_simd::URL_SAFE_NO_PAD.encode_to_string(name)
}

pub(crate) fn decode_token(token: &str) -> Result<String, S3Error> {
    let bytes = base64_simd::URL_SAFE_NO_PAD.decode_to_vec(token).ok();
    let text = bytes.and_then(|bytes| String::from_utf8(bytes).ok());
    text.ok_or_else(|| S3Error::argument("continuation-token", token, "The continuation token provided is incorrect"))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{any, prop_assert_eq, proptest};

    use super::*;

    proptest! {
        #[test]
        fn continuation_token_round_trips_any_name(name in any::<String>()) {
            prop_assert_eq!(decode_token(&encode_token(&name)).ok(), Some(name));
        }
    }
}
