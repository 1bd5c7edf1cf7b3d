//! The messages by which nodes query each other's *condition*, such as the state of their disks and workers, and report
//! missed writes.
//!
//! They are JSON, so that later versions can add fields, which older versions ignore.

use serde::{Deserialize, Serialize};
use trellis_env::boxed;
use trellis_spec::layout::Partition;
use trellis_spec::quorum::NodeId;
use trellis_storage::DATA_FORMAT;

use crate::coordinator::quorum::calls::Calls;
use crate::events::WebhookFault;
use crate::inventory::conversion::ConversionReport;
use crate::inventory::disks::{DiskReport, DiskState};
use crate::inventory::repair_state::assigned_partitions;
use crate::inventory::workers::WorkProgress;
use crate::jobs::handover::{retained_bytes, retained_partitions};
use crate::peers::trust::PeerTrust;
use crate::replica::Replica;
use crate::replica::serve::Serve;

/// A request to which a node replies with its [`Condition`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Inquiry {
    /// A query for the node's condition.
    Condition,
    /// Like `Condition`, for an operator. The node also probes its disks with a write, which wakes them.
    Probe,
    /// A notification that the node has missed writes to these partitions, and must repair them.
    Missed(Vec<Partition>),
    /// A request to notify another node of missed writes, because the sender cannot reach it.
    MissedBy(NodeId, Vec<Partition>),
}

/// The condition of a node, as reported by that node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Condition {
    /// The partitions that it has not compared with other replicas since it started.
    pub uncompared: Vec<Partition>,
    /// The partitions whose missing data it has no space for.
    #[serde(rename = "without_room")]
    pub without_capacity: Vec<Partition>,
    /// The error after which its row store has closed, if any.
    pub closed: Option<String>,
    /// Its disks.
    pub disks: Vec<DiskReport>,
    /// The newest row format that its binary can read.
    pub reads_format: Option<u32>,
    /// The format of its data directory.
    #[serde(rename = "folder_format")]
    pub data_format: Option<u32>,
    /// Its long-running background work.
    pub work: Vec<WorkProgress>,
    /// Whether it rejects all requests, because of its data directory or a forced layout.
    pub is_excluded: bool,
    /// Its clock, in milliseconds since the Unix epoch.
    pub wall_ms: Option<u64>,
    /// The size of its partitions at their last counts.
    pub stored_bytes: Option<u64>,
    /// Its backlog of conversions between copies and [shares](trellis_spec::share). Omitted if the cluster has never
    /// had shares.
    pub conversion: Option<ConversionReport>,
    /// The size of the block files that it keeps only because of a forced layout. Omitted if there are none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retained_bytes: Option<u64>,
    /// The partitions in which it deletes no block, because of a forced layout. Version 0.6.0 omits them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub retained_partitions: Vec<Partition>,
    /// The faults of its webhooks. Version 0.6.0 omits them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub webhook_faults: Vec<WebhookFault>,
}

impl Condition {
    /// Whether any disk of the node is in this state.
    pub fn has_disk_in_state(&self, state: DiskState) -> bool {
        self.disks.iter().any(|disk| disk.state == state)
    }
}

/// The result of querying a node for its condition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ConditionReply {
    /// The node reported its condition.
    Condition(Condition),
    /// The node sent no valid reply in time.
    Nothing,
}

impl ConditionReply {
    /// The node's condition, if it was reported.
    pub fn condition(&self) -> Option<&Condition> {
        match self {
            ConditionReply::Condition(condition) => Some(condition),
            ConditionReply::Nothing => None,
        }
    }
}

impl Serve for Inquiry {
    async fn serve(self, replica: &Replica) -> Option<Condition> {
        match self {
            Inquiry::Condition => {}
            Inquiry::Probe => replica.repairs().probe.notify_one(),
            Inquiry::Missed(partitions) => replica.repairs().missed(&partitions),
            Inquiry::MissedBy(node, partitions) => {
                for partition in partitions {
                    replica.repairs().contact.misses.record_forwarded(node, partition);
                }
            }
        }
        let disks = match &replica.disks {
            Some(probe) => probe().await,
            None => Vec::new(),
        };
        let snapshot = replica.layouts().now();
        let copies = &replica.repairs().copies;
        let assigned = assigned_partitions(&snapshot);
        let sizes = assigned.iter().filter_map(|partition| copies.size_of(*partition));
        let conversion = replica.conversion_report();
        Some(Condition {
            is_excluded: replica.peer_trust().is_some_and(PeerTrust::is_refused) || snapshot.fenced().is_some(),
            wall_ms: Some(replica.env.clock.wall_us() / 1000),
            stored_bytes: Some(sizes.map(|count| count.amount.bytes).sum()),
            conversion: (conversion != ConversionReport::default()).then_some(conversion),
            retained_bytes: retained_bytes(replica),
            retained_partitions: retained_partitions(replica),
            webhook_faults: replica.events.iter().flat_map(|queue| queue.faults()).collect(),
            uncompared: copies.uncompared(&assigned),
            without_capacity: copies.without_space(),
            closed: replica.cells().check().err().map(|error| error.to_string()),
            disks,
            reads_format: Some(DATA_FORMAT),
            data_format: Some(replica.rows_format()),
            work: replica.repairs().workers.long_runs(&replica.env),
        })
    }
}

impl Calls {
    /// Sends an inquiry to a node, which may be this one, without retries.
    #[boxed]
    pub async fn inquire(&self, node: NodeId, inquiry: &Inquiry) -> ConditionReply {
        self.ask(node, inquiry.clone()).await.map_or(ConditionReply::Nothing, ConditionReply::Condition)
    }
}
