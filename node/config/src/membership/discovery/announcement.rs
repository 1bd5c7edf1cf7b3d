//! The message with which a node replies to a [discovery](super) query.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use trellis_cluster::folder::NodeName;
use trellis_env::Boxed;
use trellis_link::{Host, PeerId};

use crate::Redundancy;
use crate::membership::Membership;
use crate::membership::joining::Invitations;
use crate::shared::SharedSettings;

/// The size limit of a reply on the peer port before the handshake.
const REPLY_MAX_BYTES: usize = 64 << 10;

/// A node's identity, and whether it belongs to a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::membership) struct Announcement {
    pub(super) id: NodeName,
    /// The addresses that the node advertises.
    pub(super) addresses: Vec<String>,
    pub(super) state: State,
    /// The settings that a new node inherits from a member. They are absent if they do not fit into the reply.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) settings: Option<SharedSettings>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum State {
    /// The node has never belonged to a cluster, and can be part of a new one.
    New(Offer),
    /// The node is looking for an existing cluster.
    Joining,
    /// The node belongs to the cluster that has this `[initial_layout]` table.
    Member { initial_layout: String },
}

/// The zone and capacity that a node would have in a new cluster, and the settings that it expects of that cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offer {
    pub zone: String,
    pub capacity_bytes: u64,
    pub plan: Plan,
}

/// The settings of a new cluster, on which all its nodes must agree.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// The addresses of all nodes, sorted and without duplicates.
    pub peers: Vec<String>,
    pub replication_factor: u8,
    pub zone_redundancy: Redundancy,
    pub partitions: u32,
}

impl Announcement {
    pub(super) fn encode(&self) -> Bytes {
        let json = serde_json::to_vec(self).expect("an announcement has only strings as keys");
        json.into()
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, String> {
        serde_json::from_slice(bytes).map_err(|_| "its reply is invalid; run the same version on all nodes".to_owned())
    }
}

/// Replies to discovery queries on a running node, and passes join requests on to its invitations.
pub struct Announcer {
    invitations: Arc<Invitations>,
    membership: Arc<Membership>,
}

impl Announcer {
    pub fn new(invitations: Arc<Invitations>, membership: Arc<Membership>) -> Arc<Self> {
        Arc::new(Announcer { invitations, membership })
    }

    /// Adds this node's shared settings to the JSON object at `pointer` in a reply, if it has one and they fit.
    fn with_settings(&self, reply: Bytes, pointer: &str) -> Bytes {
        let mut json: Value = serde_json::from_slice(&reply).unwrap_or_default();
        let Some(object) = json.pointer_mut(pointer).and_then(Value::as_object_mut) else {
            return reply;
        };
        object.insert("settings".to_owned(), json!(self.membership.shared_settings()));
        let extended = json.to_string();
        if extended.len() <= REPLY_MAX_BYTES { extended.into() } else { reply }
    }
}

impl Host for Announcer {
    fn receive(&self, guest: PeerId, request: Bytes) -> Boxed<'_, (Bytes, Option<String>)> {
        Box::pin(async move {
            let (reply, rejection) = self.invitations.receive(guest, request).await;
            (self.with_settings(reply, "/welcome"), rejection)
        })
    }

    fn announcement(&self) -> Option<Bytes> {
        let contact = self.membership.own_contact();
        let initial_layout = self.invitations.initial_layout()?;
        let announcement = Announcement {
            id: contact.name,
            addresses: contact.addresses,
            state: State::Member { initial_layout },
            settings: None,
        };
        Some(self.with_settings(announcement.encode(), ""))
    }
}
