//! Validation of the numeric limits in a configuration.

use std::ops::RangeInclusive;

use trellis_storage::COMPRESSION_LEVEL_MAX;

use crate::{BadValue, Config, bad_value};

const KIB: u64 = 1 << 10;
const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;
const TIB: u64 = 1 << 40;
const DAY_MS: u64 = 24 * 3600 * 1000;

/// Rejects limits that are out of range or that contradict each other.
pub(crate) fn check(config: &Config) -> Result<(), BadValue> {
    for (key, value, range) in ranges(config) {
        if !range.contains(&value) {
            let problem = format!("{value} is not between {} and {}", range.start(), range.end());
            return Err(bad_value(key, problem));
        }
    }
    let timing = &config.links.timing;
    if timing.heartbeat_interval_ms > timing.peer_timeout_ms / 2 {
        let problem = "must be at most half of peer_timeout_ms, so that one lost heartbeat does not close a connection";
        return Err(bad_value("links.timing.heartbeat_interval_ms", problem));
    }
    if timing.reconnect_min_ms > timing.reconnect_max_ms {
        return Err(bad_value("links.timing.reconnect_min_ms", "must not exceed reconnect_max_ms"));
    }
    let checked = config.limits.check();
    checked.map_err(|error| bad_value(format!("limits.{}", error.name), error))
}

