//! Decides when scans share a listing of the block directories, and keeps its results until they use them.

use std::time::Duration;

use trellis_spec::digest::leaves::LeafSet;
use trellis_spec::layout::Partition;

use super::{DiskScans, ScanTotals, Table, validity};

/// On a full hard disk, a lookup takes as long as the listing of about this many files.
const LISTED_PER_LOOKUP: usize = 64;

/// Whether a listing of all blocks is faster than the lookup of `needed` out of `all` equal parts of them.
pub(crate) fn is_listing_faster(needed: usize, all: usize) -> bool {
    needed * LISTED_PER_LOOKUP >= all
}

/// What a listing of the directories has found for one partition.
#[derive(Debug, Clone, Copy, Default)]
pub struct ListedPartition {
    /// The monotonic time at which the listing started, and this partition's share of its duration.
    pub started: Duration,
    pub cost: Duration,
    /// The leaves with a referenced block that was not listed.
    pub unlisted: LeafSet,
    /// The number of references, and of referenced blocks that were listed.
    pub references: u64,
    pub blocks: u64,
    /// The mean size of a sample of the blocks, once the partition's scan has taken it.
    pub mean_bytes: Option<u64>,
}

impl ListedPartition {
    pub(crate) fn totals(&self) -> ScanTotals {
        // The totals are scaled to the current references. If there were none, each is assumed to have its own block.
        let (references, blocks) = match self.references {
            0 => (1, 1),
            references => (references, self.blocks),
        };
        ScanTotals { references, blocks, bytes: blocks.saturating_mul(self.mean_bytes.unwrap_or(0)) }
    }
}

/// How a scan of a large partition proceeds.
#[derive(Debug)]
pub enum ListingDecision {
    /// It uses this result.
    Ready(ListedPartition),
    /// It starts a new listing of all partitions.
    Start,
    /// It continues the listing in progress.
    Continue,
    /// It looks up its blocks.
    Skip,
}

/// Exists while a scan waits for a listing.
pub struct ListingWait<'a>(&'a DiskScans);

impl DiskScans {
    /// Decides whether the scan of `partition` uses a listing. `all` are the node's partitions of blocks.
    pub fn decide_listing(&self, partition: Partition, all: &[Partition], now: Duration) -> ListingDecision {
        let mut table = self.table();
        if let Some(listed) = table.listed.remove(&partition) {
            return ListingDecision::Ready(listed);
        }
        if table.listing.contains(&partition) {
            return ListingDecision::Continue;
        }
        // The results of one pass expire one after another, so those that are about to expire count too.
        let soon = now + validity(table.pass) / 10;
        let needs_listing = |partition: &Partition| {
            !table.incomplete.contains(partition)
                && !table.listing.contains(partition)
                && !table.listed.contains_key(partition)
                && table.valid_totals(*partition, soon).is_none()
        };
        let needed: Vec<Partition> = all.iter().copied().filter(needs_listing).collect();
        if !needed.contains(&partition) || !is_listing_faster(needed.len(), all.len()) {
            return ListingDecision::Skip;
        }
        // If the listing in progress were abandoned, frequent losses could keep every listing from finishing.
        if !table.listing.is_empty() {
            return ListingDecision::Continue;
        }
        table.listing.extend(all);
        ListingDecision::Start
    }

    /// Excludes a partition whose scan does not use a listing from the current and the last one.
    pub(crate) fn leave_listing(&self, partition: Partition) {
        self.table().leave_listing(partition);
    }

    /// Records that a scan waits for a listing. Slow results do not expire meanwhile, or no partition could be compared
    /// until the listing has finished.
    pub fn wait_for_listing(&self) -> ListingWait<'_> {
        self.table().waiting_count += 1;
        ListingWait(self)
    }

    /// Finishes the listing in progress. Each partition's next scan uses its result, so all expire together again.
    pub fn finish_listing(&self, results: Vec<(Partition, ListedPartition)>) {
        let mut table = self.table();
        let valid = std::mem::take(&mut table.listing);
        let results = results.into_iter().filter(|(partition, _)| valid.contains(partition));
        table.listed.extend(results);
    }
}

impl Drop for ListingWait<'_> {
    fn drop(&mut self) {
        self.0.table().waiting_count -= 1;
    }
}

impl Table {
    pub(super) fn leave_listing(&mut self, partition: Partition) {
        self.listing.remove(&partition);
        self.listed.remove(&partition);
    }
}
