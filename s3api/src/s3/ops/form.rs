//! PostObject: uploads from a browser form.
//!
//! The form's fields take the place of the headers of a PutObject, including the signature. After the form has been
//! authenticated, it is executed as a PutObject, and the response is converted into the one that the form requests.

use std::ops::RangeInclusive;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_core::Stream;
use hyper::header::{CONTENT_LENGTH, ETAG, HOST, HeaderMap, HeaderName, HeaderValue, LOCATION, REFERER, USER_AGENT};
use hyper::{StatusCode, Uri};
use trellis_locks::Mutex;

use super::response::object_url;
use crate::auth::Payload;
use crate::auth::form::{authenticate, missing};
use crate::auth::source::UnreadBody;
use crate::auth::token::SECURITY_TOKEN;
use crate::body::ByteSource;
use crate::bucket::{BucketName, Caller};
use crate::error::BodyError;
use crate::http::error::{Code, S3Error};
use crate::http::form::{FIELDS_MAX_BYTES, Fields};
use crate::http::headers;
use crate::http::response::S3Response;
use crate::http::uri::{Query, Target, encode};
use crate::http::xml::Writer;
use crate::object::{InvalidKey, ObjectKey};
use crate::routing::minio;
use crate::routing::operation::{Handler, Operation, Support};
use crate::routing::table::TABLE;
use crate::s3::context::FORWARDED_SCHEME;
use crate::s3::request::S3Request;
use crate::s3::server::ServerState;

/// The variable in a field that is replaced by the name of the uploaded file.
const FILE_NAME: &str = "${filename}";
/// The fields that become headers of the PutObject, in addition to those that start with `x-amz-`.
const HEADERS: [&str; 7] = [
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "content-md5",
    "content-type",
    "expires",
];
/// Fields that belong to the signature.
const SIGNATURE: [&str; 4] = ["x-amz-algorithm", "x-amz-credential", "x-amz-signature", SECURITY_TOKEN];

pub(crate) async fn handle(
    server: &ServerState,
    _: &'static Operation,
    mut request: S3Request,
) -> Result<S3Response, S3Error> {
    if request.caller != Caller::Anonymous {
        let text =
            "Only one auth mechanism allowed; sign a POST form with its fields, not with the Authorization header";
        return Err(S3Error::with(Code::InvalidArgument, text));
    }
    let bucket = request.target.bucket().cloned().ok_or(Code::InvalidURI)?;
    let raw_body = request.body.raw_body.clone();
    let idle_timeout = request.body.idle_timeout;
    let form = request.body.form(&request.headers).await?;
    let mut fields = form.fields;
    // Like S3, leave the variable as it is if the content comes from a plain field and not from a file input.
    if let Some(name) = &form.file_name {
        substitute_file_name(&mut fields, name)?;
    }
    // The form's policy is evaluated against the bucket that the request addresses.
    fields.insert("bucket".to_owned(), bucket.to_string());
    let key = ObjectKey::parse(fields.get("key").cloned().unwrap_or_default());
    let key = key.map_err(|invalid| match invalid {
        InvalidKey::Empty if fields.contains_key("key") => {
            S3Error::argument("key", "", "User key must have a length greater than 0.")
        }
        InvalidKey::Empty => missing("key"),
        InvalidKey::TooLong => Code::KeyTooLongError.into(),
    })?;
    let region = &server.config.region;
    let now = (server.config.clock)();
    let signed = authenticate(&fields, region, now, |key, token| server.verifier(key, token)).await?;
    let parent = server.rate_limit_parent(&signed.caller, signed.credential.as_ref()).await?;
    let rates = &server.config.rates;
    let rate_limited_caller = parent.as_ref().unwrap_or(&signed.caller);
    rates.admit(rate_limited_caller, signed.credential.as_ref(), &request.headers, &raw_body).await?;

    let length =
        headers::text(&request.headers, CONTENT_LENGTH.as_str())?.and_then(|length| length.parse::<u64>().ok());
    let size_error = Arc::new(OnceLock::new());
    let file = FileStream {
        content: form.file,
        sizes: signed.sizes,
        received: 0,
        declared_size: length.and_then(|length| length.checked_sub(form.overhead_bytes as u64)),
        size_error: Arc::clone(&size_error),
    };
    let location = object_url(server, &request.headers, raw_body.details.peer.secure, &bucket, &key);
    request.headers = as_headers(&fields, &request.headers)?;
    request.query = Query::default();
    request.target = Target::Object(bucket.clone(), key.clone());
    request.caller = signed.caller;
    request.credential = signed.credential;
    request.identity = signed.identity;
    raw_body.details.record_request(&request.target, &request.caller);
    raw_body.details.record_signer(request.credential.as_ref(), signed.session.as_ref());
    request.body = UnreadBody { raw_body, payload: Payload::File(Mutex::new(Box::pin(file))), idle_timeout };
    let put = TABLE.iter().find(|row| row.support == Support::Full(Handler::PutObject));
    let result = Box::pin(super::run(server, put.ok_or(Code::InternalError)?, request)).await;
    let response = result.map_err(|error| size_error.get().cloned().unwrap_or(error))?;
    Ok(form_response(response, &fields, &bucket, &key, location))
}

