//! Writes the files of a node for `trellis up` and `trellis join`. They are the same files as in a manual setup.

use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use rustix::fs::stat;

use trellis_cluster::folder::{NodeDirectory, NodeDirectoryError, check_may_generate_secret, has_run};
use trellis_env::Env;
use trellis_env::advice::advice;
use trellis_env::ownership::{create_dirs, inherit_owner};
use trellis_env::secret_file::{self, SecretFileError};
use trellis_link::ClusterSecret;
use trellis_s3api::front::ANY_REGION;
use trellis_s3api::object::unhex;

use super::{Newcomer, Welcome};
use crate::generate::NO_REGION;
use crate::shared::{InheritError, SharedSettings, write_config};
use crate::stored_layout::{quoted, read_text, to_toml};
use crate::variables::{ACCESS_KEY_ID, REGION, Variables};
use crate::{
    AdminListen, Config, ConfigError, GenerateError, InitialLayout, LayoutNode, Redundancy, SECRET_VARIABLE,
    credentials, partitions, random_key, write_cluster_secret,
};

const SECRET_FILE: &str = "cluster.secret";
/// The file with the access key that the cluster creates at its first start.
pub const CREDENTIALS_FILE: &str = "credentials.env";

/// The paths and listen addresses of a new node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Installation {
    /// The configuration file. The cluster secret and the first access key are stored in the same directory.
    pub config: PathBuf,
    /// The data directory.
    pub data: PathBuf,
    /// The S3 listen address.
    pub s3: SocketAddr,
    /// The listen address for peer connections.
    pub links: SocketAddr,
    /// The address at which peers should dial the node, if one was specified.
    pub advertise: Option<String>,
}

/// The listeners of a new node besides those in [`Installation`]. Each keeps its default if it is unset.
#[derive(Default)]
pub struct OtherListeners {
    pub admin: Option<AdminListen>,
    pub metrics: Option<SocketAddr>,
    pub website: Option<SocketAddr>,
    pub k2v: Option<SocketAddr>,
}

/// Additional inputs for the files of a new node.
#[derive(Default)]
pub struct SetupOptions {
    pub listeners: OtherListeners,
    /// A secret that is provided by a variable is not written to a file.
    pub variables: Variables,
    /// The settings that a joining node inherits.
    pub inherited: SharedSettings,
}

