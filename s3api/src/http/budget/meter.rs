//! Charges the [budget](super) for reads whose size is not known in advance.
//!
//! A read starts without a reservation, so that small ones never wait. The store reports the data that it receives. If
//! the budget cannot cover that data, the read is dropped, waits for a larger reservation, and starts again.

use std::cell::RefCell;
use std::future::{poll_fn, ready};
use std::pin::pin;
use std::task::Poll;

use super::account::Account;
use super::pool::Reservation;
use super::{reserve, try_grow};
use crate::error::StoreError;

/// The memory that is charged per byte that a store receives. It covers the message, its decoded form, and its part of
/// the response.
const BYTES_PER_RECEIVED_BYTE: usize = 3;
/// The largest charge for one read. Stores bound their results, so a read that receives more has discarded the rest.
const READ_MAX_BYTES: usize = 12 << 20;
/// A read that starts again reserves this multiple of the charge at which it was dropped, unless that was its final
/// charge. Typically, it has received the first of three replies.
const RETRY_FACTOR: usize = 3;

/// The charges of one attempt.
struct Meter {
    account: Account,
    charged_bytes: usize,
    /// The charge at which the attempt is dropped even if the budget could cover it.
    limit_bytes: usize,
    reservation: Reservation,
    is_exceeded: bool,
    /// Whether the read has reported all its memory.
    is_final: bool,
}

tokio::task_local! {
    static METER: RefCell<Meter>;
}

/// Reports that the store has received data for the current request. `bytes` is called only if the request is metered.
///
/// If the server has no memory for the data, it drops the request's future at its next suspension, and repeats the call.
pub fn record_received(bytes: impl FnOnce() -> usize) {
    if METER.try_with(|_| ()).is_ok() {
        charge(bytes().saturating_mul(BYTES_PER_RECEIVED_BYTE));
    }
}

/// Suspends the current request if the server has no memory for its data, so that it does no further work before it is
/// dropped. A store calls this after it has received data without waiting.
pub async fn stop_if_exceeded() {
    unless_exceeded(ready(())).await;
}

/// Reports that the store has discarded the data of the current request, and is waiting for a change.
pub fn record_waiting() {
    let _ = METER.try_with(|meter| {
        let mut meter = meter.borrow_mut();
        (meter.charged_bytes, meter.reservation) = Default::default();
    });
}

/// Adds to the charge of the current read.
pub(crate) fn charge(bytes: usize) {
    let _ = METER.try_with(|meter| {
        let meter = &mut *meter.borrow_mut();
        meter.charged_bytes = meter.charged_bytes.saturating_add(bytes);
        meter.is_exceeded = meter.is_exceeded
            || meter.charged_bytes > meter.limit_bytes
            || !try_grow(&mut meter.reservation, meter.account, meter.charged_bytes.min(READ_MAX_BYTES));
    });
}

/// Adds the last charge of the current read, for a response that is larger than the received data. It returns only if the
/// read is within the budget, so that no response is built just to be dropped.
pub(crate) async fn charge_response(bytes: usize) {
    charge(bytes);
    let _ = METER.try_with(|meter| meter.borrow_mut().is_final = true);
    stop_if_exceeded().await;
}

/// Runs a read, restarting it whenever it runs out of memory, and returns its result with the memory that covers it.
///
/// `expected_bytes` is reserved in advance. It is then updated to the estimate for the next page of the same range.
pub(crate) async fn read<T, E: From<StoreError>, F: Future<Output = Result<T, E>>>(
    account: Account,
    expected_bytes: &mut usize,
    attempt: impl Fn() -> F,
) -> Result<(T, Reservation), E> {
    loop {
        let reservation = reserve(account, (*expected_bytes).min(READ_MAX_BYTES)).await?;
        let (result, meter) = run(&attempt, account, reservation, usize::MAX).await;
        if let Some(result) = result {
            *expected_bytes = meter.charged_bytes.saturating_add(meter.charged_bytes / 8);
            return Ok((result?, meter.reservation));
        }
        let known_bytes = meter.charged_bytes.max(*expected_bytes);
        *expected_bytes = if meter.is_final {
            known_bytes.saturating_add(known_bytes / 8)
        } else {
            known_bytes.saturating_mul(RETRY_FACTOR)
        };
    }
}