/// Substitutes the file name in all fields. The size limit of the fields is checked for the result before any memory is
/// allocated for it.
fn substitute_file_name(fields: &mut Fields, name: &str) -> Result<(), S3Error> {
    let length = |value: &String| {
        let occurrences = value.matches(FILE_NAME).count();
        value.len() - occurrences * FILE_NAME.len() + occurrences * name.len()
    };
    if fields.values().map(length).sum::<usize>() > FIELDS_MAX_BYTES {
        return Err(Code::MaxPostPreDataLengthExceededError.into());
    }
    for value in fields.values_mut() {
        *value = value.replace(FILE_NAME, name);
    }
    Ok(())
}

/// The headers of the equivalent PutObject. Object headers of the POST request itself are ignored, because the form's
/// policy does not cover them.
fn as_headers(fields: &Fields, request_headers: &HeaderMap) -> Result<HeaderMap, S3Error> {
    let retained = [HOST, REFERER, USER_AGENT, HeaderName::from_static(FORWARDED_SCHEME)].into_iter();
    let mut headers: HeaderMap =
        retained.filter_map(|name| Some((name.clone(), request_headers.get(&name)?.clone()))).collect();
    for (name, value) in fields {
        let (header, value) = match name.as_str() {
            "acl" => ("x-amz-acl", value.clone()),
            "tagging" => ("x-amz-tagging", super::tagging::parse_document(value.as_bytes())?.encode()),
            name if name.starts_with(minio::HEADER_PREFIX) => return Err(minio::unsupported_header(name)),
            name if HEADERS.contains(&name) => (name, value.clone()),
            name if name.starts_with("x-amz-") && !SIGNATURE.contains(&name) => (name, value.clone()),
            _ => continue,
        };
        let invalid = || {
            S3Error::argument(name, &value, "The form field contains characters that are not valid in an HTTP header.")
        };
        let header = HeaderName::try_from(header).map_err(|_| invalid())?;
        headers.insert(header, HeaderValue::from_bytes(value.as_bytes()).map_err(|_| invalid())?);
    }
    Ok(headers)
}

/// Converts the PutObject response into the redirect or the status that the form requests.
fn form_response(
    put: S3Response,
    fields: &Fields,
    bucket: &BucketName,
    key: &ObjectKey,
    location: String,
) -> S3Response {
    let etag = put.headers.get(ETAG).and_then(|tag| tag.to_str().ok()).unwrap_or_default().to_owned();
    let redirect = fields.get("success_action_redirect").or(fields.get("redirect"));
    if let Some(url) = redirect.and_then(|url| redirect_url(url, bucket, key, &etag)) {
        let status = StatusCode::SEE_OTHER;
        return S3Response { status, ..put }.header(LOCATION, url);
    }
    let response = match fields.get("success_action_status").map(String::as_str) {
        Some("200") => put,
        Some("201") => {
            let mut writer = Writer::without_namespace("PostResponse");
            writer
                .text("Location", &location)
                .text("Bucket", bucket.as_str())
                .text("Key", key.as_str())
                .text("ETag", &etag);
            let mut headers = put.headers;
            let response = S3Response::xml(writer.finish());
            headers.extend(response.headers);
            S3Response { status: StatusCode::CREATED, headers, content: response.content }
        }
        _ => S3Response { status: StatusCode::NO_CONTENT, ..put },
    };
    response.header(LOCATION, location)
}

/// Appends the bucket, key and ETag to a redirect URL. Returns `None`, so that the field is ignored, unless it is an
/// absolute HTTP or HTTPS URL.
fn redirect_url(url: &str, bucket: &BucketName, key: &ObjectKey, etag: &str) -> Option<String> {
    let uri: Uri = url.parse().ok()?;
    uri.host().filter(|_| ["http", "https"].contains(&uri.scheme_str().unwrap_or_default()))?;
    let encoded = |text: &str| encode(text.as_bytes(), b"");
    let (url, fragment) = url.split_once('#').map_or((url, None), |(url, fragment)| (url, Some(fragment)));
    let separator = if uri.query().is_some() { '&' } else { '?' };
    let result = format!("bucket={bucket}&key={}&etag={}", encoded(key.as_str()), encoded(etag));
    let fragment = fragment.map_or_else(String::new, |fragment| format!("#{fragment}"));
    Some(format!("{url}{separator}{result}{fragment}"))
}

/// The file in a form. The stream fails as soon as its size is known to be outside the range that the policy allows.
struct FileStream {
    content: ByteSource,
    sizes: RangeInclusive<u64>,
    received: u64,
    /// The file's size, assuming that no field follows it in the form.
    declared_size: Option<u64>,
    /// The S3 error to return instead of the generic body error.
    size_error: Arc<OnceLock<S3Error>>,
}

impl FileStream {
    fn reject(&self, code: Code, limit: (&'static str, u64)) -> BodyError {
        let size = self.declared_size.unwrap_or(self.received).to_string();
        let error = S3Error::new(code).field("ProposedSize", size).field(limit.0, limit.1.to_string());
        // The body ends with its first error, so this is set at most once.
        let _ = self.size_error.set(error);
        BodyError::TooLarge
    }
}

impl Stream for FileStream {
    type Item = Result<Bytes, BodyError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let chunk = ready!(self.content.as_mut().poll_next(cx));
        let min = *self.sizes.start();
        let max = *self.sizes.end();
        self.received += chunk.as_ref().map_or(0, |chunk| chunk.as_ref().map_or(0, |chunk| chunk.len() as u64));
        Poll::Ready(match chunk {
            Some(Ok(_)) if self.received > max => Some(Err(self.reject(Code::EntityTooLarge, ("MaxSizeAllowed", max)))),
            None if self.received < min => Some(Err(self.reject(Code::EntityTooSmall, ("MinSizeAllowed", min)))),
            chunk => chunk,
        })
    }
}
