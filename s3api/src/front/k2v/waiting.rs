//! The wait of a K2V long poll, which also ends if its grant is [revoked](super::revocation) or the server stops.
//!
//! A poll carries the state that its client last saw: a causality *token* for an item, or a seen *marker* for a range.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use super::Backend;
use super::input::poll_timeout;
use super::revocation::Revocation;
use crate::bucket::BucketInfo;
use crate::error::StoreError;
use crate::http::budget::account::Account;
use crate::http::budget::pool::Reservation;
use crate::http::budget::{meter, transfer};
use crate::http::connection::now;
use crate::http::error::S3Error;
use crate::s3::request::S3Request;

/// The memory for each character of a token or a marker: its text, and the decoded copies in the store.
const BYTES_PER_TOKEN_CHARACTER: usize = 8;

/// Signals that the server is stopping.
pub(super) struct Shutdown(pub(super) watch::Receiver<bool>);

/// The wait of an authorised poll.
pub(super) struct Wait {
    shutdown: Shutdown,
    revocation: Revocation,
    account: Account,
    token_memory: Reservation,
}

impl Wait {
    /// Prepares the wait of a poll with this token or marker.
    pub(super) async fn new(
        server: &Arc<Backend>,
        request: &S3Request,
        bucket: &BucketInfo,
        token: &str,
        shutdown: Shutdown,
    ) -> Result<Wait, S3Error> {
        let requester = request.body.raw_body.requester();
        Ok(Wait {
            shutdown,
            account: requester.account,
            token_memory: transfer::reserve_for_poll(token.len() * BYTES_PER_TOKEN_CHARACTER, &requester).await?,
            revocation: Revocation::watch(server, request, bucket)?,
        })
    }

    /// Runs a poll of the store, and returns the change that it finds, with the memory that covers it.
    pub(super) async fn run<T, F: Future<Output = Result<Option<T>, StoreError>>>(
        &mut self,
        server: &Backend,
        timeout: Duration,
        poll: impl Fn(Duration) -> F,
    ) -> Result<Option<(T, Reservation)>, S3Error> {
        let poll = &poll;
        let account = self.account;
        let metered_poll = move |timeout: Duration| async move {
            let deadline = now() + timeout;
            let attempt = move || poll(deadline.saturating_duration_since(now()).max(poll_timeout(Some(0))));
            meter::read(account, &mut 0, attempt).await
        };
        let (change, memory) = tokio::select! {
            biased;
            result = self.shutdown.poll(timeout, metered_poll) => result?,
            error = self.revocation.occurred() => return Err(error),
        };
        let Some(change) = change else { return Ok(None) };
        self.revocation.check(server).await?;
        Ok(Some((change, memory)))
    }

    /// Ends the wait, and returns the memory for the token or marker.
    pub(super) fn into_token_memory(self) -> Reservation {
        self.token_memory
    }
}

impl Shutdown {
    /// Runs a poll. At a shutdown, the poll is restarted with the shortest timeout, because only a poll that has timed
    /// out shows that nothing has changed.
    async fn poll<F: Future>(&mut self, timeout: Duration, poll: impl Fn(Duration) -> F) -> F::Output {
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
        let timeout = Duration::from_secs(300);
        let (_sender, stopping) = watch::channel(true);
        let poll = |limit| async move { if limit == timeout { pending().await } else { limit } };
        assert_eq!(Shutdown(stopping).poll(timeout, poll).await, Duration::from_secs(1));
    }
}
