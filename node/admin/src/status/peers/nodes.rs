//! The status of all nodes, as seen from this one.
//!
//! Two nodes have two connections, or *lanes*: one for control messages and one for bulk data.

use std::collections::BTreeMap;

use trellis_cluster::folder::NodeName;
use trellis_config::membership::{Contact, KnownPeer};
use trellis_env::CollectTree;
use trellis_link::{LaneState, LaneStatus, PeerId, PeerStatus};
use trellis_spec::layout::{Knowledge, Member};

use super::mismatch::ClusterSetting;
use crate::status::local::no_role::NoRole;
use crate::status::{LinkState, NodeRole, NodeStatus};

/// The advice for a node whose address is unknown.
const NO_ADDRESS: &str = "its address is unknown: start it so that it announces its address, or run `trellis node connect \
                          ID@HOST:PORT`";

/// The length of an abbreviated node ID.
const ID_DIGITS: usize = 16;

/// A node that is in the layout or in the address book.
struct ListedNode<'a> {
    name: NodeName,
    member: Option<&'a Member>,
    host: Option<String>,
    /// The state to report if there is no peer connection to the node.
    state: LinkState,
}

/// Lists the nodes of the newest layout by zone, followed by the nodes without a role.
pub(crate) fn nodes(
    knowledge: &Knowledge,
    known_peers: &[KnownPeer],
    own_contact: &Contact,
    peers: &[PeerStatus],
) -> Vec<NodeStatus> {
    let Some(newest) = knowledge.newest() else {
        return Vec::new();
    };
    let mut listed_nodes: BTreeMap<NodeName, ListedNode<'_>> = BTreeMap::new();
    let listed_node = |name, state, host| ListedNode { name, member: None, host, state };
    listed_nodes
        .insert(own_contact.name, listed_node(own_contact.name, LinkState::ThisNode, Some(own_contact.host.clone())));
    listed_nodes.extend(known_peers.iter().map(|peer| {
        let state = if peer.addresses.is_empty() { LinkState::NoAddress } else { LinkState::Connecting };
        (peer.name, listed_node(peer.name, state, peer.host.clone()))
    }));
    for member in &newest.members {
        let name = NodeName::of(member);
        let entry = listed_nodes.entry(name).or_insert_with(|| listed_node(name, LinkState::NoAddress, None));
        entry.member = Some(member);
    }
    let names: BTreeMap<PeerId, NodeName> = listed_nodes.keys().map(|name| (name.key, *name)).collect_tree();
    let peers: BTreeMap<PeerId, &PeerStatus> = peers.iter().map(|status| (status.peer, status)).collect_tree();
    let status = |listed: ListedNode<'_>| {
        let peer = peers.get(&listed.name.key).copied();
        let no_role = NoRole::of(knowledge, listed.name.id());
        let replied_by = peer.and_then(|peer| peer.taken.as_ref()).map(|conflict| {
            let name = names.get(&conflict.by).map(NodeName::to_string);
            name.unwrap_or_else(|| conflict.by.to_string())
        });
        let last_membership = knowledge.newest_first().find_map(|layout| layout.member(listed.name.id()));
        let former_membership = last_membership.filter(|_| listed.member.is_none());
        NodeStatus {
            former_zone: former_membership.map(|member| member.zone.clone()),
            replied_by,
            ..node_status(listed, no_role, peer)
        }
    };
    let mut nodes: Vec<NodeStatus> = listed_nodes.into_values().map(status).collect();
    let rank = |node: &NodeStatus| (node.role == NodeRole::None, node.zone.clone(), node.id.clone());
    nodes.sort_by_cached_key(rank);
    let display_names = self::names(&nodes);
    for (node, name) in nodes.iter_mut().zip(display_names) {
        node.name = name.unwrap_or_default();
    }
    let conflicts: Vec<Option<String>> = nodes.iter().map(|node| describe_address_conflict(node, &nodes, "")).collect();
    for (node, conflict) in nodes.iter_mut().zip(conflicts) {
        node.problem = conflict.or(node.problem.take());
    }
    nodes
}

