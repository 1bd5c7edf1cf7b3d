//! Assembles a complete node: storage, replica, peer connections, coordinator, object store, S3 server and admin API.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpListener;
use tokio_util::sync::{CancellationToken, DropGuard};
use trellis_admin::metrics::{self, Metrics};
use trellis_admin::{
    self as admin, AdminContext, AdminServer, Disks, MeasuredDirectories, NodeComponents, SocketError,
};
use trellis_cluster::events::EventsError;
use trellis_cluster::folder::{NodeDirectory, NodeDirectoryError, NodeName, check_rows};
use trellis_cluster::peers::active_layouts::needed_by_layouts;
use trellis_cluster::trace::{TraceFiles, TraceSettings};
use trellis_cluster::{self as cluster, Coordinator, LayoutsError, PeerLogs, Replica, ReplicaService};
use trellis_config::membership::discovery::Announcer;
use trellis_config::membership::joining::Invitations;
use trellis_config::membership::{Hint, Membership, MembershipConfig};
use trellis_config::shared::{ListenAddresses, SharedSettings};
use trellis_env::advice::advice;
use trellis_env::{Boxed, Env, audit, seeded};
use trellis_link::{ClusterSecret, Keychain, Mesh, MeshConfig, Network};
use trellis_s3api::budget;
use trellis_s3api::settings::lifecycle::DAY_MS;
use trellis_spec::layout::Layout;
use trellis_spec::quorum::NodeId;
use trellis_storage::{BlockFiles, BlockSetup, Compression, DiskRows, DiskWatch, OpenError, OpenReport, RowsError};
use trellis_store::assembly::{AssembledNode, NodeBuilder, NodeParts};
use trellis_store::{ClusterStore, SecretEvidence, SecretWrapping};

pub use super::listening::listen;
use crate::front::{self, Ports, ServerTask};
use crate::keychain_file::KeychainFile;
use crate::provisional::Provisional;
use crate::secret_check::{UnrecordedSecret, check_fingerprint};
use crate::{keychain_restore, listening};
pub use trellis_admin::metrics::MetricsPort;
pub use trellis_config::settings::Settings;

/// 1 January 2025. A clock that shows an earlier time has never been set.
const CLOCK_MIN_US: u64 = 1_735_689_600_000_000;

/// Everything that a node needs to start.
pub struct Setup {
    /// The data directory.
    pub directory: NodeDirectory,
    /// The initial layout of the cluster.
    pub layout: Layout,
    /// The seed addresses from which peers are discovered. They may include this node.
    pub addresses: Vec<Hint>,
    /// The address that peers should connect to, if it differs from the one that they would infer.
    pub advertise: Option<String>,
    /// The secret that all nodes of the cluster share.
    pub cluster_secret: ClusterSecret,
    /// The listener for peer connections.
    pub link: TcpListener,
    /// The listeners for clients.
    pub s3: Ports,
    /// The listener for Prometheus, if metrics are enabled.
    pub metrics: Option<MetricsPort>,
    /// The limits and other settings.
    pub settings: Settings,
    /// The settings that new nodes inherit, and that peers compare.
    pub shared_settings: SharedSettings,
    /// The listen addresses that peers remember for this node's replacement.
    pub listen_addresses: ListenAddresses,
}

