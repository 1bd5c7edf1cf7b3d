//! Status reports.
//!
//! The types are serialised as JSON and are also read by other versions of the CLI, so their field and variant names
//! must not change. The submodules gather the data for the reports.

pub(crate) mod assembly;
pub(crate) mod backups;
pub(crate) mod health;
pub(crate) mod local;
pub(crate) mod peers;
pub(crate) mod quotas;
pub mod redundancy;
pub(crate) mod storage;
pub(crate) mod uploads;
pub(crate) mod verdict;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use trellis_cluster::events::WebhookStatus;
use trellis_cluster::{DiskReport, LostObjects, Missing, WorkProgress};
use trellis_spec::layout::assign::Role;
use trellis_storage::{DirectoryState, WriteAdmission};
use trellis_store::BucketMove;

use backups::BackupStatus;
use local::no_role::NoRole;
use peers::links::LinkStatus;
use peers::mismatch::{ClusterSetting, SettingMismatch};
use peers::relays::RelayedLinkStatus;
use quotas::QuotaWarning;
use redundancy::copies::CopiesStatus;
use redundancy::former_owners::FormerOwner;
use redundancy::healing::HealingReport;
use redundancy::shares::SharesStatus;
use redundancy::transition;
use uploads::UploadsStatus;
use verdict::Assessment;
use verdict::protection::Protection;

/// The status of a node and its view of the cluster.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Status {
    /// The version of Trellis.
    pub version: String,
    /// The node ID.
    pub id: String,
    /// The path of the data directory.
    #[serde(rename = "data_folder")]
    pub data_dir: String,
    /// The time since the process started.
    pub uptime_seconds: u64,
    /// The result of `/health`, with the reason.
    pub health: HealthStatus,
    /// The latest layout that the node knows.
    pub layout: LayoutStatus,
    /// All nodes of that layout, including this one, and all known nodes without a role.
    pub nodes: Vec<NodeStatus>,
    /// Whether all acknowledged writes are fully replicated.
    pub copies: CopiesStatus,
    /// The storage of this node.
    pub storage: StorageStatus,
    /// Whether the cluster is healthy, degraded or unavailable, and why.
    pub overall: Assessment,
    /// The setting in which this node differs from the other nodes, if that prevents them from connecting.
    pub odd: Option<SettingMismatch>,
    /// The disks of all nodes of the layout.
    pub disks: Vec<NodeDisks>,
    /// The long-running background work on the nodes of the layout.
    pub work: Vec<NodeWork>,
    /// The moves between shards that are in progress. Null if the node cannot list the buckets promptly.
    pub moves: Option<Vec<BucketMove>>,
    /// The problems of the kind `warning`, each as one message.
    pub warnings: Vec<String>,
    /// The incomplete multipart uploads. Null until the node has counted them.
    pub uploads: Option<UploadsStatus>,
    /// The buckets that use at least 90% of their quota, the fullest first. They do not affect `overall`. Null in a brief
    /// status, and if the node cannot read the quotas promptly.
    pub quotas: Option<Vec<QuotaWarning>>,
    /// The webhook queues of this node.
    pub webhooks: Vec<WebhookStatus>,
    /// The nodes whose version is too old to connect to this one. They must be upgraded.
    pub older_nodes: Vec<String>,
    /// The first objects that have a block of which no replica remains. Null if there are none.
    pub lost: Option<LostObjects>,
    /// The address of this node's console and admin API. Null if the node serves only the local socket.
    pub console: Option<String>,
    /// The traffic with other nodes.
    pub links: Vec<LinkStatus>,
    /// The current limit on the background traffic that the node sends to other zones. Null if there is none.
    pub background_limit_bytes_per_s: Option<u64>,
    /// Whether the node can serve at least some requests, as `/health/serving` reports.
    pub serving: bool,
    /// The state of automatic re-replication. Null if the node has not been able to read its settings.
    pub healing: Option<HealingReport>,
    /// The failures that the cluster survives.
    // It follows from the other fields, so it is `None` until `AdminContext::complete` has added it.
    pub protection: Option<Protection>,
    /// The pairs of nodes that are connected through a relay.
    pub relayed_links: Vec<RelayedLinkStatus>,
    /// The state of erasure coding or of the witness. Null if the cluster uses neither.
    pub shares: Option<SharesStatus>,
    /// The removed nodes that are connected, and whether they still have data.
    pub former_owners: Vec<FormerOwner>,
    /// The nodes that retain blocks after a forced layout: this one, and those of the layout that respond.
    pub retained: Vec<RetainedBlocks>,
    /// The IDs of the new nodes that are about to apply a layout, or have not replied whether they are.
    pub joining: Vec<String>,
    /// The new nodes whose roles await `trellis layout apply`, as after a join that was not confirmed. Each key is the ID of
    /// such a node, and its value is the ID of the new node on which the role is staged.
    pub staged_on: BTreeMap<String, String>,
    /// The recorded backups, when the node last read them.
    pub backups: Vec<BackupStatus>,
}

