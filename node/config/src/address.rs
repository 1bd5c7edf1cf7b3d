//! Addresses at which nodes are dialed.

use serde::{Deserialize, Serialize};
use trellis_cluster::folder::NodeName;

/// A host name of 253 bytes, a colon and a port.
const ADDRESS_MAX_BYTES: usize = 260;

/// Somebody who may be found at an address, for all that people say.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hint {
    /// Who.
    pub name: NodeName,
    /// Where.
    pub address: String,
}

/// Whether this is `host:port`.
pub fn is_address(text: &str) -> bool {
    let (host, port) = text.rsplit_once(':').unwrap_or_default();
    let is_plain = text.len() <= ADDRESS_MAX_BYTES && text.chars().all(|c| c.is_ascii_graphic());
    is_plain && !host.is_empty() && port.parse::<u16>().is_ok_and(|port| port > 0)
}
