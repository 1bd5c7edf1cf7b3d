//! The data folder of a node: its lock, its identity, its disk, the layout it began with.
//!
//! A node *is* its key and its disk: a folder that lost its content comes back as another node, because what it had
//! promised is gone. So a production node never initialises a folder by itself: a disk that is not mounted must not
//! look like a new node.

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
use trellis_env::{Env, secret_file};
use trellis_link::{Identity, PeerId};
use trellis_s3api::object::{hex, unhex};
use trellis_spec::layout::Member;
use trellis_spec::quorum::NodeId;
use trellis_storage::disks::claim::{DEFAULT_FOLDER, LOST_AND_FOUND};
use trellis_storage::{DataFolder, OpenError};

pub const IDENTITY_FILE: &str = "node.key";
const DISK_FILE: &str = "disk-id";
/// There since rows were kept for the first time.
const ROWS_BEGAN_FILE: &str = "rows-began";
pub const LOG_FOLDER: &str = "log";
pub(crate) const PEERS_FILE: &str = "peers";
pub(crate) const CONTACTS_FILE: &str = "contacts.json";
pub const ROWS_FOLDER: &str = "rows";
/// What may lie in a folder that becomes a node's: what a new file system has in it, the folder for blocks, where a disk may
/// be mounted already, and what is left of a node whose making was cut short.
const BEFORE_A_NODE: [&str; 9] = [
    LOST_AND_FOUND,
    DEFAULT_FOLDER,
    "lock",
    "format",
    "format.new",
    DISK_FILE,
    "disk-id.new",
    IDENTITY_FILE,
    "node.new",
];
/// Objects lie in the folder as they are: only the node's user may look.
pub const FOLDER_MODE: u32 = 0o700;

/// What a configuration calls a node: its public key and the id of its disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct NodeName {
    /// Its identity on the network.
    pub key: PeerId,
    /// Minted when its data folder was initialised.
    pub disk: [u8; 16],
}

/// A text that names no node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a node ID consists of 64 hexadecimal digits, a hyphen and 32 more digits, as printed by `trellis node id`")]
pub struct NotANodeName;

/// The data folder of a node, locked for this process.
#[derive(Debug)]
pub struct NodeFolder {
    /// The lock, held until this is dropped.
    pub folder: DataFolder,
    /// The node's key pair.
    pub identity: Identity,
    /// Minted when the folder was initialised.
    pub disk: [u8; 16],
}

/// Why a data folder cannot be used. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum FolderError {
    /// It is locked, damaged, too new or unreadable.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// A small file in it cannot be used.
    #[error(transparent)]
    File(#[from] SecretFileError),
    /// There is no node in the folder.
    #[error(
        "{0} is not the data directory of a node; check that its disk is mounted. To create a new node there, run \
         `trellis node init --data {0}`"
    )]
    NotInitialised(PathBuf),
    /// There is no node in the folder, and something else is.
    #[error(
        "{folder} is not the data directory of a node, and contains other files, such as {found}. Check that the path \
         is correct and that its disk is mounted. To create a new node, specify a directory that is empty or does not \
         exist: `trellis node init --data DIR`"
    )]
    Occupied {
        /// The folder.
        folder: PathBuf,
        /// One of the things in it.
        found: String,
    },
    /// A cluster was to be made where a node is.
    #[error("{0} is the data directory of a node; a test cluster needs a separate directory")]
    HasNode(PathBuf),
    /// There are rows, but not all of what makes a node.
    #[error(
        "{0} contains the rows of a node, but {IDENTITY_FILE} or {DISK_FILE} is missing; restore these two files from \
         a backup, and leave the other files unchanged. If there is no backup, create a new node in an empty directory"
    )]
    Incomplete(PathBuf),
    /// Rows were kept here, and are gone.
    #[error(
        "the rows of the node in {folder} are missing: {rows} contains no log segment. The node does not start, \
         because it could undo acknowledged writes. If a disk belongs there, mount it. Otherwise, in a cluster, \
         replace the node: run `trellis invite` on a healthy node, then `trellis join LINE --replace NODE` with an \
         empty data directory. On a single node, run `trellis salvage` to see what is lost and to recover the rest"
    )]
    RowsGone {
        /// The data folder.
        folder: PathBuf,
        /// Where rows are kept.
        rows: PathBuf,
    },
    /// The first layout of the configuration is not the one that the node began with.
    #[error(
        "the initial layout in the configuration differs from the one that the node in {folder} first started with. \
         That layout identifies the cluster and can no longer change, because data is already stored or another node \
         has joined. Undo the change to [initial_layout]{differences}; addresses may differ. Start the node, and then \
         make the change with `trellis layout assign` (zones and capacities), `trellis layout config` (replicas), or \
         `trellis node replace OLD NEW` (to replace a mistyped node ID with the one that `trellis node list` shows \
         without a role). The number of partitions cannot be changed"
    )]
    OtherLayout {
        /// The data folder.
        folder: PathBuf,
        /// What to write instead, if that is known.
        differences: String,
    },
    /// The cluster secret is not the one that the data was written with.
    #[error(
        "the cluster secret is not the one that the data in {folder} was written with: its fingerprint is \
         {fingerprint}, but {cause}. The node does not start, because it could not decrypt access keys and encrypted \
         objects. Restore the original secret from a backup or another node, in cluster_secret_file or \
         TRELLIS_CLUSTER_SECRET. If every copy is lost, see \"Lost cluster secret\" in docs/operate/recovery.md"
    )]
    OtherSecret {
        /// The data directory.
        folder: PathBuf,
        /// The fingerprint of the rejected secret.
        fingerprint: String,
        /// The evidence against the secret.
        cause: String,
    },
    /// A command would generate a cluster secret for a node that already has data.
    #[error(
        "{0} contains the data of a node, but its cluster secret is missing, and a new secret could not decrypt its \
         access keys and encrypted objects. Restore cluster.secret and the configuration from a backup or, for a \
         container, mount the volume that contains them. To create a new cluster, use an empty directory. If every copy \
         is lost, see \"Lost cluster secret\" in docs/operate/recovery.md"
    )]
    SecretMissing(PathBuf),
}

