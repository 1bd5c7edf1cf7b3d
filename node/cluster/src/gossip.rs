//! Gossip about layouts: which layouts exist, and which nodes are synced for each.
//!
//! Both kinds of fact stay true forever, so any node may relay them to any other, late, twice or out of order. A node
//! starts exchanges when it learns something, and periodically. It sends a summary of its knowledge, and receives what
//! it is missing. Elections of the next layout use the same messages.
//!
//! An *announcement* states that a node has synced a partition for a layout (`docs/design/layouts.md`). A *decree*
//! ranks a forced layout by its epoch and hash (`docs/design/forced-layouts.md`).

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use serde::{Deserialize, Serialize};
use trellis_env::boxed;
use trellis_link::Message;
use trellis_link::fanout::{self, Round, Rounds};
use trellis_spec::layout::{Announcement, Decree, Layout, LayoutHash, LayoutMark, LayoutVersion};
use trellis_spec::quorum::NodeId;
use trellis_spec::register::{Reply, Request};

use crate::coordinator::Coordinator;
use crate::coordinator::quorum::calls::Calls;
use crate::framing::PeerRequest;
use crate::inventory::repair_state::ReplicaReport;
use crate::layouts::epochs::Overruled;
use crate::layouts::{LayoutSnapshot, Layouts, LayoutsError};
use crate::peers::trust::PeerTrust;
use crate::replica::Replica;
use crate::replica::serve::Serve;
use crate::wire::encode;

/// A request between nodes about layouts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LayoutRequest {
    /// Reports the sender's knowledge, and requests what it is missing.
    Gossip(Gossip),
    /// A request to an elector: the version being elected, the identifier of the preceding layout, and the register
    /// request.
    Elect(LayoutVersion, LayoutMark, Request<Layout>),
    /// Requests the replication state of the receiver's partitions.
    Evidence,
    /// Like `Gossip`, but announcements are sent only for ranges of partitions whose digests differ. The digests are
    /// omitted until the totals are known to differ.
    Ranges(Gossip, Vec<u64>),
    /// Like `Evidence`, without the sizes of the partitions, which are nearly all of a healthy node's report.
    BriefEvidence,
}

/// The reply to a [`LayoutRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LayoutResponse {
    /// The knowledge that the requester is missing.
    Gossip(Gossip),
    /// An elector's reply.
    Elector(Reply<Layout>),
    /// The replication state of the sender's partitions.
    Evidence(ReplicaReport),
    /// The node cannot serve the request now.
    Nothing,
    /// The reply to [`LayoutRequest::Ranges`].
    Ranges(Gossip, Vec<u64>),
}

/// Extracts the request to an elector from a message, if it has one. Public for tools that inspect traffic between
/// nodes.
pub fn elector_request(message: &Message) -> Option<Request<Layout>> {
    match LayoutRequest::from_message(message).ok()? {
        LayoutRequest::Elect(_, _, request) => Some(request),
        LayoutRequest::Gossip(_)
        | LayoutRequest::Evidence
        | LayoutRequest::Ranges(..)
        | LayoutRequest::BriefEvidence => None,
    }
}

/// Extracts an elector's reply from a message, if it has one. Public for tools that inspect traffic between nodes.
pub fn elector_reply(call_reply: &Message) -> Option<Reply<Layout>> {
    match LayoutRequest::decode_reply(call_reply)? {
        LayoutResponse::Elector(reply) => Some(reply),
        LayoutResponse::Gossip(_)
        | LayoutResponse::Evidence(_)
        | LayoutResponse::Nothing
        | LayoutResponse::Ranges(..) => None,
    }
}

/// A summary of a node's knowledge of layouts, and the parts that the receiver appears to be missing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gossip {
    /// The newest layout that the sender knows.
    newest: LayoutVersion,
    /// The hash of that layout. After a forced layout, two different layouts can have the same version.
    hash: LayoutHash,
    /// The newest forced layout that the sender knows.
    decree: Decree,
    /// A digest of all sync announcements that the sender has received.
    announcements_digest: u64,
    layouts: Vec<Layout>,
    /// The decision times of `layouts`, where known.
    decided_ms: Vec<(LayoutVersion, u64)>,
    announcements: Vec<Announcement>,
}

