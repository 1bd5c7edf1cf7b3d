//! The block references in the row store, and the deletion marks of blocks that have no reference left.
//!
//! Both are stored in the block's partition. The key of a reference is `partition, block, version`, and that of a mark
//! is `partition, block`. Each reference is also indexed by its version (`dependents`).
//!
//! The digest tree of a partition's references, which replicas compare, is updated in the same step that adds or
//! removes a reference (`RunningTotal`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use trellis_env::tags::table::{BLOCK_MARKS, BLOCK_REFERENCES, RETAINED_BLOCKS, STRANDED_BLOCKS};
use trellis_locks::Mutex;
use trellis_spec::block::{BlockRecords, Mark, MarkedBlock, ReferenceState};
use trellis_spec::digest::leaves::Tree;
use trellis_spec::layout::Partition;
use trellis_spec::row::{BlockName, BlockReference, VersionId, successor};
use trellis_storage::fragment::common_prefix;
use trellis_storage::{Batch, Change, Position, Rows, RowsError, SpaceClass, Versioned};

use super::dependents::Dependent;
use crate::common::keyspace::{CellsError, PREFIX_BYTES, PartitionEpoch, end_of, physical};
use crate::common::running_total::{PartitionLocks, RunningTotal, ScanProgress};
use crate::wire::{decode, encode};

/// The length of a block's hash.
const NAME_BYTES: usize = 32;

/// The number of references that are read in one step of building a tree. It bounds the wait of a request that adds
/// one.
const STEP_REFERENCES: usize = 100;

/// The key at which a scan continues.
pub(crate) type Bookmark = Bytes;

/// The references and marks of one node.
pub struct References {
    rows: Arc<dyn Rows>,
    /// References are added and removed under these locks.
    trees: PartitionLocks<Trees>,
    /// False if no block is retained, which saves a lookup for each new reference.
    may_have_retained: AtomicBool,
    /// The partitions whose retained blocks have changed since they were counted.
    retention_changes: Mutex<BTreeSet<Partition>>,
}

/// Boxed because a `BTreeMap` node allocates space for eleven values, and most of these maps have only one.
type Trees = BTreeMap<Partition, Box<RunningTotal<ReferenceTotals>>>;

/// The totals of a partition's references.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReferenceTotals {
    pub tree: Tree,
    /// The number of references.
    pub count: u64,
}

impl ReferenceTotals {
    pub fn add(&mut self, reference: &BlockReference) {
        self.tree.add(&reference.block.0, &[&reference.version.0]);
        self.count += 1;
    }

    fn remove(&mut self, reference: &BlockReference) {
        self.tree.remove(&reference.block.0, &[&reference.version.0]);
        self.count = self.count.saturating_sub(1);
    }
}

/// One page of a scan, and the position of the next page if there is one.
pub struct ScanPage<T> {
    pub found: Vec<T>,
    pub next: Option<Bookmark>,
}

impl References {
    pub fn new(rows: Arc<dyn Rows>) -> Self {
        let retained = rows.keys(&[RETAINED_BLOCKS], &[RETAINED_BLOCKS + 1], 1);
        let has_none = retained.is_ok_and(|keys| keys.value.is_empty());
        References {
            rows,
            trees: PartitionLocks::new(),
            may_have_retained: AtomicBool::new(!has_none),
            retention_changes: Mutex::default(),
        }
    }

    /// Stores a reference, and removes the block's deletion mark or its record of retention. The batch is
    /// [deferred](Rows::apply_deferred), so the caller must wait for its position.
    pub fn refer(
        &self,
        partition: Partition,
        reference: &BlockReference,
        class: SpaceClass,
    ) -> Result<Position, CellsError> {
        let key = reference_key(partition, reference);
        let mark = mark_key(partition, reference.block);
        let mut batch: Batch = vec![(key.clone(), Change::Put(encode(reference)))];
        Dependent::of_reference(partition, reference).stage_addition(&mut batch);
        if self.exists(&mark)? {
            batch.push((mark, Change::Remove));
        }
        let was_retained = self.may_have_retained() && self.exists(&retained_key(partition, reference.block))?;
        if was_retained {
            batch.push((retained_key(partition, reference.block), Change::Remove));
        }
        let mut trees = self.trees.lock(partition);
        let is_new = !self.exists(&key)?;
        let position = self.rows.apply_deferred(batch, class)?;
        if was_retained {
            self.retention_changes.lock().insert(partition);
        }
        if let Some(running_total) = trees.get_mut(&partition).filter(|_| is_new) {
            running_total.change(&key[PREFIX_BYTES..], position, |totals| totals.add(reference));
        }
        Ok(position)
    }

