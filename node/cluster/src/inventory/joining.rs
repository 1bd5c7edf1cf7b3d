//! The progress of a node without a role towards one, which it [reports](crate::health::joining) to its peers.

use trellis_spec::quorum::NodeId;

/// The source of a [`JoiningReply`](crate::health::joining::JoiningReply), which describes the fields.
#[derive(Debug, Clone, Default)]
pub(crate) struct JoiningState {
    pub is_joining: bool,
    pub staged_roles: Vec<NodeId>,
}
