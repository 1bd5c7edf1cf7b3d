//! Builds the configuration files and command lines with which the nodes of a cluster are started.
//!
//! A [`Member`] is one process of the cluster, and [`Links`] are the proxies through which network faults are injected.

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};

use super::disks::{SmallDisk, copy_directory};
use super::links::Links;
use super::member::Member;
use super::{ClusterError, command, configuration, io_error};
use crate::s3client::Endpoint;

/// How the nodes are distributed over processes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Shape {
    /// All nodes in one `trellis dev` process, so a kill stops all of them at once.
    Dev,
    /// One `trellis server` process per node, each with its `node-N.toml` in the cluster's directory.
    Servers,
}

/// The description of a cluster to start.
#[derive(Clone, Debug)]
pub struct Launch {
    /// The `trellis` binary.
    pub binary: PathBuf,
    /// The directory for all files. A cluster that is started again in the same directory keeps its data.
    pub directory: PathBuf,
    /// The number of nodes.
    pub nodes: u16,
    /// How the nodes are distributed over processes.
    pub shape: Shape,
    /// The trace settings, if the nodes write traces.
    pub trace: Option<Traces>,
    /// The support for fault injection.
    pub harness: Harness,
}

/// The environment of the processes, which determines the faults that can be injected.
#[derive(Clone, Debug, Default)]
pub struct Harness {
    /// How nodes reach each other.
    pub links: Wiring,
    /// Where the nodes store their data.
    pub disks: Disks,
    /// Additional environment variables.
    pub environment: Vec<(String, String)>,
    /// TOML tables that are appended to each generated configuration.
    pub settings: String,
    /// Another version of the binary, to which nodes can be switched.
    pub other_binary: Option<PathBuf>,
}

/// How nodes reach each other.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Wiring {
    /// Directly.
    #[default]
    Direct,
    /// Through a proxy in front of each node.
    Proxied,
}

/// Where nodes store their data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Disks {
    /// In the directory of the cluster.
    #[default]
    Shared,
    /// Each on a dedicated small disk. This requires a mount namespace; see [`super::namespace`].
    Small,
}

/// The trace settings of the nodes.
#[derive(Clone, Debug)]
pub struct Traces {
    /// The output directory.
    pub directory: PathBuf,
    /// The percentage of rows to trace.
    pub percent: u8,
}

impl Launch {
    /// A cluster without traces and without fault injection.
    pub fn new(binary: PathBuf, directory: PathBuf, nodes: u16, shape: Shape) -> Self {
        Launch { binary, directory, nodes, shape, trace: None, harness: Harness::default() }
    }

    pub(super) fn members(&self) -> Result<Vec<Member>, ClusterError> {
        let mut members: Vec<Member> = match self.shape {
            Shape::Dev => vec![self.dev_process(free_ports(self.nodes)?)],
            Shape::Servers => (1..=self.nodes)
                .zip(self.server_endpoints()?)
                .map(|(node, endpoint)| self.server_process(node, endpoint))
                .collect(),
        };
        let environment = &self.harness.environment;
        members.iter_mut().for_each(|member| member.set_environment(environment.clone()));
        Ok(members)
    }

    /// The processes, configured to serve K2V, and the K2V endpoint of each node.
    pub(super) fn members_with_k2v(&self) -> Result<(Vec<Member>, Vec<Endpoint>), ClusterError> {
        let mut members = self.members()?;
        let first_port = free_ports(self.nodes)?;
        let endpoint = |node| Endpoint(format!("127.0.0.1:{}", first_port + node));
        let endpoints: Vec<Endpoint> = (0..self.nodes).map(endpoint).collect();
        match self.shape {
            Shape::Dev => members[0].add_arguments(&["--k2v", &endpoint(0).0]),
            Shape::Servers => self
                .configure(|node, config| Ok(configuration::with_k2v(config, &endpoints[node].0)))
                .map_err(io_error("configuring the K2V ports"))?,
        }
        Ok((members, endpoints))
    }

    fn dev_process(&self, port: u16) -> Member {
        let endpoints = (0..self.nodes).map(|node| Endpoint(format!("127.0.0.1:{}", port + node))).collect();
        let mut arguments: Vec<OsString> = vec!["dev".into()];
        arguments.extend(["--nodes".into(), self.nodes.to_string().into()]);
        arguments.extend(["--data".into(), self.directory.clone().into()]);
        arguments.extend(["--s3".into(), format!("127.0.0.1:{port}").into()]);
        if let Some(trace) = &self.trace {
            arguments.extend(["--trace".into(), trace.directory.clone().into()]);
            arguments.extend(["--trace-percent".into(), trace.percent.to_string().into()]);
        }
        Member::new("dev", self.binary.clone(), arguments, self.directory.join("dev.log"), endpoints)
    }

    /// The configuration file of a server.
    pub(super) fn config(&self, node: usize) -> PathBuf {
        self.directory.join(format!("node-{}.toml", node + 1))
    }

    /// The process of a *departed* node, which has been replaced, and is thus outside the cluster. It serves clients on
    /// this loopback port.
    pub(super) fn departed_node(&self, config: &Path, port: u16) -> Member {
        let arguments: Vec<OsString> = vec!["server".into(), "--config".into(), config.into()];
        let log = self.directory.join("departed.log");
        let endpoint = Endpoint(format!("127.0.0.1:{port}"));
        Member::new("departed", self.binary.clone(), arguments, log, vec![endpoint])
    }

