//! Tracks the changes of rows that the collection of tombstones has to follow up.

use trellis_spec::layout::Partition;
use trellis_spec::register::Cell;
use trellis_spec::row::{Row, is_purgeable, successor};
use trellis_spec::tombstone::{is_unsettled, tombstone_ballot};

use super::Cells;

impl Cells {
    /// Records the change or removal of a row, after it has been applied.
    pub(super) fn track_tombstones(&self, partition: Partition, key: &[u8], before: &Cell<Row>, after: &Cell<Row>) {
        let [old_us, new_us] = [before, after].map(|cell| {
            if is_unsettled(cell) { Some(cell.promised.time) } else { tombstone_ballot(cell).map(|ballot| ballot.time) }
        });
        if old_us != new_us && is_purgeable(key) {
            self.row_tombstones.record(partition, key, new_us);
        }
        // The gate of a bucket's K2V items may have closed, and the items are then discarded.
        if let [b'g', bucket @ .., b'k'] = key
            && let Some(end) = successor(bucket)
        {
            self.item_tombstones.insert(partition, bucket.to_vec()..end, 0);
        }
    }
}
