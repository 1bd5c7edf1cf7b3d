//! Routes that list nodes, connect to them, and invite new ones.

use serde::{Deserialize, Serialize};
use trellis_cluster::folder::NodeName;
use trellis_config::membership::Hint;

use crate::context::AdminContext;
use crate::error::AdminError;
use crate::status::NodeStatus;

/// A node and the address at which it can be reached.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewNode {
    /// The node ID, as printed by `trellis node id`.
    pub id: NodeName,
    /// The address, as `HOST:PORT`.
    pub address: String,
}

/// A request to create an invitation for new nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewInvitation {
    /// The number of nodes that can join with the invitation.
    pub machines: u32,
    /// The lifetime of the invitation, in seconds.
    pub valid_s: u64,
}

/// An invitation for new nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Invitation"))]
pub struct InvitationResponse {
    /// The argument for `trellis join`.
    pub invitation: String,
}

pub(crate) fn list(context: &AdminContext) -> Result<Vec<NodeStatus>, AdminError> {
    Ok(context.nodes())
}

pub(crate) fn connect(context: &AdminContext, request: NewNode) -> Result<NewNode, AdminError> {
    let NewNode { id, address } = request.clone();
    let result = context.membership().introduce(Hint { name: id, address });
    result.map_err(|error| AdminError::invalid(error.to_string()))?;
    Ok(request)
}

pub(crate) fn invite(context: &AdminContext, request: NewInvitation) -> Result<InvitationResponse, AdminError> {
    let addresses = context.membership().own_contact().addresses;
    let address = addresses.into_iter().next().ok_or_else(|| {
        let message = "this node has no known address for other nodes to connect to; set `advertise` in the [links] \
                       section of its configuration";
        AdminError::conflict(message)
    })?;
    let result = context.invitations().issue(address, request.machines, request.valid_s);
    let invitation = result.map_err(|error| AdminError::unavailable(error.to_string()))?;
    Ok(InvitationResponse { invitation: invitation.to_string() })
}