/// The blocks that a node keeps because they may be the last copies of objects that a forced layout has lost.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RetainedBlocks {
    /// The node ID.
    pub id: String,
    /// The size of the blocks that the node would otherwise have deleted, as far as it has counted them.
    pub bytes: u64,
    /// The partitions in which the node deletes no block, numbered from 0. Empty for a node of version 0.6.0.
    #[serde(default)]
    pub partitions: Vec<u16>,
}

/// The disks of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct NodeDisks {
    /// The node ID.
    pub id: String,
    /// Whether the node reported its disks.
    #[serde(rename = "told")]
    pub report_state: DiskReportState,
    /// The reported disks.
    pub disks: Vec<DiskReport>,
    /// The number of partitions whose replication to the node is waiting for free space.
    pub waiting_partitions: u64,
    /// The amount of data that is waiting for free space.
    pub waiting: Missing,
}

/// The long-running background work on a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct NodeWork {
    /// The node ID.
    pub id: String,
    /// The progress of each running worker.
    pub work: Vec<WorkProgress>,
}

/// Whether a node reported its disks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum DiskReportState {
    /// The node reported its disks.
    #[serde(rename = "told")]
    Reported,
    /// The node did not respond in time.
    #[serde(rename = "no-answer")]
    NoResponse,
}

/// Whether the node can serve requests, and why.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct HealthStatus {
    /// Whether the node can serve requests.
    pub state: HealthState,
    /// A human-readable explanation.
    pub reason: String,
}

/// Whether the node can serve requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum HealthState {
    /// `/health` returns 200.
    Well,
    /// `/health` returns 503.
    Unwell,
}

/// A summary of a layout.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LayoutStatus {
    /// The layout version.
    pub version: u64,
    /// The oldest layout version that some partition still needs. Equal to `version` when no data is being migrated.
    pub oldest_active: u64,
    /// The hash of the layout, which is the same on all nodes.
    pub hash: String,
    /// The number of replicas of each partition.
    pub replication_factor: u8,
    /// The number of partitions.
    pub partitions: usize,
    /// A warning if there are too few partitions for the storage nodes. It does not affect the verdict.
    pub partitions_warning: Option<String>,
    /// The state of the migration to this layout.
    pub transition: transition::Transition,
}

/// A node, as seen by the node that handles the request.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Node"))]
pub struct NodeStatus {
    /// The node ID.
    pub id: String,
    /// The role of the node in the layout.
    pub role: NodeRole,
    /// The reason why the node has no role. Null if it has one.
    pub no_role: Option<NoRole>,
    /// The zone of the node. Empty if the node has no role.
    pub zone: String,
    /// The last zone of a node that was removed from the layout. Null for any other node.
    pub former_zone: Option<String>,
    /// The capacity that the layout assigns to the node; 0 for a gateway.
    pub capacity_bytes: u64,
    /// Free-form labels.
    pub tags: Vec<String>,
    /// The host name of the node, once it is known.
    pub host: Option<String>,
    /// The display name: the zone, plus the host name if several nodes share the zone.
    pub name: String,
    /// The address used to connect to the node. Null for the local node, and while the address is unknown.
    pub address: Option<String>,
    /// The state of the connection to the node.
    pub state: LinkState,
    /// The round-trip time of a small message.
    pub round_trip_ms: Option<f64>,
    /// The time since data was last received from the node.
    #[serde(rename = "last_heard_ms")]
    pub last_seen_ms: Option<u64>,
    /// The number of times that a connection to the node was lost.
    pub connections_lost: u64,
    /// The reason why the node is not connected.
    pub problem: Option<String>,
    /// The cluster-wide setting in which the two nodes differ, if that prevents the connection.
    pub differs: Option<ClusterSetting>,
    /// The ID of a different node that responds at this node's address. Only a prefix if that node is unknown.
    #[serde(rename = "answered_by")]
    pub replied_by: Option<String>,
}

