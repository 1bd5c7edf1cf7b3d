//! Builds a [`Body`] from the raw request body and the length and checksums that the headers declare.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures_core::Stream;
use hyper::header::{CONTENT_LENGTH, HeaderMap};
use tokio::time::{Sleep, sleep};

use super::chunked::{self, Trailers};
use super::{Payload, Trailer};
use crate::body::{Body, BodyItem, ByteSource, DeclaredChecksum, Expected};
use crate::checksum::Algorithm;
use crate::error::BodyError;
use crate::http::budget::document::{Buffer, Coverage};
use crate::http::error::{Code, S3Error};
use crate::http::form::{self, Form};
use crate::http::headers;
use crate::http::raw_body::RawBody;
use crate::object::PUT_MAX_BYTES;

/// The body of a request before an operation reads it.
pub(crate) struct UnreadBody {
    pub(crate) raw_body: RawBody,
    pub(crate) payload: Payload,
    /// The maximum time for which the client may send nothing.
    pub(crate) idle_timeout: Duration,
}

impl UnreadBody {
    /// Returns the body of an object or part, once there is memory to receive it. Its length must be declared, unless it
    /// is the file of a form.
    pub(crate) async fn into_sized_body(self, headers: &HeaderMap) -> Result<Body, S3Error> {
        let raw_body = self.raw_body.clone();
        let body = self.checked_body(headers)?;
        raw_body.reserve_memory(body.declared_size()).await?;
        Ok(body)
    }

    fn checked_body(self, headers: &HeaderMap) -> Result<Body, S3Error> {
        let is_file = matches!(self.payload, Payload::File(_));
        let body = self.body(headers)?;
        match body.declared_size() {
            None if is_file => Ok(body),
            None => Err(Code::MissingContentLength.into()),
            Some(size) if size > PUT_MAX_BYTES => {
                let limit = PUT_MAX_BYTES.to_string();
                Err(S3Error::new(Code::EntityTooLarge)
                    .field("ProposedSize", size.to_string())
                    .field("MaxSizeAllowed", limit))
            }
            Some(_) => Ok(body),
        }
    }

    /// Reads a whole document into memory. It and its parsed form count against the memory budget until the result is
    /// dropped.
    pub(crate) async fn document(self, headers: &HeaderMap, limit_bytes: u64) -> Result<Bytes, S3Error> {
        self.read_to_end(headers, limit_bytes, Coverage::Parsed).await
    }

    /// Like [`UnreadBody::document`], for any coverage.
    pub(crate) async fn read_to_end(
        self,
        headers: &HeaderMap,
        limit_bytes: u64,
        coverage: Coverage,
    ) -> Result<Bytes, S3Error> {
        let mut buffer = Buffer::new(self.raw_body.requester(), coverage);
        let too_large =
            || S3Error::new(Code::MaxMessageLengthExceeded).field("MaxMessageLengthBytes", limit_bytes.to_string());
        let mut body = self.body(headers)?;
        let size_max = body.declared_size().unwrap_or(limit_bytes);
        if size_max > limit_bytes {
            return Err(too_large());
        }
        let size_max = usize::try_from(size_max).map_err(|_| too_large())?;
        if body.declared_size().is_some() {
            buffer.grow(size_max).await?;
        }
        let mut received = 0;
        while let BodyItem::Data(chunk) = body.next().await? {
            received += chunk.len() as u64;
            if received > limit_bytes {
                return Err(too_large());
            }
            buffer.append(&chunk, size_max).await?;
        }
        Ok(buffer.into_bytes())
    }

    /// Reads a browser form up to its file.
    pub(crate) async fn form(self, headers: &HeaderMap) -> Result<Form, S3Error> {
        let boundary = form::boundary(headers)?;
        match self.payload {
            Payload::Unsigned => Form::read(&boundary, with_idle_timeout(self.raw_body, self.idle_timeout)).await,
            Payload::File(_) | Payload::Hash(_) | Payload::Chunks(..) => {
                Err(S3Error::not_implemented("A POST form with a payload hash or aws-chunked encoding"))
            }
        }
    }

