//! The [logs of changes](ChangeLog) of a replica's partitions, which share a limit on their memory.
//!
//! A partition's log starts with its first range poll, so other partitions pay nothing. A *marker* records which writes
//! to a range a client has seen (`docs/design/k2v.md`). Callers hold the lock of their partition.

use std::collections::BTreeMap;

use trellis_env::seeded::NodeRules;
use trellis_locks::{Mutex, MutexGuard};
use trellis_spec::causal::{Batch, ChangeLog, Marker, VersionVector};
use trellis_spec::layout::Partition;
use trellis_spec::row::{Blob, RowKey};

use crate::common::item_keys::ItemRange;
use crate::common::keyspace::PartitionEpoch;

/// The limit for all logs together.
const TOTAL_MAX_BYTES: usize = 12 << 20;
/// The limit for one of the two generations of a log. It holds about 20,000 changes with short keys.
const GENERATION_MAX_BYTES: usize = 3 << 20;
/// The approximate memory of an entry without its key.
const ENTRY_BYTES: usize = 96;

/// The logs of all partitions.
#[derive(Debug, Default)]
pub(super) struct ChangeLogs(Mutex<Table>);

#[derive(Debug, Default)]
struct Table {
    logs: BTreeMap<Partition, Log>,
    total_bytes: usize,
}

#[derive(Debug)]
struct Log {
    epoch: PartitionEpoch,
    changes: ChangeLog<RowKey>,
    /// An upper bound for the memory of an entry.
    entry_bytes: usize,
}

impl Log {
    fn bytes(&self) -> usize {
        let (older, newer) = self.changes.lengths();
        (older + newer) * self.entry_bytes
    }
}

impl ChangeLogs {
    /// Records a committed batch, if its partition has a log.
    pub(super) fn record(&self, epoch: PartitionEpoch, batch: &Batch<RowKey, Blob>) {
        let table = &mut *self.table();
        let Some(log) = table.logs.get_mut(&epoch.partition).filter(|log| log.epoch == epoch) else {
            return;
        };
        table.total_bytes -= log.bytes();
        let entry_sizes = batch.items.iter().map(|(key, _)| ENTRY_BYTES + key.len());
        log.entry_bytes = entry_sizes.fold(log.entry_bytes, usize::max);
        log.changes.record(batch);
        if log.changes.lengths().1 * log.entry_bytes > GENERATION_MAX_BYTES {
            log.changes.rotate::<NodeRules>();
        }
        table.total_bytes += log.bytes();
        while table.total_bytes > TOTAL_MAX_BYTES
            && let Some(largest) = table.logs.values_mut().max_by_key(|log| log.bytes())
        {
            table.total_bytes -= largest.bytes();
            largest.changes.rotate::<NodeRules>();
            table.total_bytes += largest.bytes();
        }
    }

    /// The first `limit` keys of a range, in its direction, whose items may have writes that the marker does not cover.
    /// Returns `None` if the log does not reach back to the marker. `vector` is the partition's current vector.
    pub(super) fn keys_since(
        &self,
        (epoch, vector): (PartitionEpoch, &VersionVector),
        marker: &Marker,
        range: &ItemRange,
        limit: usize,
    ) -> Option<Vec<RowKey>> {
        let mut table = self.table();
        if (table.logs.get(&epoch.partition)).is_some_and(|log| log.epoch != epoch) {
            table.remove(epoch.partition);
        }
        let log = table.logs.entry(epoch.partition).or_insert_with(|| Log {
            epoch,
            changes: ChangeLog::new(vector),
            entry_bytes: ENTRY_BYTES,
        });
        let keys = log.changes.keys_since::<NodeRules>(marker)?;
        let keys = keys.into_iter().filter(|key| range.contains(key));
        Some(if range.reverse {
            keys.rev().take(limit).cloned().collect()
        } else {
            keys.take(limit).cloned().collect()
        })
    }

    /// Discards a partition's log, because its vector has changed without a batch.
    pub(super) fn discard(&self, partition: Partition) {
        self.table().remove(partition);
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        self.0.lock()
    }
}

impl Table {
    fn remove(&mut self, partition: Partition) {
        self.total_bytes -= self.logs.remove(&partition).map_or(0, |log| log.bytes());
    }
}
