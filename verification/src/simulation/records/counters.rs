//! Event counters, which show the code paths and faults that a run covered.

use std::collections::BTreeMap;
use std::fmt::{self, Display, Formatter};
use std::sync::{Arc, Mutex, PoisonError};

use crate::history::Condition;

/// Counters by event name. Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct Counters(Arc<Mutex<BTreeMap<&'static str, u64>>>);

impl Counters {
    /// Counts one occurrence of an event.
    pub fn count(&self, what: &'static str) {
        self.add(what, 1);
    }

    /// Counts a failed precondition, by its kind.
    pub fn count_failed(&self, condition: &Condition) {
        self.count(match condition {
            Condition::Absent => "a condition failed because an object existed",
            Condition::Present => "a condition failed because no object existed",
            Condition::Always | Condition::Is(_) | Condition::IsNot(_) => {
                "a condition failed because the ETag differed"
            }
        });
    }

    /// Counts several occurrences of an event.
    pub fn add(&self, what: &'static str, times: usize) {
        let mut counts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        *counts.entry(what).or_default() += times as u64;
    }

    /// Adds all counts of `other`.
    pub fn add_all(&self, other: &Counters) {
        for (what, times) in other.counts() {
            self.add(what, usize::try_from(times).unwrap_or(usize::MAX));
        }
    }

    /// How often an event occurred.
    pub fn of(&self, what: &str) -> u64 {
        self.counts().get(what).copied().unwrap_or(0)
    }

    /// All counts, by event name.
    pub fn counts(&self) -> BTreeMap<&'static str, u64> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl Display for Counters {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        self.counts()
            .iter()
            .try_for_each(|(what, times)| writeln!(f, "{times:>12}  {what}"))
    }
}
