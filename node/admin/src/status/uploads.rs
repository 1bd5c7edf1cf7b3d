//! The status of incomplete multipart uploads.

use serde::{Deserialize, Serialize};
use trellis_store::ClusterStore;

/// The incomplete multipart uploads whose rows this node stores, as of its last background scan.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct UploadsStatus {
    /// The number of incomplete uploads.
    pub unfinished: u64,
    /// The total size of their parts, before replication.
    pub bytes: u64,
    /// The age of the oldest upload. Null if there is none.
    pub oldest_seconds: Option<u64>,
    /// The time since the scan.
    pub seen_seconds_ago: u64,
}

/// The result of the store's last scan, or `None` before the first one.
pub(crate) fn status(store: &ClusterStore, now_ms: u64) -> Option<UploadsStatus> {
    let scan = store.unfinished_uploads()?;
    let seconds_since = |ms: u64| now_ms.saturating_sub(ms) / 1000;
    Some(UploadsStatus {
        unfinished: scan.count,
        bytes: scan.bytes,
        oldest_seconds: scan.oldest_ms.map(seconds_since),
        seen_seconds_ago: seconds_since(scan.seen_ms),
    })
}
