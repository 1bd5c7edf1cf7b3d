//! Starts other object stores on this machine, with their default settings, for comparison with `trellis`.
//!
//! In this module, a *peer* is such a store, not another Trellis node.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use hyper::{Method, StatusCode};
use tokio::process::Command;

use super::system::{System, SystemError};
use crate::clock::Clock;
use crate::cluster::{ClusterError, Flow, Links, Member, Wiring, free_ports};
use crate::s3client::{Credentials, Endpoint, Request};

const READY_TIMEOUT: Duration = Duration::from_secs(60);
const READY_POLL_INTERVAL: Duration = Duration::from_millis(200);
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// The number of ports that are reserved for each node. The first is for S3.
const PORTS_PER_NODE: u16 = 8;
const ACCESS_KEY: &str = "benchkey";
const SECRET_KEY: &str = "benchsecret";

/// Another object store that the benchmark can start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Store {
    /// Garage 2, with one replica on each node and without fsync.
    Garage,
    /// MinIO, as one node with one directory.
    Minio,
    /// SeaweedFS: master, volume server, filer and gateway in one process.
    SeaweedFs,
}

/// A running store. Dropping it kills its processes; the caller removes its directory.
pub struct Peer {
    /// Its endpoints and credentials.
    pub system: System,
    members: Vec<Member>,
    /// The proxies between its nodes, if it has any.
    links: Option<Links>,
}