    /// Whether the store has a row with this key, even a corrupt one.
    fn exists(&self, key: &[u8]) -> Result<bool, RowsError> {
        match self.rows.get(key) {
            Err(RowsError::Corrupt) => Ok(true),
            found => Ok(found?.value.is_some()),
        }
    }

    /// Whether the row with the block and the version of this reference is corrupt.
    pub fn is_corrupt(&self, partition: Partition, reference: &BlockReference) -> bool {
        let found = self.rows.get(&reference_key(partition, reference));
        matches!(found, Err(RowsError::Corrupt))
    }

    /// Whether this reference is stored.
    pub fn has(&self, partition: Partition, reference: &BlockReference) -> Result<bool, CellsError> {
        Ok(self.rows.get(&reference_key(partition, reference))?.value.is_some())
    }

    /// The reference that an entry of the index points to.
    pub(crate) fn get(&self, entry: &Dependent) -> Result<Option<BlockReference>, CellsError> {
        let key = [&entry.key[..], &entry.version.0].concat();
        let stored = self.rows.get(&physical(BLOCK_REFERENCES, PartitionEpoch::of_blocks(entry.partition), &key))?;
        Ok(stored.value.as_deref().map(decode).transpose()?)
    }

    /// At most `limit` references to a block.
    pub(super) fn of_block(
        &self,
        partition: Partition,
        block: BlockName,
        limit: usize,
    ) -> Result<Versioned<Vec<BlockReference>>, CellsError> {
        let Versioned { value, written_at } = self.references_to(partition, block, limit)?;
        let value = value.iter().map(|(_, row)| decode(row)).collect::<Result<_, _>>()?;
        Ok(Versioned { value, written_at })
    }

    /// Whether the block has any other reference.
    pub(crate) fn has_others(&self, partition: Partition, reference: &BlockReference) -> Result<bool, CellsError> {
        let own_key = reference_key(partition, reference);
        let rows = self.references_to(partition, reference.block, 2)?.value;
        Ok(rows.iter().any(|(key, _)| *key != own_key))
    }

    /// Returns at most `limit` references of a partition that follow `after`, the position at which to continue, and
    /// the log position that must be durable before they are reported.
    #[expect(clippy::type_complexity, reason = "three results of one scan")]
    pub fn page_after(
        &self,
        partition: Partition,
        after: Option<(BlockName, VersionId)>,
        limit: usize,
    ) -> Result<(Vec<BlockReference>, Option<(BlockName, VersionId)>, Position), CellsError> {
        let from = after.map_or_else(Vec::new, key_after);
        let page = self.read_from(partition, &from, limit)?;
        let next = next_position(&page.value, limit);
        Ok((page.value, next, page.written_at))
    }

    /// The positions of at most `limit` references of a partition that follow `after`, up to the block `last`. It
    /// reads only keys, so it includes corrupt references.
    pub(super) fn positions(
        &self,
        partition: Partition,
        after: Option<(BlockName, VersionId)>,
        last: Option<BlockName>,
        limit: usize,
    ) -> Result<Vec<(BlockName, VersionId)>, CellsError> {
        let epoch = PartitionEpoch::of_blocks(partition);
        let start = physical(BLOCK_REFERENCES, epoch, &after.map_or_else(Vec::new, key_after));
        let last_prefix = last.as_ref().map_or(&[][..], |last| &last.0);
        let end = end_of(&physical(BLOCK_REFERENCES, epoch, last_prefix));
        let keys = self.rows.keys(&start, &end, limit)?.value;
        let references = keys.iter().filter_map(|key| referenced_by(key));
        Ok(references.map(|(_, block, version)| (block, version)).collect())
    }

