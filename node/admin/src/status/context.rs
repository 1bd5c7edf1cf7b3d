//! [`AdminContext`], through which the admin API, `/health` and the metrics access a running node.
//!
//! A *survey* queries every node for the state of its replicas. The *layout knowledge* is the set of layouts that this
//! node knows, with the progress of the migrations between them.

pub(crate) mod endpoints;
mod replacement;
pub(crate) mod report;
mod response;
mod revocation;
pub(crate) mod serving;
pub(crate) mod simulated;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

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
use trellis_s3api::front::Health;
use trellis_s3api::object::hex;
use trellis_s3api::tls::Certificates;
use trellis_spec::layout::{LayoutVersion, Member};
use trellis_spec::quorum::NodeId;
use trellis_storage::{BlockFiles, DiskRows, OpenReport};
use trellis_store::ClusterStore;
use trellis_store::access::keys::AccessKeys;
use trellis_store::buckets::Buckets;

use super::health::{Quorums, UnavailablePartitions};
use super::local::setup_variables::SetupVariables;
use super::local::warnings::{
    HostMount, corrupt_rows, duplicate_node_warning, missing_objects, older_node, paused_lifecycles,
};
use super::local::{clock, descriptors};
use super::peers::nodes::nodes;
use super::peers::relays::{LostRelay, Routes};
use super::peers::{connections, settings};
use super::redundancy::survey::{self, Survey, Surveys};
use super::redundancy::transition::Stuck;
use super::storage::StorageMonitor;
use super::uploads::{self, UploadsStatus};
use super::verdict::problem::{Problem, ProblemCode};
use super::{HealthState, HealthStatus, NodeStatus};
use crate::{BackupReport, Endpoints};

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
enum Stage {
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
    inner: Arc<Inner>,
}

struct Inner {
    components: NodeComponents,
    identity: Identity,
    /// The cached quorums, and the layout knowledge from which they were computed.
    quorums: Mutex<Option<(Arc<LayoutSnapshot>, Arc<Quorums>)>>,
    started: Duration,
    stage: watch::Sender<Stage>,
    /// Serialises access to the file of staged layout changes.
    staging: Mutex<()>,
    surveys: Arc<Surveys>,
    storage: StorageMonitor,
    mounted: HostMount,
    setup_variables: Mutex<SetupVariables>,
    revocation: revocation::RevocationState,
    probes: serving::ProbeState,
    routes: Mutex<Routes>,
    /// The records of backups when they were last read.
    backups: Mutex<Option<Vec<BackupReport>>>,
    /// The open roles when they were last read.
    open_roles: Mutex<Vec<OpenRole>>,
    /// The layout that was last examined, and its problems.
    layout_problems: Mutex<(LayoutVersion, Vec<Problem>)>,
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

    /// The conditions on this node that need an operator's attention.
    pub async fn warnings(&self) -> Vec<String> {
        self.logged_problems().await.iter().map(Problem::message).collect()
    }

    /// The problems that this node detects without a request to its peers, and that no other task logs.
    async fn logged_problems(&self) -> Vec<Problem> {
        let components = &self.inner.components;
        let coordinator = self.coordinator();
        let membership = &components.membership;
        let repairs = coordinator.replica.repairs();
        let mounted = self.inner.mounted;
        let data_dir = components.data_dir.clone();
        let check = move || (mounted.warning(&data_dir), descriptors::warning());
        let (mount, descriptors) = tokio::task::spawn_blocking(check).await.unwrap_or_default();
        let duplicate = membership.duplicate().map(|other| duplicate_node_warning(&other, &membership.own_contact()));
        let clock = clock::warning(coordinator.replica.dates().trust, components.env.clock.wall_us());
        let mut problems = settings::problems(self);
        problems.extend(duplicate);
        problems.extend(connections::warnings(self));
        problems.extend(self.removed_node_warnings());
        problems.extend(clock);
        problems.extend(components.mesh.older_peers().into_iter().map(older_node));
        problems.extend(paused_lifecycles(&components.store.buckets.paused_lifecycles()));
        problems.extend(missing_objects(coordinator.recovery.losses()));
        problems.extend(mount);
        problems.extend(descriptors);
        problems.extend(self.inner.setup_variables.lock().problems(self));
        problems.extend(corrupt_rows(&repairs.corrupt.get()));
        problems.extend(repairs.recovery.report().map(|report| {
            let action = "keep all nodes running until this has finished";
            Problem::new(ProblemCode::Reconciling, report.to_string(), action)
        }));
        problems
    }

    /// Sleeps on the node's clock.
    pub(super) async fn sleep(&self, duration: Duration) {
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
    fn survey_time(&self) -> Duration {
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
    fn connected_nodes(&self, peers: &[PeerStatus]) -> BTreeSet<PeerId> {
        let connected = peers.iter().filter(|peer| peer.is_connected()).map(|peer| peer.peer);
        connected.chain([self.inner.components.name.key]).collect_tree()
    }

    fn unavailable_partitions(
        &self,
        snapshot: &Arc<LayoutSnapshot>,
        connected: &BTreeSet<PeerId>,
    ) -> Option<UnavailablePartitions> {
        unavailable_among(&self.quorums(snapshot), snapshot, connected)
    }

    /// Returns the cached quorums, and recomputes them if the layout knowledge has changed.
    fn quorums(&self, snapshot: &Arc<LayoutSnapshot>) -> Arc<Quorums> {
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

    /// All nodes of the newest layout, and all other known nodes.
    pub fn nodes(&self) -> Vec<NodeStatus> {
        let components = &self.inner.components;
        self.mark_revoked(nodes(
            &self.layouts().peer.knowledge,
            &components.membership.known_peers(),
            &components.membership.own_contact(),
            &components.mesh.status(),
        ))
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
fn member(snapshot: &LayoutSnapshot, node: NodeId) -> Option<&Member> {
    let mut layouts = snapshot.peer.knowledge.newest_first();
    layouts.find_map(|layout| layout.member(node))
}

/// The partitions that have no quorum among these nodes.
fn unavailable_among(
    quorums: &Quorums,
    snapshot: &LayoutSnapshot,
    nodes: &BTreeSet<PeerId>,
) -> Option<UnavailablePartitions> {
    quorums.find_unavailable(|node| member(snapshot, node).is_some_and(|member| nodes.contains(&PeerId(member.key))))
}

fn health_status(health: Health) -> HealthStatus {
    let (state, reason) = match health {
        Health::Well(reason) => (HealthState::Well, reason),
        Health::Unwell(reason) => (HealthState::Unwell, reason),
    };
    let reason = reason.trim_end().to_owned();
    HealthStatus { state, reason }
}
