//! Reads of rows that never wait for the disk while they hold a lock, or on a network thread.
//!
//! Synchronous code runs as an *attempt* ([`Attempts::run`]), in which the row store reads only from memory. If data is
//! not cached, the store records a *miss* and returns an error. The attempt's result is then discarded, the missing
//! data is loaded on another thread while no lock is held, and the code runs again. Loaded data is kept until the last
//! attempt, so a read also finishes on a file system that cannot report what it has cached.
//!
//! After a miss, the store rejects the attempt's writes, so an ignored error cannot lead to a wrong row. Other effects
//! of the code must be safe to repeat, or follow a call of [`check`].
//!
//! A read outside an attempt also releases the store's locks on a miss, but then waits in
//! [`trellis_env::blocking::run`].

mod extents;

use std::cell::{Cell, RefCell};
use std::io;
use std::marker::PhantomData;
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::oneshot;

use trellis_env::blocking;

use crate::files::FileHandle;
use crate::rows::{Rows, RowsError};
use extents::{Extents, Miss};

crate::sync::thread_local! {
    static THREAD: ThreadState = ThreadState::default();
}

#[derive(Default)]
struct ThreadState {
    mode: Cell<Mode>,
    /// The extents of the attempt in progress. They are allocated by its first miss.
    extents: RefCell<Option<Box<Extents>>>,
    /// The number of [`HeldLock`]s.
    locks: Cell<u32>,
}

/// What the current thread does if data is not cached.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Mode {
    /// No attempt is in progress, so the thread waits.
    #[default]
    Waiting,
    /// The attempt fails.
    Trying,
    /// The attempt has already failed.
    Missed,
}

/// Sets the mode until it is dropped, which includes a panic.
struct ModeGuard(Mode);

impl ModeGuard {
    fn enter(mode: Mode) -> Self {
        ModeGuard(THREAD.with(|thread| thread.mode.replace(mode)))
    }
}

impl Drop for ModeGuard {
    fn drop(&mut self) {
        set_mode(self.0);
    }
}

fn mode() -> Mode {
    THREAD.with(|thread| thread.mode.get())
}

fn set_mode(mode: Mode) {
    THREAD.with(|thread| thread.mode.set(mode));
}

/// The attempts of one read, and the data that has been loaded for them.
#[derive(Default)]
pub struct Attempts(Option<Box<Extents>>);

/// An attempt in progress, during which the thread owns the extents.
struct ActiveAttempt<'a> {
    attempts: &'a mut Attempts,
    outer_mode: Mode,
}

impl Drop for ActiveAttempt<'_> {
    fn drop(&mut self) {
        THREAD.with(|thread| {
            self.attempts.swap_with(thread);
            thread.mode.set(self.outer_mode);
        });
    }
}

impl Attempts {
    /// Runs one attempt. Returns `None` if it missed; call [`Self::load`] before the next one.
    pub fn run<T>(&mut self, work: impl FnOnce() -> T) -> Option<T> {
        let _attempt = self.start();
        let result = work();
        (!has_missed()).then_some(result)
    }

    fn start(&mut self) -> ActiveAttempt<'_> {
        if let Some(extents) = &mut self.0 {
            extents.clear_misses();
        }
        let outer_mode = THREAD.with(|thread| {
            self.swap_with(thread);
            thread.mode.replace(Mode::Trying)
        });
        ActiveAttempt { attempts: self, outer_mode }
    }

    fn swap_with(&mut self, thread: &ThreadState) {
        std::mem::swap(&mut *thread.extents.borrow_mut(), &mut self.0);
    }

    /// Whether some misses of the last attempt have not been loaded yet.
    pub fn has_misses(&self) -> bool {
        self.0.as_ref().is_some_and(|extents| extents.has_misses())
    }

    /// Loads the next `count` misses of the last attempt, on a thread of the row store.
    pub async fn load(&mut self, rows: &dyn Rows, count: usize) {
        let Some(extents) = &mut self.0 else { return };
        let misses = extents.take_misses(count);
        let (sender, receiver) = oneshot::channel();
        let job = move || drop(sender.send(misses.into_iter().map(Miss::load).collect::<Vec<_>>()));
        rows.run_blocking(Box::new(job)).await;
        extents.extend(receiver.await.unwrap_or_default());
    }

    fn load_here(&mut self) {
        if let Some(extents) = &mut self.0 {
            let misses = extents.take_misses(usize::MAX);
            extents.extend(blocking::run(|| misses.into_iter().map(Miss::load).collect()));
        }
    }
}

