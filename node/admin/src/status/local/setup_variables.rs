//! The variables that set up a container's node, and that cannot change an existing one.

use trellis_config::variables::{ADDRESS, JOIN, ZONE};
use trellis_link::PeerId;

use crate::context::AdminContext;
use crate::status::verdict::problem::{Problem, ProblemCode};

/// The values with which the container has started. Each is a problem while the node's state contradicts it.
#[derive(Debug, Default)]
pub struct SetupVariables {
    /// The node that has issued the invitation.
    pub inviting_node: Option<PeerId>,
    /// Whether an invitation is set, but cannot be read or parsed.
    pub has_unreadable_invitation: bool,
    /// The requested zone.
    pub zone: Option<String>,
    /// The requested address, if the node does not advertise it.
    pub ignored_address: Option<String>,
}

impl SetupVariables {
    pub(crate) fn problems(&self, context: &AdminContext) -> Vec<Problem> {
        let problems = [self.join_problem(context), self.zone_problem(context), self.address_problem()];
        problems.into_iter().flatten().collect()
    }

    fn join_problem(&self, context: &AdminContext) -> Option<Problem> {
        let is_separate = match self.inviting_node {
            Some(key) => !was_ever_known(context, key),
            None => self.has_unreadable_invitation && context.membership().known_peers().is_empty(),
        };
        is_separate.then(|| {
            let summary = format!("{JOIN} was ignored, because this node's volume already belongs to a separate cluster");
            let action = format!(
                "to join, start the container with another, empty volume; keep this one until you have copied its objects \
                 with `trellis mirror`. To stay in this cluster, remove {JOIN}"
            );
            Problem::new(ProblemCode::JoinIgnored, summary, action)
        })
    }

    fn zone_problem(&self, context: &AdminContext) -> Option<Problem> {
        let requested = self.zone.as_ref()?;
        let snapshot = context.layouts();
        let zone = snapshot.newest_layout()?.member(context.name().id())?.zone.trim();
        (zone != requested.as_str()).then(|| {
            let summary = format!("{ZONE} is {requested:?}, but the layout has this node in zone {zone:?}");
            let id = context.name().to_string();
            let action = format!(
                "correct the variable, or move the node with `trellis layout assign {id:.16} --zone ZONE` and `trellis \
                 layout apply`"
            );
            Problem::new(ProblemCode::VariableIgnored, summary, action).about(ZONE)
        })
    }

    fn address_problem(&self) -> Option<Problem> {
        let address = self.ignored_address.as_ref()?;
        let summary = format!("{ADDRESS} is {address:?}, but this node advertises another address");
        let action = "remove the variable; to change the address, set TRELLIS_LINKS_ADVERTISE to HOST:PORT";
        Some(Problem::new(ProblemCode::VariableIgnored, summary, action).about(ADDRESS))
    }
}

/// Whether a node belongs or belonged to this cluster. An invitation often stays set after its node was replaced.
fn was_ever_known(context: &AdminContext, key: PeerId) -> bool {
    let membership = context.membership();
    let snapshot = context.layouts();
    let mut members = snapshot.all_members();
    context.name().key == key
        || members.any(|member| member.key == key.0)
        || membership.known_peers().iter().any(|peer| peer.name.key == key)
        || membership.forgotten().iter().any(|name| name.key == key)
}
