//! Setup of a cluster by invitation: the first machine creates the cluster, and the others join it.
//!
//! An invitation is a line of text. It contains the address and the key of a node, so that this node cannot be
//! impersonated, and a secret that is valid for a limited time and number of machines. A machine that presents it
//! receives the cluster secret, the initial layout, and the list of machines that have joined with it. The last machine
//! proposes a layout with all of them.

mod address;
mod invitation;
mod invitations;
mod setup;

use serde::{Deserialize, Serialize};

use trellis_cluster::folder::NodeName;

pub use super::observed::is_public;
use crate::shared::SharedSettings;
pub use address::{has_ipv6_address, own_address};
pub use invitation::{Invitation, NotAnInvitation};
pub use invitations::Invitations;
pub use setup::{CREDENTIALS_FILE, Installation, SetupError, create_cluster, create_node, open_or_create_node};
pub use setup::{OtherListeners, SetupOptions};

/// The settings that the inviting node has added to the [`Welcome`] in this reply.
pub fn settings_in_reply(reply: &[u8]) -> Option<SharedSettings> {
    let reply: serde_json::Value = serde_json::from_slice(reply).ok()?;
    SharedSettings::deserialize(&reply["welcome"]["settings"]).ok()
}

/// The request of a machine that wants to join.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinRequest {
    /// The invitation's secret, in hexadecimal.
    pub secret: String,
    /// The machine's node ID, zone and capacity.
    pub newcomer: Newcomer,
}

/// A machine that has joined, or is joining.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Newcomer {
    /// Its node ID.
    pub id: NodeName,
    /// Its zone. Empty for a replacement, which assigns its own role. For a witness, see [`Self::zone_name`].
    pub zone: String,
    /// Its storage capacity.
    pub capacity_bytes: u64,
}

/// Precedes the zone of a witness. It is part of the messages between nodes, and no valid zone starts with it.
const WITNESS_PREFIX: &str = "\0witness in ";

impl Newcomer {
    /// Makes the machine join as a witness.
    pub fn set_witness(&mut self) {
        self.zone = format!("{WITNESS_PREFIX}{}", self.zone_name());
    }

    /// Whether the machine joins as a witness.
    pub fn is_witness(&self) -> bool {
        self.zone.starts_with(WITNESS_PREFIX)
    }

    /// Its zone, without the prefix that marks a witness.
    pub fn zone_name(&self) -> &str {
        self.zone.strip_prefix(WITNESS_PREFIX).unwrap_or(&self.zone)
    }
}

/// The reply to a join request.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum JoinReply {
    /// The machine is admitted.
    Welcome(Welcome),
    /// The machine is rejected, for this reason.
    Refused(String),
}

/// The information that an admitted machine needs to set up its node.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Welcome {
    /// The cluster secret, in hexadecimal.
    pub cluster_secret: String,
    /// The cluster's `[initial_layout]` table, as TOML.
    pub initial_layout: String,
    /// The region that requests are signed for. It is never `*`; the shared settings have the configured value.
    pub region: String,
    /// The inviting node.
    pub host: NodeName,
    /// All machines that have joined with this invitation, ending with this one.
    pub newcomers: Vec<Newcomer>,
    /// The number of machines that the invitation can still admit.
    pub left: u32,
    /// The latest layout version that the host knows.
    pub layout_version: u64,
}
