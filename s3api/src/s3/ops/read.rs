//! GetObject and HeadObject.

use std::pin::pin;
use std::sync::Arc;

use hyper::StatusCode;
use hyper::header::{
    ACCEPT_RANGES, CACHE_CONTROL, CONTENT_RANGE, ETAG, EXPIRES, HeaderMap, HeaderName, HeaderValue, LAST_MODIFIED, VARY,
};

use super::lock::with_lock;
use super::response::{checksum_headers, with_checksum, with_version};
use super::settings::encryption::{self, with_encryption};
use super::settings::lifecycle::with_expiration;
use super::{import, metadata, tagging};
use crate::bucket::{BucketInfo, Caller};
use crate::checksum::ChecksumKind;
use crate::error::StoreError;
use crate::http::error::{Code, S3Error};
use crate::http::range::{self, Extent};
use crate::http::response::{Content, S3Response};
use crate::http::{clock, headers};
use crate::object::condition::{EtagSet, ReadVerdict};
use crate::object::{Etag, ObjectInfo, ObjectKey, Timestamp};
use crate::s3::authorizer::Authorizer;
use crate::s3::caching::{self, Route};
use crate::s3::consistency::ReadWithMode;
use crate::s3::ops::compatibility;
use crate::s3::request::S3Request;
use crate::s3::server::ServerState;
use crate::settings::Settings;
use crate::store::multipart::PART_NUMBER_MAX;
use crate::store::{GetObject, HeadObject};

/// The query parameters that override response headers.
const OVERRIDES: [(&str, &str); 6] = [
    ("response-content-type", "content-type"),
    ("response-content-language", "content-language"),
    ("response-expires", "expires"),
    ("response-cache-control", "cache-control"),
    ("response-content-disposition", "content-disposition"),
    ("response-content-encoding", "content-encoding"),
];

/// The headers of a `304` response: those of RFC 9110, section 15.4.5, and `Last-Modified`.
const NOT_MODIFIED_HEADERS: [HeaderName; 5] = [CACHE_CONTROL, ETAG, EXPIRES, LAST_MODIFIED, VARY];

/// The number of headers that suffices for most responses, so that their map does not have to grow.
const USUAL_HEADERS: usize = 12;

pub(crate) async fn get(server: &ServerState, request: &S3Request) -> Result<S3Response, S3Error> {
    let authorizer = request.authorizer(server).await?;
    encryption::check_read(request)?;
    let key = request.object_key()?;
    let read_with_mode = authorizer.read_with_mode(false)?;
    let result = async {
        let lookup = pin!(async {
            let mode = read_with_mode.as_ref();
            let get = GetObject {
                needs_parts: selects_part(request),
                ..GetObject::new(authorizer.address(&key)).with_guarantee(ReadWithMode::guarantee_of(mode))
            };
            ReadWithMode::record(mode, server.store.get_object(get).await)
        });
        let mut reader = authorizer.read(&key, lookup, |reader| reader.info()).await?;
        encryption::unlock(server, request, "", &mut reader).await?;
        let (response, extent) = response_headers(server, request, reader.info())?;
        let mut response = with_bucket_headers(response, &authorizer, &key, reader.info());
        if import::is_inspecting(request) {
            response = Box::pin(import::inspect_object(server, &authorizer, (&key, reader.info()), response)).await;
        }
        let size = reader.info().size;
        let content = match extent {
            None => Content::Empty,
            Some(Extent::Whole) => Content::Stream(reader.read(0..size), size),
            Some(Extent::Part(range)) => Content::Stream(reader.read(range.clone()), range.end - range.start),
        };
        Ok(S3Response { content, ..response })
    };
    let mut response = finish(result.await, request, &authorizer, read_with_mode.as_ref())?;
    caching::forbid_compression(&request.headers, &mut response.headers);
    Ok(response)
}

