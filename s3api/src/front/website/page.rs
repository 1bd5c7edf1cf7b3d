//! The pages that tell people of errors, as AWS writes them.

use hyper::header::{CONTENT_TYPE, HeaderName};

use crate::http::answer::{Answer, Content};
use crate::http::fault::Fault;
use crate::http::xml::escape;

/// The page of an error; `document` is what went wrong with the website's own page for errors, if it has one.
pub(super) fn of(fault: &Fault, document: Option<&Fault>, request_id: &str) -> Answer {
    let status = fault.code.status();
    let title = format!("{} {}", status.as_u16(), status.canonical_reason().unwrap_or("Error"));
    let second = document.map(|document| {
        let items = items(document, None);
        format!("<h3>An Error Occurred While Attempting to Retrieve a Custom Error Document</h3>\n{items}")
    });
    let page = format!(
        "<!DOCTYPE html>\n<html>\n<head><title>{title}</title></head>\n<body>\n<h1>{title}</h1>\n{}{}<hr>\n</body>\n</html>\n",
        items(fault, Some(request_id)),
        second.unwrap_or_default()
    );
    let mut answer = Answer::empty(status)
        .header(CONTENT_TYPE, "text/html; charset=utf-8")
        .header(HeaderName::from_static("x-amz-error-code"), fault.code.name())
        .header(HeaderName::from_static("x-amz-error-message"), &fault.message);
    for (name, value) in &fault.headers {
        answer = answer.header(HeaderName::from_static(name), value);
    }
    let content = Content::Short(page.into());
    Answer { content, ..answer }
}

/// What is known of an error. Some of it is the client's text.
fn items(fault: &Fault, request_id: Option<&str>) -> String {
    let first = [("Code", fault.code.name()), ("Message", fault.message.as_ref())];
    let fields = fault.fields.iter().map(|(name, value)| (*name, value.as_str()));
    let last = request_id.map(|id| ("RequestId", id));
    let item = |(name, value): (&str, &str)| format!("<li>{name}: {}</li>\n", escape(value));
    let items: String = first.into_iter().chain(fields).chain(last).map(item).collect();
    format!("<ul>\n{items}</ul>\n")
}
