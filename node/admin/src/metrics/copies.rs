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
    let redundancy = &health.redundancy;
    gauges.gauge(
        "serving",
        "1 while `/health` returns 200. It can be 0 while `/health/serving` still returns 200",
        health.serving.into(),
    );
    let is_full = redundancy.state == RedundancyState::Full;
    let help = "1 while all replicas are known to be in sync";
    gauges.gauge("copies_full", help, is_full.into());
    gauges.optional_gauge(
        "copies_full_until_timestamp_seconds",
        "All writes acknowledged before this time are on every replica; omitted while data is missing",
        redundancy.full_until_ms.map(|ms| ms / 1000),
    );
    gauges.optional_gauge(
        "copies_left_seconds",
        "Estimated time until all replicas are in sync, which is the remaining time of a repair or a migration",
        redundancy.seconds_left,
    );
    gauges.optional_gauge(
        "blocks_read_since_timestamp_seconds",
        "The responding nodes have scrubbed all blocks written before this time; omitted until the first scrub finishes",
        redundancy.blocks_read_since_ms.map(|ms| ms / 1000),
    );
    gauges.gauge(
        "partitions",
        "Number of row and block partitions, which is twice the number of partitions of the \
        layout",
        redundancy.partitions,
    );
    gauges.gauge(
        "partitions_below",
        "Row and block partitions with fewer in-sync replicas than the replication factor",
        redundancy.partitions_below,
    );
    gauges.gauge(
        "partitions_outdated",
        "Row and block partitions that count as under-replicated only because they have not been compared recently",
        redundancy.partitions_outdated,
    );
    gauges.gauge(
        "missing_bytes",
        "Estimate of the data that replicas are missing, without the writes since the last count",
        redundancy.missing.at_most.bytes,
    );
    let reason_label = |cause: &Cause| {
        let reason = serde_json::to_value(cause.reason).ok();
        let reason = reason.as_ref().and_then(|reason| reason.as_str()).unwrap_or_default();
        ReasonLabel { reason: reason.to_owned() }
    };
    let causes = redundancy.causes.iter().map(|cause| (reason_label(cause), cause.copies));
    let help = "Partition replicas that are not in sync, by reason";
    gauges.gauge_family("copies_lacking", help, causes);
}

/// Registers the corrupt, repaired and lost data that this node has found since it started.
pub(super) fn register_repairs(gauges: &mut Gauges<'_>, report: &ReplicaReport) {
    let help = "Corrupt blocks found on the disks of this node";
    gauges.counter("damaged_blocks", help, report.damaged_blocks);
    let help = "Bytes that this node was missing and copied from other replicas";
    gauges.counter("repaired_bytes", help, report.repaired.bytes);
    let help = "Blocks referenced on this node of which no replica remains";
    let lost_blocks = report.lost.values().fold(0, |sum: u64, lost_blocks| sum.saturating_add(*lost_blocks));
    gauges.gauge("lost_blocks", help, lost_blocks);
}
