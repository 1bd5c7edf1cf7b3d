//! A node's data directory: its lock, its identity and the locations of its files.
//!
//! A node is identified by its key and its disk ID. A directory that has lost its contents must return as a different
//! node, because the promises of the old node are lost. A production node therefore never initialises a directory
//! automatically: an unmounted disk must not be mistaken for a new node.

pub mod disk_size;
#[cfg(feature = "schema")]
mod schema;

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::{fmt, io};

use serde::{Deserialize, Serialize};
use trellis_env::choices::Choices;
use trellis_env::secret_file::SecretFileError;
use trellis_env::{Env, blocking, secret_file};
use trellis_link::{Identity, PeerId};
use trellis_s3api::object::{hex, unhex};
use trellis_spec::layout::Member;
use trellis_spec::quorum::NodeId;
use trellis_storage::disks::claim::{DEFAULT_BLOCK_DIR, is_system_dir};
use trellis_storage::log::segment_number;
use trellis_storage::{DataDirectory, OpenError};

pub const IDENTITY_FILE: &str = "node.key";
const DISK_FILE: &str = "disk-id";
/// A marker that is created when the row store is first opened.
const ROWS_MARKER_FILE: &str = "rows-began";
pub const LOG_DIRECTORY: &str = "log";
pub(crate) const PEERS_FILE: &str = "peers";
pub(crate) const CONTACTS_FILE: &str = "contacts.json";
pub const ROWS_DIRECTORY: &str = "rows";
/// The directory that marks a drive of MinIO. The other entries of such a drive are buckets, which can have any name.
const MINIO_MARKER: &str = ".minio.sys";
/// The entries that may exist in a directory before it is initialised, apart from system directories: the block
/// directory, on which a disk may already be mounted, and the leftovers of an interrupted initialisation.
const UNINITIALISED_ENTRIES: [&str; 8] =
    [DEFAULT_BLOCK_DIR, "lock", "format", "format.new", DISK_FILE, "disk-id.new", IDENTITY_FILE, "node.new"];
/// Only the node's user has access, because the directory can contain unencrypted objects.
pub const DIRECTORY_MODE: u32 = 0o700;

/// A node's ID, as configurations and commands show it: its public key and its disk ID.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct NodeName {
    /// The public key, which identifies the node on the network.
    pub key: PeerId,
    /// A random ID, generated when the data directory was initialised.
    pub disk: [u8; 16],
}

/// The error for a malformed node ID.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a node ID consists of 64 hexadecimal digits, a hyphen and 32 more digits, as printed by `trellis node id`")]
pub struct NotANodeName;

/// A node's data directory, locked for this process.
#[derive(Debug)]
pub struct NodeDirectory {
    /// The lock, held until this is dropped.
    pub directory: DataDirectory,
    /// The node's key pair.
    pub identity: Identity,
    /// The disk ID, generated when the directory was initialised.
    pub disk: [u8; 16],
}