/// Describes the problem and the next step if a different node responds at this node's address. `options` is appended
/// to the suggested commands.
pub fn describe_address_conflict(node: &NodeStatus, nodes: &[NodeStatus], options: &str) -> Option<String> {
    let other = node.replied_by.as_ref()?;
    let is_other_unassigned = nodes.iter().any(|node| node.id == *other && node.role == NodeRole::None);
    let [id, new] = [&node.id, other].map(|id| id.get(..ID_DIGITS).unwrap_or(id));
    let next_step = match (node.role, node.no_role) {
        (NodeRole::None, Some(NoRole::Leaving)) => format!(
            "If it was replaced, run `trellis node forget {id}{options}` once `trellis layout history{options}` \
             shows no migration in progress"
        ),
        (NodeRole::None, _) => format!("If it was replaced, run: trellis node forget {id}{options}"),
        _ if is_other_unassigned => {
            format!("To make that node its replacement, run: trellis node replace {id} {new}{options}")
        }
        _ => "Start it so that it announces its address or, if it has failed permanently, replace it (`trellis join \
              --replace`)"
            .to_owned(),
    };
    let address = node.address.as_deref().unwrap_or("its address");
    Some(format!("node {id} is no longer at {address}: node {new} responds there. {next_step}"))
}

fn node_status(listed: ListedNode<'_>, no_role: Option<NoRole>, peer: Option<&PeerStatus>) -> NodeStatus {
    let mut status = NodeStatus {
        id: listed.name.to_string(),
        role: listed.member.map_or(NodeRole::None, |member| NodeRole::of(member.role)),
        no_role,
        zone: listed.member.map_or_else(String::new, |member| member.zone.clone()),
        former_zone: None,
        capacity_bytes: listed.member.map_or(0, |member| member.role.capacity_bytes()),
        name: String::new(),
        tags: listed.member.map_or_else(Vec::new, Member::labels),
        host: listed.host,
        address: peer.and_then(|peer| {
            let conflicting_address = peer.taken.as_ref().map(|conflict| conflict.address.clone());
            conflicting_address.or_else(|| peer.address.clone())
        }),
        state: listed.state,
        round_trip_ms: None,
        last_seen_ms: None,
        connections_lost: 0,
        problem: (listed.state == LinkState::NoAddress).then(|| NO_ADDRESS.to_owned()),
        differs: None,
        replied_by: None,
    };
    if let Some(peer) = peer {
        let lanes = [&peer.control, &peer.bulk];
        status.state = lanes.iter().map(|lane| link_state(&lane.state)).fold(LinkState::Connected, worse);
        status.round_trip_ms = peer.round_trip.map(|time| (time.as_secs_f64() * 1e6).round() / 1e3);
        status.last_seen_ms = lanes.iter().filter_map(|lane| idle_ms(lane)).min();
        status.connections_lost = lanes.iter().map(|lane| connections_lost(lane)).sum();
        status.problem = lanes.iter().find_map(|lane| problem(lane));
        status.differs = lanes.iter().find_map(|lane| differing_setting(lane));
    }
    status
}

fn link_state(state: &LaneState) -> LinkState {
    match state {
        LaneState::Connecting => LinkState::Connecting,
        LaneState::Connected { .. } => LinkState::Connected,
        LaneState::Lost => LinkState::Lost,
        LaneState::Failing(_) => LinkState::Failing,
        LaneState::NoAddress => LinkState::NoAddress,
    }
}

/// Combines the states of the two connections to a node.
fn worse(a: LinkState, b: LinkState) -> LinkState {
    let rank = |state: &LinkState| match state {
        LinkState::ThisNode => 0,
        LinkState::Connected => 1,
        LinkState::Connecting => 2,
        LinkState::Lost => 3,
        LinkState::Failing => 4,
        LinkState::NoAddress => 5,
    };
    std::cmp::max_by_key(a, b, rank)
}

