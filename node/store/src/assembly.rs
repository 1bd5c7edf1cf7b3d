//! The assembly of a node from its storage, its network and its clock.
//!
//! The binary, the simulator and the cluster tests all use it, so a check or a worker that is added here runs in all of
//! them. It is internal to the workspace, and not a stable API.
//!
//! A node's *replica* serves requests from its peers, and its *coordinator* runs quorum operations for its clients.

use std::sync::Arc;
use std::time::Duration;

use trellis_cluster::events::{self, EventsError, Queue, WebhookConfig};
use trellis_cluster::health::bandwidth::watch_bandwidth;
use trellis_cluster::peers::active_layouts::depend_on_active_layouts;
use trellis_cluster::peers::logs::PeerLogs;
use trellis_cluster::trace::Recorder;
use trellis_cluster::{
    CollectionCounts, Collector, Comparison, Conversion, Coordinator, DiskProbe, EventPeers, IncarnationState,
    LayoutsError, Limits, Migration, PeerTrust, PurgeCounts, Replica, ReplicaService, Scrub, TombstoneGc,
    gossip_layouts,
};
use trellis_env::{Boxed, Env};
use trellis_link::{Network, PeerId};
use trellis_locks::Mutex;
use trellis_s3api::settings::lifecycle::DAY_MS;
use trellis_spec::layout::{Knowledge, Layout};
use trellis_spec::peer::Peer;
use trellis_spec::quorum::NodeId;
use trellis_storage::{Blocks, OpenReport, Rows};

use crate::{ClusterStore, SecretWrapping, WebhookProgress};

/// The identity and the stored state of a node.
pub struct NodeParts {
    /// The node's ID in layouts.
    pub id: NodeId,
    /// The node's public key.
    pub key: PeerId,
    /// The first layout of the cluster.
    pub layout: Layout,
    /// The row store.
    pub rows: Arc<dyn Rows>,
    /// The result of opening the row store.
    pub opened: OpenReport,
    /// The block store.
    pub blocks: Arc<dyn Blocks>,
    /// The log positions that the node's peers have reported.
    pub peer_logs: Arc<Mutex<PeerLogs>>,
    /// The configured limits and timeouts.
    pub limits: Limits,
}

/// A node whose replica is open, but not yet connected to a network.
pub struct NodeBuilder {
    env: Env,
    key: PeerId,
    limits: Limits,
    rows: Arc<dyn Rows>,
    trust: Arc<PeerTrust>,
    replica: Replica,
    webhooks: Vec<WebhookConfig>,
    region: String,
    lifecycle_day_ms: u64,
}

/// A connected node. It serves requests, but does no background work until its [`workers`](Self::workers) run.
#[derive(Clone)]
pub struct AssembledNode {
    /// Tracks whether the node's peers trust its data directory and its clock.
    pub trust: Arc<PeerTrust>,
    /// Runs the node's quorum operations.
    pub coordinator: Arc<Coordinator>,
    /// The object store.
    pub store: ClusterStore,
    key: PeerId,
    events: Arc<Queue>,
    region: String,
}

/// The result of one round of garbage collection.
#[derive(Clone, Copy, Debug)]
pub enum GcRound {
    /// A round of the block collector.
    Blocks(CollectionCounts),
    /// A round of the tombstone collector.
    Tombstones(PurgeCounts),
}

impl NodeBuilder {
    /// Opens the replica.
    pub fn open(env: &Env, parts: NodeParts) -> Result<Self, LayoutsError> {
        let NodeParts { id, key, layout, rows, opened, blocks, peer_logs, limits } = parts;
        let members = layout.members.iter().map(|member| PeerId(member.key));
        let incarnation = IncarnationState {
            opened_at: opened.commit_counter,
            peers: members.filter(|member| *member != key).collect(),
            peer_logs,
        };
        let trust = PeerTrust::new(env.clone(), incarnation, opened.start_counter, &limits);
        let peer = Peer { me: id, knowledge: Knowledge::of(layout) };
        let replica = Replica::new(env.clone(), peer, rows.clone(), blocks, limits.clone())?;
        Ok(NodeBuilder {
            env: env.clone(),
            key,
            limits,
            rows,
            replica: replica.with_peer_trust(trust.clone()),
            trust,
            webhooks: Vec::new(),
            region: String::new(),
            lifecycle_day_ms: DAY_MS,
        })
    }

    /// The replica, for checks of the stored data before the node connects.
    pub fn replica(&self) -> &Replica {
        &self.replica
    }

    /// Records the node's protocol steps.
    #[must_use]
    pub fn with_recorder(mut self, recorder: Option<Arc<Recorder>>) -> Self {
        self.replica = self.replica.with_recorder(recorder);
        self
    }

    /// Reports the state of the node's disks to its peers.
    #[must_use]
    pub fn with_disks(mut self, disks: DiskProbe) -> Self {
        self.replica = self.replica.with_disks(disks);
        self
    }

