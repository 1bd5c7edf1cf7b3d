//! Classifies every configuration key by whether nodes share its value. A test fails if a key is in none of the lists.

/// Keys that must have the same value on all nodes. A new node inherits them, and the status reports differences.
pub(super) const MUST_AGREE: &[&str] = &[
    // Otherwise the result of a request depends on the node that serves it.
    "s3.region",
    "encryption.default",
    "bandwidth.deduplicate_uploads",
    "webhook.name",
    "webhook.url",
    "webhook.authorization_file",
    // Each node assumes that the other nodes keep to these limits.
    "limits.clock_skew_max_ms",
    "limits.metadata_cache_ttl_ms",
    "limits.upload_timeout_max_s",
    "limits.deletion_abandoned_ms",
    // Each node applies these to the data of all nodes, so one node could override the others.
    "limits.upload_idle_s",
    "limits.gc_grace_ms",
    "limits.gc_grace_full_ms",
    "limits.tombstone_age_s",
    "limits.shard_min_imbalance_bytes",
];

/// Keys that describe the cluster's clients, data or network. A new node inherits them, but they may differ.
pub(super) const INHERITED: &[&str] = &[
    "s3.domain",
    "s3.access_log",
    "s3.header_max_bytes",
    "s3.xml_max_bytes",
    "s3.key_requests_per_s",
    "s3.key_bytes_per_s",
    "website.domain",
    "webhook.ca_file",
    "webhook.queue_max",
    "links.timing.peer_timeout_ms",
    "links.timing.heartbeat_interval_ms",
    "links.timing.handshake_timeout_ms",
    "limits.request_deadline_ms",
    "limits.block_deadline_ms",
    "limits.absent_after_s",
    "limits.inline_max_bytes",
    "limits.block_bytes",
    "limits.upload_timeout_min_s",
    "limits.upload_min_rate_kib_s",
    "blocks.compression",
    "blocks.compression_level",
];

/// Keys that describe one machine or site, or tune the node's own work.
#[cfg(test)]
#[rustfmt::skip]
pub(super) const LOCAL: &[&str] = &[
    // Peers compare the cluster secret and the initial layout when they connect, and reject each other if they differ.
    "cluster_secret_file", "initial_layout.replication_factor", "initial_layout.zone_redundancy",
    "initial_layout.partitions", "initial_layout.nodes.id", "initial_layout.nodes.zone",
    "initial_layout.nodes.capacity_bytes", "initial_layout.nodes.address",
    // Files and disks.
    "data_dir", "first_access_key_file", "certificate.file", "certificate.key", "block_dir.path", "block_dir.capacity",
    "storage.min_free_bytes", "storage.reserve_bytes", "storage.segment_bytes", "storage.compaction_min_garbage_bytes",
    "storage.cache_bytes", "trace", "trace_max_bytes", "trace_percent", "log.filter", "log.format",
    // The network of the site.
    "s3.listen", "admin.listen", "k2v.listen", "metrics.listen", "metrics.tls", "website.listen", "links.listen",
    "links.advertise", "s3.public_url", "s3.trusted_proxies", "s3.proxy_header", "encryption.customer_keys_over_http",
    "bandwidth.background_bytes_per_s", "s3.header_read_timeout_ms", "s3.body_idle_timeout_ms", "s3.idle_timeout_ms",
    "s3.shutdown_delay_ms", "s3.shutdown_grace_ms", "links.timing.reconnect_min_ms", "links.timing.reconnect_max_ms",
    "links.timing.close_grace_ms", "https.listen",
    // The node's own requests.
    "s3.delete_parallelism", "limits.straggler_timeout_ms", "limits.hedge_ms", "limits.resend_delay_ms",
    "limits.linger_ms", "limits.linger_bytes", "limits.contention_backoff_max_ms", "limits.scan_max_rows",
    "limits.scan_max_bytes", "limits.scan_deadline_ms", "limits.upload_window_blocks", "limits.download_window_blocks",
    "limits.blocks_in_flight_bytes", "limits.download_ahead_bytes", "limits.completion_valid_ms",
    // The node's own background work.
    "limits.status_interval_ms", "limits.gossip_interval_ms", "limits.sync_parallelism", "limits.sync_retry_delay_ms",
    "limits.sync_busy_bytes_per_s", "limits.repair_interval_ms", "limits.scrub_interval_s", "limits.scrub_bytes_per_s",
    "limits.gc_interval_ms", "limits.gc_steps_per_s", "limits.shard_interval_ms",
    "bandwidth.background_disk_percent",
];
