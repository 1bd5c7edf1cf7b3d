//! [`AdminContext`], through which the admin API, `/health` and the metrics access a running node.
//!
//! A *survey* queries every node for the state of its replicas. The *layout knowledge* is the set of layouts that this
//! node knows, with the progress of the migrations between them.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use trellis_cluster::events::WebhookStatus;
use trellis_cluster::folder::NodeName;
use trellis_cluster::{Coordinator, LayoutSnapshot, PeerTrust, ReplicaReport};
use trellis_config::membership::Membership;
use trellis_config::membership::joining::Invitations;
use trellis_env::{CollectTree, Env};
use trellis_identity::{Identity, OpenRole};
use trellis_link::{Mesh, PeerId, PeerStatus, RelayedLink, fanout};
use trellis_locks::{Mutex, MutexGuard};
use trellis_s3api::object::hex;
use trellis_s3api::tls::Certificates;
use trellis_spec::layout::{LayoutVersion, Member};
use trellis_spec::quorum::NodeId;
use trellis_storage::{BlockFiles, DiskRows, OpenReport};
use trellis_store::ClusterStore;
use trellis_store::access::keys::AccessKeys;
use trellis_store::buckets::Buckets;

use crate::BackupReport;
use crate::status::NodeStatus;
use crate::status::assembly::{revocation, serving};
use crate::status::health::{Quorums, UnavailablePartitions};
use crate::status::local::setup_variables::SetupVariables;
use crate::status::local::warnings::HostMount;
use crate::status::peers::relays::{LostRelay, Routes};
use crate::status::redundancy::survey::{self, Survey, Surveys};
use crate::status::redundancy::transition::Stuck;
use crate::status::storage::StorageMonitor;
use crate::status::uploads::{self, UploadsStatus};
use crate::status::verdict::problem::Problem;

/// The components of a node that an [`AdminContext`] uses. Other crates construct it, so its fields must not change.
pub struct NodeComponents {
    /// The clock, randomness and task spawner.
    pub env: Env,
    /// The object store.
    pub store: ClusterStore,
    /// The peer connections.
    pub mesh: Arc<Mesh>,
    /// The row store.
    pub rows: Arc<DiskRows>,
    /// The block store.
    pub blocks: Arc<BlockFiles>,
    /// Whether the peers trust this node.
    pub standing: Arc<PeerTrust>,
    /// The counters of the row store at the time when it was opened.
    pub opened: OpenReport,
    /// The coordinator, which also holds the layout knowledge.
    pub coordinator: Arc<Coordinator>,
    /// The known nodes and their addresses.
    pub membership: Arc<Membership>,
    /// The invitations that this node has issued.
    pub invitations: Arc<Invitations>,
    /// The identity of this node.
    pub name: NodeName,
    /// The data directory.
    pub data_dir: PathBuf,
    /// The directories of the row store.
    pub directories: MeasuredDirectories,
    /// The free space below which new data is rejected.
    pub min_free_bytes: u64,
    /// The URL of the console, if the node serves it.
    pub console: Option<String>,
    /// The URL of the S3 endpoint.
    pub s3: String,
    /// The settings for a client on the node's machine.
    pub endpoints: Endpoints,
    /// The URL of a website, with `{bucket}` in place of the bucket's name. `None` if the node serves no websites.
    pub website_url: Option<String>,
    /// The TLS certificates, if there are any.
    pub certificates: Option<Certificates>,
}

/// The settings for a client on the node's machine. Such a client can use plain HTTP even if the node has certificates.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Endpoints {
    /// The URL of the S3 server.
    pub s3: String,
    /// The URL of the K2V server. Null if the node has no K2V port.
    pub k2v: Option<String>,
    /// The region to sign requests for.
    pub region: String,
}

/// The directories of the row store, whose sizes the status reports.
#[derive(Debug, Clone)]
pub struct MeasuredDirectories {
    /// The commit log.
    pub log: PathBuf,
    /// The row index.
    pub index: PathBuf,
}

