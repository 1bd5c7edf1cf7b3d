//! The synchronisation primitives for code that is tested with loom.
//!
//! `verification/tests/loom` includes the files that import them from here, and substitutes loom's versions in order to
//! explore every interleaving of their threads.

pub use std::sync::atomic::{AtomicU64, Ordering};
pub use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
pub use std::thread_local;

pub use tokio::sync::{Notify, oneshot};
