//! The role changes in the history of layouts. They are derived from the layouts themselves, so all nodes agree on them,
//! no crash can separate them from an election, and those of an operator count too.

use crate::layout::assign::Role;
use crate::layout::{Knowledge, Layout, LayoutVersion};
use crate::quorum::NodeId;

/// The newest layout that left out a node, readmitted one or was forced; zero if there is none.
pub(super) fn last_role_change(knowledge: &Knowledge) -> LayoutVersion {
    let changes_roles = |(next, previous): &(&Layout, &Layout)| {
        next.forced.is_some() || left_out(previous, next).chain(left_out(next, previous)).next().is_some()
    };
    let change = successions(knowledge).find(changes_roles);
    change.map(|(next, _)| next.version).unwrap_or_default()
}

/// The layouts that left out this node, newest first.
pub(super) fn exclusions(knowledge: &Knowledge, node: NodeId) -> impl Iterator<Item = LayoutVersion> {
    successions(knowledge)
        .filter(move |(next, previous)| left_out(previous, next).any(|other| other == node))
        .map(|(next, _)| next.version)
}

/// Each layout with its predecessor, newest first.
fn successions(knowledge: &Knowledge) -> impl Iterator<Item = (&Layout, &Layout)> {
    knowledge.newest_first().zip(knowledge.newest_first().skip(1))
}

/// The nodes that store data in `from`, and are absent in `to`.
fn left_out<'a>(from: &'a Layout, to: &'a Layout) -> impl Iterator<Item = NodeId> + 'a {
    let members = to.members.iter();
    members
        .filter(|member| matches!(member.role, Role::Absent { .. }))
        .map(|member| member.id)
        .filter(move |node| from.member(*node).is_some_and(|member| member.role.stores()))
}
