//! The former names of released methods. Each forwards to the current name, and exists only for other programs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use trellis_env::Env;
use trellis_link::{Network, PeerId};
use trellis_spec::block::Dead;
use trellis_spec::layout::{Announcement, AnnouncementSet, Layout, LayoutHash, Partition, View};
use trellis_spec::listing::ReplyFilter;
use trellis_spec::quorum::NodeId;
use trellis_spec::row::RowKey;
use trellis_spec::stamp::Stamp;

use crate::folder::{FolderError, NodeFolder};
use crate::jobs::runner;
use crate::permit;
use crate::trace::Recorder;
use crate::{
    Absence, Amount, Collector, Condition, Coordinator, CopyCounter, DiskState, LayoutSnapshot, Layouts, LayoutsError,
    Listed, LostObject, PeerTrust, Reason, Redundancy, ReleasedError, RepairState, Replica, ReplicaReport, Span,
    SurvivingRows, Target, TombstoneGc, Worker, Workers,
};

#[doc(hidden)]
impl Amount {
    pub fn beyond(self, other: Self) -> Self {
        self.saturating_sub(other)
    }

    pub fn is_nothing(self) -> bool {
        self.is_zero()
    }
}

#[doc(hidden)]
impl Collector {
    pub async fn take_over(&mut self, proof: Dead) -> u64 {
        self.drop_references_of(proof).await
    }
}

#[doc(hidden)]
impl Condition {
    pub fn is(&self, state: DiskState) -> bool {
        self.has_disk_in_state(state)
    }
}

#[doc(hidden)]
impl Coordinator {
    pub fn allows_deletion(&self) -> bool {
        permit::is_reconciled(self)
    }

    pub async fn pause_until_reconciled(&self, worker: Worker) {
        runner::pause_until_reconciled(self, worker.into()).await;
    }

    pub async fn pause_until_date_known(&self, worker: Worker) {
        runner::pause_for_clock(self, worker.into(), permit::Clock::Expiry).await;
    }
    pub fn meet(&self, nodes: impl Iterator<Item = (NodeId, PeerId)>) {
        self.set_known_nodes(nodes);
    }

    pub fn doubt_blocks(&self) {
        self.recheck_blocks();
    }

    pub fn away(&self) -> BTreeMap<NodeId, Absence> {
        self.absent_nodes()
    }

    pub fn long_away(&self) -> BTreeSet<NodeId> {
        self.long_absent_nodes()
    }

    pub fn remains(
        &self,
        partition: Partition,
        nodes: &[NodeId],
        from: &RowKey,
        to: &RowKey,
    ) -> impl Future<Output = Option<SurvivingRows>> {
        self.surviving_rows(partition, nodes, from, to)
    }

    pub async fn list_as_it_is(&self, span: &Span, filter: ReplyFilter) -> Result<Listed, ReleasedError> {
        self.list_without_repair(span, filter).await
    }

    pub async fn may_have_shown(&self, target: &Target, from: Stamp) -> bool {
        self.may_have_been_read(target, from).await
    }
}

#[doc(hidden)]
impl CopyCounter {
    pub fn now(&self) -> Amount {
        self.total()
    }
}

#[doc(hidden)]
impl LayoutSnapshot {
    pub fn heard(&self) -> &AnnouncementSet {
        self.announcements()
    }

    pub fn before(&self, layout: &Layout) -> Option<&Layout> {
        self.predecessor(layout)
    }
}

#[doc(hidden)]
impl Layouts {
    pub fn hear_view(&self, partition: Partition, view: View) -> Result<(), LayoutsError> {
        self.adopt_view(partition, view)
    }

    pub fn hear_synced(&self, announcements: &[Announcement]) -> Result<(), LayoutsError> {
        self.record_announcements(announcements)
    }
}

#[doc(hidden)]
impl LostObject {
    pub fn words(&self, max_chars: usize) -> String {
        self.describe(max_chars)
    }
}

#[doc(hidden)]
impl NodeFolder {
    pub fn begin_with(&self, layout: &LayoutHash) -> Result<(), FolderError> {
        self.record_first_layout(layout)
    }

    pub fn rows_began(&self) -> Result<(), FolderError> {
        self.mark_rows_created()
    }
}

#[doc(hidden)]
impl PeerTrust {
    pub fn greet(
        self: &Arc<Self>,
        network: &Arc<dyn Network>,
        commits: Arc<dyn Fn() -> u64 + Send + Sync>,
        interval: Duration,
    ) {
        self.start_greeting(network, commits, interval);
    }

    pub fn meet(self: &Arc<Self>, peers: impl IntoIterator<Item = PeerId>) {
        self.add_peers(peers);
    }

    pub fn refused(&self) -> Option<Arc<str>> {
        self.refusal_message()
    }

    pub fn is_copied(&self) -> bool {
        self.is_duplicate()
    }
}

#[doc(hidden)]
impl Reason {
    pub fn in_first_words(self) -> Self {
        self.for_first_release()
    }

    pub fn is_only_unseen(self) -> bool {
        self.is_only_unverified()
    }
}

#[doc(hidden)]
impl Recorder {
    pub fn opening(&self, part: u32) -> Vec<u8> {
        self.file_header(part)
    }
}

#[doc(hidden)]
impl Redundancy {
    pub fn all_read_since_us(&self) -> Option<u64> {
        self.scrubbed_since_us()
    }

    pub fn left_s(&self) -> Option<u64> {
        self.seconds_left()
    }
}

#[doc(hidden)]
impl RepairState {
    pub fn evidence(&self, env: &Env, snapshot: &LayoutSnapshot) -> ReplicaReport {
        self.replica_report(env, snapshot)
    }
}

#[doc(hidden)]
impl Replica {
    pub fn with_standing(self, peer_trust: Arc<PeerTrust>) -> Self {
        self.with_peer_trust(peer_trust)
    }
}

#[doc(hidden)]
impl TombstoneGc {
    pub fn pause(&self) -> Duration {
        self.interval()
    }
}

#[doc(hidden)]
impl Workers {
    pub fn begin(&self, env: &Env, worker: Worker, steps: u64) {
        self.progress(env, worker.into()).begin(steps);
    }

    pub fn failed(&self, env: &Env, worker: Worker, error_message: &impl ToString) {
        self.progress(env, worker.into()).failed(error_message);
    }

    pub fn end(&self, env: &Env, worker: Worker) {
        self.progress(env, worker.into()).end(None);
    }

    pub fn pause(&self, env: &Env, worker: Worker, reason: String) {
        self.progress(env, worker.into()).end(Some(reason));
    }
}
