//! A parser for browser forms (`multipart/form-data`, RFC 7578): short fields, followed by a file that is streamed.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, Bytes, BytesMut};
use futures_core::Stream;
use futures_util::StreamExt as _;
use hyper::header::{CONTENT_TYPE, HeaderMap};
use memchr::memmem;

use super::error::{Code, S3Error};
use super::uri::decode_bytes;
use crate::body::ByteSource;
use crate::error::BodyError;

/// The maximum size of the body before the file.
pub(crate) const FIELDS_MAX_BYTES: usize = 20 << 10;
const LINE_END: &[u8] = b"\r\n";

/// The fields of a form, by lower-case name. The values of a repeated field are joined with commas, so that the policy
/// check and the operation cannot see different values.
pub(crate) type Fields = BTreeMap<String, String>;

/// A form whose fields have been read, and whose file has not.
pub(crate) struct Form {
    /// The fields before the file. Anything after the file is ignored.
    pub(crate) fields: Fields,
    /// The name of the file, without the directories that some browsers send. It is empty if the user selected no file,
    /// and `None` if the part has no `filename` parameter.
    pub(crate) file_name: Option<String>,
    /// The content of the file.
    pub(crate) file: ByteSource,
    /// The size of the body without the file's content, assuming that the file is the last part.
    pub(crate) overhead_bytes: usize,
}

/// Extracts the multipart boundary from the `Content-Type` header.
pub(crate) fn boundary(headers: &HeaderMap) -> Result<String, S3Error> {
    let not_a_form = || {
        let condition = "Bucket POST must be of the enclosure-type multipart/form-data";
        S3Error::failed_condition(condition)
    };
    let content_type = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let content_type = content_type.ok_or_else(not_a_form)?;
    let name = content_type.split(';').next().unwrap_or_default().trim();
    if !name.eq_ignore_ascii_case("multipart/form-data") {
        return Err(not_a_form());
    }
    let boundary = parameter(content_type, "boundary").filter(|boundary| !boundary.is_empty());
    boundary.ok_or_else(|| Code::MalformedPOSTRequest.into())
}

impl Form {
    /// Reads a form up to its file.
    pub(crate) async fn read(boundary: &str, source: ByteSource) -> Result<Form, S3Error> {
        let mut parts = PartReader {
            source,
            // A delimiter starts with a line break, except at the very start of the body. Prepend one to avoid the
            // special case.
            buffer: BytesMut::from(LINE_END),
            delimiter: [LINE_END, b"--", boundary.as_bytes()].concat(),
            consumed: 0,
            ended: false,
        };
        let delimiter = parts.delimiter.clone();
        let mut fields = Fields::new();
        parts.read_until(&delimiter).await?;
        loop {
            if parts.is_closing_delimiter().await? {
                return Err(Code::IncorrectNumberOfFilesInPostRequest.into());
            }
            let part_headers = into_text(parts.read_until(b"\r\n\r\n").await?)?;
            let disposition = part_headers.lines().find_map(|line| {
                let (name, value) = line.split_once(':')?;
                name.trim().eq_ignore_ascii_case("content-disposition").then_some(value)
            });
            let disposition = disposition.ok_or(Code::MalformedPOSTRequest)?;
            let name = parameter(disposition, "name").ok_or(Code::MalformedPOSTRequest)?.to_lowercase();
            if name == "file" {
                return Ok(Form {
                    fields,
                    file_name: file_name(disposition),
                    overhead_bytes: parts.consumed + delimiter.len() + b"--\r\n".len() - LINE_END.len(),
                    file: parts.boxed(),
                });
            }
            let value = into_text(parts.read_until(&delimiter).await?)?;
            let joined = fields.get(&name).map(|previous| format!("{previous},{value}"));
            fields.insert(name, joined.unwrap_or(value));
        }
    }
}

fn into_text(bytes: BytesMut) -> Result<String, S3Error> {
    String::from_utf8(bytes.into()).map_err(|_| Code::MalformedPOSTRequest.into())
}

