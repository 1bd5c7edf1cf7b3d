//! The writes that a replica has recently rejected because their item was full.
//!
//! A coordinator [cancels](Value::cancellation) a write that every replica has rejected. A copy of the request that was
//! sent before a reconnection can still arrive after that decision, and must be rejected again.

use std::collections::VecDeque;

use trellis_spec::causal::{Dot, Value};
use trellis_spec::row::Blob;

/// The number of writes that are remembered. It exceeds the concurrent writes of a batch.
const WRITES_MAX: usize = 2_048;

/// The rejected writes of one partition that have not been cancelled yet, oldest first.
#[derive(Debug, Default)]
pub(super) struct RejectedWrites(VecDeque<Dot>);

impl RejectedWrites {
    pub(super) fn add(&mut self, dot: Dot) {
        if self.0.len() == WRITES_MAX {
            self.0.pop_front();
        }
        self.0.push_back(dot);
    }

    /// Whether this write must be rejected again. Its cancellation ends that.
    pub(super) fn rejects(&mut self, value: &Value<Blob>) -> bool {
        if value.is_cancellation() {
            self.0.retain(|dot| *dot != value.dot);
        }
        self.0.contains(&value.dot)
    }
}
