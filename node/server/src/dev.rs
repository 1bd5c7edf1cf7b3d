//! `trellis dev`: a cluster in one process, for evaluation and tests.
//!
//! Storage and peer connections are real: every node has its own data directory, key and sockets.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::future::select_all;
use serde_json::json;
use tokio::net::TcpListener;
use trellis_cluster::folder::{NodeDirectory, NodeDirectoryError, check_may_generate_secret, check_no_node};
use trellis_config::membership::Hint;
use trellis_config::shared::{ListenAddresses, SharedSettings};
use trellis_config::variables::Variables;
use trellis_config::{ADMIN_PORT, AdminListen, ConfigError, K2V_ENDPOINTS_FILE, credentials, partitions};
use trellis_env::secret_file::{self, SecretFileError};
use trellis_env::{Env, audit};
use trellis_link::ClusterSecret;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::hex;
use trellis_s3api::port::Port;
use trellis_s3api::store::ObjectStore;
use trellis_s3api::tls::{Certificates, UnusableCertificate};
use trellis_spec::layout::assign::AssignError;
use trellis_spec::layout::{Layout, Member, initial};
use trellis_storage::RowsError;
use trellis_store::{KeyError, NewKey, Provenance};

use crate::certificate::certificate;
use crate::dev_space::{self, DiskFull};
use crate::doubtful_variables;
use crate::first_start::{Deferred, FIRST_KEY_RIGHTS, FirstStart};
use crate::front::{AdminPort, Ports, local_address, url};
use crate::node::{Node, Settings, Setup, StartError, listen};

/// The maximum number of nodes in one process.
pub const NODES_MAX: u16 = 32;
/// The replication factor, if there are enough nodes.
const REPLICATION_FACTOR: u8 = 3;
/// The nominal capacity of each node in the layout.
const CAPACITY_BYTES: u64 = 1 << 40;
/// How long the nodes of one process may take to connect.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The default S3 port of the first node.
pub const S3_PORT: u16 = 3900;
/// The default K2V port of the first node, above the S3 ports of [`NODES_MAX`] nodes.
const K2V_PORT: u16 = 3940;

const NODES_FILE: &str = "nodes";
const PARTITIONS_FILE: &str = "partitions";
const SECRET_FILE: &str = "cluster.secret";
const CREDENTIALS_FILE: &str = "credentials.env";
const ENDPOINTS_FILE: &str = "endpoints.txt";

/// The command-line options of a development cluster.
#[derive(Debug, Clone)]
pub struct DevOptions {
    /// The number of nodes. `None` keeps the existing number, which is 1 for a new cluster.
    pub nodes: Option<u16>,
    /// The number of partitions. `None` keeps the existing number, or selects the default for a new cluster.
    pub partitions: Option<u32>,
    /// The directory for all data.
    pub data: PathBuf,
    /// The S3 address of the first node. The other nodes use the following ports.
    pub s3: SocketAddr,
    /// The K2V address of the first node. `None` selects the default.
    pub k2v: Option<SocketAddr>,
    /// The website address of the first node, if websites are served.
    pub website: Option<SocketAddr>,
    /// The console address of the first node. `None` selects the default port if S3 uses its default port, and
    /// otherwise any free port.
    pub admin: Option<AdminListen>,
    /// Whether clients connect with TLS.
    pub tls: bool,
}

