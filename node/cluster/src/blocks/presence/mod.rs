//! Tracks whether block data is present on this node, and limits how often the disk is scanned for it.
//!
//! The digest trees that replicas compare cover only references ([`super::references`]), so missing data must be
//! detected separately. A lookup costs a seek or two unless the kernel has cached it: minutes for one partition of a
//! large store on a hard disk. If many partitions need a scan, they therefore share one *listing* of the directories,
//! and look up only what it lacks. The result of a scan is reused for a time that is proportional to the duration of a
//! *pass*: one scan of every partition. During that time, only suspect blocks are looked up, and all others are
//! assumed to be present. A small store is scanned for every comparison.
//!
//! The node's own changes to its blocks are known without a scan. A loss that is caused by another process or a disk is
//! detected when the block is read, when a status request samples the blocks, or by the next scan.
//!
//! A *reference* is the record, stored with a block, that an object version uses the block. A *suspect* block is one
//! that is referenced, but whose data is still being stored or was not found.

pub mod listings;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use trellis_spec::block::{Data, PulledReference};
use trellis_spec::digest::leaves::{Digest, LeafSet, Tree};
use trellis_spec::layout::Partition;
use trellis_spec::row::{BlockName, BlockReference, VersionId};

use crate::sync::{Mutex, MutexGuard};
use listings::ListedPartition;

/// The result of a scan stays valid for this multiple of the duration of a pass.
const VALIDITY_FACTOR: u32 = 20;
/// A pass that takes this long reads from the disk. It is repeated at most daily, so that the disk can spin down.
const SLOW_PASS: Duration = Duration::from_secs(60);
const DAY: Duration = Duration::from_secs(24 * 3600);
const VALIDITY_MAX: Duration = Duration::from_secs(30 * 24 * 3600);
/// The minimum interval between two updates of a stored result.
const UPDATE_INTERVAL: Duration = Duration::from_secs(3600);

/// How long the result of a scan stays valid if a pass takes this long.
pub fn validity(pass: Duration) -> Duration {
    let min = if pass < SLOW_PASS { Duration::ZERO } else { DAY };
    pass.saturating_mul(VALIDITY_FACTOR).clamp(min, VALIDITY_MAX)
}

/// A reference, and the state of its data on this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LocalReference {
    pub reference: BlockReference,
    pub copy: LocalCopy,
}

/// The state of a block's data on this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LocalCopy {
    /// The copy or this node's share is present, and has this size in bytes.
    Here(u64),
    /// The data is not present.
    Absent,
    /// The data is not present, because this node is a witness.
    NotNeeded,
    /// The data may be on an unavailable disk, cannot be read, or is a fragment for another layout.
    Unknown,
}

impl LocalCopy {
    /// See [`LocalReference::bytes`].
    pub(crate) fn bytes(self) -> Option<u64> {
        match self {
            LocalCopy::Here(bytes) => Some(bytes),
            LocalCopy::NotNeeded => Some(0),
            LocalCopy::Absent | LocalCopy::Unknown => None,
        }
    }
}

impl LocalReference {
    /// The size of the data on disk. `None` if it is unavailable for any reason, in which case this node needs a new
    /// copy.
    pub(crate) fn bytes(&self) -> Option<u64> {
        self.copy.bytes()
    }

