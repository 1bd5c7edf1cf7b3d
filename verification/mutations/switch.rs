//! Selects one mutation at run time. It becomes the module `mutation` of the instrumented copy of `spec`.
//!
//! `MUTATION` is the number of the mutation. If `MUTATION_LOG` names a file instead, the number of each mutation that
//! would have changed this run is appended to it.

extern crate std;

use core::sync::atomic::{AtomicBool, Ordering};
use std::io::Write;
use std::sync::LazyLock;
use std::{env, format, fs};

static SELECTED: LazyLock<Option<usize>> = LazyLock::new(|| env::var("MUTATION").ok()?.parse().ok());
static IS_LOGGED: [AtomicBool; 1 << 16] = [const { AtomicBool::new(false) }; 1 << 16];

/// Whether the mutation is selected. It is called only where the mutation makes a difference.
pub(crate) fn is_selected(number: usize) -> bool {
    if !IS_LOGGED[number].load(Ordering::Relaxed) {
        IS_LOGGED[number].store(true, Ordering::Relaxed);
        if let Some(path) = env::var_os("MUTATION_LOG") {
            let log = fs::OpenOptions::new().append(true).open(path);
            let written = log.and_then(|mut log| log.write_all(format!("{number}\n").as_bytes()));
            written.expect("the log is writable");
        }
    }
    *SELECTED == Some(number)
}

pub(crate) fn choose(number: usize, original: bool, mutated: bool) -> bool {
    original != (original != mutated && is_selected(number))
}

pub(crate) fn compare<A: ?Sized, B: ?Sized>(
    number: usize,
    left: &A,
    right: &B,
    original: fn(&A, &B) -> bool,
    mutated: fn(&A, &B) -> bool,
) -> bool {
    choose(number, original(left, right), mutated(left, right))
}
