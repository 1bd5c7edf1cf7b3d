//! Hand-made concurrent code of the node, in every order that its threads may run in.
//!
//! The files themselves are included here, with loom's twins in place of what `trellis_node::sync` has; nothing is built
//! twice for it. A wake-up that can be missed shows as a deadlock, an answer before its time as a failed assertion. Each
//! test says which mistakes it was seen to find.
//!
//! tokio's `Notify` and `oneshot` have twins that promise what their documentation does, and no more. Waits that end by
//! themselves do not end here, so that a missed wake-up shows however little it would cost. The disk is in memory.
//!
//! Not tried here is what uses the primitives of tokio and the standard library plainly, so that only those could be wrong:
//!
//! - the pool of threads for blocks, and the windows of links (two semaphores, always taken in the same order);
//! - the turns of conditional writes and of blocks (a mutex for each stripe);
//! - tables behind one mutex in which every change stands for itself, as caches, and `watch` channels;
//! - the watch of disks (a flag and its condition variable), news of members, and orders to scrub (`notify_one`, which one task
//!   waits for beside a clock);
//! - a disk that fills up: who waits for room looks again by the clock.

#![expect(
    dead_code,
    unreachable_pub,
    reason = "the node uses more of these files than the tests do"
)]
#![expect(clippy::unwrap_used, reason = "helpers of tests fail like tests")]

use std::sync::Arc;

use loom::thread::{Builder, JoinHandle};

mod admin;
mod cluster;
mod env;
mod link;
mod storage;
mod sync;
mod trace;

// The included files import from the roots of their own crates, and from each other's crates. All of those paths lead here.
extern crate self as trellis_cluster;
extern crate self as trellis_storage;
use cluster::{Coordinator, Redundancy, assess_redundancy, changes, wire};
use link::{Lane, LinkError, Message, connection, frame, limits};
use storage::{Batch, CORRUPT_VALUE, Change, Position, Room, Rows, RowsError};
use storage::{direct, dirty, fault, files, folder, index, log, progress, rows};

/// In words: the node does more on a thread than loom expects.
const STACK_SIZE: usize = 1 << 16;

/// Tries all orders in which a thread is interrupted at most so often where it need not be.
fn explore(interruptions: usize, scenario: impl Fn() + Sync + Send + 'static) {
    let mut builder = loom::model::Builder::new();
    builder.preemption_bound = Some(interruptions);
    // Some scenes open a store again, which takes many steps of one thread.
    builder.max_branches = 10_000;
    let scenario = Arc::new(scenario);
    builder.check(move || {
        let scenario = scenario.clone();
        spawn(move || scenario()).join().unwrap();
    });
}

/// A thread of a scene.
fn spawn<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    Builder::new().stack_size(STACK_SIZE).spawn(work).unwrap()
}