/// The reason why a node's files were not written.
#[derive(Debug, thiserror::Error)]
pub enum SetupError {
    /// The configuration file already exists.
    #[error(
        "{0} already exists and was not overwritten: edit it if a setting is wrong, and start its node with \
         `trellis server --config {0}`, or choose other paths with --config and --data"
    )]
    Exists(PathBuf),
    /// A file of another node, or of an earlier attempt, already exists.
    #[error(
        "{0} already exists and was not overwritten, because another node may need it: choose other paths with \
         --config and --data, or move the file"
    )]
    Foreign(PathBuf),
    /// A directory cannot be created.
    #[error("cannot create {directory}: {source}{}", advice(source))]
    Directory {
        /// The directory.
        directory: PathBuf,
        /// The operating system's error.
        source: std::io::Error,
    },
    /// The data directory cannot be used.
    #[error(transparent)]
    Data(#[from] NodeDirectoryError),
    /// The cluster secret cannot be generated.
    #[error(transparent)]
    Secret(#[from] GenerateError),
    /// A file cannot be written.
    #[error(transparent)]
    File(#[from] SecretFileError),
    /// The inviting node sent a malformed cluster secret.
    #[error("the inviting node sent an invalid cluster secret: run the same version on both machines")]
    NoSecret,
    /// A variable is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The secret in the environment variable is not that of the cluster.
    #[error("{SECRET_VARIABLE} is not the secret of the cluster: correct or remove it, and join with a new invitation")]
    OtherSecret,
}

impl Installation {
    /// Fails if the configuration file, a cluster secret or a credentials file already exists.
    pub fn check(&self) -> Result<(), SetupError> {
        if self.config.exists() {
            return Err(SetupError::Exists(self.config.clone()));
        }
        let others = [SECRET_FILE, CREDENTIALS_FILE].map(|file| self.sibling_path(file));
        match others.into_iter().find(|file| file.exists()) {
            Some(file) => Err(SetupError::Foreign(file)),
            None => Ok(()),
        }
    }

    fn sibling_path(&self, file: &str) -> PathBuf {
        self.config.with_file_name(file)
    }

    /// Transfers a secret that root has written to the owner of the data directory, who runs the node.
    fn transfer_ownership(&self, secret: &Path) -> Result<(), SetupError> {
        let file = File::open(secret).map_err(secret_file::io_error(secret))?;
        inherit_owner(file, || stat(&self.data));
        Ok(())
    }

    /// The URL of S3 for clients. For a wildcard address, it uses the advertised host or the loopback interface.
    pub fn endpoint(&self) -> String {
        let advertised = self.advertise.as_deref().and_then(|address| address.rsplit_once(':'));
        match (self.s3.ip().is_unspecified(), advertised) {
            (false, _) => format!("http://{}", self.s3),
            (true, Some((host, _))) => format!("http://{host}:{}", self.s3.port()),
            (true, None) => format!("http://{}:{}", Ipv4Addr::LOCALHOST, self.s3.port()),
        }
    }

    /// Validates the variables against the configuration of a one-node cluster, before an invitation is used or a file
    /// is written. Returns the cluster secret if a variable provides it.
    pub fn check_variables(
        &self,
        options: &SetupOptions,
        node: &Newcomer,
    ) -> Result<Option<ClusterSecret>, ConfigError> {
        let node = Newcomer { zone: "zone".to_owned(), ..node.clone() };
        let layout = one_node_layout(&node, &self.links.to_string(), partitions::DEFAULT);
        let text = self.config_text(options, "", ANY_REGION, false, &layout);
        let config = Config::parse_with(Some(&text), &self.config, &options.variables)?;
        let is_provided = options.variables.is_set(SECRET_VARIABLE);
        is_provided.then(|| config.cluster_secret(&self.config)).transpose()
    }

    fn config_text(
        &self,
        options: &SetupOptions,
        command: &str,
        region: &str,
        has_first_key: bool,
        initial_layout: &str,
    ) -> String {
        let secret = if options.variables.is_set(SECRET_VARIABLE) {
            format!("# The cluster secret comes from {SECRET_VARIABLE} or {SECRET_VARIABLE}_FILE.")
        } else {
            format!("cluster_secret_file = {}", quoted(SECRET_FILE))
        };
        let path = |path: &Path| quoted(&path.to_string_lossy());
        let first_key_line = if has_first_key {
            format!("first_access_key_file = {}\n", quoted(CREDENTIALS_FILE))
        } else {
            String::new()
        };
        let region = match region {
            ANY_REGION => NO_REGION.to_owned(),
            name => format!("region = {}", quoted(name)),
        };
        let advertise = self.advertise.as_deref();
        let advertise = advertise.map_or_else(String::new, |to| format!("advertise = {}\n", quoted(to)));
        format!(
            "# Written by `{command}`; deploy/trellis.example.toml explains every key.
data_dir = {data}
{secret}
{first_key_line}
[s3]
listen = \"{s3}\"
{region}

[links]
listen = \"{links}\"
{advertise}{listeners}
# Must be identical on all nodes, and must never change.
{initial_layout}",
            data = path(&self.data),
            s3 = self.s3,
            links = self.links,
            listeners = options.listeners.tables(),
        )
    }
}

impl OtherListeners {
    fn tables(&self) -> String {
        let admin = self.admin.map(|admin| match admin {
            AdminListen::Off => "off".to_owned(),
            AdminListen::At(address) => address.to_string(),
        });
        let others = [("metrics", self.metrics), ("website", self.website), ("k2v", self.k2v)];
        let others = others.map(|(table, address)| (table, address.map(|address| address.to_string())));
        let all = [("admin", admin)].into_iter().chain(others);
        all.filter_map(|(table, address)| Some(format!("\n[{table}]\nlisten = \"{}\"\n", address?))).collect()
    }
}

fn create_parent_directory(config: &Path) -> Result<(), SetupError> {
    let dir = config.parent().filter(|dir| !dir.as_os_str().is_empty());
    let dir = dir.unwrap_or(Path::new("."));
    create_dirs(dir).map_err(|source| SetupError::Directory { directory: dir.to_owned(), source })
}

/// Writes the files of a new one-node cluster, which other nodes will reach at `address`.
///
/// If the node has run before, only its configuration is written again: it keeps its layout and keys, and needs its
/// secret.
pub fn create_cluster(
    env: &Env,
    installation: &Installation,
    options: &SetupOptions,
    node: &Newcomer,
    address: &str,
    partitions: u32,
) -> Result<(), SetupError> {
    installation.check()?;
    create_parent_directory(&installation.config)?;
    if !options.variables.is_set(SECRET_VARIABLE) {
        check_may_generate_secret(&installation.data)?;
        let secret = installation.sibling_path(SECRET_FILE);
        write_cluster_secret(env, &secret)?;
        installation.transfer_ownership(&secret)?;
    }
    let region = options.variables.value(REGION)?;
    let region = region.as_deref().unwrap_or(ANY_REGION);
    let is_new = !has_run(&installation.data);
    let generates_key = is_new && !options.variables.is_set(ACCESS_KEY_ID);
    if generates_key {
        let credentials = installation.sibling_path(CREDENTIALS_FILE);
        credentials::write(&credentials, &random_key(env), &installation.endpoint(), region, None)?;
        installation.transfer_ownership(&credentials)?;
    }
    let stored = read_text(&installation.data).filter(|_| !is_new);
    let layout = stored.unwrap_or_else(|| one_node_layout(node, address, partitions));
    let text = installation.config_text(options, "trellis up", region, generates_key, &layout);
    Ok(secret_file::write_public(&installation.config, &text)?)
}

/// The `[initial_layout]` table of a new cluster.
fn one_node_layout(node: &Newcomer, address: &str, partitions: u32) -> String {
    let layout = InitialLayout {
        replication_factor: 1,
        zone_redundancy: Redundancy::default(),
        partitions,
        nodes: vec![LayoutNode {
            id: node.id,
            zone: node.zone.clone(),
            capacity_bytes: node.capacity_bytes,
            address: address.to_owned(),
        }],
    };
    let layout = to_toml(&layout);
    layout.lines().filter(|line| !line.starts_with('#')).map(|line| format!("{line}\n")).collect()
}

/// Writes the files of a node that joins a cluster. `provided` is the result of [`Installation::check_variables`].
pub fn create_node(
    installation: &Installation,
    options: &SetupOptions,
    welcome: &Welcome,
    provided: Option<&ClusterSecret>,
) -> Result<(), SetupError> {
    installation.check()?;
    create_parent_directory(&installation.config)?;
    let secret = unhex::<32>(&welcome.cluster_secret).ok_or(SetupError::NoSecret)?;
    match provided {
        Some(provided) if *provided.bytes() != secret => return Err(SetupError::OtherSecret),
        Some(_) => {}
        None => {
            let file = installation.sibling_path(SECRET_FILE);
            secret_file::write(&file, format!("{}\n", welcome.cluster_secret).as_bytes())?;
            installation.transfer_ownership(&file)?;
        }
    }
    let region = options.inherited.region().unwrap_or(&welcome.region);
    let text = installation.config_text(options, "trellis join", region, false, &welcome.initial_layout);
    let Installation { config, data, .. } = installation;
    write_config(config, &text, &options.inherited, data, &options.variables).map_err(|error| match error {
        InheritError::File(error) => SetupError::File(error),
        InheritError::Syntax(_) | InheritError::Key { .. } => SetupError::Config(ConfigError::Toml {
            path: config.clone(),
            problem: "the inviting node sent invalid settings: run the same version on both machines".to_owned(),
        }),
    })
}

/// Opens the node in the data directory, or creates one if there is none.
pub fn open_or_create_node(env: &Env, installation: &Installation) -> Result<NodeDirectory, SetupError> {
    Ok(NodeDirectory::open_or_create(&installation.data, env)?)
}
