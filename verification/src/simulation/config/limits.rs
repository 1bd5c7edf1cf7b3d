//! The limits and intervals with which simulated nodes are configured.
//!
//! [`Limits`] documents each field. Those whose names start with `collect` control garbage collection.

use std::time::Duration;

use trellis_node::cluster::Limits;
use trellis_spec::register::WriteMode;

use super::params::ClockSkew;
use super::sim::SimHandle;

/// The most flushes that one operation waits for without faults. A read that settles an unacknowledged write takes four
/// rounds, and each can arrive just after a flush has started.
const FLUSHES_PER_OPERATION_MAX: u32 = 8;

/// Draws the limits of the nodes. Sizes and intervals are smaller than in production, so that a short run covers more
/// events.
pub(super) fn draw_limits(sim: &SimHandle, flush: Duration, clocks: ClockSkew) -> Limits {
    Limits {
        unconditional_writes: *sim.pick(&[WriteMode::Available, WriteMode::Available, WriteMode::Strict]),
        tombstone_age_s: match clocks {
            ClockSkew::Small => *sim.pick(&[1, 1, 5]),
            // Longer than the skew, because a purge watermark in the future rejects objects with blocks until its time
            // has passed.
            ClockSkew::Large => 24 * 3600,
        },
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
        control_cache_ms: *sim.pick(&[200, 2_000]),
        deletion_abandoned_ms: *sim.pick(&[1_000, 5_000]),
        repair_pause_ms: *sim.pick(&[2_000, 60_000]),
        scrub_pause_s: *sim.pick(&[2, 60]),
        upload_valid_s: *sim.pick(&[20, 24 * 3600]),
        upload_least_s: *sim.pick(&[10, 600]),
        collect_pause_ms: *sim.pick(&[500, 60_000]),
        collect_grace_ms: *sim.pick(&[1_000, 30_000]),
        collect_steps_per_s: 10_000,
        ..Limits::default()
    }
}

/// The longest time for which one operation waits for flushes, in milliseconds.
fn flush_wait_ms(flush: Duration) -> u64 {
    u64::try_from((FLUSHES_PER_OPERATION_MAX * flush).as_millis()).unwrap_or(u64::MAX)
}

/// Draws the limits for the `storm` profile. A layout transition may finish quickly or last for the entire fault phase,
/// and a request may time out before a delayed message arrives.
pub(super) fn draw_storm_limits(sim: &SimHandle, flush: Duration) -> Limits {
    Limits {
        tombstone_age_s: 24 * 3600,
        block_deadline_ms: *sim.pick(&[400, 1_500, 3_000]) + flush_wait_ms(flush),
        sync_pause_ms: *sim.pick(&[50, 500]),
        collect_pause_ms: *sim.pick(&[200, 2_000]),
        collect_grace_ms: 1_000,
        ..draw_limits(sim, flush, ClockSkew::Small)
    }
}
