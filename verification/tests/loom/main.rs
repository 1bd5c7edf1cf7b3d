//! Checks the node's custom synchronisation code under all thread interleavings, up to a preemption bound.
//!
//! The node's source files are included directly, with loom's primitives in place of `trellis_env::sync`, so no crate
//! is built twice. A missed wake-up appears as a deadlock, and a premature result as a failed assertion. Each test
//! lists the bugs that it has been shown to detect.
//!
//! To test new concurrent code, use the primitives from `trellis_env::sync` in it, and include its file here.
//!
//! The models of tokio's `Notify` and `oneshot` give only the documented guarantees. Timeouts never expire, so they
//! cannot hide a missed wake-up. The disk is in memory.
//!
//! Code that makes only straightforward use of tokio's and the standard library's primitives is not tested here:
//!
//! - the thread pool for blocks, and the windows of peer connections (two semaphores, always acquired in the same
//!   order);
//! - the locks of conditional writes and of blocks (one mutex per stripe);
//! - tables behind one mutex whose changes are independent, such as caches, and `watch` channels;
//! - the disk monitor (a flag and its condition variable), membership changes, and scrub requests (`notify_one`, on
//!   which one task waits with a timeout);
//! - a full disk, where tasks poll for free space on a timer.

#![expect(dead_code, unreachable_pub, reason = "the node uses more of these files than the tests do")]
#![expect(clippy::unwrap_used, reason = "test helpers fail like tests")]

use std::sync::Arc;

use loom::thread::{Builder, JoinHandle};

mod admin;
mod cluster;
mod env;
mod link;
mod storage;
mod sync;
mod trace;

// The included files import from the roots of their own crates, and from each other's crates. All of those paths lead
// here.
extern crate self as trellis_cluster;
extern crate self as trellis_storage;
// The real crate, whose name is taken above.
extern crate trellis_cluster as cluster_crate;
use cluster::{Coordinator, PossibleHolders, Redundancy, changes, possible_holders, survey_redundancy, wire};
use link::{Lane, LinkError, Message, connection, frame, limits};
use storage::{Batch, CORRUPT_VALUE, Change, Position, Rows, RowsError, SpaceClass};
use storage::{cold, data_dir, direct, dirty, engine, fault, files, index, log, progress, residency, rows};

/// The stack size of each thread, in machine words. The node needs more than loom's default.
const STACK_SIZE: usize = 1 << 16;

/// Runs the scenario under all interleavings with at most `preemptions` preemptions.
fn explore(preemptions: usize, scenario: impl Fn() + Sync + Send + 'static) {
    let mut builder = loom::model::Builder::new();
    builder.preemption_bound = Some(preemptions);
    // Some scenarios reopen a store, which takes many steps on one thread.
    builder.max_branches = 10_000;
    let scenario = Arc::new(scenario);
    builder.check(move || {
        let scenario = scenario.clone();
        spawn(move || scenario()).join().unwrap();
    });
}

/// Spawns a thread in a scenario.
fn spawn<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    Builder::new().stack_size(STACK_SIZE).spawn(work).unwrap()
}
