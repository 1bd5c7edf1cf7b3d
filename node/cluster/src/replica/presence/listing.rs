//! Runs [listings](crate::blocks::listing) of the block directories for the checks of large partitions.
//!
//! A listing has no task of its own. The scans that wait for it perform its steps, and the next one continues if they
//! all time out.

use std::collections::BTreeMap;

use trellis_env::boxed;
use trellis_spec::digest::leaves::{Extent, Leaf, LeafSet};
use trellis_spec::layout::Partition;
use trellis_storage::BlocksError;

use super::STEP_REFERENCES;
use crate::blocks::block_store::BlockStoreError;
use crate::blocks::listing::{Listing, WINDOW_FILES};
use crate::blocks::presence::PartialScan;
use crate::blocks::presence::listings::{ListedPartition, ListingDecision, is_listing_faster};
use crate::replica::digest::{BETWEEN_STEPS, Digests};

/// The blocks of a smaller partition are looked up, which takes seconds and gives their exact size.
const LISTED_REFERENCES_MIN: u64 = 256;
/// The number of sizes that the scans of all partitions sample, and the least number of references per sample.
const SAMPLES: usize = 8192;
const REFERENCES_PER_SAMPLE: u64 = 8;

impl Digests<'_> {
    /// Whether a listing can save lookups in a partition with this many references. While a disk is unavailable, its
    /// blocks are in nearly every leaf.
    fn can_list(&self, references: u64) -> bool {
        references >= LISTED_REFERENCES_MIN && !self.replica.block_store().has_unavailable_disk()
    }

    /// The result of a listing for the scan of a partition, or `None` if lookups are faster.
    #[boxed]
    pub(super) async fn listed(
        &self,
        partition: Partition,
        references: u64,
    ) -> Result<Option<ListedPartition>, BlocksError> {
        let repairs = self.replica.repairs();
        let clock = &self.replica.env.clock;
        if !self.can_list(references) {
            repairs.disk_scans.leave_listing(partition);
            return Ok(None);
        }
        let _wait = repairs.disk_scans.wait_for_listing();
        loop {
            let mut current = self.replica.scan_locks.listing.lock().await;
            let all = self.replica.partitions_of_blocks();
            let now = clock.monotonic();
            let listing = match repairs.disk_scans.decide_listing(partition, &all, now) {
                ListingDecision::Ready(listed) => return Ok(Some(listed)),
                ListingDecision::Skip => return Ok(None),
                ListingDecision::Start => current.insert(Listing::new(&all, WINDOW_FILES, now)),
                ListingDecision::Continue => current.as_mut().expect("a listing starts and finishes under this lock"),
            };
            if let Some(results) = self.listing_step(listing).await? {
                repairs.disk_scans.finish_listing(results);
                *current = None;
            }
        }
    }

    /// The leaves of these partitions in which a block may be missing, according to a new listing. The result is empty
    /// if lookups are faster.
    #[boxed]
    pub(crate) async fn unlisted_leaves(
        &self,
        partitions: &[Partition],
    ) -> Result<BTreeMap<Partition, LeafSet>, BlocksError> {
        let references = self.replica.block_store().references();
        let sums = partitions.iter().filter_map(|partition| references.sum(*partition));
        let largest = sums.map(|sum| sum.value.count).max().unwrap_or(0);
        let mut unlisted = BTreeMap::new();
        if !self.can_list(largest) || !is_listing_faster(partitions.len(), self.replica.partitions_of_blocks().len()) {
            return Ok(unlisted);
        }
        let mut listing = Listing::new(partitions, WINDOW_FILES, self.replica.env.clock.monotonic());
        loop {
            if let Some(results) = self.listing_step(&mut listing).await? {
                unlisted.extend(results.iter().map(|(partition, listed)| (*partition, listed.unlisted)));
                return Ok(unlisted);
            }
        }
    }

    async fn listing_step(
        &self,
        listing: &mut Listing,
    ) -> Result<Option<Vec<(Partition, ListedPartition)>>, BlocksError> {
        self.replica.sleep(BETWEEN_STEPS).await;
        let _lock = self.replica.scan_locks.step.lock().await;
        let _permit = self.replica.disk_permit().await;
        listing.step(self.replica.block_store(), &*self.replica.env.clock).await
    }

    /// Estimates the size of the blocks, if the scan uses a listing and has not done so yet. The sample consists of the
    /// first blocks by hash, so all replicas take the same one.
    pub(super) async fn sample_listed_blocks(
        &self,
        partition: Partition,
        references: u64,
        progress: &mut PartialScan,
    ) -> Result<(), BlockStoreError> {
        let Some(listed) = progress.listed.as_mut().filter(|listed| listed.mean_bytes.is_none()) else {
            return Ok(());
        };
        let block_store = self.replica.block_store();
        let clock = &self.replica.env.clock;
        let share = SAMPLES / self.replica.partitions_of_blocks().len().max(1);
        let count = share.min((references / REFERENCES_PER_SAMPLE) as usize).clamp(1, STEP_REFERENCES);
        let _lock = self.replica.scan_locks.step.lock().await;
        let _permit = self.replica.disk_permit().await;
        let started = clock.monotonic();
        let (mut sample, _) = block_store.local_references(partition, None, count, &Extent::Everything).await?;
        progress.cost += clock.monotonic().saturating_sub(started);
        sample.dedup_by_key(|local| local.reference.block);
        let sizes: Vec<u64> = sample.iter().filter_map(|local| local.bytes()).collect();
        listed.mean_bytes = Some(sizes.iter().sum::<u64>() / sizes.len().max(1) as u64);
        // If a listed file has disappeared or cannot be looked up, the same may be true of any other.
        let suspects = self.suspects(partition);
        let absent = sample.iter().filter(|local| local.bytes().is_none());
        let mut blocks = absent.map(|local| local.reference.block);
        if blocks.any(|block| !listed.unlisted.has(Leaf::of(&block.0)) && !suspects.contains(&block)) {
            progress.listed = None;
        }
        Ok(())
    }
}
