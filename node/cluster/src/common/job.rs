//! The names of the background jobs.

use serde::{Deserialize, Serialize};

/// A background job. Each has its own progress, and its own [conditions](crate::permit) for removing data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Job {
    Migration,
    Handover,
    Conversion,
    Comparison,
    Scrub,
    Collector,
    UsageScan,
    TombstoneGc,
    Membership,
    Lifecycle,
    UploadExpiry,
    Webhooks,
    Sharding,
}

impl Job {
    /// Each job with the [`Worker`] that it is listed under. That type is released, so it cannot name the later jobs.
    pub const ALL: [(Job, Worker); 13] = [
        (Job::Migration, Worker::Migration),
        (Job::Handover, Worker::Migration),
        (Job::Conversion, Worker::Migration),
        (Job::Comparison, Worker::Comparison),
        (Job::Scrub, Worker::Scrub),
        (Job::Collector, Worker::Collector),
        (Job::UsageScan, Worker::Collector),
        (Job::TombstoneGc, Worker::TombstoneGc),
        (Job::Membership, Worker::Membership),
        (Job::Lifecycle, Worker::Lifecycle),
        (Job::UploadExpiry, Worker::UploadExpiry),
        (Job::Webhooks, Worker::Webhooks),
        (Job::Sharding, Worker::Sharding),
    ];

    pub fn worker(self) -> Worker {
        Job::ALL[self as usize].1
    }

    /// The name of a job that has no [`Worker`] of its own.
    pub fn subordinate_name(self) -> Option<&'static str> {
        let names = [
            (Job::Handover, "handover"),
            (Job::Conversion, "conversion"),
            (Job::UsageScan, "usage-scan"),
        ];
        names.into_iter().find_map(|(job, name)| (job == self).then_some(name))
    }
}

impl From<Worker> for Job {
    fn from(worker: Worker) -> Self {
        let first = Job::ALL.into_iter().find(|(_, listed)| *listed == worker);
        first.expect("every worker has a job").0
    }
}

/// A background worker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Worker {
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
}

impl Worker {
    /// The name of the worker in commands and metrics.
    pub fn name(self) -> &'static str {
        match self {
            Worker::Migration => "migration",
            Worker::Comparison => "comparison",
            Worker::Scrub => "scrub",
            Worker::Collector => "collector",
            Worker::TombstoneGc => "forgetter",
            Worker::Membership => "membership",
            Worker::Lifecycle => "lifecycle",
            Worker::UploadExpiry => "upload-expiry",
            Worker::Webhooks => "webhooks",
            Worker::Sharding => "sharding",
        }
    }

    /// The unit of the worker's steps.
    pub fn unit(self) -> &'static str {
        match self {
            Worker::Migration | Worker::Comparison | Worker::TombstoneGc => "partitions",
            Worker::Scrub => "blocks",
            Worker::Collector => "rows",
            Worker::Membership => "nodes connected",
            Worker::Lifecycle => "buckets",
            Worker::UploadExpiry => "uploads",
            Worker::Webhooks => "events",
            Worker::Sharding => "MiB",
        }
    }
}
