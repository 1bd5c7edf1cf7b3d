//! Tracks whether block data is present on this node, and limits how often the disk is scanned for it.
//!
//! The digest trees that replicas compare cover only references ([`super::references`]), so missing data must be
//! detected separately. That costs one disk access per block that the kernel has not cached: minutes for one partition
//! of a large store on a hard disk. The result of a scan is therefore reused for a time that is proportional to its
//! duration. During that time, only suspect blocks are looked up, and all others are assumed to be present. A small
//! store is scanned for every comparison.
//!
//! The node's own changes to its blocks are known without a scan. A loss that is caused by another process or a disk is
//! detected when the block is read, when a status request samples the blocks, or by the next scan.
//!
//! A *reference* is the record, stored with a block, that an object version uses the block. A *suspect* block is one
//! that is referenced, but whose data is still being stored or was not found.

use std::collections::BTreeMap;
use std::time::Duration;

use trellis_spec::block::{Data, PulledReference};
use trellis_spec::layout::Partition;
use trellis_spec::row::BlockReference;

use crate::sync::{Mutex, MutexGuard, PoisonError};

/// The result of a scan stays valid for this multiple of the scan's duration.
const VALIDITY_FACTOR: u32 = 20;

/// A reference, and the state of its data on this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LocalReference {
    pub reference: BlockReference,
    pub copy: LocalCopy,
}

/// The state of a block's data on this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LocalCopy {
    /// The data is present and has this size in bytes.
    Here(u64),
    /// The data is not present.
    Absent,
    /// The data may be on an unavailable disk, or cannot be read.
    Unknown,
}

impl LocalReference {
    /// The size of the data on disk. `None` if it is unavailable for any reason, in which case this node needs a new
    /// copy.
    pub(crate) fn bytes(&self) -> Option<u64> {
        match self.copy {
            LocalCopy::Here(bytes) => Some(bytes),
            LocalCopy::Absent | LocalCopy::Unknown => None,
        }
    }

    /// The reference as it is reported to a node that pulls it.
    ///
    /// Data in an unknown state is reported as present, because the puller assumes that data which no source has was
    /// never acknowledged. The puller then requests the data from this and other nodes, and is not synced until it has
    /// found it.
    pub(crate) fn into_pulled(self) -> PulledReference {
        let data = match self.copy {
            LocalCopy::Here(_) | LocalCopy::Unknown => Data::Verified,
            LocalCopy::Absent => Data::Absent,
        };
        PulledReference {
            reference: self.reference,
            data,
        }
    }
}

/// The totals of a scan.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ScanTotals {
    /// The number of references.
    pub references: u64,
    /// The number of blocks that were present.
    pub blocks: u64,
    /// Their size in bytes.
    pub bytes: u64,
}

impl ScanTotals {
    /// Estimates the current number of blocks and bytes from the current number of references.
    pub fn scaled_to(&self, references: u64) -> (u64, u64) {
        let scale = |total: u64| u128::from(total) * u128::from(references) / u128::from(self.references.max(1));
        let [blocks, bytes] = [self.blocks, self.bytes].map(|total| u64::try_from(scale(total)).unwrap_or(u64::MAX));
        (blocks, bytes)
    }
}

/// The latest scan of each partition of blocks.
#[derive(Debug, Default)]
pub struct DiskScans(Mutex<Table>);

#[derive(Debug, Default)]
struct Table {
    last: BTreeMap<Partition, ScanState>,
    /// When the last completed scan started.
    completed: BTreeMap<Partition, Duration>,
    /// The number of scans that have started.
    started_count: u64,
}

/// The state of a scan of all blocks of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ScanState {
    /// The scan with this number is in progress.
    InProgress(u64),
    /// The scan has finished.
    Done {
        /// The result is valid until this monotonic time.
        valid_until: Duration,
        totals: ScanTotals,
    },
}

/// The exclusive right to scan a partition.
#[derive(Debug)]
pub struct ScanGuard<'a> {
    scans: &'a DiskScans,
    partition: Partition,
    number: u64,
    started: Duration,
}

/// Whether the caller must scan a partition of blocks.
#[derive(Debug)]
pub enum ScanDecision<'a> {
    /// No scan is needed: a recent one found all blocks, except for the suspect ones.
    Cached(ScanTotals),
    /// The caller must scan the partition.
    Scan(ScanGuard<'a>),
    /// Another task is scanning it.
    Busy,
}

impl DiskScans {
    /// Returns the result of a recent scan, or else the right to scan unless another task has it.
    pub fn try_scan(&self, partition: Partition, now: Duration) -> ScanDecision<'_> {
        let mut table = self.table();
        match table.last.get(&partition).copied() {
            Some(ScanState::InProgress(_)) => return ScanDecision::Busy,
            Some(ScanState::Done { valid_until, totals }) if now < valid_until => return ScanDecision::Cached(totals),
            Some(ScanState::Done { .. }) | None => {}
        }
        table.started_count += 1;
        let number = table.started_count;
        table.last.insert(partition, ScanState::InProgress(number));
        ScanDecision::Scan(ScanGuard {
            scans: self,
            partition,
            number,
            started: now,
        })
    }

    /// The time since the last completed scan of a partition started. It is zero for partitions of rows, which need no
    /// scans.
    pub fn age(&self, partition: Partition, now: Duration) -> Duration {
        let completed = self.table().completed.get(&partition).copied();
        now.saturating_sub(completed.unwrap_or(now))
    }

    /// Forces a new scan because data may be missing. A scan in progress is invalidated too, because it may have passed
    /// that data.
    pub fn invalidate(&self, partitions: &[Partition]) {
        self.table().last.retain(|partition, _| !partitions.contains(partition));
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        // Each update affects one entry, so a panic leaves the table consistent.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ScanGuard<'_> {
    /// Finishes the scan. Any missing blocks must already be recorded as suspect.
    pub fn done(self, now: Duration, totals: ScanTotals) {
        let elapsed = now.saturating_sub(self.started);
        let state = ScanState::Done {
            valid_until: now.saturating_add(elapsed.saturating_mul(VALIDITY_FACTOR)),
            totals,
        };
        let mut table = self.scans.table();
        // The scan may have been invalidated in the meantime.
        if table.last.get(&self.partition) == Some(&ScanState::InProgress(self.number)) {
            table.last.insert(self.partition, state);
            table.completed.insert(self.partition, self.started);
        }
    }

    /// Finishes a scan that found too many blocks missing for its result to be reused.
    pub(crate) fn finish_without_caching(self) {
        let mut table = self.scans.table();
        if table.last.get(&self.partition) == Some(&ScanState::InProgress(self.number)) {
            table.completed.insert(self.partition, self.started);
        }
    }
}

impl Drop for ScanGuard<'_> {
    /// After a scan that was abandoned or cannot be reused, the next caller scans again.
    fn drop(&mut self) {
        let mut table = self.scans.table();
        if table.last.get(&self.partition) == Some(&ScanState::InProgress(self.number)) {
            table.last.remove(&self.partition);
        }
    }
}