/// Why the cluster did not start.
#[derive(Debug, thiserror::Error)]
pub enum DevError {
    /// A node did not start.
    #[error(transparent)]
    Start(#[from] StartError),
    /// A file could not be read or written.
    #[error(transparent)]
    File(#[from] SecretFileError),
    /// The directory was created with another number of nodes.
    #[error(
        "{directory} contains a cluster of {found} nodes; start it without --nodes, or choose another directory with \
         --data"
    )]
    Nodes {
        /// The data directory.
        directory: PathBuf,
        /// The number of its nodes.
        found: u16,
    },
    /// The directory was created with another number of partitions.
    #[error(
        "{directory} contains a cluster with {found} partitions, which cannot be changed; start it without --partitions, \
         or choose another directory with --data"
    )]
    Partitions {
        /// The data directory.
        directory: PathBuf,
        /// The number of its partitions.
        found: u32,
    },
    /// No layout can be computed for this number of nodes.
    #[error("cannot create a cluster of {nodes} nodes: {error}; --nodes accepts 1 to {NODES_MAX}")]
    Layout {
        /// The requested number of nodes.
        nodes: u16,
        /// The cause.
        error: AssignError,
    },
    /// The consecutive S3 ports would exceed 65535.
    #[error("{nodes} nodes need {nodes} consecutive ports starting at {first}; choose a lower port with --s3")]
    Ports {
        /// The requested number of nodes.
        nodes: u16,
        /// The first port.
        first: u16,
    },
    /// The nodes did not connect to each other in time.
    #[error("the nodes did not connect to each other over the loopback interface within {CONNECT_TIMEOUT:?}")]
    NotConnected,
    /// The access key could not be looked up.
    #[error("cannot look up the access key: {0}")]
    Lookup(#[from] StoreError),
    /// The certificate could not be generated.
    #[error("cannot generate the certificate: {0}")]
    Making(#[from] rcgen::Error),
    /// The certificate cannot be used.
    #[error(transparent)]
    Certificate(#[from] UnusableCertificate),
    /// The access key could not be created.
    #[error("cannot create the access key: {0}")]
    Key(#[from] KeyError),
    /// An environment variable is invalid.
    #[error(transparent)]
    Variable(#[from] ConfigError),
    /// A bucket of `TRELLIS_BUCKETS` could not be created.
    #[error("cannot create the buckets of TRELLIS_BUCKETS: {0}")]
    Buckets(StoreError),
    /// A new cluster would have no space for objects.
    #[error(transparent)]
    DiskFull(#[from] DiskFull),
}

/// A running development cluster.
pub struct DevCluster {
    nodes: Vec<Node>,
    /// One S3 URL per node.
    pub endpoints: Vec<String>,
    /// One K2V URL per node.
    pub k2v_endpoints: Vec<String>,
    /// The URL of websites, in which a bucket takes the place of `BUCKET`.
    pub websites: Option<String>,
    /// The URL of the console and the admin API.
    pub console: Option<String>,
    /// The path of `credentials.env`.
    pub credentials: PathBuf,
    /// Whether the disk had space for objects at the start. An existing cluster also starts without, so that its objects
    /// can be read and deleted.
    pub space: Result<(), DiskFull>,
}

impl DevCluster {
    /// Starts all nodes. The first start generates the node keys, the cluster secret and an access key.
    pub async fn start(env: &Env, options: &DevOptions, settings: &Settings) -> Result<Self, DevError> {
        let variables = Variables::from_environment();
        let warnings = doubtful_variables::check(&variables, &options.data.join("node-1"))?;
        warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
        let first_start = FirstStart::from_variables(&variables)?;
        let data_dirs = open_data_dirs(env, options)?;
        let cluster_secret = cluster_secret(env, &options.data, &data_dirs)?;
        let partitions = partition_count(&options.data, options.partitions, data_dirs.len())?;
        let layout = layout(&data_dirs, partitions)?;
        let files = options.tls.then(|| certificate(&options.data)).transpose()?;
        let authority = files.as_ref().map(|files| files.certificate.clone());
        let certificates = files.map(|files| Certificates::load(vec![files])).transpose()?;
        let scheme = if options.tls { "https" } else { "http" };
        let mut websites = match options.website {
            Some(address) => Some(listen(address, "websites").await?),
            None => None,
        };
        // Many clients reject a wildcard certificate directly below a top-level domain.
        let domain = if options.tls { "s3.localhost" } else { "localhost" };
        let website_url =
            websites.as_ref().map(|listener| format!("{scheme}://BUCKET.{domain}:{}", local_address(listener).port()));
        let (peer_listeners, s3_listeners) = listen_all(options.s3, data_dirs.len()).await?;
        let admin = listen_for_admin(options).await?;
        let k2v = listen_for_k2v(options.s3, options.k2v, data_dirs.len()).await?;
        let k2v_endpoints = k2v.iter().map(|listener| url(scheme, listener)).collect();
        let mut admin = admin.map(|listener| AdminPort::new(listener, certificates.clone()));
        let console = admin.as_ref().map(|admin| admin.url.clone());
        // The numbers of partitions and nodes are written only now, so that a rejected or interrupted first start can
        // be retried with other numbers.
        secret_file::write_public(&options.data.join(PARTITIONS_FILE), &format!("{partitions}\n"))?;
        secret_file::write_public(&options.data.join(NODES_FILE), &nodes_text(data_dirs.len()))?;
        let hint = |(data_dir, peer_listener): (&NodeDirectory, &TcpListener)| Hint {
            name: data_dir.name(),
            address: local_address(peer_listener).to_string(),
        };
        let addresses: Vec<Hint> = data_dirs.iter().zip(&peer_listeners).map(hint).collect();
        let endpoints = s3_listeners.iter().map(|listener| url(scheme, listener)).collect();
        let mut nodes = Vec::new();
        for (((data_dir, peer_listener), s3), k2v) in
            data_dirs.into_iter().zip(peer_listeners).zip(s3_listeners).zip(k2v)
        {
            let setup = Setup {
                directory: data_dir,
                layout: layout.clone(),
                addresses: addresses.clone(),
                advertise: None,
                cluster_secret: cluster_secret.clone(),
                link: peer_listener,
                s3: Ports {
                    s3: Port::new(s3, certificates.clone()),
                    https: None,
                    k2v: Some(Port::new(k2v, certificates.clone())),
                    websites: websites.take().map(|listener| Port::new(listener, certificates.clone())),
                    admin: admin.take(),
                    domain: None,
                    certificates: certificates.clone(),
                },
                metrics: None,
                settings: settings.clone(),
                shared_settings: SharedSettings::of_runtime(settings),
                listen_addresses: ListenAddresses::default(),
            };
            nodes.push(Node::start(env, setup)?);
        }
        let cluster = DevCluster {
            nodes,
            endpoints,
            k2v_endpoints,
            websites: website_url,
            console,
            credentials: options.data.join(CREDENTIALS_FILE),
            space: dev_space::check(&options.data, &settings.rows),
        };
        if !cluster.credentials.exists() {
            cluster.space.clone()?;
        }
        cluster.become_ready(env, options, &first_start, &settings.front.region, authority.as_deref()).await?;
        Ok(cluster)
    }

    /// The number of nodes.
    pub fn len(&self) -> usize {
        self.nodes.len()
    }

    /// Whether the cluster has no nodes.
    pub fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }

    /// Stops the nodes gracefully, one after another.
    pub async fn stop(self) {
        for node in self.nodes {
            node.stop().await;
        }
    }

    /// Waits until the row store of any node has failed.
    pub fn failure(&self) -> impl Future<Output = RowsError> + use<> {
        let first_failure = select_all(self.nodes.iter().map(|node| Box::pin(node.failure())));
        async move { first_failure.await.0 }
    }

    /// Marks the nodes as ready once they are connected and `credentials.env` contains a valid key.
    async fn become_ready(
        &self,
        env: &Env,
        options: &DevOptions,
        first_start: &FirstStart,
        region: &str,
        authority: Option<&Path>,
    ) -> Result<(), DevError> {
        for node in &self.nodes {
            let connected = env.timeout(CONNECT_TIMEOUT, node.admin_context().until_connected()).await;
            connected.map_err(|_| DevError::NotConnected)?;
        }
        let store = self.nodes[0].store().clone();
        let mut deferred = Deferred::default();
        let requested = first_start.import_key(&store, "dev", &mut deferred).await?;
        let key = self.access_key(requested.cloned()).await?;
        let owner = &requested.unwrap_or(&key).id;
        let created = first_start.create_buckets(&store, "dev", owner, &mut deferred).await;
        created.map_err(DevError::Buckets)?;
        let task_env = env.clone();
        let finish = async move { deferred.finish(&task_env, &store).await };
        env.spawner.spawn("first-start", Box::pin(finish));
        credentials::write(&self.credentials, &key, &self.endpoints[0], region, authority)?;
        // Scripts wait for the S3 endpoints, so they are written last.
        for (file, urls) in [(K2V_ENDPOINTS_FILE, &self.k2v_endpoints), (ENDPOINTS_FILE, &self.endpoints)] {
            secret_file::write_public(&options.data.join(file), &format!("{}\n", urls.join("\n")))?;
        }
        self.nodes.iter().for_each(Node::mark_ready);
        Ok(())
    }

    /// The access key for `credentials.env`: the requested key or the key of an earlier run, if it is valid, and
    /// otherwise a new key.
    async fn access_key(&self, requested: Option<NewKey>) -> Result<NewKey, DevError> {
        let store = self.nodes[0].store();
        for key in requested.into_iter().chain(credentials::read(&self.credentials)?) {
            let signer = store.signer(&key.id).await?;
            if signer.is_some_and(|signer| signer.credential.secret == key.secret) {
                return Ok(key);
            }
        }
        let key = store.access_keys.create_key("dev", FIRST_KEY_RIGHTS, Provenance::default()).await?;
        audit::automatic("trellis dev", "create the first access key", json!({ "id": key.id.as_str() }));
        Ok(key)
    }
}

fn open_data_dirs(env: &Env, options: &DevOptions) -> Result<Vec<NodeDirectory>, DevError> {
    check_no_node(&options.data).map_err(StartError::from)?;
    let existing = read_nodes(&options.data.join(NODES_FILE))?;
    let nodes = options.nodes.or(existing).unwrap_or(1);
    if let Some(existing) = existing.filter(|existing| *existing != nodes) {
        let directory = options.data.clone();
        return Err(DevError::Nodes { directory, found: existing });
    }
    let open = |number: u16| NodeDirectory::open_or_create(&options.data.join(format!("node-{number}")), env);
    let data_dirs: Result<Vec<NodeDirectory>, NodeDirectoryError> = (1..=nodes).map(open).collect();
    Ok(data_dirs.map_err(StartError::from)?)
}

/// The content of [`NODES_FILE`].
fn nodes_text(nodes: usize) -> String {
    format!("{nodes}\n")
}

/// The number of nodes in the cluster, or `None` if it was never started.
fn read_nodes(path: &Path) -> Result<Option<u16>, SecretFileError> {
    let text = match std::fs::read_to_string(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        read => read.map_err(secret_file::io_error(path))?,
    };
    let nodes = text.trim().parse().map(Some);
    nodes.map_err(|_| {
        secret_file::malformed(
            path,
            "the number of nodes in the cluster, which is the number of node directories next to it",
        )
    })
}

/// The number of partitions that the cluster in `root` has, or will have if it was never started.
fn partition_count(root: &Path, requested: Option<u32>, nodes: usize) -> Result<u32, DevError> {
    if !root.join(NODES_FILE).exists() {
        return Ok(requested.unwrap_or_else(|| partitions::recommended(nodes)));
    }
    let path = root.join(PARTITIONS_FILE);
    let existing = match std::fs::read_to_string(&path) {
        // Earlier versions did not write the file.
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => partitions::DEFAULT,
        read => partitions::parse(read.map_err(secret_file::io_error(&path))?.trim()).map_err(|_| {
            secret_file::malformed(&path, "the number of partitions with which the cluster was created")
        })?,
    };
    if requested.is_some_and(|requested| requested != existing) {
        let directory = root.to_owned();
        return Err(DevError::Partitions { directory, found: existing });
    }
    Ok(existing)
}

fn cluster_secret(env: &Env, root: &Path, nodes: &[NodeDirectory]) -> Result<ClusterSecret, DevError> {
    let path = root.join(SECRET_FILE);
    if let Some(secret) = ClusterSecret::load(&path)? {
        return Ok(secret);
    }
    for node in nodes {
        check_may_generate_secret(node.directory.path()).map_err(StartError::from)?;
    }
    let mut secret = [0; 32];
    env.random.fill(&mut secret);
    secret_file::write(&path, format!("{}\n", hex(&secret)).as_bytes())?;
    Ok(ClusterSecret::new(secret))
}

/// The initial layout, in which every node is in a separate zone.
fn layout(data_dirs: &[NodeDirectory], partitions: u32) -> Result<Layout, DevError> {
    let nodes = u16::try_from(data_dirs.len()).unwrap_or(u16::MAX);
    let replication_factor = u8::try_from(nodes).map_or(REPLICATION_FACTOR, |nodes| nodes.min(REPLICATION_FACTOR));
    let member = |(number, data_dir): (usize, &NodeDirectory)| {
        let name = data_dir.name();
        Member::storage(name.key.0, name.disk, format!("zone-{number}"), CAPACITY_BYTES)
    };
    let members = (1..).zip(data_dirs).map(member).collect();
    initial(members, replication_factor, partitions).map_err(|error| DevError::Layout { nodes, error })
}

/// Opens the console port. Without an explicit address, the default port is used only with the default S3 port, and
/// only if it is free.
async fn listen_for_admin(options: &DevOptions) -> Result<Option<TcpListener>, StartError> {
    const PURPOSE: &str = "the console and the admin API";
    match options.admin {
        Some(AdminListen::Off) => return Ok(None),
        Some(AdminListen::At(address)) => return listen(address, PURPOSE).await.map(Some),
        None => {}
    }
    if options.s3.port() == S3_PORT
        && let Ok(default) = listen(ADMIN_PORT, PURPOSE).await
    {
        return Ok(Some(default));
    }
    listen(SocketAddr::new(ADMIN_PORT.ip(), 0), PURPOSE).await.map(Some)
}

/// Opens a K2V port for each node. Without an explicit address, the default ports are used only with the default S3
/// port, and only if they are free.
async fn listen_for_k2v(
    s3: SocketAddr,
    first: Option<SocketAddr>,
    nodes: usize,
) -> Result<Vec<TcpListener>, StartError> {
    let listen_from = async |first: SocketAddr| -> Result<Vec<TcpListener>, StartError> {
        let mut listeners = Vec::new();
        let mut address = first;
        for _ in 0..nodes {
            listeners.push(listen(address, "K2V").await?);
            address.set_port(address.port().saturating_add(u16::from(first.port() != 0)));
        }
        Ok(listeners)
    };
    if first.is_none()
        && s3.port() == S3_PORT
        && let Ok(default) = listen_from(SocketAddr::new(s3.ip(), K2V_PORT)).await
    {
        return Ok(default);
    }
    listen_from(first.unwrap_or(SocketAddr::new(s3.ip(), 0))).await
}

/// Opens an ephemeral port for peer connections and an S3 port for each node. The S3 ports are consecutive.
async fn listen_all(s3: SocketAddr, nodes: usize) -> Result<(Vec<TcpListener>, Vec<TcpListener>), DevError> {
    let nodes = u16::try_from(nodes).unwrap_or(u16::MAX);
    let first = s3.port();
    let ports_error = || DevError::Ports { nodes, first };
    let mut peer_listeners = Vec::new();
    let mut s3_listeners = Vec::new();
    for index in 0..nodes {
        // Port 0 gives each node an ephemeral port.
        let port = if first == 0 { 0 } else { first.checked_add(index).ok_or_else(ports_error)? };
        s3_listeners.push(listen(SocketAddr::new(s3.ip(), port), "S3").await?);
        peer_listeners.push(listen(SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0), "peer connections").await?);
    }
    Ok((peer_listeners, s3_listeners))
}
