//! Event counters, which show the code paths and faults that a run covered.

use std::collections::BTreeMap;
use std::fmt::{self, Display, Formatter};
use std::sync::Arc;

use trellis_locks::Mutex;
use trellis_store::assembly::GcRound;

use crate::allowances::Allowance;
use crate::history::Condition;

/// The event that counts the blocks that the garbage collector deleted.
pub(crate) const BLOCK_DELETED: &str = "a block was deleted";

/// Counters by event name. Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct Counters(Arc<Mutex<BTreeMap<&'static str, u64>>>);

impl Counters {
    /// Counts one occurrence of an event.
    pub fn count(&self, event: &'static str) {
        self.add(event, 1);
    }

    /// Counts one use of an allowance.
    pub(crate) fn allow(&self, allowance: Allowance) {
        self.count(allowance.counter());
    }

    /// Counts one use of an allowance if a check has needed it, and returns `is_needed`.
    pub(crate) fn allow_if(&self, is_needed: bool, allowance: Allowance) -> bool {
        if is_needed {
            self.allow(allowance);
        }
        is_needed
    }

    /// The allowances that were never used.
    pub fn unreached_allowances(&self) -> Vec<Allowance> {
        let all = Allowance::ALL.iter().copied();
        all.filter(|allowance| self.get(allowance.counter()) == 0).collect()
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

    /// Counts the results of one round of garbage collection.
    pub(crate) fn count_gc_round(&self, round: GcRound) {
        let counts = match round {
            GcRound::Blocks(collected) => [
                ("a part or a page became a tombstone", collected.rows),
                ("a block reference was dropped", collected.references),
                (BLOCK_DELETED, collected.blocks),
            ],
            GcRound::Tombstones(purged) => [
                ("a tombstone was purged everywhere", purged.tombstones),
                ("a tombstone was copied to a replica without it", purged.brought),
                ("an old promise was settled", purged.settled),
            ],
        };
        for (event, count) in counts {
            self.add(event, usize::try_from(count).unwrap_or(usize::MAX));
        }
    }

    /// Counts several occurrences of an event.
    pub fn add(&self, event: &'static str, count: usize) {
        let mut counts = self.0.lock();
        *counts.entry(event).or_default() += count as u64;
    }

    /// Adds all counts of `other`.
    pub fn add_all(&self, other: &Counters) {
        for (event, count) in other.counts() {
            self.add(event, usize::try_from(count).unwrap_or(usize::MAX));
        }
    }

    /// How often an event occurred.
    pub fn get(&self, event: &str) -> u64 {
        self.0.lock().get(event).copied().unwrap_or(0)
    }

    /// All counts, by event name.
    pub fn counts(&self) -> BTreeMap<&'static str, u64> {
        self.0.lock().clone()
    }
}

impl Display for Counters {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        self.counts().iter().try_for_each(|(event, count)| writeln!(f, "{count:>12}  {event}"))
    }
}