/// Why a store could not be started.
#[derive(Debug, thiserror::Error)]
pub enum PeerError {
    /// A process could not be started, or has exited.
    #[error(transparent)]
    Process(#[from] ClusterError),
    /// Its configuration cannot be written, or its binary cannot be run.
    #[error("{0}")]
    Io(#[from] io::Error),
    /// A Garage command failed.
    #[error("garage {command}: {stderr}")]
    Command {
        /// The arguments of the command.
        command: String,
        /// The standard error of the command.
        stderr: String,
    },
    /// It did not accept a write in time.
    #[error("{name} did not accept a write within {READY_TIMEOUT:?}; the end of its log:\n{log}")]
    NotReady {
        /// The name of the store.
        name: &'static str,
        /// The end of its log.
        log: String,
    },
    /// The bucket could not be created.
    #[error(transparent)]
    System(#[from] SystemError),
}

impl Store {
    /// All supported stores.
    pub const ALL: [Store; 3] = [Store::Garage, Store::Minio, Store::SeaweedFs];

    /// Its name in tables.
    pub fn name(self) -> &'static str {
        match self {
            Store::Garage => "garage",
            Store::Minio => "minio",
            Store::SeaweedFs => "seaweedfs",
        }
    }

    /// Its binary, if that is on `PATH`.
    pub fn binary(self) -> Option<PathBuf> {
        let name = match self {
            Store::Garage => "garage",
            Store::Minio => "minio",
            Store::SeaweedFs => "weed",
        };
        let path = std::env::var_os("PATH")?;
        let mut files = std::env::split_paths(&path).map(|directory| directory.join(name));
        files.find(|file| file.is_file())
    }

    /// Whether it is measured with this number of nodes. Only Garage replicates entire objects across separate nodes.
    pub fn runs_with(self, nodes: u16) -> bool {
        self == Store::Garage || nodes == 1
    }

    /// Starts the store in a new directory, and waits until it accepts writes.
    pub async fn start(self, binary: &Path, directory: &Path, nodes: u16) -> Result<Peer, PeerError> {
        std::fs::create_dir_all(directory)?;
        let peer = match self {
            Store::Garage => Garage::new(binary, directory, nodes)?.start(Wiring::Direct).await?,
            Store::Minio => start_minio(binary, directory)?,
            Store::SeaweedFs => start_seaweedfs(binary, directory)?,
        };
        self.wait_until_ready(peer).await
    }

    async fn wait_until_ready(self, mut peer: Peer) -> Result<Peer, PeerError> {
        let clock = Clock::start();
        while !accepts_writes(&peer.system).await {
            peer.members_mut().try_for_each(Member::check_alive)?;
            if clock.elapsed() > READY_TIMEOUT {
                let log = peer.members_mut().map(|member| member.log_tail()).collect();
                return Err(PeerError::NotReady { name: self.name(), log });
            }
            tokio::time::sleep(READY_POLL_INTERVAL).await;
        }
        Ok(peer)
    }
}

impl Peer {
    fn new(store: Store, members: Vec<Member>, endpoints: Vec<Endpoint>, credentials: Credentials) -> Self {
        let processes = members.iter().filter_map(Member::process_id).collect();
        Peer { system: System::other_store(store.name(), endpoints, credentials, processes), members, links: None }
    }

    /// Sets the delivery of bytes from one node to another, if there are proxies between them.
    pub(super) fn set_flow(&self, from: usize, to: usize, flow: Flow) {
        if let Some(links) = &self.links {
            links.set(from, to, flow);
        }
    }

    fn members_mut(&mut self) -> impl Iterator<Item = &mut Member> {
        self.members.iter_mut()
    }
}

/// Whether a bucket can be created and an object written to it.
async fn accepts_writes(system: &System) -> bool {
    let request = Request::new(Method::PUT, super::system::BUCKET, "ready").with_body("yes".into());
    let mut connection = system.connection(0);
    system.create_bucket().await.is_ok()
        && connection
            .exchange(&request, system.credentials(), PROBE_TIMEOUT)
            .await
            .is_ok_and(|reply| reply.status == StatusCode::OK)
}

fn endpoint(port: u16) -> Endpoint {
    Endpoint(format!("127.0.0.1:{port}"))
}

fn fixed_credentials() -> Credentials {
    Credentials {
        access_key_id: ACCESS_KEY.to_owned(),
        secret_access_key: SECRET_KEY.to_owned(),
        region: "us-east-1".to_owned(),
    }
}

fn start_process(
    store: Store,
    binary: &Path,
    directory: &Path,
    arguments: &[String],
    port: u16,
) -> Result<Member, PeerError> {
    let arguments = arguments.iter().map(Into::into).collect();
    let log = directory.join("log");
    let endpoints = vec![endpoint(port)];
    let mut member = Member::new(store.name(), binary.to_owned(), arguments, log, endpoints);
    let variables = [
        ("MINIO_ROOT_USER", ACCESS_KEY),
        ("MINIO_ROOT_PASSWORD", SECRET_KEY),
        ("MINIO_BROWSER", "off"),
        ("MINIO_UPDATE", "off"),
        ("RUST_LOG", "garage=warn"),
    ];
    member.set_environment(variables.map(|(name, value)| (name.to_owned(), value.to_owned())).into());
    member.start()?;
    Ok(member)
}

fn start_minio(binary: &Path, directory: &Path) -> Result<Peer, PeerError> {
    let port = free_ports(1)?;
    let data = directory.join("data").display().to_string();
    let arguments = ["server".to_owned(), data, "--address".to_owned(), endpoint(port).0];
    let member = start_process(Store::Minio, binary, directory, &arguments, port)?;
    Ok(Peer::new(Store::Minio, vec![member], vec![endpoint(port)], fixed_credentials()))
}

fn start_seaweedfs(binary: &Path, directory: &Path) -> Result<Peer, PeerError> {
    let port = free_ports(PORTS_PER_NODE)?;
    let data = directory.join("data");
    std::fs::create_dir(&data)?;
    let config = directory.join("s3.json");
    let identity = format!(
        r#"{{"identities":[{{"name":"bench","credentials":[{{"accessKey":"{ACCESS_KEY}","secretKey":"{SECRET_KEY}"}}],
            "actions":["Admin","Read","Write","List","Tagging"]}}]}}"#
    );
    std::fs::write(&config, identity)?;
    let arguments = [
        "server".to_owned(),
        format!("-dir={}", data.display()),
        "-ip=127.0.0.1".to_owned(),
        "-ip.bind=127.0.0.1".to_owned(),
        "-s3".to_owned(),
        format!("-s3.port={port}"),
        format!("-s3.config={}", config.display()),
        format!("-master.port={}", port + 1),
        format!("-volume.port={}", port + 2),
        format!("-filer.port={}", port + 3),
        // By default these ports are 10,000 higher, which collides with the kernel's ephemeral ports.
        format!("-s3.port.grpc={}", port + 4),
        format!("-master.port.grpc={}", port + 5),
        format!("-volume.port.grpc={}", port + 6),
        format!("-filer.port.grpc={}", port + 7),
        "-s3.port.iceberg=0".to_owned(),
        "-volume.max=50".to_owned(),
        "-master.volumeSizeLimitMB=1024".to_owned(),
    ];
    let member = start_process(Store::SeaweedFs, binary, directory, &arguments, port)?;
    Ok(Peer::new(Store::SeaweedFs, vec![member], vec![endpoint(port)], fixed_credentials()))
}

/// The settings from which a Garage cluster is started.
struct Garage<'a> {
    binary: &'a Path,
    directory: &'a Path,
    /// The S3 port of each node. Its ports for RPC, administration and K2V follow.
    ports: Vec<u16>,
    /// Whether it serves K2V and syncs every write.
    has_k2v: bool,
}

/// Starts Garage with its K2V API, and with every write synced. Returns the K2V endpoints too.
pub(super) async fn start_garage_for_k2v(
    binary: &Path,
    directory: &Path,
    nodes: u16,
    wiring: Wiring,
) -> Result<(Peer, Vec<Endpoint>), PeerError> {
    std::fs::create_dir_all(directory)?;
    let mut garage = Garage::new(binary, directory, nodes)?;
    garage.has_k2v = true;
    let peer = Store::Garage.wait_until_ready(garage.start(wiring).await?).await?;
    Ok((peer, garage.ports.iter().map(|port| endpoint(port + 3)).collect()))
}

