//! Selects the missing guard at run time, so that the block world is compiled once rather than once per guard.

use std::cell::Cell;

use trellis_spec::flaw::{Flaw, Rules};

/// The rules of the world that is running on this thread.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct BlockRules;

thread_local! {
    static MISSING_GUARD: Cell<Option<Flaw>> = const { Cell::new(None) };
}

/// Selects the missing guard for the current thread.
pub(super) fn select(missing_guard: Option<Flaw>) {
    MISSING_GUARD.set(missing_guard);
}

impl Rules for BlockRules {
    fn has_flaw(flaw: Flaw) -> bool {
        MISSING_GUARD.get() == Some(flaw)
    }
}
