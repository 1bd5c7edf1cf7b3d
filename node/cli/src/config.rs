//! `trellis config`.

use std::ffi::OsString;
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use serde_json::json;
use trellis_admin::layout::LayoutReport;
use trellis_admin::{Client, routes};
use trellis_cluster::first_layout::FirstLayoutState;
use trellis_cluster::folder::NodeName;
use trellis_config::variables::DATA_DIR;
use trellis_config::{
    Generated, Generation, HostsGeneration, InitialLayout, generate, generate_for_hosts, parse_listen, partitions,
    write_cluster_secret,
};
use trellis_env::{Env, boxed};
use trellis_spec::layout::assign::NODES_MAX;
use trellis_storage::is_locked;

use super::joining::service;
use super::running::runtime;
use super::terminal::admin::{CONFIG_VARIABLE, SYSTEM_CONFIG, config_file, path_variable};
use super::terminal::output::{bytes, counted, note, print, quoted};
use super::{CliResult, audit};
use trellis_server::node::StartError;
use trellis_server::preflight;
use trellis_server::server::Listeners;

/// The listen address of nodes that run on separate machines.
const ALL_INTERFACES: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);
const S3_PORT: u16 = 3900;
const LINKS_PORT: u16 = 3901;

/// Check and generate configuration files and cluster secrets.
#[derive(Debug, Subcommand)]
pub(super) enum Config {
    Check(Check),
    Generate(Generate),
    Secret(Secret),
}