impl NodeFolder {
    /// Opens the folder of a node.
    pub fn open(path: &Path) -> Result<Self, FolderError> {
        read_name(path)?;
        let folder = DataFolder::open(path)?;
        let not_initialised = || FolderError::NotInitialised(path.to_owned());
        let disk = read_disk(path)?.ok_or_else(not_initialised)?;
        let identity = Identity::load(&path.join(IDENTITY_FILE))?.ok_or_else(not_initialised)?;
        let opened = NodeFolder { folder, identity, disk };
        Ok(opened)
    }

    /// Opens the folder of a node; makes a new node in an empty one.
    pub fn open_or_create(path: &Path, env: &Env) -> Result<Self, FolderError> {
        match read_name(path) {
            Ok(_) | Err(FolderError::NotInitialised(_)) => {}
            Err(unfit) => return Err(unfit),
        }
        let is_new = !path.exists();
        let folder = DataFolder::open(path)?;
        if is_new {
            let private = fs::set_permissions(path, Permissions::from_mode(FOLDER_MODE));
            private.map_err(secret_file::failed(path))?;
        }
        let disk = match read_disk(path)? {
            Some(disk) => disk,
            None => create_disk(path, env)?,
        };
        let identity = Identity::load_or_create(&path.join(IDENTITY_FILE))?;
        let opened = NodeFolder { folder, identity, disk };
        Ok(opened)
    }

    /// What a configuration calls the node.
    pub fn name(&self) -> NodeName {
        NodeName {
            key: self.identity.peer_id(),
            disk: self.disk,
        }
    }

    /// From now on rows are kept here.
    pub fn rows_began(&self) -> Result<(), FolderError> {
        let path = self.folder.path().join(ROWS_BEGAN_FILE);
        match path.exists() {
            true => Ok(()),
            false => Ok(secret_file::write_public(
                &path,
                "This file records that the node has a row store; see docs/README.md\n",
            )?),
        }
    }

    /// Where rows are kept.
    pub fn rows(&self) -> PathBuf {
        self.folder.path().join(ROWS_FOLDER)
    }

    /// Where the log of the rows is.
    pub fn log(&self) -> PathBuf {
        self.rows().join(LOG_FOLDER)
    }

    /// Where it is written down how far peers were.
    pub fn peers(&self) -> PathBuf {
        self.folder.path().join(PEERS_FILE)
    }

    /// Where it is written down where other nodes are.
    pub fn contacts(&self) -> PathBuf {
        self.folder.path().join(CONTACTS_FILE)
    }
}

