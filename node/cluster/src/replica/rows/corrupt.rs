//! Corrupt rows at a replica. The rules are in [`trellis_spec::register::corrupt`].
//!
//! A corrupt row accepts only values above it. Earlier releases do not maintain ceilings, so the bound for a corrupt
//! row is never below the current time.

use std::collections::BTreeMap;

use bytes::Bytes;
use trellis_env::seeded::NodeRules;
use trellis_env::tags::table::{
    BLOCK_MARKS, BLOCK_SCANS, CEILINGS, CLEARED_PARTITIONS, CLOCK, CONVERSIONS, CORRUPT_KEYS, COUNTED_AT,
    DISAGREEMENTS, GARBAGE, HEADS, INLINE_BODIES, LAYOUTS, RETAINED_BLOCKS, SCRUB, STRANDED_BLOCKS, TALLIES,
    WATERMARKS,
};
use trellis_spec::derived;
use trellis_spec::layout::Partition;
use trellis_spec::register::corrupt::{raised_ceiling, restores};
use trellis_spec::register::{Accepted, Cell, Fetch};
use trellis_spec::row::{Blob, BlockName, Row, RowKey};
use trellis_spec::stamp::Stamp;
use trellis_storage::{Batch, Change, Position, RowsError, SpaceClass, cold, corrupt_key};

use crate::blocks::references::{RetainedBlock, partition_of};
use crate::common::keyspace::{CellsError, PREFIX_BYTES, PartitionEpoch, epoch_of, physical};
use crate::replica::Replica;
use crate::replica::cells::writer::Writer;
use crate::replica::cells::{body_digest, live_mut};
use crate::replica::versions::row_with_copy;
use crate::wire::{decode, encode};

/// A ceiling is this far above the stamp that raised it. It is well below the clock skew that replicas accept.
const HEADROOM_US: u64 = 500_000;

/// What a replica keeps in memory about the ceilings of the partitions under one lock.
#[derive(Debug, Default)]
pub(in crate::replica) struct Ceilings {
    current: BTreeMap<Partition, Stamp>,
    /// The ceiling at the time at which each corrupt row was found. Later writes to other rows do not raise it.
    frozen: BTreeMap<(PartitionEpoch, RowKey), Stamp>,
}

/// The state of a key that the row store lists as corrupt.
#[derive(Debug)]
pub(crate) enum Corrupt {
    /// It was repaired, overwritten or removed, and is no longer listed.
    Resolved,
    /// The head of a register is intact and its inline body is lost.
    Body(PartitionEpoch, RowKey, Accepted<Row>),
    /// The inline body of a register passes its checksum, but does not match the digest in the head.
    Altered(PartitionEpoch, RowKey),
    /// The head of a register is lost. Only a ballot above this stamp replaces it.
    Head(PartitionEpoch, RowKey, Stamp),
    /// A row of another table.
    Other,
}

/// The register that a key of the row store belongs to.
pub(crate) fn register_of(physical_key: &[u8]) -> Option<(PartitionEpoch, &[u8])> {
    let is_register = matches!(physical_key.first(), Some(&(HEADS | INLINE_BODIES)));
    Some((epoch_of(physical_key).filter(|_| is_register)?, &physical_key[PREFIX_BYTES..]))
}

/// Whether a value has an inline body that does not match its digest.
pub(crate) fn is_altered(accepted: &Accepted<Row>) -> bool {
    accepted.content.live().is_some_and(|row| {
        let body = row.clone().detach();
        body.is_some_and(|body| row.body_digest() != Some(BlockName::of(&body)))
    })
}

fn ceiling_key(partition: Partition) -> Bytes {
    [&[CEILINGS][..], &partition.0.to_be_bytes()].concat().into()
}