    /// Delivers events to these webhooks. The events contain the region.
    #[must_use]
    pub fn with_webhooks(mut self, webhooks: Vec<WebhookConfig>, region: String) -> Self {
        (self.webhooks, self.region) = (webhooks, region);
        self
    }

    /// Sets the length of a day in lifecycle rules.
    #[must_use]
    pub fn with_lifecycle_day(mut self, day_ms: u64) -> Self {
        self.lifecycle_day_ms = day_ms;
        self
    }

    /// Trusts the node's clock unconditionally. Replays of the model checker's scenarios need this, because they
    /// advance the clock of a single node.
    #[must_use]
    pub fn with_unchecked_clock(self, is_unchecked: bool) -> Self {
        if is_unchecked {
            self.trust.clock().exempt();
        }
        self
    }

    /// Connects the node, and starts exchanging status messages with its peers.
    ///
    /// `attach` receives the service for requests from peers. It returns the network, and a value that is passed on to
    /// the caller.
    pub fn connect<T>(
        self,
        wrapping: SecretWrapping,
        attach: impl FnOnce(ReplicaService) -> (Arc<dyn Network>, T),
    ) -> Result<(AssembledNode, T), EventsError> {
        let events = events::open(&self.env, self.rows.clone(), &self.webhooks)?;
        let replica = Arc::new(self.replica.with_events(events.clone()));
        let (network, attachment) = attach(ReplicaService::new(replica.clone(), Some(wrapping.keychain().clone())));
        // The task that sends status messages must not keep the row store open.
        let rows = Arc::downgrade(&self.rows);
        let commit_counter = move || rows.upgrade().map_or(0, |rows| rows.durable_so_far().0);
        let interval = Duration::from_millis(self.limits.status_interval_ms);
        self.trust.start_greeting(&network, Arc::new(commit_counter), interval);
        let coordinator = Arc::new(Coordinator::new(self.env, self.limits, replica, network));
        let store = ClusterStore::new(coordinator.clone(), wrapping, Some(events.clone()));
        let node = AssembledNode {
            trust: self.trust,
            coordinator,
            store: store.with_lifecycle_day(self.lifecycle_day_ms),
            key: self.key,
            events,
            region: self.region,
        };
        Ok((node, attachment))
    }
}

impl AssembledNode {
    /// Sets the other known nodes, with or without a role. They receive status messages and layouts.
    pub fn meet(&self, nodes: &[(NodeId, PeerId)]) {
        self.trust.add_peers(nodes.iter().map(|(_, key)| *key));
        self.coordinator.set_known_nodes(nodes.iter().copied());
    }

    /// Confirms that the clock shows the correct [date](trellis_spec::date), as the operator of a single node does.
    /// Returns whether a confirmation was needed and has been recorded.
    pub async fn confirm_date(&self) -> bool {
        self.coordinator.replica.confirm_date().await.unwrap_or(false)
    }

    /// All background workers, with their names. The caller spawns them, and drops them to stop the node.
    pub fn workers(&self, on_gc_round: Arc<dyn Fn(GcRound) + Send + Sync>) -> Vec<(&'static str, Boxed<'static, ()>)> {
        let coordinator = || self.coordinator.clone();
        let store = || self.store.clone();
        let layouts = self.coordinator.layouts().clone();
        let track_layouts = depend_on_active_layouts(self.trust.clone(), layouts, self.key);
        let report = on_gc_round.clone();
        let block_gc = Collector::new(coordinator()).run(move |round| report(GcRound::Blocks(round)));
        let report = move |round| on_gc_round(GcRound::Tombstones(round));
        let tombstone_gc = TombstoneGc::new(coordinator()).run(report);
        let event_peers = Arc::new(EventPeers::new(&self.coordinator));
        let progress = Arc::new(WebhookProgress::new(coordinator()));
        let sender = events::Sender::new(self.events.clone(), self.region.clone(), event_peers, progress);
        let migration = Migration::new(coordinator(), Arc::new(store()));
        let comparison = Comparison::new(coordinator(), &migration);
        vec![
            worker("standing", track_layouts),
            worker("gossip", gossip_layouts(coordinator())),
            worker("bandwidth", watch_bandwidth(coordinator())),
            worker("migration", migration.run()),
            worker("comparison", comparison.run()),
            worker("scrub", Scrub::new(coordinator()).run()),
            worker("conversion", Conversion::new(coordinator()).run()),
            worker("collector", block_gc),
            worker("forgetter", tombstone_gc),
            worker("webhooks", sender.run()),
            worker("events", store().resolve_events()),
            worker("upload-expiry", store().run_upload_expiry()),
            worker("lifecycle", store().run_lifecycle_worker()),
            worker("sharding", store().balance_shards()),
            worker("healing", self.store.healer.clone().run()),
            worker("reconciliation", store().reconcile_buckets()),
            worker("caches", store().refresh_caches()),
        ]
    }
}

fn worker(name: &'static str, work: impl Future<Output = ()> + Send + 'static) -> (&'static str, Boxed<'static, ()>) {
    (name, Box::pin(work))
}