/// Check whether `trellis server` can start with a configuration file and the current environment, without changing anything.
///
/// Run it as the user that runs the node, because root can read files that this user cannot.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  sudo -u trellis trellis config check")]
pub(super) struct Check {
    /// The configuration file. The default is /etc/trellis/trellis.toml or, if TRELLIS_DATA_DIR is set, to check only
    /// the environment variables.
    #[arg(env = CONFIG_VARIABLE)]
    file: Option<OsString>,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Generate a test cluster of several processes on this machine or, with --hosts, a cluster of several machines.
///
/// DIR receives a data directory and a configuration file for each node, a cluster secret, and credentials.env and endpoints.txt
/// for clients. Start every node with `trellis server --config DIR/node-N.toml`.
#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  trellis config generate --nodes 3 --folder /tmp/three --s3 127.0.0.1:3900
  for n in 1 2 3; do trellis server --config /tmp/three/node-$n.toml & done
  trellis status --data /tmp/three
  trellis config generate --folder /tmp/cluster --hosts garden.example.org,office.example.org,home.example.org")]
pub(super) struct Generate {
    /// The number of nodes.
    #[arg(long, value_name = "N", default_value = "3", value_parser = clap::value_parser!(u16).range(1..=NODES_MAX as i64))]
    nodes: u16,
    /// The number of partitions, a power of two, which cannot be changed later. The default is 256, or at least 10 per
    /// node for more than 25 nodes.
    #[arg(long, value_name = "N", value_parser = partitions::parse)]
    partitions: Option<u32>,
    /// The output directory, which must not contain a cluster yet.
    #[arg(long, value_name = "DIR")]
    folder: PathBuf,
    /// The S3 address of the first node. The other nodes use the following ports.
    #[arg(long, value_name = "ADDR", default_value = "127.0.0.1:3900", value_parser = parse_listen)]
    s3: SocketAddr,
    /// The peer address of the first node. The other nodes use the following ports. The default is the port after
    /// the last S3 port.
    #[arg(long, value_name = "ADDR", value_parser = parse_listen)]
    links: Option<SocketAddr>,
    /// The console address of the first node. The other nodes use the following ports. By default the console is
    /// disabled.
    #[arg(long, value_name = "ADDR", value_parser = parse_listen)]
    admin: Option<SocketAddr>,
    /// The K2V address of the first node. The other nodes use the following ports, and DIR/k2v-endpoints.txt lists the URLs.
    /// By default K2V is disabled.
    #[arg(long, value_name = "ADDR", value_parser = parse_listen)]
    k2v: Option<SocketAddr>,
    /// The host names or addresses of the machines or containers, one for each node. Copy DIR/node-N, node-N.toml,
    /// cluster.secret and credentials.env to the Nth host. Each node listens on port 3900 for S3 and on port 3901
    /// for its peers.
    #[arg(long, value_name = "HOST,…", value_delimiter = ',', conflicts_with_all = ["nodes", "s3", "links", "admin", "k2v"])]
    hosts: Vec<String>,
    /// Print the files and endpoints as JSON.
    #[arg(long)]
    json: bool,
}

/// Generate a cluster secret, which must be copied to every node of the cluster.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  trellis config secret /etc/trellis/cluster.secret")]
pub(super) struct Secret {
    /// The output file, which must not exist yet.
    file: PathBuf,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

impl Config {
    pub(super) fn run(self) -> CliResult {
        let runtime = runtime()?;
        let _runtime_guard = runtime.enter();
        match self {
            Config::Check(command) => runtime.block_on(command.run()),
            Config::Generate(command) => command.run(),
            Config::Secret(Secret { file, json }) => {
                write_cluster_secret(&Env::real(), &file)?;
                print(json, &json!({ "written": file.to_string_lossy() }), || {
                    format!("wrote {}; copy it to every node of the cluster, and keep it confidential", quoted(&file))
                })
            }
        }
    }
}

impl Check {
    #[boxed(?Send)]
    async fn run(self) -> CliResult {
        let system_config = Path::new(SYSTEM_CONFIG);
        let default =
            (system_config.exists() && path_variable(DATA_DIR).is_none()).then_some(system_config.as_os_str());
        let env = Env::real();
        let argument = config_file(self.file.as_deref().or(default));
        let (config, file) = trellis_config::Config::load_optional(argument)?;
        let mut report = preflight::run(env.clock.wall_us(), &config, file)?;
        let is_running = is_locked(&config.data_dir);
        if !is_running {
            report.warnings.extend(preflight::check_for_corruption(&config)?);
            match Listeners::open(&config).await {
                // The service has a capability that its user lacks in a shell.
                Err(StartError::Listen { address, source, .. }) if source.kind() == ErrorKind::PermissionDenied => {
                    report.warnings.push(format!(
                        "this user may not listen on {address}, so not all ports were checked. The node needs the \
                         capability CAP_NET_BIND_SERVICE, which deploy/trellis.service grants"
                    ));
                }
                listeners => drop(listeners?),
            }
        }
        let layout = &config.initial_layout;
        let name = report.name;
        let capacity = config.block_dirs.iter().map(|directory| directory.capacity.0);
        let capacity = capacity.fold(0, u64::saturating_add);
        let nodes = layout.nodes.len();
        let replicas = layout.replication_factor;
        let partitions = layout.partitions;
        let current = if is_running { current_layout(&config.data_dir).await } else { None };
        let output = json!({
            "current_layout": current.as_ref().map(|layout| json!({
                "version": layout.version, "nodes": layout.roles.len(), "replication_factor": layout.replication_factor,
            })),
            "id": name, "nodes": nodes, "replication_factor": replicas, "partitions": partitions,
            "block_folders_bytes": (capacity > 0).then_some(capacity), "running": is_running, "warnings": report.warnings,
        });
        print(self.json, &output, || {
            let disks = match capacity {
                0 => String::new(),
                capacity => {
                    format!("; its block directories have a total capacity of {} ({capacity} bytes)", bytes(capacity))
                }
            };
            let cluster = match &current {
                Some(current) => {
                    let size =
                        describe_size(current.roles.len(), current.replication_factor, current.partitions as u64);
                    format!("the cluster has {size} (layout {})", current.version)
                }
                None => describe_initial_layout(layout, name, report.beginning),
            };
            let option = argument.map(|file| format!(" --config {}", quoted(file))).unwrap_or_default();
            let file = argument.map_or_else(|| file.display().to_string(), quoted);
            let next_step = match is_running {
                _ if argument == Some(system_config) && service::is_installed() => {
                    "Next: load this configuration with `sudo systemctl restart trellis`".to_owned()
                }
                true => "Next: restart the node to load this configuration".to_owned(),
                false => format!("Next: start the node, with `trellis server{option}` or as a service"),
            };
            format!("{file} is valid: {cluster}{disks}\n{next_step}")
        })?;
        if !self.json {
            report.warnings.iter().for_each(|warning| note(format!("warning: {warning}")));
        }
        Ok(())
    }
}

/// The layout of the running node, if it responds.
async fn current_layout(data_dir: &Path) -> Option<LayoutReport> {
    Client::connect(data_dir).await.ok()?.send(routes::GetLayout).await.ok()
}

fn describe_size(nodes: usize, replicas: u8, partitions: u64) -> String {
    let nodes = counted(nodes as u64, "node", "nodes");
    format!("{nodes}, {}, {partitions} partitions", counted(replicas.into(), "replica", "replicas"))
}

/// Describes the initial layout. Its size is omitted if the node will start with its stored layout, because a later
/// layout may have superseded the initial one.
fn describe_initial_layout(layout: &InitialLayout, name: NodeName, first_layout_state: FirstLayoutState) -> String {
    let corrected = match first_layout_state {
        FirstLayoutState::Same => {
            return "the node will start with its stored layout, which `trellis layout show` prints once it is running"
                .to_owned();
        }
        FirstLayoutState::Corrected => "; initial_layout replaces the previous one, because no data is stored yet",
        FirstLayoutState::New => "",
    };
    match layout.nodes.iter().find(|node| node.id == name) {
        Some(node) => format!(
            "{}; this node is in zone {}, at {}{corrected}",
            describe_size(layout.nodes.len(), layout.replication_factor, layout.partitions.into()),
            node.zone,
            node.address
        ),
        None => format!(
            "initial_layout does not include this node ({name}), so it will join the cluster without a role; if it should be \
             an initial node, correct its ID there{corrected}"
        ),
    }
}

impl Generate {
    fn run(self) -> CliResult {
        let env = Env::real();
        let folder = std::path::absolute(self.folder)?;
        let instruction = if self.hosts.is_empty() {
            "Start each node in a separate terminal or as a background job:"
        } else {
            "Copy each node's files to its machine (`trellis config generate --help`), and start its node there:"
        };
        let generated = if self.hosts.is_empty() {
            generate(
                &env,
                &Generation {
                    nodes: self.nodes,
                    directory: folder,
                    s3: self.s3,
                    links: self.links,
                    admin: self.admin,
                    k2v: self.k2v,
                    partitions: self.partitions,
                },
            )
        } else {
            generate_for_hosts(
                &env,
                &HostsGeneration {
                    hosts: self.hosts,
                    directory: folder,
                    s3: SocketAddr::new(ALL_INTERFACES, S3_PORT),
                    links: SocketAddr::new(ALL_INTERFACES, LINKS_PORT),
                    partitions: self.partitions,
                },
            )
        }?;
        for config in &generated.configs {
            let details = json!({ "nodes": generated.configs.len() });
            audit::record(&config.with_extension(""), "config generate", details);
        }
        print(self.json, &generated, || next_steps(instruction, &generated))
    }
}

fn next_steps(instruction: &str, generated: &Generated) -> String {
    let commands = generated.configs.iter();
    let commands = commands.map(|config| format!("  trellis server --config {}\n", quoted(config)));
    format!(
        "{instruction}

{commands}
then use the cluster at {endpoints}:

  set -a; . {credentials}; set +a
  aws s3 mb s3://first",
        commands = commands.collect::<String>(),
        endpoints = generated.endpoints.join(", "),
        credentials = quoted(&generated.credentials),
    )
}