/// The reason why a data directory cannot be used. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum NodeDirectoryError {
    /// The directory is locked, corrupt, too new or unreadable.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// A metadata file in the directory cannot be used.
    #[error(transparent)]
    File(#[from] SecretFileError),
    /// The directory contains no node.
    #[error(
        "{0} is not the data directory of a node; check that its disk is mounted. To create a new node there, run \
         `trellis node init --data {0}`"
    )]
    NotInitialised(PathBuf),
    /// The directory contains no node, but other files.
    #[error(
        "{directory} is not the data directory of a node, and contains other files, such as {found}. Check that the path \
         is correct and that its disk is mounted. To create a new node, specify a directory that is empty or does not \
         exist: `trellis node init --data DIR`{}",
        minio_advice(found)
    )]
    Occupied {
        /// The directory.
        directory: PathBuf,
        /// The name of one of those files.
        found: String,
    },
    /// The directory for a new test cluster already contains a node.
    #[error("{0} is the data directory of a node; a test cluster needs a separate directory")]
    HasNode(PathBuf),
    /// The directory contains rows, but the node's key or disk ID is missing.
    #[error(
        "{0} contains the rows of a node, but {IDENTITY_FILE} or {DISK_FILE} is missing; restore these two files from \
         a backup, and leave the other files unchanged. If there is no backup, keep this directory, and create a \
         new node in another one"
    )]
    Incomplete(PathBuf),
    /// The node had a row store, which is now missing.
    #[error(
        "the rows of the node in {directory} are missing: {rows} contains no log segment. The node does not start, \
         because it could undo acknowledged writes. If a disk belongs there, mount it. Otherwise, in a cluster, \
         replace the node: run `trellis invite` on a healthy node, then `trellis join LINE --replace NODE` with an \
         empty data directory, and keep this one. On a single node, run `trellis salvage` to see what is lost and to \
         recover the rest"
    )]
    RowsGone {
        /// The data directory.
        directory: PathBuf,
        /// The directory of the commit log.
        rows: PathBuf,
    },
    /// The configured initial layout differs from the one that the node first started with.
    #[error(
        "the initial layout in the configuration differs from the one that the node in {directory} first started with. \
         That layout identifies the cluster and can no longer change, because data is already stored or another node \
         has joined. Undo the change to [initial_layout]{differences}; addresses may differ. Start the node, and then \
         make the change with `trellis layout assign` (zones and capacities), `trellis layout config` (replicas), or \
         `trellis node replace OLD NEW` (to replace a mistyped node ID with the one that `trellis node list` shows \
         without a role). The number of partitions cannot be changed"
    )]
    OtherLayout {
        /// The data directory.
        directory: PathBuf,
        /// A description of the differences, or empty if they are unknown.
        differences: String,
    },
    /// The cluster secret is not the one that the data was written with.
    #[error(
        "the cluster secret is not the one that the data in {directory} was written with: its fingerprint is \
         {fingerprint}, but {cause}. The node does not start, because it could not decrypt access keys and encrypted \
         objects. Restore the original secret from a backup or another node, in cluster_secret_file or \
         TRELLIS_CLUSTER_SECRET. If the secret was rotated while this node was offline, start the node while another \
         one is reachable. If every copy is lost, see \"Lost cluster secret\" in docs/operate/recovery.md"
    )]
    OtherSecret {
        /// The data directory.
        directory: PathBuf,
        /// The fingerprint of the rejected secret.
        fingerprint: String,
        /// The evidence against the secret.
        cause: String,
    },
    /// A command would generate a cluster secret for a node that already has data.
    #[error(
        "{0} contains the data of a node, but its cluster secret is missing, and a new secret could not decrypt its \
         access keys and encrypted objects. Restore cluster.secret and the configuration from a backup or, for a \
         container, mount the volume that contains them. To create a new cluster, use another directory. If every copy \
         is lost, see \"Lost cluster secret\" in docs/operate/recovery.md"
    )]
    SecretMissing(PathBuf),
}

impl NodeDirectory {
    /// Opens the data directory of an existing node.
    pub fn open(path: &Path) -> Result<Self, NodeDirectoryError> {
        read_name(path)?;
        let directory = DataDirectory::open(path)?;
        let not_initialised = || NodeDirectoryError::NotInitialised(path.to_owned());
        let disk = read_disk_id(path)?.ok_or_else(not_initialised)?;
        let identity = Identity::load(&path.join(IDENTITY_FILE))?.ok_or_else(not_initialised)?;
        let node = NodeDirectory { directory, identity, disk };
        Ok(node)
    }

    /// Opens a data directory, and creates a new node if the directory is empty or does not exist.
    pub fn open_or_create(path: &Path, env: &Env) -> Result<Self, NodeDirectoryError> {
        match read_name(path) {
            Ok(_) | Err(NodeDirectoryError::NotInitialised(_)) => {}
            Err(error) => return Err(error),
        }
        let is_new = !path.exists();
        let directory = DataDirectory::open(path)?;
        if is_new {
            let result = fs::set_permissions(path, Permissions::from_mode(DIRECTORY_MODE));
            result.map_err(secret_file::io_error(path))?;
        }
        let disk = match read_disk_id(path)? {
            Some(disk) => disk,
            None => create_disk_id(path, env)?,
        };
        let identity = Identity::load_or_create(&path.join(IDENTITY_FILE))?;
        let node = NodeDirectory { directory, identity, disk };
        Ok(node)
    }

