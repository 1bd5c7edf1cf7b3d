//! Why a copy does not count, by what its node says of it and by what others know.

use std::collections::BTreeMap;

use serde::de::value::{Error as Unknown, StrDeserializer};
use serde::{Deserialize, Deserializer, Serialize};
use trellis_env::seeded::{NodeFlaw, lacks};
use trellis_spec::layout::{Layout, Partition};
use trellis_spec::quorum::NodeId;

use super::condition::{Condition, Told};
use crate::inventory::disks::{DiskHolds, DiskSeen, DiskState};
use crate::inventory::evidence::Evidence;
use crate::inventory::misses::Miss;

/// The reason why the replicas on a node are not known to be in sync.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(
    feature = "schema",
    derive(schemars::JsonSchema),
    schemars(rename = "UnsyncedReason")
)]
#[serde(rename_all = "kebab-case")]
pub enum Reason {
    /// The node does not respond.
    Away,
    /// The node has stopped serving because its data directory is an outdated copy.
    OldCopy,
    /// The node references blocks of which no replica remains.
    Lost,
    /// The node does not know the current layout yet.
    Behind,
    /// The node is still copying the partitions that a new layout assigned to it.
    Syncing,
    /// A disk that may hold blocks of the node is unavailable.
    DiskAway,
    /// The node rejected writes, or cannot copy missing data, because it has no free space.
    DiskFull,
    /// Writes to one of the node's disks neither complete nor fail.
    DiskStalled,
    /// The node failed to store writes, or can no longer read its rows, after a local error.
    Failing,
    /// The node rejected writes because its clock is behind the coordinator's.
    Clock,
    /// The node was unreachable during a write, and has not run anti-entropy repair since it was notified.
    Missed,
    /// The node found a difference and is copying the missing data. Older versions also report this before their first
    /// anti-entropy repair.
    Comparing,
    /// The node has not run anti-entropy repair since it started.
    Starting,
    /// The node has not run anti-entropy repair since the layout changed or since a peer was unreachable.
    Outdated,
}

impl Reason {
    /// The same in the words of the first version, which refuses every other.
    pub fn in_first_words(self) -> Self {
        match self {
            Reason::DiskFull
            | Reason::DiskStalled
            | Reason::Failing
            | Reason::Clock
            | Reason::Missed
            | Reason::Comparing
            | Reason::Starting => Reason::Comparing,
            Reason::Away
            | Reason::OldCopy
            | Reason::Lost
            | Reason::Behind
            | Reason::Syncing
            | Reason::DiskAway
            | Reason::Outdated => self,
        }
    }

    /// The reason as a clause about the node.
    pub fn description(self) -> &'static str {
        match self {
            Reason::Away => "it does not respond",
            Reason::OldCopy => "its data directory is an outdated copy",
            Reason::Lost => "no replica of some blocks remains",
            Reason::Behind => "it has not received the latest layout yet",
            Reason::Syncing => "it is copying data for the latest layout",
            Reason::DiskAway => "a block disk is missing",
            Reason::DiskFull => "it has no free space",
            Reason::DiskStalled => "a disk is stalled",
            Reason::Failing => "it has a storage error; check its log",
            Reason::Clock => "its clock is behind",
            Reason::Missed => "it is catching up on missed writes",
            Reason::Comparing => "some of its replicas need repair",
            Reason::Starting => "it has not verified its replicas since it started",
            Reason::Outdated => "it may have missed writes from nodes that it cannot reach",
        }
    }

    /// Reads a word if it is known: later versions may have more.
    pub fn if_known<'de, D: Deserializer<'de>>(written: D) -> Result<Option<Self>, D::Error> {
        let word = Option::<String>::deserialize(written)?;
        Ok(word.and_then(|word| Self::deserialize(StrDeserializer::<Unknown>::new(&word)).ok()))
    }

    /// Is nothing known to be missing for this reason? Then only nobody has looked.
    pub fn is_only_unseen(self) -> bool {
        match self {
            Reason::Starting | Reason::Outdated => true,
            Reason::Away
            | Reason::OldCopy
            | Reason::Lost
            | Reason::Behind
            | Reason::Syncing
            | Reason::DiskAway
            | Reason::DiskStalled
            | Reason::DiskFull => false,
            Reason::Failing | Reason::Clock | Reason::Missed | Reason::Comparing => false,
        }
    }
}

/// What is known of the nodes of the newest layout.
#[derive(Debug, Default)]
pub struct Heard {
    /// Their copies, as they said.
    pub nodes: BTreeMap<NodeId, Evidence>,
    /// How they are, as they said.
    pub(super) conditions: BTreeMap<NodeId, Told>,
    /// Writes that this node coordinated and they did not take.
    pub(crate) missed: BTreeMap<(NodeId, Partition), Miss>,
}

/// Why a node's copy of a partition does not count; nothing if it does.
pub(super) fn why_not(heard: &Heard, newest: &Layout, node: NodeId, partition: Partition) -> Option<Reason> {
    if lacks(NodeFlaw::FullUnseen) {
        return None;
    }
    let condition = heard.conditions.get(&node).and_then(Told::condition);
    // Blocks need the data directory too, because their references are rows.
    let is_needed = |disk: &DiskSeen| disk.holds == DiskHolds::Data || newest.is_of_blocks(partition);
    let mut disks = condition.into_iter().flat_map(|condition| &condition.disks);
    if disks.any(|disk| disk.state == DiskState::Stalled && is_needed(disk)) {
        return Some(Reason::DiskStalled);
    }
    let Some(evidence) = heard.nodes.get(&node) else {
        let is_closed = condition.is_some_and(|condition| condition.closed.is_some());
        return Some(if is_closed { Reason::Failing } else { Reason::Away });
    };
    let missed = heard.missed.get(&(node, partition));
    if evidence.is_old_copy {
        Some(Reason::OldCopy)
    } else if evidence.lost.contains_key(&partition) {
        Some(Reason::Lost)
    } else if evidence.layout != newest.version {
        Some(Reason::Behind)
    } else if evidence.unsynced.contains(&partition) {
        Some(Reason::Syncing)
    } else if missed.is_some() || evidence.doubtful.contains(&partition) {
        Some(match evidence.disk_away && newest.is_of_blocks(partition) {
            true => Reason::DiskAway,
            false => why_missed(missed.copied(), condition, partition),
        })
    } else if evidence.outdated.contains(&partition) {
        Some(Reason::Outdated)
    } else {
        None
    }
}

/// Why something is missing that was written, or may be, by what this node knows itself and by what the other one says.
fn why_missed(missed: Option<Miss>, condition: Option<&Condition>, partition: Partition) -> Reason {
    let says = |is_so: &dyn Fn(&Condition) -> bool| condition.is_some_and(is_so);
    let has_no_room = says(&|condition| condition.without_room.contains(&partition));
    match missed {
        _ if has_no_room => Reason::DiskFull,
        Some(Miss::Full) => Reason::DiskFull,
        // It waits for room with what it was sent.
        Some(Miss::Unreached) if says(&|condition| condition.is(DiskState::Full)) => Reason::DiskFull,
        Some(Miss::Unreached) => Reason::Missed,
        Some(Miss::Clock) => Reason::Clock,
        Some(Miss::Failed) => Reason::Failing,
        None if says(&|condition| condition.uncompared.contains(&partition)) => Reason::Starting,
        None => Reason::Comparing,
    }
}