/// Like [`read`], for a read that returns a response, which is charged separately when it is sent.
pub(crate) async fn respond<T, E: From<StoreError>, F: Future<Output = Result<T, E>>>(
    account: Account,
    attempt: impl Fn() -> F,
) -> Result<T, E> {
    Ok(read(account, &mut 0, attempt).await?.0)
}

/// Runs a read once. Returns `None` if its charge exceeds `limit_bytes` or the free memory.
pub(crate) async fn try_read<F: Future>(
    account: Account,
    limit_bytes: usize,
    attempt: impl Fn() -> F,
) -> Option<(F::Output, Reservation)> {
    let (result, meter) = run(&attempt, account, Reservation::default(), limit_bytes).await;
    Some((result?, meter.reservation))
}

/// Wraps one of several concurrent parts of a read, so that it does not continue after another has exceeded the budget.
pub(crate) async fn unless_exceeded<F: Future>(part: F) -> F::Output {
    let mut part = pin!(part);
    poll_fn(|cx| if is_exceeded() { Poll::Pending } else { part.as_mut().poll(cx) }).await
}

async fn run<F: Future>(
    attempt: &impl Fn() -> F,
    account: Account,
    reservation: Reservation,
    limit_bytes: usize,
) -> (Option<F::Output>, Meter) {
    let meter = Meter { account, charged_bytes: 0, limit_bytes, reservation, is_exceeded: false, is_final: false };
    let mut work = pin!(attempt());
    // A complete result is dropped too. Otherwise a store that never suspends would never be limited.
    let checked = poll_fn(|cx| {
        let progress = work.as_mut().poll(cx);
        if is_exceeded() { Poll::Ready(None) } else { progress.map(Some) }
    });
    let mut scope = pin!(METER.scope(RefCell::new(meter), checked));
    let result = scope.as_mut().await;
    let meter = scope.take_value().expect("the scope keeps its value");
    (result, meter.into_inner())
}

fn is_exceeded() -> bool {
    METER.try_with(|meter| meter.borrow().is_exceeded).unwrap_or(false)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::time::Duration;

    use futures_util::future::join_all;
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn concurrent_reads_all_finish_and_hold_no_more_than_the_budget() {
        let held_mib = Cell::new(0);
        let peak_mib = Cell::new(0);
        let client = async |_| {
            let attempt = || async {
                record_received(|| 1 << 20);
                Ok::<_, StoreError>(())
            };
            let _memory = read(Account::default(), &mut 0, attempt).await.unwrap();
            held_mib.set(held_mib.get() + BYTES_PER_RECEIVED_BYTE);
            peak_mib.set(peak_mib.get().max(held_mib.get()));
            sleep(Duration::from_millis(10)).await;
            held_mib.set(held_mib.get() - BYTES_PER_RECEIVED_BYTE);
        };
        join_all((0..200).map(client)).await;
        assert!((12..=48).contains(&peak_mib.get()), "{}", peak_mib.get());
    }

    #[tokio::test]
    async fn parts_of_a_read_do_not_start_after_its_limit() {
        let started = Cell::new(0);
        let part = |_| {
            unless_exceeded(async {
                started.set(started.get() + 1);
                charge(1000);
            })
        };
        assert!(try_read(Account::default(), 2500, || join_all((0..10).map(part))).await.is_none());
        assert_eq!(started.get(), 3);
    }

    #[tokio::test]
    async fn response_is_built_only_if_it_fits() {
        for (limit_bytes, is_expected) in [(999, false), (1000, true)] {
            let is_built = Cell::new(false);
            let attempt = || async {
                charge_response(1000).await;
                is_built.set(true);
            };
            let result = try_read(Account::default(), limit_bytes, attempt).await;
            assert_eq!((result.is_some(), is_built.get()), (is_expected, is_expected));
        }
    }

    #[tokio::test]
    async fn waiting_releases_the_charge() {
        let attempt = || async {
            for _ in 0..10 {
                charge(1000);
                record_waiting();
            }
        };
        assert!(try_read(Account::default(), 1000, attempt).await.is_some());
    }
}
