//! The corrupt rows of this node that have not been repaired.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use trellis_locks::{Mutex, MutexGuard};
use trellis_spec::layout::Partition;

/// Rows that are corrupt on a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CorruptRows {
    /// Their number.
    pub count: u64,
    /// Descriptions of the first ones, such as `s3://bucket/key`.
    pub first: Vec<String>,
}

/// The rows that are corrupt as of the last attempt to repair them, and their partitions.
#[derive(Debug, Default)]
pub struct Unrepaired(Mutex<(CorruptRows, BTreeSet<Partition>)>);

impl Unrepaired {
    pub fn get(&self) -> CorruptRows {
        self.locked().0.clone()
    }

    pub(crate) fn affects(&self, partition: Partition) -> bool {
        self.locked().1.contains(&partition)
    }

    pub fn set(&self, rows: CorruptRows, partitions: BTreeSet<Partition>) {
        *self.locked() = (rows, partitions);
    }

    /// Adds partitions while their repair is still in progress.
    pub fn extend(&self, partitions: impl Iterator<Item = Partition>) {
        self.locked().1.extend(partitions);
    }

    fn locked(&self) -> MutexGuard<'_, (CorruptRows, BTreeSet<Partition>)> {
        self.0.lock()
    }
}