    /// At most `limit` references of a partition, starting at the key `from`.
    fn read_from(
        &self,
        partition: Partition,
        from: &[u8],
        limit: usize,
    ) -> Result<Versioned<Vec<BlockReference>>, CellsError> {
        let epoch = PartitionEpoch::of_blocks(partition);
        let start = physical(BLOCK_REFERENCES, epoch, from);
        let end = end_of(&physical(BLOCK_REFERENCES, epoch, &[]));
        let rows = self.rows.scan(&start, &end, limit)?;
        let references: Result<Vec<BlockReference>, _> = rows.value.iter().map(|(_, row)| decode(row)).collect();
        Ok(Versioned { value: references?, written_at: rows.written_at })
    }

    /// The totals of a partition's references, and the log position that must be durable before they are reported.
    /// `None` until the references have been read.
    pub fn sum(&self, partition: Partition) -> Option<Versioned<ReferenceTotals>> {
        let trees = self.trees.lock(partition);
        let running_total = trees.get(&partition)?.total()?;
        Some(Versioned { value: running_total.value.clone(), written_at: running_total.written_at })
    }

    /// Reads the next page of a partition's references, to build its tree or to verify it.
    pub fn advance_scan(&self, partition: Partition) -> Result<ScanProgress, CellsError> {
        let mut trees = self.trees.lock(partition);
        let running_total = trees.entry(partition).or_default();
        let page = self.read_from(partition, running_total.next(), STEP_REFERENCES)?;
        let step = Versioned {
            value: next_position(&page.value, STEP_REFERENCES).map(key_after),
            written_at: page.written_at,
        };
        let add_all = |totals: &mut ReferenceTotals| page.value.iter().for_each(|reference| totals.add(reference));
        Ok(running_total.add_step(step, ReferenceTotals::default, add_all, ReferenceTotals::eq))
    }

    /// Discards the cached totals of a partition, because some of its references cannot be read.
    pub(crate) fn discard_totals(&self, partition: Partition) {
        self.trees.lock(partition).remove(&partition);
    }

    /// Removes a reference. If it was the block's last one, `mark` replaces it.
    pub fn remove(
        &self,
        partition: Partition,
        reference: &BlockReference,
        mark: Option<Mark>,
    ) -> Result<Position, CellsError> {
        let mark = mark.map(|mark| (mark_key(partition, reference.block), Change::Put(encode(&mark))));
        self.replace(partition, reference, mark)
    }

    /// Removes a reference, and applies `replacement` in the same batch.
    fn replace(
        &self,
        partition: Partition,
        reference: &BlockReference,
        replacement: Option<(Bytes, Change)>,
    ) -> Result<Position, CellsError> {
        let key = reference_key(partition, reference);
        let mut batch: Batch = vec![(key.clone(), Change::Remove)];
        Dependent::of_reference(partition, reference).stage_removal(&mut batch);
        batch.extend(replacement);
        let mut trees = self.trees.lock(partition);
        let existed = self.rows.get(&key)?.value.is_some();
        let position = self.rows.apply_within(batch, SpaceClass::Upkeep)?;
        if let Some(running_total) = trees.get_mut(&partition).filter(|_| existed) {
            running_total.change(&key[PREFIX_BYTES..], position, |totals| totals.remove(reference));
        }
        Ok(position)
    }

    /// Whether the block is referenced, marked for deletion, or neither.
    pub fn state_of(&self, partition: Partition, block: BlockName) -> Result<Versioned<ReferenceState>, CellsError> {
        let references = self.references_to(partition, block, 1)?;
        let mark = self.rows.get(&mark_key(partition, block))?;
        let value = match (references.value.is_empty(), mark.value) {
            (false, _) => ReferenceState::Referenced,
            (true, Some(mark)) => ReferenceState::Marked(decode(&mark)?),
            (true, None) => ReferenceState::Unknown,
        };
        Ok(Versioned { value, written_at: references.written_at.max(mark.written_at) })
    }