impl Gossip {
    /// A message with only the summary of this node's knowledge.
    fn summary(snapshot: &LayoutSnapshot) -> Self {
        Gossip {
            newest: snapshot.newest(),
            hash: snapshot.hash,
            decree: snapshot.decree,
            announcements_digest: snapshot.digests().total,
            layouts: Vec::new(),
            decided_ms: Vec::new(),
            announcements: Vec::new(),
        }
    }

    /// The knowledge that the sender of `self` is missing, up to the size of one message. `rotation` must differ
    /// between calls, so that successive messages carry different announcements.
    fn delta_for_sender(&self, snapshot: &LayoutSnapshot, rotation: usize) -> Self {
        self.delta_among(snapshot, rotation, |_| true)
    }

    /// Like [`Gossip::delta_for_sender`], for a peer with these range digests. Also returns the range digests to send
    /// to it.
    fn delta_in_ranges(&self, peer_digests: &[u64], snapshot: &LayoutSnapshot, rotation: usize) -> (Self, Vec<u64>) {
        let own_digests = snapshot.digests();
        let gossip =
            self.delta_among(snapshot, rotation, |announcement| own_digests.differs(peer_digests, announcement));
        if own_digests.total == self.announcements_digest {
            (gossip, Vec::new())
        } else {
            (gossip, own_digests.ranges.clone())
        }
    }

    fn delta_among(
        &self,
        snapshot: &LayoutSnapshot,
        rotation: usize,
        may_be_missing: impl Fn(&Announcement) -> bool,
    ) -> Self {
        let layouts = layouts_for_message(snapshot.peer.knowledge.since(self.newest.next()));
        let date = |layout: &Layout| Some((layout.version, snapshot.dates(layout.version).decided_ms?));
        let mut gossip =
            Gossip { decided_ms: layouts.iter().filter_map(date).collect(), layouts, ..Gossip::summary(snapshot) };
        if gossip.announcements_digest != self.announcements_digest {
            gossip.announcements = announcements_for_message(
                snapshot.announcements().announcements().filter(may_be_missing).collect(),
                rotation,
            );
        }
        gossip
    }

    /// Whether the sender does not know this node's newest layout.
    pub(crate) fn is_behind(&self, snapshot: &LayoutSnapshot) -> bool {
        self.newest < snapshot.newest()
    }

    /// Whether the sender may be missing a layout or an announcement.
    fn is_missing_knowledge(&self, snapshot: &LayoutSnapshot) -> bool {
        self.is_behind(snapshot) || self.announcements_digest != snapshot.digests().total
    }
}

/// The leading layouts that fit into one message; at least one.
fn layouts_for_message<'a>(layouts: impl Iterator<Item = &'a Layout>) -> Vec<Layout> {
    const LAYOUTS_MAX_BYTES: usize = 256 << 10;
    let mut bytes = 0;
    let fits = |layout: &&Layout| {
        let is_first = bytes == 0;
        bytes += encode(*layout).len();
        is_first || bytes <= LAYOUTS_MAX_BYTES
    };
    layouts.take_while(fits).cloned().collect()
}

/// The announcements that fit into one message, starting at an offset that rotates with `rotation`.
fn announcements_for_message(announcements: Vec<Announcement>, rotation: usize) -> Vec<Announcement> {
    const ANNOUNCEMENTS_MAX: usize = 30_000;
    let count = announcements.len();
    let start = rotation.wrapping_mul(ANNOUNCEMENTS_MAX) % count.max(1);
    announcements.into_iter().cycle().skip(start).take(count.min(ANNOUNCEMENTS_MAX)).collect()
}

/// Whether the peer knows a newer layout than this node.
fn is_behind_peer(snapshot: &LayoutSnapshot, remote: &Gossip) -> bool {
    snapshot.newest() < remote.newest
}

impl Layouts {
    /// Fails if the peer has a different layout with the same version, which means that one of them was forced.
    fn check_for_conflict(&self, gossip: &Gossip) -> Result<(), LayoutsError> {
        if self.now().differs(gossip.newest, &gossip.hash) {
            Err(LayoutsError::Conflict(gossip.newest))
        } else {
            Ok(())
        }
    }