impl Writer<'_> {
    fn ceiling(&mut self, partition: Partition) -> Result<Stamp, CellsError> {
        if let Some(ceiling) = self.state.ceilings.current.get(&partition) {
            return Ok(*ceiling);
        }
        let physical_key = self.cells.rows.get(&ceiling_key(partition))?.value;
        let ceiling = physical_key.as_deref().map(decode).transpose()?.unwrap_or_default();
        self.state.ceilings.current.insert(partition, ceiling);
        Ok(ceiling)
    }

    /// Adds a higher ceiling to the batch that stores `row`, if the row needs one. Returns it for
    /// [`Writer::record_ceiling`].
    pub(in crate::replica) fn raise_ceiling(
        &mut self,
        partition: Partition,
        row: &Cell<Row>,
        batch: &mut Batch,
    ) -> Result<Option<Stamp>, CellsError> {
        let raised = raised_ceiling(self.ceiling(partition)?, row, HEADROOM_US);
        batch.extend(raised.map(|raised| (ceiling_key(partition), Change::Put(encode(&raised)))));
        Ok(raised)
    }

    /// Updates the in-memory ceilings after the batch of [`Writer::raise_ceiling`] was applied.
    pub(in crate::replica) fn record_ceiling(&mut self, epoch: PartitionEpoch, key: &[u8], raised: Option<Stamp>) {
        let Ceilings { current, frozen } = &mut self.state.ceilings;
        current.extend(raised.map(|raised| (epoch.partition, raised)));
        if !frozen.is_empty() {
            frozen.remove(&(epoch, key.to_vec()));
        }
    }

    /// A stamp at or above everything that this corrupt row has promised or accepted.
    pub(in crate::replica) fn ceiling_of(
        &mut self,
        epoch: PartitionEpoch,
        key: &[u8],
        now_us: u64,
    ) -> Result<Stamp, CellsError> {
        let ceiling = self.ceiling(epoch.partition)?.max(Stamp::new(now_us, 0));
        Ok(*self.state.ceilings.frozen.entry((epoch, key.to_vec())).or_insert(ceiling))
    }

    /// Raises the ceiling of a corrupt row, and that of its partition, which applies after a restart.
    pub(super) fn raise_ceiling_of(
        &mut self,
        epoch: PartitionEpoch,
        key: &[u8],
        ceiling: Stamp,
        now_us: u64,
    ) -> Result<Position, CellsError> {
        let of_row = self.ceiling_of(epoch, key, now_us)?.max(ceiling);
        let of_partition = self.ceiling(epoch.partition)?.max(ceiling);
        // An unchanged ceiling is written too, because it may not be durable yet.
        let entry = (ceiling_key(epoch.partition), Change::Put(encode(&of_partition)));
        let written_at = self.cells.rows.apply_within(vec![entry], SpaceClass::Upkeep)?;
        self.state.ceilings.current.insert(epoch.partition, of_partition);
        self.state.ceilings.frozen.insert((epoch, key.to_vec()), of_row);
        Ok(written_at)
    }

    /// Cleans up after a corrupt head was replaced: its body is unknown, and so is its share in digests and usage.
    /// `has_body` is whether the new value has an inline body.
    ///
    /// This must not read rows: after a [miss](cold), the next attempt would find the head intact, and skip it.
    pub(in crate::replica) fn clean_up_corrupt(
        &mut self,
        epoch: PartitionEpoch,
        key: &[u8],
        has_body: bool,
    ) -> Result<(), CellsError> {
        self.discard_totals(epoch);
        if !has_body {
            let body = (physical(INLINE_BODIES, epoch, key), Change::Remove);
            self.cells.rows.apply_within(vec![body], SpaceClass::Upkeep)?;
        }
        Ok(())
    }
}

/// Detects and repairs the corrupt rows of a replica.
pub struct RowRepair<'a> {
    pub(in crate::replica) replica: &'a Replica,
}

