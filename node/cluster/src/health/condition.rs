//! How nodes are, as they tell each other for their operators, and that they missed something.
//!
//! It travels as JSON, so that later versions may say more: what is not known is skipped. Nodes of link version 7 do not know
//! these messages, and are not asked.

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use trellis_env::tags::message::CONDITION;
use trellis_link::Message;
use trellis_spec::layout::Partition;
use trellis_spec::quorum::NodeId;
use trellis_spec::row::VersionedKey;
use trellis_storage::FOLDER_FORMAT;

use crate::coordinator::quorum::calls::Calls;
use crate::inventory::disks::{DiskSeen, DiskState};
use crate::inventory::evidence::mine;
use crate::inventory::workers::WorkSeen;
use crate::replica::Replica;

/// What a node asks another. The answer is always how that one is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Inquiry {
    /// How are you?
    Condition,
    /// You missed writes to these partitions: compare them.
    Missed(Vec<Partition>),
    /// Which references have their data nowhere, from this one on? That has an answer of its own ([`super::lost`]).
    Lost(u64),
    /// A query for the node's traffic history, which has a separate reply ([`super::traffic`]).
    Traffic,
    /// A query for the keys that the node has recorded as missing after this one, which has a separate reply ([`super::missing`]).
    MissingKeys(Option<VersionedKey>),
}

/// How a node is.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Condition {
    /// Partitions that it has not compared since it started.
    pub uncompared: Vec<Partition>,
    /// Those in which copies are missing for which it has no room.
    pub without_room: Vec<Partition>,
    /// Its row store has closed itself after an error: why.
    pub closed: Option<String>,
    /// Its disks.
    pub disks: Vec<DiskSeen>,
    /// The newest format of rows that its program reads. Nodes that do not say it read format 3.
    pub reads_format: Option<u32>,
    /// The format that its data folder has.
    pub folder_format: Option<u32>,
    /// What it does in the background that takes a while.
    pub work: Vec<WorkSeen>,
}

impl Condition {
    /// Is some disk of the node so?
    pub fn is(&self, state: DiskState) -> bool {
        self.disks.iter().any(|disk| disk.state == state)
    }
}

/// What came of asking a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Told {
    /// How it is.
    Condition(Condition),
    /// It runs a version that does not know the question.
    Unknown,
    /// There was no answer in time.
    Nothing,
}

impl Told {
    /// How the node is, if it said so.
    pub fn condition(&self) -> Option<&Condition> {
        match self {
            Told::Condition(condition) => Some(condition),
            Told::Unknown | Told::Nothing => None,
        }
    }
}

impl Replica {
    /// Answers an inquiry; nothing if the message is none.
    pub(crate) async fn answer_inquiry(&self, message: &Message) -> Option<Message> {
        let asked = message.head.strip_prefix(&[CONDITION])?;
        // What a later version asks for is answered as if it had asked how this node is.
        let inquiry = serde_json::from_slice(asked).unwrap_or(Inquiry::Condition);
        Some(match inquiry {
            Inquiry::Lost(from) => self.lost_page(from),
            Inquiry::MissingKeys(after) => self.missing_keys_page(after.as_ref()),
            Inquiry::Traffic => self.traffic_reply(),
            Inquiry::Condition | Inquiry::Missed(_) => written(&self.hear_inquiry(inquiry).await),
        })
    }

    async fn hear_inquiry(&self, inquiry: Inquiry) -> Condition {
        if let Inquiry::Missed(partitions) = inquiry {
            self.repairs().missed(&partitions);
        }
        let disks = match &self.disks {
            Some(look) => look().await,
            None => Vec::new(),
        };
        Condition {
            uncompared: self.repairs().copies.uncompared(&mine(&self.layouts().now())),
            without_room: self.repairs().copies.without_room(),
            closed: self.cells().check().err().map(|error| error.to_string()),
            disks,
            reads_format: Some(FOLDER_FORMAT),
            folder_format: Some(self.rows_format()),
            work: self.repairs().workers.under_way(&self.env),
        }
    }
}

impl Calls {
    /// Asks a node how it is, once.
    pub async fn inquire(&self, node: NodeId, inquiry: &Inquiry) -> Told {
        if node == self.me {
            return Told::Condition(self.replica.hear_inquiry(inquiry.clone()).await);
        }
        if !self.tells_how_it_is(node) {
            return Told::Unknown;
        }
        match self.send_once(node, written(inquiry)).await {
            Some(answer) => told(&answer).map_or(Told::Unknown, Told::Condition),
            None => Told::Nothing,
        }
    }
}

/// What such a message says, if it is one.
pub(super) fn told<T: DeserializeOwned>(message: &Message) -> Option<T> {
    serde_json::from_slice(message.head.strip_prefix(&[CONDITION])?).ok()
}

pub fn written(said: &impl Serialize) -> Message {
    let mut head = vec![CONDITION];
    serde_json::to_writer(&mut head, said).expect("what nodes say of themselves has only texts as keys");
    Message {
        head: head.into(),
        body: Bytes::new(),
    }
}