impl NodeName {
    /// Any name, for property tests.
    #[doc(hidden)]
    pub fn arbitrary(choices: &mut Choices) -> Self {
        let (key, disk) = choices.any();
        Self { key: PeerId(key), disk }
    }

    /// What a configuration calls a member of a layout.
    pub fn of(member: &Member) -> Self {
        NodeName {
            key: PeerId(member.key),
            disk: member.disk,
        }
    }

    /// Its identity in protocols.
    pub fn id(&self) -> NodeId {
        Member::derive_id(&self.key.0, &self.disk)
    }
}

/// The name of the node in a folder, whether it runs or not.
pub fn read_name(path: &Path) -> Result<NodeName, FolderError> {
    let disk = read_disk(path)?;
    let identity = Identity::load(&path.join(IDENTITY_FILE))?;
    match disk.zip(identity) {
        Some((disk, identity)) => Ok(NodeName {
            key: identity.peer_id(),
            disk,
        }),
        None => Err(without_node(path)),
    }
}

/// Where a node keeps its rows.
pub fn rows_of(data: &Path) -> PathBuf {
    data.join(ROWS_FOLDER)
}

/// Refuses to begin again where rows were kept: an emptied row store must not look like that of a new node.
pub fn check_rows(folder: &Path) -> Result<(), FolderError> {
    let log = folder.join(ROWS_FOLDER).join(LOG_FOLDER);
    let is_empty = match fs::read_dir(&log) {
        Ok(mut entries) => entries.next().is_none(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => true,
        // The row store will say why.
        Err(_) => false,
    };
    match is_empty && folder.join(ROWS_BEGAN_FILE).exists() {
        true => Err(FolderError::RowsGone {
            folder: folder.to_owned(),
            rows: log,
        }),
        false => Ok(()),
    }
}

/// Whether a node has ever opened its row store in this directory.
pub fn has_run(folder: &Path) -> bool {
    folder.join(ROWS_FOLDER).exists() || folder.join(ROWS_BEGAN_FILE).exists()
}

/// Fails if the node in this directory has run, and so depends on an existing cluster secret.
pub fn check_may_generate_secret(folder: &Path) -> Result<(), FolderError> {
    match has_run(folder) {
        true => Err(FolderError::SecretMissing(folder.to_owned())),
        false => Ok(()),
    }
}

/// Refuses the data folder of a node, as a place for the folders of several.
pub fn check_no_node(folder: &Path) -> Result<(), FolderError> {
    match folder.join(IDENTITY_FILE).exists() {
        true => Err(FolderError::HasNode(folder.to_owned())),
        false => Ok(()),
    }
}

/// What a folder is in which there is no whole node: may one be made there?
fn without_node(path: &Path) -> FolderError {
    let folder = path.to_owned();
    if path.join(ROWS_FOLDER).exists() {
        return FolderError::Incomplete(folder);
    }
    match find_other_file(path) {
        Ok(None) => FolderError::NotInitialised(folder),
        Ok(Some(found)) => FolderError::Occupied { folder, found },
        Err(error) => secret_file::failed(path)(error).into(),
    }
}

/// Something that was not there for the sake of a node.
fn find_other_file(folder: &Path) -> io::Result<Option<String>> {
    let entries = match fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        entries => entries?,
    };
    for entry in entries {
        let name = entry?.file_name();
        if BEFORE_A_NODE.iter().all(|known| name != *known) {
            return Ok(Some(name.to_string_lossy().into_owned()));
        }
    }
    Ok(None)
}

fn read_disk(folder: &Path) -> Result<Option<[u8; 16]>, FolderError> {
    let path = folder.join(DISK_FILE);
    let Some(text) = read_public(&path)? else {
        return Ok(None);
    };
    let malformed = || secret_file::malformed(&path, "32 hexadecimal digits; restore the file from a backup");
    Ok(Some(unhex(text.trim()).ok_or_else(malformed)?))
}

fn create_disk(folder: &Path, env: &Env) -> Result<[u8; 16], FolderError> {
    let disk = env.random_id();
    secret_file::write_public(&folder.join(DISK_FILE), &format!("{}\n", hex(&disk)))?;
    Ok(disk)
}

pub fn read_public(path: &Path) -> Result<Option<String>, SecretFileError> {
    match fs::read_to_string(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        read => read.map(Some).map_err(secret_file::failed(path)),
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
