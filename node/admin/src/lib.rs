//! What a node tells its operators, and what they tell it.
//!
//! The admin API is HTTP with JSON, in two places. Commands use a Unix socket, `admin.sock` in the data folder: the kernel
//! says who is at its other end, so that they need no key. Only the user that the node runs as and root are served there.
//!
//! Browsers and programs use a port, `port.rs`, where requests are signed with an access key or carry a token. Operators may
//! do the same there as at the socket; what others may is listed one by one in `api/owners.rs`. A browser adds neither signatures
//! nor tokens by itself, so that a page of another site cannot have it send anything that counts.
//!
//! [`Observer`] is the node as seen from here, [`serve`] answers at the socket, [`Client`] asks there.
//!
//! This crate is internal: its interface can change in any release. Other programs use `trellis-node`.

mod api;
mod client;
pub mod console;
#[cfg(test)]
pub(crate) mod encodings;
pub mod layout;
pub mod metrics;
mod outage;
pub mod plan;
mod port;
mod refusal;
#[cfg(test)]
mod schemas;
mod socket;
pub mod status;

// The loom tests include some files of this crate, and supply their own `crate::sync`.
use trellis_env::sync;

pub use api::buckets::BucketReport;
pub use api::buckets::{BucketDetails, NamedKey};
pub use api::clock::ConfirmedDate;
pub use api::discard::DiscardVersion;
pub use api::documents::{BucketDocuments, ConfirmLifecycle, Documents};
pub use api::exposure::Exposure;
pub use api::forget::{ForgetNode, ForgottenNode};
pub use api::import::NewImportedKey;
pub use api::import::{ImportCheck, ImportState, ImportedSecret, check_key_id, check_key_secret};
pub use api::me::{Me, MyBucket};
pub use api::purge::{PurgePage, PurgeRequest, not_purgeable};
pub use api::search::{SearchMatch, SearchRequest, SearchResults};
pub use api::secrets::NewSecret;
pub use api::shards::{MergeShards, SplitShard};
pub use api::tokens::{NewToken, Scope, TokenSecret, TokenSummary};
pub use api::versioning::{
    BucketVersioning, DefaultRetention, NewVersioning, ObjectLock, RetentionMode, VersioningReport, VersioningStatus,
};
pub use api::{AdminServer, serve};
pub use api::{buckets::bucket_name, check_key_name, exposure::blocked, key_names::matching};
pub use client::{Client, ClientError};
pub use port::AdminPages;
pub use refusal::Refused;
pub use socket::{SOCKET_FILE, SocketError};
pub use status::disks::{DiskMonitor, Disks};
pub use status::health::{Cause, HealthReport, RedundancyReport, RedundancyState};
pub use status::no_role::NoRole;
pub use status::no_role::tell_removal;
pub use status::nodes::elsewhere;
pub use status::nodes::{called, names};
pub use status::observer::{MeasuredFolders, Observer, Seen};
pub use status::odd::{Odd, Shared};
pub use status::uploads::UploadsStatus;
pub use status::verdict::{Assessment, Problem, ProblemKind, Verdict};
pub use status::warnings::tell_warnings;
pub use status::{
    BlockFolderStatus, BucketSummary, HealthState, HealthStatus, KeySecret, LayoutStatus, NewAlias, NewBucket,
    NewBucketKey, NewInvitation, NewKeyEnd, NewKeyName, NewKeyRights, NewNode, NewRight, NodeRole, NodeStatus, Printed,
    RightSummary,
};
pub use status::{DisksTold, LinkState, NodeDisks, NodeWork, Overall, Status, StorageStatus};
