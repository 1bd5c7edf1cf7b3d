//! What identifies a block folder, and why a node does not start with those that it finds.

use std::path::PathBuf;
use std::{fmt, io};

use serde::{Deserialize, Serialize};
use trellis_env::advice::advice;
use trellis_env::hex::{hex, unhex};
use trellis_env::size::NotMeant;

/// Why the block folders cannot be used. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum BlockFolderError {
    /// A disk is away.
    #[error(
        "{path} should contain blocks of this node (directory {id}), but the marker {MARKER_FILE} is missing, most \
         likely because its disk is not mounted. Mount the disk and start the node again. If the disk has failed \
         permanently or was emptied, run `trellis repair replace-folder {path} --data {data}`, which declares its \
         blocks lost so that they are copied again from the other nodes"
    )]
    NotMounted {
        /// Where it was the last time.
        path: PathBuf,
        /// Its identity.
        id: FolderId,
        /// The data folder.
        data: PathBuf,
    },
    /// A folder that holds blocks is not named any more.
    #[error(
        "{path} contains blocks of this node (directory {id}), but is not in the configuration. Add a [[block_dir]] \
         for it; with capacity = \"0\" its blocks are moved to the other directories. If the disk has failed \
         permanently, run `trellis repair replace-folder {path} --data {data}`, which declares its blocks lost so \
         that they are copied again from the other nodes"
    )]
    NotConfigured {
        /// Where it was the last time.
        path: PathBuf,
        /// Its identity.
        id: FolderId,
        /// The data folder.
        data: PathBuf,
    },
    /// It belongs to somebody else.
    #[error(
        "{path} contains blocks of another node; specify another directory, or empty this one if that node no longer \
         exists"
    )]
    Foreign {
        /// The folder.
        path: PathBuf,
    },
    /// It was declared lost.
    #[error(
        "{path} was declared lost by `trellis repair replace-folder`, and its blocks may have been deleted from the \
         cluster since; to use it as a new block directory, empty it, including the marker {MARKER_FILE}"
    )]
    GivenUp {
        /// The folder.
        path: PathBuf,
    },
    /// It is no block folder yet, and holds something.
    #[error("{path} cannot become a block directory because it is not empty; specify an empty directory")]
    NotEmpty {
        /// The folder.
        path: PathBuf,
    },
    /// A new folder is for nothing.
    #[error("the capacity of the block directory {path} is invalid: {error}")]
    Capacity {
        /// The folder.
        path: PathBuf,
        /// Why.
        error: NotMeant,
    },
    /// There is no such folder.
    #[error(
        "the block directory {path} does not exist; check that its disk is mounted. Block directories are not created \
         automatically, because they could end up on the wrong disk. To add a new one, create an empty directory \
         owned by the user that runs trellis, and start the node again"
    )]
    NotThere {
        /// The folder.
        path: PathBuf,
    },
    /// Two entries of the configuration are one folder.
    #[error("{path} and {other} are the same directory; list it only once")]
    Twice {
        /// One name.
        path: PathBuf,
        /// The other.
        other: PathBuf,
    },
    /// It was to be given up, and is not empty.
    #[error(
        "{path} exists and contains blocks, which this node would lose. Set its capacity to \"0\", start the node, \
         and run `trellis repair scrub --wait` until it is empty; or pass --lost to discard the blocks. Other nodes \
         may have replicas of them, but not if the replication factor is 1"
    )]
    HoldsBlocks {
        /// The folder.
        path: PathBuf,
    },
    /// There is no such folder on record.
    #[error("{path} is not a block directory of this node; its recorded block directories are: {known}")]
    NotOnRecord {
        /// What was asked for.
        path: PathBuf,
        /// Those that there are.
        known: String,
    },
    /// A small file is not what was written.
    #[error("cannot parse {path}, which lists the node's block directories; restore it from a backup, or ask for help")]
    Damaged {
        /// The file.
        path: PathBuf,
    },
    /// The operating system refused.
    #[error("cannot use {path}: {error}{}", advice(error))]
    Io {
        /// The file or folder.
        path: PathBuf,
        /// What it said.
        error: io::Error,
    },
}

pub(crate) const MARKER_FILE: &str = "block-folder.json";

/// The identity of a block folder, minted when it is first taken into use.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct FolderId(pub [u8; 16]);

impl fmt::Display for FolderId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex(&self.0))
    }
}

impl From<FolderId> for String {
    fn from(id: FolderId) -> String {
        id.to_string()
    }
}

impl TryFrom<String> for FolderId {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        unhex(&text)
            .map(FolderId)
            .ok_or("an ID must have 32 hexadecimal digits")
    }
}