fn idle_ms(lane: &LaneStatus) -> Option<u64> {
    match &lane.state {
        LaneState::Connected { silence } => u64::try_from(silence.as_millis()).ok(),
        LaneState::Connecting | LaneState::Lost | LaneState::Failing(_) | LaneState::NoAddress => None,
    }
}

fn connections_lost(lane: &LaneStatus) -> u64 {
    match &lane.state {
        LaneState::Connected { .. } => lane.connections.saturating_sub(1),
        LaneState::Connecting | LaneState::Lost | LaneState::Failing(_) | LaneState::NoAddress => lane.connections,
    }
}

fn problem(lane: &LaneStatus) -> Option<String> {
    match &lane.state {
        LaneState::Failing(failure) => Some(failure.to_string()),
        LaneState::NoAddress => Some(NO_ADDRESS.to_owned()),
        LaneState::Connecting | LaneState::Connected { .. } | LaneState::Lost => None,
    }
}

fn differing_setting(lane: &LaneStatus) -> Option<ClusterSetting> {
    match &lane.state {
        LaneState::Failing(failure) => ClusterSetting::of(failure),
        LaneState::Connecting | LaneState::Connected { .. } | LaneState::Lost | LaneState::NoAddress => None,
    }
}

/// A unique display name for each node: its zone, or `ZONE/HOST` if several nodes share the zone. A node without a role
/// is named by its host. `None` if no such name is unique.
pub fn names(nodes: &[NodeStatus]) -> Vec<Option<String>> {
    // Each node gets the first of its candidate names that no other node has.
    let names: Vec<[Option<String>; 2]> = nodes.iter().map(candidates).collect();
    let is_unique = |name: &&String| names.iter().flatten().flatten().filter(|other| other == name).count() == 1;
    names.iter().map(|names| names.iter().flatten().find(is_unique).cloned()).collect()
}

fn candidates(node: &NodeStatus) -> [Option<String>; 2] {
    match node.role {
        NodeRole::None => [node.host.clone(), None],
        NodeRole::Storage | NodeRole::Gateway | NodeRole::Absent => {
            let machine = node.host.as_ref().map(|host| format!("{}/{host}", node.zone));
            [Some(node.zone.clone()), machine]
        }
    }
}

/// Finds the nodes whose ID starts with `query` or, if there are none, those with that name, tag or host name.
pub fn find_nodes<'n>(nodes: &'n [NodeStatus], query: &str) -> Vec<&'n NodeStatus> {
    if query.is_empty() {
        return Vec::new();
    }
    let by_id: Vec<&NodeStatus> = nodes.iter().filter(|node| node.id.starts_with(query)).collect();
    if !by_id.is_empty() {
        return by_id;
    }
    let is_match = |node: &&NodeStatus| {
        let is_tagged = node.tags.iter().any(|tag| tag == query);
        is_tagged || node.name == query || node.host.as_deref() == Some(query)
    };
    nodes.iter().filter(is_match).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn worse_of_two_connection_states_is_reported() {
        assert_eq!(worse(LinkState::Connected, LinkState::Failing), LinkState::Failing);
        assert_eq!(worse(LinkState::Lost, LinkState::Connected), LinkState::Lost);
    }

    #[test]
    fn node_without_an_address_is_reported_with_advice() {
        let name = |node: u8| NodeName { key: PeerId([node; 32]), disk: [node; 16] };
        let lane = LaneStatus { state: LaneState::NoAddress, connections: 0 };
        let peer = PeerStatus {
            peer: name(2).key,
            address: None,
            taken: None,
            round_trip: None,
            control: lane.clone(),
            bulk: lane,
        };
        let listed = || ListedNode { name: name(2), member: None, host: None, state: LinkState::NoAddress };
        for peer in [Some(&peer), None] {
            let status = node_status(listed(), Some(NoRole::New), peer);
            assert_eq!((status.state, status.address), (LinkState::NoAddress, None));
            let problem = status.problem.unwrap();
            assert!(problem.contains("trellis node connect ID@HOST:PORT"), "{problem}");
        }
    }
}
