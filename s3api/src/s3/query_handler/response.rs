//! The results and errors of actions, and their XML documents.

use std::fmt::Display;

use hyper::StatusCode;
use hyper::header::CONTENT_TYPE;

use super::QueryService;
use crate::error::StoreError;
use crate::http::clock::{self, WallTime};
use crate::http::error::{Code, S3Error};
use crate::http::response::S3Response;
use crate::http::xml::escape;

/// A sequence of XML elements.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Xml(String);

/// The failure of an action.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueryError {
    /// The HTTP status.
    pub status: u16,
    /// The error code.
    pub code: &'static str,
    /// The message for the client.
    pub message: String,
    /// The error of the S3 server from which this one was converted. It has the details for the log.
    pub(crate) cause: Option<Box<S3Error>>,
}

/// Formats a time in milliseconds since the Unix epoch as ISO 8601, rounded down to a second.
pub fn iso_time(ms: u64) -> String {
    clock::iso(WallTime::from_seconds((ms / 1000).cast_signed()))
}

impl Xml {
    /// No elements.
    pub fn new() -> Xml {
        Xml::default()
    }

    /// Appends an element with text, which is escaped.
    #[must_use]
    pub fn text(self, name: &str, value: impl Display) -> Xml {
        self.element(name, Xml(escape(&value.to_string())))
    }

    /// Appends an element with children.
    #[must_use]
    pub fn element(mut self, name: &str, Xml(content): Xml) -> Xml {
        self.0.extend(["<", name, ">", &content, "</", name, ">"]);
        self
    }

    /// The text of the elements.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The response to `action`, whose result these elements are.
    pub(crate) fn into_response(self, service: QueryService, action: &str, request_id: &str) -> S3Response {
        let result = if self.0.is_empty() { self } else { Xml::new().element(&format!("{action}Result"), self) };
        let content = result.element("ResponseMetadata", Xml::new().text("RequestId", request_id));
        document(service, &format!("{action}Response"), &content)
    }
}

impl QueryError {
    /// An error with an HTTP status, a code and a message.
    pub fn new(status: u16, code: &'static str, message: impl Into<String>) -> QueryError {
        QueryError { status, code, message: message.into(), cause: None }
    }

    /// The error for a caller without permission.
    pub fn access_denied(message: impl Into<String>) -> QueryError {
        QueryError::new(403, "AccessDenied", message)
    }

    /// The error for a missing or invalid parameter.
    pub fn validation(message: impl Into<String>) -> QueryError {
        QueryError::new(400, "ValidationError", message)
    }

    pub(crate) fn into_response(self, service: QueryService, request_id: &str) -> S3Response {
        let error = Xml::new()
            .text("Type", if self.status < 500 { "Sender" } else { "Receiver" })
            .text("Code", self.code)
            .text("Message", self.message);
        let content = Xml::new().element("Error", error).text("RequestId", request_id);
        S3Response {
            status: StatusCode::from_u16(self.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR),
            ..document(service, "ErrorResponse", &content)
        }
    }
}

impl From<S3Error> for QueryError {
    fn from(error: S3Error) -> QueryError {
        let (status, code, message) = if [Code::InvalidAccessKeyId, Code::InvalidToken].contains(&error.code) {
            let message = "The security token included in the request is invalid.";
            (403, "InvalidClientTokenId", message)
        } else if error.code == Code::ExpiredToken {
            let message = "The security token included in the request is expired";
            (403, "ExpiredToken", message)
        } else {
            (error.code.status().as_u16(), error.code.name(), &*error.message)
        };
        let converted = QueryError::new(status, code, message);
        QueryError { cause: Some(Box::new(error)), ..converted }
    }
}

impl From<StoreError> for QueryError {
    fn from(error: StoreError) -> QueryError {
        S3Error::from(error).into()
    }
}

fn document(service: QueryService, root: &str, Xml(content): &Xml) -> S3Response {
    let namespace = match service {
        QueryService::Sts => "https://sts.amazonaws.com/doc/2011-06-15/",
        QueryService::Iam => "https://iam.amazonaws.com/doc/2010-05-08/",
    };
    S3Response::xml(format!("<{root} xmlns=\"{namespace}\">{content}</{root}>\n")).header(CONTENT_TYPE, "text/xml")
}
