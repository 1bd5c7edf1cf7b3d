//! Partitions that a node is to compare with the other replicas, and which of them comes first.

use std::collections::{BTreeMap, BTreeSet};

use trellis_spec::layout::Partition;

use crate::sync::{Mutex, MutexGuard, Notify, PoisonError};

/// Why a partition is looked at. Trouble comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Occasion {
    /// Something is known to be missing.
    Trouble,
    /// It is its turn.
    Turn,
}

/// See the module.
#[derive(Debug, Default)]
pub struct Due {
    table: Mutex<Table>,
    some: Notify,
}

#[derive(Debug, Default)]
struct Table {
    /// By occasion, those that wait longest come first.
    waiting: BTreeMap<Partition, (Occasion, u64)>,
    taken: BTreeSet<Partition>,
    added: u64,
}

/// The holder of this looks at the partition; nobody else does meanwhile.
#[derive(Debug)]
pub struct Taken<'a> {
    due: &'a Due,
    pub partition: Partition,
    pub(crate) occasion: Occasion,
}

impl Due {
    /// These are to be looked at.
    pub fn add(&self, partitions: impl IntoIterator<Item = Partition>, occasion: Occasion) {
        {
            let mut table = self.table();
            table.added += 1;
            let new = (occasion, table.added);
            for partition in partitions {
                let known = table.waiting.entry(partition).or_insert(new);
                *known = new.min(*known);
            }
        }
        self.some.notify_one();
    }

    /// Returns when some were added since it returned last.
    pub async fn some(&self) {
        self.some.notified().await;
    }

    /// The next one, unless somebody looks at all that are left.
    pub fn take(&self) -> Option<Taken<'_>> {
        let mut table = self.table();
        let free = table
            .waiting
            .iter()
            .filter(|(partition, _)| !table.taken.contains(partition));
        let (partition, (occasion, _)) = free
            .min_by_key(|(partition, turn)| (**turn, **partition))
            .map(|(partition, turn)| (*partition, *turn))?;
        table.waiting.remove(&partition);
        table.taken.insert(partition);
        Some(Taken {
            due: self,
            partition,
            occasion,
        })
    }

    /// Forgets all others.
    pub fn retain(&self, partitions: &[Partition]) {
        self.table()
            .waiting
            .retain(|partition, _| partitions.contains(partition));
    }

    /// How many wait.
    pub fn len(&self) -> usize {
        self.table().waiting.len()
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        // Entries are replaced one by one.
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Taken<'_> {
    /// Has trouble come since it was taken?
    pub fn is_troubled(&self) -> bool {
        let table = self.due.table();
        let waiting = table.waiting.get(&self.partition);
        waiting.is_some_and(|(occasion, _)| *occasion == Occasion::Trouble)
    }
}

impl Drop for Taken<'_> {
    fn drop(&mut self) {
        self.due.table().taken.remove(&self.partition);
    }
}
