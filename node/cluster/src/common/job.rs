//! The names of the background jobs.

use serde::{Deserialize, Serialize};

/// A background job. Each has its own progress, and its own [conditions](crate::permit) for removing data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(
    feature = "schema",
    derive(schemars::JsonSchema),
    schemars(rename = "Worker", description = "A background worker.")
)]
#[serde(rename_all = "kebab-case")]
pub enum Job {
    /// Copies the partitions that a new layout assigned to this node.
    Migration,
    /// Runs anti-entropy repair: compares data with the other replicas and copies the missing data.
    Comparison,
    /// Reads and verifies every block.
    Scrub,
    /// Reclaims the space of unreferenced data.
    Collector,
    /// Purges old tombstones.
    #[serde(rename = "forgetter")]
    TombstoneGc,
    /// Tracks the members of the cluster and their addresses.
    Membership,
    /// Applies lifecycle rules.
    Lifecycle,
    /// Aborts idle multipart uploads.
    UploadExpiry,
    /// Delivers event notifications.
    Webhooks,
    /// Moves ranges of keys between the shards of a bucket.
    Sharding,
    /// Removes the data of partitions that this node has left.
    #[cfg_attr(feature = "schema", schemars(skip))]
    Handover,
    /// Converts blocks between copies and shares.
    #[cfg_attr(feature = "schema", schemars(skip))]
    Conversion,
    /// Finds the blocks that rows use, after a forced layout.
    #[cfg_attr(feature = "schema", schemars(skip))]
    UsageScan,
}

impl Job {
    pub const ALL: [Job; 13] = [
        Job::Migration,
        Job::Comparison,
        Job::Scrub,
        Job::Collector,
        Job::TombstoneGc,
        Job::Membership,
        Job::Lifecycle,
        Job::UploadExpiry,
        Job::Webhooks,
        Job::Sharding,
        Job::Handover,
        Job::Conversion,
        Job::UsageScan,
    ];

    /// The job under which the admin API lists this one. A job with a parent has no metrics, and peers do not learn its
    /// progress.
    pub fn parent(self) -> Option<Job> {
        match self {
            Job::Handover | Job::Conversion => Some(Job::Migration),
            Job::UsageScan => Some(Job::Collector),
            Job::Migration
            | Job::Comparison
            | Job::Scrub
            | Job::Collector
            | Job::TombstoneGc
            | Job::Membership
            | Job::Lifecycle
            | Job::UploadExpiry
            | Job::Webhooks
            | Job::Sharding => None,
        }
    }

    /// The name of the job in commands and metrics.
    pub fn name(self) -> &'static str {
        match self {
            Job::Migration => "migration",
            Job::Comparison => "comparison",
            Job::Scrub => "scrub",
            Job::Collector => "collector",
            Job::TombstoneGc => "forgetter",
            Job::Membership => "membership",
            Job::Lifecycle => "lifecycle",
            Job::UploadExpiry => "upload-expiry",
            Job::Webhooks => "webhooks",
            Job::Sharding => "sharding",
            Job::Handover => "handover",
            Job::Conversion => "conversion",
            Job::UsageScan => "usage-scan",
        }
    }

    /// The unit of the job's steps.
    pub fn unit(self) -> &'static str {
        match self {
            Job::Migration | Job::Handover | Job::Conversion | Job::Comparison | Job::TombstoneGc => "partitions",
            Job::Scrub => "blocks",
            Job::Collector | Job::UsageScan => "rows",
            Job::Membership => "nodes connected",
            Job::Lifecycle => "buckets",
            Job::UploadExpiry => "uploads",
            Job::Webhooks => "events",
            Job::Sharding => "MiB",
        }
    }
}
