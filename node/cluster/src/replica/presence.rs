//! Checks that the referenced blocks of a partition exist on disk, on the schedule of [`crate::blocks::presence`].
//!
//! The result of a slow scan is stored with the digest tree of the references that it covered. After a restart, only
//! the leaves that differ from that tree are checked. They include every reference whose data a crash has cut off.
//! Newer references are added to the stored tree hourly, once their data is durable.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use trellis_env::boxed;
use trellis_env::tags::table::BLOCK_SCANS;
use trellis_spec::digest::leaves::{Extent, LEAVES, Leaf, LeafSet, Tree};
use trellis_spec::layout::{LayoutVersion, Partition};
use trellis_spec::row::BlockName;
use trellis_storage::{BlocksError, Change, SpaceClass};

use super::Replica;
use super::digest::{BETWEEN_STEPS, Digests};
use crate::blocks::block_store::BlockStoreError;
use crate::blocks::listing::{Listing, WINDOW_FILES};
use crate::blocks::presence::listings::{ListedPartition, ListingDecision, is_listing_faster};
use crate::blocks::presence::{PartialScan, RestoredScan, ScanDecision, ScanGuard, ScanTotals, StoredUpdate, validity};
use crate::blocks::references::ReferenceTotals;
use crate::common::amount::{Amount, Count};
use crate::common::reader::read;
use crate::inventory::due::Priority;
use crate::peers::trust::as_us;
use crate::wire::{decode, encode};

/// The number of references in one step, which takes about a second on a hard disk.
const STEP_REFERENCES: usize = 128;

/// How often a request waits for `WAIT_INTERVAL` while another request is scanning the partition's blocks. Most scans
/// are short, and a waiting request occupies a slot that others need.
const WAITS_MAX: usize = 50;
const WAIT_INTERVAL: Duration = Duration::from_millis(20);

/// The result of a scan is cached only if at most this many blocks are missing.
const MISSING_CACHED_MAX: usize = 1_000;

/// A result is stored only if the scan took this long, for this many blocks. Other scans are repeated after a restart,
/// because a disk may change while the node is stopped.
const STORED_COST_MIN: Duration = Duration::from_secs(1);
const STORED_BLOCKS_MIN: u64 = 8;

/// The stored result of a scan. Times are in microseconds since the Unix epoch, by this node's clock.
#[derive(Serialize, Deserialize)]
struct StoredScan {
    /// The newest layout. Under a later one, the node may have left the partition and entered it again.
    layout: LayoutVersion,
    started_us: u64,
    valid_until_us: u64,
    cost: Duration,
    references: u64,
    blocks: u64,
    bytes: u64,
    /// The references when the scan started, or at the last update. Leaves with missing data are salted, so that they
    /// match no other tree.
    tree: Tree,
}

fn scan_key(partition: Partition) -> Bytes {
    let [high, low] = partition.0.to_be_bytes();
    vec![BLOCK_SCANS, high, low].into()
}

fn tree_of(blocks: &[BlockName]) -> Tree {
    let mut tree = Tree::default();
    blocks.iter().for_each(|block| tree.add(&block.0, &[]));
    tree
}

impl Replica {
    /// Schedules the repair of partitions that have lost blocks.
    pub(crate) fn report_block_loss(&self, partitions: &[Partition]) {
        self.repairs().report_loss(partitions);
        self.discard_block_scans(partitions);
    }

    /// Makes the next comparison look for every block of these partitions, even after a restart.
    pub(crate) fn discard_block_scans(&self, partitions: &[Partition]) {
        self.repairs().disk_scans.invalidate(partitions);
        if partitions.is_empty() {
            return;
        }
        let removals = partitions.iter().map(|partition| (scan_key(*partition), Change::Remove));
        if let Err(error) = self.cells().rows.apply_within(removals.collect(), SpaceClass::Upkeep) {
            tracing::warn!(%error, "cannot remove the stored results of checks of block files");
        }
    }
}

