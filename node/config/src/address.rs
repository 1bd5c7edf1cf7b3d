//! The addresses at which nodes are dialed.

use serde::{Deserialize, Serialize};

use trellis_cluster::folder::NodeName;

/// The maximum length of an address: a host name of 253 bytes, a colon and a port.
const ADDRESS_MAX_BYTES: usize = 260;

/// A possible address of a node, from the configuration or from an operator. The node has not confirmed it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hint {
    /// The node's ID.
    pub name: NodeName,
    /// The address, as `host:port`.
    pub address: String,
}

/// Whether `text` has the form `host:port`.
pub fn is_address(text: &str) -> bool {
    let (host, port) = text.rsplit_once(':').unwrap_or_default();
    let is_printable = text.len() <= ADDRESS_MAX_BYTES && text.chars().all(|c| c.is_ascii_graphic());
    is_printable && !host.is_empty() && port.parse::<u16>().is_ok_and(|port| port > 0)
}
