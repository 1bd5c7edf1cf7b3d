//! Brings the data format of a replica up to date with the rows that it stores.

use trellis_spec::register::Fetch;
use trellis_spec::row::Placement;

use super::Replica;
use super::cells::live_mut;
use crate::common::keyspace::CellsError;
use crate::wire::{SINCE_EXTENDED_ROWS, SINCE_VERSIONING, format_for};

impl Replica {
    /// Raises the format if a bucket has versioning. Earlier releases did so only on the replicas of the bucket's
    /// objects. An older binary could therefore still open the bucket's own row and the encryption keys of its locked
    /// versions.
    pub(super) fn enter_format_of_buckets(&self) -> Result<(), CellsError> {
        let snapshot = self.layouts.now();
        let newest = snapshot.newest_layout();
        let epoch = newest.and_then(|layout| self.epoch(Placement::System.partition(layout)));
        let Some(epoch) = epoch.filter(|_| (SINCE_EXTENDED_ROWS..SINCE_VERSIONING).contains(&self.rows_format()))
        else {
            return Ok(());
        };
        for key in self.cells.keys(epoch, b"b", b"c", usize::MAX)? {
            let mut cell = match self.cells.load(epoch, &key, Fetch::Full) {
                Err(error) if error.is_corrupt() => continue,
                loaded => loaded?.value,
            };
            if let Some(format) = live_mut(&mut cell).and_then(|row| format_for(row)) {
                self.cells.rows.enter_format(format)?;
            }
        }
        Ok(())
    }
}
