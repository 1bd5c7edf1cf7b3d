//! Closes a connection when it times out, is evicted or is shut down.

use std::pin::Pin;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::{sleep, timeout};

use crate::http::connection::activity::Activity;
use crate::s3::config::S3ServerConfig;

/// How long the graceful shutdown of a connection that has timed out may take.
const TIMEOUT_GRACE_MS: u64 = 1_000;

/// How long an idle connection stays open at shutdown, which is longer than a round trip around the world.
///
/// A request that is in transit when the connection closes is lost, and its client cannot know whether it was executed.
/// Within this time, a busy client receives a response with `Connection: close` and moves elsewhere.
const IDLE_CLOSE_DELAY_MS: u64 = 500;

/// Runs a step that precedes the first request of a connection. Returns `None` if the connection must be closed
/// instead.
pub(super) async fn before_first_request<T>(
    step: impl Future<Output = T>,
    activity: &Activity,
    shutdown: impl Future<Output = ()>,
) -> Option<T> {
    tokio::select! {
        result = step => Some(result),
        // The timeout for the first request is already running.
        () = activity.timed_out() => None,
        () = activity.evicted() => None,
        () = async { shutdown.await; sleep(Duration::from_millis(IDLE_CLOSE_DELAY_MS)).await } => None,
    }
}

/// Why the server closes a connection.
enum Interruption {
    Eviction,
    Timeout,
    Shutdown,
}

/// Drives a connection of the HTTP library until it ends, times out, is evicted or is shut down.
pub(super) async fn supervise<C: Future>(
    mut connection: Pin<&mut C>,
    close_gracefully: impl FnOnce(Pin<&mut C>),
    config: &S3ServerConfig,
    activity: &Activity,
    shutdown: impl Future<Output = ()>,
) {
    // The set polls these conditions only when one of them wakes it, instead of for every request.
    let mut interruptions = FuturesUnordered::from_iter([async {
        tokio::select! {
            () = activity.evicted() => Interruption::Eviction,
            () = activity.timed_out() => Interruption::Timeout,
            () = shutdown => Interruption::Shutdown,
        }
    }]);
    let interruption = tokio::select! {
        // A connection error affects only that client, which sees it too, so it is not logged.
        _ = connection.as_mut() => return,
        Some(interruption) = interruptions.next() => interruption,
    };
    let grace_ms = match interruption {
        Interruption::Eviction => return,
        Interruption::Timeout => TIMEOUT_GRACE_MS,
        Interruption::Shutdown => {
            activity.close_gracefully();
            // HTTP/2 reports to the client which requests were accepted, so it needs no delay.
            let delay_ms = if activity.is_http2() { 0 } else { IDLE_CLOSE_DELAY_MS };
            let delay_ms = delay_ms.min(config.shutdown_grace_ms);
            if timeout(Duration::from_millis(delay_ms), connection.as_mut()).await.is_ok() {
                return;
            }
            config.shutdown_grace_ms - delay_ms
        }
    };
    close_gracefully(connection.as_mut());
    let _ = timeout(Duration::from_millis(grace_ms), connection).await;
}