/// The lifecycle stage of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    /// The node listens, but is not ready for clients yet.
    Starting,
    /// The node serves clients.
    Serving,
    /// The node accepts no more requests.
    Stopping,
}

/// A handle to a running node for the admin API, `/health` and the metrics. Clones refer to the same node.
#[derive(Clone)]
pub struct AdminContext {
    pub(crate) inner: Arc<Inner>,
}

pub(crate) struct Inner {
    pub(crate) components: NodeComponents,
    identity: Identity,
    /// The cached quorums, and the layout knowledge from which they were computed.
    quorums: Mutex<Option<(Arc<LayoutSnapshot>, Arc<Quorums>)>>,
    started: Duration,
    pub(crate) stage: watch::Sender<Stage>,
    /// Serialises access to the file of staged layout changes.
    staging: Mutex<()>,
    pub(crate) surveys: Arc<Surveys>,
    pub(crate) storage: StorageMonitor,
    pub(crate) mounted: HostMount,
    pub(crate) setup_variables: Mutex<SetupVariables>,
    pub(crate) revocation: revocation::RevocationState,
    pub(crate) probes: serving::ProbeState,
    routes: Mutex<Routes>,
    /// The records of backups when they were last read.
    pub(crate) backups: Mutex<Option<Vec<BackupReport>>>,
    /// The open roles when they were last read.
    pub(crate) open_roles: Mutex<Vec<OpenRole>>,
    /// The layout that was last examined, and its problems.
    pub(crate) layout_problems: Mutex<(LayoutVersion, Vec<Problem>)>,
}

impl AdminContext {
    /// Creates the context of a node that is starting now.
    pub fn new(components: NodeComponents) -> Self {
        let inner = Inner {
            identity: Identity::new(components.store.clone()),
            quorums: Mutex::new(None),
            started: components.env.clock.monotonic(),
            stage: watch::Sender::new(Stage::Starting),
            staging: Mutex::new(()),
            surveys: Arc::default(),
            storage: StorageMonitor::default(),
            mounted: HostMount::detect(&components.data_dir),
            setup_variables: Mutex::default(),
            revocation: Default::default(),
            probes: Default::default(),
            routes: Mutex::default(),
            backups: Mutex::new(None),
            open_roles: Mutex::default(),
            layout_problems: Mutex::default(),
            components,
        };
        AdminContext { inner: Arc::new(inner) }
    }

    /// The node's object store.
    pub fn store(&self) -> &ClusterStore {
        &self.inner.components.store
    }

    /// The buckets of the store.
    pub fn buckets(&self) -> &Buckets {
        &self.store().buckets
    }

    /// The access keys of the store.
    pub fn access_keys(&self) -> &AccessKeys {
        &self.store().access_keys
    }

    /// The roles and identity providers.
    pub fn identity(&self) -> &Identity {
        &self.inner.identity
    }

    /// The URL of the S3 endpoint, as far as the node knows it.
    pub fn s3(&self) -> &str {
        &self.inner.components.s3
    }

    /// The URL at which this node serves the website of a bucket, if it serves websites.
    pub fn website_url(&self, bucket: &str) -> Option<String> {
        Some(self.inner.components.website_url.as_ref()?.replace("{bucket}", bucket))
    }

    pub(crate) fn endpoints(&self) -> &Endpoints {
        &self.inner.components.endpoints
    }

    /// The certificates of this node's ports, if they use TLS.
    pub fn certificates(&self) -> Option<&Certificates> {
        self.inner.components.certificates.as_ref()
    }

    /// The identity of this node.
    pub fn name(&self) -> NodeName {
        self.inner.components.name
    }

    /// The node's coordinator.
    pub fn coordinator(&self) -> &Arc<Coordinator> {
        &self.inner.components.coordinator
    }

    /// The known nodes and their addresses.
    pub fn membership(&self) -> &Arc<Membership> {
        &self.inner.components.membership
    }