impl NodeStatus {
    /// Whether the node is the local node or is connected to it.
    pub fn is_connected(&self) -> bool {
        matches!(self.state, LinkState::ThisNode | LinkState::Connected)
    }
}

/// The role of a node in the layout.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum NodeRole {
    /// The node stores partitions.
    Storage,
    /// The node serves clients and stores no data.
    Gateway,
    /// The node was offline when the layout was created, and has no partitions until another layout is applied.
    Absent,
    /// The node is in no layout.
    None,
}

impl NodeRole {
    /// Converts the role of a layout member.
    pub fn of(role: Role) -> Self {
        match role {
            Role::Storage { .. } => NodeRole::Storage,
            Role::Gateway => NodeRole::Gateway,
            Role::Absent { .. } => NodeRole::Absent,
        }
    }
}

/// The state of the connection to a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "ConnectionState"))]
#[serde(rename_all = "kebab-case")]
pub enum LinkState {
    /// The node is the local node.
    ThisNode,
    /// Both connections are established.
    Connected,
    /// The first connection attempt is in progress.
    Connecting,
    /// A connection was lost and will be re-established.
    Lost,
    /// The last connection attempt failed and will be retried.
    Failing,
    /// No connection is attempted because the address of the node is unknown.
    NoAddress,
}

/// The storage of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct StorageStatus {
    /// The number of times that the data directory was opened, including by this process.
    pub start_counter: u64,
    /// The latest position in the commit log when the data directory was opened.
    pub commit_counter: u64,
    /// The size of the commit log, which holds rows and small objects.
    pub log_bytes: u64,
    /// The size of the row index.
    pub index_bytes: u64,
    /// The size of the blocks on all available disks.
    pub blocks_bytes: u64,
    /// The block directories.
    #[serde(rename = "block_folders")]
    pub block_dirs: Vec<BlockDirectoryStatus>,
    /// The free disk space that is available to the node's user.
    pub free_bytes: u64,
    /// The node rejects new data when the free space is below this threshold.
    pub min_free_bytes: u64,
    /// The writes that the node currently accepts, given its free space.
    #[cfg_attr(test, schemars(with = "crate::schemas::WriteAdmission"))]
    #[serde(rename = "taking")]
    pub write_admission: WriteAdmission,
    /// The reclaimable space, if there is any.
    #[serde(rename = "returning")]
    pub reclaimable: Option<ReclaimableSpace>,
}

/// The space of deleted or overwritten data, which is reclaimed automatically.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ReclaimableSpace {
    /// The estimated amount of reclaimable space.
    pub bytes: u64,
    /// The estimated number of seconds until all of the space is reclaimed.
    pub all_in_s: u64,
    /// The estimated number of seconds until the node accepts new data again. Null if it accepts new data now, or if
    /// the reclaimable space is not enough.
    pub writes_in_s: Option<u64>,
    /// The part of `bytes` that waits for the timeout of its upload, until which the upload could still commit.
    pub upload_timeout_bytes: u64,
    /// The part of `bytes` that waits for the grace period for downloads.
    pub grace_bytes: u64,
    /// The part of `bytes` that waits for a quorum to confirm its deletion. The estimated times do not include that wait.
    pub quorum_bytes: u64,
}

/// A directory that stores blocks, possibly on a dedicated disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "BlockDirectory"))]
pub struct BlockDirectoryStatus {
    /// The path of the directory.
    pub path: String,
    /// The configured capacity. Null for the block directory inside the data directory.
    pub capacity_bytes: Option<u64>,
    /// The size of the files in the directory. Null while the directory is unavailable.
    pub used_bytes: Option<u64>,
    /// The free space on its file system, excluding the reserve. Null while the directory is unavailable.
    pub free_bytes: Option<u64>,
    /// The state of the directory.
    #[serde(flatten)]
    pub how: DirectoryState,
}
