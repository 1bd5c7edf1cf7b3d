//! Determines which row formats all nodes of the cluster can read.
//!
//! A row in a newer format is written only if the binary of every member can read it. The data directories of its
//! replicas then have that format, and older binaries refuse to open them. Once any node has such a directory, the
//! check is not repeated. Nodes that receive a role later are checked at that time.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use futures_util::future::join_all;
use trellis_env::CollectTree;
use trellis_link::PeerId;
use trellis_spec::compatibility::Check;
use trellis_spec::layout::{Knowledge, Layout};
use trellis_spec::quorum::NodeId;
use trellis_storage::FOLDER_FORMAT;

use super::condition::{ConditionReply, Inquiry};
use crate::Coordinator;
use crate::layouts::format::needs_shares_format;
use crate::wire::{SINCE_SHARES, readable_format};

/// The format of nodes that do not report one.
const FIRST_FORMAT: u32 = 3;

/// A member of the cluster that is not known to be able to read a format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UnreadyNode {
    node: PeerId,
    /// True if the node runs an older version, false if it does not respond.
    pub is_older: bool,
}

impl fmt::Display for UnreadyNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let problem = match self.is_older {
            true => "runs an older version",
            false => "does not respond",
        };
        write!(f, "node {:.16} {problem}", self.node)
    }
}

/// A connected node, with or without a role, that cannot read the newest format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OlderNode {
    pub node: PeerId,
    /// The newest format that it can read.
    pub readable: u32,
    /// Whether this node stores a newer format, and therefore rejects its requests.
    pub is_rejected: bool,
}

impl fmt::Display for OlderNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (node, is_older) = (self.node, true);
        UnreadyNode { node, is_older }.fmt(f)
    }
}

/// The older nodes that this node is connected to. No request is sent.
pub fn older_nodes(coordinator: &Coordinator) -> Vec<OlderNode> {
    let (calls, snapshot) = (&coordinator.calls, coordinator.layouts().now());
    let mut peers: BTreeSet<PeerId> = members(in_use(&snapshot.peer.knowledge)).into_values().collect_tree();
    peers.extend(calls.known_nodes().into_iter().filter_map(|node| calls.peer_of(node)));
    let describe = |node| {
        let readable = readable_format(calls.version_of(node));
        (readable < FOLDER_FORMAT).then(|| OlderNode {
            node,
            readable,
            is_rejected: !calls.replica.admits_format(readable, Check::Arrival),
        })
    };
    peers.into_iter().filter_map(describe).collect()
}

/// Whether a format can be used without a request from the operator, because it excludes no node that is still being
/// served.
pub async fn is_format_harmless(coordinator: &Coordinator, format: u32) -> bool {
    if older_nodes(coordinator).iter().all(|node| node.readable >= format) {
        return nodes_unready_for_format(coordinator, format).await.is_empty();
    }
    let is_used = |(_, reply): &(PeerId, ConditionReply)| folder_format(reply) >= format;
    coordinator.calls.replica.rows_format() >= format || query_members(coordinator).await.iter().any(is_used)
}

/// The newest layout, and all earlier ones that are still active for some partition.
pub fn in_use(knowledge: &Knowledge) -> impl Iterator<Item = &Layout> {
    let newest = knowledge.newest();
    let partitions = newest.into_iter().flat_map(Layout::partitions);
    let oldest = partitions.map(|partition| knowledge.view(partition).lo).min();
    oldest.into_iter().flat_map(|oldest| knowledge.since(oldest))
}

type Members = BTreeMap<NodeId, PeerId>;

fn members<'l>(layouts: impl Iterator<Item = &'l Layout>) -> Members {
    let members = layouts.flat_map(|layout| &layout.members);
    members.map(|member| (member.id, PeerId(member.key))).collect_tree()
}

/// The members that cannot read rows of this format or do not respond. Such rows may be written if there are none.
pub async fn nodes_unready_for_format(coordinator: &Coordinator, format: u32) -> Vec<UnreadyNode> {
    if coordinator.calls.replica.rows_format() >= format {
        return Vec::new();
    }
    unready(&query_members(coordinator).await, format)
}