impl<'a> Garage<'a> {
    fn new(binary: &'a Path, directory: &'a Path, nodes: u16) -> Result<Self, PeerError> {
        let first = free_ports(nodes * PORTS_PER_NODE)?;
        Ok(Garage {
            binary,
            directory,
            ports: (0..nodes).map(|node| first + node * PORTS_PER_NODE).collect(),
            has_k2v: false,
        })
    }

    async fn start(&self, wiring: Wiring) -> Result<Peer, PeerError> {
        let rpc = |port: &u16| SocketAddr::from((Ipv4Addr::LOCALHOST, port + 1));
        let direct: Vec<SocketAddr> = self.ports.iter().map(rpc).collect();
        let mut links = (wiring == Wiring::Proxied).then(|| Links::bind(direct.len())).transpose()?;
        links.iter_mut().for_each(|links| links.forward_to(&direct));
        let advertised = links.as_ref().map_or(&direct[..], Links::addresses);
        let mut members = Vec::new();
        for (node, port) in self.ports.iter().enumerate() {
            std::fs::create_dir(self.node_directory(node))?;
            // A proxy accepts only connections of nodes, so commands use the direct address.
            std::fs::write(self.config_path(node), self.configuration(node, direct[node]))?;
            let config = self.node_directory(node).join("server.toml");
            std::fs::write(&config, self.configuration(node, advertised[node]))?;
            let arguments = ["-c".to_owned(), config.display().to_string(), "server".to_owned()];
            let member = start_process(Store::Garage, self.binary, &self.node_directory(node), &arguments, *port)?;
            links.iter().for_each(|links| links.set_process(node, member.process_id()));
            members.push(member);
        }
        for (node, address) in advertised.iter().enumerate() {
            let id = self.run_with_retries(node, &["node", "id", "-q"]).await?;
            let id = id.split('@').next().unwrap_or_default();
            let zone = format!("zone-{node}");
            for other in 0..node {
                self.run_with_retries(other, &["node", "connect", &format!("{id}@{address}")]).await?;
            }
            self.run_with_retries(0, &["layout", "assign", "-z", &zone, "-c", "100G", id]).await?;
        }
        self.run_with_retries(0, &["layout", "apply", "--version", "1"]).await?;
        let key = self.run_with_retries(0, &["key", "create", "bench"]).await?;
        self.run_with_retries(0, &["key", "allow", "--create-bucket", "bench"]).await?;
        let field = |name: &str| {
            let value = key.lines().find_map(|line| line.trim().strip_prefix(name));
            value.unwrap_or_default().trim().to_owned()
        };
        let credentials = Credentials {
            access_key_id: field("Key ID:"),
            secret_access_key: field("Secret key:"),
            region: "us-east-1".to_owned(),
        };
        let endpoints = self.ports.iter().copied().map(endpoint).collect();
        Ok(Peer { links, ..Peer::new(Store::Garage, members, endpoints, credentials) })
    }

    fn node_directory(&self, node: usize) -> PathBuf {
        self.directory.join(format!("node-{node}"))
    }

    fn config_path(&self, node: usize) -> PathBuf {
        self.node_directory(node).join("garage.toml")
    }

    fn configuration(&self, node: usize, advertised: SocketAddr) -> String {
        let node_directory = self.node_directory(node);
        let port = self.ports[node];
        let secret = "5e".repeat(32);
        let common = format!(
            "metadata_dir = {:?}\ndata_dir = {:?}\ndb_engine = \"lmdb\"\nreplication_factor = {}\n\
             rpc_bind_addr = \"127.0.0.1:{rpc}\"\nrpc_public_addr = \"{advertised}\"\nrpc_secret = \"{secret}\"\n\
             [s3_api]\ns3_region = \"us-east-1\"\napi_bind_addr = \"127.0.0.1:{port}\"\n\
             [admin]\napi_bind_addr = \"127.0.0.1:{}\"\n",
            node_directory.join("meta"),
            node_directory.join("data"),
            self.ports.len(),
            port + 2,
            rpc = port + 1,
        );
        if self.has_k2v {
            format!(
                "metadata_fsync = true\ndata_fsync = true\n{common}[k2v_api]\napi_bind_addr = \"127.0.0.1:{}\"\n",
                port + 3
            )
        } else {
            common
        }
    }

    /// Retries a command until it succeeds, because the nodes may not be connected yet. Returns its output.
    async fn run_with_retries(&self, node: usize, arguments: &[&str]) -> Result<String, PeerError> {
        let clock = Clock::start();
        loop {
            let mut command = Command::new(self.binary);
            let output = command.arg("-c").arg(self.config_path(node)).args(arguments).output().await?;
            if output.status.success() {
                return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
            }
            if clock.elapsed() > READY_TIMEOUT {
                let stderr = String::from_utf8_lossy(&output.stderr).trim().to_owned();
                let command = arguments.join(" ");
                return Err(PeerError::Command { command, stderr });
            }
            tokio::time::sleep(READY_POLL_INTERVAL).await;
        }
    }
}
