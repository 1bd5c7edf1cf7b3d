//! References to blocks, and the marks of blocks that have none left, in the row store.
//!
//! They lie beside the rows of the block's partition: `partition, block, version` is the key of a reference, `partition,
//! block` that of a mark. What is to be collected is found by walking over them, so nothing of it is lost at a restart.
//!
//! The tree of a partition's references, which replicas compare, is kept up to date in the very step that adds or removes one
//! ([`Kept`]).

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use trellis_env::tags::table::{BLOCK_MARKS, BLOCK_REFERENCES};
use trellis_spec::block::{Held, Mark};
use trellis_spec::digest::leaves::Tree;
use trellis_spec::layout::Partition;
use trellis_spec::row::{BlockName, BlockReference, VersionId, successor};
use trellis_storage::{Batch, Change, Position, Room, Rows, RowsError, Versioned};

use crate::common::kept::{Kept, PartitionLocks, Read};
use crate::common::keyspace::{CellsError, PREFIX_BYTES, PartitionEpoch, end_of, physical};
use crate::wire::{decode, encode};

/// Bytes of a block's name.
const NAME_BYTES: usize = 32;

/// References that are read at a time for a tree. A request that adds one does not wait for more.
const READ_REFERENCES: usize = 100;

/// Where a walk goes on.
pub(crate) type Bookmark = Bytes;

/// The references and marks of one node.
pub struct References {
    rows: Arc<dyn Rows>,
    /// References are added and removed under these locks.
    trees: PartitionLocks<Trees>,
}

/// Boxed, because a map makes room for eleven, and most have one.
type Trees = BTreeMap<Partition, Box<Kept<Referred>>>;

/// The totals of a partition's references.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Referred {
    pub tree: Tree,
    /// How many there are.
    pub count: u64,
}

impl Referred {
    pub fn add(&mut self, reference: &BlockReference) {
        self.tree.add(&reference.block.0, &[&reference.version.0]);
        self.count += 1;
    }

    fn remove(&mut self, reference: &BlockReference) {
        self.tree.remove(&reference.block.0, &[&reference.version.0]);
        self.count = self.count.saturating_sub(1);
    }
}

/// A block that is marked here.
pub struct Marked {
    pub partition: Partition,
    pub block: BlockName,
    pub mark: Mark,
}

/// A stretch of a walk, and where it goes on if it does.
pub struct Stretch<T> {
    pub found: Vec<T>,
    pub next: Option<Bookmark>,
}

impl References {
    pub fn new(rows: Arc<dyn Rows>) -> Self {
        References {
            rows,
            trees: PartitionLocks::new(),
        }
    }