    fn apply_gossip(&self, gossip: &Gossip) -> Result<(), LayoutsError> {
        let applied = self.learn_from(gossip);
        if let Err(LayoutsError::Conflict(version)) = &applied {
            self.resolve_conflict(*version, gossip.decree);
        }
        applied
    }

    /// A request with conflicting layouts still gets a reply, from which its sender detects the conflict.
    fn apply_gossip_request(&self, gossip: &Gossip) -> Result<(), LayoutsError> {
        let applied = self.apply_gossip(gossip);
        if let Err(error @ LayoutsError::Conflict(_)) = &applied {
            tracing::warn!(%error, "rejected a peer that follows conflicting layouts");
            return Ok(());
        }
        applied
    }

    /// Resolves a conflict: the node with the lower decree stops serving, and the other node ignores its layouts.
    fn resolve_conflict(&self, version: LayoutVersion, peer_decree: Decree) {
        let snapshot = self.now();
        if peer_decree <= snapshot.decree || snapshot.overruled.is_some_and(|overruled| peer_decree <= overruled.theirs)
        {
            return;
        }
        let own_epoch = snapshot.decree.epoch;
        self.overrule(Overruled { version, ours: own_epoch, theirs: peer_decree });
        if let Some(fenced) = self.now().fenced() {
            tracing::error!("{fenced}");
        }
    }

    fn learn_from(&self, gossip: &Gossip) -> Result<(), LayoutsError> {
        let decided_ms = |version| {
            let dated = gossip.decided_ms.iter().find(|(dated, _)| *dated == version);
            dated.map(|(_, decided_ms)| *decided_ms)
        };
        let learned = self.learn(&gossip.layouts, decided_ms);
        learned.and_then(|()| self.check_for_conflict(gossip))?;
        // Announcements for layouts that this node does not know yet will be sent again.
        self.record_announcements(&gossip.announcements)
    }
}

impl Serve for LayoutRequest {
    async fn serve(self, replica: &Replica) -> Option<LayoutResponse> {
        let response = LayoutServer { replica }.serve_request(self).await;
        Some(response.unwrap_or_else(|error| {
            tracing::error!(%error, "cannot apply a peer's layout message");
            LayoutResponse::Nothing
        }))
    }
}

/// Serves the messages about layouts.
struct LayoutServer<'a> {
    replica: &'a Replica,
}

impl LayoutServer<'_> {
    async fn serve_request(&self, request: LayoutRequest) -> Result<LayoutResponse, LayoutsError> {
        let layouts = self.replica.layouts();
        let response = match request {
            LayoutRequest::Gossip(remote) => {
                layouts.apply_gossip_request(&remote)?;
                LayoutResponse::Gossip(remote.delta_for_sender(&layouts.now(), layouts.next_rotation()))
            }
            LayoutRequest::Ranges(remote, peer_digests) => {
                layouts.apply_gossip_request(&remote)?;
                let (gossip, own_digests) =
                    remote.delta_in_ranges(&peer_digests, &layouts.now(), layouts.next_rotation());
                LayoutResponse::Ranges(gossip, own_digests)
            }
            LayoutRequest::Elect(version, predecessor, elector_request) => {
                self.serve_election(version, predecessor, &elector_request).await?
            }
            // A node whose row store has failed has no replicas to report on.
            LayoutRequest::Evidence | LayoutRequest::BriefEvidence if self.replica.cells().check().is_err() => {
                LayoutResponse::Nothing
            }
            LayoutRequest::Evidence | LayoutRequest::BriefEvidence => {
                self.replica.digests().spot_check_blocks().await;
                let mut report = ReplicaReport {
                    is_old_copy: self.replica.peer_trust().is_some_and(PeerTrust::is_stale),
                    disk_offline: self.replica.block_store().has_unavailable_disk(),
                    ..self.replica.repairs().replica_report(&self.replica.env, &layouts.now())
                };
                if request == LayoutRequest::BriefEvidence {
                    report.held.clear();
                }
                LayoutResponse::Evidence(report)
            }
        };
        layouts.durable().await?;
        Ok(response)
    }

    /// Serves an election request. A node votes only if it knows the preceding layout. If it already knows the layout
    /// being elected, it returns that layout instead.
    async fn serve_election(
        &self,
        version: LayoutVersion,
        predecessor: LayoutMark,
        request: &Request<Layout>,
    ) -> Result<LayoutResponse, LayoutsError> {
        let layouts = self.replica.layouts();
        let snapshot = self.replica.layouts().now();
        if version == snapshot.newest().next() && predecessor != snapshot.mark() {
            return Ok(LayoutResponse::Gossip(Gossip::summary(&snapshot)));
        }
        if version != snapshot.newest().next() {
            let remote = Gossip { newest: LayoutVersion(version.0.saturating_sub(1)), ..Gossip::summary(&snapshot) };
            return Ok(LayoutResponse::Gossip(remote.delta_for_sender(&snapshot, layouts.next_rotation())));
        }
        let is_trusted = match self.replica.peer_trust() {
            Some(peer_trust) => peer_trust.is_accepted().await && !peer_trust.is_refused(),
            None => true,
        };
        let is_elector = snapshot.newest_layout().is_some_and(|newest| newest.member(snapshot.peer.me).is_some());
        // This node must not vote again in a decided election, because its earlier vote may have been removed.
        let is_decided = version <= layouts.now().newest();
        if !is_trusted || !is_elector || is_decided || snapshot.fenced().is_some() {
            return Ok(LayoutResponse::Nothing);
        }
        let (reply, position) = self.replica.read(|| layouts.serve_election(version, request)).await?;
        self.replica.cells().durable(position).await.map_err(|_| row_store_failed())?;
        if let Some(recorder) = self.replica.recorder() {
            recorder.record_durable(position);
        }
        Ok(LayoutResponse::Elector(reply))
    }
}

