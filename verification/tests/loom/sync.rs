//! Loom's twins of what `trellis_node::sync` has, and a `Notify` that promises no more than tokio's documentation does.

use std::future::Future;
use std::pin::Pin;
use std::sync::LockResult;
pub(crate) use std::sync::PoisonError;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

pub(crate) use loom::sync::atomic::{AtomicU64, Ordering};
pub(crate) use loom::sync::{Arc, Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};

/// Waits that end by themselves do so at once if no time is given, and else never: so a wake-up that is missed shows,
/// however little it would cost.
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

    pub(crate) fn wait<'a, T>(&self, guard: MutexGuard<'a, T>) -> LockResult<MutexGuard<'a, T>> {
        self.0.wait(guard)
    }

    pub(crate) fn wait_timeout<'a, T>(
        &self,
        guard: MutexGuard<'a, T>,
        time: Duration,
    ) -> LockResult<(MutexGuard<'a, T>, ())> {
        let mut is_first = true;
        self.wait_timeout_while(guard, time, |_| std::mem::take(&mut is_first))
    }

    pub(crate) fn wait_timeout_while<'a, T>(
        &self,
        mut guard: MutexGuard<'a, T>,
        time: Duration,
        mut waits: impl FnMut(&mut T) -> bool,
    ) -> LockResult<(MutexGuard<'a, T>, ())> {
        while !time.is_zero() && waits(&mut guard) {
            guard = self.0.wait(guard).unwrap_or_else(PoisonError::into_inner);
        }
        Ok((guard, ()))
    }
}

/// Wakes those who wait. A [`Notified`] hears of every call for all that follows its making.
#[derive(Debug, Default)]
pub(crate) struct Notify(Mutex<Calls>);

#[derive(Debug, Default)]
struct Calls {
    /// Those for all who wait.
    count: u64,
    /// There was one for one, whom it has not reached yet.
    is_one_due: bool,
    waiting: Vec<Waker>,
}

pub(crate) struct Notified<'a> {
    notify: &'a Notify,
    made_at: u64,
}

impl Notify {
    pub(crate) fn new() -> Self {
        Notify::default()
    }

    pub(crate) fn notify_waiters(&self) {
        self.call(|calls| calls.count += 1);
    }

    /// For where only one waits at a time.
    pub(crate) fn notify_one(&self) {
        self.call(|calls| calls.is_one_due = true);
    }

    pub(crate) fn notified(&self) -> Notified<'_> {
        let made_at = self.0.lock().unwrap().count;
        Notified { notify: self, made_at }
    }

    fn call(&self, note: impl FnOnce(&mut Calls)) {
        let waiting = {
            let mut calls = self.0.lock().unwrap();
            note(&mut calls);
            std::mem::take(&mut calls.waiting)
        };
        waiting.into_iter().for_each(Waker::wake);
    }
}

impl Notified<'_> {
    pub(crate) fn enable(self: Pin<&mut Self>) -> bool {
        self.notify.0.lock().unwrap().count != self.made_at
    }
}

impl Future for Notified<'_> {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let mut calls = self.notify.0.lock().unwrap();
        if calls.count != self.made_at || std::mem::take(&mut calls.is_one_due) {
            return Poll::Ready(());
        }
        calls.waiting.push(context.waker().clone());
        Poll::Pending
    }
}

pub(crate) mod oneshot {
    //! One answer for one who waits.

    use std::future::Future;
    use std::pin::Pin;
    use std::sync::Arc;
    use std::task::{Context, Poll, Waker};

    use super::Mutex;

    enum Answer<T> {
        Awaited(Option<Waker>),
        Here(T),
        Never,
    }

    pub(crate) struct Sender<T>(Arc<Mutex<Answer<T>>>);

    pub(crate) struct Receiver<T>(Arc<Mutex<Answer<T>>>);

    pub(crate) fn channel<T>() -> (Sender<T>, Receiver<T>) {
        let answer = Arc::new(Mutex::new(Answer::Awaited(None)));
        (Sender(answer.clone()), Receiver(answer))
    }

    impl<T> Sender<T> {
        pub(crate) fn send(self, answer: T) -> Result<(), T> {
            self.tell(Answer::Here(answer));
            Ok(())
        }

        fn tell(&self, answer: Answer<T>) {
            let mut held = self.0.lock().unwrap();
            let Answer::Awaited(waiting) = &mut *held else { return };
            let waiting = waiting.take();
            *held = answer;
            drop(held);
            waiting.into_iter().for_each(Waker::wake);
        }
    }

    impl<T> Drop for Sender<T> {
        fn drop(&mut self) {
            self.tell(Answer::Never);
        }
    }

    impl<T> Future for Receiver<T> {
        type Output = Result<T, ()>;

        fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
            let mut held = self.0.lock().unwrap();
            match std::mem::replace(&mut *held, Answer::Never) {
                Answer::Awaited(_) => {
                    *held = Answer::Awaited(Some(context.waker().clone()));
                    Poll::Pending
                }
                Answer::Here(answer) => Poll::Ready(Ok(answer)),
                Answer::Never => Poll::Ready(Err(())),
            }
        }
    }
}
