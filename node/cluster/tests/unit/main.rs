//! Unit tests. They are outside the library, so that the library is compiled only once.
//!
//! `docs/concepts/glossary.md` defines the terms of these tests, such as view, gate and fence.

#![expect(clippy::unwrap_used, reason = "test helpers fail like tests")]

mod bandwidth;
mod blocks_references;
mod common_amount;
mod common_item_keys;
mod common_limits;
mod common_row_names;
mod common_tombstone_ranges;
mod coordinator_replies;
mod encodings;
mod events;
mod events_config;
mod first_layout;
mod folder;
mod folder_disk_size;
mod framing;
mod gc_blocks_rate_limit;
mod health_condition;
mod health_lost;
mod health_redundancy;
mod inventory_contact;
mod inventory_reclaimable;
mod inventory_traffic;
mod inventory_trees;
mod inventory_workers;
mod layouts_digests;
mod messages;
mod peers_history;
mod peers_logs;
mod peers_refusal;
mod peers_trust;
mod peers_trust_rotation;
mod replica_cells;
mod replica_guards;
mod replica_known_runs;
mod replica_shards_sizes;
mod replica_step;
mod replica_summary;
mod replica_tombstone_runs;
mod replica_totals;
mod trace;
mod trace_encodings;
mod trace_files;
mod transition_elect;
mod wire;
