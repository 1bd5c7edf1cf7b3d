//! Files that a network thread can drop.
//!
//! Closing the last descriptor of a removed file frees its blocks, which can wait for the disk. Any open file can be
//! removed at any moment, so a network thread passes every file to a separate thread, which closes them in batches.

use std::fs::File;
use std::ops::Deref;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::LazyLock;
use std::time::Duration;

use trellis_locks::{Condvar, Mutex};

use crate::blocking;

/// The files of a batch, and the longest time for which the thread waits for them. Waking it for each file would cost
/// more than the rest of a small read.
const BATCH_FILES: usize = 16;
const BATCH_DELAY: Duration = Duration::from_millis(5);
/// The most descriptors that wait to be closed. Beyond that, the task that drops a file waits in [`blocking::run`].
const QUEUE_MAX_FILES: usize = 64;

static CLOSER: Closer<File> = Closer::new();
static HAS_THREAD: LazyLock<bool> = LazyLock::new(|| {
    let thread = std::thread::Builder::new().name("close-files".to_owned());
    thread.spawn(|| CLOSER.run()).is_ok()
});

/// An open file that is never closed on a network thread.
#[derive(Debug)]
pub struct BackgroundClose(Option<File>);

/// The files that wait to be closed.
struct Closer<T> {
    files: Mutex<Vec<T>>,
    queued: Condvar,
}

impl From<File> for BackgroundClose {
    fn from(file: File) -> Self {
        // The first file is opened at startup, so the thread does not inherit the low priority of a download.
        LazyLock::force(&HAS_THREAD);
        BackgroundClose(Some(file))
    }
}

impl Deref for BackgroundClose {
    type Target = File;

    fn deref(&self) -> &File {
        self.0.as_ref().expect("the file is taken only when it is dropped")
    }
}

impl AsFd for BackgroundClose {
    fn as_fd(&self) -> BorrowedFd<'_> {
        File::as_fd(self)
    }
}

impl Drop for BackgroundClose {
    fn drop(&mut self) {
        match self.0.take() {
            Some(file) if *HAS_THREAD => CLOSER.close(file),
            file => blocking::run(|| drop(file)),
        }
    }
}

impl<T> Closer<T> {
    const fn new() -> Self {
        Closer { files: Mutex::new(Vec::new()), queued: Condvar::new() }
    }

    fn close(&self, file: T) {
        if !blocking::is_network_thread() {
            return drop(file);
        }
        let mut files = self.files.lock();
        if files.len() >= QUEUE_MAX_FILES {
            drop(files);
            return blocking::run(|| drop(file));
        }
        files.push(file);
        if [1, BATCH_FILES].contains(&files.len()) {
            self.queued.notify_one();
        }
    }

    fn run(&self) {
        loop {
            let files = self.queued.wait_while(self.files.lock(), |files| files.is_empty());
            let mut files = (self.queued).wait_timeout_while(files, BATCH_DELAY, |files| files.len() < BATCH_FILES);
            let batch = std::mem::take(&mut *files);
            // Closing can block, so the lock is released first.
            drop(files);
            drop(batch);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Sender, channel};
    use std::thread::{self, ThreadId};

    use super::*;

    /// Reports the thread that closes it.
    struct TestFile(Sender<ThreadId>);

    impl Drop for TestFile {
        fn drop(&mut self) {
            self.0.send(thread::current().id()).unwrap();
        }
    }

    #[test]
    fn network_threads_pass_a_bounded_number_of_files_to_the_closing_thread() {
        static CLOSER: Closer<TestFile> = Closer::new();
        let (sender, closers) = channel();
        let close = || CLOSER.close(TestFile(sender.clone()));
        close();
        assert_eq!(closers.try_recv(), Ok(thread::current().id()));

        let runtime = tokio::runtime::Builder::new_multi_thread().build().unwrap();
        runtime.block_on(async { (0..=QUEUE_MAX_FILES).for_each(|_| close()) });
        assert_eq!(closers.try_iter().count(), 1);
        let closer = thread::spawn(|| CLOSER.run()).thread().id();
        assert!(closers.iter().take(QUEUE_MAX_FILES).all(|thread| thread == closer));
    }
}
