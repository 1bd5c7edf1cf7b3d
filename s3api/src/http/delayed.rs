//! Responses that start before their operation has finished.
//!
//! Copying or completing a large object can take longer than clients and proxies wait for the first byte. As AWS
//! documents, the server then sends `200`, keeps the connection alive with white space, and ends the body with the
//! result or an `<Error>`. SDKs expect this for these operations. An operation that succeeds or fails quickly has its
//! normal status.

use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use futures_core::Stream;
use futures_util::stream::unfold;
use tokio::time::timeout;

use super::error::S3Error;
use super::raw_body::RawBody;
use super::response::{Content, ResponseContext, S3Response};
use super::xml::DECLARATION;
use crate::error::StoreError;

/// The interval between keep-alive spaces. The AWS SDK for C++ aborts if it receives less than 1 byte/s for three
/// seconds.
const WHITE_SPACE_INTERVAL_MS: u64 = 1_000;

/// An operation in progress.
pub(super) type PendingOperation = Pin<Box<dyn Future<Output = Result<S3Response, S3Error>> + Send>>;

/// Returns the result of the operation or, if it takes longer than `wait`, a `200` response that streams the result
/// later.
pub(crate) async fn respond(
    mut operation: PendingOperation,
    raw_body: &RawBody,
    wait: Duration,
) -> Result<S3Response, S3Error> {
    loop {
        match timeout(wait, &mut operation).await {
            Ok(result) => return result,
            // Keep waiting, because many clients read nothing until they have sent the complete request.
            Err(_) if !raw_body.is_ended() => {}
            Err(_) => {
                return Ok(S3Response {
                    content: Content::Delayed(operation),
                    ..S3Response::xml(Bytes::new())
                });
            }
        }
    }
}

enum Stage {
    Begin(PendingOperation),
    Wait(PendingOperation),
    End,
}

/// Streams white space until the operation finishes, and then its document. The XML declaration is sent first, because
/// parsers reject white space before it.
pub(crate) fn document(
    operation: PendingOperation,
    context: ResponseContext,
) -> impl Stream<Item = Result<Bytes, StoreError>> + Send {
    unfold((Stage::Begin(operation), context), async |(stage, context)| {
        let (chunk, next) = match stage {
            Stage::Begin(operation) => (Bytes::from_static(DECLARATION.as_bytes()), Stage::Wait(operation)),
            Stage::Wait(mut operation) => {
                match timeout(Duration::from_millis(WHITE_SPACE_INTERVAL_MS), &mut operation).await {
                    Ok(result) => (final_document(result, &context), Stage::End),
                    Err(_) => (Bytes::from_static(b" "), Stage::Wait(operation)),
                }
            }
            Stage::End => return None,
        };
        Some((Ok(chunk), (next, context)))
    })
}

/// Logs the result, and returns its document without the XML declaration.
fn final_document(result: Result<S3Response, S3Error>, context: &ResponseContext) -> Bytes {
    context.report(&result);
    let document = match result {
        Ok(S3Response {
            content: Content::Short(document),
            ..
        }) => document,
        // Unreachable: every operation that can be delayed returns an XML document.
        Ok(_) => Bytes::new(),
        Err(error) => context.error(&error),
    };
    match document.strip_prefix(DECLARATION.as_bytes()) {
        Some(rest) => document.slice_ref(rest),
        None => document,
    }
}
