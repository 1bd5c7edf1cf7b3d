//! Released public methods of [`Coordinator`] that are not quorum operations.
//!
//! They exist for other crates, and only forward. Production code in this crate calls the underlying functions, so that
//! its imports show its dependencies. Do not add methods here.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use trellis_spec::layout::{Layout, Partition};
use trellis_spec::quorum::NodeId;
use trellis_spec::row::RowKey;

use super::Coordinator;
use crate::health::{absence, census, format, lost, redundancy, workers};
use crate::transition::{elect, surviving_rows};
use crate::{
    Absence, Count, ElectError, ElectionResult, LostObjects, Redundancy, RepairState, SurvivingRows, UnreadyNode,
    WorkerReport, comparison, gossip,
};

impl Coordinator {
    /// Returns one report per background worker.
    pub fn workers(&self) -> Vec<WorkerReport> {
        workers::worker_reports(self)
    }

    /// Schedules an immediate comparison of every partition on this node.
    pub fn compare_now(&self) {
        comparison::compare_now(&self.replica);
    }

    /// Marks this node's block partitions as unverified and schedules their comparison.
    pub fn doubt_blocks(&self) {
        comparison::recheck_blocks(&self.replica);
    }

    /// The nodes that did not reply to the latest request.
    pub fn away(&self) -> BTreeMap<NodeId, Absence> {
        absence::absent_nodes(self)
    }

    /// The nodes that have been unreachable for `limits.absent_after_s`.
    pub fn long_away(&self) -> BTreeSet<NodeId> {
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
        lost::lost_objects(self, max)
    }

    /// The members that cannot read rows of this format or do not respond.
    pub fn who_cannot_read(&self, format: u32) -> impl Future<Output = Vec<UnreadyNode>> {
        format::nodes_unready_for_format(self, format)
    }

    /// The members of `next` that cannot read the formats that the cluster already stores.
    pub fn who_is_too_old_for(&self, next: &Layout) -> impl Future<Output = Vec<UnreadyNode>> {
        format::nodes_too_old_for_layout(self, next)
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
    pub fn remains(
        &self,
        partition: Partition,
        nodes: &[NodeId],
        from: &RowKey,
        to: &RowKey,
    ) -> impl Future<Output = Option<SurvivingRows>> {
        surviving_rows::scan_remains(self, partition, nodes, from, to)
    }
}