fn row_store_failed() -> LayoutsError {
    LayoutsError::Rows(trellis_storage::RowsError::Closed("the row store failed".to_owned()))
}

impl Calls {
    /// Exchanges knowledge of layouts with one node, repeating while either side learns newer layouts. Returns the
    /// peer's newest version, or `None` if it does not reply.
    pub async fn exchange(&self, node: NodeId) -> Option<LayoutVersion> {
        let gossip = Gossip::summary(&self.layouts().now());
        let mut request = if self.is_large_cluster() {
            LayoutRequest::Ranges(gossip, Vec::new())
        } else {
            LayoutRequest::Gossip(gossip)
        };
        let mut previous_versions = None;
        loop {
            let (remote, ranges) = match self.send_layout_request(node, &request).await? {
                LayoutResponse::Gossip(remote) => (remote, None),
                LayoutResponse::Ranges(remote, ranges) => (remote, Some(ranges)),
                LayoutResponse::Elector(_) | LayoutResponse::Evidence(_) | LayoutResponse::Nothing => return None,
            };
            if !self.apply_gossip(&remote) {
                return None;
            }
            let snapshot = self.layouts().now();
            let versions = Some((snapshot.newest(), remote.newest));
            let is_first = previous_versions.is_none();
            if !remote.is_missing_knowledge(&snapshot) && !is_behind_peer(&snapshot, &remote)
                || versions == previous_versions && !is_first
            {
                return Some(remote.newest);
            }
            previous_versions = versions;
            let rotation = self.layouts().next_rotation();
            request = match ranges {
                Some(peer_digests) => {
                    let (gossip, own_digests) = remote.delta_in_ranges(&peer_digests, &snapshot, rotation);
                    LayoutRequest::Ranges(gossip, own_digests)
                }
                None => LayoutRequest::Gossip(remote.delta_for_sender(&snapshot, rotation)),
            };
        }
    }

    pub(crate) fn apply_gossip(&self, remote: &Gossip) -> bool {
        match self.layouts().apply_gossip(remote) {
            Ok(()) => true,
            Err(error) => {
                tracing::error!(%error, "cannot apply a peer's layout message");
                false
            }
        }
    }

    /// Sends a request once. Returns `None` if there is no reply in time.
    #[boxed]
    pub(crate) async fn send_layout_request(&self, node: NodeId, request: &LayoutRequest) -> Option<LayoutResponse> {
        if node == self.me {
            let server = LayoutServer { replica: &self.replica };
            return server.serve_request(request.clone()).await.ok();
        }
        // A crash must not undo knowledge that has been sent.
        self.layouts().durable().await.ok()?;
        self.send_once(node, request).await
    }
}