impl RowRepair<'_> {
    /// At most `limit` keys that the row store lists as corrupt, after the given one.
    pub(crate) fn corrupt_keys(&self, after: Option<&[u8]>, limit: usize) -> Result<Vec<Bytes>, CellsError> {
        let from = corrupt_key(&after.map(|after| [after, &[0]].concat()).unwrap_or_default());
        let listed = self.replica.cells.rows.scan(&from, &[CORRUPT_KEYS + 1], limit)?.value;
        Ok(listed.into_iter().map(|(key, _)| key.slice(1..)).collect())
    }

    /// Reads a listed key again, and removes it from the list unless it is still corrupt.
    pub(crate) fn examine(&self, physical_key: &[u8]) -> Result<Corrupt, CellsError> {
        let state = match register_of(physical_key) {
            Some((epoch, key)) if self.replica.epoch(epoch.partition) == Some(epoch) => {
                self.examine_register(epoch, key)?
            }
            // This node has left the partition.
            Some(_) => Corrupt::Resolved,
            None => match self.replica.cells.rows.get(physical_key) {
                Err(RowsError::Corrupt) => self.rewrite_local(physical_key)?,
                result => result.map(|_| Corrupt::Resolved)?,
            },
        };
        if matches!(state, Corrupt::Resolved) {
            let unlisted = (corrupt_key(physical_key), Change::Remove);
            self.replica.cells.rows.apply_within(vec![unlisted], SpaceClass::Upkeep)?;
        }
        Ok(state)
    }

    /// Replaces a corrupt row that is not replicated, if the node can do that alone.
    fn rewrite_local(&self, physical_key: &[u8]) -> Result<Corrupt, CellsError> {
        let change = match physical_key.first() {
            Some(&(CEILINGS | DISAGREEMENTS | WATERMARKS | TALLIES)) => return self.rewrite_in_partition(physical_key),
            Some(&LAYOUTS) if self.replica.layouts.rewrite(physical_key)? => return Ok(Corrupt::Resolved),
            // A block's deletion mark can be rewritten safely, because it has no effect while the block has a
            // reference.
            Some(&CONVERSIONS) => Change::Put(Bytes::new()),
            Some(&(BLOCK_MARKS | STRANDED_BLOCKS)) => {
                Change::Put(encode(&derived::mark(self.replica.dates().creation_us)))
            }
            Some(&RETAINED_BLOCKS) => {
                let mark = derived::mark(self.replica.dates().creation_us);
                Change::Put(encode(&RetainedBlock { mark, bytes: 0 }))
            }
            // The version in memory is zero if the row was already corrupt at the start.
            Some(&CLEARED_PARTITIONS) => {
                let cleared = self.replica.block_store().cleared();
                let version = partition_of(physical_key).map(|partition| cleared.get(partition));
                Change::Put(encode(&version.unwrap_or_default()))
            }
            // Most hints of the garbage collector have no value, and it replaces the others with a default.
            Some(&GARBAGE) => Change::Put(encode(&())),
            // The scrub starts over, the next start checks the block files and counts the usage again, and the date is
            // recorded again.
            Some(&(SCRUB | BLOCK_SCANS | COUNTED_AT | CLOCK)) => Change::Remove,
            Some(_) | None => return Ok(Corrupt::Other),
        };
        let row = (Bytes::copy_from_slice(physical_key), change);
        self.replica.cells.rows.apply_within(vec![row], SpaceClass::Upkeep)?;
        Ok(Corrupt::Resolved)
    }

    /// Replaces a corrupt row that only bounds or summarises the rows of a partition.
    fn rewrite_in_partition(&self, physical_key: &[u8]) -> Result<Corrupt, CellsError> {
        let Some(&[table, high, low]) = physical_key.first_chunk::<3>() else {
            return Ok(Corrupt::Other);
        };
        let partition = Partition(u16::from_be_bytes([high, low]));
        let mut rows = self.replica.cells.lock(partition);
        if self.replica.cells.rows.get(physical_key).is_ok() {
            return Ok(Corrupt::Resolved);
        }
        cold::check()?;
        let now_us = self.replica.now_us().max(self.replica.greatest_us());
        let change = match (table, epoch_of(physical_key)) {
            (CEILINGS, _) => {
                let bound = derived::ceiling::<NodeRules>(now_us, self.replica.skew_us());
                Change::Put(encode(rows.state.ceilings.current.entry(partition).or_insert(bound)))
            }
            (_, Some(epoch)) if self.replica.epoch(partition) != Some(epoch) => Change::Remove,
            (TALLIES, Some(epoch)) => return rows.discard_counters(epoch).map(|()| Corrupt::Resolved),
            (WATERMARKS, _) => {
                let watermark = derived::watermark::<NodeRules>(now_us, rows.ceiling(partition)?);
                Change::Put(encode(&watermark))
            }
            // This row flags a key whose current row may disagree with its versions. Only its presence matters, and a
            // superfluous one is harmless.
            _ => Change::Put(encode(&())),
        };
        let row = (Bytes::copy_from_slice(physical_key), change);
        self.replica.cells.rows.apply_within(vec![row], SpaceClass::Upkeep)?;
        Ok(Corrupt::Resolved)
    }

    /// Replaces a corrupt gate or fence. `value` must reflect a state of the bucket that was read after the corruption
    /// was found.
    pub(crate) fn restore_derived(
        &self,
        epoch: PartitionEpoch,
        key: &[u8],
        value: Accepted<Row>,
    ) -> Result<(), CellsError> {
        let mut rows = self.replica.cells.lock(epoch.partition);
        if self.replica.versions().has_lost_head(epoch, key) {
            let promised = value.ballot;
            let accepted = Some(value);
            let after = Cell { promised, accepted };
            let has_body = body_digest(&after).is_some();
            self.replica.record_replacement(epoch, key);
            rows.replace(epoch, key, &Cell::default(), after, SpaceClass::Upkeep)?;
            rows.clean_up_corrupt(epoch, key, has_body)?;
            self.replica.repairs.report_loss(&[epoch.partition]);
        }
        Ok(())
    }

    fn examine_register(&self, epoch: PartitionEpoch, key: &[u8]) -> Result<Corrupt, CellsError> {
        let mut rows = self.replica.cells.lock(epoch.partition);
        let head = match self.replica.cells.load(epoch, key, Fetch::Metadata) {
            Err(error) if error.is_corrupt() => {
                let ceiling = rows.ceiling_of(epoch, key, self.replica.env.clock.wall_us())?;
                return Ok(Corrupt::Head(epoch, key.to_vec(), ceiling));
            }
            head => head?.value,
        };
        match (self.replica.cells.load(epoch, key, Fetch::Full), head.accepted) {
            (Err(error), Some(accepted)) if error.is_corrupt() => Ok(Corrupt::Body(epoch, key.to_vec(), accepted)),
            (Ok(full_row), _) if full_row.value.accepted.as_ref().is_some_and(is_altered) => {
                Ok(Corrupt::Altered(epoch, key.to_vec()))
            }
            (full_row, _) => full_row.map(|_| Corrupt::Resolved),
        }
    }

    /// Lists the inline body of an object, version, annotation or part as corrupt if it does not match its digest. The
    /// same applies to the copy of a version in the current row. `accepted` is the value of the row `key`.
    pub(in crate::replica) fn verify_body(&self, partition: Partition, key: &[u8], accepted: &Accepted<Row>) {
        let is_data = matches!(key.first(), Some(b'a' | b'o' | b'p' | b'v'));
        let Some((epoch, row)) = self.replica.epoch(partition).zip(accepted.content.live()).filter(|_| is_data) else {
            return;
        };
        let altered_copy = row_with_copy(key, row).filter(|copy| {
            let copy = self.replica.cells.load(epoch, copy, Fetch::Full);
            copy.is_ok_and(|copy| copy.value.accepted.as_ref().is_some_and(is_altered))
        });
        for altered in is_altered(accepted).then_some(key).into_iter().chain(altered_copy.as_deref()) {
            tracing::error!(key = %altered.escape_ascii(), "an inline body does not match its digest; check the memory and the disk");
            let listed = corrupt_key(&physical(INLINE_BODIES, epoch, altered));
            // If this write fails, the next read lists the body as corrupt.
            let _ =
                (self.replica.cells.rows).apply_within(vec![(listed, Change::Put(Bytes::new()))], SpaceClass::Upkeep);
        }
    }

    /// Stores the inline body of `offered` if it is the body of the row. Returns whether it was.
    pub(crate) fn restore_body(
        &self,
        epoch: PartitionEpoch,
        key: &[u8],
        offered: &Accepted<Row>,
    ) -> Result<bool, CellsError> {
        let _rows = self.replica.cells.lock(epoch.partition);
        let stored_value = self.replica.cells.load(epoch, key, Fetch::Metadata)?.value.accepted;
        let body = offered.content.live().and_then(|row| row.clone().detach());
        let Some(body) = body.filter(|_| {
            stored_value.is_some_and(|stored_value| restores(&stored_value, offered) && !is_altered(offered))
        }) else {
            return Ok(false);
        };
        self.store_body(epoch, key, &body).map(|()| true)
    }

    /// Restores the inline body of a version from the current row of its key, or the reverse. Returns whether it did.
    pub(crate) fn restore_body_locally(&self, epoch: PartitionEpoch, key: &[u8]) -> Result<bool, CellsError> {
        let _rows = self.replica.cells.lock(epoch.partition);
        let mut cell = self.replica.cells.load(epoch, key, Fetch::Metadata)?.value;
        let body = live_mut(&mut cell).and_then(|row| {
            let other = physical(INLINE_BODIES, epoch, &row_with_copy(key, row)?);
            let body = self.replica.cells.rows.get(&other).ok()?.value?;
            (row.body_digest() == Some(BlockName::of(&body))).then(|| Blob::from(&body[..]))
        });
        body.map_or(Ok(false), |body| self.store_body(epoch, key, &body).map(|()| true))
    }

    pub(in crate::replica) fn store_body(
        &self,
        epoch: PartitionEpoch,
        key: &[u8],
        body: &Blob,
    ) -> Result<(), CellsError> {
        let body = Change::Put(Bytes::copy_from_slice(body));
        let batch = vec![(physical(INLINE_BODIES, epoch, key), body)];
        Ok(self.replica.cells.rows.apply_within(batch, SpaceClass::Upkeep).map(drop)?)
    }
}