    fn body(self, headers: &HeaderMap) -> Result<Body, S3Error> {
        let mut expected = Expected {
            size: integer_header(headers, CONTENT_LENGTH.as_str())?,
            md5: headers::content_md5(headers)?,
            ..Expected::default()
        };
        let raw_source = with_idle_timeout(self.raw_body, self.idle_timeout);
        let (source, trailers) = match self.payload {
            Payload::File(file) => (file.into_inner(), None),
            Payload::Unsigned => (raw_source, None),
            Payload::Hash(hash) => {
                expected.sha256 = Some(hash);
                (raw_source, None)
            }
            Payload::Chunks(signer, trailer) => {
                let size = integer_header(headers, "x-amz-decoded-content-length")?;
                expected.size = Some(size.ok_or(Code::MissingContentLength)?);
                let (source, trailers) = chunked::decode(raw_source, signer, trailer);
                (source, (trailer == Trailer::Present).then_some(trailers))
            }
        };
        expected.checksum = declared_checksum(headers, trailers)?;
        Ok(Body::new(source, expected).with_batch_hashing())
    }
}

fn with_idle_timeout(raw_body: RawBody, idle_timeout: Duration) -> ByteSource {
    Box::pin(TimedBody { raw_body, idle_timeout, idle_timer: None })
}

/// The checksum that the client declares, in a header or in a trailer.
fn declared_checksum(
    headers: &HeaderMap,
    trailers: Option<Trailers>,
) -> Result<Option<(Algorithm, DeclaredChecksum)>, S3Error> {
    if let Some(checksum) = headers::checksum(headers)? {
        return Ok(Some((checksum.algorithm(), DeclaredChecksum::Value(checksum))));
    }
    let trailer_name = headers::text(headers, "x-amz-trailer")?;
    let Some(name) = trailer_name else {
        return match headers::algorithm(headers, "x-amz-sdk-checksum-algorithm")? {
            Some(_) => Err(S3Error::with(
                Code::InvalidRequest,
                "x-amz-sdk-checksum-algorithm specified, but no corresponding x-amz-checksum-* or x-amz-trailer headers \
                 were found.",
            )),
            None => Ok(None),
        };
    };
    let algorithm = Algorithm::ALL.into_iter().find(|algorithm| algorithm.header().eq_ignore_ascii_case(name.trim()));
    let unsupported =
        || S3Error::with(Code::InvalidRequest, "The value specified in the x-amz-trailer header is not supported");
    let algorithm = algorithm.ok_or_else(unsupported)?;
    let read_trailer = move || {
        let trailers = trailers?;
        let trailers = trailers.lock();
        trailers.iter().find(|(name, _)| name == algorithm.header()).map(|(_, value)| value.clone())
    };
    Ok(Some((algorithm, DeclaredChecksum::Trailer(Box::new(read_trailer)))))
}

fn integer_header(headers: &HeaderMap, name: &str) -> Result<Option<u64>, S3Error> {
    let Some(text) = headers::text(headers, name)? else {
        return Ok(None);
    };
    let invalid = || S3Error::argument(name, text, format!("The {name} header must be a non-negative integer."));
    text.parse().map(Some).map_err(|_| invalid())
}

/// The raw bytes of a request body, with an idle timeout.
struct TimedBody {
    raw_body: RawBody,
    idle_timeout: Duration,
    idle_timer: Option<Pin<Box<Sleep>>>,
}

impl Stream for TimedBody {
    type Item = Result<Bytes, BodyError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        match self.raw_body.poll_chunk(cx) {
            Poll::Ready(chunk) => {
                self.idle_timer = None;
                Poll::Ready(chunk.map(|chunk| chunk.map_err(|error| body_error(&error))))
            }
            Poll::Pending => {
                let idle_timeout = self.idle_timeout;
                let idle_timer = self.idle_timer.get_or_insert_with(|| Box::pin(sleep(idle_timeout)));
                idle_timer.as_mut().poll(cx).map(|()| Some(Err(BodyError::TimedOut)))
            }
        }
    }
}

fn body_error(error: &hyper::Error) -> BodyError {
    if error.is_incomplete_message() { BodyError::Incomplete } else { BodyError::Disconnected(error.to_string()) }
}
