//! Blocking calls in synchronous code that a network thread may run.

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::block_in_place;

/// Runs `work`, which may wait for a disk. A network thread first hands its other tasks over to a new thread, so only
/// the calling task waits.
///
/// Each waiting call occupies a thread, and keeps the locks of its caller. Use this for background work and rare
/// requests, and take any lock that is held during the wait inside `work`.
pub fn run<T>(work: impl FnOnce() -> T) -> T {
    if is_network_thread() { block_in_place(work) } else { work() }
}

/// Whether the current thread may belong to those that serve connections. A simulation has one thread, and its disks never
/// block.
pub(crate) fn is_network_thread() -> bool {
    Handle::try_current().is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread)
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use super::*;
    use crate::Env;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn other_tasks_run_while_the_only_network_thread_blocks() {
        let env = Env::real();
        let (done, finished) = tokio::sync::oneshot::channel();
        let spawner = env.spawner.clone();
        let blocked = async move {
            let (sender, receiver) = channel();
            spawner.spawn("sender", Box::pin(async move { sender.send(7).unwrap() }));
            done.send(run(|| receiver.recv())).unwrap();
        };
        env.spawner.spawn("blocked", Box::pin(blocked));
        assert_eq!(finished.await, Ok(Ok(7)));
    }
}
