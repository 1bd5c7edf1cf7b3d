//! Reads the start of a download before its status is sent, so that a failure can still be reported as an S3 error.

use std::time::Duration;

use futures_util::{FutureExt as _, StreamExt as _, stream};
use tokio::time::timeout;

use super::response::Content;
use crate::body::ByteStream;
use crate::error::StoreError;

/// The longest delay of the response. A store sheds a request sooner.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// A body up to this size is sent from memory if it arrives in one chunk, which needs no further allocation.
const SHORT_MAX_BYTES: u64 = 16 << 10;

/// Waits for the first chunk of a body, and fails if that does. A later error can only abort the connection.
pub(crate) async fn await_first_chunk(mut body: ByteStream, length: u64) -> Result<Content, StoreError> {
    let first = match body.next().now_or_never() {
        Some(first) => first,
        None => match Box::pin(timeout(WAIT_MAX, body.next())).await {
            Ok(first) => first,
            Err(_) => return Ok(Content::Stream(body, length)),
        },
    };
    Ok(match first {
        Some(Err(error)) => return Err(error),
        Some(Ok(chunk)) if length <= SHORT_MAX_BYTES && chunk.len() as u64 == length => Content::Short(chunk),
        Some(first) => Content::Stream(Box::pin(stream::iter([first]).chain(body)), length),
        None => Content::Stream(Box::pin(stream::empty()), length),
    })
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_timely_failure_of_the_first_chunk_fails_the_response() {
        let data = Ok(Bytes::from("ab"));
        let rejection = Err(StoreError::SlowDown);
        let failure = Err(StoreError::Internal("lost".to_owned()));
        for (chunks, delay_s, is_rejected) in [
            (vec![rejection.clone()], 5, true),
            (vec![rejection.clone()], 20, false),
            (vec![data.clone(), rejection], 5, false),
            (vec![data.clone(), data], 0, false),
            (vec![failure], 5, true),
        ] {
            let body = stream::iter(chunks.clone()).then(move |chunk| async move {
                sleep(Duration::from_secs(delay_s)).await;
                chunk
            });
            match await_first_chunk(Box::pin(body), 4).await {
                Ok(Content::Stream(body, 4)) if !is_rejected => assert_eq!(body.collect::<Vec<_>>().await, chunks),
                result => assert!(is_rejected && result.err() == chunks[0].clone().err()),
            }
        }
    }
}