// When a node exchanges layouts, and with which peers.
//
// After a change, the rounds of a small cluster include all peers. In a large cluster that is so only after a new
// layout; other rounds include a few random peers, through which sync announcements spread epidemically. While nothing
// changes, most rounds send no messages, because a node that learns something starts the exchanges itself.
//
// The rounds also record which peers are reachable (`crate::inventory::contact`), mostly from the state of the
// connections, which needs no messages.

/// Changes within this time are sent together, because a transition has many.
const BATCH_DELAY: Duration = Duration::from_millis(20);
/// The batching delay for the sync announcements of a large cluster, in which hundreds of nodes produce them
/// concurrently.
const BATCH_DELAY_LARGE: Duration = Duration::from_millis(200);

/// The peers that a round includes, apart from those whose last exchange failed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Audience {
    All,
    Sample,
    Nobody,
}

/// Exchanges layouts with other nodes, after each change and periodically. Never returns.
#[boxed]
pub async fn gossip_layouts(coordinator: Arc<Coordinator>) {
    let calls = &coordinator.calls;
    let env = &coordinator.env;
    let layouts = coordinator.layouts();
    let interval = Duration::from_millis(coordinator.limits.gossip_interval_ms);
    let mut changes = layouts.changes();
    let mut last_pushed = layouts.now().newest();
    let mut rounds = Rounds::default();
    let mut peer_count = 0;
    let mut failed = Vec::new();
    loop {
        changes.mark_unchanged();
        let is_large = calls.is_large_cluster();
        let newest = layouts.now().newest();
        let peers = calls.other_nodes();
        if std::mem::replace(&mut peer_count, peers.len()) != peers.len() {
            rounds.changed();
        }
        let audience = match rounds.advance() {
            Round::Active if !is_large || newest != last_pushed => Audience::All,
            Round::Active | Round::Idle => Audience::Sample,
            Round::Skipped => Audience::Nobody,
        };
        failed = calls.exchange_with(select(&coordinator, peers, audience, &failed)).await;
        let delay = if is_large { fanout::until_tick(env.clock.monotonic(), interval) } else { interval };
        last_pushed = newest;
        if env.timeout(delay, changes.changed()).await.is_ok() {
            rounds.changed();
            let is_urgent = !is_large || layouts.now().newest() != last_pushed;
            env.clock.sleep(if is_urgent { BATCH_DELAY } else { BATCH_DELAY_LARGE }).await;
        }
    }
}

/// Selects the peers for one round. In a large cluster, those that are not connected are recorded as unreachable
/// instead, because a call would make this node dial them.
fn select(coordinator: &Coordinator, peers: Vec<NodeId>, audience: Audience, failed: &[NodeId]) -> Vec<NodeId> {
    let unreachable = coordinator.replica.unreachable(|_| true);
    let is_large = coordinator.calls.is_large_cluster();
    let mut selected = Vec::new();
    let mut others = Vec::new();
    for node in peers {
        let is_connected = coordinator.round_trip_to(node).is_some();
        if is_large && !is_connected {
            coordinator.calls.record_contact(node, false);
        } else if audience == Audience::All || !is_connected || unreachable.contains(&node) || failed.contains(&node) {
            selected.push(node);
        } else {
            others.push(node);
        }
    }
    if audience == Audience::Sample {
        selected.extend(fanout::sample(&coordinator.env, others));
    }
    selected
}

impl Calls {
    /// Whether the cluster is too large for rounds with all peers. Members of retired layouts do not count, so that
    /// replacing nodes does not make a cluster large.
    fn is_large_cluster(&self) -> bool {
        fanout::is_large(self.layouts().now().peer_count().max(self.known_nodes().len()))
    }

    /// Runs one exchange with every peer. Returns when all have replied or timed out.
    pub(crate) async fn exchange_with_all(&self) {
        self.exchange_with(self.other_nodes()).await;
    }

    /// Runs one exchange with each of these nodes, and returns those with which it failed.
    async fn exchange_with(&self, nodes: Vec<NodeId>) -> Vec<NodeId> {
        let exchange = |node| async move { self.exchange(node).await.is_none().then_some(node) };
        let exchanges: FuturesUnordered<_> = nodes.into_iter().map(exchange).collect();
        exchanges.filter_map(std::future::ready).collect().await
    }
}
