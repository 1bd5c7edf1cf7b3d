//! `trellis discover`.

use std::error::Error;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use clap::Args;
use serde_json::json;
use trellis_cluster::folder::{NodeDirectory, disk_size};
use trellis_config::membership::discovery::{Discovery, Offer, Plan};
use trellis_config::membership::is_address;
use trellis_config::shared::{InheritError, SharedSettings, write_config};
use trellis_config::variables::Variables;
use trellis_config::{InitialLayout, Redundancy, SECRET_VARIABLE, parse_listen, partitions, stored_layout};
use trellis_env::Env;
use trellis_env::logging::{DEFAULT_FILTER, LogFormat};
use trellis_env::secret_file::{SecretFileError, io_error};
use trellis_env::size::parse_bytes;
use trellis_link::ClusterSecret;

use super::inheritance::NOT_INHERITED;
use super::with_port;
use crate::running::{LogOptions, Signals, runtime};
use crate::terminal::output::print_verbatim;
use crate::{CliResult, audit};
use trellis_server::peer_listener;

type BoxError = Box<dyn Error + Send + Sync>;

/// Form or find a cluster from the cluster secret and a list of addresses, and print its [initial_layout].
///
/// Run this command on every node before `trellis server`, with the same --peers. It needs no invitation. If a peer
/// belongs to a cluster, the node joins that cluster without a role. If all peers are reachable and new, they form a
/// cluster in which each of them stores data. Otherwise the command waits and logs the reason.
///
/// The result is saved in the data directory, and later runs print it without contacting the peers.
#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  trellis discover --data /var/lib/trellis --cluster-secret-file /etc/trellis/cluster.secret \\
    --peers a.example.org,b.example.org,c.example.org --address a.example.org --zone home >layout.toml")]
pub(crate) struct Discover {
    /// The node's data directory. A node is created in it if it is empty or does not exist.
    #[arg(long, value_name = "DIR")]
    data: PathBuf,
    /// The node's configuration file, to which the command adds the initial layout and the settings that the node
    /// inherits from an existing cluster, such as default encryption and webhooks. Keys that the file already has are kept.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// The addresses of all nodes, including this one, as comma-separated `HOST` or `HOST:PORT`.
    #[arg(long, value_name = "HOSTS", value_delimiter = ',', required = true)]
    peers: Vec<String>,
    /// The address of this node, as it appears in --peers. Set `links.advertise` to the same address.
    #[arg(long, value_name = "HOST")]
    address: String,
    /// The zone of this node in a new cluster.
    #[arg(long, value_parser = crate::terminal::zone::parse)]
    zone: String,
    /// The capacity of this node in a new cluster, such as `2TB`. The default is the size of the data directory's disk.
    #[arg(long, value_name = "SIZE", value_parser = parse_bytes)]
    capacity: Option<u64>,
    /// The replication factor of a new cluster.
    #[arg(long, value_name = "N", default_value = "3", value_parser = clap::value_parser!(u8).range(1..))]
    replication_factor: u8,
    /// The minimum number of zones for each partition of a new cluster, or `maximum`.
    #[arg(long, value_name = "N", default_value = "maximum")]
    zone_redundancy: Redundancy,
    /// The number of partitions of a new cluster, a power of two. The default is 256, or at least 10 per node.
    #[arg(long, value_name = "N", value_parser = partitions::parse)]
    partitions: Option<u32>,
    /// Never form a new cluster, even if the data directories of all peers are empty.
    #[arg(long)]
    join_only: bool,
    /// The file with the cluster secret. The default is to read the secret from TRELLIS_CLUSTER_SECRET.
    #[arg(long, value_name = "FILE", env = "TRELLIS_CLUSTER_SECRET_FILE")]
    cluster_secret_file: Option<PathBuf>,
    /// The listen address for connections from other nodes. Its port is the default for --peers and --address.
    #[arg(long, value_name = "ADDR", default_value = "0.0.0.0:3901", value_parser = parse_listen)]
    links: SocketAddr,
    #[command(flatten)]
    log: LogOptions,
}

impl Discover {
    pub(crate) fn run(self) -> CliResult {
        self.log.start(DEFAULT_FILTER, LogFormat::default())?;
        let layout = runtime()?.block_on(self.initial_layout())?;
        let table = stored_layout::to_toml(&layout);
        let lines: Vec<&str> = table.lines().filter(|line| !line.starts_with('#')).collect();
        let table = lines.join("\n");
        if let Some(path) = &self.config {
            let text = read_config(path)?;
            let root: toml::Table = text.parse().map_err(|_| InheritError::Syntax(path.clone()))?;
            if !root.contains_key("initial_layout") {
                let text = format!("{text}\n{table}");
                let settings = SharedSettings::default();
                write_config(path, &text, &settings, &self.data, &Variables::default())?;
            }
        }
        print_verbatim(table);
        Ok(())
    }