    fn server_process(&self, node: u16, endpoint: Endpoint) -> Member {
        let name = format!("node-{node}");
        let config = self.config(usize::from(node) - 1);
        let arguments: Vec<OsString> = vec!["server".into(), "--config".into(), config.into()];
        let log = self.directory.join(format!("{name}.log"));
        Member::new(&name, self.binary.clone(), arguments, log, vec![endpoint])
    }

    /// The endpoints in `endpoints.txt`. In a new directory, that file and the configurations are generated first.
    fn server_endpoints(&self) -> Result<Vec<Endpoint>, ClusterError> {
        let file = self.directory.join("endpoints.txt");
        if !file.exists() {
            self.generate()?;
        }
        Ok(std::fs::read_to_string(file)
            .map_err(io_error("reading endpoints"))?
            .lines()
            .filter_map(Endpoint::from_url)
            .collect())
    }
}

impl Launch {
    /// Generates the configurations of new servers, which are assigned to the zones in turn instead of one zone each.
    pub(crate) fn generate_in_zones(&self, zones: usize) -> Result<(), ClusterError> {
        self.generate()?;
        self.configure(|_, config| Ok(configuration::in_zones(config, zones))).map_err(io_error("assigning zones"))
    }

    /// Generates the configurations of new servers. A cluster does so at its first start, unless they already exist.
    pub fn generate(&self) -> Result<(), ClusterError> {
        // Each node listens for clients and for its peers.
        let port = free_ports(self.nodes.saturating_mul(2))?;
        let nodes = self.nodes.to_string();
        let s3 = format!("127.0.0.1:{port}");
        let arguments = ["config", "generate", "--nodes", &nodes, "--s3", &s3, "--folder"];
        command::run_on_path(&self.binary, &arguments, &self.directory)
            .and_then(|_| self.enable_tracing())
            .and_then(|()| self.append_settings())
            .map_err(io_error("generating configurations"))
    }
}

impl Launch {
    /// Enables tracing in every configuration. The keys are prepended, because top-level keys must precede all tables.
    fn enable_tracing(&self) -> io::Result<()> {
        let Some(Traces { directory, percent }) = &self.trace else {
            return Ok(());
        };
        let settings = format!("trace = {directory:?}\ntrace_percent = {percent}\n");
        self.configure(|_, config| Ok(format!("{settings}{config}")))
    }

    fn append_settings(&self) -> io::Result<()> {
        let settings = &self.harness.settings;
        self.configure(|_, config| Ok(format!("{config}{settings}")))
    }

    /// Changes the configuration of every server.
    fn configure(&self, mut change: impl FnMut(usize, &str) -> io::Result<String>) -> io::Result<()> {
        for node in 0..usize::from(self.nodes) {
            let path = self.config(node);
            let config = std::fs::read_to_string(&path)?;
            std::fs::write(&path, change(node, &config)?)?;
        }
        Ok(())
    }

    /// Sets up the proxies in front of the nodes, if requested. The nodes must not be running yet.
    pub(super) fn start_proxies(&self) -> Result<Option<Links>, ClusterError> {
        match self.harness.links {
            Wiring::Direct => Ok(None),
            Wiring::Proxied => self.bind_proxies().map(Some).map_err(io_error("setting up the proxies")),
        }
    }

    fn bind_proxies(&self) -> io::Result<Links> {
        let mut links = Links::bind(self.nodes.into())?;
        let mut listen_addresses = Vec::new();
        let addresses = links.addresses().to_vec();
        self.configure(|node, config| {
            let proxied = configuration::behind_proxies(config, addresses[node], &addresses);
            let (config, listen_address) =
                proxied.ok_or_else(|| io::Error::other("a configuration has no peer listen address"))?;
            listen_addresses.push(listen_address);
            Ok(config)
        })?;
        links.forward_to(&listen_addresses);
        Ok(links)
    }

    /// Mounts the small disks, if requested, and moves the data directories onto them.
    pub(super) fn mount_disks(&self) -> Result<Vec<SmallDisk>, ClusterError> {
        match self.harness.disks {
            Disks::Shared => Ok(Vec::new()),
            Disks::Small => self.mount_small_disks().map_err(io_error("creating small disks")),
        }
    }

    fn mount_small_disks(&self) -> io::Result<Vec<SmallDisk>> {
        let mut disks = Vec::new();
        self.configure(|node, config| {
            let data = configuration::data_directory(config).ok_or(io::ErrorKind::NotFound)?;
            let from = self.directory.join(data);
            let disk = format!("disk-{}", node + 1);
            disks.push(SmallDisk::mount(&self.directory.join(&disk))?);
            let name = from.file_name().map(Path::new).ok_or(io::ErrorKind::NotFound)?;
            let to = Path::new(&disk).join(name);
            copy_directory(&from, &self.directory.join(&to))?;
            Ok(configuration::with_data_directory(config, &to.to_string_lossy()))
        })?;
        Ok(disks)
    }
}

/// Reserves consecutive free ports, and returns the first.
pub(crate) fn free_ports(count: u16) -> Result<u16, ClusterError> {
    trellis_testkit::ports::reserve(count).map_err(|source| ClusterError::Io { operation: "reserving ports", source })
}
