//! Routes that list nodes, connect to them, and invite new ones.

use trellis_config::membership::Hint;

use crate::error::AdminError;
use crate::status::context::AdminContext;
use crate::status::{InvitationResponse, NewInvitation, NewNode, NodeStatus};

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
