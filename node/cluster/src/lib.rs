//! The driver: what turns the decisions of `trellis-spec` into messages, disk writes and answers.
//!
//! [`Replica`] answers requests of peers: it admits them, applies the pure rule to the stored row and waits until
//! everything that the answer tells of is durable. [`Coordinator`] runs attempts: it sends what they ask for and tells
//! them what came back. Neither decides anything about the protocols.
//!
//! This crate is internal: its interface can change in any release. Other programs use `trellis-node`.

pub mod anti_entropy;
pub mod blocks;
mod changes;
pub mod common;
mod comparison;
pub mod coordinator;
pub(crate) mod event_peers;
pub mod events;
pub mod first_layout;
pub mod folder;
pub mod gc;
pub mod gossip;
pub mod health;
pub mod inventory;
pub mod layouts;
pub mod peers;
pub mod replica;
pub mod salvage;
pub mod shards;
pub mod trace;
pub mod transition;
pub mod wire;

// The loom tests include some files of this crate, and supply their own `crate::sync`.
use trellis_env::sync;

pub use anti_entropy::Repairer;
pub use anti_entropy::scrub::Scrubber;
pub use changes::Changes;
pub use common::amount::{Amount, Count};
pub use common::item_keys;
pub use common::limits::{LimitError, Limits};
pub use common::turns::Turns;
pub use comparison::{compare_now, recheck_blocks};
pub use coordinator::Contention;
pub use coordinator::Coordinator;
pub use coordinator::blocks::BlockError;
pub use coordinator::blocks::BlockFailure;
pub use coordinator::items::{ItemClient, ItemError, ItemPage};
pub use coordinator::quorum::watched;
pub use coordinator::ranges::listing::Listed;
pub use coordinator::ranges::usage::Usage;
pub use coordinator::ranges::version_listing::KeyPage;
pub use coordinator::routing::place::Target;
pub use coordinator::rows::conditional::Swapped;
pub use coordinator::rows::local::{LocalRow, Replicas};
pub use coordinator::rows::operations::{ClusterError, Found};
pub use coordinator::versions::attempt_log::{AttemptLogs, Examined, LogUse};
pub use coordinator::versions::{KeyCommand, KeyOptions, KeyOutcome, KeyResult, KeyTarget};
pub use event_peers::EventPeers;
pub use gc::blocks::deleted_with_bucket;
pub use gc::blocks::{Collected, Collector};
pub use gc::missing::{find_missing_keys, recheck_missing_keys};
pub use gc::tombstones::{Forgot, TombstoneGc};
pub use gossip::gossip_layouts;
pub use gossip::{asked_of_elector, said_by_elector};
pub use health::absence::absent_nodes;
pub use health::condition::{Condition, Told};
pub use health::format::Unready;
pub use health::format::nodes_too_old_for_layout;
pub use health::format::{
    OlderNode, in_use, is_format_harmless, may_store_format, nodes_unready_for_format, older_nodes,
};
pub use health::local::{read_stale, stale_system_table};
pub use health::lost::lost_objects;
pub use health::lost::{LostObject, LostObjects};
pub use health::missing::{AffectedBucket, AffectedRange, LossReport, report_losses};
pub use health::reason::Reason;
pub use health::redundancy::assess_redundancy;
pub use health::redundancy::{Missing, MissingCopies, Redundancy, UnderReplicated};
pub use health::traffic::{TrafficReply, traffic_of_peers};
pub use health::workers::worker_reports;
pub use inventory::contact::Absence;
pub use inventory::corrupt::CorruptRows;
pub use inventory::disks::{DiskHolds, DiskSeen, DiskState, LookAtDisks};
pub use inventory::evidence::{Evidence, Repairs};
pub use inventory::lost::Lost;
pub use inventory::moves::Moves;
pub use inventory::recovery::RecoveryStage;
pub use inventory::traffic::{INTERVAL_MS, INTERVALS, Sample};
pub use inventory::workers::{PartitionWork, WorkSeen, Worker, WorkerError, WorkerReport, WorkerState, Workers};
pub use layouts::dates::Dates;
pub use layouts::epochs::{Fenced, Overruled};
pub use layouts::losses::{BucketDamage, DamagedKeys, LossRecords};
pub use layouts::recovery::{RecoveryRun, RecoveryState};
pub use layouts::{Known, Layouts, LayoutsError};
pub use peers::logs::PeerLogs;
pub use peers::standing::{Life, Standing};
pub use replica::search::hit;
pub use replica::summary::Span;
pub use replica::summary::{Listable, checksum_of};
pub use replica::versions::GATE_OP;
pub use replica::versions::convert::version_of;
pub use replica::{Replica, ReplicaService};
pub use transition::elect::elect;
pub use transition::elect::force;
pub use transition::elect::{ElectError, Elected};
pub use transition::first_layout::{forget_first_layout, is_untouched};
pub use transition::migration::{Gatekeeper, Movers};
pub use transition::remains::Remains;
pub use wire::{
    CONTENT_ADDRESSING_FIELD, ITEMS_FIELD, LIFECYCLE_FIELD, SHARDS_FIELD, decode_settings, encode_settings,
    extended_row, has_items, object_row,
};
pub use wire::{
    DecodeError, SINCE_ANNOTATIONS, SINCE_AUTHENTICATED_ENCRYPTION, SINCE_CONTENT_ADDRESSING, SINCE_ENTRIES,
    SINCE_EXTENDED_ROWS, SINCE_ITEMS, SINCE_SHARDS, SINCE_VERSIONING, decode, encode, is_kept, shard_map_in,
};
