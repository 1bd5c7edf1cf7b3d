//! Detects that this node differs from the others in a setting that must match across the cluster.
//!
//! On a misconfigured node, all peers appear to have failed. The status therefore states that this node is the one that
//! differs, and what to correct.

use serde::{Deserialize, Serialize};
use trellis_link::HandshakeError;

use crate::status::{LinkState, NodeRole, NodeStatus};

/// A setting that must match on all nodes of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum ClusterSetting {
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
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SettingMismatch {
    /// The setting that differs.
    pub what: ClusterSetting,
    /// A human-readable description of the next step.
    pub advice: String,
}

impl ClusterSetting {
    /// The setting that caused a handshake to fail, if a mismatch was the cause.
    pub fn of(failure: &HandshakeError) -> Option<Self> {
        match failure {
            HandshakeError::SecretDiffers => Some(ClusterSetting::ClusterSecret),
            HandshakeError::ClusterDiffers { .. } => Some(ClusterSetting::InitialLayout),
            HandshakeError::VersionDiffers { .. } => Some(ClusterSetting::Version),
            // The peer must change, whatever the other nodes run, so it is reported as a problem of its own.
            HandshakeError::TooOld(_) => None,
            HandshakeError::Io(_)
            | HandshakeError::TimedOut
            | HandshakeError::WrongKey(_)
            | HandshakeError::Refused(_)
            | HandshakeError::Tls(_)
            | HandshakeError::Malformed => None,
        }
    }

    /// The next step on the node that differs.
    fn advice(self) -> &'static str {
        match self {
            ClusterSetting::ClusterSecret => {
                "copy the file named by cluster_secret_file from another node, and restart this node"
            }
            ClusterSetting::InitialLayout => {
                "copy [initial_layout] from the configuration of another node, and restart this node"
            }
            ClusterSetting::Version => "install the version of Trellis that the other nodes run, and restart this node",
            ClusterSetting::Clock => {
                "set the clock of this machine (`timedatectl` shows whether it is synchronised); no restart is needed"
            }
        }
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            ClusterSetting::ClusterSecret => "cluster secret",
            ClusterSetting::InitialLayout => "initial layout",
            ClusterSetting::Version => "version",
            ClusterSetting::Clock => "clock",
        }
    }
}

/// Determines whether this node is the misconfigured one. A wrong clock is always reported. Any other setting is
/// reported only if no other node of the layout is connected to this node.
pub(crate) fn find_mismatch(nodes: &[NodeStatus], is_clock_wrong: bool) -> Option<SettingMismatch> {
    let others = || {
        let has_role = |node: &&NodeStatus| node.role != NodeRole::None && node.state != LinkState::ThisNode;
        nodes.iter().filter(has_role)
    };
    if is_clock_wrong {
        return Some(mismatch_with(ClusterSetting::Clock, "that of most other nodes"));
    }
    if others().any(|node| node.state == LinkState::Connected) {
        return None;
    }
    let mut differing = others().filter_map(|node| node.differs);
    let setting = differing.next()?;
    let also_differing = differing.filter(|other| *other == setting).count();
    match (also_differing, others().count()) {
        (0, 1) => Some(mismatch_with(setting, "that of the other node")),
        // If only one of several peers differs, it is unclear whether that peer or this node is wrong.
        (0, _) => None,
        _ => Some(mismatch_with(setting, "that of all nodes that respond")),
    }
}

fn mismatch_with(setting: ClusterSetting, others: &str) -> SettingMismatch {
    SettingMismatch {
        what: setting,
        advice: format!("the {} of this node differs from {others}: {}", setting.name(), setting.advice()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(state: LinkState, differs: Option<ClusterSetting>) -> NodeStatus {
        NodeStatus {
            role: NodeRole::Storage,
            state,
            differs,
            ..crate::encodings::node(&mut trellis_env::choices::Choices::from_bytes(Vec::new()))
        }
    }

    #[test]
    fn mismatch_is_reported_only_by_the_node_that_differs_from_all_peers() {
        let secret = Some(ClusterSetting::ClusterSecret);
        let this_node = || node(LinkState::ThisNode, None);
        let differing = || node(LinkState::Failing, secret);
        let setting = |nodes: Vec<NodeStatus>| find_mismatch(&nodes, false).map(|mismatch| mismatch.what);
        assert_eq!(setting(vec![this_node(), differing(), differing()]), secret);
        assert_eq!(setting(vec![this_node(), differing(), node(LinkState::Connected, None)]), None);
        assert_eq!(setting(vec![this_node(), differing(), node(LinkState::Failing, None)]), None);
        assert_eq!(setting(vec![this_node(), differing()]), secret);
        assert_eq!(setting(vec![this_node(), node(LinkState::Failing, None)]), None);
        let clock_mismatch = find_mismatch(&[this_node(), node(LinkState::Connected, None)], true).unwrap();
        assert!(clock_mismatch.advice.contains("timedatectl"), "{clock_mismatch:?}");
    }
}
