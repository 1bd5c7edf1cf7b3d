//! Loom's replacements for `trellis_env::sync`, including a `Notify` that gives only tokio's documented guarantees.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

pub(crate) use loom::sync::atomic::{AtomicU64, Ordering};
pub(crate) use loom::sync::{Arc, MutexGuard, RwLockReadGuard, RwLockWriteGuard};
pub(crate) use loom::thread_local;

#[derive(Debug, Default)]
pub(crate) struct Mutex<T>(loom::sync::Mutex<T>);

impl<T> Mutex<T> {
    pub(crate) fn new(value: T) -> Self {
        Mutex(loom::sync::Mutex::new(value))
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, T> {
        self.0.lock().unwrap()
    }
}

#[derive(Debug, Default)]
pub(crate) struct RwLock<T>(loom::sync::RwLock<T>);

impl<T> RwLock<T> {
    pub(crate) fn new(value: T) -> Self {
        RwLock(loom::sync::RwLock::new(value))
    }

    pub(crate) fn read(&self) -> RwLockReadGuard<'_, T> {
        self.0.read().unwrap()
    }

    pub(crate) fn write(&self) -> RwLockWriteGuard<'_, T> {
        self.0.write().unwrap()
    }
}

/// A condition variable whose timeouts expire immediately if they are zero, and otherwise never, so that they cannot
/// hide a missed wake-up.
#[derive(Debug, Default)]
pub(crate) struct Condvar(loom::sync::Condvar);

impl Condvar {
    pub(crate) fn new() -> Self {
        Condvar::default()
    }

    pub(crate) fn notify_one(&self) {
        self.0.notify_one();
    }

    pub(crate) fn notify_all(&self) {
        self.0.notify_all();
    }

    pub(crate) fn wait<'a, T>(&self, guard: MutexGuard<'a, T>) -> MutexGuard<'a, T> {
        self.0.wait(guard).unwrap()
    }

    pub(crate) fn wait_timeout<'a, T>(&self, guard: MutexGuard<'a, T>, time: Duration) -> MutexGuard<'a, T> {
        let mut is_first = true;
        self.wait_timeout_while(guard, time, |_| std::mem::take(&mut is_first))
    }

    pub(crate) fn wait_timeout_while<'a, T>(
        &self,
        mut guard: MutexGuard<'a, T>,
        time: Duration,
        mut should_wait: impl FnMut(&mut T) -> bool,
    ) -> MutexGuard<'a, T> {
        while !time.is_zero() && should_wait(&mut guard) {
            guard = self.wait(guard);
        }
        guard
    }
}

/// A model of tokio's `Notify`. A [`Notified`] observes every call of `notify_waiters` after its creation.
#[derive(Debug, Default)]
pub(crate) struct Notify(Mutex<NotifyState>);

#[derive(Debug, Default)]
struct NotifyState {
    /// The number of calls of `notify_waiters`.
    count: u64,
    /// Whether a call of `notify_one` has not been consumed yet.
    has_permit: bool,
    wakers: Vec<Waker>,
}

pub(crate) struct Notified<'a> {
    notify: &'a Notify,
    created_at: u64,
}

impl Notify {
    pub(crate) fn new() -> Self {
        Notify::default()
    }

    pub(crate) fn notify_waiters(&self) {
        self.update_and_wake(|state| state.count += 1);
    }

    /// Stores a permit and wakes the waiter. This model is correct only if there is at most one waiter at a time.
    pub(crate) fn notify_one(&self) {
        self.update_and_wake(|state| state.has_permit = true);
    }

    pub(crate) fn notified(&self) -> Notified<'_> {
        let created_at = self.0.lock().count;
        Notified { notify: self, created_at }
    }

    fn update_and_wake(&self, update: impl FnOnce(&mut NotifyState)) {
        let wakers = {
            let mut state = self.0.lock();
            update(&mut state);
            std::mem::take(&mut state.wakers)
        };
        wakers.into_iter().for_each(Waker::wake);
    }
}

impl Notified<'_> {
    pub(crate) fn enable(self: Pin<&mut Self>) -> bool {
        self.notify.0.lock().count != self.created_at
    }
}

impl Future for Notified<'_> {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let mut state = self.notify.0.lock();
        if state.count != self.created_at || std::mem::take(&mut state.has_permit) {
            return Poll::Ready(());
        }
        state.wakers.push(context.waker().clone());
        Poll::Pending
    }
}

pub(crate) mod oneshot {
    //! A model of tokio's `oneshot` channel.

    use std::future::Future;
    use std::pin::Pin;
    use std::sync::Arc;
    use std::task::{Context, Poll, Waker};

    use super::Mutex;

    enum Slot<T> {
        Empty(Option<Waker>),
        Filled(T),
        Closed,
    }

    pub(crate) struct Sender<T>(Arc<Mutex<Slot<T>>>);

    pub(crate) struct Receiver<T>(Arc<Mutex<Slot<T>>>);

    pub(crate) fn channel<T>() -> (Sender<T>, Receiver<T>) {
        let value = Arc::new(Mutex::new(Slot::Empty(None)));
        (Sender(value.clone()), Receiver(value))
    }

    impl<T> Sender<T> {
        pub(crate) fn send(self, value: T) -> Result<(), T> {
            self.resolve(Slot::Filled(value));
            Ok(())
        }

        fn resolve(&self, value: Slot<T>) {
            let mut slot = self.0.lock();
            let Slot::Empty(waker) = &mut *slot else { return };
            let waker = waker.take();
            *slot = value;
            drop(slot);
            waker.into_iter().for_each(Waker::wake);
        }
    }

    impl<T> Drop for Sender<T> {
        fn drop(&mut self) {
            self.resolve(Slot::Closed);
        }
    }

    impl<T> Future for Receiver<T> {
        type Output = Result<T, ()>;

        fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
            let mut slot = self.0.lock();
            match std::mem::replace(&mut *slot, Slot::Closed) {
                Slot::Empty(_) => {
                    *slot = Slot::Empty(Some(context.waker().clone()));
                    Poll::Pending
                }
                Slot::Filled(value) => Poll::Ready(Ok(value)),
                Slot::Closed => Poll::Ready(Err(())),
            }
        }
    }
}
