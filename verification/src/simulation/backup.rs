//! A backup of a node's row store, from which its layout records are restored.
//!
//! A *layout record* is the stored form of a layout, the table that assigns partitions to nodes. It is in the same
//! key-value store as the *rows*, the metadata records.

use trellis_cluster::{DecodeError, decode};
use trellis_storage::{Batch, Change, MemoryDisk, Rows};

/// The table of the layout records.
pub(super) const LAYOUTS: u8 = b'l';

/// Copies of a disk from before each corruption, oldest first. A later copy can have the damage of an earlier corruption.
///
/// Compaction permanently replaces a value that it cannot recover with a placeholder that marks it as corrupt, so
/// repairing the disk does not bring the value back. Peers repair other rows, but a node with a corrupt layout record
/// refuses to start. An operator would replace that node, but only the runs with permanent file damage simulate a
/// replacement.
#[derive(Default)]
pub(super) struct Backup(Vec<MemoryDisk>);

impl Backup {
    pub(super) fn add(&mut self, disk: &MemoryDisk) {
        self.0.push(disk.copy());
    }

    /// Restores the corrupt layout records of `rows`, and returns whether there were any.
    pub(super) fn restore_layouts(&self, rows: &dyn Rows) -> bool {
        let records = rows.scan(&[LAYOUTS], &[LAYOUTS + 1], usize::MAX);
        let intact_value = |key: &[u8]| {
            let mut values = self.0.iter().rev().filter_map(|disk| disk.durable(key));
            values.find(|value| !is_corrupt(value))
        };
        let batch: Batch = (records.expect("the store was just opened").value.into_iter())
            .filter(|(_, value)| is_corrupt(value))
            .filter_map(|(key, _)| intact_value(&key).map(|value| (key, Change::Put(value))))
            .collect();
        !batch.is_empty() && rows.apply(batch).is_ok()
    }
}

fn is_corrupt(value: &[u8]) -> bool {
    matches!(decode::<u8>(value), Err(DecodeError::Corrupt))
}
