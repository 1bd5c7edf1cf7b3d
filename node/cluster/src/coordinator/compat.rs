//! Released public methods of [`Coordinator`] that are not quorum operations, or that return a [`ReleasedError`].
//!
//! They exist for other crates, and only forward. Production code calls the underlying functions, so that its imports
//! show its dependencies, and so that no cause of a failure is lost. Do not add operations here.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use trellis_spec::layout::{Layout, Partition};
use trellis_spec::listing::ReplyFilter;
use trellis_spec::quorum::NodeId;
use trellis_spec::register::{Content, Fetch, OpId};
use trellis_spec::row::{Row, RowKey, Swap};
use trellis_spec::stamp::Stamp;

use super::Coordinator;
use crate::health::{absence, census, losses, redundancy, workers};
use crate::transition::{elect, surviving_rows};
use crate::{
    Absence, ClusterError, Count, ElectError, ElectionResult, Found, Listed, LostObjects, Redundancy, RepairState,
    Span, SurvivingRows, Swapped, Target, WorkerReport, differences, gossip,
};

/// Why an operation on rows failed.
// The released form of `ClusterError`. Other crates match it exhaustively, so it cannot get further variants.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ReleasedError {
    /// Too few replicas responded in time. Nothing was written.
    #[error("too few replicas responded in time")]
    Unreached,
    /// The write may take effect at any time, or never.
    #[error("the outcome of the write is unknown")]
    Unknown,
    /// The bucket is being deleted or has been deleted, so its replicas reject the request.
    #[error("the bucket is being deleted")]
    Gated,
    /// Too many disks are full or cannot be written. Nothing was acknowledged.
    #[error("too many disks are full")]
    Full,
    /// The other nodes contradict this node's clock. Nothing was written.
    #[error("this node's clock is out of sync with its peers")]
    Clock,
}

impl From<ClusterError> for ReleasedError {
    fn from(error: ClusterError) -> Self {
        match error {
            ClusterError::Unreached | ClusterError::Corrupt | ClusterError::Overloaded => ReleasedError::Unreached,
            ClusterError::Unknown => ReleasedError::Unknown,
            ClusterError::Gated => ReleasedError::Gated,
            ClusterError::Full | ClusterError::Unwritable(_) => ReleasedError::Full,
            ClusterError::Clock => ReleasedError::Clock,
        }
    }
}

impl From<ReleasedError> for ClusterError {
    fn from(error: ReleasedError) -> Self {
        match error {
            ReleasedError::Unreached => ClusterError::Unreached,
            ReleasedError::Unknown => ClusterError::Unknown,
            ReleasedError::Gated => ClusterError::Gated,
            ReleasedError::Full => ClusterError::Full,
            ReleasedError::Clock => ClusterError::Clock,
        }
    }
}

impl Coordinator {
    /// A linearizable read.
    pub async fn read(&self, target: &Target, fetch: Fetch) -> Result<Found, ReleasedError> {
        Ok(self.read_row(target, fetch).await?)
    }

    /// A read that waits for every replica, and writes the newest value back to all of them.
    pub async fn read_from_all(&self, target: &Target) -> Result<Found, ReleasedError> {
        Ok(self.read_row_from_all(target).await?)
    }

    /// An unconditional write that uses no stamp later than `until_us`.
    pub async fn write(
        &self,
        target: &Target,
        op: OpId,
        content: Content<Row>,
        until_us: u64,
    ) -> Result<Stamp, ReleasedError> {
        Ok(self.write_row(target, op, content, until_us).await?)
    }

    /// Writes under a stamp that was agreed on elsewhere.
    pub async fn write_under(
        &self,
        target: &Target,
        op: OpId,
        content: Content<Row>,
        stamp: Stamp,
    ) -> Result<Stamp, ReleasedError> {
        Ok(self.write_row_under(target, op, content, stamp).await?)
    }

    /// Runs a compare-and-swap.
    pub async fn swap(&self, target: &Target, op: OpId, swap: Swap, until_us: u64) -> Result<Swapped, ReleasedError> {
        Ok(self.swap_row(target, op, swap, until_us).await?)
    }

