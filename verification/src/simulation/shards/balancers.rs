//! The *balancers*: the nodes' background workers that plan and drive the moves of key ranges between
//! [shards](trellis_spec::shard).

use futures_util::FutureExt;
use futures_util::future::{AbortHandle, abortable};
use trellis_env::{Boxed, Env};
use trellis_locks::{Mutex, MutexGuard};

/// The workers that have been started; `None` if nodes start without one.
pub(crate) struct Balancers(Mutex<Option<Vec<AbortHandle>>>);

impl Balancers {
    pub(crate) fn new(is_enabled: bool) -> Self {
        Balancers(Mutex::new(is_enabled.then(Vec::new)))
    }

    /// Starts the worker of a node that is starting, if workers are enabled.
    pub(crate) fn start(&self, worker: Boxed<'static, ()>, env: &Env) {
        if let Some(handles) = self.handles().as_mut() {
            let (worker, handle) = abortable(worker);
            handles.push(handle);
            env.spawner.spawn("balancer", Box::pin(worker.map(drop)));
        }
    }

    /// Stops all workers for the rest of the run.
    pub(crate) fn stop(&self) {
        let handles = self.handles().take();
        handles.iter().flatten().for_each(AbortHandle::abort);
    }

    fn handles(&self) -> MutexGuard<'_, Option<Vec<AbortHandle>>> {
        self.0.lock()
    }
}
