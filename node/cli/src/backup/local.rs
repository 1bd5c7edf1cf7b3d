//! The node on this machine, and its files for backups, to which the commands fall back.

use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use trellis_admin::{Client, ClientError, Endpoints};
use trellis_config::variables::DATA_DIR;
use trellis_mirror::Profile;

use crate::mirror::Failure;
use crate::terminal::admin::{
    AdminArgs, CONFIG_VARIABLE, SYSTEM_CONFIG, data_dir_of, exit_with_usage_error, path_variable,
};
use crate::terminal::output::quoted;

/// The files of the node that `trellis status` would query.
pub(super) static FILES: LazyLock<NodeFiles> = LazyLock::new(NodeFiles::locate);

/// Where a node keeps its files. The node need not be running.
pub(super) struct NodeFiles {
    /// `None` for a node of `trellis dev`, or one that only variables describe.
    pub(super) config: Option<PathBuf>,
    /// The directory of the configuration file or, without one, the data directory.
    pub(super) directory: PathBuf,
}

impl NodeFiles {
    fn locate() -> NodeFiles {
        let named_config = path_variable(CONFIG_VARIABLE);
        let data_dir = AdminArgs::default().data_dir().ok();
        let Some(data_dir) = data_dir.and_then(|dir| dir.canonicalize().ok()) else {
            // The key file is also needed after the node's disk is lost.
            return NodeFiles::next_to(&named_config.unwrap_or_else(|| SYSTEM_CONFIG.into()));
        };
        // The variable overrides the directory in every file, so only a file that is named as well can belong to the node.
        let usual_configs = [SYSTEM_CONFIG.into(), data_dir.with_file_name("trellis.toml")];
        let usual_configs = usual_configs.into_iter().filter(|_| path_variable(DATA_DIR).is_none());
        let describes_node = |config: &PathBuf| {
            let described = data_dir_of(config).ok().and_then(|dir| dir.canonicalize().ok());
            described.as_ref() == Some(&data_dir)
        };
        match named_config.into_iter().chain(usual_configs).find(describes_node) {
            Some(config) => NodeFiles::next_to(&config),
            None => NodeFiles { config: None, directory: data_dir },
        }
    }

    fn next_to(config: &Path) -> NodeFiles {
        let config = std::path::absolute(config).unwrap_or_else(|_| config.to_owned());
        NodeFiles { directory: config.parent().unwrap_or(&config).to_owned(), config: Some(config) }
    }

    pub(super) fn key_file(&self) -> PathBuf {
        self.directory.join("backup.key")
    }

    /// The profiles, in the format of `~/.aws/config`.
    pub(super) fn profiles(&self) -> PathBuf {
        self.directory.join("backup.conf")
    }
}

/// The node's key file. Exits as for a missing option if it does not exist.
pub(super) fn require_key_file() -> PathBuf {
    let path = FILES.key_file();
    if matches!(path.try_exists(), Ok(false)) {
        exit_with_usage_error(&format!(
            "specify the repository's key with --key-file FILE, because {} does not exist; for an existing repository, \
             that is your saved copy of its key file",
            quoted(&path)
        ));
    }
    path
}

/// Reads a profile from the files of the AWS CLI, or else from those of the node.
pub(super) fn load_profile(name: &str) -> Result<Profile, trellis_mirror::Error> {
    Profile::load_or(name, || FILES.profiles())
}

/// Connects to the node. A connection must not be kept during a transfer, because the node can restart meanwhile.
pub(super) async fn connect() -> Result<Client, Failure> {
    match Client::connect(&AdminArgs::default().data_dir()?).await {
        // The usual message suggests --data, which these commands do not have.
        Err(ClientError::NotRunning { directory: folder }) => Err(format!(
            "no node is running in {}; start it, run the command with sudo, or select another node with {CONFIG_VARIABLE}",
            quoted(&folder)
        )
        .into()),
        connected => Ok(connected?),
    }
}

/// A profile for the node with this access key.
pub(super) fn profile(name: &str, endpoints: &Endpoints, id: &str, secret: &str) -> Result<Profile, Failure> {
    let settings = [
        ("endpoint_url", endpoints.s3.as_str()),
        ("region", endpoints.region.as_str()),
        ("aws_access_key_id", id),
        ("aws_secret_access_key", secret),
    ];
    let k2v = endpoints.k2v.as_deref().map(|url| ("k2v_endpoint_url", url));
    Ok(Profile::new(name, settings.into_iter().chain(k2v))?)
}