    /// The reference as it is reported to a node that pulls it.
    ///
    /// Data in an unknown state is reported as present, because the puller assumes that data which no source has was
    /// never acknowledged. The puller then requests the data from this and other nodes, and is not synced until it has
    /// found it.
    pub(crate) fn into_pulled(self) -> PulledReference {
        let data = match self.copy {
            LocalCopy::Here(_) | LocalCopy::Unknown => Data::Verified,
            LocalCopy::Absent | LocalCopy::NotNeeded => Data::Absent,
        };
        PulledReference { reference: self.reference, data }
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
    completed: BTreeMap<Partition, CompletedScan>,
    /// The sum of the costs in `completed`.
    pass: Duration,
    /// The partitions that have been scanned or invalidated since the process started.
    known: BTreeSet<Partition>,
    /// The number of scans that have started.
    started_count: u64,
    /// The partitions whose last scan found many blocks missing. A listing would save none of their lookups.
    incomplete: BTreeSet<Partition>,
    /// The partitions of the listing in progress that have not been invalidated since it started.
    listing: BTreeSet<Partition>,
    /// The number of scans that are waiting for that listing.
    waiting_count: usize,
    /// The results of the last listing that no scan has used yet.
    listed: BTreeMap<Partition, ListedPartition>,
}

/// The last completed scan of a partition, whether or not its result is still valid.
#[derive(Debug, Clone, Copy)]
struct CompletedScan {
    /// The monotonic time at which it started, and the age that its result already had then.
    started: Duration,
    initial_age: Duration,
    cost: Duration,
}

/// The state of a scan of all blocks of a partition.
#[derive(Debug)]
enum ScanState {
    /// The scan with this number is in progress.
    InProgress(u64),
    /// The request that was scanning has timed out. The next one continues, or a slow scan would never finish.
    Interrupted(Box<PartialScan>),
    /// The scan finished at this monotonic time.
    Done {
        finished: Duration,
        /// How long the result stays valid, if the duration of a pass does not determine that.
        validity: Option<Duration>,
        totals: ScanTotals,
        /// The last update of the stored result.
        update: Option<StoredUpdate>,
    },
}

/// An update of a stored result: the root of its tree, and the monotonic time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct StoredUpdate {
    pub root: Digest,
    pub at: Duration,
}

/// The progress of a scan.
#[derive(Debug, Default)]
pub struct PartialScan {
    /// The monotonic time at which the scan started.
    pub started: Duration,
    /// The digest tree of the references when the scan started; `None` before its first step.
    pub references: Option<Tree>,
    /// The result from before a restart that this scan only updates, if any.
    pub restored: Option<RestoredScan>,
    /// The result of the listing that this scan completes, if any.
    pub listed: Option<ListedPartition>,
    /// The last reference that was checked.
    pub after: Option<(BlockName, VersionId)>,
    pub missing: Vec<BlockName>,
    pub totals: ScanTotals,
    /// The time spent on lookups, without any waiting between them.
    pub cost: Duration,
}

/// The result of a scan from before a restart.
#[derive(Debug, Clone, Copy)]
pub struct RestoredScan {
    /// The leaves that need a new check, because their references have changed or their data was missing.
    pub changed: LeafSet,
    pub totals: ScanTotals,
    pub cost: Duration,
    pub age: Duration,
    /// How much longer the result is valid.
    pub validity: Duration,
}

/// The exclusive right to scan a partition.
#[derive(Debug)]
pub struct ScanGuard<'a> {
    scans: &'a DiskScans,
    partition: Partition,
    number: u64,
    /// Whether nothing is known about the partition since the process started, so that a stored result may be used.
    pub is_first: bool,
    pub progress: Box<PartialScan>,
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
        if let Some(totals) = table.valid_totals(partition, now) {
            return ScanDecision::Cached(totals);
        }
        if matches!(table.last.get(&partition), Some(ScanState::InProgress(_))) {
            return ScanDecision::Busy;
        }
        table.started_count += 1;
        let number = table.started_count;
        let progress = match table.last.insert(partition, ScanState::InProgress(number)) {
            Some(ScanState::Interrupted(progress)) => progress,
            Some(ScanState::InProgress(_) | ScanState::Done { .. }) | None => {
                Box::new(PartialScan { started: now, ..PartialScan::default() })
            }
        };
        ScanDecision::Scan(ScanGuard {
            scans: self,
            partition,
            number,
            is_first: table.known.insert(partition),
            progress,
        })
    }

    /// Whether the result of the partition's last scan is still valid.
    pub fn is_valid(&self, partition: Partition, now: Duration) -> bool {
        self.table().valid_totals(partition, now).is_some()
    }

    /// The time since the last completed scan of a partition started. It is zero for partitions of rows, which need no
    /// scans.
    pub fn age(&self, partition: Partition, now: Duration) -> Duration {
        let completed = self.table().completed.get(&partition).copied();
        completed.map_or(Duration::ZERO, |scan| now.saturating_sub(scan.started) + scan.initial_age)
    }

    /// Forces a new scan because data may be missing. A scan in progress is invalidated too, because it may have passed
    /// that data.
    pub fn invalidate(&self, partitions: &[Partition]) {
        let mut table = self.table();
        table.last.retain(|partition, _| !partitions.contains(partition));
        partitions.iter().for_each(|partition| table.leave_listing(*partition));
        table.known.extend(partitions);
    }

    /// Records an update of the stored result, and returns `true`, if the references have changed and one is due.
    pub(crate) fn start_update(&self, partition: Partition, new: StoredUpdate) -> bool {
        let mut table = self.table();
        let Some(ScanState::Done { update, .. }) = table.last.get_mut(&partition) else {
            return false;
        };
        let is_due = update.is_none_or(|last| last.root != new.root && new.at >= last.at + UPDATE_INTERVAL);
        if is_due {
            *update = Some(new);
        }
        is_due
    }

    /// Whether the scan for which this update was started is still the partition's result.
    pub(crate) fn is_current(&self, partition: Partition, started: StoredUpdate) -> bool {
        let table = self.table();
        matches!(table.last.get(&partition), Some(ScanState::Done { update, .. }) if *update == Some(started))
    }

    /// Removes all partitions except these from the duration of a pass.
    pub fn retain(&self, assigned: &[Partition]) {
        let mut table = self.table();
        table.completed.retain(|partition, _| assigned.contains(partition));
        table.listing.retain(|partition| assigned.contains(partition));
        table.listed.retain(|partition, _| assigned.contains(partition));
        table.pass = table.completed.values().map(|scan| scan.cost).sum();
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        // Each update affects one entry, so a panic leaves the table consistent.
        self.0.lock()
    }
}