/// Extracts the file name. Some libraries send a non-ASCII name as `filename*=CHARSET''PERCENT-ENCODED`.
fn file_name(disposition: &str) -> Option<String> {
    let encoded = parameter(disposition, "filename*").and_then(|encoded| {
        let (_, name) = encoded.split_once("''")?;
        String::from_utf8(decode_bytes(name)).ok()
    });
    let name = encoded.or_else(|| parameter(disposition, "filename"))?;
    name.rsplit(['/', '\\']).next().map(str::to_owned)
}

/// Extracts a parameter from a header value such as `form-data; name="key"`.
fn parameter(header: &str, parameter_name: &str) -> Option<String> {
    let (_, mut rest) = header.split_once(';')?;
    loop {
        let (name, value) = rest.split_once('=')?;
        let (value, after) = match value.trim_start().strip_prefix('"') {
            Some(quoted) => {
                let mut ends = quoted.match_indices('"').map(|(end, _)| end);
                let end = ends.find(|end| !quoted.get(..*end).is_some_and(|inside| inside.ends_with('\\')))?;
                (quoted.get(..end)?.replace("\\\"", "\""), quoted.get(end + 1..)?)
            }
            None => {
                let end = value.find(';').unwrap_or(value.len());
                (value.get(..end)?.trim().to_owned(), value.get(end..)?)
            }
        };
        if name.trim().eq_ignore_ascii_case(parameter_name) {
            return Some(value);
        }
        (_, rest) = after.split_once(';')?;
    }
}

/// Splits a body at its delimiters. As a `Stream`, it yields the rest of the current part.
struct PartReader {
    source: ByteSource,
    /// Input that has been received but not consumed.
    buffer: BytesMut,
    delimiter: Vec<u8>,
    /// The number of consumed bytes, including the prepended line break.
    consumed: usize,
    /// Whether the delimiter after the file was found.
    ended: bool,
}

impl PartReader {
    /// Consumes the input up to and including `end`, and returns the bytes before `end`.
    async fn read_until(&mut self, end: &[u8]) -> Result<BytesMut, S3Error> {
        let mut searched = 0;
        loop {
            let rest = self.buffer.get(searched..).unwrap_or_default();
            if let Some(position) = memmem::find(rest, end) {
                let chunk = self.buffer.split_to(searched + position);
                self.buffer.advance(end.len());
                self.consumed += chunk.len() + end.len();
                return Ok(chunk);
            }
            searched = self.buffer.len().saturating_sub(end.len() - 1);
            self.read_more().await?;
        }
    }

    /// Whether the delimiter that was just consumed closes the form.
    async fn is_closing_delimiter(&mut self) -> Result<bool, S3Error> {
        while self.buffer.len() < 2 {
            self.read_more().await?;
        }
        Ok(self.buffer.starts_with(b"--"))
    }

    /// Reads more input before the file, within [`FIELDS_MAX_BYTES`].
    async fn read_more(&mut self) -> Result<(), S3Error> {
        if self.consumed + self.buffer.len() > FIELDS_MAX_BYTES {
            return Err(Code::MaxPostPreDataLengthExceededError.into());
        }
        let chunk = self.source.next().await.ok_or(Code::MalformedPOSTRequest)??;
        self.buffer.extend_from_slice(&chunk);
        Ok(())
    }
}

