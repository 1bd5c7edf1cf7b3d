//! Response documents.

use std::fmt::{Display, Write as _};

use bytes::Bytes;

use crate::http::clock::{WallTime, iso_ms, push_iso};
use crate::http::error::S3Error;
use crate::object::{Etag, Timestamp};

/// The start of every document.
pub(in crate::http) const DECLARATION: &str = "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n";
const NAMESPACE: &str = "http://s3.amazonaws.com/doc/2006-03-01/";
/// The longest value in an error document. Errors repeat the client's input, which can be megabytes long.
pub(super) const ERROR_VALUE_MAX_BYTES: usize = 16 << 10;

/// A document under construction. Elements appear in the order of the calls.
pub(crate) struct Writer {
    root: &'static str,
    text: String,
}

impl Writer {
    /// Starts a document in the S3 namespace.
    pub(crate) fn new(root: &'static str) -> Writer {
        let text = format!("{DECLARATION}<{root} xmlns=\"{NAMESPACE}\">");
        Writer { root, text }
    }

    /// Starts a document that S3 sends without a namespace.
    pub(crate) fn without_namespace(root: &'static str) -> Writer {
        let text = format!("{DECLARATION}<{root}>");
        Writer { root, text }
    }

    /// Reserves capacity for `bytes` more bytes.
    pub(crate) fn reserve(&mut self, bytes: usize) {
        self.text.reserve(bytes);
    }

    /// Adds an element with the children that `content` writes.
    pub(crate) fn group(&mut self, name: &str, content: impl FnOnce(&mut Writer)) -> &mut Writer {
        self.text.extend(["<", name, ">"]);
        content(self);
        self.text.extend(["</", name, ">"]);
        self
    }

    /// Adds an element with escaped text.
    pub(crate) fn text(&mut self, name: &str, text: impl AsRef<str>) -> &mut Writer {
        self.group(name, |writer| push_escaped(&mut writer.text, text.as_ref(), "&apos;"))
    }

    /// Adds an element with escaped text, if there is any.
    pub(crate) fn optional(&mut self, name: &str, text: Option<impl AsRef<str>>) -> &mut Writer {
        match text {
            Some(text) => self.text(name, text),
            None => self,
        }
    }

    /// Adds an element with a number or a boolean.
    pub(crate) fn value(&mut self, name: &str, value: impl Display) -> &mut Writer {
        self.text(name, value.to_string())
    }

    /// Adds a timestamp, truncated to whole seconds like the `Last-Modified` header.
    pub(crate) fn time(&mut self, name: &str, time: Timestamp) -> &mut Writer {
        let time = WallTime::from_seconds(time.seconds().cast_signed());
        self.group(name, |writer| push_iso(&mut writer.text, time, ".000Z"))
    }

    /// Adds a timestamp with milliseconds.
    pub(crate) fn time_ms(&mut self, name: &str, time: Timestamp) -> &mut Writer {
        self.text(name, iso_ms(time))
    }

    /// Adds an `ETag` element. Its quotes are not escaped, because some clients extract the value without a parser.
    pub(crate) fn etag(&mut self, etag: &Etag) -> &mut Writer {
        self.group("ETag", |writer| writer.text.extend(["\"", etag.as_str(), "\""]))
    }

    /// Closes the root element and returns the document.
    pub(crate) fn finish(mut self) -> String {
        self.text.extend(["</", self.root, ">"]);
        self.text
    }
}

/// A document whose root element contains `content`, which must already be escaped.
pub(crate) fn document(root: &'static str, content: &str) -> String {
    let mut writer = Writer::new(root);
    writer.text.push_str(content);
    writer.finish()
}

/// Builds the XML document for an error.
pub(crate) fn error_document(error: &S3Error, resource: &str, request_id: &str) -> Bytes {
    let first = [("Code", error.code.name()), ("Message", error.message.as_ref())];
    let fields = error.fields.iter().map(|(name, value)| (*name, value.as_str()));
    let last = [("Resource", resource), ("RequestId", request_id)];
    let mut writer = Writer::without_namespace("Error");
    for (name, value) in first.into_iter().chain(fields).chain(last) {
        let value = &value[..value.floor_char_boundary(ERROR_VALUE_MAX_BYTES)];
        writer.group(name, |writer| push_escaped(&mut writer.text, value, "'"));
    }
    writer.finish().into()
}

/// Escapes text for use between tags.
pub(crate) fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    push_escaped(&mut escaped, text, "'");
    escaped
}

/// Appends escaped text. Like S3, it writes control characters as references: they are not allowed literally, and a
/// parser would turn a carriage return into a line feed.
fn push_escaped(document: &mut String, text: &str, apostrophe: &str) {
    let mut written = 0;
    for (offset, byte) in text.bytes().enumerate() {
        let entity = match byte {
            b'&' => Some("&amp;"),
            b'<' => Some("&lt;"),
            b'>' => Some("&gt;"),
            b'"' => Some("&quot;"),
            b'\'' => Some(apostrophe),
            0..=8 | 0xb..=0x1f => None,
            _ => continue,
        };
        document.push_str(&text[written..offset]);
        written = offset + 1;
        match entity {
            Some(entity) => document.push_str(entity),
            // Writing to a string cannot fail.
            None => write!(document, "&#x{byte:x};").unwrap_or_default(),
        }
    }
    document.push_str(&text[written..]);
}
