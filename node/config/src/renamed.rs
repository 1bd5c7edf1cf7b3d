//! Configuration keys that were renamed. The former names are still accepted, as `serde` aliases, but are not advertised.

/// The current and the former name of each key.
pub(crate) const RENAMED: [(&str, &str); 21] = [
    ("data_dir", "data_folder"),
    ("block_dir", "block_folder"),
    ("peer_timeout_ms", "peer_silence_ms"),
    ("heartbeat_interval_ms", "beat_interval_ms"),
    ("straggler_timeout_ms", "patience_ms"),
    ("resend_delay_ms", "resend_pause_ms"),
    ("contention_backoff_max_ms", "contention_pause_max_ms"),
    ("status_interval_ms", "greet_interval_ms"),
    ("sync_retry_delay_ms", "sync_pause_ms"),
    ("repair_interval_ms", "repair_pause_ms"),
    ("scrub_interval_s", "scrub_pause_s"),
    ("upload_timeout_max_s", "upload_valid_s"),
    ("upload_timeout_min_s", "upload_least_s"),
    ("upload_min_rate_kib_s", "upload_slowest_kib_s"),
    ("metadata_cache_ttl_ms", "control_cache_ms"),
    ("gc_interval_ms", "collect_pause_ms"),
    ("gc_grace_ms", "collect_grace_ms"),
    ("gc_grace_full_ms", "collect_grace_full_ms"),
    ("gc_steps_per_s", "collect_steps_per_s"),
    ("compaction_min_garbage_bytes", "waste_bytes"),
    ("gossip_interval_ms", "tidings_interval_ms"),
];

/// Removes former names from the list of valid keys in the error about an unknown key.
pub(crate) fn without_former_names(error: &str) -> String {
    let Some((start, expected)) = error.rsplit_once("expected one of ") else {
        return error.to_owned();
    };
    let is_current = |quoted: &&str| RENAMED.iter().all(|(_, former)| quoted.trim_matches('`') != *former);
    let current: Vec<&str> = expected.split(", ").filter(is_current).collect();
    format!("{start}expected one of {}", current.join(", "))
}

/// A note for an error about `key`, for users whose file has its former name. Empty if the key was never renamed.
pub(crate) fn former_name_note(key: &str) -> String {
    let name = key.rsplit('.').next().unwrap_or(key);
    let renamed = RENAMED.iter().find(|(current, _)| *current == name);
    renamed.map_or_else(String::new, |(_, former)| format!(" (formerly named {former})"))
}
