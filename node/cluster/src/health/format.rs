//! What all nodes of the cluster can read.
//!
//! A row that says more than released programs can read is written only when every member of the cluster runs a program that
//! reads it. From then on the data folders of the replicas that hold it have a newer format, which older programs refuse.
//! Where one node has such a folder, that was so, and is not asked again: who is given a part later is looked at then.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use futures_util::future::join_all;
use trellis_link::PeerId;
use trellis_spec::compatibility::Check;
use trellis_spec::layout::{Knowledge, Layout};
use trellis_spec::quorum::NodeId;
use trellis_storage::FOLDER_FORMAT;

use super::condition::{Inquiry, Told};
use crate::Coordinator;
use crate::wire::readable_format;

/// What nodes read that do not say it.
const FIRST_FORMAT: u32 = 3;

/// A member of the cluster that cannot read what others could write, as far as is known.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Unready {
    node: PeerId,
    /// It runs an older version; or else it does not answer.
    pub is_older: bool,
}

impl fmt::Display for Unready {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = match self.is_older {
            true => "runs an older version",
            false => "does not respond",
        };
        write!(f, "node {:.16} {what}", self.node)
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
        Unready { node, is_older }.fmt(f)
    }
}

/// The older nodes that this node is connected to. No request is sent.
pub fn older_nodes(coordinator: &Coordinator) -> Vec<OlderNode> {
    let (calls, known) = (&coordinator.calls, coordinator.layouts().now());
    let mut peers: BTreeSet<PeerId> = members(in_use(&known.peer.knowledge)).into_values().collect();
    peers.extend(calls.met().into_iter().filter_map(|node| calls.peer_of(node)));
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

/// Whether a format can be used without a request from the operator, because it excludes no node that is still being served.
pub async fn is_format_harmless(coordinator: &Coordinator, format: u32) -> bool {
    if older_nodes(coordinator).iter().all(|node| node.readable >= format) {
        return nodes_unready_for_format(coordinator, format).await.is_empty();
    }
    let is_used = |(_, told): &(PeerId, Told)| folder_format(told) >= format;
    coordinator.calls.replica.rows_format() >= format || ask_members(coordinator).await.iter().any(is_used)
}

/// The layouts that some partition needs, and the newest.
pub fn in_use(knowledge: &Knowledge) -> impl Iterator<Item = &Layout> {
    let newest = knowledge.newest();
    let partitions = newest.into_iter().flat_map(Layout::partitions);
    let oldest = partitions.map(|partition| knowledge.view(partition).lo).min();
    oldest.into_iter().flat_map(|oldest| knowledge.since(oldest))
}

type Members = BTreeMap<NodeId, PeerId>;

fn members<'l>(layouts: impl Iterator<Item = &'l Layout>) -> Members {
    let members = layouts.flat_map(|layout| &layout.members);
    members.map(|member| (member.id, PeerId(member.key))).collect()
}

/// The members that cannot read rows of this format or do not respond. Such rows may be written if there are none.
pub async fn nodes_unready_for_format(coordinator: &Coordinator, format: u32) -> Vec<Unready> {
    if coordinator.calls.replica.rows_format() >= format {
        return Vec::new();
    }
    unready(&ask_members(coordinator).await, format)
}

/// Whether some member may store data of this format.
pub async fn may_store_format(coordinator: &Coordinator, format: u32) -> bool {
    let replies = ask_members(coordinator).await;
    let replies = || replies.iter().map(|(_, reply)| reply);
    let has_older_member = replies().any(|reply| *reply != Told::Nothing && reads_format(reply) < format);
    replies().any(|reply| folder_format(reply) >= format || (*reply == Told::Nothing && !has_older_member))
}

/// The members of the proposed layout `next` that cannot read the formats that the cluster already stores.
pub async fn nodes_too_old_for_layout(coordinator: &Coordinator, next: &Layout) -> Vec<Unready> {
    let told = ask_members(coordinator).await;
    let formats = told.iter().map(|(_, told)| folder_format(told));
    let used = formats
        .chain([coordinator.calls.replica.rows_format()])
        .max()
        .unwrap_or(FIRST_FORMAT);
    let told = ask_all(coordinator, members([next].into_iter())).await;
    let older = told
        .into_iter()
        .filter(|(_, told)| *told != Told::Nothing && reads_format(told) < used);
    older.map(|(node, _)| Unready { node, is_older: true }).collect()
}

async fn ask_members(coordinator: &Coordinator) -> Vec<(PeerId, Told)> {
    let known = coordinator.layouts().now();
    let knowledge = &known.peer.knowledge;
    let mut members = members(in_use(knowledge));
    members.retain(|node, _| !knowledge.lost().contains(node));
    ask_all(coordinator, members).await
}

async fn ask_all(coordinator: &Coordinator, members: Members) -> Vec<(PeerId, Told)> {
    let ask = |(node, key)| async move { (key, coordinator.calls.inquire(node, &Inquiry::Condition).await) };
    join_all(members.into_iter().map(ask)).await
}

/// Who keeps rows of this format from being written, by what the members told.
pub fn unready(told: &[(PeerId, Told)], format: u32) -> Vec<Unready> {
    if told.iter().any(|(_, told)| folder_format(told) >= format) {
        return Vec::new();
    }
    let unready = told.iter().filter(|(_, told)| reads_format(told) < format);
    let unready = unready.map(|(node, told)| Unready {
        node: *node,
        is_older: *told != Told::Nothing,
    });
    unready.collect()
}

/// The newest format that a node's program reads.
pub fn reads_format(told: &Told) -> u32 {
    let said = told.condition().and_then(|condition| condition.reads_format);
    said.unwrap_or(if *told == Told::Nothing { 0 } else { FIRST_FORMAT })
}

/// The format that a node's folder has.
pub fn folder_format(told: &Told) -> u32 {
    let said = told.condition().and_then(|condition| condition.folder_format);
    said.unwrap_or(FIRST_FORMAT)
}