/// The key, value and allowed range of each limit, except those that [`Limits::check`](trellis_cluster::Limits::check)
/// validates.
pub(crate) fn ranges(config: &Config) -> Vec<(&'static str, u64, RangeInclusive<u64>)> {
    let s3 = &config.s3;
    let timing = &config.links.timing;
    let limits = &config.limits;
    let storage = &config.storage;
    vec![
        ("trace_percent", u64::from(config.trace_percent), 1..=100),
        ("trace_max_bytes", config.trace_max_bytes, 16 * MIB..=TIB),
        ("s3.header_max_bytes", s3.header_max_bytes as u64, 8 * KIB..=MIB),
        ("s3.xml_max_bytes", s3.xml_max_bytes, 64 * KIB..=64 * MIB),
        ("s3.header_read_timeout_ms", s3.header_read_timeout_ms, 100..=DAY_MS),
        ("s3.body_idle_timeout_ms", s3.body_idle_timeout_ms, 100..=DAY_MS),
        ("s3.idle_timeout_ms", s3.idle_timeout_ms, 100..=DAY_MS),
        ("s3.shutdown_delay_ms", s3.shutdown_delay_ms, 0..=DAY_MS),
        ("s3.shutdown_grace_ms", s3.shutdown_grace_ms, 0..=DAY_MS),
        ("s3.delete_parallelism", s3.delete_parallelism as u64, 1..=1000),
        ("s3.key_requests_per_s", s3.key_requests_per_s, 0..=1_000_000_000),
        ("s3.key_bytes_per_s", s3.key_bytes_per_s, 0..=TIB),
        ("links.timing.peer_timeout_ms", timing.peer_timeout_ms, 100..=600_000),
        ("links.timing.heartbeat_interval_ms", timing.heartbeat_interval_ms, 10..=300_000),
        ("links.timing.handshake_timeout_ms", timing.handshake_timeout_ms, 100..=600_000),
        ("links.timing.reconnect_min_ms", timing.reconnect_min_ms, 1..=600_000),
        ("links.timing.reconnect_max_ms", timing.reconnect_max_ms, 1..=600_000),
        ("links.timing.close_grace_ms", timing.close_grace_ms, 0..=600_000),
        ("bandwidth.background_disk_percent", config.bandwidth.background_disk_percent, 1..=100),
        ("limits.request_deadline_ms", limits.request_deadline_ms, 100..=600_000),
        ("limits.straggler_timeout_ms", limits.straggler_timeout_ms, 1..=60_000),
        ("limits.hedge_ms", limits.hedge_ms, 1..=60_000),
        ("limits.resend_delay_ms", limits.resend_delay_ms, 1..=60_000),
        ("limits.linger_ms", limits.linger_ms, 0..=600_000),
        ("limits.contention_backoff_max_ms", limits.contention_backoff_max_ms, 1..=60_000),
        ("limits.block_deadline_ms", limits.block_deadline_ms, 100..=600_000),
        ("limits.status_interval_ms", limits.status_interval_ms, 100..=60_000),
        ("limits.gossip_interval_ms", limits.gossip_interval_ms, 100..=60_000),
        ("limits.sync_parallelism", limits.sync_parallelism as u64, 1..=256),
        ("limits.sync_retry_delay_ms", limits.sync_retry_delay_ms, 10..=600_000),
        ("limits.sync_busy_bytes_per_s", limits.sync_busy_bytes_per_s, KIB..=TIB),
        ("limits.repair_interval_ms", limits.repair_interval_ms, 10..=DAY_MS),
        ("limits.absent_after_s", limits.absent_after_s, 0..=365 * DAY_MS / 1000),
        ("limits.scrub_interval_s", limits.scrub_interval_s, 1..=365 * DAY_MS / 1000),
        ("limits.scrub_bytes_per_s", limits.scrub_bytes_per_s, KIB..=TIB),
        ("limits.clock_skew_max_ms", limits.clock_skew_max_ms, 100..=DAY_MS),
        ("limits.blocks_in_flight_bytes", limits.blocks_in_flight_bytes as u64, MIB..=TIB),
        ("limits.download_ahead_bytes", limits.download_ahead_bytes as u64, 0..=TIB),
        ("limits.linger_bytes", limits.linger_bytes as u64, 0..=TIB),
        ("limits.upload_timeout_max_s", limits.upload_timeout_max_s, 1..=365 * DAY_MS / 1000),
        ("limits.upload_idle_s", limits.upload_idle_s, 0..=365 * DAY_MS / 1000),
        ("limits.upload_timeout_min_s", limits.upload_timeout_min_s, 1..=365 * DAY_MS / 1000),
        ("limits.upload_min_rate_kib_s", limits.upload_min_rate_kib_s, 1..=GIB),
        ("limits.completion_valid_ms", limits.completion_valid_ms, 1000..=DAY_MS),
        ("limits.scan_deadline_ms", limits.scan_deadline_ms, 100..=DAY_MS),
        ("limits.metadata_cache_ttl_ms", limits.metadata_cache_ttl_ms, 0..=DAY_MS),
        ("limits.deletion_abandoned_ms", limits.deletion_abandoned_ms, 1000..=DAY_MS),
        ("limits.gc_interval_ms", limits.gc_interval_ms, 10..=DAY_MS),
        ("limits.gc_grace_ms", limits.gc_grace_ms, 0..=30 * DAY_MS),
        ("limits.gc_grace_full_ms", limits.gc_grace_full_ms, 0..=30 * DAY_MS),
        ("limits.gc_steps_per_s", limits.gc_steps_per_s, 1..=1_000_000),
        ("limits.shard_interval_ms", limits.shard_interval_ms, 10..=DAY_MS),
        ("limits.shard_min_imbalance_bytes", limits.shard_min_imbalance_bytes, KIB..=1 << 60),
        ("blocks.compression_level", config.blocks.compression_level, 1..=COMPRESSION_LEVEL_MAX),
        ("storage.min_free_bytes", storage.min_free_bytes, 0..=1 << 50),
        ("storage.reserve_bytes", storage.reserve_bytes, 0..=1 << 50),
        ("storage.segment_bytes", storage.segment_bytes, MIB..=GIB),
        ("storage.compaction_min_garbage_bytes", storage.compaction_min_garbage_bytes, MIB..=1 << 50),
        ("storage.cache_bytes", storage.cache_bytes, MIB..=1 << 50),
    ]
}
