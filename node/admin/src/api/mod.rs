//! The admin API. [`routes`] declares its routes, and both listeners pass their requests to [`dispatch::dispatch`].

pub(crate) mod access;
pub(crate) mod actor;
pub(crate) mod arguments;
pub(crate) mod buckets;
pub(crate) mod dispatch;
mod macros;
mod openapi;
pub(crate) mod operations;
pub mod routes;
pub(crate) mod rules;
pub(crate) mod server;

use std::borrow::Cow;

use bytes::Bytes;
use hyper::{Response, StatusCode, header};
use percent_encoding::percent_decode_str;
use serde::Serialize;

use crate::error::AdminError;

/// Converts the result of a route to a JSON response.
pub(crate) fn response(result: Result<Bytes, AdminError>) -> Response<Bytes> {
    let (status, json) = match result {
        Ok(json) => (StatusCode::OK, json),
        Err(error) => {
            let status = StatusCode::from_u16(error.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
            (status, to_json(&error))
        }
    };
    let mut response = Response::new(json);
    *response.status_mut() = status;
    let json = header::HeaderValue::from_static("application/json");
    response.headers_mut().insert(header::CONTENT_TYPE, json);
    response
}

/// Percent-decodes a path segment.
fn percent_decode(segment: &str) -> Cow<'_, str> {
    percent_decode_str(segment).decode_utf8_lossy()
}

pub(crate) fn to_json(value: &impl Serialize) -> Bytes {
    let json = serde_json::to_vec(value);
    json.expect("the bodies of the admin API have only string keys").into()
}
