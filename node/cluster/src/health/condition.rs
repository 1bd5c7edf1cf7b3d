//! The messages by which nodes query each other's *condition*, such as the state of their disks and workers, and report
//! missed writes.
//!
//! They are JSON, so that later versions can add fields, which older versions ignore.

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use trellis_env::boxed;
use trellis_env::tags::message::CONDITION;
use trellis_link::Message;
use trellis_spec::layout::Partition;
use trellis_spec::quorum::NodeId;
use trellis_spec::row::VersionedKey;
use trellis_storage::DATA_FORMAT;

use crate::coordinator::quorum::calls::Calls;
use crate::events::WebhookFault;
use crate::inventory::conversion::ConversionReport;
use crate::inventory::corrupt::LostKey;
use crate::inventory::disks::{DiskReport, DiskState};
use crate::inventory::lost::PossibleHolders;
use crate::inventory::repair_state::assigned_partitions;
use crate::inventory::workers::WorkProgress;
use crate::jobs::handover::{retained_bytes, retained_partitions};
use crate::peers::trust::PeerTrust;
use crate::replica::Replica;
use crate::wire::head_only;

/// A status request to another node. The reply is that node's [`Condition`], unless noted otherwise.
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
    /// A query for the references to lost blocks, from this index on, which has a separate reply ([`super::losses::objects`]).
    Lost(u64),
    /// A query for the possible holders of unavailable blocks, which has a separate reply (`super::losses::unreadable`).
    PossibleHolders,
    /// Like `Lost`, for the blocks that only these nodes may have.
    Unavailable(PossibleHolders, u64),
    /// A query whether the node is joining, which has a separate reply ([`super::joining`]).
    Joining,
    /// A query for the node's observation for automatic re-replication, which has a separate reply ([`super::healing`]).
    Healing,
    /// A query for the data that the node has kept as a former owner, which has a separate reply ([`crate::jobs::handover`]).
    Handover,
    /// A query for the result of the node's audit after a forced layout, which has a separate reply ([`super::audits`]).
    Audit,
    /// A query for the node's traffic history, which has a separate reply ([`super::traffic`]).
    Traffic,
    /// A query for the keys that the node has recorded as missing after this one, which has a separate reply
    /// ([`super::losses`]).
    MissingKeys(Option<VersionedKey>),
    /// A query for the node's corrupt rows without an intact copy after this one, which has a separate reply
    /// (`super::losses::rows`).
    LostRows(Option<LostKey>),
    /// A query for the node's bulletin, which has a separate reply ([`super::bulletin`]).
    Bulletin {
        /// Whether the destinations of notifications have changed.
        reload: bool,
    },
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

/// Serves the [inquiries](Inquiry) about this node.
pub(crate) struct StatusServer<'a> {
    pub replica: &'a Replica,
}

impl StatusServer<'_> {
    /// Serves an inquiry, given without its tag.
    pub(crate) async fn serve(&self, request: &[u8]) -> Message {
        // An unknown inquiry from a later version is treated as a query for the condition.
        let inquiry = serde_json::from_slice(request).unwrap_or(Inquiry::Condition);
        match inquiry {
            Inquiry::Lost(from) => self.lost_page(&PossibleHolders::default(), from),
            Inquiry::PossibleHolders => self.possible_holders_reply(),
            Inquiry::Unavailable(holders, from) => self.lost_page(&holders, from),
            Inquiry::Joining => self.joining_reply(),
            Inquiry::MissingKeys(after) => self.missing_keys_page(after.as_ref()),
            Inquiry::LostRows(after) => self.lost_rows_page(after.as_ref()),
            Inquiry::Healing => self.healing_reply().await,
            Inquiry::Bulletin { reload } => self.bulletin_reply(reload),
            Inquiry::Handover => self.handover_reply(),
            Inquiry::Audit => self.audit_reply(),
            Inquiry::Traffic => self.traffic_reply(),
            Inquiry::Condition | Inquiry::Probe | Inquiry::Missed(_) | Inquiry::MissedBy(..) => {
                encode_status(&self.handle_inquiry(inquiry).await)
            }
        }
    }

    async fn handle_inquiry(&self, inquiry: Inquiry) -> Condition {
        if inquiry == Inquiry::Probe {
            self.replica.repairs().probe.notify_one();
        }
        if let Inquiry::MissedBy(node, partitions) = &inquiry {
            let misses = &self.replica.repairs().contact.misses;
            for partition in partitions {
                misses.record_forwarded(*node, *partition);
            }
        }
        if let Inquiry::Missed(partitions) = inquiry {
            self.replica.repairs().missed(&partitions);
        }
        let disks = match &self.replica.disks {
            Some(probe) => probe().await,
            None => Vec::new(),
        };
        let snapshot = self.replica.layouts().now();
        let copies = &self.replica.repairs().copies;
        let assigned = assigned_partitions(&snapshot);
        let sizes = assigned.iter().filter_map(|partition| copies.size_of(*partition));
        let conversion = self.replica.conversion_report();
        Condition {
            is_excluded: self.replica.peer_trust().is_some_and(PeerTrust::is_refused) || snapshot.fenced().is_some(),
            wall_ms: Some(self.replica.env.clock.wall_us() / 1000),
            stored_bytes: Some(sizes.map(|count| count.amount.bytes).sum()),
            conversion: (conversion != ConversionReport::default()).then_some(conversion),
            retained_bytes: retained_bytes(self.replica),
            retained_partitions: retained_partitions(self.replica),
            webhook_faults: self.replica.events.iter().flat_map(|queue| queue.faults()).collect(),
            uncompared: copies.uncompared(&assigned),
            without_capacity: copies.without_space(),
            closed: self.replica.cells().check().err().map(|error| error.to_string()),
            disks,
            reads_format: Some(DATA_FORMAT),
            data_format: Some(self.replica.rows_format()),
            work: self.replica.repairs().workers.long_runs(&self.replica.env),
        }
    }
}

impl Calls {
    pub(super) fn own_status(&self) -> StatusServer<'_> {
        StatusServer { replica: &self.replica }
    }

    /// The reply of a node, which may be this one, to an inquiry.
    pub(crate) async fn status_reply(&self, node: NodeId, inquiry: &Inquiry) -> Option<Message> {
        let request = encode_status(inquiry);
        if node == self.me {
            return Some(Box::pin(self.own_status().serve(&request.head[1..])).await);
        }
        self.send_once(node, request).await
    }

    /// Sends an inquiry to a node, without retries.
    #[boxed]
    pub async fn inquire(&self, node: NodeId, inquiry: &Inquiry) -> ConditionReply {
        if node == self.me {
            return ConditionReply::Condition(self.own_status().handle_inquiry(inquiry.clone()).await);
        }
        let reply = self.send_once(node, encode_status(inquiry)).await;
        let condition = reply.and_then(|reply| decode_status(&reply));
        condition.map_or(ConditionReply::Nothing, ConditionReply::Condition)
    }
}

/// Decodes a status message. Returns `None` for any other message.
pub(crate) fn decode_status<T: DeserializeOwned>(message: &Message) -> Option<T> {
    serde_json::from_slice(message.head.strip_prefix(&[CONDITION])?).ok()
}

/// A status message whose data does not fit into its head.
pub(super) fn status_with_body(head: &impl Serialize, body: Bytes) -> Message {
    let head = encode_status(head).head;
    Message { head, body }
}

pub fn encode_status(value: &impl Serialize) -> Message {
    let mut head = vec![CONDITION];
    serde_json::to_writer(&mut head, value).expect("status messages have only string keys");
    head_only(head.into())
}
