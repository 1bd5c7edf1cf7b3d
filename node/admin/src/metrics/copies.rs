//! Metrics for replication and repair.

use prometheus_client::encoding::EncodeLabelSet;
use trellis_cluster::ReplicaReport;

use super::gauges::Gauges;
use crate::{Cause, HealthReport, RedundancyState};

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct ReasonLabel {
    reason: String,
}

/// Registers the replication state of the cluster, as reported by all nodes.
pub(super) fn register(gauges: &mut Gauges<'_>, health: &HealthReport) {
    let copies = &health.redundancy;
    gauges.one("serving", "1 while the node serves clients", health.serving.into());
    let is_full = copies.state == RedundancyState::Full;
    let full = "1 while all replicas are known to be in sync";
    gauges.one("copies_full", full, is_full.into());
    gauges.known(
        "copies_full_until_timestamp_seconds",
        "All writes acknowledged before this time are on every replica; omitted while data is missing",
        copies.full_until_ms.map(|ms| ms / 1000),
    );
    gauges.known(
        "copies_left_seconds",
        "Estimated time until all replicas are in sync; omitted if unknown",
        copies.seconds_left,
    );
    gauges.known(
        "blocks_read_since_timestamp_seconds",
        "All blocks written before this time have since been scrubbed; omitted until the first scrub finishes",
        copies.blocks_read_since_ms.map(|ms| ms / 1000),
    );
    gauges.one(
        "partitions",
        "Number of row and block partitions, which is twice the number of partitions of the \
        layout",
        copies.partitions,
    );
    gauges.one(
        "partitions_below",
        "Row and block partitions with fewer in-sync replicas than the replication factor",
        copies.partitions_below,
    );
    gauges.one(
        "partitions_outdated",
        "Row and block partitions that are unverified, but not known to be missing data",
        copies.partitions_outdated,
    );
    gauges.one(
        "missing_bytes",
        "Upper bound on the data that replicas are missing",
        copies.missing.at_most.bytes,
    );
    let why = |cause: &Cause| {
        let reason = serde_json::to_value(cause.reason).ok();
        let reason = reason.as_ref().and_then(|reason| reason.as_str()).unwrap_or_default();
        ReasonLabel {
            reason: reason.to_owned(),
        }
    };
    let causes = copies.causes.iter().map(|cause| (why(cause), cause.copies));
    let lacking = "Partition replicas that are not in sync, by reason";
    gauges.each("copies_lacking", lacking, causes);
}

/// Registers the corrupt, repaired and lost data that this node has found since it started.
pub(super) fn register_repairs(gauges: &mut Gauges<'_>, evidence: &ReplicaReport) {
    let damaged = "Corrupt blocks found on the disks of this node";
    gauges.total("damaged_blocks", damaged, evidence.damaged_blocks);
    let repaired = "Bytes that this node repaired from other replicas";
    gauges.total("repaired_bytes", repaired, evidence.repaired.bytes);
    let lost = "Blocks referenced on this node of which no replica remains";
    let blocks = evidence
        .lost
        .values()
        .fold(0, |sum: u64, blocks| sum.saturating_add(*blocks));
    gauges.one("lost_blocks", lost, blocks);
}