pub(crate) async fn head(server: &ServerState, request: &S3Request) -> Result<S3Response, S3Error> {
    let authorizer = request.authorizer(server).await?;
    encryption::check_read(request)?;
    let key = request.object_key()?;
    let read_with_mode = authorizer.read_with_mode(true)?;
    let result = async {
        let head = HeadObject { needs_parts: selects_part(request), ..HeadObject::new(authorizer.address(&key)) };
        let lookup = pin!(encryption::head(server, request, head, read_with_mode.as_ref()));
        let info = authorizer.read(&key, lookup, |info| info).await?;
        encryption::verify_customer_key(server, request, &info).await?;
        let (response, extent) = response_headers(server, request, &info)?;
        let mut response = with_bucket_headers(response, &authorizer, &key, &info);
        if import::is_inspecting(request) {
            response = Box::pin(import::inspect_object(server, &authorizer, (&key, &info), response)).await;
        }
        let content = match extent {
            None => Content::Empty,
            Some(Extent::Whole) => Content::Absent(info.size),
            Some(Extent::Part(range)) => Content::Absent(range.end - range.start),
        };
        Ok(S3Response { content, ..response })
    };
    finish(result.await, request, &authorizer, read_with_mode.as_ref())
}

fn selects_part(request: &S3Request) -> bool {
    request.query.get("partNumber").is_some()
}

/// Adds the headers that report the [read mode](crate::reads), and the default `Cache-Control`.
fn finish(
    result: Result<S3Response, S3Error>,
    request: &S3Request,
    authorizer: &Authorizer<'_>,
    read_with_mode: Option<&ReadWithMode>,
) -> Result<S3Response, S3Error> {
    let result = match read_with_mode {
        Some(read_with_mode) => read_with_mode.report(result),
        None => result,
    };
    let is_immutable = authorizer.settings.content_addressing().is_some();
    match result {
        Ok(response) if !response.headers.contains_key(CACHE_CONTROL) => {
            let value = caching::cache_control(request, authorizer.rules(), is_immutable);
            Ok(response.opt_header(CACHE_CONTROL, value))
        }
        Err(error) if is_immutable => Err(error.header("cache-control", "no-store")),
        Ok(_) | Err(_) => result,
    }
}

/// Adds the headers that depend on the bucket's settings. Expiration rules apply only to the current version.
fn with_bucket_headers(
    response: S3Response,
    authorizer: &Authorizer<'_>,
    key: &ObjectKey,
    info: &ObjectInfo,
) -> S3Response {
    let response = with_lock(with_version(response, info), authorizer, key, info);
    if authorizer.version.is_some() && authorizer.rules().is_versioned {
        response
    } else {
        with_expiration(response, &authorizer.settings, key, info)
    }
}

/// Converts a store error about the object of an authorised request.
pub(super) fn object_error(error: StoreError, request: &S3Request, bucket: &BucketInfo) -> S3Error {
    match request.target.key() {
        Some(key) => Authorizer::for_authorized(request, bucket).object_error(error, key),
        None => error.into(),
    }
}

/// The status and headers of the response, and the byte range to send. The range is `None` for `304 Not Modified`.
fn response_headers(
    server: &ServerState,
    request: &S3Request,
    info: &ObjectInfo,
) -> Result<(S3Response, Option<Extent>), S3Error> {
    // Conditions and ranges apply only to a response that would otherwise be successful (RFC 9110, section 13.2.1).
    let is_redirect = request.context.route != Route::Api && info.metadata.website_redirect_location.is_some();
    let condition = headers::read_condition(&request.headers, "")?;
    let verdict = if is_redirect { ReadVerdict::Send } else { condition.evaluate(now(server), info) };
    if verdict == ReadVerdict::Failed {
        return Err(S3Error::failed_condition(condition.deciding_header(verdict)));
    }
    let mut response = S3Response::empty(StatusCode::OK);
    response.headers.reserve(USUAL_HEADERS);
    response = response
        .header(ETAG, ["\"", info.etag.as_str(), "\""].concat())
        .header(LAST_MODIFIED, clock::http(info.modified));
    response.headers.insert(ACCEPT_RANGES, const { HeaderValue::from_static("bytes") });
    for (name, value) in metadata::to_headers(&info.metadata) {
        response = response.header(name, value);
    }
    response = with_encryption(response, &info.metadata)
        .opt_header(const { HeaderName::from_static("x-amz-tagging-count") }, tagging::count(&info.metadata));
    response = with_overrides(response, request)?;
    if verdict == ReadVerdict::NotModified {
        return Ok((not_modified(&response), None));
    }
    let part = request.query.number("partNumber", u32::from(PART_NUMBER_MAX))?;
    let extent = if is_redirect { Extent::Whole } else { extent(request, part, info)? };
    let mode = headers::text(&request.headers, "x-amz-checksum-mode")?;
    if mode.is_some_and(|mode| mode.eq_ignore_ascii_case("ENABLED")) {
        response = with_checksum_of(response, info, part, &extent);
    }
    // `Content-Range` cannot express the range of an empty object.
    if let Extent::Part(range) = &extent
        && let Some(last) = range.end.checked_sub(1).filter(|_| !range.is_empty())
    {
        response = response.header(CONTENT_RANGE, format!("bytes {}-{last}/{}", range.start, info.size));
        response.status = StatusCode::PARTIAL_CONTENT;
    }
    if part.is_some() && !info.parts.is_empty() {
        response = response.header(HeaderName::from_static("x-amz-mp-parts-count"), info.parts.len().to_string());
    }
    Ok((response, Some(extent)))
}