/// The nodes that prevent a feature which changes how requests are served, but needs no new format: members that do not
/// respond, and connected nodes, with or without a role, that have an earlier link version.
pub async fn nodes_unready_for_version(coordinator: &Coordinator, version: u16) -> Vec<UnreadyNode> {
    let replies: BTreeMap<_, _> = query_members(coordinator).await.into_iter().collect_tree();
    let calls = &coordinator.calls;
    let mut peers: BTreeSet<PeerId> = replies.keys().copied().collect_tree();
    peers.extend(calls.known_nodes().into_iter().filter_map(|node| calls.peer_of(node)));
    let describe = |node: PeerId| {
        let is_older = calls.version_of(node) < version;
        (is_older || replies.get(&node) == Some(&ConditionReply::Nothing)).then_some(UnreadyNode { node, is_older })
    };
    peers.into_iter().filter_map(describe).collect()
}

/// The nodes that prevent the proposed layout `next`, if it is the first one with an erasure code or a witness:
/// connected nodes that run an older version, and its members that do not respond. For a later one, these are only its
/// older members.
pub async fn nodes_unready_for_shares(coordinator: &Coordinator, next: &Layout) -> Vec<UnreadyNode> {
    if !needs_shares_format(next) {
        return Vec::new();
    }
    let members = members([next].into_iter());
    let is_first = coordinator.calls.replica.rows_format() < SINCE_SHARES;
    let older = older_nodes(coordinator)
        .into_iter()
        .filter(|older| older.readable < SINCE_SHARES);
    let older = older
        .map(|older| older.node)
        .filter(|node| is_first || members.values().any(|member| member == node));
    let older: Vec<UnreadyNode> = older.map(|node| UnreadyNode { node, is_older: true }).collect();
    match is_first && older.is_empty() {
        true => unready(&query_all(coordinator, members).await, SINCE_SHARES),
        false => older,
    }
}

/// Whether some member may store data of this format.
pub async fn may_store_format(coordinator: &Coordinator, format: u32) -> bool {
    let replies = query_members(coordinator).await;
    let replies = || replies.iter().map(|(_, reply)| reply);
    let has_older_member = replies().any(|reply| *reply != ConditionReply::Nothing && reads_format(reply) < format);
    replies().any(|reply| folder_format(reply) >= format || (*reply == ConditionReply::Nothing && !has_older_member))
}

/// The members of the proposed layout `next` that cannot read the formats that the cluster already stores.
pub async fn nodes_too_old_for_layout(coordinator: &Coordinator, next: &Layout) -> Vec<UnreadyNode> {
    let replies = query_members(coordinator).await;
    let formats = replies.iter().map(|(_, reply)| folder_format(reply));
    let used_format = formats
        .chain([coordinator.calls.replica.rows_format()])
        .max()
        .unwrap_or(FIRST_FORMAT);
    let replies = query_all(coordinator, members([next].into_iter())).await;
    let older = replies
        .into_iter()
        .filter(|(_, reply)| *reply != ConditionReply::Nothing && reads_format(reply) < used_format);
    older.map(|(node, _)| UnreadyNode { node, is_older: true }).collect()
}

async fn query_members(coordinator: &Coordinator) -> Vec<(PeerId, ConditionReply)> {
    let snapshot = coordinator.layouts().now();
    let knowledge = &snapshot.peer.knowledge;
    let mut members = members(in_use(knowledge));
    members.retain(|node, _| !knowledge.lost().contains(node));
    query_all(coordinator, members).await
}

async fn query_all(coordinator: &Coordinator, members: Members) -> Vec<(PeerId, ConditionReply)> {
    let query = |(node, key)| async move { (key, coordinator.calls.inquire(node, &Inquiry::Condition).await) };
    join_all(members.into_iter().map(query)).await
}

/// The members that prevent the use of this format, according to their replies.
pub fn unready(replies: &[(PeerId, ConditionReply)], format: u32) -> Vec<UnreadyNode> {
    if replies.iter().any(|(_, reply)| folder_format(reply) >= format) {
        return Vec::new();
    }
    let unready = replies.iter().filter(|(_, reply)| reads_format(reply) < format);
    let unready = unready.map(|(node, reply)| UnreadyNode {
        node: *node,
        is_older: *reply != ConditionReply::Nothing,
    });
    unready.collect()
}

/// The newest format that a node's binary can read; 0 if the node did not reply.
pub fn reads_format(reply: &ConditionReply) -> u32 {
    let reported = reply.condition().and_then(|condition| condition.reads_format);
    reported.unwrap_or(if *reply == ConditionReply::Nothing {
        0
    } else {
        FIRST_FORMAT
    })
}

/// The format of a node's data directory.
pub fn folder_format(reply: &ConditionReply) -> u32 {
    let reported = reply.condition().and_then(|condition| condition.folder_format);
    reported.unwrap_or(FIRST_FORMAT)
}
