//! The durable queue of blocks whose files may differ from the [share](trellis_spec::share) that this node should have.
//!
//! An entry is only a hint: a missing one leaves a block in its current form, which is readable. The key of an entry is
//! `partition, block`. The row whose key ends at the partition holds its [`Baseline`].

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use trellis_env::tags::table::CONVERSIONS;
use trellis_locks::Mutex;
use trellis_spec::layout::{LayoutVersion, Partition};
use trellis_spec::row::BlockName;
use trellis_storage::{Change, Position, Rows, RowsError, SpaceClass};

use crate::common::keyspace::{CellsError, PREFIX_BYTES, PartitionEpoch, end_of, physical};
use crate::common::reader::read;
use crate::wire::{decode, encode};

const PAGE_BLOCKS: usize = 256;

/// A hash of the set of coded buckets.
pub(crate) type SettingsHash = [u8; 32];

/// The conditions under which every block of a partition that is not queued has the right files.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Baseline {
    /// The layout since which this node's share has been the same.
    pub(crate) share_since: LayoutVersion,
    pub(crate) settings: SettingsHash,
}

pub(crate) struct ConversionQueue {
    rows: Arc<dyn Rows>,
    /// An upper bound on the entries of each partition that has been [counted](Self::count).
    lengths: Mutex<BTreeMap<Partition, u64>>,
}

fn key(partition: Partition, rest: &[u8]) -> Bytes {
    physical(CONVERSIONS, PartitionEpoch::of_blocks(partition), rest)
}

impl ConversionQueue {
    pub(super) fn new(rows: Arc<dyn Rows>) -> Self {
        let lengths = Mutex::default();
        ConversionQueue { rows, lengths }
    }

    /// Adds or removes a block. The caller must hold its lock. Returns the log position of the change, if any.
    pub(super) async fn set(
        &self,
        partition: Partition,
        block: BlockName,
        is_queued: bool,
        class: SpaceClass,
    ) -> Result<Position, CellsError> {
        let key = key(partition, &block.0);
        if self.get(&key).await?.is_some() == is_queued {
            return Ok(Position::default());
        }
        let change = if is_queued { Change::Put(Bytes::new()) } else { Change::Remove };
        let position = self.apply(key, change, class).await?;
        self.change_length(partition, |length| length.saturating_add_signed(if is_queued { 1 } else { -1 }));
        Ok(position)
    }

    pub(crate) fn length(&self, partition: Partition) -> u64 {
        self.lengths.lock().get(&partition).copied().unwrap_or(0)
    }

    pub(crate) fn total_length(&self) -> u64 {
        self.lengths.lock().values().sum()
    }

    /// Adds the entries from before the start of this process to [`Self::length`].
    pub(crate) async fn count(&self, partition: Partition) -> Result<(), CellsError> {
        let mut page = self.page(partition, None).await?;
        while !page.is_empty() {
            self.change_length(partition, |length| length + page.len() as u64);
            page = self.page(partition, page.last().copied()).await?;
        }
        Ok(())
    }

    /// The next queued blocks of a partition. An empty page is the last.
    pub(crate) async fn page(
        &self,
        partition: Partition,
        after: Option<BlockName>,
    ) -> Result<Vec<BlockName>, CellsError> {
        let previous = after.as_ref().map_or(&[][..], |block| &block.0);
        let from = key(partition, &[previous, &[0]].concat());
        let to = end_of(&key(partition, &[]));
        let counted = self.length(partition);
        let keys = read(&*self.rows, || self.rows.keys(&from, &to, PAGE_BLOCKS)).await?.value;
        if after.is_none() && keys.is_empty() {
            // An entry is counted only after it has been written, so a concurrent addition is not subtracted.
            self.change_length(partition, |length| length.saturating_sub(counted));
        }
        let names = keys.iter().filter_map(|key| key[PREFIX_BYTES..].try_into().ok());
        Ok(names.map(BlockName).collect())
    }

    pub(crate) async fn baseline(&self, partition: Partition) -> Result<Option<Baseline>, CellsError> {
        Ok(self.get(&key(partition, &[])).await?.and_then(|value| decode(&value).ok()))
    }

    pub(crate) async fn set_baseline(
        &self,
        partition: Partition,
        baseline: Option<Baseline>,
    ) -> Result<(), CellsError> {
        let change = baseline.map_or(Change::Remove, |baseline| Change::Put(encode(&baseline)));
        self.apply(key(partition, &[]), change, SpaceClass::Upkeep).await.map(drop)
    }

    /// A corrupt row counts as empty, which is a valid entry and an invalid baseline.
    async fn get(&self, key: &[u8]) -> Result<Option<Bytes>, CellsError> {
        match read(&*self.rows, || self.rows.get(key)).await {
            Err(RowsError::Corrupt) => Ok(Some(Bytes::new())),
            found => Ok(found?.value),
        }
    }

    async fn apply(&self, key: Bytes, change: Change, class: SpaceClass) -> Result<Position, CellsError> {
        self.rows.ready().await?;
        let apply = || self.rows.apply_within(vec![(key.clone(), change.clone())], class);
        Ok(read(&*self.rows, apply).await?)
    }

    fn change_length(&self, partition: Partition, change: impl FnOnce(u64) -> u64) {
        let mut lengths = self.lengths.lock();
        let length = lengths.entry(partition).or_default();
        *length = change(*length);
    }
}
