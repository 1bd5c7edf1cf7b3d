//! The identity of block directories, and the errors that prevent a node from using them.
//!
//! Each block directory holds a *marker* file with its ID, and the data directory *records* the IDs of the node's block
//! directories. See `disks/claim.rs`. Type names call a directory a "folder".

use std::path::PathBuf;
use std::{fmt, io};

use serde::{Deserialize, Serialize};

use trellis_env::advice::advice;
use trellis_env::hex::{hex, unhex};
use trellis_env::size::SizeTooSmall;

/// Why the block directories cannot be used. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum BlockDirectoryError {
    /// A recorded directory has no marker, probably because its disk is not mounted.
    #[error(
        "{path} should contain blocks of this node (directory {id}), but the marker {MARKER_FILE} is missing, most \
         likely because its disk is not mounted. Mount the disk and start the node again. If the disk has failed \
         permanently or was emptied, run `trellis repair replace-folder {path} --data {data}`, which declares its \
         blocks lost so that they are copied again from the other nodes. Blocks without another replica are lost \
         permanently"
    )]
    NotMounted {
        /// The directory's last known path.
        path: PathBuf,
        /// The directory's ID.
        id: DirectoryId,
        /// The data directory.
        data: PathBuf,
    },
    /// A directory that holds blocks is missing from the configuration.
    #[error(
        "{path} contains blocks of this node (directory {id}), but is not in the configuration. Add a [[block_dir]] \
         for it; with capacity = \"0\" its blocks are moved to the other directories. If the disk has failed \
         permanently, run `trellis repair replace-folder {path} --data {data}`, which declares its blocks lost so \
         that they are copied again from the other nodes. Blocks without another replica are lost \
         permanently"
    )]
    NotConfigured {
        /// The directory's last known path.
        path: PathBuf,
        /// The directory's ID.
        id: DirectoryId,
        /// The data directory.
        data: PathBuf,
    },
    /// The directory belongs to another node.
    #[error(
        "{path} contains blocks of another node; specify another directory, or empty this one if that node no longer \
         exists"
    )]
    Foreign {
        /// The directory.
        path: PathBuf,
    },
    /// The directory was declared lost.
    #[error(
        "{path} was declared lost by `trellis repair replace-folder`, and its blocks may have been deleted from the \
         cluster since. To use it as a new block directory, move its contents elsewhere, including the marker \
         {MARKER_FILE}. Keep them until all replicas are in sync and `trellis repair lost` lists nothing"
    )]
    GivenUp {
        /// The directory.
        path: PathBuf,
    },
    /// A new directory is not empty.
    #[error("{path} cannot become a block directory because it is not empty; specify an empty directory")]
    NotEmpty {
        /// The directory.
        path: PathBuf,
    },
    /// The capacity of a new directory is below the minimum.
    #[error("the capacity of the block directory {path} is invalid: {error}")]
    Capacity {
        /// The directory.
        path: PathBuf,
        /// The rejected capacity.
        error: SizeTooSmall,
    },
    /// A new directory does not exist.
    #[error(
        "the block directory {path} does not exist; check that its disk is mounted. Block directories are not created \
         automatically, because they could end up on the wrong disk. To add a new one, create an empty directory \
         owned by the user that runs trellis, and start the node again"
    )]
    NotThere {
        /// The directory.
        path: PathBuf,
    },
    /// Two configured paths lead to the same directory.
    #[error("{path} and {other} are the same directory; list it only once")]
    Twice {
        /// One path.
        path: PathBuf,
        /// The other path.
        other: PathBuf,
    },
    /// The directory cannot be declared lost, because it may contain blocks.
    #[error(
        "{path} contains blocks, which this node would lose, or cannot be read. Set its capacity to \"0\", start the \
         node, and run `trellis repair scrub --wait` until it is empty. If the disk has failed, pass --lost to discard \
         the blocks. Other nodes may have replicas of them, but not if the replication factor is 1"
    )]
    HoldsBlocks {
        /// The directory.
        path: PathBuf,
    },
    /// No block directory is recorded at the path.
    #[error("{path} is not a block directory of this node; its recorded block directories are: {known}")]
    NotOnRecord {
        /// The requested path.
        path: PathBuf,
        /// The recorded paths.
        known: String,
    },
    /// A marker or the list of directories is corrupt.
    #[error("cannot parse {path}, which lists the node's block directories; restore it from a backup, or ask for help")]
    Damaged {
        /// The file.
        path: PathBuf,
    },
    /// The operating system returned an error.
    #[error("cannot use {path}: {error}{}", advice(error))]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The underlying error.
        error: io::Error,
    },
}

pub(crate) const MARKER_FILE: &str = "block-folder.json";

/// The random ID of a block directory, generated when it is first used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct DirectoryId(pub [u8; 16]);

impl fmt::Display for DirectoryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex(&self.0))
    }
}

impl From<DirectoryId> for String {
    fn from(id: DirectoryId) -> String {
        id.to_string()
    }
}

impl TryFrom<String> for DirectoryId {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        unhex(&text).map(DirectoryId).ok_or("an ID must have 32 hexadecimal digits")
    }
}