    /// Whether the block whose copy or fragment has this name is referenced, marked, retained or stranded, even by a
    /// corrupt row.
    pub(crate) fn has_record_of(&self, partition: Partition, file: BlockName) -> Result<bool, CellsError> {
        for table in [BLOCK_REFERENCES, BLOCK_MARKS, RETAINED_BLOCKS, STRANDED_BLOCKS] {
            let from = physical(table, PartitionEpoch::of_blocks(partition), common_prefix(&file));
            if !self.rows.keys(&from, &end_of(&from), 1)?.value.is_empty() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Removes the mark of a block whose data has been deleted.
    pub(crate) fn unmark(&self, partition: Partition, block: BlockName) -> Result<Position, CellsError> {
        let batch = vec![(mark_key(partition, block), Change::Remove)];
        Ok(self.rows.apply_within(batch, SpaceClass::Upkeep)?)
    }

    /// A page of at most `limit` references, across all partitions.
    pub fn walk(
        &self,
        from: Option<Bookmark>,
        limit: usize,
    ) -> Result<ScanPage<(Partition, BlockReference)>, CellsError> {
        self.page(BLOCK_REFERENCES, from, limit, |key, value| {
            let partition = partition_of(key)?;
            decode(value).ok().map(|reference| (partition, reference))
        })
    }

    /// A page of at most `limit` marked blocks, across all partitions.
    pub(crate) fn walk_marks(&self, from: Option<Bookmark>, limit: usize) -> Result<ScanPage<MarkedBlock>, CellsError> {
        self.page_of_marks(BLOCK_MARKS, from, limit)
    }

    fn page_of_marks(
        &self,
        table: u8,
        from: Option<Bookmark>,
        limit: usize,
    ) -> Result<ScanPage<MarkedBlock>, CellsError> {
        self.page(table, from, limit, |key, value| {
            let name = key.get(PREFIX_BYTES..)?.try_into().ok()?;
            let mark = decode(value).ok()?;
            Some(MarkedBlock { partition: partition_of(key)?, block: BlockName(name), mark })
        })
    }

    /// Reads a page of a table, and converts its rows with `parse`. Rows that cannot be decoded are skipped.
    fn page<T>(
        &self,
        table: u8,
        from: Option<Bookmark>,
        limit: usize,
        parse: impl Fn(&[u8], &[u8]) -> Option<T>,
    ) -> Result<ScanPage<T>, CellsError> {
        let start = from.unwrap_or_else(|| Bytes::copy_from_slice(&[table]));
        let end = [table + 1];
        let mut rows = self.rows.scan(&start, &end, limit.saturating_add(1))?.value;
        let next = (rows.len() > limit).then(|| rows.pop()).flatten().map(|(key, _)| key);
        let found = rows.iter().filter_map(|(key, value)| parse(key, value)).collect();
        Ok(ScanPage { found, next })
    }

    fn references_to(
        &self,
        partition: Partition,
        block: BlockName,
        limit: usize,
    ) -> Result<Versioned<Vec<(Bytes, Bytes)>>, CellsError> {
        let from = physical(BLOCK_REFERENCES, PartitionEpoch::of_blocks(partition), &block.0);
        let to = successor(&from).expect("a table's tag is below 0xff");
        Ok(self.rows.scan(&from, &to, limit)?)
    }
}

/// The position of the last reference if the page is full, so that more may follow.
fn next_position(references: &[BlockReference], limit: usize) -> Option<(BlockName, VersionId)> {
    let last = references.last().filter(|_| references.len() == limit);
    last.map(|last| (last.block, last.version))
}

/// The smallest key that follows a reference: its own key with a zero byte appended.
fn key_after((block, version): (BlockName, VersionId)) -> Vec<u8> {
    [&block.0[..], &version.0, &[0]].concat()
}

pub fn reference_key(partition: Partition, reference: &BlockReference) -> Bytes {
    let mut key = Vec::with_capacity(NAME_BYTES + reference.version.0.len());
    key.extend(reference.block.0);
    key.extend(reference.version.0);
    physical(BLOCK_REFERENCES, PartitionEpoch::of_blocks(partition), &key)
}

/// The inverse of [`reference_key`]; `None` for the keys of other tables.
pub(crate) fn referenced_by(physical_key: &[u8]) -> Option<(Partition, BlockName, VersionId)> {
    let rest = physical_key.get(PREFIX_BYTES..).filter(|_| physical_key[0] == BLOCK_REFERENCES)?;
    let (block, version) = rest.split_first_chunk::<NAME_BYTES>()?;
    Some((partition_of(physical_key)?, BlockName(*block), VersionId(version.try_into().ok()?)))
}

pub fn mark_key(partition: Partition, block: BlockName) -> Bytes {
    physical(BLOCK_MARKS, PartitionEpoch::of_blocks(partition), &block.0)
}

pub fn partition_of(key: &[u8]) -> Option<Partition> {
    Some(Partition(u16::from_be_bytes(key.get(1..3)?.try_into().ok()?)))
}

// The records of the blocks that this node retains after a forced layout.
//
// Such a block has a record instead of a deletion mark. Both have the key `partition, block`.

/// The record of a retained block without references.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct RetainedBlock {
    /// The mark that the block gets when the retention ends.
    pub(crate) mark: Mark,
    /// The size of its files; zero if it has none, or if they could not be measured.
    pub(crate) bytes: u64,
}

impl References {
    /// The kinds of records in a partition, including corrupt ones.
    pub(crate) fn records(&self, partition: Partition) -> Result<BlockRecords, CellsError> {
        // A block moves between the tables under this lock, so it cannot escape all three lookups.
        let _trees = self.trees.lock(partition);
        let has_any = |table| {
            let from = physical(table, PartitionEpoch::of_blocks(partition), &[]);
            let keys = self.rows.keys(&from, &end_of(&from), 1);
            keys.map(|keys| !keys.value.is_empty())
        };
        Ok(BlockRecords {
            has_references: has_any(BLOCK_REFERENCES)?,
            has_marks: has_any(BLOCK_MARKS)?,
            has_retained: has_any(RETAINED_BLOCKS)?,
        })
    }

