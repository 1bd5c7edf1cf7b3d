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
use crate::trace::Recorder;
use crate::{
    Absence, Amount, Collector, Condition, Coordinator, CopyCounter, DiskState, LayoutSnapshot, Layouts, LayoutsError,
    Listed, LostObject, PeerTrust, Reason, Redundancy, ReleasedError, RepairState, Replica, ReplicaReport, Span,
    SurvivingRows, Target, TombstoneGc, UnreadyNode,
};

impl Amount {
    #[doc(hidden)]
    pub fn beyond(self, other: Self) -> Self {
        self.saturating_sub(other)
    }

    #[doc(hidden)]
    pub fn is_nothing(self) -> bool {
        self.is_zero()
    }
}

impl Collector {
    #[doc(hidden)]
    pub async fn take_over(&mut self, proof: Dead) -> u64 {
        self.drop_references_of(proof).await
    }
}

impl Condition {
    #[doc(hidden)]
    pub fn is(&self, state: DiskState) -> bool {
        self.has_disk_in_state(state)
    }
}

impl Coordinator {
    #[doc(hidden)]
    pub fn meet(&self, nodes: impl Iterator<Item = (NodeId, PeerId)>) {
        self.set_known_nodes(nodes);
    }

    #[doc(hidden)]
    pub fn doubt_blocks(&self) {
        self.recheck_blocks();
    }

    #[doc(hidden)]
    pub fn away(&self) -> BTreeMap<NodeId, Absence> {
        self.absent_nodes()
    }

    #[doc(hidden)]
    pub fn long_away(&self) -> BTreeSet<NodeId> {
        self.long_absent_nodes()
    }

    #[doc(hidden)]
    pub fn who_cannot_read(&self, format: u32) -> impl Future<Output = Vec<UnreadyNode>> {
        self.nodes_unready_for_format(format)
    }

    #[doc(hidden)]
    pub fn who_is_too_old_for(&self, next: &Layout) -> impl Future<Output = Vec<UnreadyNode>> {
        self.nodes_too_old_for_layout(next)
    }

    #[doc(hidden)]
    pub fn remains(
        &self,
        partition: Partition,
        nodes: &[NodeId],
        from: &RowKey,
        to: &RowKey,
    ) -> impl Future<Output = Option<SurvivingRows>> {
        self.surviving_rows(partition, nodes, from, to)
    }

    #[doc(hidden)]
    pub async fn list_as_it_is(&self, span: &Span, filter: ReplyFilter) -> Result<Listed, ReleasedError> {
        self.list_without_repair(span, filter).await
    }

    #[doc(hidden)]
    pub async fn may_have_shown(&self, target: &Target, from: Stamp) -> bool {
        self.may_have_been_read(target, from).await
    }
}

impl CopyCounter {
    #[doc(hidden)]
    pub fn now(&self) -> Amount {
        self.total()
    }
}

impl LayoutSnapshot {
    #[doc(hidden)]
    pub fn heard(&self) -> &AnnouncementSet {
        self.announcements()
    }

    #[doc(hidden)]
    pub fn before(&self, layout: &Layout) -> Option<&Layout> {
        self.predecessor(layout)
    }
}

impl Layouts {
    #[doc(hidden)]
    pub fn hear_view(&self, partition: Partition, view: View) -> Result<(), LayoutsError> {
        self.adopt_view(partition, view)
    }

    #[doc(hidden)]
    pub fn hear_synced(&self, announcements: &[Announcement]) -> Result<(), LayoutsError> {
        self.record_announcements(announcements)
    }
}

impl LostObject {
    #[doc(hidden)]
    pub fn words(&self, max_chars: usize) -> String {
        self.describe(max_chars)
    }
}

impl NodeFolder {
    #[doc(hidden)]
    pub fn begin_with(&self, layout: &LayoutHash) -> Result<(), FolderError> {
        self.record_first_layout(layout)
    }

    #[doc(hidden)]
    pub fn rows_began(&self) -> Result<(), FolderError> {
        self.mark_rows_created()
    }
}

impl PeerTrust {
    #[doc(hidden)]
    pub fn greet(
        self: &Arc<Self>,
        network: &Arc<dyn Network>,
        commits: Arc<dyn Fn() -> u64 + Send + Sync>,
        interval: Duration,
    ) {
        self.start_greeting(network, commits, interval);
    }

    #[doc(hidden)]
    pub fn meet(self: &Arc<Self>, peers: impl IntoIterator<Item = PeerId>) {
        self.add_peers(peers);
    }

    #[doc(hidden)]
    pub fn refused(&self) -> Option<Arc<str>> {
        self.refusal_message()
    }

    #[doc(hidden)]
    pub fn is_copied(&self) -> bool {
        self.is_duplicate()
    }
}

impl Reason {
    #[doc(hidden)]
    pub fn in_first_words(self) -> Self {
        self.for_first_release()
    }

    #[doc(hidden)]
    pub fn is_only_unseen(self) -> bool {
        self.is_only_unverified()
    }
}

impl Recorder {
    #[doc(hidden)]
    pub fn opening(&self, part: u32) -> Vec<u8> {
        self.file_header(part)
    }
}

impl Redundancy {
    #[doc(hidden)]
    pub fn all_read_since_us(&self) -> Option<u64> {
        self.scrubbed_since_us()
    }

    #[doc(hidden)]
    pub fn left_s(&self) -> Option<u64> {
        self.seconds_left()
    }
}

impl RepairState {
    #[doc(hidden)]
    pub fn evidence(&self, env: &Env, snapshot: &LayoutSnapshot) -> ReplicaReport {
        self.replica_report(env, snapshot)
    }
}

impl Replica {
    #[doc(hidden)]
    pub fn with_standing(self, peer_trust: Arc<PeerTrust>) -> Self {
        self.with_peer_trust(peer_trust)
    }
}

impl TombstoneGc {
    #[doc(hidden)]
    pub fn pause(&self) -> Duration {
        self.interval()
    }
}
