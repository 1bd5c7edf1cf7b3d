//! What hand-made concurrent code is made of.
//!
//! `verification/tests/loom` includes the files that take it from here and gives them loom's twins instead, to try every
//! order in which their threads may run.

pub use std::sync::atomic::{AtomicU64, Ordering};
pub use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

pub use tokio::sync::{Notify, oneshot};
