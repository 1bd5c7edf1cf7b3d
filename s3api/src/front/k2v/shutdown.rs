//! Ends the waiting long polls of K2V when the server stops.

use std::time::Duration;

use tokio::sync::watch;

use super::input::poll_timeout;

/// Signals that the server is stopping.
pub(super) struct Shutdown(pub(super) watch::Receiver<bool>);

impl Shutdown {
    /// Runs a poll. At a shutdown, it starts again with the shortest timeout, because only a poll that has timed out
    /// shows that nothing has changed.
    pub(super) async fn poll<F: Future>(mut self, timeout: Duration, poll: impl Fn(Duration) -> F) -> F::Output {
        tokio::select! {
            biased;
            result = poll(timeout) => return result,
            _ = self.0.wait_for(|stopping| *stopping) => {}
        }
        poll(poll_timeout(Some(0))).await
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::time::Duration;

    use tokio::sync::watch;

    use super::Shutdown;

    #[tokio::test]
    async fn a_shutdown_repeats_a_poll_that_has_no_result_yet() {
        let (timeout, (_sender, stopping)) = (Duration::from_secs(300), watch::channel(true));
        let poll = |limit| async move { if limit == timeout { pending().await } else { limit } };
        assert_eq!(Shutdown(stopping).poll(timeout, poll).await, Duration::from_secs(1));
    }
}
