//! The state of a node's disks. It is sent as JSON, in a [`Condition`](crate::Condition).

use serde::{Deserialize, Serialize};
use trellis_env::Boxed;

use crate::sync::Arc;

/// A storage directory of a node, possibly on a dedicated disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Disk"))]
pub struct DiskReport {
    /// The path of the directory.
    #[serde(rename = "folder")]
    pub directory: String,
    /// The kind of data in the directory.
    pub holds: DiskContents,
    /// The size of its file system, or null if it is unknown.
    pub size_bytes: Option<u64>,
    /// The free space, excluding the reserve, or null if it is unknown.
    pub free_bytes: Option<u64>,
    /// The state of the disk.
    pub state: DiskState,
    /// An explanation of the state, if one is needed.
    pub why: Option<String>,
}

/// The kind of data in a storage directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "DiskContents"))]
#[serde(rename_all = "kebab-case")]
pub enum DiskContents {
    /// Rows, and also blocks if the node has no other block directory.
    Data,
    /// Only blocks.
    Blocks,
    /// A kind that this version does not know.
    #[serde(other)]
    Other,
}

/// The state of a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum DiskState {
    /// The disk accepts all writes.
    InUse,
    /// The disk accepts no new data.
    NearlyFull,
    /// The disk accepts no writes.
    Full,
    /// The disk is mounted read-only, or a write failed.
    ReadOnly,
    /// The disk is missing.
    #[serde(rename = "away")]
    Offline,
    /// The disk is temporarily out of use and returns to use automatically.
    Resting,
    /// Writes neither complete nor fail.
    Stalled,
    /// A state that this version does not know.
    #[serde(other)]
    Other,
}

/// A function that returns the current state of this node's disks.
pub type DiskProbe = Arc<dyn Fn() -> Boxed<'static, Vec<DiskReport>> + Send + Sync>;
