//! Responses that start before their operation has finished.
//!
//! Copying or completing a large object can take longer than clients and proxies wait for the first byte. As AWS
//! documents, the server then sends `200`, keeps the connection alive with white space, and ends the body with the
//! result or an `<Error>`. SDKs expect this for these operations. An operation that succeeds or fails quickly has its
//! normal status.
//!
//! SDKs read the version ID and the encryption of the new object only from the headers, never from trailers or the
//! body. A response therefore starts only once its operation has determined all headers.

use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use futures_core::Stream;
use futures_util::stream::unfold;
use hyper::header::HeaderMap;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until, timeout};

use super::connection::now;
use super::error::{Code, S3Error};
use super::response::{Content, ResponseContext, S3Response};
use super::xml::DECLARATION;
use crate::error::StoreError;
use crate::object::version::VERSION_ID;

/// The interval between keep-alive spaces. The AWS SDK for C++ aborts if it receives less than 1 byte/s for three
/// seconds.
const WHITE_SPACE_INTERVAL_MS: u64 = 1_000;

/// An operation in progress.
pub(super) type PendingOperation = Pin<Box<dyn Future<Output = Result<S3Response, S3Error>> + Send>>;

/// The handle with which an operation starts its response early.
#[derive(Clone)]
pub(crate) struct EarlyResponse {
    due: Instant,
    headers: mpsc::Sender<HeaderMap>,
}

impl EarlyResponse {
    /// Returns when the operation has become slow enough for its response to start.
    pub(crate) async fn until_due(&self) {
        sleep_until(self.due).await;
    }

    /// Starts the response. The operation must have read the request body, because many clients read nothing until they
    /// have sent all of it.
    pub(crate) fn start(self, headers: HeaderMap) {
        // Sending cannot fail while the request exists, because the receiver is dropped only together with it.
        let _ = self.headers.try_send(headers);
    }
}

/// Returns the result of the operation that `start` creates or, if that starts its response first, a `200` response
/// that streams the result later. The early response is due after `wait`.
pub(crate) async fn respond(
    wait: Duration,
    start: impl FnOnce(EarlyResponse) -> PendingOperation,
) -> Result<S3Response, S3Error> {
    let (sender, mut receiver) = mpsc::channel(1);
    let mut operation = start(EarlyResponse { due: now() + wait, headers: sender });
    let headers = tokio::select! {
        biased;
        result = &mut operation => return result,
        Some(headers) = receiver.recv() => headers,
    };
    let announced_version = headers.get(VERSION_ID).cloned();
    let verified_operation = async move {
        let response = operation.await?;
        if response.headers.get(VERSION_ID) != announced_version.as_ref() {
            let text = "The version ID in the headers of this response is not valid, because of a concurrent change to \
                        the object or the bucket. Retry the request.";
            return Err(S3Error::with(Code::SlowDown, text));
        }
        Ok(response)
    };
    Ok(S3Response { headers, content: Content::Delayed(Box::pin(verified_operation)), ..S3Response::xml(Bytes::new()) })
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
        Ok(S3Response { content: Content::Short(document), .. }) => document,
        // Unreachable: every operation that can be delayed returns an XML document.
        Ok(_) => Bytes::new(),
        Err(error) => context.error(&error),
    };
    match document.strip_prefix(DECLARATION.as_bytes()) {
        Some(rest) => document.slice_ref(rest),
        None => document,
    }
}
