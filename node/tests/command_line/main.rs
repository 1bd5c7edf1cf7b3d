//! End-to-end tests that run the `trellis` binary in separate processes, as an operator would.

#![expect(clippy::unwrap_used, reason = "helpers of tests fail like tests")]

mod access;
mod admin_port;
mod bandwidth;
mod cli_reference;
mod clock;
mod cluster_secret;
mod configuration;
mod discovery;
mod environment;
mod forgetting;
mod formats;
mod generated;
mod joining;
mod layout_commands;
mod left_out;
mod local_reads;
mod machines;
mod notebook;
mod partitions;
mod refused_starts;
mod rival_applies;
mod routers;
mod servers;
mod shards;
mod sound_rules;
mod stale_copies;
mod support;
mod temporary_faults;
mod three;
mod version;
mod webhooks;