/// Why a node did not start. Its stored data is unchanged.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The data directory cannot be used.
    #[error(transparent)]
    Directory(#[from] NodeDirectoryError),
    /// The row store or the block files cannot be opened.
    #[error(transparent)]
    Storage(#[from] OpenError),
    /// The layouts in the row store cannot be used.
    #[error(transparent)]
    Layouts(#[from] LayoutsError),
    /// Event notifications cannot be set up.
    #[error(transparent)]
    Events(#[from] EventsError),
    /// The admin API cannot be served.
    #[error(transparent)]
    Admin(#[from] SocketError),
    /// The layout lists this node's key with another disk ID.
    #[error(
        "the layout lists this node's key with a different disk ID than that of its data directory ({0}), so the \
         directory does not contain the node's original data. A node that lost its data cannot resume its role. If \
         the disk is not mounted, mount it; if the data is lost, create a new node with `trellis node init` in a \
         new directory, and keep this one. If the ID was mistyped, correct it to the one shown here"
    )]
    OtherDisk(Box<NodeName>),
    /// The address of the peer listener cannot be determined.
    #[error("cannot determine the address of the peer listener: {0}")]
    Address(std::io::Error),
    /// The trace cannot be written.
    #[error("cannot write a trace to {directory}: {source}{}", advice(source))]
    Trace {
        /// The trace directory.
        directory: PathBuf,
        /// The I/O error.
        source: std::io::Error,
    },
    /// The thread that monitors the block directories cannot be started.
    #[error("cannot start a thread: {0}")]
    Thread(std::io::Error),
    /// The clock was never set.
    #[error("the system clock shows a time before 2025; set the clock, or wait for time synchronisation")]
    Clock,
    /// An address cannot be listened on.
    #[error("cannot listen on {address} for {purpose}: {source}; {}", listening::advice(source))]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The purpose of the listener, such as `S3`.
        purpose: &'static str,
        /// The I/O error.
        source: std::io::Error,
    },
}

/// A running node. Dropping it stops it as a crash would.
pub struct Node {
    context: AdminContext,
    mesh: Arc<Mesh>,
    rows: Arc<DiskRows>,
    server: ServerTask,
    stop: DropGuard,
    admin: AdminServer,
    trace: Option<TraceFiles>,
    _watch: DiskWatch,
    /// Declared last, so that the lock on the data directory is released last.
    data_dir: NodeDirectory,
}

impl Node {
    /// Opens the node's storage and starts serving. The node reports itself as not ready until [`Node::mark_ready`] is
    /// called.
    pub fn start(env: &Env, setup: Setup) -> Result<Self, StartError> {
        let Setup {
            directory: data_dir,
            layout,
            addresses,
            advertise,
            cluster_secret,
            link: peer_listener,
            s3: ports,
            metrics,
            mut settings,
            shared_settings,
            listen_addresses,
        } = setup;
        seeded::log_selected_bug();
        let name = data_dir.name();
        check(env.clock.wall_us(), &name, &layout)?;
        if layout.members.iter().all(|member| member.key != name.key.0) {
            tracing::info!(id = %name, "the initial layout does not include this node");
        }
        let Storage { rows, open_report, blocks, provisional, unrecorded_secret } =
            Storage::open(env, &data_dir, &layout, &cluster_secret, &settings)?;
        let data_path = data_dir.directory.path();
        let status_interval = Duration::from_millis(settings.limits.status_interval_ms);
        let limits = &settings.limits;
        budget::share_buffer_memory((limits.blocks_in_flight_bytes).saturating_add(limits.download_ahead_bytes));
        let cluster_id = layout.hash();
        let parts = NodeParts {
            id: name.id(),
            key: name.key,
            layout,
            rows: rows.clone(),
            opened: open_report,
            blocks: blocks.clone(),
            peer_logs: Arc::new(PeerLogs::load(data_dir.peers()).map_err(NodeDirectoryError::from)?.into()),
            limits: settings.limits,
        };
        let builder = NodeBuilder::open(env, parts)?;
        let bandwidth = &settings.bandwidth;
        builder.replica().bandwidth.configure(bandwidth.background_bytes_per_s);
        let disk_percent = u8::try_from(bandwidth.background_disk_percent).unwrap_or(u8::MAX);
        builder.replica().repairs().disk_share.configure(disk_percent);
        let keychain_file =
            KeychainFile { env: env.clone(), data_dir: data_path.to_owned(), configured: cluster_secret };
        let Secrets { keychain, wrapping, unverified } =
            Secrets::open(keychain_file, &rows, builder.replica(), unrecorded_secret)?;
        let trace = start_trace(env, name.id(), settings.trace.as_ref())?;
        let recorder = trace.as_ref().map(TraceFiles::recorder);
        let disks = Disks {
            rows: rows.clone(),
            blocks: blocks.clone(),
            data: data_path.to_owned(),
            min_free_bytes: settings.rows.min_free_bytes,
        };
        let disks = admin::DiskMonitor::new(env, disks);
        let region = settings.front.reported_region().to_owned();
        let builder = builder
            .with_recorder(recorder)
            .with_disks(disks.reporter())
            .with_webhooks(settings.webhooks.clone(), region.clone())
            .with_lifecycle_day(settings.lifecycle_day_ms.unwrap_or(DAY_MS));
        let membership_config = MembershipConfig {
            name,
            listen: peer_listener.local_addr().map_err(StartError::Address)?,
            advertise,
            configured: addresses,
            file: data_dir.contacts(),
            shared_settings,
            listen_addresses,
        };
        let membership = Membership::open(env.clone(), membership_config);
        let invitations = Invitations::open(
            env.clone(),
            data_path.to_owned(),
            name,
            keychain.clone(),
            region,
            builder.replica().layouts().clone(),
        );
        let attach = |service: ReplicaService| {
            let config = MeshConfig {
                env: env.clone(),
                identity: data_dir.identity.clone(),
                keychain,
                cluster: cluster_id,
                listener: peer_listener,
                peers: membership.peers(),
                service: membership.wrap_service(Arc::new(service)),
                host: Some(Announcer::new(invitations.clone(), membership.clone())),
                timing: settings.timing,
            };
            let mesh = Mesh::start(config);
            (mesh.clone() as Arc<dyn Network>, mesh)
        };
        let (node, mesh) = builder.connect(wrapping, attach)?;
        let peer_trust = node.trust.clone();
        let coordinator = node.coordinator.clone();
        let store = node.store.clone();
        coordinator.uplink.set_deduplicates(bandwidth.deduplicate_uploads);
        coordinator.uplink.set_compresses(settings.blocks.compression != Compression::None);
        let watch = watch_block_directories(&blocks, &coordinator)?;
        let stop = CancellationToken::new();
        if let Some(guard) = provisional.map(|provisional| provisional.guard(env, &mesh, &peer_trust)) {
            spawn_worker(env, "provisional", &stop, guard);
        }
        for (name, worker) in node.workers(Arc::new(|_| {})) {
            spawn_worker(env, name, &stop, worker);
        }
        spawn_worker(env, "probes", &stop, disks.clone().probe_on_request(coordinator.clone()));
        spawn_worker(env, "disks", &stop, disks.run());
        spawn_membership_workers(env, &stop, node, &membership, &mesh, name, status_interval);
        if let Some(secret) = unverified {
            spawn_worker(env, "secret", &stop, secret.verify_later(env.clone(), store.clone()));
        }
        let components = NodeComponents {
            env: env.clone(),
            store: store.clone(),
            mesh: mesh.clone(),
            rows: rows.clone(),
            blocks,
            standing: peer_trust,
            opened: open_report,
            coordinator,
            membership,
            invitations,
            name,
            directories: row_store_directories(&data_dir),
            data_dir: data_path.to_owned(),
            min_free_bytes: settings.rows.min_free_bytes,
            console: ports.admin.as_ref().map(|admin| admin.url.clone()),
            s3: settings.public_url.unwrap_or_else(|| ports.https.as_ref().unwrap_or(&ports.s3).url()),
            endpoints: ports.endpoints(settings.front.reported_region()),
            website_url: ports.website_url(),
            certificates: ports.certificates.clone(),
        };
        let context = AdminContext::new(components);
        spawn_admin_workers(env, &stop, &context);
        let admin = admin::serve(env, data_path, context.clone())?;
        let request_metrics = Metrics::new(settings.front.rates.clone());
        if let Some(port) = metrics {
            let serving = metrics::serve(env.clone(), port, request_metrics.clone(), context.clone());
            spawn_worker(env, "metrics", &stop, serving);
        }
        settings.front.webhooks = settings.webhooks.iter().map(|webhook| webhook.name.clone()).collect();
        let front = front::configure(settings.front, env, &context, request_metrics);
        let server = front::open(store, front, &context, ports, stop.child_token());
        Ok(Node { context, mesh, rows, server, stop: stop.drop_guard(), admin, trace, _watch: watch, data_dir })
    }

    /// The node's object store.
    pub fn store(&self) -> &ClusterStore {
        self.context.store()
    }

    /// The state that the admin API reports and operates on.
    pub fn admin_context(&self) -> &AdminContext {
        &self.context
    }

    /// Marks the node as ready. From now on, `/health` reports the health of the cluster.
    pub fn mark_ready(&self) {
        self.context.enter_serving();
    }

    /// Waits until the row store has failed. The node then serves nothing until it is restarted.
    pub fn failure(&self) -> impl Future<Output = RowsError> + use<> {
        let rows = self.rows.clone();
        async move { rows.failure().await }
    }

    /// Stops accepting requests, waits for those in flight, and closes the storage.
    pub async fn stop(self) {
        self.context.enter_stopping();
        self.server.close().await;
        drop(self.stop);
        drop(self.admin);
        self.mesh.close().await;
        let rows = self.rows;
        let trace = self.trace;
        let clock = self.context.coordinator().replica.peer_trust().map(|trust| trust.clock().clone());
        let close = move || {
            clock.iter().for_each(|clock| clock.record_at_shutdown(rows.as_ref()));
            let closed = rows.close();
            // Close the trace only once no row can change, and only if all rows are durable. Otherwise the next run of
            // the node may start from an earlier state than the trace records.
            if closed.is_ok() {
                trace.into_iter().for_each(TraceFiles::close);
            }
            closed
        };
        match tokio::task::spawn_blocking(close).await {
            Ok(Ok(())) => tracing::info!("stopped"),
            Ok(Err(error)) => log_unclean_close(&error),
            Err(error) => tracing::error!(%error, "failed to close the row store"),
        }
        drop(self.data_dir);
    }
}

/// The opened stores of a node, and the records that were read from its data directory before them.
struct Storage {
    rows: Arc<DiskRows>,
    open_report: OpenReport,
    blocks: Arc<BlockFiles>,
    provisional: Option<Provisional>,
    unrecorded_secret: Option<UnrecordedSecret>,
}

impl Storage {
    fn open(
        env: &Env,
        data_dir: &NodeDirectory,
        layout: &Layout,
        cluster_secret: &ClusterSecret,
        settings: &Settings,
    ) -> Result<Self, StartError> {
        let name = data_dir.name();
        if !data_dir.log().exists() {
            DiskRows::check_space_for_new_store(data_dir.directory.path(), &settings.rows)?;
        }
        data_dir.record_first_layout(&layout.hash())?;
        let storage_dir = &data_dir.directory;
        check_rows(storage_dir.path())?;
        // Set if this node was created unattended, perhaps only because the real node's disk was not mounted.
        let provisional = Provisional::load(storage_dir.path())?;
        let unrecorded_secret = check_fingerprint(storage_dir.path(), cluster_secret)?;
        let (rows, open_report) = DiskRows::open(storage_dir, settings.rows.clone(), env.random.clone())?;
        data_dir.mark_rows_created()?;
        let rows = Arc::new(rows);
        let blocks = BlockSetup {
            node: name.disk,
            directories: settings.block_dirs.clone(),
            min_free_bytes: settings.rows.min_free_bytes,
            config: settings.blocks.clone(),
        };
        let blocks = Arc::new(BlockFiles::open(storage_dir, &blocks, env.random.as_ref())?);
        tracing::info!(
            id = %name,
            start = open_report.start_counter,
            commits = open_report.commit_counter,
            "storage opened"
        );
        audit::log_queued(storage_dir.path());
        Ok(Storage { rows, open_report, blocks, provisional, unrecorded_secret })
    }
}

/// The cluster secret of a node, with its earlier generations.
struct Secrets {
    keychain: Arc<Keychain>,
    wrapping: SecretWrapping,
    /// The secret, if neither a fingerprint nor this node's rows show that it is the right one.
    unverified: Option<UnrecordedSecret>,
}

impl Secrets {
    fn open(
        file: KeychainFile,
        rows: &Arc<DiskRows>,
        replica: &Replica,
        unrecorded: Option<UnrecordedSecret>,
    ) -> Result<Self, StartError> {
        keychain_restore::run(&file, rows, replica).inspect_err(|_| drop(rows.close()))?;
        let keychain = file.open(rows).map_err(NodeDirectoryError::from)?;
        let wrapping = SecretWrapping::with_keychain(keychain.clone());
        let verified = unrecorded.map(|secret| secret.verify(SecretEvidence::local(replica, &wrapping)));
        let unverified = verified.transpose().inspect_err(|_| drop(rows.close()))?.flatten();
        Ok(Secrets { keychain, wrapping, unverified })
    }
}

/// Starts the workers that find the other nodes, and that follow this node's place among them.
fn spawn_membership_workers(
    env: &Env,
    stop: &CancellationToken,
    node: AssembledNode,
    membership: &Arc<Membership>,
    mesh: &Arc<Mesh>,
    name: NodeName,
    status_interval: Duration,
) {
    let peer_trust = node.trust.clone();
    let coordinator = node.coordinator.clone();
    let removal_log = admin::log_removal(env.clone(), peer_trust.clone(), coordinator.layouts().clone(), name);
    spawn_worker(env, "removal", stop, removal_log);
    let needed_peers = needed_by_layouts(coordinator.layouts().clone());
    let discovering = membership.clone().run(mesh.clone(), status_interval, needed_peers, discovery_callback(node));
    spawn_worker(env, "membership", stop, discovering);
    let withdrawal = membership.clone().yield_to_real_node(mesh.clone(), peer_trust.clone());
    spawn_worker(env, "withdrawal", stop, withdrawal);
    let watching = membership.clone().watch_connections(mesh.clone());
    spawn_worker(env, "connections", stop, watching);
    let exchange = membership.clone().exchange_settings(mesh.clone());
    spawn_worker(env, "settings", stop, exchange);
}

/// Starts the workers that act through the admin API's view of the node.
fn spawn_admin_workers(env: &Env, stop: &CancellationToken, context: &AdminContext) {
    spawn_worker(env, "warnings", stop, admin::log_warnings(context.clone()));
    spawn_worker(env, "notify", stop, admin::notify::run(context.clone()));
    spawn_worker(env, "join", stop, admin::layout::join::run(context.clone()));
    spawn_worker(env, "providers", stop, context.identity().clone().refresh_providers());
}

/// Starts writing a trace, if one is configured.
fn start_trace(env: &Env, node: NodeId, settings: Option<&TraceSettings>) -> Result<Option<TraceFiles>, StartError> {
    let Some(settings) = settings else { return Ok(None) };
    let files = TraceFiles::start(node, env.random_u64(), settings);
    files.map(Some).map_err(|source| StartError::Trace { directory: settings.directory.clone(), source })
}

/// Runs a background task until the node stops.
fn spawn_worker(
    env: &Env,
    name: &'static str,
    stop: &CancellationToken,
    work: impl Future<Output = ()> + Send + 'static,
) {
    let stop = stop.clone();
    let work: Boxed<'static, ()> = Box::pin(work);
    let task = async move {
        // Workers can be cancelled at any point without losing data.
        let _ = stop.run_until_cancelled(work).await;
    };
    env.spawner.spawn(name, Box::pin(task));
}

fn log_unclean_close(error: &RowsError) {
    tracing::error!(%error, "the row store did not close cleanly; it will recover at the next start");
}

/// Checks that the clock has been set, and that the layout does not list this node's key with another disk ID.
pub(crate) fn check(wall_us: u64, name: &NodeName, layout: &Layout) -> Result<(), StartError> {
    if wall_us < CLOCK_MIN_US {
        return Err(StartError::Clock);
    }
    match layout.members.iter().find(|member| member.key == name.key.0) {
        Some(member) if member.disk != name.disk => Err(StartError::OtherDisk(Box::new(*name))),
        Some(_) | None => Ok(()),
    }
}

/// Returns a callback that passes the nodes which the membership has discovered to the node.
fn discovery_callback(node: AssembledNode) -> impl Fn(&[NodeName]) {
    move |names| node.meet(&names.iter().map(|name| (name.id(), name.key)).collect::<Vec<_>>())
}

/// Monitors the block directories. When a disk disappears, its blocks are rechecked, so that they can be copied from
/// other nodes.
fn watch_block_directories(blocks: &BlockFiles, coordinator: &Arc<Coordinator>) -> Result<DiskWatch, StartError> {
    let coordinator = Arc::downgrade(coordinator);
    let on_change = move || {
        if let Some(coordinator) = coordinator.upgrade() {
            cluster::recheck_blocks(&coordinator.replica);
        }
    };
    blocks.watch(on_change).map_err(StartError::Thread)
}

fn row_store_directories(data_dir: &NodeDirectory) -> MeasuredDirectories {
    MeasuredDirectories { log: data_dir.log(), index: data_dir.rows().join("index") }
}