    /// The node's ID.
    pub fn name(&self) -> NodeName {
        NodeName { key: self.identity.peer_id(), disk: self.disk }
    }

    /// Records that the node has a row store, so that [`check_rows`] can detect its loss.
    pub fn mark_rows_created(&self) -> Result<(), NodeDirectoryError> {
        let path = self.directory.path().join(ROWS_MARKER_FILE);
        if path.exists() {
            Ok(())
        } else {
            Ok(secret_file::write_public(
                &path,
                "This file records that the node has a row store; see docs/README.md\n",
            )?)
        }
    }

    /// The directory of the row store.
    pub fn rows(&self) -> PathBuf {
        self.directory.path().join(ROWS_DIRECTORY)
    }

    /// The directory of the commit log.
    pub fn log(&self) -> PathBuf {
        self.rows().join(LOG_DIRECTORY)
    }

    /// The file that records the commit positions of peers.
    pub fn peers(&self) -> PathBuf {
        self.directory.path().join(PEERS_FILE)
    }

    /// The file that stores the addresses of other nodes.
    pub fn contacts(&self) -> PathBuf {
        self.directory.path().join(CONTACTS_FILE)
    }
}

impl NodeName {
    /// An arbitrary node ID, for property tests.
    pub fn arbitrary(choices: &mut Choices) -> Self {
        let (key, disk) = choices.any();
        Self { key: PeerId(key), disk }
    }

    /// The node ID of a member of a layout.
    pub fn of(member: &Member) -> Self {
        NodeName { key: PeerId(member.key), disk: member.disk }
    }

    /// The short ID that the protocols use.
    pub fn id(&self) -> NodeId {
        Member::derive_id(&self.key.0, &self.disk)
    }
}

/// Reads the ID of the node in a data directory, even while that node is running.
pub fn read_name(path: &Path) -> Result<NodeName, NodeDirectoryError> {
    let disk = read_disk_id(path)?;
    let identity = Identity::load(&path.join(IDENTITY_FILE))?;
    match disk.zip(identity) {
        Some((disk, identity)) => Ok(NodeName { key: identity.peer_id(), disk }),
        None => Err(missing_node_error(path)),
    }
}

/// The directory of the row store in the data directory `data_dir`.
pub fn rows_of(data_dir: &Path) -> PathBuf {
    data_dir.join(ROWS_DIRECTORY)
}

/// Fails if the node has lost its row store, which must not be mistaken for the empty store of a new node.
pub fn check_rows(directory: &Path) -> Result<(), NodeDirectoryError> {
    let log = directory.join(ROWS_DIRECTORY).join(LOG_DIRECTORY);
    let is_foreign = |entry: fs::DirEntry| segment_number(&entry.file_name().to_string_lossy()).is_none();
    let is_empty = match fs::read_dir(&log) {
        Ok(mut entries) => entries.all(|entry| entry.is_ok_and(is_foreign)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => true,
        // Opening the row store will report the error.
        Err(_) => false,
    };
    if is_empty && directory.join(ROWS_MARKER_FILE).exists() {
        Err(NodeDirectoryError::RowsGone { directory: directory.to_owned(), rows: log })
    } else {
        Ok(())
    }
}

/// Whether a node has ever opened its row store in this directory.
pub fn has_run(directory: &Path) -> bool {
    directory.join(ROWS_DIRECTORY).exists() || directory.join(ROWS_MARKER_FILE).exists()
}

/// Fails if the node in this directory has run, and so depends on an existing cluster secret.
pub fn check_may_generate_secret(directory: &Path) -> Result<(), NodeDirectoryError> {
    if has_run(directory) { Err(NodeDirectoryError::SecretMissing(directory.to_owned())) } else { Ok(()) }
}

/// Fails if this directory, which is to hold the data directories of several nodes, is itself a data directory
/// of Trellis or MinIO.
pub fn check_no_node(directory: &Path) -> Result<(), NodeDirectoryError> {
    check_not_minio(directory)?;
    if directory.join(IDENTITY_FILE).exists() { Err(NodeDirectoryError::HasNode(directory.to_owned())) } else { Ok(()) }
}

fn check_not_minio(directory: &Path) -> Result<(), NodeDirectoryError> {
    if directory.join(MINIO_MARKER).exists() {
        Err(NodeDirectoryError::Occupied { directory: directory.to_owned(), found: MINIO_MARKER.to_owned() })
    } else {
        Ok(())
    }
}

fn minio_advice(found: &str) -> &'static str {
    match found {
        MINIO_MARKER => {
            ". This directory holds the data of MinIO, which Trellis cannot read: keep MinIO running on it, and copy the \
             buckets with `trellis mirror` (docs/deploy/migrate.md)"
        }
        _ => "",
    }
}

