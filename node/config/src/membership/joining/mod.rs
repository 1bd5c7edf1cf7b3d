//! How machines become nodes of a cluster: the first makes it, the others have an invitation.
//!
//! An invitation is a line of text. It names a node by its address and its key, so that nobody else can answer in its place,
//! and has a secret of its own that is good for a while and for so many machines. Who shows it is told what all nodes of the
//! cluster know, and who joined before it: the last machine proposes a layout with all of them.

mod address;
mod invitation;
mod invitations;
mod setup;

use serde::{Deserialize, Serialize};

pub use address::own_address;
pub use invitation::{Invitation, NotAnInvitation};
pub use invitations::Invitations;
pub use setup::{CREDENTIALS_FILE, Installation, SetupError, begin_cluster, begin_node, node_of};
pub use setup::{OtherListeners, SetupOptions, begin_cluster_with, begin_node_with};

use trellis_cluster::folder::NodeName;

/// What a machine says that wants to join.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Asked {
    /// The secret of its invitation, in hexadecimal digits.
    pub secret: String,
    /// Who it is and what it offers.
    pub newcomer: Newcomer,
}

/// A machine that joined, or is about to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Newcomer {
    /// The node on it.
    pub id: NodeName,
    /// Its zone. Empty for a replacement, which assigns its own role.
    pub zone: String,
    /// What it offers.
    pub capacity_bytes: u64,
}

/// What it is told.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Told {
    /// What all nodes know, and what the newcomer needs to know besides.
    Welcome(Welcome),
    /// It may not join, and why.
    Refused(String),
}

/// What a newcomer needs.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Welcome {
    /// What all nodes of the cluster know, in hexadecimal digits.
    pub cluster_secret: String,
    /// The layout that the cluster began with, as configurations have it.
    pub initial_layout: String,
    /// The region that requests are signed for.
    pub region: String,
    /// The node that answered.
    pub host: NodeName,
    /// All that joined with this invitation, this one last.
    pub newcomers: Vec<Newcomer>,
    /// How many more the invitation is good for.
    pub left: u32,
    /// The latest layout version that the host knows. Older versions do not send it.
    #[serde(default)]
    pub layout_version: u64,
}
