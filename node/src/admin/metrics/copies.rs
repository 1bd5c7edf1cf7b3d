//! Is every copy where it should be?

use prometheus_client::encoding::EncodeLabelSet;

use super::gauges::Gauges;
use crate::admin::{Cause, HealthReport, RedundancyState};
use crate::cluster::Evidence;

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct ReasonLabel {
    reason: String,
}

/// What all nodes said of their copies.
pub(super) fn tell(gauges: &mut Gauges<'_>, health: &HealthReport) {
    let copies = &health.redundancy;
    gauges.one("serving", "1 while the node serves clients", health.serving.into());
    let is_full = copies.state == RedundancyState::Full;
    let full = "1 while every copy is known to be where it should be";
    gauges.one("copies_full", full, is_full.into());
    gauges.known(
        "copies_full_until_timestamp_seconds",
        "What was acknowledged up to then was seen at every replica; left out while something is missing",
        copies.full_until_ms.map(|ms| ms / 1000),
    );
    gauges.known(
        "copies_left_seconds",
        "Until every copy is where it should be, at the rate so far; left out where that cannot be said",
        copies.seconds_left,
    );
    gauges.known(
        "blocks_read_since_timestamp_seconds",
        "Every older block was read again after this moment; left out before that",
        copies.blocks_read_since_ms.map(|ms| ms / 1000),
    );
    gauges.one("partitions", "All partitions of the layout", copies.partitions);
    gauges.one(
        "partitions_below",
        "Partitions with fewer copies that are known to be whole than there should be",
        copies.partitions_below,
    );
    gauges.one(
        "partitions_outdated",
        "Those of them in which nothing is known to be missing",
        copies.partitions_outdated,
    );
    gauges.one(
        "missing_bytes",
        "What copies lack at most",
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
    let lacking = "Copies of partitions that do not count, by reason";
    gauges.each("copies_lacking", lacking, causes);
}

/// What this node found wrong with its own copies since it started.
pub(super) fn tell_repairs(gauges: &mut Gauges<'_>, evidence: &Evidence) {
    let damaged = "Blocks that were found damaged on the disks of this node";
    gauges.total("damaged_blocks", damaged, evidence.damaged_blocks);
    let repaired = "What this node lacked and copied again";
    gauges.total("repaired_bytes", repaired, evidence.repaired.bytes);
    let lost = "Blocks that are referred to on this node, and that no node has";
    let blocks = evidence
        .lost
        .values()
        .fold(0, |sum: u64, blocks| sum.saturating_add(*blocks));
    gauges.one("lost_blocks", lost, blocks);
}