/// The error for a directory without a complete node. Only `NotInitialised` allows a node to be created there.
fn missing_node_error(path: &Path) -> NodeDirectoryError {
    if let Err(error) = check_not_minio(path) {
        return error;
    }
    let directory = path.to_owned();
    if path.join(ROWS_DIRECTORY).exists() {
        return NodeDirectoryError::Incomplete(directory);
    }
    match find_other_file(path) {
        Ok(None) => NodeDirectoryError::NotInitialised(directory),
        Ok(Some(file_name)) => NodeDirectoryError::Occupied { directory, found: file_name },
        Err(error) => secret_file::io_error(path)(error).into(),
    }
}

/// The name of an entry that is not expected in an uninitialised data directory, if there is one.
fn find_other_file(directory: &Path) -> io::Result<Option<String>> {
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        entries => entries?,
    };
    for entry in entries {
        let name = entry?.file_name().to_string_lossy().into_owned();
        if !is_system_dir(&name) && !UNINITIALISED_ENTRIES.contains(&name.as_str()) {
            return Ok(Some(name));
        }
    }
    Ok(None)
}

fn read_disk_id(directory: &Path) -> Result<Option<[u8; 16]>, NodeDirectoryError> {
    let path = directory.join(DISK_FILE);
    let Some(text) = read_public(&path)? else {
        return Ok(None);
    };
    let malformed = || secret_file::malformed(&path, "32 hexadecimal digits; restore the file from a backup");
    Ok(Some(unhex(text.trim()).ok_or_else(malformed)?))
}

fn create_disk_id(directory: &Path, env: &Env) -> Result<[u8; 16], NodeDirectoryError> {
    let disk = env.random_id();
    secret_file::write_public(&directory.join(DISK_FILE), &format!("{}\n", hex(&disk)))?;
    Ok(disk)
}

/// Reads a file that holds no secret. Returns `None` if it does not exist.
pub fn read_public(path: &Path) -> Result<Option<String>, SecretFileError> {
    match blocking::run(|| fs::read_to_string(path)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some).map_err(secret_file::io_error(path)),
    }
}

impl fmt::Display for NodeName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.key, hex(&self.disk))
    }
}

impl FromStr for NodeName {
    type Err = NotANodeName;

    fn from_str(text: &str) -> Result<Self, NotANodeName> {
        let (key, disk) = text.split_once('-').ok_or(NotANodeName)?;
        let key = key.parse().map_err(|_| NotANodeName)?;
        let disk = unhex(disk).ok_or(NotANodeName)?;
        Ok(NodeName { key, disk })
    }
}

impl TryFrom<String> for NodeName {
    type Error = NotANodeName;

    fn try_from(text: String) -> Result<Self, NotANodeName> {
        text.parse()
    }
}

impl From<NodeName> for String {
    fn from(name: NodeName) -> String {
        name.to_string()
    }
}