    /// Whether any partition may have a retained block.
    pub(crate) fn may_have_retained(&self) -> bool {
        self.may_have_retained.load(Ordering::SeqCst)
    }

    /// Whether the retained blocks of a partition have changed since the last call.
    pub(crate) fn take_retention_change(&self, partition: Partition) -> bool {
        self.retention_changes.lock().remove(&partition)
    }

    /// Replaces the last reference of a block with its record.
    pub(crate) fn remove_and_retain(
        &self,
        partition: Partition,
        reference: &BlockReference,
        record: RetainedBlock,
    ) -> Result<Position, CellsError> {
        let change = self.record_change(partition, reference.block, record);
        let position = self.replace(partition, reference, Some(change))?;
        self.retention_changes.lock().insert(partition);
        Ok(position)
    }

    /// Stores the record of a block without references, and removes its mark.
    pub(crate) fn retain(
        &self,
        partition: Partition,
        block: BlockName,
        record: RetainedBlock,
    ) -> Result<(), CellsError> {
        let unmark = (mark_key(partition, block), Change::Remove);
        let change = self.record_change(partition, block, record);
        self.apply_retention(partition, vec![unmark, change])
    }

    /// Removes the record of a block, and gives it `mark` instead.
    pub(crate) fn end_retention(
        &self,
        partition: Partition,
        block: BlockName,
        mark: Option<Mark>,
    ) -> Result<(), CellsError> {
        let mut batch = vec![(retained_key(partition, block), Change::Remove)];
        batch.extend(mark.map(|mark| (mark_key(partition, block), Change::Put(encode(&mark)))));
        self.apply_retention(partition, batch)
    }

    /// The record of a block, if it is retained.
    pub(crate) fn retained(&self, partition: Partition, block: BlockName) -> Result<Option<RetainedBlock>, CellsError> {
        let stored = self.rows.get(&retained_key(partition, block))?;
        Ok(stored.value.as_deref().map(decode).transpose()?)
    }

