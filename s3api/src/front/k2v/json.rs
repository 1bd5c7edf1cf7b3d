//! The JSON responses of K2V: items, errors, and documents that are sent while they are still being read from the
//! store.

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use hyper::header::{CONTENT_TYPE, HeaderName};
use hyper::{Method, StatusCode};
use serde::Serialize;

use crate::error::StoreError;
use crate::http::budget::account::{Account, Requester};
use crate::http::budget::client::Client;
use crate::http::budget::pool::Reservation;
use crate::http::budget::transfer;
use crate::http::error::{Code, S3Error};
use crate::http::response::{Content, ResponseContext, S3Response};
use crate::store::items::Item;

pub(super) const JSON: &str = "application/json";
/// A document is buffered up to this size before it is sent. A shorter document gets a `Content-Length`, and an error
/// status if it fails. The buffer is small because it is not charged to the memory budget while a page is read.
const CHUNK_BYTES: usize = 32 << 10;

/// A response that is produced incrementally.
pub(super) trait Document: Send + 'static {
    /// Appends the next fragment to `out`. Its reads are charged to `account`. Returns whether the document is complete.
    fn write_next(
        &mut self,
        account: Account,
        out: &mut Vec<u8>,
    ) -> impl Future<Output = Result<bool, StoreError>> + Send;
}

/// Writes an item of a range: its sort key, its causality token and its values.
pub(super) fn write_item(out: &mut Vec<u8>, sort_key: &str, item: &Item) {
    out.extend_from_slice(b"{\"sk\":");
    write(out, &sort_key);
    out.extend_from_slice(b",\"ct\":");
    write(out, &item.token);
    out.extend_from_slice(b",\"v\":");
    write_values(out, item);
    out.push(b'}');
}

/// Writes the values of an item in Base64, with `null` for a tombstone. Base64 needs no escapes, so it bypasses the
/// serialiser, which would examine and copy every character.
fn write_values(out: &mut Vec<u8>, item: &Item) {
    out.push(b'[');
    for (index, value) in item.values.iter().enumerate() {
        out.extend((index > 0).then_some(b','));
        match value {
            Some(value) => {
                out.push(b'"');
                base64_simd::STANDARD.encode_append(value, out);
                out.push(b'"');
            }
            None => out.extend_from_slice(b"null"),
        }
    }
    out.push(b']');
}

pub(super) fn values_response(item: &Item) -> S3Response {
    let mut out = Vec::new();
    write_values(&mut out, item);
    with_content(Content::Short(out.into()))
}

pub(super) fn write(out: &mut Vec<u8>, value: &impl Serialize) {
    serde_json::to_writer(out, value).expect("K2V documents have only strings as keys");
}

/// Writes the fields of a non-empty object, and leaves it open after the start of a further field that is an array.
pub(super) fn open_array_field(out: &mut Vec<u8>, object: &impl Serialize, name: &str) {
    write(out, object);
    out.pop();
    out.push(b',');
    write(out, &name);
    out.extend_from_slice(b":[");
}

pub(super) fn response(value: &impl Serialize) -> S3Response {
    let mut out = Vec::new();
    write(&mut out, value);
    with_content(Content::Short(out.into()))
}

/// Responds with a document of any length. If it fails after its first chunk, the response is aborted. `memory` covers
/// the document's state.
pub(super) async fn stream(
    mut document: impl Document,
    memory: Reservation,
    requester: Requester,
) -> Result<S3Response, S3Error> {
    let Requester { account, connection } = requester;
    let (first, is_complete) = next_chunk(&mut document, account).await?;
    if is_complete {
        return Ok(with_content(Content::Short(first)));
    }
    let client = Client::new(&connection);
    let rest = stream::try_unfold(Some((document, memory.held_by(&client))), move |state| async move {
        let Some((mut document, memory)) = state else {
            return Ok::<_, StoreError>(None);
        };
        let (chunk, is_complete) = next_chunk(&mut document, account).await?;
        Ok(Some((chunk, (!is_complete).then_some((document, memory)))))
    });
    let first = stream::iter([Ok(transfer::buffered(first, account, &client))]);
    let chunks = first.chain(rest.map_ok(move |chunk| transfer::buffered(chunk, account, &client)));
    Ok(with_content(Content::Chunked(Box::pin(chunks.try_flatten()))))
}

async fn next_chunk(document: &mut impl Document, account: Account) -> Result<(Bytes, bool), StoreError> {
    let mut out = Vec::new();
    let mut is_complete = false;
    while !is_complete && out.len() < CHUNK_BYTES {
        is_complete = document.write_next(account, &mut out).await?;
    }
    Ok((out.into(), is_complete))
}

fn with_content(content: Content) -> S3Response {
    let response = S3Response { content, ..S3Response::empty(StatusCode::OK) };
    response.header(CONTENT_TYPE, JSON)
}

/// Replaces the S3 error codes for which K2V has other names. The message stays.
pub(super) fn with_k2v_code(error: S3Error) -> S3Error {
    const RENAMED: [(Code, Code); 7] = [
        (Code::InvalidAccessKeyId, Code::AccessDenied),
        (Code::SignatureDoesNotMatch, Code::AccessDenied),
        (Code::XAmzContentSHA256Mismatch, Code::InvalidDigest),
        (Code::AccessForbidden, Code::InvalidRequest),
        (Code::BadRequest, Code::InvalidRequest),
        (Code::InvalidArgument, Code::InvalidRequest),
        (Code::InvalidURI, Code::InvalidRequest),
    ];
    let renamed = RENAMED.into_iter().find(|(s3, _)| *s3 == error.code);
    S3Error { code: renamed.map_or(error.code, |(_, k2v)| k2v), ..error }
}

pub(super) fn error(error: &S3Error, response_context: &ResponseContext, region: &str) -> S3Response {
    #[derive(Serialize)]
    struct Error<'e> {
        code: &'e str,
        message: &'e str,
        region: &'e str,
        path: &'e str,
    }
    let mut response =
        response(&Error { code: error.code.name(), message: &error.message, region, path: &response_context.resource });
    response.status = error.code.status();
    if response_context.method == Method::HEAD {
        response.content = Content::Absent(response.body_bytes());
    }
    for (name, value) in &error.headers {
        response = response.header(HeaderName::from_static(name), value);
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A document that fails after this many full chunks.
    struct FailingDocument(usize);

    impl Document for FailingDocument {
        async fn write_next(&mut self, _: Account, out: &mut Vec<u8>) -> Result<bool, StoreError> {
            self.0 = self.0.checked_sub(1).ok_or(StoreError::SlowDown)?;
            out.resize(CHUNK_BYTES, b' ');
            Ok(false)
        }
    }

    #[tokio::test]
    async fn failure_is_a_status_before_the_first_chunk_and_aborts_the_body_after_it() {
        let requester = Requester::for_test(Account::default());
        let stream = |document: FailingDocument| stream(document, Reservation::default(), requester.clone());
        assert_eq!(stream(FailingDocument(0)).await.err(), Some(Code::SlowDown.into()));
        let Content::Chunked(body) = stream(FailingDocument(2)).await.unwrap().content else {
            panic!("the response is not streamed");
        };
        let lengths: Vec<_> = body.map(|chunk| chunk.map(|chunk| chunk.len())).collect().await;
        assert_eq!(lengths, [Ok(CHUNK_BYTES), Ok(CHUNK_BYTES), Err(StoreError::SlowDown)]);
    }
}