impl Table {
    fn valid_totals(&self, partition: Partition, now: Duration) -> Option<ScanTotals> {
        let Some(ScanState::Done { finished, validity: fixed, totals, .. }) = self.last.get(&partition) else {
            return None;
        };
        let valid_until = finished.saturating_add(fixed.unwrap_or_else(|| validity(self.pass)));
        let is_being_renewed = self.waiting_count > 0 && self.listing.contains(&partition) && self.pass >= SLOW_PASS;
        let is_superseded = self.listed.contains_key(&partition);
        ((now < valid_until || is_being_renewed) && !is_superseded).then_some(*totals)
    }

    /// Whether a scan has been neither invalidated nor finished.
    fn is_running(&self, scan: &ScanGuard<'_>) -> bool {
        matches!(self.last.get(&scan.partition), Some(ScanState::InProgress(number)) if *number == scan.number)
    }
}

impl ScanGuard<'_> {
    /// Finishes the scan. Any missing blocks must already be recorded as suspect. Returns `false` if the scan has been
    /// invalidated.
    pub fn done(self, now: Duration, totals: ScanTotals) -> bool {
        let state = ScanState::Done {
            finished: now,
            validity: self.progress.restored.map(|restored| restored.validity),
            totals,
            update: None,
        };
        self.finish(Some(state))
    }

    /// Finishes a scan that found too many blocks missing for its result to be reused.
    pub(crate) fn finish_without_caching(self) {
        self.finish(None);
    }

    fn finish(&self, state: Option<ScanState>) -> bool {
        let mut table = self.scans.table();
        if !table.is_running(self) {
            return false;
        }
        if state.is_some() {
            table.incomplete.remove(&self.partition);
        } else {
            table.incomplete.insert(self.partition);
            // A listing may have seen these blocks before they were lost, and only some of them are suspect.
            table.leave_listing(self.partition);
        }
        table.last.remove(&self.partition);
        table.last.extend(state.map(|state| (self.partition, state)));
        let restored = self.progress.restored;
        let scan = CompletedScan {
            started: self.progress.started,
            initial_age: restored.map_or(Duration::ZERO, |restored| restored.age),
            cost: restored.map_or(self.progress.cost, |restored| restored.cost),
        };
        let previous = table.completed.insert(self.partition, scan);
        let other_costs = table.pass.saturating_sub(previous.map_or(Duration::ZERO, |previous| previous.cost));
        table.pass = other_costs.saturating_add(scan.cost);
        true
    }
}

impl Drop for ScanGuard<'_> {
    /// Keeps the progress of an unfinished scan for the next caller.
    fn drop(&mut self) {
        let mut table = self.scans.table();
        if table.is_running(self) {
            let state = ScanState::Interrupted(std::mem::take(&mut self.progress));
            table.last.insert(self.partition, state);
        }
    }
}