    /// At most `limit` retained blocks of a partition that follow `after`.
    pub(crate) fn retained_after(
        &self,
        partition: Partition,
        after: Option<BlockName>,
        limit: usize,
    ) -> Result<Vec<(BlockName, RetainedBlock)>, CellsError> {
        self.blocks_after(RETAINED_BLOCKS, partition, after, limit)
    }

    /// At most `limit` marked blocks of a partition that follow `after`.
    pub(crate) fn marked_after(
        &self,
        partition: Partition,
        after: Option<BlockName>,
        limit: usize,
    ) -> Result<Vec<(BlockName, Mark)>, CellsError> {
        self.blocks_after(BLOCK_MARKS, partition, after, limit)
    }

    fn blocks_after<T: serde::de::DeserializeOwned>(
        &self,
        table: u8,
        partition: Partition,
        after: Option<BlockName>,
        limit: usize,
    ) -> Result<Vec<(BlockName, T)>, CellsError> {
        let epoch = PartitionEpoch::of_blocks(partition);
        let from = after.map_or_else(Vec::new, |block| [&block.0[..], &[0]].concat());
        let end = end_of(&physical(table, epoch, &[]));
        let mut blocks = Vec::new();
        for (key, value) in self.rows.scan(&physical(table, epoch, &from), &end, limit)?.value {
            if let Ok(name) = key[PREFIX_BYTES..].try_into() {
                blocks.push((BlockName(name), decode(&value)?));
            }
        }
        Ok(blocks)
    }

    fn record_change(&self, partition: Partition, block: BlockName, record: RetainedBlock) -> (Bytes, Change) {
        self.may_have_retained.store(true, Ordering::SeqCst);
        (retained_key(partition, block), Change::Put(encode(&record)))
    }

    fn apply_retention(&self, partition: Partition, batch: Batch) -> Result<(), CellsError> {
        let _trees = self.trees.lock(partition);
        self.rows.apply_within(batch, SpaceClass::Upkeep)?;
        self.retention_changes.lock().insert(partition);
        Ok(())
    }
}

fn retained_key(partition: Partition, block: BlockName) -> Bytes {
    physical(RETAINED_BLOCKS, PartitionEpoch::of_blocks(partition), &block.0)
}

// The *stranded* blocks of partitions that this node has left: those that it may delete, but cannot, because a disk is
// offline or read-only. A failing disk is a common reason for replacing a node, and must not keep its handover open.
//
// The mark of such a block is set aside in another table until all disks accept removals again.

impl References {
    /// Sets the mark of a block aside.
    pub(crate) fn strand(&self, MarkedBlock { partition, block, mark }: MarkedBlock) -> Result<(), CellsError> {
        let batch = vec![
            (mark_key(partition, block), Change::Remove),
            (stranded_key(partition, block), Change::Put(encode(&mark))),
        ];
        self.rows.apply_within(batch, SpaceClass::Upkeep)?;
        Ok(())
    }

    /// Removes the record of a stranded block, and gives it `mark` instead.
    pub(crate) fn unstrand(
        &self,
        partition: Partition,
        block: BlockName,
        mark: Option<Mark>,
    ) -> Result<(), CellsError> {
        let mut batch = vec![(stranded_key(partition, block), Change::Remove)];
        batch.extend(mark.map(|mark| (mark_key(partition, block), Change::Put(encode(&mark)))));
        self.rows.apply_within(batch, SpaceClass::Upkeep)?;
        Ok(())
    }

    /// A page of at most `limit` stranded blocks, across all partitions.
    pub(crate) fn walk_stranded(
        &self,
        from: Option<Bookmark>,
        limit: usize,
    ) -> Result<ScanPage<MarkedBlock>, CellsError> {
        self.page_of_marks(STRANDED_BLOCKS, from, limit)
    }
}

fn stranded_key(partition: Partition, block: BlockName) -> Bytes {
    physical(STRANDED_BLOCKS, PartitionEpoch::of_blocks(partition), &block.0)
}