    /// Writes the settings of the cluster to the configuration file, or names them if there is no file.
    fn inherit(&self, cluster: Option<&SharedSettings>) -> Result<(), InheritError> {
        let Some(cluster) = cluster else {
            tracing::warn!("{NOT_INHERITED}");
            return Ok(());
        };
        let keys = cluster.custom_keys().join(", ");
        match &self.config {
            _ if keys.is_empty() => {}
            Some(path) => {
                write_config(path, &read_config(path)?, cluster, &self.data, &Variables::from_environment())?;
                tracing::info!(keys, file = %path.display(), "inherited the cluster's settings");
            }
            None => tracing::info!(keys, "the cluster has custom settings, which this node's configuration needs too"),
        }
        Ok(())
    }

    async fn initial_layout(&self) -> Result<InitialLayout, BoxError> {
        let mut signals = Signals::listen()?;
        let secret = self.secret()?;
        let address = self.normalize(&self.address)?;
        let plan = self.plan()?;
        let env = Env::real();
        let data_dir = NodeDirectory::open_or_create(&self.data, &env)?;
        if let Some(layout) = stored_layout::read_text(&self.data).and_then(|text| stored_layout::parse(&text)) {
            tracing::info!(id = %data_dir.name(), "this node already belongs to a cluster");
            return Ok(layout);
        }
        let capacity = self.capacity.or_else(|| disk_size::total_bytes([self.data.as_path()]));
        let discovery = Discovery {
            env: &env,
            directory: &data_dir,
            secret,
            address,
            offer: Offer {
                zone: self.zone.clone(),
                capacity_bytes: capacity.ok_or("cannot determine the size of the disk; specify --capacity SIZE")?,
                plan,
            },
            join_only: self.join_only,
            inherit: &|cluster| self.inherit(cluster),
        };
        let listener = peer_listener::open(self.links, Some(&discovery.address)).await?;
        let result = signals.run_until_signal(discovery.run(listener)).await;
        let layout = result.ok_or("interrupted before a cluster was found")??;
        audit::record(&self.data, "discover", json!({ "peers": discovery.offer.plan.peers, "zone": self.zone }));
        if layout.nodes.iter().all(|node| node.id != data_dir.name()) {
            tracing::warn!(
                id = %data_dir.name(),
                "this node is new to the cluster and stores no data yet; once it is running, give it a role with \
                 `trellis layout assign`, or with `trellis node replace` if it replaces a lost node"
            );
        }
        Ok(layout)
    }

    fn secret(&self) -> Result<ClusterSecret, BoxError> {
        let variables = Variables::from_environment();
        let variable = variables.text(SECRET_VARIABLE)?;
        let secret = match (&self.cluster_secret_file, variable) {
            (Some(file), None) => ClusterSecret::load(file)?.ok_or(format!("{} does not exist", file.display())),
            (None, Some(text)) => ClusterSecret::parse(text).ok_or(format!(
                "{SECRET_VARIABLE} must be 64 hexadecimal digits: use the secret of the cluster or, only for a new \
                 cluster, generate one with `openssl rand -hex 32`"
            )),
            (None, None) | (Some(_), Some(_)) => {
                Err(format!("specify the cluster secret with either --cluster-secret-file or {SECRET_VARIABLE}"))
            }
        };
        Ok(secret?)
    }

    fn plan(&self) -> Result<Plan, BoxError> {
        let non_empty = self.peers.iter().filter(|peer| !peer.trim().is_empty());
        let mut peers = non_empty.map(|peer| self.normalize(peer)).collect::<Result<Vec<_>, _>>()?;
        peers.sort();
        peers.dedup();
        if peers.is_empty() {
            return Err("--peers is empty; list the addresses of all nodes".into());
        }
        Ok(Plan {
            replication_factor: self.replication_factor,
            zone_redundancy: self.zone_redundancy,
            partitions: self.partitions.unwrap_or_else(|| partitions::recommended(peers.len())),
            peers,
        })
    }

    /// An address as `HOST:PORT`.
    fn normalize(&self, text: &str) -> Result<String, String> {
        let address = with_port(text.trim(), self.links.port());
        if is_address(&address) && !address.contains('/') {
            Ok(address)
        } else {
            Err(format!("{text:?} is not an address; write HOST or HOST:PORT, such as garden.example.org:3901"))
        }
    }
}

fn read_config(path: &Path) -> Result<String, SecretFileError> {
    let bytes = std::fs::read(path).map_err(io_error(path))?;
    trellis_text::decode(&bytes).map_err(|error| io_error(path)(std::io::Error::other(error)))
}
