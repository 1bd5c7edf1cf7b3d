//! Answers: what an operation returns, and how it becomes an HTTP response.

use bytes::Bytes;
use futures_core::Stream;
use futures_util::StreamExt as _;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Empty, Full, StreamBody};
use hyper::body::Frame;
use hyper::header::{CONTENT_LENGTH, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use hyper::{Method, Response, StatusCode};
use tracing::{debug, error, warn};

use super::fault::{Code, Fault};
use super::late::{self, Work};
use super::notes::Notes;
use super::xml;
use crate::body::ByteStream;
use crate::error::StoreError;

/// The header that names a request in the log.
pub(super) const REQUEST_ID: &str = "x-amz-request-id";

/// The body of a response; an error cuts the connection.
pub(crate) type ResponseBody = UnsyncBoxBody<Bytes, StoreError>;

/// What an operation answers.
pub(crate) struct Answer {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    pub(crate) content: Content,
}

/// The body of an answer.
pub(crate) enum Content {
    /// No body, and a length of nothing.
    Empty,
    /// No body, but the length that a body would have: the answer to HEAD.
    Absent(u64),
    /// A short body.
    Short(Bytes),
    /// A long body of known length.
    Stream(ByteStream, u64),
    /// A long body of unknown length.
    Chunked(ByteStream),
    /// A document that is still to come.
    Late(Work),
}

/// What is answered: for errors and for the log.
pub(crate) struct Occasion {
    pub(crate) method: Method,
    /// The path of the request.
    pub(crate) resource: String,
    pub(crate) request_id: String,
    pub(crate) notes: Notes,
}

impl Answer {
    /// An answer without a body.
    pub(crate) fn empty(status: StatusCode) -> Answer {
        Answer {
            status,
            headers: HeaderMap::new(),
            content: Content::Empty,
        }
    }

    /// An XML document.
    pub(crate) fn xml(document: impl Into<Bytes>) -> Answer {
        let content = Content::Short(document.into());
        Answer {
            status: StatusCode::OK,
            headers: HeaderMap::new(),
            content,
        }
        .header(CONTENT_TYPE, "application/xml")
    }

    /// The same answer with a header. Characters outside ASCII go out as UTF-8; what cannot be sent is left out.
    #[must_use]
    pub(crate) fn header(mut self, name: HeaderName, value: impl AsRef<str>) -> Answer {
        if let Ok(value) = HeaderValue::from_bytes(value.as_ref().as_bytes()) {
            self.headers.insert(name, value);
        }
        self
    }

    /// The same answer with a header, if there is a value for it.
    #[must_use]
    pub(crate) fn opt_header(self, name: HeaderName, value: Option<impl AsRef<str>>) -> Answer {
        match value {
            Some(value) => self.header(name, value),
            None => self,
        }
    }

    /// How long the body is, as far as that is known.
    pub(crate) fn body_bytes(&self) -> u64 {
        match &self.content {
            Content::Empty | Content::Absent(_) | Content::Chunked(_) | Content::Late(_) => 0,
            Content::Short(bytes) => bytes.len() as u64,
            Content::Stream(_, length) => *length,
        }
    }

    fn into_response(self, occasion: Occasion) -> Response<ResponseBody> {
        let (length, body) = match self.content {
            Content::Empty => (Some(0), empty()),
            Content::Absent(length) => (Some(length), empty()),
            Content::Short(bytes) => (Some(bytes.len() as u64), short(bytes)),
            Content::Stream(stream, length) => (Some(length), long(stream)),
            Content::Chunked(stream) => (None, long(stream)),
            Content::Late(work) => (None, long(late::document(work, occasion))),
        };
        let mut response = Response::new(body);
        *response.status_mut() = self.status;
        *response.headers_mut() = self.headers;
        let lengthless = [StatusCode::NO_CONTENT, StatusCode::NOT_MODIFIED].contains(&self.status);
        if let Some(length) = length.filter(|_| !lengthless) {
            response.headers_mut().insert(CONTENT_LENGTH, length.into());
        }
        response
    }
}

/// Makes the response to a request.
pub(crate) fn respond(result: Result<Answer, Fault>, occasion: Occasion) -> Response<ResponseBody> {
    respond_with(result, occasion, describe)
}

/// Like [`respond`], for an API with its own error format.
pub(crate) fn respond_with(
    result: Result<Answer, Fault>,
    occasion: Occasion,
    describe: impl FnOnce(Fault, &Occasion) -> Answer,
) -> Response<ResponseBody> {
    occasion.report(&result);
    let request_id = HeaderValue::from_str(&occasion.request_id);
    let answer = result.unwrap_or_else(|fault| describe(fault, &occasion));
    let mut response = answer.into_response(occasion);
    if let Ok(id) = request_id {
        response.headers_mut().insert(REQUEST_ID, id);
    }
    response
}

impl Occasion {
    /// Writes to the log what became of the request.
    pub(crate) fn report(&self, result: &Result<Answer, Fault>) {
        let Occasion {
            method,
            resource,
            request_id,
            notes,
        } = self;
        if let Err(fault) = result
            && fault.code != Code::NotModified
        {
            notes.error(fault.code.name());
        }
        match result {
            Ok(answer) => debug!(%request_id, %method, resource, status = answer.status.as_u16(), "answered"),
            Err(Fault {
                code,
                detail: Some(detail),
                ..
            }) => {
                error!(%request_id, %method, resource, code = code.name(), detail, "failed");
            }
            Err(fault) => {
                debug!(%request_id, %method, resource, code = fault.code.name(), message = %fault.message, "refused");
            }
        }
    }

    /// The document that tells the client of an error.
    pub(crate) fn error(&self, fault: &Fault) -> Bytes {
        xml::error(fault, &self.resource, &self.request_id)
    }
}

fn describe(fault: Fault, occasion: &Occasion) -> Answer {
    let status = fault.code.status();
    let bodiless = occasion.method == Method::HEAD || fault.code == Code::NotModified;
    let mut answer = if bodiless {
        Answer::empty(status)
    } else {
        Answer {
            status,
            ..Answer::xml(occasion.error(&fault))
        }
    };
    for (name, value) in &fault.headers {
        answer = answer.header(HeaderName::from_static(name), value);
    }
    answer
}

/// An object that cannot be read to its end cuts the connection: the status has been sent already.
fn send(item: Result<Bytes, StoreError>) -> Result<Frame<Bytes>, StoreError> {
    item.map(Frame::data)
        .inspect_err(|error| warn!(%error, "response aborted while its body was being sent"))
}

fn long(stream: impl Stream<Item = Result<Bytes, StoreError>> + Send + 'static) -> ResponseBody {
    StreamBody::new(stream.map(send)).boxed_unsync()
}

fn empty() -> ResponseBody {
    Empty::new().map_err(|never| match never {}).boxed_unsync()
}

fn short(bytes: Bytes) -> ResponseBody {
    Full::new(bytes).map_err(|never| match never {}).boxed_unsync()
}
