//! The corrupt rows of this node that have not been repaired.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use serde::{Deserialize, Serialize};
use trellis_env::CollectTree;
use trellis_locks::{Mutex, MutexGuard};
use trellis_spec::layout::Partition;
use trellis_spec::row::RowKey;

/// The maximum number of lost rows in a report. A node records one more, which shows that the list is truncated.
pub(crate) const LOST_ROWS_MAX: usize = 10_000;

/// Rows that are corrupt on a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CorruptRows {
    /// Their number.
    pub count: u64,
    /// Descriptions of the first ones, such as `s3://bucket/key`.
    pub first: Vec<String>,
}

/// The key of a row, in a form that is the same on all replicas and in all shards.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum LostKey {
    Register(RowKey),
    Item(RowKey),
}

/// The corrupt rows of which no intact copy was found, and for each, whether every remaining replica has replied.
pub(crate) type LostRows = BTreeMap<LostKey, bool>;

/// The rows that are corrupt as of the last attempt to repair them, and their partitions.
#[derive(Debug, Default)]
pub struct Unrepaired {
    rows: Mutex<(CorruptRows, BTreeSet<Partition>)>,
    lost: Mutex<LostRows>,
}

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

    pub(crate) fn set_lost(&self, lost: LostRows) {
        *self.lost.lock() = lost;
    }

    /// At most `limit` lost rows that follow `after`.
    pub(crate) fn lost_after(&self, after: Option<&LostKey>, limit: usize) -> LostRows {
        let lost = self.lost.lock();
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let page = lost.range::<LostKey, _>((from, Bound::Unbounded)).take(limit);
        page.map(|(key, is_confirmed)| (key.clone(), *is_confirmed)).collect_tree()
    }

    fn locked(&self) -> MutexGuard<'_, (CorruptRows, BTreeSet<Partition>)> {
        self.rows.lock()
    }
}
