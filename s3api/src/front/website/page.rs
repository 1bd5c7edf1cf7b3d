//! HTML error pages, in the format of AWS.

use hyper::header::{CONTENT_TYPE, HeaderName};

use crate::http::error::S3Error;
use crate::http::response::{Content, S3Response};
use crate::http::xml::escape;

/// The error of a request and, if the website's error document could not be read either, that second error.
pub(super) struct Failure {
    pub(super) error: S3Error,
    pub(super) document: Option<S3Error>,
}

impl<T: Into<S3Error>> From<T> for Failure {
    fn from(error: T) -> Failure {
        Failure { error: error.into(), document: None }
    }
}

/// Builds an error page. `document` is the error from reading the website's custom error document, if that failed too.
pub(super) fn error_page(error: &S3Error, document: Option<&S3Error>, request_id: &str) -> S3Response {
    let status = error.code.status();
    let title = format!("{} {}", status.as_u16(), status.canonical_reason().unwrap_or("Error"));
    let document_section = document.map(|document| {
        let items = details_list(document, None);
        format!("<h3>An Error Occurred While Attempting to Retrieve a Custom Error Document</h3>\n{items}")
    });
    let page = format!(
        "<!DOCTYPE html>\n<html>\n<head><title>{title}</title></head>\n<body>\n<h1>{title}</h1>\n{}{}<hr>\n</body>\n</html>\n",
        details_list(error, Some(request_id)),
        document_section.unwrap_or_default()
    );
    let mut response = S3Response::empty(status)
        .header(CONTENT_TYPE, "text/html; charset=utf-8")
        .header(HeaderName::from_static("x-amz-error-code"), error.code.name())
        .header(HeaderName::from_static("x-amz-error-message"), &error.message);
    for (name, value) in &error.headers {
        response = response.header(HeaderName::from_static(name), value);
    }
    let content = Content::Short(page.into());
    S3Response { content, ..response }
}

/// The details of an error as an HTML list. They are escaped, because some come from the client.
fn details_list(error: &S3Error, request_id: Option<&str>) -> String {
    let first = [("Code", error.code.name()), ("Message", error.message.as_ref())];
    let fields = error.fields.iter().map(|(name, value)| (*name, value.as_str()));
    let last = request_id.map(|id| ("RequestId", id));
    let item = |(name, value): (&str, &str)| format!("<li>{name}: {}</li>\n", escape(value));
    let items: String = first.into_iter().chain(fields).chain(last).map(item).collect();
    format!("<ul>\n{items}</ul>\n")
}

/// Drops the body of an error page for a HEAD request, and keeps its length.
pub(super) fn without_body(response: S3Response) -> S3Response {
    if let Content::Short(text) = &response.content {
        let content = Content::Absent(text.len() as u64);
        return S3Response { content, ..response };
    }
    response
}