    /// Keeps a reference, and takes the block's mark away.
    pub fn refer(&self, partition: Partition, reference: &BlockReference) -> Result<Position, CellsError> {
        let (key, mark) = (
            reference_key(partition, reference),
            mark_key(partition, reference.block),
        );
        let mut batch: Batch = vec![(key.clone(), Change::Put(encode(reference)))];
        if self.exists(&mark)? {
            batch.push((mark, Change::Remove));
        }
        let mut trees = self.trees.lock(partition);
        let is_new = !self.exists(&key)?;
        let position = self.rows.apply(batch)?;
        if let Some(kept) = trees.get_mut(&partition).filter(|_| is_new) {
            kept.change(&key[PREFIX_BYTES..], position, |referred| referred.add(reference));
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

    /// Is this very reference here?
    pub fn has(&self, partition: Partition, reference: &BlockReference) -> Result<bool, CellsError> {
        Ok(self.rows.get(&reference_key(partition, reference))?.value.is_some())
    }

    /// Has the block another reference than this one?
    pub(crate) fn has_others(&self, partition: Partition, reference: &BlockReference) -> Result<bool, CellsError> {
        let own = reference_key(partition, reference);
        let found = self.references_to(partition, reference.block, 2)?.value;
        Ok(found.iter().any(|(key, _)| *key != own))
    }

    /// At most `limit` references of a partition after this one, where to go on, and how far the log must be durable
    /// before they are told of.
    #[expect(clippy::type_complexity, reason = "three things that belong to one look")]
    pub fn after(
        &self,
        partition: Partition,
        after: Option<(BlockName, VersionId)>,
        limit: usize,
    ) -> Result<(Vec<BlockReference>, Option<(BlockName, VersionId)>, Position), CellsError> {
        let from = after.map_or_else(Vec::new, behind);
        let found = self.from(partition, &from, limit)?;
        let next = last_of(&found.value, limit);
        Ok((found.value, next, found.written_at))
    }

    /// At most `limit` references of a partition, from this place on.
    fn from(
        &self,
        partition: Partition,
        from: &[u8],
        limit: usize,
    ) -> Result<Versioned<Vec<BlockReference>>, CellsError> {
        let epoch = PartitionEpoch::of_blocks(partition);
        let start = physical(BLOCK_REFERENCES, epoch, from);
        let end = end_of(&physical(BLOCK_REFERENCES, epoch, &[]));
        let rows = self.rows.scan(&start, &end, limit)?;
        let found: Result<Vec<BlockReference>, _> = rows.value.iter().map(|(_, row)| decode(row)).collect();
        Ok(Versioned {
            value: found?,
            written_at: rows.written_at,
        })
    }

    /// The totals of a partition's references, and how far the log must be durable before they may be told. `None`
    /// before they were read.
    pub fn sum(&self, partition: Partition) -> Option<Versioned<Referred>> {
        let trees = self.trees.lock(partition);
        let kept = trees.get(&partition)?.total()?;
        Some(Versioned {
            value: kept.value.clone(),
            written_at: kept.written_at,
        })
    }

    /// Reads some more references of a partition for its tree: for the first time, or again.
    pub fn read_on(&self, partition: Partition) -> Result<Read, CellsError> {
        let next = self
            .trees
            .lock(partition)
            .get(&partition)
            .map(|kept| kept.next().to_vec());
        // Has the system read them from the disk first, so that nobody who waits for the lock waits for the disk.
        self.from(partition, &next.unwrap_or_default(), READ_REFERENCES)?;
        let mut trees = self.trees.lock(partition);
        let kept = trees.entry(partition).or_default();
        let found = self.from(partition, kept.next(), READ_REFERENCES)?;
        let read = Versioned {
            value: last_of(&found.value, READ_REFERENCES).map(behind),
            written_at: found.written_at,
        };
        let add_all = |referred: &mut Referred| found.value.iter().for_each(|reference| referred.add(reference));
        Ok(kept.take_in(read, Referred::default, add_all, Referred::eq))
    }

    /// What is kept of a partition says nothing any more: some of its references cannot be read.
    pub(crate) fn distrust(&self, partition: Partition) {
        self.trees.lock(partition).remove(&partition);
    }

    /// Removes a reference; `mark` takes its place where it was the last.
    pub fn remove(
        &self,
        partition: Partition,
        reference: &BlockReference,
        mark: Option<Mark>,
    ) -> Result<Position, CellsError> {
        let key = reference_key(partition, reference);
        let mut batch: Batch = vec![(key.clone(), Change::Remove)];
        batch.extend(mark.map(|mark| (mark_key(partition, reference.block), Change::Put(encode(&mark)))));
        let mut trees = self.trees.lock(partition);
        let was_here = self.rows.get(&key)?.value.is_some();
        let position = self.rows.apply_within(batch, Room::Upkeep)?;
        if let Some(kept) = trees.get_mut(&partition).filter(|_| was_here) {
            kept.change(&key[PREFIX_BYTES..], position, |referred| referred.remove(reference));
        }
        Ok(position)
    }

    /// What keeps the block's data here.
    pub fn held(&self, partition: Partition, block: BlockName) -> Result<Versioned<Held>, CellsError> {
        let references = self.references_to(partition, block, 1)?;
        let mark = self.rows.get(&mark_key(partition, block))?;
        let value = match (references.value.is_empty(), mark.value) {
            (false, _) => Held::Referenced,
            (true, Some(mark)) => Held::Marked(decode(&mark)?),
            (true, None) => Held::Unknown,
        };
        Ok(Versioned {
            value,
            written_at: references.written_at.max(mark.written_at),
        })
    }

    /// Takes a mark away: the data are gone.
    pub(crate) fn unmark(&self, partition: Partition, block: BlockName) -> Result<Position, CellsError> {
        let batch = vec![(mark_key(partition, block), Change::Remove)];
        Ok(self.rows.apply_within(batch, Room::Upkeep)?)
    }

    /// At most `limit` references of this node, from where a walk is.
    pub fn walk(
        &self,
        from: Option<Bookmark>,
        limit: usize,
    ) -> Result<Stretch<(Partition, BlockReference)>, CellsError> {
        self.stretch(BLOCK_REFERENCES, from, limit, |key, value| {
            let partition = partition_of(key)?;
            decode(value).ok().map(|reference| (partition, reference))
        })
    }

    /// At most `limit` marked blocks of this node, from where a walk is.
    pub(crate) fn walk_marks(&self, from: Option<Bookmark>, limit: usize) -> Result<Stretch<Marked>, CellsError> {
        self.stretch(BLOCK_MARKS, from, limit, |key, value| {
            let name = key.get(PREFIX_BYTES..)?.try_into().ok()?;
            let mark = decode(value).ok()?;
            Some(Marked {
                partition: partition_of(key)?,
                block: BlockName(name),
                mark,
            })
        })
    }

    /// What cannot be read is left alone.
    fn stretch<T>(
        &self,
        table: u8,
        from: Option<Bookmark>,
        limit: usize,
        read: impl Fn(&[u8], &[u8]) -> Option<T>,
    ) -> Result<Stretch<T>, CellsError> {
        let start = from.unwrap_or_else(|| Bytes::copy_from_slice(&[table]));
        let end = [table + 1];
        let mut rows = self.rows.scan(&start, &end, limit.saturating_add(1))?.value;
        let next = (rows.len() > limit).then(|| rows.pop()).flatten().map(|(key, _)| key);
        let found = rows.iter().filter_map(|(key, value)| read(key, value)).collect();
        Ok(Stretch { found, next })
    }

    fn references_to(
        &self,
        partition: Partition,
        block: BlockName,
        limit: usize,
    ) -> Result<Versioned<Vec<(Bytes, Bytes)>>, CellsError> {
        let from = physical(BLOCK_REFERENCES, PartitionEpoch::of_blocks(partition), &block.0);
        let to = successor(&from).expect("a table's letter is below 0xff");
        Ok(self.rows.scan(&from, &to, limit)?)
    }
}

/// The last of these, if there may be others behind it.
fn last_of(found: &[BlockReference], limit: usize) -> Option<(BlockName, VersionId)> {
    let last = found.last().filter(|_| found.len() == limit);
    last.map(|last| (last.block, last.version))
}

/// The place behind a reference: nothing is between a key and the same with a zero behind it.
fn behind((block, version): (BlockName, VersionId)) -> Vec<u8> {
    [&block.0[..], &version.0, &[0]].concat()
}

pub fn reference_key(partition: Partition, reference: &BlockReference) -> Bytes {
    let mut key = Vec::with_capacity(NAME_BYTES + reference.version.0.len());
    key.extend(reference.block.0);
    key.extend(reference.version.0);
    physical(BLOCK_REFERENCES, PartitionEpoch::of_blocks(partition), &key)
}

/// The inverse of [`reference_key`]; `None` for the keys of other tables.
pub(crate) fn referenced_by(stored: &[u8]) -> Option<(Partition, BlockName, VersionId)> {
    let rest = stored.get(PREFIX_BYTES..).filter(|_| stored[0] == BLOCK_REFERENCES)?;
    let (block, version) = rest.split_first_chunk::<NAME_BYTES>()?;
    Some((
        partition_of(stored)?,
        BlockName(*block),
        VersionId(version.try_into().ok()?),
    ))
}

pub fn mark_key(partition: Partition, block: BlockName) -> Bytes {
    physical(BLOCK_MARKS, PartitionEpoch::of_blocks(partition), &block.0)
}

pub fn partition_of(key: &[u8]) -> Option<Partition> {
    Some(Partition(u16::from_be_bytes(key.get(1..3)?.try_into().ok()?)))
}