impl Digests<'_> {
    /// The tree of a partition's blocks that are referenced but missing. Returns `None` if another request is scanning
    /// the blocks, which may take long.
    #[boxed]
    pub(super) async fn missing_blocks(
        &self,
        partition: Partition,
        references: &ReferenceTotals,
    ) -> Result<Option<Tree>, BlockStoreError> {
        let repairs = self.replica.repairs();
        let clock = &self.replica.env.clock;
        for _ in 0..WAITS_MAX {
            let missing = match repairs.disk_scans.try_scan(partition, clock.monotonic()) {
                ScanDecision::Busy => {
                    self.replica.sleep(WAIT_INTERVAL).await;
                    continue;
                }
                ScanDecision::Cached(totals) => {
                    self.record_block_size(partition, self.empty_count(), totals.scaled_to(references.count));
                    self.known_to_be_missing(partition).await?
                }
                ScanDecision::Scan(scan) => self.scan(partition, references, scan).await?,
            };
            let leaves = missing.iter().map(|block| Leaf::of(&block.0)).collect();
            repairs.copies.record_missing_leaves(partition, leaves);
            let missing = tree_of(&missing);
            self.update_stored_scan(partition, &references.tree, &missing).await;
            return Ok(Some(missing));
        }
        Ok(None)
    }

    /// The blocks that are known to be missing without a full scan.
    async fn known_to_be_missing(&self, partition: Partition) -> Result<Vec<BlockName>, BlockStoreError> {
        let is_in_partition = self.partition_filter(partition);
        self.replica.block_store().missing(partition, is_in_partition).await
    }

    /// The blocks of a partition that may be missing.
    fn suspects(&self, partition: Partition) -> Vec<BlockName> {
        self.replica.block_store().suspects(self.partition_filter(partition))
    }

    fn partition_filter(&self, partition: Partition) -> impl Fn(&BlockName) -> bool + use<> {
        let snapshot = self.replica.layouts().now();
        move |block| {
            let newest = snapshot.newest_layout();
            newest.is_some_and(|newest| newest.block_partition_of(&block.0) == partition)
        }
    }

    /// Chooses the fastest way to scan a partition: updating a stored result, a listing, or a lookup of every block.
    async fn start_scan(
        &self,
        partition: Partition,
        references: &ReferenceTotals,
        scan: &mut ScanGuard<'_>,
    ) -> Result<(), BlockStoreError> {
        let restored = self.restore(partition, &references.tree, scan.is_first).await;
        // Changes are spread evenly, so the other partitions have about as many.
        let changed_leaves = restored.map_or(LEAVES.into(), |restored| restored.changed.count());
        let listed = if is_listing_faster(changed_leaves as usize, LEAVES.into()) {
            self.listed(partition, references.count).await?
        } else {
            None
        };
        let progress = &mut scan.progress;
        match listed {
            Some(listed) => {
                if restored.is_some() {
                    self.change_stored_scan(partition, Change::Remove);
                }
                progress.started = listed.started;
                progress.cost = listed.cost;
                progress.listed = Some(listed);
            }
            None => progress.restored = restored,
        }
        progress.references = Some(references.tree.clone());
        Ok(())
    }

    /// Starts or resumes a scan, and records the size of the partition. Returns the missing blocks.
    async fn scan(
        &self,
        partition: Partition,
        references: &ReferenceTotals,
        mut scan: ScanGuard<'_>,
    ) -> Result<Vec<BlockName>, BlockStoreError> {
        let count = self.empty_count();
        let is_resumed = scan.progress.references.is_some();
        if !is_resumed {
            self.start_scan(partition, references, &mut scan).await?;
        }
        self.sample_listed_blocks(partition, references.count, &mut scan.progress).await?;
        let is_listed = scan.progress.listed.is_some();
        let restored = scan.progress.restored.map(|restored| (restored.changed, restored.totals));
        let earlier = restored.or(scan.progress.listed.map(|listed| (listed.unlisted, listed.totals())));
        let extent = match earlier {
            Some((leaves, _)) => (!leaves.is_empty()).then_some(Extent::Leaves(leaves)),
            None => (references.count > 0).then_some(Extent::Everything),
        };
        while let Some(extent) = &extent
            && self.scan_step(partition, extent, &mut scan.progress).await?
        {
            self.replica.sleep(BETWEEN_STEPS).await;
        }
        let (totals, size) = match (earlier, scan.progress.totals) {
            (Some((_, totals)), _) => (totals, totals.scaled_to(references.count)),
            (None, totals) => (totals, (totals.blocks, totals.bytes)),
        };
        self.record_block_size(partition, count, size);
        let mut missing = std::mem::take(&mut scan.progress.missing);
        self.suspect_missing(partition, &missing);
        // Interrupted uploads normally leave a few blocks missing. If there are many, the scan is repeated until they
        // have been repaired.
        if missing.len() > MISSING_CACHED_MAX {
            scan.finish_without_caching();
        } else {
            let stored = self.stored_form(partition, &scan.progress, totals);
            if scan.done(self.replica.env.clock.monotonic(), totals)
                && let Some(stored) = stored
            {
                self.change_stored_scan(partition, Change::Put(encode(&stored)));
            }
        }
        if is_resumed || is_listed {
            // References may have been added to the part that an earlier request or the listing has covered.
            missing.extend(self.known_to_be_missing(partition).await?);
        }
        Ok(missing)
    }

    /// Marks the missing blocks of a scan as suspect, and schedules a comparison if any of them is new.
    ///
    /// Reads, spot checks and scrubs do not report a block that is already suspect. If a peer has requested the scan,
    /// nothing else would therefore repair the block before the next routine comparison.
    fn suspect_missing(&self, partition: Partition, missing: &[BlockName]) {
        let mut has_new_suspect = false;
        for block in missing.iter().take(MISSING_CACHED_MAX) {
            has_new_suspect |= self.replica.block_store().suspect(*block);
        }
        if has_new_suspect {
            self.replica.repairs().due.add([partition], Priority::Routine);
        }
    }

    /// Looks up the blocks of the next references. Returns whether more references follow.
    async fn scan_step(
        &self,
        partition: Partition,
        extent: &Extent,
        progress: &mut PartialScan,
    ) -> Result<bool, BlockStoreError> {
        let block_store = self.replica.block_store();
        let clock = &self.replica.env.clock;
        let _lock = self.replica.scan_locks.step.lock().await;
        let _permit = self.replica.disk_permit().await;
        let started = clock.monotonic();
        let (references, next) =
            block_store.local_references(partition, progress.after, STEP_REFERENCES, extent).await?;
        progress.cost += clock.monotonic().saturating_sub(started);
        let mut last_block = progress.after.map(|(block, _)| block);
        for local in &references {
            progress.totals.references += 1;
            // The references to one block are adjacent.
            if last_block.replace(local.reference.block) == Some(local.reference.block) {
                continue;
            }
            match local.bytes() {
                Some(bytes) => {
                    progress.totals.blocks += 1;
                    progress.totals.bytes = progress.totals.bytes.saturating_add(bytes);
                }
                None => progress.missing.push(local.reference.block),
            }
        }
        progress.after = next;
        Ok(next.is_some())
    }

    /// The stored result of the partition's last scan, if `may_restore` is set and the result is still valid. Any other
    /// result is removed, so that it is not used after a crash during the new scan.
    async fn restore(&self, partition: Partition, references: &Tree, may_restore: bool) -> Option<RestoredScan> {
        let row = self.replica.cells().rows.get(&scan_key(partition)).ok()?.value?;
        let now_us = self.replica.env.clock.wall_us();
        let layout = self.replica.layouts().now().newest();
        let is_valid = |stored: &StoredScan| {
            may_restore && stored.layout == layout && (stored.started_us..stored.valid_until_us).contains(&now_us)
        };
        let stored = decode::<StoredScan>(&row).ok().filter(is_valid);
        let mut restored = stored.map(|stored| RestoredScan {
            changed: Leaf::all().filter(|leaf| stored.tree.leaf(*leaf) != references.leaf(*leaf)).collect(),
            totals: ScanTotals { references: stored.references, blocks: stored.blocks, bytes: stored.bytes },
            cost: stored.cost,
            age: Duration::from_micros(now_us - stored.started_us),
            validity: Duration::from_micros(stored.valid_until_us - now_us),
        });
        // One block per partition suffices to detect a disk that was replaced or emptied while the node was stopped.
        if let Some(RestoredScan { changed, .. }) = restored
            && let Some(block) = self.first_without_data(partition).await
            && !changed.has(Leaf::of(&block.0))
        {
            self.report_disappearance(partition);
            restored = None;
        }
        if restored.is_none() {
            self.change_stored_scan(partition, Change::Remove);
        }
        restored
    }

    /// The result of a finished scan, if it is worth storing.
    fn stored_form(&self, partition: Partition, progress: &PartialScan, totals: ScanTotals) -> Option<StoredScan> {
        let cost = progress.cost;
        if progress.restored.is_some() || cost < STORED_COST_MIN || totals.blocks < STORED_BLOCKS_MIN {
            return None;
        }
        let clock = &self.replica.env.clock;
        let layouts = self.replica.layouts().now();
        let mut tree = progress.references.clone()?;
        // The suspects include the blocks that the scan has found missing, and unfinished writes since a listing.
        tree.salt_leaves(&tree_of(&self.suspects(partition)), layouts.peer.me);
        // The pass may be incomplete. Blocks are spread evenly, so its duration is estimated from this partition.
        let partitions = u32::try_from(self.replica.partitions_of_blocks().len()).unwrap_or(u32::MAX);
        let now_us = clock.wall_us();
        let elapsed = clock.monotonic().saturating_sub(progress.started);
        Some(StoredScan {
            layout: layouts.newest(),
            started_us: now_us.saturating_sub(as_us(elapsed)),
            valid_until_us: now_us.saturating_add(as_us(validity(cost.saturating_mul(partitions)))),
            cost,
            references: totals.references,
            blocks: totals.blocks,
            bytes: totals.bytes,
            tree,
        })
    }

    /// Replaces the tree of the stored result if that is due, so that a restart need not check the blocks that were
    /// written since the scan. The result keeps its expiry, because the older blocks have not been checked again.
    ///
    /// `missing` must have been determined after `references`. A block is suspect from before its reference is stored
    /// until its data is durable, so every other block of that tree survives a crash.
    async fn update_stored_scan(&self, partition: Partition, references: &Tree, missing: &Tree) {
        let scans = &self.replica.repairs().disk_scans;
        let rows = &self.replica.cells().rows;
        let mut tree = references.clone();
        tree.salt_leaves(missing, self.replica.layouts().now().peer.me);
        let update = StoredUpdate { root: tree.root(), at: self.replica.env.clock.monotonic() };
        if !scans.start_update(partition, update) {
            return;
        }
        let key = scan_key(partition);
        let row = read(&**rows, || rows.get(&key)).await.ok().and_then(|row| row.value);
        let stored = row.and_then(|row| decode::<StoredScan>(&row).ok());
        let Some(stored) = stored.filter(|stored| stored.tree != tree) else {
            return;
        };
        self.change_stored_scan(partition, Change::Put(encode(&StoredScan { tree, ..stored })));
        // A loss invalidates the scan before it removes the row. Either that removal follows the write, or this one does.
        if !scans.is_current(partition, update) {
            self.change_stored_scan(partition, Change::Remove);
        }
    }

    fn change_stored_scan(&self, partition: Partition, change: Change) {
        let batch = vec![(scan_key(partition), change)];
        if let Err(error) = self.replica.cells().rows.apply_within(batch, SpaceClass::Upkeep) {
            tracing::debug!(?partition, %error, "cannot store the result of a check of block files");
        }
    }

    /// Schedules a scan of all partitions of blocks, because a block of this one has disappeared.
    fn report_disappearance(&self, partition: Partition) {
        tracing::warn!(?partition, "a stored block has disappeared; comparing all block partitions");
        self.replica.report_block_loss(&self.replica.partitions_of_blocks());
    }

    fn record_block_size(&self, partition: Partition, started: Count, (blocks, bytes): (u64, u64)) {
        let amount = Amount { rows: 0, blocks, bytes };
        self.replica.repairs().copies.record_size(partition, Count { amount, ..started });
    }

    /// Spot-checks blocks that were present. If one has disappeared, a whole directory may have, so all block
    /// partitions are marked as unverified. A health query thus detects the loss before the next anti-entropy repair.
    ///
    /// The query waits for the check, so a disk that is slow or asleep gets a smaller sample.
    pub(crate) async fn spot_check_blocks(&self) {
        const TIMEOUT: Duration = Duration::from_millis(300);
        let _ = self.replica.env.timeout(TIMEOUT, self.check_first_blocks()).await;
    }

    async fn check_first_blocks(&self) {
        const SAMPLES: usize = 256;
        let complete = self.replica.repairs().copies.complete(&self.replica.layouts().now());
        let step = (complete.len() / SAMPLES).max(1);
        for partition in complete.iter().step_by(step) {
            if self.is_first_block_missing(*partition).await {
                return self.report_disappearance(*partition);
            }
        }
    }

    /// Whether the data of a partition's first block has disappeared.
    async fn is_first_block_missing(&self, partition: Partition) -> bool {
        let Some(block) = self.first_without_data(partition).await else {
            return false;
        };
        // The block is checked again, because its data may have been on its way to the disk.
        self.replica.block_store().suspect(block) && self.first_without_data(partition).await.is_some()
    }

    /// The first block of a partition, if its data is missing. Read errors are left to anti-entropy repair.
    #[boxed]
    async fn first_without_data(&self, partition: Partition) -> Option<BlockName> {
        let first = self.replica.block_store().local_references(partition, None, 1, &Extent::Everything);
        let (references, _) = first.await.ok()?;
        let without_data = references.iter().find(|local| local.bytes().is_none());
        without_data.map(|local| local.reference.block)
    }
}

#[derive(Default)]
pub(super) struct ScanLocks {
    /// Held during each step of a scan, so that scans occupy only one of the threads that read blocks.
    step: tokio::sync::Mutex<()>,
    /// The listing of the block directories that is in progress. It is locked during each step.
    listing: tokio::sync::Mutex<Option<Listing>>,
}

// Runs listings of the block directories for the checks of large partitions.
//
// A listing has no task of its own. The scans that wait for it perform its steps, and the next one continues if they
// all time out.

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
    async fn listed(&self, partition: Partition, references: u64) -> Result<Option<ListedPartition>, BlocksError> {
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
    async fn sample_listed_blocks(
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
