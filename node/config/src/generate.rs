//! Generates the files of a multi-process cluster, on one machine or on separate machines.

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use serde::Serialize;

use trellis_cluster::folder::{NodeDirectory, NodeDirectoryError, NodeName, check_may_generate_secret, check_no_node};
use trellis_env::Env;
use trellis_env::advice::advice;
use trellis_env::ownership::create_dirs;
use trellis_env::secret_file::{self, SecretFileError};
use trellis_s3api::bucket::{AccessKey, Secret};
use trellis_s3api::front::ANY_REGION;
use trellis_s3api::object::hex;
use trellis_store::NewKey;

use crate::stored_layout::quoted;
use crate::{credentials, partitions};

/// The line of a new configuration that has no region.
pub(crate) const NO_REGION: &str =
    "# region = \"us-east-1\"    # If this is unset, requests can be signed for any region.";
const SECRET_FILE: &str = "cluster.secret";
const CREDENTIALS_FILE: &str = "credentials.env";
const ENDPOINTS_FILE: &str = "endpoints.txt";
/// The K2V URL of each node, one per line.
pub const K2V_ENDPOINTS_FILE: &str = "k2v-endpoints.txt";
const REPLICATION_FACTOR: u16 = 3;

/// The parameters of a cluster whose nodes run on one machine.
#[derive(Debug, Clone)]
pub struct Generation {
    /// The number of nodes.
    pub nodes: u16,
    /// The output directory.
    pub directory: PathBuf,
    /// The first node's S3 address. The other nodes use the following ports.
    pub s3: SocketAddr,
    /// The first node's address for peer connections. The other nodes use the following ports. If `None`, the ports
    /// follow those for S3.
    pub links: Option<SocketAddr>,
    /// The first node's admin address. The other nodes use the following ports. If `None`, no admin address is
    /// configured.
    pub admin: Option<SocketAddr>,
    /// The first node's K2V address. The other nodes use the following ports. If `None`, K2V is disabled.
    pub k2v: Option<SocketAddr>,
    /// The number of partitions. If `None`, it is the recommended one.
    pub partitions: Option<u32>,
}

/// The parameters of a cluster whose nodes run on separate machines or containers. All nodes listen on the same ports.
#[derive(Debug, Clone)]
pub struct HostsGeneration {
    /// The host name or IP address at which peers and clients reach each machine.
    pub hosts: Vec<String>,
    /// The output directory for the files of all nodes.
    pub directory: PathBuf,
    /// Each node's S3 listen address.
    pub s3: SocketAddr,
    /// Each node's listen address for peer connections.
    pub links: SocketAddr,
    /// The number of partitions. If `None`, it is the recommended one.
    pub partitions: Option<u32>,
}

/// The generated files and endpoints.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Generated {
    /// One configuration for each node.
    pub configs: Vec<PathBuf>,
    /// One S3 URL for each node.
    pub endpoints: Vec<String>,
    /// The file with the access key that the cluster creates at its first start.
    pub credentials: PathBuf,
}

