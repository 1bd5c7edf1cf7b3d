//! Counts the data that was copied to this node.

use std::sync::{Mutex, PoisonError};

use crate::common::amount::Amount;

/// The data that was copied to this node since it started, for layout transitions or for repairs.
#[derive(Debug, Default)]
pub struct CopyCounter(Mutex<Amount>);

impl CopyCounter {
    /// The current total.
    pub fn total(&self) -> Amount {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn add(&self, amount: Amount) {
        let mut total = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        *total = total.plus(amount);
    }
}
