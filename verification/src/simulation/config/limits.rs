//! The limits and intervals with which simulated nodes are configured.
//!
//! [`Limits`] documents each field. Those whose names start with `collect` control garbage collection.
//!
//! A *layout transition* is the migration of data after partitions have been reassigned to nodes.

use std::time::Duration;

use trellis_cluster::Limits;

use super::features::Feature;
use super::params::{ClockSkew, Params};
use super::profile::Pace;
use super::sim::SimHandle;

/// The most flushes that one operation waits for without faults. A read that has to resolve an unacknowledged write
/// takes four Paxos rounds, and each can arrive just after a flush has started.
const FLUSHES_PER_OPERATION_MAX: u32 = 8;
const DAY_S: u64 = 24 * 3600;

/// Draws the limits of the nodes. Sizes and intervals are smaller than in production, so that a short run covers more
/// events.
pub(super) fn draw_limits(sim: &SimHandle, params: &Params) -> Limits {
    let mut limits = common_limits(sim, params.flush);
    adjust_to_pace(sim, params, &mut limits);
    adjust_to_clocks(sim, params, &mut limits);
    adjust_to_features(sim, params, &mut limits);
    limits
}

fn common_limits(sim: &SimHandle, flush: Duration) -> Limits {
    // The result is unused, but without this draw every regression seed would select another run.
    sim.below(3);
    Limits {
        tombstone_age_s: *sim.pick(&[1, 1, 5]),
        request_deadline_ms: sim.between(500, 3_000) + flush_wait_ms(flush),
        block_deadline_ms: 3_000,
        inline_max_bytes: 256,
        block_bytes: *sim.pick(&[512, 4_096]),
        upload_window_blocks: 3,
        download_window_blocks: 2,
        blocks_in_flight_bytes: 96 << 10,
        download_ahead_bytes: 64 << 10,
        linger_bytes: 64 << 10,
        completion_valid_ms: *sim.pick(&[1_000, 5_000]),
        part_min_bytes: 1,
        scan_max_bytes: *sim.pick(&[2 << 10, 512 << 10]),
        scan_deadline_ms: 3_000,
        scan_max_rows: *sim.pick(&[4, 1_000]),
        metadata_cache_ttl_ms: *sim.pick(&[200, 2_000]),
        deletion_abandoned_ms: *sim.pick(&[1_000, 5_000]),
        repair_interval_ms: *sim.pick(&[2_000, 60_000]),
        scrub_interval_s: *sim.pick(&[2, 60]),
        upload_timeout_max_s: *sim.pick(&[20, DAY_S]),
        upload_timeout_min_s: *sim.pick(&[10, 600]),
        gc_interval_ms: *sim.pick(&[500, 60_000]),
        gc_grace_ms: *sim.pick(&[1_000, 30_000]),
        gc_steps_per_s: 10_000,
        ..Limits::default()
    }
}

/// The longest time for which one operation waits for flushes, in milliseconds.
fn flush_wait_ms(flush: Duration) -> u64 {
    u64::try_from((FLUSHES_PER_OPERATION_MAX * flush).as_millis()).unwrap_or(u64::MAX)
}

fn adjust_to_pace(sim: &SimHandle, params: &Params, limits: &mut Limits) {
    match params.pace {
        Pace::Varied => {}
        // A layout transition may finish quickly or last for the entire fault phase, and a request may time out before
        // a delayed message arrives.
        Pace::Storm => {
            limits.block_deadline_ms = *sim.pick(&[400, 1_500, 3_000]) + flush_wait_ms(params.flush);
            limits.sync_retry_delay_ms = *sim.pick(&[50, 500]);
            (limits.gc_interval_ms, limits.gc_grace_ms) = (*sim.pick(&[200, 2_000]), 1_000);
        }
        Pace::Plenty => {
            limits.scan_max_bytes = *sim.pick(&[16 << 10, 512 << 10]);
            limits.scan_max_rows = *sim.pick(&[100, 1_000]);
        }
        Pace::Uplinks => (limits.repair_interval_ms, limits.scrub_interval_s) = (10_000, 10),
    }
}

fn adjust_to_clocks(sim: &SimHandle, params: &Params, limits: &mut Limits) {
    match params.clocks {
        _ if params.inspects_disks => limits.tombstone_age_s = DAY_S,
        // Garbage collection waits this much longer than each deadline, so a low value lets it run sooner.
        ClockSkew::None => limits.clock_skew_max_ms = 1_000,
        // Tombstones must be kept for longer than the skew. Otherwise a fast clock could purge one that is dated in the
        // future, and replicas would reject objects with blocks until that date. Only a run with K2V items has no such
        // objects.
        ClockSkew::Large if !params.has(Feature::K2v) => limits.tombstone_age_s = DAY_S,
        ClockSkew::Small | ClockSkew::Large => {}
    }
    if params.has(Feature::WrongClocks) {
        // The collectors run every second, but by the correct time no block is deleted during the faults, even from a
        // full disk.
        (limits.upload_timeout_min_s, limits.upload_timeout_max_s) = *sim.pick(&[(2, 20), (600, DAY_S)]);
        (limits.gc_interval_ms, limits.gc_grace_ms) = (1_000, DAY_S * 1000);
        limits.gc_grace_full_ms = limits.gc_grace_ms;
        limits.tombstone_age_s = *sim.pick(&[5, 64]);
    }
}

fn adjust_to_features(sim: &SimHandle, params: &Params, limits: &mut Limits) {
    if params.has(Feature::WrongClocks) || params.has(Feature::Snapshots) {
        (limits.repair_interval_ms, limits.scrub_interval_s) = (10_000, 10);
    }
    if params.workloads.versions {
        // Garbage collection keeps up with the clients.
        (limits.upload_timeout_min_s, limits.upload_timeout_max_s) = (5, 20);
        (limits.gc_interval_ms, limits.gc_grace_ms) = (1_000, 1_000);
    }
    if params.has_shares() {
        // The conversion of blocks also polls at this interval.
        limits.gc_interval_ms = limits.gc_interval_ms.min(2_000);
    }
    if params.has(Feature::Shards) {
        // These intervals are short enough for several key ranges to move between shards during the faults.
        limits.shard_interval_ms = *sim.pick(&[250, 1_000]);
        limits.sync_retry_delay_ms = *sim.pick(&[50, 500]);
        if sim.percent(40) {
            limits.shard_min_imbalance_bytes = *sim.pick(&[512, 2_048]);
        }
    }
    if params.local_reads.is_some_and(|reads| reads.has_outage) {
        // Offline reads also need a recent anti-entropy round on the partition of buckets and access keys. Only this
        // interval triggers one.
        limits.repair_interval_ms = 2_000;
    }
}
