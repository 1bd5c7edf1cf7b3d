//! The synchronisation primitives for code that is tested with loom.
//!
//! `verification/tests/loom` includes the files that import them from here, and substitutes loom's versions in order to
//! explore every interleaving of their threads.

pub use std::sync::Arc;
pub use std::sync::atomic::{AtomicU64, Ordering};
pub use std::thread_local;

pub use tokio::sync::{Notify, oneshot};
pub use trellis_locks::{Condvar, Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};

#[cfg(test)]
mod tests {
    use std::panic::catch_unwind;
    use std::time::Duration;

    use super::*;

    #[test]
    fn locks_stay_usable_after_a_holder_panics() {
        let mutex = Mutex::new(0);
        let shared = RwLock::new(0);
        let result = catch_unwind(|| {
            let mut guards = (mutex.lock(), shared.write());
            (*guards.0, *guards.1) = (1, 2);
            panic!("the holder of both locks fails");
        });
        assert!(result.is_err());
        assert_eq!(*shared.read(), 2);
        assert_eq!(mutex.try_lock().as_deref(), Some(&1));
        let guard = Condvar::new().wait_timeout(mutex.lock(), Duration::ZERO);
        assert!(*guard == 1 && mutex.try_lock().is_none());
    }
}