    /// The invitations that this node has issued.
    pub(crate) fn invitations(&self) -> &Invitations {
        &self.inner.components.invitations
    }

    /// The data directory.
    pub fn data_dir(&self) -> &Path {
        &self.inner.components.data_dir
    }

    /// Locks the file of staged layout changes.
    pub(crate) fn lock_staged_changes(&self) -> MutexGuard<'_, ()> {
        self.inner.staging.lock()
    }

    /// Sets the variables of a container that the status compares with the node's state.
    pub fn set_setup_variables(&self, variables: SetupVariables) {
        *self.inner.setup_variables.lock() = variables;
    }

    /// Marks the node as ready for clients. This has no effect once the node is stopping.
    pub fn enter_serving(&self) {
        self.inner.stage.send_if_modified(|stage| {
            let is_new = *stage == Stage::Starting;
            if is_new {
                *stage = Stage::Serving;
            }
            is_new
        });
    }

    /// Marks the node as no longer accepting requests.
    pub fn enter_stopping(&self) {
        self.inner.stage.send_replace(Stage::Stopping);
    }

    /// Waits until a majority of every partition is connected.
    pub async fn until_connected(&self) {
        self.inner
            .components
            .mesh
            .until(|peers| self.unavailable_partitions(&self.layouts(), &self.connected_nodes(peers)).is_none())
            .await;
    }

    /// The incomplete multipart uploads, once they have been counted.
    pub fn uploads(&self) -> Option<UploadsStatus> {
        uploads::status(self.store(), self.now_ms())
    }

    /// The state of this node's webhook queues.
    pub fn webhooks(&self) -> Vec<WebhookStatus> {
        self.store().events().map_or_else(Vec::new, |events| events.status())
    }

    /// Sleeps on the node's clock.
    pub(crate) async fn sleep(&self, duration: Duration) {
        self.inner.components.env.clock.sleep(duration).await;
    }

    /// The time since the node started.
    pub(crate) fn uptime(&self) -> Duration {
        let now = self.inner.components.env.clock.monotonic();
        now.saturating_sub(self.inner.started)
    }

    /// Generates `N` random bytes in hexadecimal.
    pub(crate) fn random_hex<const N: usize>(&self) -> String {
        let mut random = [0; N];
        self.inner.components.env.random.fill(&mut random);
        hex(&random)
    }

    /// Milliseconds since the Unix epoch.
    pub fn now_ms(&self) -> u64 {
        self.inner.components.env.clock.wall_us() / 1000
    }

    /// A recent [`Survey`] of all nodes' replicas, or `None` if no survey has finished yet.
    pub(crate) async fn survey(&self) -> Option<Arc<Survey>> {
        self.survey_within(survey::HEALTH_CHECK_WAIT).await
    }

    /// This node's report on its own replicas.
    pub fn replica_report(&self) -> ReplicaReport {
        let coordinator = self.coordinator();
        let env = &self.inner.components.env;
        coordinator.replica.repairs().replica_report(env, &self.layouts())
    }

    /// Returns the cached survey if it is fresh, and otherwise waits up to `wait` for a new one. Load balancers and
    /// monitoring poll every node, and a survey queries all nodes, so a large cluster reuses it for longer.
    pub(crate) async fn survey_within(&self, wait: Duration) -> Option<Arc<Survey>> {
        let surveys = &self.inner.surveys;
        match surveys.fresh(self.survey_time(), self.layouts().newest()) {
            Some(survey) => Some(survey),
            None => surveys.newest(self.coordinator(), wait).await,
        }
    }

    /// The time at which the age of a survey is evaluated. In a large cluster, this time lies in the past, so that a
    /// survey counts as fresh for longer.
    pub(crate) fn survey_time(&self) -> Duration {
        let extra = survey::CACHE_TTL * (fanout::rotation_rounds(self.layouts().peer_count()) - 1);
        self.inner.components.env.clock.monotonic().saturating_sub(extra)
    }

    /// The partitions that cannot migrate because they have no reachable quorum, if there are any.
    pub fn stuck(&self) -> Option<Stuck> {
        let snapshot = self.layouts();
        let unavailable =
            self.unavailable_partitions(&snapshot, &self.connected_nodes(&self.inner.components.mesh.status()))?;
        let offline_nodes = unavailable.missing.iter().filter_map(|node| member(&snapshot, *node));
        Some(Stuck {
            partitions: unavailable.partitions as u64,
            of: snapshot.newest_layout().map_or(0, |newest| newest.assignment.len() as u64),
            offline: offline_nodes.map(NodeName::of).collect(),
        })
    }

    /// This node and its connected peers.
    pub(crate) fn connected_nodes(&self, peers: &[PeerStatus]) -> BTreeSet<PeerId> {
        let connected = peers.iter().filter(|peer| peer.is_connected()).map(|peer| peer.peer);
        connected.chain([self.inner.components.name.key]).collect_tree()
    }

    pub(crate) fn unavailable_partitions(
        &self,
        snapshot: &Arc<LayoutSnapshot>,
        connected: &BTreeSet<PeerId>,
    ) -> Option<UnavailablePartitions> {
        unavailable_among(&self.quorums(snapshot), snapshot, connected)
    }

    /// Returns the cached quorums, and recomputes them if the layout knowledge has changed.
    pub(crate) fn quorums(&self, snapshot: &Arc<LayoutSnapshot>) -> Arc<Quorums> {
        let mut cached = self.inner.quorums.lock();
        match &*cached {
            Some((cached_snapshot, quorums)) if Arc::ptr_eq(cached_snapshot, snapshot) => quorums.clone(),
            Some(_) | None => {
                let quorums = Arc::new(Quorums::of(&snapshot.peer.knowledge));
                *cached = Some((snapshot.clone(), quorums.clone()));
                quorums
            }
        }
    }

    /// The pairs of nodes that are connected through a relay.
    pub(crate) fn relayed_links(&self) -> Vec<RelayedLink> {
        self.inner.components.mesh.relayed_links()
    }

    /// Records how this node reaches each peer, until it stops.
    pub(crate) async fn track_routes(&self) {
        let components = &self.inner.components;
        let update = |_: &[PeerStatus]| {
            let links = self.relayed_links();
            let connected = self.connected_nodes(&components.mesh.status());
            let now = components.env.clock.monotonic();
            (self.inner.routes.lock()).update(components.name.key, &links, &connected, now);
            false
        };
        components.mesh.until(update).await;
    }

    /// The relays whose loss explains why some of these nodes are unreachable.
    pub(crate) fn lost_relays(&self, nodes: &[NodeStatus]) -> Vec<LostRelay> {
        self.inner.routes.lock().lost_relays(nodes)
    }

    /// The current layout knowledge.
    pub fn layouts(&self) -> Arc<LayoutSnapshot> {
        self.coordinator().layouts().now()
    }

    /// Whether a node is reachable. This node always is.
    pub fn is_connected(&self, key: PeerId) -> bool {
        let components = &self.inner.components;
        key == components.name.key || components.mesh.is_connected(key)
    }
}

/// Looks up a node in the newest layout that includes it.
pub(crate) fn member(snapshot: &LayoutSnapshot, node: NodeId) -> Option<&Member> {
    let mut layouts = snapshot.peer.knowledge.newest_first();
    layouts.find_map(|layout| layout.member(node))
}

/// The partitions that have no quorum among these nodes.
pub(crate) fn unavailable_among(
    quorums: &Quorums,
    snapshot: &LayoutSnapshot,
    nodes: &BTreeSet<PeerId>,
) -> Option<UnavailablePartitions> {
    quorums.find_unavailable(|node| member(snapshot, node).is_some_and(|member| nodes.contains(&PeerId(member.key))))
}
