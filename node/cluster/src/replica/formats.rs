//! The data format of a replica's rows, which decides the peers that it serves ([`trellis_spec::compatibility`]).

use trellis_env::seeded::NodeRules;
use trellis_spec::compatibility::{Check, admits};
use trellis_spec::register::Fetch;
use trellis_spec::row::Placement;
use trellis_storage::FOLDER_FORMAT;

use super::Replica;
use super::cells::live_mut;
use crate::common::keyspace::CellsError;
use crate::wire::{SINCE_EXTENDED_ROWS, SINCE_SHARES, SINCE_VERSIONING, format_for};

impl Replica {
    /// Whether this replica serves a peer that reads formats up to `readable`.
    pub(crate) fn admits_format(&self, readable: u32, check: Check) -> bool {
        // A store without a disk reports a format above all real ones, so the format is capped at the newest one.
        admits::<NodeRules>(readable, self.rows_format().min(FOLDER_FORMAT), check)
    }

    /// Whether this node may have stored a layout that older peers must not learn, even if only as a vote.
    pub(crate) fn may_know_shares(&self) -> bool {
        match self.rows_format() {
            format @ ..=FOLDER_FORMAT => format >= SINCE_SHARES,
            // A store without a disk records no format.
            _ => self.layouts.now().peer.knowledge.has_had_shares(),
        }
    }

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
