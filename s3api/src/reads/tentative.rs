//! Runs a read while the store confirms the cached keys, policies and buckets that authorise it.
//!
//! During a *tentative* attempt, a store may return expired values if it [requires](require) their confirmation. The
//! result of the attempt, even an error, is withheld until all confirmations have succeeded. If one fails, the attempt is
//! dropped, and the server repeats the request normally. Only requests that change nothing are attempted tentatively.

use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;

#[derive(Default)]
struct Attempt {
    is_tentative: bool,
    confirmations: Vec<BoxFuture<'static, bool>>,
    has_used_expired_values: bool,
}

tokio::task_local! {
    static ATTEMPT: RefCell<Attempt>;
}

impl Attempt {
    /// Ready with `false` as soon as a confirmation has failed, and with `true` while none is outstanding.
    fn poll_confirmations(&mut self, context: &mut Context<'_>) -> Poll<bool> {
        let mut has_failed = false;
        self.confirmations.retain_mut(|confirmation| {
            let progress = confirmation.poll_unpin(context);
            has_failed |= progress == Poll::Ready(false);
            progress.is_pending()
        });
        if has_failed || self.confirmations.is_empty() { Poll::Ready(!has_failed) } else { Poll::Pending }
    }
}

/// Runs a request, tentatively if `is_tentative` is set. Returns `None` if it must be repeated.
pub(crate) fn attempt<F: Future>(
    is_tentative: bool,
    mut request: Pin<&mut F>,
) -> impl Future<Output = Option<F::Output>> {
    // The result is boxed while it is withheld, so that it does not enlarge the future of every request.
    let mut withheld: Option<Box<F::Output>> = None;
    let run = poll_fn(move |context| {
        let progress = match withheld.take() {
            Some(result) => Poll::Ready(*result),
            None => request.as_mut().poll(context),
        };
        let confirmation = ATTEMPT.with(|attempt| attempt.borrow_mut().poll_confirmations(context));
        match (confirmation, progress) {
            (Poll::Ready(false), _) => Poll::Ready(None),
            (Poll::Ready(true), progress) => progress.map(Some),
            (Poll::Pending, Poll::Ready(result)) => {
                withheld = Some(Box::new(result));
                Poll::Pending
            }
            (Poll::Pending, Poll::Pending) => Poll::Pending,
        }
    });
    let attempt = Attempt { is_tentative, ..Attempt::default() };
    ATTEMPT.scope(RefCell::new(attempt), run)
}

/// Whether the current request may use expired values.
pub fn is_active() -> bool {
    let is_tentative = ATTEMPT.try_with(|attempt| attempt.borrow().is_tentative);
    is_tentative.unwrap_or(false)
}

/// Withholds the response until `confirmation` returns `true`. The attempt must be [active](is_active).
pub fn require(confirmation: BoxFuture<'static, bool>) {
    ATTEMPT.with(|attempt| {
        let mut attempt = attempt.borrow_mut();
        assert!(attempt.is_tentative, "only a tentative attempt can be repeated");
        attempt.has_used_expired_values = true;
        attempt.confirmations.push(confirmation);
    });
}

/// Makes the attempt an ordinary one, unless it has already used expired values. Returns whether it is still tentative.
pub(crate) fn end_if_unused() -> bool {
    let end = |attempt: &RefCell<Attempt>| {
        let mut attempt = attempt.borrow_mut();
        attempt.is_tentative = attempt.has_used_expired_values;
        attempt.is_tentative
    };
    ATTEMPT.try_with(end).unwrap_or(false)
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};
    use std::pin::pin;

    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn result_is_withheld_until_every_confirmation_has_succeeded() {
        for is_confirmed in [true, false] {
            let (sender, receiver) = oneshot::channel();
            let request = pin!(async {
                require(Box::pin(ready(true)));
                require(Box::pin(receiver.map(Result::unwrap)));
                "secret"
            });
            let mut attempt = pin!(attempt(true, request));
            assert_eq!(attempt.as_mut().now_or_never(), None);
            sender.send(is_confirmed).unwrap();
            assert_eq!(attempt.await, is_confirmed.then_some("secret"));
        }
    }

    #[tokio::test]
    async fn failed_confirmation_ends_the_attempt_at_once() {
        let request = pin!(async {
            require(Box::pin(pending()));
            require(Box::pin(ready(false)));
            pending::<()>().await;
        });
        assert_eq!(attempt(true, request).await, None);
    }

    #[tokio::test]
    async fn attempt_without_expired_values_becomes_ordinary() {
        let request = pin!(async { [is_active(), end_if_unused(), is_active()] });
        assert_eq!(attempt(true, request).await, Some([true, false, false]));
    }
}
