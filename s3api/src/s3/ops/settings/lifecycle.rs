//! The lifecycle configuration of a bucket.

use hyper::StatusCode;
use hyper::header::HeaderName;

use crate::http::error::{Code, S3Error};
use crate::http::response::S3Response;
use crate::http::uri::encode;
use crate::http::{clock, headers};
use crate::object::{Metadata, ObjectInfo, ObjectKey, Timestamp};
use crate::routing::headers::TRANSITION_SIZE;
use crate::routing::operation::Operation;
use crate::s3::ops::required_grant;
use crate::s3::request::S3Request;
use crate::s3::server::ServerState;
use crate::settings::lifecycle::{self, DAY_MS, MinimumSize, Subject};
use crate::settings::{Setting, Settings, SettingsChange};
use crate::tags::Tags;

pub(crate) const EXPIRATION: &str = "x-amz-expiration";

/// Adds `x-amz-expiration` if a lifecycle rule of the bucket will expire the object.
pub(crate) fn with_expiration(
    response: S3Response,
    settings: &Settings,
    key: &ObjectKey,
    info: &ObjectInfo,
) -> S3Response {
    let header = expiration(settings, key, (info.size, info.modified, &info.metadata));
    response.opt_header(const { HeaderName::from_static(EXPIRATION) }, header)
}

/// The value of `x-amz-expiration` for an object with this size, modification time and metadata.
pub(crate) fn expiration(
    settings: &Settings,
    key: &ObjectKey,
    (size, modified, metadata): (u64, Timestamp, &Metadata),
) -> Option<String> {
    let rules = settings.lifecycle()?;
    let subject = Subject::Object { key: key.as_str(), size, modified, tags: &Tags::from_metadata(metadata) };
    let (expiration, rule) = rules.expiration_time(subject, DAY_MS)?;
    let id = encode(rule.id.as_bytes(), b"");
    Some(format!("expiry-date=\"{}\", rule-id=\"{id}\"", clock::http(expiration)))
}

pub(crate) async fn handle(
    server: &ServerState,
    operation: &'static Operation,
    request: S3Request,
) -> Result<S3Response, S3Error> {
    let bucket = request.authorize(server, required_grant(operation)).await?;
    let with_size = |response: S3Response, size: MinimumSize| {
        response.header(HeaderName::from_static(TRANSITION_SIZE), size.name())
    };
    if operation.method == "GET" {
        let settings = server.store.settings(&bucket).await?;
        let text = settings.get(Setting::Lifecycle).ok_or(Code::NoSuchLifecycleConfiguration)?;
        let (document, size) = MinimumSize::split(text);
        return Ok(with_size(S3Response::xml(document.to_owned()), size));
    }
    let origin = request.origin()?;
    let (document, response) = if operation.method == "DELETE" {
        (None, S3Response::empty(StatusCode::NO_CONTENT))
    } else {
        let size = headers::text(&request.headers, TRANSITION_SIZE)?.map(MinimumSize::parse);
        let size = size.transpose()?.unwrap_or_default();
        let document = request.body.document(&request.headers, server.config.xml_max_bytes).await?;
        let stored = size.append_to(lifecycle::accept(&document)?);
        (Some(stored), with_size(S3Response::empty(StatusCode::OK), size))
    };
    let change = SettingsChange::from([(Setting::Lifecycle, document)]);
    server.store.change_settings(&origin, &bucket, change).await?;
    Ok(response)
}