impl Stream for PartReader {
    type Item = Result<Bytes, BodyError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            if self.ended {
                return Poll::Ready(None);
            }
            let position = memmem::find(&self.buffer, &self.delimiter);
            self.ended = position.is_some();
            // Bytes that could be the start of the delimiter stay buffered until more input arrives.
            let content_bytes = position.unwrap_or((self.buffer.len() + 1).saturating_sub(self.delimiter.len()));
            if content_bytes > 0 {
                return Poll::Ready(Some(Ok(self.buffer.split_to(content_bytes).freeze())));
            }
            if !self.ended {
                match ready!(self.source.as_mut().poll_next(cx)) {
                    Some(Ok(chunk)) => self.buffer.extend_from_slice(&chunk),
                    Some(Err(error)) => return Poll::Ready(Some(Err(error))),
                    None => return Poll::Ready(Some(Err(BodyError::Incomplete))),
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::stream::iter;
    use proptest::prelude::{any, prop_assert_eq, proptest};

    use super::*;

    async fn read(body: &[u8], step: usize) -> Result<(Fields, Option<String>, Vec<u8>), Code> {
        let chunks: Vec<_> = body.chunks(step).map(|chunk| Ok(Bytes::copy_from_slice(chunk))).collect();
        let form = Form::read("x-y", Box::pin(iter(chunks))).await.map_err(|error| error.code)?;
        let overhead = form.overhead_bytes;
        let mut file = form.file;
        let mut content = Vec::new();
        while let Some(chunk) = file.next().await {
            content.extend_from_slice(&chunk.map_err(|_| Code::IncompleteBody)?);
        }
        if body.ends_with(b"--\r\n") {
            assert_eq!(overhead + content.len(), body.len());
        }
        Ok((form.fields, form.file_name, content))
    }

    fn body(file: &[u8]) -> Vec<u8> {
        let start = "--x-y\r\nContent-Disposition: form-data; name=\"Key\"\r\n\r\na\r\n\r\nb\r\n--x-y\r\n\
                     content-disposition: form-data; name=\"file\"; filename=\"C:\\a\\b \\\"c\\\";.txt\"\r\n\
                     Content-Type: text/plain\r\n\r\n";
        [start.as_bytes(), file, b"\r\n--x-y--\r\n"].concat()
    }

    proptest! {
        /// The result must not depend on how the network splits the body.
        #[test]
        fn file_is_parsed_intact_however_the_body_is_split(file in any::<Vec<u8>>(), step in 1..99_usize) {
            let file = [b"\r\n--x-\r\n--", file.as_slice(), b"\r"].concat();
            let (fields, name, content) = futures_util::FutureExt::now_or_never(read(&body(&file), step)).unwrap().unwrap();
            prop_assert_eq!(fields, Fields::from([("key".to_owned(), "a\r\n\r\nb".to_owned())]));
            prop_assert_eq!(name.as_deref(), Some("b \"c\";.txt"));
            prop_assert_eq!(content, file);
        }
    }

    #[tokio::test]
    async fn truncated_malformed_and_oversized_forms_are_rejected() {
        let complete = body(b"hello");
        for end in 0..complete.len() - "--\r\n".len() {
            assert!(read(&complete[..end], 7).await.is_err(), "{end}");
        }
        assert_eq!(read(b"--x-y--", 9).await, Err(Code::IncorrectNumberOfFilesInPostRequest));
        assert_eq!(read(b"--x-y\r\nA: b\r\n\r\n", 9).await, Err(Code::MalformedPOSTRequest));
        let long = [b"--x-y\r\nContent-Disposition: form-data; name=a\r\n\r\n".as_slice(), &[b'a'; 30_000]].concat();
        assert_eq!(read(&long, 1000).await, Err(Code::MaxPostPreDataLengthExceededError));
    }

    #[test]
    fn parameters_are_found_with_and_without_quotes() {
        assert_eq!(parameter("a; b=c; d=\"e;f=g\" ; h = i", "h").as_deref(), Some("i"));
        assert_eq!(parameter("a; b=c; d=\"e;f=g\"", "D").as_deref(), Some("e;f=g"));
        assert_eq!(parameter("a; d=\"e;f=g\"", "f"), None);
        assert_eq!(parameter("a; b=\"c", "b"), None);
        let encoded = "form-data; name=\"file\"; filename*=utf-8''a%20%C3%A9";
        assert_eq!(file_name(encoded).as_deref(), Some("a \u{e9}"));
    }
}
