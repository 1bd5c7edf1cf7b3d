//! The replication layer of a node: runs the protocols of `trellis-spec` over real connections and disks.
//!
//! A [`Replica`] serves requests: it checks their view, applies the protocol's rule to the stored row, and replies only
//! when the state that it reports is durable. A [`Coordinator`] runs attempts: it sends their requests to the replicas,
//! and feeds them the replies. Neither makes protocol decisions. The other modules provide layouts, peer trust and the
//! background workers.
//!
//! This crate is internal: its interface can change in any release.
//!
//! `docs/concepts/glossary.md` defines the terms of this crate, such as view, stamp and gate.

pub mod bandwidth;
pub mod blocks;
mod changes;
pub mod common;
pub mod coordinator;
mod differences;
pub(crate) mod event_peers;
pub mod events;
pub mod first_layout;
pub mod folder;
pub mod framing;
pub mod gossip;
pub mod health;
pub mod inventory;
pub mod jobs;
pub mod layouts;
pub mod messages;
pub mod peers;
pub mod permit;
pub mod replica;
pub mod salvage;
pub mod secrets;
mod service;
pub mod shards;
pub mod trace;
pub mod transition;
pub mod wire;

// The loom tests include some files of this crate, and supply their own `crate::sync`.
use trellis_env::sync;

pub use changes::Changes;
pub use common::amount::{Amount, Count};
pub use common::item_keys;
pub use common::job::Job;
pub use common::key_locks::KeyLocks;
pub use common::limits::{LimitError, Limits};
pub use coordinator::blocks::{BlockError, BlockFailure};
pub use coordinator::fetching::{Download, Verifier};
pub use coordinator::items::{ChangeCursor, ChangedItems, ChangesEnd, ItemClient, ItemError, ItemPage, PendingWrite};
pub use coordinator::placing::{Admission, Route, Uplink};
pub use coordinator::quorum::hold::Hold;
pub use coordinator::quorum::recorded;
pub use coordinator::ranges::listing::Listed;
pub use coordinator::ranges::usage::Usage;
pub use coordinator::ranges::version_listing::{KeyPage, OnCorruption};
pub use coordinator::routing::place::Target;
pub use coordinator::rows::conditional::Swapped;
pub use coordinator::rows::local::{LocalRow, Replicas};
pub use coordinator::rows::operations::{ClusterError, Found};
pub use coordinator::versions::attempt_log::{AttemptLogs, LogUse, LogVerdict};
pub use coordinator::versions::{KeyCommand, KeyOptions, KeyOutcome, KeyResult, KeyTarget};
pub use coordinator::{Contention, Coordinator};
pub use differences::{compare_now, recheck_blocks};
pub use event_peers::EventPeers;
pub use gossip::{elector_reply, elector_request, gossip_layouts};
pub use health::absence::absent_nodes;
pub use health::audits::poll_audits;
pub use health::condition::{Condition, ConditionReply};
pub use health::local::{read_stale, stale_system_table};
pub use health::losses::keys::{find_missing_keys, recheck_missing_keys};
pub use health::losses::objects::{LostObject, LostObjects, LostVersion, lost_objects};
pub use health::losses::rows::LostRow;
pub use health::losses::unreadable::{NeededDisk, UnreadableObjects, possible_holders};
pub use health::losses::{AffectedBucket, AffectedRange, LossReport, report_losses};
pub use health::reason::Reason;
pub use health::redundancy::{
    Missing, MissingCopies, Redundancy, UnderReplicated, assess_redundancy, survey_redundancy,
};
pub use health::traffic::{NodeHistory, traffic_of_peers};
pub use health::workers::worker_reports;
pub use inventory::contact::Absence;
pub use inventory::conversion::{ConversionPause, ConversionReport};
pub use inventory::copy_counter::CopyCounter;
pub use inventory::corrupt::CorruptRows;
pub use inventory::disks::{DiskContents, DiskProbe, DiskReport, DiskState};
pub use inventory::handover::HandoverReport;
pub use inventory::lost::{LostBlocks, PossibleHolders};
pub use inventory::recovery::RecoveryStage;
pub use inventory::repair_state::{RepairState, ReplicaReport};
pub use inventory::traffic::{INTERVAL_MS, INTERVALS, Sample};
pub use inventory::workers::{PartitionWork, WorkProgress, WorkerError, WorkerReport, WorkerState, Workers};
pub use jobs::collector::{CollectionCounts, Collector, deleted_with_bucket};
pub use jobs::comparison::Comparison;
pub use jobs::conversion::{Conversion, Imported, announce_redundancy_change, import_block};
pub use jobs::handover::{
    HandoverReply, free_retained, handover_of, query_handover, remove_departed_rows, retained_bytes,
    retained_partitions,
};
pub use jobs::migration::{Gatekeeper, Migration};
pub use jobs::runner::Runner;
pub use jobs::scrub::Scrub;
pub use jobs::tombstone_gc::{PurgeCounts, TombstoneGc};
pub use layouts::active::in_use;
pub use layouts::dates::Dates;
pub use layouts::epochs::{Fenced, Overruled};
pub use layouts::losses::{BucketDamage, DamagedKeys, LossRecords};
pub use layouts::recovery::{RecoveryRun, RecoveryState};
pub use layouts::{LayoutSnapshot, Layouts, LayoutsError};
pub use peers::logs::PeerLogs;
pub use peers::trust::{IncarnationState, PeerTrust};
pub use permit::{Permit, Removal};
pub use replica::cells::object_counts::ObjectCounts;
pub use replica::cells::summary::{Listable, Span, checksum_of, summarize};
pub use replica::items::message::empty_summary_reply;
pub use replica::relay::StoreFrom;
pub use replica::rows::search::hit;
pub use replica::versions::GATE_OP;
pub use replica::versions::version_of;
pub use replica::{OFFER, Replica};
pub use service::ReplicaService;
pub use transition::elect::{ElectError, ElectionResult, elect, force};
pub use transition::first_layout::{forget_first_layout, is_untouched};
pub use transition::surviving_rows::SurvivingRows;
pub use wire::{
    CONTENT_ADDRESSING_FIELD, DecodeError, ITEMS_FIELD, LIFECYCLE_FIELD, SHARDS_FIELD, SINCE_ANNOTATIONS,
    SINCE_AUTHENTICATED_ENCRYPTION, SINCE_CONTENT_ADDRESSING, SINCE_ENTRIES, SINCE_EXTENDED_ROWS, SINCE_IDENTITY,
    SINCE_ITEMS, SINCE_SECRET_ROTATION, SINCE_SHARDS, SINCE_SHARES, SINCE_VERSIONING, assert_encoding_round_trip,
    decode, decode_settings, encode, encode_settings, extended_row, has_items, identity_payload, identity_text,
    object_row, shard_map_in,
};
