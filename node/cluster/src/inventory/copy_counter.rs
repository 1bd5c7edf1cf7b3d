//! Counts the data that was copied to this node.

use trellis_locks::Mutex;

use crate::common::amount::Amount;

/// The data that was copied to this node since it started, for layout transitions or for repairs.
#[derive(Debug, Default)]
pub struct CopyCounter(Mutex<Amount>);

impl CopyCounter {
    /// The current total.
    pub fn total(&self) -> Amount {
        *self.0.lock()
    }

    pub fn add(&self, amount: Amount) {
        let mut total = self.0.lock();
        *total = total.plus(amount);
    }
}
