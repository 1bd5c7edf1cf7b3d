//! End-to-end tests that run the `trellis` binary in separate processes, as an operator would.
//!
//! `docs/concepts/glossary.md` defines the terms of these tests, such as layout, partition and role.

#![expect(clippy::unwrap_used, reason = "helpers of tests fail like tests")]

mod access;
mod admin_port;
mod bandwidth;
mod blocked_log;
mod bucket_redundancy;
mod cli_reference;
mod clock;
mod cluster_secret;
mod concurrent_applies;
mod configuration;
mod container;
mod deleted_data;
mod dev_command;
mod discovery;
mod doubtful_files;
mod environment;
mod forget_node;
mod formats;
mod generated;
mod https;
mod image_swap;
mod invitations;
mod joining;
mod layout_commands;
mod left_out;
mod local_reads;
mod lost_rows;
mod machines;
mod misplaced_blocks;
mod no_mutants;
mod notebook;
mod notifications;
mod outages;
mod partitions;
mod quotas;
mod remote;
mod request_costs;
mod retained_blocks;
mod revocation;
mod routers;
mod servers;
mod shards;
mod shared_settings;
mod stale_copies;
mod startup_failures;
mod support;
mod temporary_faults;
mod version;
mod webhooks;
mod websites;