/// The reason why generation failed.
#[derive(Debug, thiserror::Error)]
pub enum GenerateError {
    /// A file already exists. Nothing was changed.
    #[error("{0} already exists and will not be overwritten; choose another file or directory")]
    Exists(PathBuf),
    /// The range of ports is invalid. Nothing was changed.
    #[error("cannot use {count} consecutive ports starting at {first}; choose another first port")]
    Ports {
        /// The number of ports that are needed.
        count: u16,
        /// The first port.
        first: u16,
    },
    /// The output directory cannot be created. Nothing was changed.
    #[error("cannot create {directory}: {source}{}", advice(source))]
    Directory {
        /// The directory.
        directory: PathBuf,
        /// The operating system's error.
        source: std::io::Error,
    },
    /// A data directory cannot be created. Other files may have been written.
    #[error(transparent)]
    Node(#[from] NodeDirectoryError),
    /// A file cannot be written. Other files may have been written.
    #[error(transparent)]
    File(#[from] SecretFileError),
}

/// A node whose configuration is being generated.
#[derive(Debug)]
struct PlannedNode {
    name: String,
    id: NodeName,
    addresses: NodeAddresses,
}

/// The addresses and the zone of a node.
#[derive(Debug)]
struct NodeAddresses {
    s3: SocketAddr,
    links: SocketAddr,
    admin: Option<SocketAddr>,
    k2v: Option<SocketAddr>,
    zone: String,
    /// The address at which peers dial the node.
    address: String,
}

/// Writes the configurations, the cluster secret and the first access key, and creates the data directories.
pub fn generate(env: &Env, parameters: &Generation) -> Result<Generated, GenerateError> {
    let s3 = consecutive_addresses(parameters.s3, parameters.nodes)?;
    let links = match parameters.links {
        Some(first) => consecutive_addresses(first, parameters.nodes)?,
        None => consecutive_addresses(parameters.s3, parameters.nodes.saturating_mul(2))?.split_off(s3.len()),
    };
    let endpoints = s3.iter().map(|address| format!("http://{address}")).collect();
    let optional_addresses = |first: Option<SocketAddr>| {
        first.map_or(Ok(Vec::new()), |first| consecutive_addresses(first, parameters.nodes))
    };
    let mut admin = optional_addresses(parameters.admin)?.into_iter();
    let mut k2v = optional_addresses(parameters.k2v)?.into_iter();
    let all_addresses = (1..).zip(s3.into_iter().zip(links));
    let all_addresses = all_addresses.map(|(number, (s3, links))| NodeAddresses {
        s3,
        links,
        admin: admin.next(),
        k2v: k2v.next(),
        zone: format!("zone-{number}"),
        address: links.to_string(),
    });
    write(env, &parameters.directory, endpoints, all_addresses.collect(), parameters.partitions)
}

/// Like [`generate`], for nodes on separate machines. Each node's zone is named after its host.
pub fn generate_for_hosts(env: &Env, parameters: &HostsGeneration) -> Result<Generated, GenerateError> {
    let HostsGeneration { hosts, directory: dir, s3, links, partitions } = parameters;
    let address_of = |host: &String, port: u16| match host.parse::<IpAddr>() {
        Ok(ip) => SocketAddr::new(ip, port).to_string(),
        Err(_) => format!("{host}:{port}"),
    };
    let endpoints = hosts.iter().map(|host| format!("http://{}", address_of(host, s3.port())));
    let all_addresses = hosts.iter().map(|host| NodeAddresses {
        s3: *s3,
        links: *links,
        admin: None,
        k2v: None,
        zone: host.clone(),
        address: address_of(host, links.port()),
    });
    write(env, dir, endpoints.collect(), all_addresses.collect(), *partitions)
}

fn write(
    env: &Env,
    dir: &Path,
    endpoints: Vec<String>,
    all_addresses: Vec<NodeAddresses>,
    partitions: Option<u32>,
) -> Result<Generated, GenerateError> {
    check_no_node(dir)?;
    create_dirs(dir).map_err(|source| GenerateError::Directory { directory: dir.to_owned(), source })?;
    let secret = dir.join(SECRET_FILE);
    if !secret.exists() {
        (1..=all_addresses.len())
            .try_for_each(|number| check_may_generate_secret(&dir.join(format!("node-{number}"))))?;
    }
    write_cluster_secret(env, &secret)?;
    let credentials = dir.join(CREDENTIALS_FILE);
    let first = endpoints.first().map_or("", String::as_str);
    credentials::write(&credentials, &random_key(env), first, ANY_REGION, None)?;
    secret_file::write_public(&dir.join(ENDPOINTS_FILE), &format!("{}\n", endpoints.join("\n")))?;
    let k2v = all_addresses.iter().filter_map(|addresses| addresses.k2v);
    let k2v: Vec<String> = k2v.map(|address| format!("http://{address}\n")).collect();
    if !k2v.is_empty() {
        secret_file::write_public(&dir.join(K2V_ENDPOINTS_FILE), &k2v.concat())?;
    }
    let mut nodes = Vec::new();
    for (number, addresses) in (1..).zip(all_addresses) {
        let name = format!("node-{number}");
        let id = NodeDirectory::open_or_create(&dir.join(&name), env)?.name();
        nodes.push(PlannedNode { name, id, addresses });
    }
    let partitions = partitions.unwrap_or_else(|| partitions::recommended(nodes.len()));
    let mut configs = Vec::new();
    for node in &nodes {
        let path = dir.join(format!("{}.toml", node.name));
        secret_file::write_public(&path, &config_text(node, &nodes, partitions))?;
        configs.push(path);
    }
    Ok(Generated { configs, endpoints, credentials })
}

/// Writes a new cluster secret. Fails if the file exists.
pub fn write_cluster_secret(env: &Env, path: &Path) -> Result<(), GenerateError> {
    if path.exists() {
        return Err(GenerateError::Exists(path.to_owned()));
    }
    let mut secret = [0; 32];
    env.random.fill(&mut secret);
    Ok(secret_file::write(path, format!("{}\n", hex(&secret)).as_bytes())?)
}

pub(crate) fn random_key(env: &Env) -> NewKey {
    let mut id = [0; 9];
    let mut secret = [0; 20];
    env.random.fill(&mut id);
    env.random.fill(&mut secret);
    NewKey { id: AccessKey(format!("TK{}", hex(&id).to_uppercase())), secret: Secret(hex(&secret)) }
}

/// Returns `count` addresses with consecutive ports, starting at `first`.
fn consecutive_addresses(first: SocketAddr, count: u16) -> Result<Vec<SocketAddr>, GenerateError> {
    let port = |offset| first.port().checked_add(offset).filter(|_| first.port() > 0);
    let ports: Option<Vec<u16>> = (0..count).map(port).collect();
    let ports = ports.ok_or(GenerateError::Ports { count, first: first.port() })?;
    let address = |port| SocketAddr::new(first.ip(), port);
    Ok(ports.into_iter().map(address).collect())
}

/// The configuration file of `node`, without the keys that keep their defaults.
fn config_text(node: &PlannedNode, nodes: &[PlannedNode], partitions: u32) -> String {
    let count = u16::try_from(nodes.len()).unwrap_or(u16::MAX);
    let replication_factor = count.min(REPLICATION_FACTOR);
    let entry = |node: &PlannedNode| {
        format!(
            "\n[[initial_layout.nodes]]\nid = \"{}\"\nzone = {}\ncapacity_bytes = 1_000_000_000_000\naddress = {}\n",
            node.id,
            quoted(&node.addresses.zone),
            quoted(&node.addresses.address)
        )
    };
    let partitions = match partitions {
        partitions::DEFAULT => String::new(),
        count => format!("partitions = {count}\n"),
    };
    let entries: String = nodes.iter().map(entry).collect();
    let section = |name: &str, address: Option<SocketAddr>| {
        let text = address.map(|address| format!("\n[{name}]\nlisten = \"{address}\"\n"));
        text.unwrap_or_default()
    };
    format!(
        "# Written by `trellis config generate`; deploy/trellis.example.toml explains every key.
data_dir = \"{name}\"
cluster_secret_file = \"{SECRET_FILE}\"
first_access_key_file = \"{CREDENTIALS_FILE}\"

[s3]
listen = \"{s3}\"
{NO_REGION}

[links]
listen = \"{links}\"
{admin}{k2v}
# The same on all nodes.
[initial_layout]
replication_factor = {replication_factor}
{partitions}{entries}",
        name = node.name,
        s3 = node.addresses.s3,
        links = node.addresses.links,
        admin = section("admin", node.addresses.admin),
        k2v = section("k2v", node.addresses.k2v),
    )
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::{Strategy, any, prop_assert_eq, proptest};

    use trellis_link::PeerId;

    use super::*;
    use crate::{AdminListen, Config};

    fn planned() -> impl Strategy<Value = PlannedNode> {
        let ports = [1..=u16::MAX, 1..=u16::MAX, 1..=u16::MAX];
        let any = (any::<([u8; 32], [u8; 16], IpAddr)>(), ports);
        any.prop_map(|((key, disk, ip), [s3, links, admin])| PlannedNode {
            name: format!("node-{links}"),
            id: NodeName { key: PeerId(key), disk },
            addresses: NodeAddresses {
                s3: SocketAddr::new(ip, s3),
                links: SocketAddr::new(ip, links),
                admin: (admin % 2 == 0).then(|| SocketAddr::new(ip, admin)),
                k2v: (admin % 3 == 0).then(|| SocketAddr::new(ip, admin)),
                zone: format!("zone-{s3}"),
                address: SocketAddr::new(ip, links).to_string(),
            },
        })
    }

    proptest! {
        #[test]
        fn generated_configurations_match_their_nodes(nodes in vec(planned(), 1..12), power in 7..11_u32) {
            for node in &nodes {
                let config = Config::parse(&config_text(node, &nodes, 1 << power), Path::new("/cluster/node.toml")).unwrap();
                prop_assert_eq!(config.k2v.listen, node.addresses.k2v);
                prop_assert_eq!(config.initial_layout.partitions, 1 << power);
                prop_assert_eq!(&config.data_dir, Path::new(&node.name));
                prop_assert_eq!((config.s3.listen, config.links.listen), (node.addresses.s3, node.addresses.links));
                prop_assert_eq!(config.admin.listen, node.addresses.admin.map(AdminListen::At));
                let configured = config.initial_layout.nodes.iter().map(|node| (node.id, node.address.clone()));
                let planned = nodes.iter().map(|node| (node.id, node.addresses.address.clone()));
                prop_assert_eq!(configured.collect::<Vec<_>>(), planned.collect::<Vec<_>>());
            }
        }
    }

    #[tokio::test]
    async fn nodes_on_separate_machines_dial_each_other_by_host_name() {
        let home = tempfile::tempdir().unwrap();
        let env = Env::real();
        let parameters = HostsGeneration {
            hosts: ["garden", "192.0.2.7", "2001:db8::1"].map(str::to_owned).into(),
            directory: home.path().join("cluster"),
            s3: "0.0.0.0:3900".parse().unwrap(),
            links: "0.0.0.0:3901".parse().unwrap(),
            partitions: None,
        };
        let generated = generate_for_hosts(&env, &parameters).unwrap();
        assert_eq!(generated.endpoints[2], "http://[2001:db8::1]:3900");
        let config = Config::load(&generated.configs[1]).unwrap();
        let nodes = config.initial_layout.nodes.iter();
        let addresses: Vec<&str> = nodes.map(|node| node.address.as_str()).collect();
        assert_eq!(addresses, ["garden:3901", "192.0.2.7:3901", "[2001:db8::1]:3901"]);
        assert_eq!((config.s3.listen, config.links.listen), (parameters.s3, parameters.links));
    }

    #[tokio::test]
    async fn generated_files_load_and_are_never_overwritten() {
        let home = tempfile::tempdir().unwrap();
        let env = Env::real();
        let parameters = Generation {
            nodes: 4,
            directory: home.path().join("cluster"),
            s3: "127.0.0.1:3900".parse().unwrap(),
            links: None,
            admin: Some("127.0.0.1:4000".parse().unwrap()),
            k2v: None,
            partitions: None,
        };
        let generated = generate(&env, &parameters).unwrap();
        assert_eq!(generated.endpoints[3], "http://127.0.0.1:3903");
        let configs: Vec<Config> = generated.configs.iter().map(|path| Config::load(path).unwrap()).collect();
        for (config, path) in configs.iter().zip(&generated.configs) {
            assert_eq!(config.initial_layout, configs[0].initial_layout);
            let name = NodeDirectory::open(&config.data_dir).unwrap().name();
            assert!(config.initial_layout.nodes.iter().any(|node| node.id == name));
            config.cluster_secret(path).unwrap();
        }
        assert_eq!(configs[0].links.listen, "127.0.0.1:3904".parse().unwrap());
        let admin = AdminListen::At("127.0.0.1:4001".parse().unwrap());
        assert_eq!(configs[1].admin.listen, Some(admin));
        assert!(matches!(generate(&env, &parameters), Err(GenerateError::Exists(_))));
        let high =
            Generation { s3: "127.0.0.1:65533".parse().unwrap(), directory: home.path().join("high"), ..parameters };
        assert!(matches!(generate(&env, &high), Err(GenerateError::Ports { .. })));
        assert!(!home.path().join("high").exists());
    }
}