/// Whether the attempt in progress has missed, so that its result will be discarded.
pub fn has_missed() -> bool {
    mode() == Mode::Missed
}

/// Fails if the attempt in progress has missed.
pub fn check() -> Result<(), RowsError> {
    if has_missed() { Err(RowsError::NotCached) } else { Ok(()) }
}

/// Marks the current thread as holding a lock that requests need, so that a simulated disk can detect reads which could
/// wait with it.
pub struct HeldLock(PhantomData<*const ()>);

impl Default for HeldLock {
    fn default() -> Self {
        THREAD.with(|thread| thread.locks.set(thread.locks.get() + 1));
        HeldLock(PhantomData)
    }
}

impl Drop for HeldLock {
    fn drop(&mut self) {
        THREAD.with(|thread| thread.locks.set(thread.locks.get() - 1));
    }
}

/// Whether the current thread has a [`HeldLock`].
pub(crate) fn holds_lock() -> bool {
    THREAD.with(|thread| thread.locks.get() > 0)
}

/// Whether the current thread is running an attempt.
pub(crate) fn is_in_attempt() -> bool {
    mode() != Mode::Waiting
}

/// Runs `work` as part of the attempt in progress. If the thread may wait, repeats it until it does not miss.
pub(crate) fn complete<T>(mut work: impl FnMut() -> T) -> T {
    if is_in_attempt() {
        return work();
    }
    let mut attempts = Attempts::default();
    loop {
        if let Some(result) = attempts.run(&mut work) {
            return result;
        }
        attempts.load_here();
    }
}

/// Runs `work` with ordinary reads, for files that are not on a disk.
pub(crate) fn without_misses<T>(work: impl FnOnce() -> T) -> T {
    let _mode = ModeGuard::enter(Mode::Waiting);
    work()
}

/// Whether the data after a read is likely to be needed next.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    Random,
    /// A miss reads ahead. The file must be immutable.
    Sequential,
}

/// Reads like [`FileHandle::read_at`], but records a miss instead of waiting if an attempt is in progress. The bytes
/// must never change.
pub(crate) fn read(file: &Arc<dyn FileHandle>, offset: u64, bytes: usize, access: Access) -> io::Result<Bytes> {
    let mode = mode();
    if mode == Mode::Waiting {
        return file.read_at(offset, bytes).map(Bytes::from);
    }
    let loaded = THREAD.with(|thread| thread.extents.borrow().as_ref()?.get(file, offset, bytes));
    if let Some(loaded) = loaded {
        return loaded;
    }
    // After a miss, the attempt's result is discarded, whereas data that is loaded is kept for the next attempt.
    if mode == Mode::Trying {
        let mut data = vec![0; bytes];
        if file.read_cached(offset, &mut data) {
            return Ok(data.into());
        }
    }
    record_miss(|extents| extents.add_read(file, offset, bytes, access));
    Err(io::ErrorKind::WouldBlock.into())
}

/// Runs a task that waits for the disk. An attempt misses instead, and the task runs before the next one, so the caller
/// must then find that the task is no longer needed.
pub(crate) fn run_task(task: impl FnOnce() -> Result<(), RowsError> + Send + 'static) -> Result<(), RowsError> {
    check()?;
    if mode() != Mode::Trying {
        return blocking::run(task);
    }
    let failure = THREAD.with(|thread| thread.extents.borrow().as_ref()?.task_failure());
    Err(failure.unwrap_or_else(|| {
        record_miss(|extents| extents.add_task(Box::new(task)));
        RowsError::NotCached
    }))
}

fn record_miss(add: impl FnOnce(&mut Extents)) {
    set_mode(Mode::Missed);
    THREAD.with(|thread| add(thread.extents.borrow_mut().get_or_insert_default()));
}