    /// Runs a compare-and-swap with the change that `pending_swap` supplies, without taking the key's lock.
    pub async fn swap_when<E: From<ReleasedError>>(
        &self,
        target: &Target,
        op: OpId,
        until_us: u64,
        pending_swap: impl Future<Output = Result<Swap, E>>,
    ) -> Result<Swapped, E> {
        let swap = std::future::ready(Ok::<_, ClusterError>(pending_swap.await?));
        let swapped = self.swap_row_when(target, op, until_us, swap).await;
        Ok(swapped.map_err(ReleasedError::from)?)
    }

    /// Reads one page of a range from a majority. Rows on which the replicas differ are repaired first.
    pub async fn list(&self, span: &Span, filter: ReplyFilter) -> Result<Listed, ReleasedError> {
        Ok(self.list_rows(span, filter).await?)
    }

    /// Reads one page of a range without repairing it.
    pub async fn list_without_repair(&self, span: &Span, filter: ReplyFilter) -> Result<Listed, ReleasedError> {
        Ok(self.list_unrepaired(span, filter).await?)
    }

    /// Returns one report per background worker.
    pub fn workers(&self) -> Vec<WorkerReport> {
        workers::worker_reports(self)
    }

    /// Schedules an immediate comparison of every partition on this node.
    pub fn compare_now(&self) {
        differences::compare_now(&self.replica);
    }

    /// Marks this node's block partitions as unverified and schedules their comparison.
    pub fn recheck_blocks(&self) {
        differences::recheck_blocks(&self.replica);
    }

    /// The nodes that did not reply to the latest request.
    pub fn absent_nodes(&self) -> BTreeMap<NodeId, Absence> {
        absence::absent_nodes(self)
    }

    /// The nodes that have been unreachable for `limits.absent_after_s`.
    pub fn long_absent_nodes(&self) -> BTreeSet<NodeId> {
        absence::long_absent_nodes(self)
    }

    /// The repair state of this node's replicas.
    pub fn repairs(&self) -> &RepairState {
        self.replica.repairs()
    }

    /// Queries every node of the newest layout for the state of its replicas.
    pub fn redundancy(&self) -> impl Future<Output = Redundancy> {
        redundancy::assess_redundancy(self)
    }

    /// Has the replicas count these partitions, and returns the latest counts of all partitions.
    pub fn census(&self, partitions: Vec<Partition>) -> impl Future<Output = BTreeMap<Partition, Count>> {
        census::census(self, partitions)
    }

    /// Lists at most `max` objects and uploads that need a block which no node has.
    pub fn lost_objects(&self, max: usize) -> impl Future<Output = LostObjects> {
        losses::objects::lost_objects(self, max)
    }

    /// Exchanges layouts with every known node. Never completes.
    pub fn gossip(self: Arc<Self>) -> impl Future<Output = ()> {
        gossip::gossip_layouts(self)
    }

    /// Proposes `next` to the nodes of the newest layout.
    pub fn elect(&self, next: Layout) -> impl Future<Output = Result<ElectionResult, ElectError>> {
        elect::elect(self, next)
    }

    /// Makes `next` the next layout, without the nodes that it declares lost.
    pub fn force(&self, next: &Layout) -> impl Future<Output = Result<ElectionResult, ElectError>> {
        elect::force(self, next)
    }

    /// The nodes that may hold rows of a partition under its active layouts.
    pub fn holders(&self, partition: Partition) -> Vec<NodeId> {
        surviving_rows::holders(self, partition)
    }

    /// Reads one page of a key range from `nodes`, without a quorum. Returns `None` if none of them replies.
    pub fn surviving_rows(
        &self,
        partition: Partition,
        nodes: &[NodeId],
        from: &RowKey,
        to: &RowKey,
    ) -> impl Future<Output = Option<SurvivingRows>> {
        surviving_rows::scan_surviving_rows(self, partition, nodes, from, to)
    }
}
