//! Scans that continue past rows whose metadata is corrupt, without reporting them as absent.

use trellis_env::seeded::{NodeFlaw, has_flaw};
use trellis_env::tags::table::HEADS;
use trellis_spec::register::{Cell, Content, OpId};
use trellis_spec::row::{Manifest, Row, gate_and_fence_keys};
use trellis_spec::stamp::Stamp;
use trellis_storage::Versioned;

use super::summary::Listable;
use super::{Cells, Range};
use crate::common::keyspace::{CellsError, PREFIX_BYTES, PartitionEpoch, end_of, physical, unconditional};

/// Stands for a corrupt row in a page of a sync. Its open promise makes a sync of any release settle the row, from which
/// this replica abstains.
pub(in crate::replica) fn unsettled_row() -> Cell<Row> {
    Cell { promised: Stamp::new(1, 0), accepted: None }
}

/// Stands for a corrupt row in a digest. It matches no intact row, and no absent one.
pub(super) fn unmatched_row() -> Cell<Row> {
    Cell {
        accepted: Some(unconditional(
            Stamp::ZERO,
            OpId([0xff; 16]),
            Content::Value(Row::Manifest(Manifest::Blocks(Vec::new()))),
        )),
        ..unsettled_row()
    }
}

impl Cells {
    /// Like [`Self::scan_as`], but returns `substitute` for each corrupt row. The rows may then be
    /// from different snapshots.
    pub(in crate::replica) fn scan_substituting<V: Listable>(
        &self,
        epoch: PartitionEpoch,
        (from, to): (&[u8], Option<&[u8]>),
        (limit, max_bytes): (usize, usize),
        substitute: &Cell<V>,
    ) -> Result<Versioned<Range<V>>, CellsError> {
        match self.scan_as(epoch, from, to, limit, max_bytes) {
            Err(error) if error.is_corrupt() && !has_flaw(NodeFlaw::SyncStopsAtFirstRow) => {}
            scanned => return scanned,
        }
        let start = physical(HEADS, epoch, from);
        let end = to.map_or_else(|| end_of(&physical(HEADS, epoch, &[])), |to| physical(HEADS, epoch, to));
        let Versioned { value, mut written_at } = self.rows.keys(&start, &end, limit + 1)?;
        let mut keys = value.iter().map(|key| key[PREFIX_BYTES..].to_vec());
        let mut cells = Vec::new();
        let mut bytes = 0;
        while cells.len() < limit
            && bytes <= max_bytes
            && let Some(key) = keys.next()
        {
            let stored = self.rows.get(&physical(HEADS, epoch, &key)).map_err(CellsError::from);
            let loaded = stored.and_then(|stored| {
                written_at = written_at.max(stored.written_at);
                let Some(head) = stored.value else {
                    return Ok(Cell::default());
                };
                bytes += head.len();
                Ok(V::decode_stored(&head)?)
            });
            let cell = match loaded {
                // Gates and fences are never settled. The replica derives them again from the bucket's row.
                Err(error) if error.is_corrupt() && !gate_and_fence_keys().contains(&key) => substitute.clone(),
                loaded => loaded?,
            };
            bytes += key.len();
            cells.push((key, cell));
        }
        let bound = keys.next();
        let value = Range { cells, bound };
        Ok(Versioned { value, written_at })
    }
}
