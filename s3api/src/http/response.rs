//! The response of an operation, and its conversion to an HTTP response.

use bytes::Bytes;
use futures_core::Stream;
use futures_util::StreamExt as _;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Empty, Full, StreamBody};
use hyper::body::Frame;
use hyper::header::{CONTENT_LENGTH, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use hyper::{Method, Response, StatusCode};
use tracing::{debug, error, warn};

use super::delayed::{self, PendingOperation};
use super::error::{Code, S3Error};
use super::request_log::RequestDetails;
use super::{misconfiguration, rejected_tokens, xml};
use crate::body::ByteStream;
use crate::error::StoreError;

/// The header with the ID that identifies a request in the log.
pub(super) const REQUEST_ID: &str = "x-amz-request-id";

/// The body of an HTTP response. An error in it aborts the connection.
pub(crate) type ResponseBody = UnsyncBoxBody<Bytes, StoreError>;

/// The successful result of an operation.
pub(crate) struct S3Response {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    pub(crate) content: Content,
}

/// The body of an [`S3Response`].
pub(crate) enum Content {
    /// No body, with a `Content-Length` of 0.
    Empty,
    /// No body, with the `Content-Length` that a GET would have. Used for HEAD.
    Absent(u64),
    /// A body that is held in memory.
    Short(Bytes),
    /// A streamed body of known length.
    Stream(ByteStream, u64),
    /// A streamed body of unknown length.
    Chunked(ByteStream),
    /// A document whose operation is still running. See [`delayed`].
    Delayed(PendingOperation),
}

/// The details of a request that error documents and log lines need.
pub(crate) struct ResponseContext {
    pub(crate) method: Method,
    /// The path of the request.
    pub(crate) resource: String,
    pub(crate) request_id: String,
    pub(crate) details: RequestDetails,
}

impl S3Response {
    /// Creates a response without a body.
    pub(crate) fn empty(status: StatusCode) -> S3Response {
        S3Response { status, headers: HeaderMap::new(), content: Content::Empty }
    }

    /// Creates a `200` response with an XML document.
    pub(crate) fn xml(document: impl Into<Bytes>) -> S3Response {
        let content = Content::Short(document.into());
        S3Response { status: StatusCode::OK, headers: HeaderMap::new(), content }
            .header(CONTENT_TYPE, "application/xml")
    }

    /// Sets a header. Non-ASCII characters are sent as UTF-8. If the value is not valid in a header, the header is
    /// omitted.
    #[must_use]
    pub(crate) fn header(mut self, name: HeaderName, value: impl AsRef<str>) -> S3Response {
        if let Ok(value) = HeaderValue::from_bytes(value.as_ref().as_bytes()) {
            self.headers.insert(name, value);
        }
        self
    }

    /// Sets a header if `value` is present.
    #[must_use]
    pub(crate) fn opt_header(self, name: HeaderName, value: Option<impl AsRef<str>>) -> S3Response {
        match value {
            Some(value) => self.header(name, value),
            None => self,
        }
    }

    /// The length of the body in bytes, or 0 if it is unknown.
    pub(crate) fn body_bytes(&self) -> u64 {
        match &self.content {
            Content::Empty | Content::Absent(_) | Content::Chunked(_) | Content::Delayed(_) => 0,
            Content::Short(bytes) => bytes.len() as u64,
            Content::Stream(_, length) => *length,
        }
    }

    fn into_response(self, context: ResponseContext) -> Response<ResponseBody> {
        let (length, body) = match self.content {
            Content::Empty => (Some(0), empty_body()),
            Content::Absent(length) => (Some(length), empty_body()),
            Content::Short(bytes) => (Some(bytes.len() as u64), buffered_body(bytes)),
            Content::Stream(stream, length) => (Some(length), streamed_body(stream)),
            Content::Chunked(stream) => (None, streamed_body(stream)),
            Content::Delayed(operation) => (None, streamed_body(delayed::document(operation, context))),
        };
        let mut response = Response::new(body);
        *response.status_mut() = self.status;
        *response.headers_mut() = self.headers;
        let omits_length = [StatusCode::NO_CONTENT, StatusCode::NOT_MODIFIED].contains(&self.status);
        if let Some(length) = length.filter(|_| !omits_length) {
            response.headers_mut().insert(CONTENT_LENGTH, length.into());
        }
        response
    }
}

/// Logs the result of an operation and converts it to an HTTP response.
pub(crate) fn respond(result: Result<S3Response, S3Error>, context: ResponseContext) -> Response<ResponseBody> {
    respond_with(result, context, error_response)
}

/// Like [`respond`], for an API with its own error format.
pub(crate) fn respond_with(
    result: Result<S3Response, S3Error>,
    context: ResponseContext,
    error_response: impl FnOnce(S3Error, &ResponseContext) -> S3Response,
) -> Response<ResponseBody> {
    context.report(&result);
    let request_id = HeaderValue::from_str(&context.request_id);
    let response = result.unwrap_or_else(|error| error_response(error, &context));
    let mut response = response.into_response(context);
    if let Ok(id) = request_id {
        response.headers_mut().insert(const { HeaderName::from_static(REQUEST_ID) }, id);
    }
    response
}

impl ResponseContext {
    /// Logs the outcome of the request.
    pub(crate) fn report(&self, result: &Result<S3Response, S3Error>) {
        let ResponseContext { method, resource, request_id, details } = self;
        if let Err(error) = result
            && error.code != Code::NotModified
        {
            details.record_error(error.code.name());
            misconfiguration::log(error, request_id, details.peer.address);
            rejected_tokens::log(error, request_id, details.peer.address);
        }
        match result {
            Ok(response) => {
                debug!(%request_id, %method, resource, status = response.status.as_u16(), "request completed")
            }
            Err(S3Error { code, detail: Some(detail), .. }) => {
                error!(%request_id, %method, resource, code = code.name(), detail, "request failed");
            }
            Err(error) => {
                debug!(%request_id, %method, resource, code = error.code.name(), message = %error.message, "request rejected");
            }
        }
    }

    /// Builds the XML error document for the client.
    pub(crate) fn error(&self, error: &S3Error) -> Bytes {
        xml::error_document(error, &self.resource, &self.request_id)
    }
}

fn error_response(error: S3Error, context: &ResponseContext) -> S3Response {
    let status = error.code.status();
    let omits_body = context.method == Method::HEAD || error.code == Code::NotModified;
    let mut response = if omits_body {
        S3Response::empty(status)
    } else {
        S3Response { status, ..S3Response::xml(context.error(&error)) }
    };
    for (name, value) in &error.headers {
        response = response.header(HeaderName::from_static(name), value);
    }
    response
}

/// Converts a chunk to a frame. A read error can only abort the connection, because the status has already been sent.
fn to_frame(item: Result<Bytes, StoreError>) -> Result<Frame<Bytes>, StoreError> {
    item.map(Frame::data).inspect_err(|error| warn!(%error, "response aborted while its body was being sent"))
}

fn streamed_body(stream: impl Stream<Item = Result<Bytes, StoreError>> + Send + 'static) -> ResponseBody {
    StreamBody::new(stream.map(to_frame)).boxed_unsync()
}

fn empty_body() -> ResponseBody {
    Empty::new().map_err(|never| match never {}).boxed_unsync()
}

fn buffered_body(bytes: Bytes) -> ResponseBody {
    Full::new(bytes).map_err(|never| match never {}).boxed_unsync()
}
