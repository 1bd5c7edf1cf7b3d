//! The digest tree ([`Tree`]) of this node's copy of a partition. Nodes with the same data have the same tree.
//!
//! A tree is updated in the same step as a row ([`super::cells::writer`]) or a block reference
//! ([`crate::blocks::references`]), so it is cheap to report and never stale. Rows and references are scanned once
//! after a start to build it, and again in every scrub to verify that the disk still holds what was written.
//!
//! A leaf with a reference to a missing block is set apart, so that it matches no other node's. Blocks that are known
//! to be missing are tracked continuously. The others are checked on disk as often as is affordable
//! ([`crate::blocks::presence`]), which also measures the size of the partition.
//!
//! A peer first receives the root, and requests the leaves if its own root differs. Recent trees are cached by their
//! roots, so the leaves show the state at the time of the first request.
//!
//! The request specifies what a digest covers ([`DigestScope`]), so that all replicas omit the same tombstones, if any.

use std::time::Duration;

use trellis_env::boxed;
use trellis_spec::digest::comparison::DigestScope;
use trellis_spec::digest::leaves::{Digest, Extent, Leaf, Tree};
use trellis_spec::layout::Partition;
use trellis_spec::peer::CallReply;
use trellis_spec::row::{BlockName, RowKey, VersionId};
use trellis_storage::{Position, Versioned};

use super::Replica;
use super::cells::totals::RowSum;
use super::cells::writer::SCAN_STEP_ROWS;
use super::fencing::{ReplicaError, RequestContext};
use crate::blocks::block_store::BlockStoreError;
use crate::blocks::presence::{ScanDecision, ScanTotals};
use crate::blocks::references::ReferenceTotals;
use crate::common::amount::{Amount, Count};
use crate::common::keyspace::{CellsError, PartitionEpoch};
use crate::common::running_total::ScanProgress;

/// The number of references that are read before other tasks can run.
const STEP: usize = 500;
pub(crate) const BETWEEN_STEPS: Duration = Duration::from_millis(1);

/// How often a request waits for `WAIT` while another request is scanning the partition's blocks. Most scans are short,
/// and a waiting request occupies a slot that others need.
const WAITS_MAX: usize = 50;
const WAIT: Duration = Duration::from_millis(20);

/// The result of a scan is cached only if at most this many blocks are missing.
const MISSING_CACHED_MAX: usize = 1_000;

/// Computes and serves the digest trees of a replica's partitions.
pub struct Digests<'a> {
    pub(super) replica: &'a Replica,
}

