//! The admin API, the web console and the Prometheus metrics of a node.
//!
//! The admin API is JSON over HTTP, and has two listeners.
//!
//! - The CLI uses a Unix socket, `admin.sock` in the data directory. The kernel identifies the peer, so no key is
//!   needed. Only root and the user that runs the node may connect.
//! - Browsers and applications use the admin port (`port.rs`), where a request is signed with an access key or carries
//!   a token. Browsers never attach a signature or a token automatically, so cross-site request forgery is not possible.
//!
//! [`routes`] declares each route and who may use it. [`AdminContext`] gives the handlers access to the running node,
//! [`serve`] listens on the socket, and [`Client`] connects to it.
//!
//! This crate is internal: its interface can change in any release.
//!
//! `docs/concepts/glossary.md` defines the terms of this crate, such as layout, partition and sync.

mod api;
mod audit;
mod client;
pub mod console;
mod context;
#[cfg(test)]
pub(crate) mod encodings;
mod error;
pub mod layout;
pub mod metrics;
pub mod notify;
mod outage;
pub mod plan;
mod port;
#[cfg(test)]
mod schemas;
mod sign_in;
mod size;
mod socket;
pub mod status;

// The loom tests include some files of this crate, and supply their own `crate::sync`.
use trellis_env::sync;

pub use api::access::bucket_keys::{NewBucketKey, NewRight};
pub use api::access::export::ExportedCredentials;
pub use api::access::import::{
    ImportCheck, ImportState, ImportedBucketKey, ImportedSecret, KeyExpiry, NewImportedKey, check_key_id,
    check_key_secret,
};
pub use api::access::key_names::{KeyRename, matching_keys};
pub use api::access::key_policies::{ADMIN_ACTION, AccessCheck, AccessDecision, AttachmentChange};
pub use api::access::key_state::KeyDetails;
pub use api::access::keys::{KeySecret, NewKeyEnd, NewKeyName, NewKeyRights, check_key_name};
pub use api::access::labels::{ExportedLabels, LabelChange};
pub use api::access::me::{MyBucket, MyFolder, MyStorage, Profile};
pub use api::access::permissions::{BucketAccess, EffectiveAccess, KeyPermission};
pub use api::access::policies::{GroupChange, GroupReport, NewPolicy, PolicyReport};
pub use api::access::tokens::{NewToken, Scope, TokenSecret, TokenSummary};
pub use api::buckets::configuration::{BucketConfiguration, BucketGrant};
pub use api::buckets::discard::DiscardVersion;
pub use api::buckets::documents::{BucketDocuments, ConfirmLifecycle, Documents};
pub use api::buckets::exposure::{Exposure, Unblocked};
pub use api::buckets::exposure::{NewPublicAccessBlock, public_access_blocked_message};
pub use api::buckets::items::{DeleteItems, DeletedItems, ItemCursor};
pub use api::buckets::purge::{PurgePage, PurgeRequest, check_purge};
pub use api::buckets::redundancy::{BucketRedundancy, NewRedundancy, RedundancyPreview};
pub use api::buckets::search::{SearchMatch, SearchRequest, SearchResults};
pub use api::buckets::shards::{MergeShards, SplitShard};
pub use api::buckets::versioning::{
    BucketVersioning, DefaultRetention, NewVersioning, ObjectLock, RetentionMode, VersioningReport, VersioningStatus,
};
pub use api::buckets::{BucketReport, BucketSummary, ListedBucket, NamedKey, NewAlias, NewBucket, RightSummary};
pub use api::buckets::{alias_name, bucket_name};
pub use api::operations::backups::{
    BackupReport, CompleteRun, MaintenanceResult, MaintenanceTask, NewRun, check_backup_name,
};
pub use api::operations::bandwidth::{BandwidthChange, BandwidthReport, NodeBandwidth};
pub use api::operations::clock::ConfirmedDate;
pub use api::operations::cluster_secret::{
    ClusterSecretReport, ExportedSecret, OutdatedCredential, PreviewRotation, QuorumLoss, RotateSecret, RotationPreview,
};
pub use api::operations::forget::{ForgetNode, ForgottenNode};
pub use api::operations::healing::{NewHealingPeriod, NewHold};
pub use api::operations::import_block::{BlockImport, ImportOutcome};
pub use api::operations::nodes::{InvitationResponse, NewInvitation, NewNode};
pub use api::operations::quantities::{Quantity, QuantityKind};
pub use api::operations::retained::FreedBlocks;
pub use api::operations::secrets::NewSecret;
pub use api::routes;
pub use api::server::{AdminServer, serve};
pub use client::{AdminUrl, Client, ClientError, Request, Route};
pub use context::{AdminContext, Endpoints, MeasuredDirectories, NodeComponents};
pub use error::AdminError;
pub use port::AdminPages;
pub use size::binary_size;
pub use socket::{SOCKET_FILE, SocketError};
pub use status::assembly::serving::ServingReport;
pub use status::assembly::simulated::{SimulatedStatus, evaluate_simulated, simulated_status};
pub use status::backups::{BackupError, BackupStatus};
pub use status::health::{Cause, HealthReport, RedundancyReport, RedundancyState};
pub use status::local::no_role::{NoRole, log_removal};
pub use status::local::setup_variables::SetupVariables;
pub use status::local::warnings::log_warnings;
pub use status::local::workers::ListedWorker;
pub use status::peers::links::LinkStatus;
pub use status::peers::mismatch::{ClusterSetting, SettingMismatch};
pub use status::peers::nodes::{describe_address_conflict, find_nodes, names};
pub use status::peers::relays::RelayedLinkStatus;
pub use status::quotas::QuotaWarning;
pub use status::redundancy::former_owners::FormerOwner;
pub use status::redundancy::healing::{HealingChange, HealingGuard, HealingReport, PendingHealing};
pub use status::redundancy::shares::SharesStatus;
pub use status::redundancy::writes::free_for_blocks;
pub use status::storage::disks::{DiskMonitor, Disks};
pub use status::uploads::UploadsStatus;
pub use status::verdict::next_step::{Diagnosis, NextStep};
pub use status::verdict::problem::{Problem, ProblemCode, ProblemKind, Severity};
pub use status::verdict::protection::Protection;
pub use status::verdict::{Assessment, Verdict};
pub use status::{BlockDirectoryStatus, HealthState, HealthStatus, LayoutStatus, NodeRole, NodeStatus};
pub use status::{DiskReportState, LinkState, NodeDisks, NodeWork, Status, StorageStatus};
