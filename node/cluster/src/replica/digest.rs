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
//!
//! `docs/design/anti-entropy.md` describes the comparison. The *watermark*, or purge watermark, is the stamp above
//! which a replica has purged no tombstone (`docs/design/tombstones.md`).

use std::time::Duration;

use trellis_spec::digest::comparison::DigestScope;
use trellis_spec::digest::leaves::{Digest, Tree};
use trellis_spec::layout::Partition;
use trellis_spec::peer::CallReply;
use trellis_storage::{Position, Versioned, cold};

use super::Replica;
use super::cells::totals::RowSum;
use super::fencing::{ReplicaError, RequestContext};
use crate::blocks::references::ReferenceTotals;
use crate::common::amount::{Amount, Count};
use crate::common::keyspace::{CellsError, PartitionEpoch};
use crate::common::running_total::ScanProgress;

pub(crate) const BETWEEN_STEPS: Duration = Duration::from_millis(1);

/// The scope that covers only the references of a partition of blocks, and so needs no check of its files.
pub(crate) const REFERENCES_ONLY: DigestScope = DigestScope::Values { tombstones_since_us: u64::MAX };

/// Computes and serves the digest trees of a replica's partitions.
pub struct Digests<'a> {
    pub(super) replica: &'a Replica,
}

impl Digests<'_> {
    /// Returns the root of a partition's digest tree.
    pub async fn digest(&self, context: RequestContext, scope: DigestScope) -> Result<CallReply, ReplicaError> {
        let tree = self.tree(context, scope).await?;
        // Read the watermark after the rows, so that it covers the tombstones that were purged from them.
        let watermark = self.replica.cells().watermark(PartitionEpoch::of(&self.replica.admit(context)?))?;
        self.replica.durable(watermark.written_at).await?;
        Ok(CallReply::Digest {
            root: self.replica.repairs().sent_trees.insert(context.partition, tree),
            watermark: watermark.value.unwrap_or_default(),
        })
    }

    /// Returns the leaves of a root that was reported earlier.
    pub async fn leaves(&self, context: RequestContext, root: Digest) -> Result<CallReply, ReplicaError> {
        self.replica.admit(context)?;
        // The tree's content was already durable when its root was reported.
        self.replica.durable(Position::default()).await?;
        Ok(CallReply::Leaves(self.replica.repairs().sent_trees.get(context.partition, root)))
    }

    /// The tree of a partition under a view.
    pub async fn tree(&self, context: RequestContext, scope: DigestScope) -> Result<Tree, ReplicaError> {
        if !self.replica.is_block_partition(context.partition) {
            return self.tree_of_rows(context, scope).await;
        }
        self.replica.admit(context)?;
        let references = self.sum_of_references(context.partition).await?;
        if scope == REFERENCES_ONLY {
            self.replica.admit(context)?;
            return Ok(references.tree);
        }
        // Check the blocks after the references, so that every block in the tree is either present or reported missing.
        let missing = self.missing_blocks(context.partition, &references).await?.ok_or(ReplicaError::ScanRunning)?;
        self.replica.admit(context)?;
        let mut tree = references.tree;
        tree.salt_leaves(&missing, self.replica.layouts().now().peer.me);
        Ok(tree)
    }

    async fn tree_of_rows(&self, context: RequestContext, scope: DigestScope) -> Result<Tree, ReplicaError> {
        // Only the first scan after a start needs more than one step.
        let mut permit = None;
        loop {
            let tree = self.replica.read(|| self.cached_tree_of_rows(context, scope)).await?;
            drop(permit.take());
            if let Some(tree) = tree {
                self.replica.durable(tree.written_at).await?;
                return Ok(tree.value);
            }
            self.replica.sleep(BETWEEN_STEPS).await;
            permit = Some(self.replica.disk_permit().await);
        }
    }

    /// The tree of a partition of rows, if its first scan has finished. Also records the size of the partition.
    pub(super) fn cached_tree_of_rows(
        &self,
        context: RequestContext,
        scope: DigestScope,
    ) -> Result<Option<Versioned<Tree>>, ReplicaError> {
        let Some(Versioned { value, written_at }) = self.sum_of_rows(context, scope)? else {
            return Ok(None);
        };
        if let DigestScope::Values { .. } = scope {
            let size = Count {
                amount: value.amount.plus(self.replica.items().item_amount(context.partition)),
                ..self.empty_count()
            };
            cold::check().map_err(CellsError::from)?;
            self.replica.repairs().copies.record_size(context.partition, size);
        }
        let value = value.tree;
        Ok(Some(Versioned { value, written_at }))
    }

    /// The digest and size of a partition's rows. If the first scan since the start has not finished, advances it by
    /// one step and may return `None`. Progress is kept if the requester times out.
    fn sum_of_rows(
        &self,
        context: RequestContext,
        scope: DigestScope,
    ) -> Result<Option<Versioned<RowSum>>, ReplicaError> {
        let me = self.replica.layouts().now().peer.me;
        let now_us = self.replica.env.clock.wall_us();
        let mut rows = self.replica.cells().lock(context.partition);
        let epoch = PartitionEpoch::of(&self.replica.admit(context)?);
        let sum = rows.sum(epoch, scope, me, now_us);
        if sum.is_some() {
            return Ok(sum);
        }
        rows.advance_scan(epoch, now_us)?;
        Ok(rows.sum(epoch, scope, me, now_us))
    }

    /// Advances the scan that verifies the running totals of a partition's rows or references by one step.
    pub async fn advance_scan(&self, partition: Partition) -> Result<ScanProgress, CellsError> {
        self.replica.read(|| self.advance_scan_locked(partition)).await
    }

    fn advance_scan_locked(&self, partition: Partition) -> Result<ScanProgress, CellsError> {
        if self.replica.is_block_partition(partition) {
            return self.replica.block_store().references().advance_scan(partition);
        }
        let mut rows = self.replica.cells().lock(partition);
        match self.replica.epoch(partition) {
            Some(epoch) => rows.advance_scan(epoch, self.replica.env.clock.wall_us()),
            None => Ok(ScanProgress::Finished),
        }
    }

    /// Discards the totals of a partition that has unreadable rows or references. They are not reported until a scan
    /// succeeds.
    pub(crate) fn discard_totals(&self, partition: Partition) {
        if self.replica.is_block_partition(partition) {
            self.replica.block_store().references().discard_totals(partition);
        } else if let Some(epoch) = self.replica.epoch(partition) {
            self.replica.cells().lock(partition).discard_totals(epoch);
        }
        self.replica.repairs().report_loss(&[partition]);
    }

    /// An empty count with the current time and layout.
    pub(super) fn empty_count(&self) -> Count {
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
            let permit = self.replica.disk_permit().await;
            self.advance_scan(partition).await?;
            drop(permit);
            self.replica.sleep(BETWEEN_STEPS).await;
        }
    }
}
