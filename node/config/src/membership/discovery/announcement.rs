//! The message with which a node replies to a [discovery](super) query.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use trellis_cluster::folder::NodeName;
use trellis_env::Boxed;
use trellis_link::{Host, PeerId};

use crate::Redundancy;
use crate::membership::Membership;
use crate::membership::joining::Invitations;

/// A node's identity, and whether it belongs to a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Announcement {
    pub(super) id: NodeName,
    /// The addresses that the node advertises.
    pub(super) addresses: Vec<String>,
    pub(super) state: State,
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
        Arc::new(Announcer {
            invitations,
            membership,
        })
    }
}

impl Host for Announcer {
    fn receive(&self, guest: PeerId, request: Bytes) -> Boxed<'_, (Bytes, Option<String>)> {
        self.invitations.receive(guest, request)
    }

    fn announcement(&self) -> Option<Bytes> {
        let (contact, initial_layout) = (self.membership.own_contact(), self.invitations.initial_layout()?);
        let announcement = Announcement {
            id: contact.name,
            addresses: contact.addresses,
            state: State::Member { initial_layout },
        };
        Some(announcement.encode())
    }
}