impl Digests<'_> {
    /// Returns the root of a partition's digest tree.
    pub async fn digest(&self, at: RequestContext, scope: DigestScope) -> Result<CallReply, ReplicaError> {
        let tree = self.tree(at, scope).await?;
        // Read the watermark after the rows, so that it covers the tombstones that were purged from them.
        let floor = self
            .replica
            .cells()
            .floor(PartitionEpoch::of(&self.replica.enter(at)?))?;
        self.replica.durable(floor.written_at).await?;
        Ok(CallReply::Digest {
            root: self.replica.repairs().sent_trees.insert(at.partition, tree),
            floor: floor.value.unwrap_or_default(),
        })
    }

    /// Returns the leaves of a root that was reported earlier.
    pub async fn leaves(&self, at: RequestContext, root: Digest) -> Result<CallReply, ReplicaError> {
        self.replica.enter(at)?;
        // The tree's content was already durable when its root was reported.
        self.replica.durable(Position::default()).await?;
        Ok(CallReply::Leaves(
            self.replica.repairs().sent_trees.get(at.partition, root),
        ))
    }

    /// The tree of a partition under a view.
    pub async fn tree(&self, at: RequestContext, scope: DigestScope) -> Result<Tree, ReplicaError> {
        if !self.replica.is_of_blocks(at.partition) {
            return self.tree_of_rows(at, scope).await;
        }
        self.replica.enter(at)?;
        let ReferenceTotals { mut tree, count } = self.sum_of_references(at.partition).await?;
        // Check the blocks after the references, so that every block in the tree is either present or reported missing.
        let missing = self
            .missing_blocks(at.partition, count)
            .await?
            .ok_or(ReplicaError::ScanRunning)?;
        self.replica.enter(at)?;
        tree.set_apart(&missing, self.replica.layouts().now().peer.me);
        Ok(tree)
    }

    async fn tree_of_rows(&self, at: RequestContext, scope: DigestScope) -> Result<Tree, ReplicaError> {
        loop {
            if let Some(tree) = self.known_tree_of_rows(at, scope)? {
                self.replica.durable(tree.written_at).await?;
                return Ok(tree.value);
            }
            self.replica.sleep(BETWEEN_STEPS).await;
        }
    }

    /// The tree of a partition of rows, if its first scan has finished. Also records the size of the partition.
    pub(super) fn known_tree_of_rows(
        &self,
        at: RequestContext,
        scope: DigestScope,
    ) -> Result<Option<Versioned<Tree>>, ReplicaError> {
        let Some(Versioned { value, written_at }) = self.sum_of_rows(at, scope)? else {
            return Ok(None);
        };
        if let DigestScope::Values { .. } = scope {
            let held = Count {
                amount: value.amount.plus(self.replica.items().item_amount(at.partition)),
                ..self.count()
            };
            self.replica.repairs().copies.record_size(at.partition, held);
        }
        let value = value.tree;
        Ok(Some(Versioned { value, written_at }))
    }

    /// The digest and size of a partition's rows. If the first scan since the start has not finished, advances it by
    /// one step and may return `None`. Progress is kept if the requester times out.
    fn sum_of_rows(&self, at: RequestContext, scope: DigestScope) -> Result<Option<Versioned<RowSum>>, ReplicaError> {
        let (me, now_us) = (self.replica.layouts().now().peer.me, self.replica.env.clock.wall_us());
        let next = {
            let mut rows = self.replica.cells().lock(at.partition);
            let epoch = PartitionEpoch::of(&self.replica.enter(at)?);
            let kept = rows.sum(epoch, scope, me, now_us);
            if kept.is_some() {
                return Ok(kept);
            }
            (epoch, rows.next(epoch))
        };
        self.prefetch_rows(next)?;
        let mut rows = self.replica.cells().lock(at.partition);
        let epoch = PartitionEpoch::of(&self.replica.enter(at)?);
        rows.advance_scan(epoch, now_us)?;
        Ok(rows.sum(epoch, scope, me, now_us))
    }

    /// Loads the next rows of a scan into the page cache, so that the scan does not wait for the disk while it holds
    /// the lock.
    fn prefetch_rows(&self, (epoch, next): (PartitionEpoch, RowKey)) -> Result<(), CellsError> {
        self.replica
            .cells()
            .scan(epoch, &next, None, SCAN_STEP_ROWS, usize::MAX)
            .map(|_| ())
    }

    /// Advances the scan that verifies the running totals of a partition's rows or references by one step.
    pub fn advance_scan(&self, partition: Partition) -> Result<ScanProgress, CellsError> {
        if self.replica.is_of_blocks(partition) {
            return self.replica.block_store().references().read_on(partition);
        }
        let Some(epoch) = self.replica.epoch(partition) else {
            return Ok(ScanProgress::Finished);
        };
        let next = self.replica.cells().lock(partition).next(epoch);
        self.prefetch_rows((epoch, next))?;
        let mut rows = self.replica.cells().lock(partition);
        match self.replica.epoch(partition) {
            Some(epoch) => rows.advance_scan(epoch, self.replica.env.clock.wall_us()),
            None => Ok(ScanProgress::Finished),
        }
    }

    /// Discards the totals of a partition that has unreadable rows or references. They are not reported until a scan
    /// succeeds.
    pub(crate) fn distrust(&self, partition: Partition) {
        if self.replica.is_of_blocks(partition) {
            self.replica.block_store().references().distrust(partition);
        } else if let Some(epoch) = self.replica.epoch(partition) {
            self.replica.cells().lock(partition).distrust(epoch);
        }
        self.replica.repairs().report_loss(&[partition]);
    }

    /// An empty count with the current time and layout.
    fn count(&self) -> Count {
        Count {
            amount: Amount::default(),
            at_us: self.replica.env.clock.wall_us(),
            layout: self.replica.layouts().now().newest(),
        }
    }

    /// The totals of a partition's references. Reads them first if they have not been read since the start.
    async fn sum_of_references(&self, partition: Partition) -> Result<ReferenceTotals, ReplicaError> {
        let references = self.replica.block_store().references();
        loop {
            if let Some(sum) = references.sum(partition) {
                self.replica.durable(sum.written_at).await?;
                return Ok(sum.value);
            }
            references.read_on(partition)?;
            self.replica.sleep(BETWEEN_STEPS).await;
        }
    }

    /// The tree of a partition's blocks that are referenced but missing. `references` is the partition's number of
    /// references. Returns `None` if another request is scanning the blocks, which may take long.
    async fn missing_blocks(&self, partition: Partition, references: u64) -> Result<Option<Tree>, BlockStoreError> {
        let now = || self.replica.env.clock.monotonic();
        for _ in 0..WAITS_MAX {
            let missing = match self.replica.repairs().disk_scans.try_scan(partition, now()) {
                ScanDecision::Busy => {
                    self.replica.sleep(WAIT).await;
                    continue;
                }
                ScanDecision::Cached(found) => {
                    let (blocks, bytes) = found.now(references);
                    self.note_blocks(partition, self.count(), (blocks, bytes));
                    self.known_to_be_missing(partition).await?
                }
                ScanDecision::Scan(scan) => {
                    let (missing, found) = self.scan_for_missing(partition).await?;
                    // Interrupted uploads normally leave a few blocks missing. If there are many, the scan is repeated
                    // until they have been repaired.
                    if missing.len() <= MISSING_CACHED_MAX {
                        missing
                            .iter()
                            .for_each(|block| _ = self.replica.block_store().suspect(*block));
                        scan.done(now(), found);
                    } else {
                        scan.finish_without_caching();
                    }
                    missing
                }
            };
            let leaves = missing.iter().map(|block| Leaf::of(&block.0)).collect();
            self.replica.repairs().copies.record_missing_leaves(partition, leaves);
            let mut tree = Tree::default();
            missing.iter().for_each(|block| tree.add(&block.0, &[]));
            return Ok(Some(tree));
        }
        Ok(None)
    }

    /// The blocks that are known to be missing without a full scan.
    async fn known_to_be_missing(&self, partition: Partition) -> Result<Vec<BlockName>, BlockStoreError> {
        let known = self.replica.layouts().now();
        let Some(newest) = known.peer.knowledge.newest() else {
            return Ok(Vec::new());
        };
        let is_in_partition = |block: &BlockName| newest.block_partition_of(&block.0) == partition;
        self.replica.block_store().missing(partition, is_in_partition).await
    }

    /// Checks every block of a partition on disk, and records the size of those that are present.
    async fn scan_for_missing(&self, partition: Partition) -> Result<(Vec<BlockName>, ScanTotals), BlockStoreError> {
        let (mut missing, mut seen, started) = (Vec::new(), ScanTotals::default(), self.count());
        let (mut after, mut last): (Option<(BlockName, VersionId)>, _) = (None, None);
        loop {
            let (found, next) = self
                .replica
                .block_store()
                .local_references(partition, after, STEP, &Extent::Everything)
                .await?;
            for own in &found {
                seen.references += 1;
                // The references to one block are adjacent.
                if last.replace(own.reference.block) == Some(own.reference.block) {
                    continue;
                }
                match own.bytes() {
                    Some(bytes) => {
                        seen.blocks += 1;
                        seen.bytes = seen.bytes.saturating_add(bytes);
                    }
                    None => missing.push(own.reference.block),
                }
            }
            match next {
                Some(next) => after = Some(next),
                None => break,
            }
            self.replica.sleep(BETWEEN_STEPS).await;
        }
        self.note_blocks(partition, started, (seen.blocks, seen.bytes));
        Ok((missing, seen))
    }

    fn note_blocks(&self, partition: Partition, started: Count, (blocks, bytes): (u64, u64)) {
        let amount = Amount { rows: 0, blocks, bytes };
        self.replica
            .repairs()
            .copies
            .record_size(partition, Count { amount, ..started });
    }

    /// Spot-checks blocks that were present. If one has disappeared, a whole directory may have, so all block
    /// partitions are marked as unverified. A health query thus detects the loss before the next anti-entropy repair.
    pub(crate) async fn spot_check_blocks(&self) {
        const SAMPLES: usize = 256;
        let complete = self.replica.repairs().copies.complete(&self.replica.layouts().now());
        let step = (complete.len() / SAMPLES).max(1);
        for partition in complete.iter().step_by(step) {
            if self.is_first_block_missing(*partition).await {
                tracing::warn!(
                    ?partition,
                    "a stored block has disappeared; comparing all block partitions"
                );
                return self.replica.repairs().report_loss(&self.replica.partitions_of_blocks());
            }
        }
    }

    /// Whether the data of a partition's first block has disappeared.
    async fn is_first_block_missing(&self, partition: Partition) -> bool {
        let Some(block) = self.first_without_data(partition).await else {
            return false;
        };
        // The block may be in flight to the disk, or may have arrived meanwhile.
        self.replica.block_store().suspect(block) && self.first_without_data(partition).await.is_some()
    }

    /// The first block of a partition, if its data is missing. Read errors are left to anti-entropy repair.
    #[boxed]
    async fn first_without_data(&self, partition: Partition) -> Option<BlockName> {
        let first = self
            .replica
            .block_store()
            .local_references(partition, None, 1, &Extent::Everything);
        let (found, _) = first.await.ok()?;
        let without = found.iter().find(|own| own.bytes().is_none());
        without.map(|own| own.reference.block)
    }
}