/// Adds the checksum of the returned bytes: the part's if it has one, or the object's if the entire object is returned.
fn with_checksum_of(response: S3Response, info: &ObjectInfo, part: Option<u32>, extent: &Extent) -> S3Response {
    let is_composite = info.checksum.is_some_and(|checksum| checksum.kind == ChecksumKind::Composite);
    let index = part.filter(|_| is_composite).and_then(|number| number.checked_sub(1));
    let part_checksum = index.and_then(|index| info.parts.get(index as usize)?.checksum);
    match (part_checksum, extent) {
        (Some(value), _) => checksum_headers(response, value.algorithm(), &value.to_base64(), ChecksumKind::Composite),
        (None, Extent::Part(range)) if *range != (0..info.size) => response,
        (None, Extent::Part(_) | Extent::Whole) => with_checksum(response, info),
    }
}

/// The server's wall-clock time, truncated to seconds.
pub(crate) fn now(server: &ServerState) -> Timestamp {
    let seconds = (server.config.clock)().seconds();
    Timestamp::from_ms(u64::try_from(seconds).unwrap_or_default().saturating_mul(1000))
}

fn not_modified(full: &S3Response) -> S3Response {
    let repeat = |name: HeaderName| Some((name.clone(), full.headers.get(name)?.clone()));
    S3Response {
        headers: NOT_MODIFIED_HEADERS.into_iter().filter_map(repeat).collect::<HeaderMap>(),
        ..S3Response::empty(StatusCode::NOT_MODIFIED)
    }
}

fn extent(request: &S3Request, part: Option<u32>, info: &ObjectInfo) -> Result<Extent, S3Error> {
    let range = headers::text(&request.headers, "range")?;
    match (part, range) {
        (Some(_), Some(_)) => {
            Err(S3Error::with(Code::InvalidRequest, "Cannot specify both Range header and partNumber query parameter"))
        }
        (Some(number), None) => range::resolve_part(number, info),
        (None, Some(range)) if if_range_holds(request, info)? => range::resolve_header(range, info.size),
        (None, Some(_) | None) => Ok(Extent::Whole),
    }
}

/// Evaluates `If-Range`, so that a client receives a range only of the version that it has partly downloaded.
fn if_range_holds(request: &S3Request, info: &ObjectInfo) -> Result<bool, S3Error> {
    let Some(validator) = headers::text(&request.headers, "if-range")? else {
        return Ok(true);
    };
    Ok(match clock::parse_http(validator) {
        Some(date) => info.modified.seconds() == date.seconds(),
        None => EtagSet::Of(vec![Etag::parse(validator)]).contains(&info.etag),
    })
}

fn with_overrides(mut response: S3Response, request: &S3Request) -> Result<S3Response, S3Error> {
    for (parameter, header) in OVERRIDES {
        let Some(value) = request.query.get(parameter) else {
            continue;
        };
        if request.caller == Caller::Anonymous {
            let may_download = |settings: &Arc<Settings>| compatibility::allows_disposition(settings, value);
            if header == "content-disposition" && request.context.settings.get().is_some_and(may_download) {
                // A file name would let anyone pass the object off as another type of file.
                response = response.header(HeaderName::from_static(header), "attachment");
                continue;
            }
            let text = "Request specific response headers cannot be used for anonymous GET requests.";
            return Err(S3Error::with(Code::InvalidRequest, text));
        }
        response = response.header(HeaderName::from_static(header), value);
    }
    Ok(response)
}
