//! What all nodes of a cluster share, and which node has it otherwise.
//!
//! Who differs from all others sees all of them fail, and would take them for broken. It is told that it is the odd one, and
//! what to copy.

use serde::{Deserialize, Serialize};
use trellis_link::HandshakeError;

use super::{LinkState, NodeRole, NodeStatus};

/// A setting that must match on all nodes of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "ClusterSetting"))]
#[serde(rename_all = "kebab-case")]
pub enum Shared {
    /// The contents of the file that `cluster_secret_file` names.
    ClusterSecret,
    /// The `[initial_layout]` section of the configuration, except for addresses.
    InitialLayout,
    /// The version of the protocol between nodes.
    Version,
    /// The system time.
    Clock,
}

/// A setting in which this node differs from the other nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "SettingMismatch"))]
pub struct Odd {
    /// The setting that differs.
    pub what: Shared,
    /// A human-readable description of the next step.
    pub advice: String,
}

impl Shared {
    /// In what the two sides of a connection differ, if that is why there is none.
    pub fn of(failure: &HandshakeError) -> Option<Self> {
        match failure {
            HandshakeError::SecretDiffers => Some(Shared::ClusterSecret),
            HandshakeError::ClusterDiffers { .. } => Some(Shared::InitialLayout),
            HandshakeError::VersionDiffers { .. } => Some(Shared::Version),
            HandshakeError::Io(_)
            | HandshakeError::TimedOut
            | HandshakeError::WrongKey(_)
            | HandshakeError::Refused(_)
            | HandshakeError::Tls(_)
            | HandshakeError::Malformed => None,
        }
    }

    /// What to do on the node that differs.
    fn advice(self) -> &'static str {
        match self {
            Shared::ClusterSecret => {
                "copy the file named by cluster_secret_file from another node, and restart this node"
            }
            Shared::InitialLayout => {
                "copy [initial_layout] from the configuration of another node, and restart this node"
            }
            Shared::Version => "install the version of Trellis that the other nodes run, and restart this node",
            Shared::Clock => {
                "set the clock of this machine (`timedatectl` shows whether it is synchronised); no restart is needed"
            }
        }
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Shared::ClusterSecret => "cluster secret",
            Shared::InitialLayout => "initial layout",
            Shared::Version => "version",
            Shared::Clock => "clock",
        }
    }
}

/// Is this node the odd one, by how it sees the others? It is not as long as one of them goes together with it.
pub(crate) fn odd(nodes: &[NodeStatus], is_clock_wrong: bool) -> Option<Odd> {
    let others = || {
        let has_role = |node: &&NodeStatus| node.role != NodeRole::None && node.state != LinkState::ThisNode;
        nodes.iter().filter(has_role)
    };
    if is_clock_wrong {
        return Some(of(Shared::Clock, "that of most other nodes"));
    }
    if others().any(|node| node.state == LinkState::Connected) {
        return None;
    }
    let mut differing = others().filter_map(|node| node.differs);
    let what = differing.next()?;
    let more = differing.filter(|other| *other == what).count();
    match (more, others().count()) {
        (0, 1) => Some(of(what, "that of the other node")),
        // Who of the two is wrong, nobody can tell here.
        (0, _) => None,
        _ => Some(of(what, "that of all nodes that respond")),
    }
}

fn of(what: Shared, others: &str) -> Odd {
    Odd {
        what,
        advice: format!(
            "the {} of this node differs from {others}: {}",
            what.name(),
            what.advice()
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(state: LinkState, differs: Option<Shared>) -> NodeStatus {
        NodeStatus {
            id: String::new(),
            role: NodeRole::Storage,
            no_role: None,
            zone: String::new(),
            capacity_bytes: 0,
            tags: Vec::new(),
            name: String::new(),
            host: None,
            address: None,
            state,
            round_trip_ms: None,
            last_heard_ms: None,
            connections_lost: 0,
            problem: None,
            differs,
            answered_by: None,
        }
    }

    #[test]
    fn who_differs_from_all_others_is_the_odd_one_and_nobody_else() {
        let secret = Some(Shared::ClusterSecret);
        let me = || node(LinkState::ThisNode, None);
        let differing = || node(LinkState::Failing, secret);
        let what = |nodes: Vec<NodeStatus>| odd(&nodes, false).map(|odd| odd.what);
        assert_eq!(what(vec![me(), differing(), differing()]), secret);
        assert_eq!(what(vec![me(), differing(), node(LinkState::Connected, None)]), None);
        assert_eq!(what(vec![me(), differing(), node(LinkState::Failing, None)]), None);
        assert_eq!(what(vec![me(), differing()]), secret);
        assert_eq!(what(vec![me(), node(LinkState::Failing, None)]), None);
        let wrong = odd(&[me(), node(LinkState::Connected, None)], true).unwrap();
        assert!(wrong.advice.contains("timedatectl"), "{wrong:?}");
    }
}
