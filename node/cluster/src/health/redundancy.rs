//! Replication health: is everything that was acknowledged at full redundancy, and if not, what is missing, why, and
//! until when?
//!
//! Every replica answers for its own copies, with what it saw when it compared them (`anti_entropy`). Who does not answer is
//! not counted on, and neither is what was seen before the newest layout came or before a node was out of reach, nor who did
//! not take a write that this node coordinated (`misses.rs`). An empty queue is no evidence, and there is none.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::{join, join_all};
use serde::{Deserialize, Serialize};
use trellis_spec::layout::{Layout, LayoutVersion, Partition};
use trellis_spec::quorum::NodeId;

use super::condition::{Inquiry, Told};
use super::reason::{Heard, Reason, why_not};
use crate::common::amount::Amount;
use crate::coordinator::Coordinator;
use crate::gossip::{Question, Response};
use crate::inventory::evidence::Evidence;
use crate::layouts::Known;

/// How long nodes have to say how whole their copies are.
const PATIENCE: Duration = Duration::from_secs(2);
/// Counts that were begun within this time belong to one comparison.
const COUNTED_TOGETHER_US: u64 = 10_000_000;

/// How it is about everything that was acknowledged.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Redundancy {
    /// The newest layout of who judged.
    pub layout: LayoutVersion,
    /// Everything acknowledged before this moment (microseconds since the Unix epoch, by the clocks of the replicas) was
    /// seen at every replica that should hold it; nothing while something is missing.
    pub full_until_us: Option<u64>,
    /// What is missing or not known to be there, by node and reason; empty if nothing is.
    pub lacks: Vec<MissingCopies>,
    /// The same by partition.
    pub below: Vec<UnderReplicated>,
    /// Those of them that only were not compared lately: nothing is known to be missing there.
    pub outdated: u64,
    /// All partitions.
    pub partitions: u64,
    /// By how many replicas the worst partition is short, those aside that only have not compared lately.
    pub worst_missing: u64,
    /// What each node said.
    pub nodes: BTreeMap<NodeId, Evidence>,
    /// How each node of the layout is, by what it said of itself.
    #[serde(default)]
    pub conditions: BTreeMap<NodeId, Told>,
}

/// Something that is missing, at one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissingCopies {
    /// Where.
    pub node: NodeId,
    /// In how many partitions.
    pub partitions: u64,
    /// Why.
    pub why: Reason,
    /// How much.
    pub missing: Missing,
    /// How much longer, as far as that can be said.
    pub left_s: Option<u64>,
}

/// A partition with fewer replicas that are known to be whole than there should be.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnderReplicated {
    /// Which.
    pub partition: Partition,
    /// The replicas that do not count.
    pub replicas: Vec<(NodeId, Reason, Missing)>,
}

/// The amount of data that replicas are missing. Each replica counts separately.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "MissingData"))]
pub struct Missing {
    /// A lower bound: the amount by which other replicas are known to hold more.
    pub at_least: Amount,
    /// An upper bound: the amount that other replicas held at their last count.
    pub at_most: Amount,
    /// The number of partition replicas whose size no node has counted yet.
    pub uncounted: u64,
}

impl Missing {
    /// Both.
    pub fn plus(self, other: Self) -> Self {
        Missing {
            at_least: self.at_least.plus(other.at_least),
            at_most: self.at_most.plus(other.at_most),
            uncounted: self.uncounted + other.uncounted,
        }
    }
}

impl Redundancy {
    /// How much is missing of all.
    pub fn missing(&self) -> Missing {
        self.lacks
            .iter()
            .fold(Missing::default(), |sum, lack| sum.plus(lack.missing))
    }

    /// Every block was read and compared with its name since then (microseconds), at every node that answered; nothing: not
    /// yet.
    pub fn all_read_since_us(&self) -> Option<u64> {
        let holders = self.nodes.values().filter(|evidence| evidence.partitions > 0);
        let since: Option<Vec<u64>> = holders.map(|evidence| evidence.scrubbed_us).collect();
        since?.into_iter().min()
    }

    /// When it will be full again; nothing if that cannot be said of something that is missing.
    pub fn left_s(&self) -> Option<u64> {
        let all: Option<Vec<u64>> = self.lacks.iter().map(|lack| lack.left_s).collect();
        all?.into_iter().max()
    }
}

/// Queries every node of the newest layout for the state of its replicas, and combines the replies.
pub async fn assess_redundancy(coordinator: &Coordinator) -> Redundancy {
    let known = coordinator.layouts().now();
    let misses = &coordinator.replica.repairs().misses;
    let members = known.peer.knowledge.newest().map(|newest| newest.members.clone());
    let asked = members.into_iter().flatten().map(|member| async move {
        let moment = misses.moment();
        let request_evidence = || async {
            let response = coordinator.calls.ask_about_layouts(member.id, &Question::Evidence);
            match coordinator.env.timeout(PATIENCE, response).await {
                Ok(Some(Response::Evidence(evidence))) => Some(evidence),
                Ok(
                    Some(Response::Gossip(_) | Response::Elector(_) | Response::Nothing | Response::Ranges(..)) | None,
                )
                | Err(_) => None,
            }
        };
        let condition = coordinator.calls.inquire(member.id, &Inquiry::Condition);
        let (mut evidence, condition) = join(request_evidence(), coordinator.env.timeout(PATIENCE, condition)).await;
        // A first comparison that finishes between the two responses would look like one that found a difference.
        if let (Some(first), Ok(Told::Condition(condition))) = (&evidence, &condition)
            && first
                .doubtful
                .iter()
                .any(|partition| !condition.uncompared.contains(partition))
        {
            evidence = request_evidence().await.or(evidence);
        }
        if let Some(evidence) = &evidence {
            misses.hear(member.id, moment, evidence, clocks_differ_us(coordinator));
        }
        (member.id, evidence, condition.unwrap_or(Told::Nothing))
    });
    let mut heard = Heard::default();
    for (node, evidence, condition) in join_all(asked).await {
        heard.nodes.extend(evidence.map(|evidence| (node, evidence)));
        heard.conditions.insert(node, condition);
    }
    // Who is ahead may have dropped what this node thinks that it holds.
    if let Some((ahead, _)) = heard
        .nodes
        .iter()
        .find(|(_, evidence)| evidence.layout > known.newest())
    {
        coordinator.calls.exchange(*ahead).await;
    }
    let known = coordinator.layouts().now();
    let newest = known.peer.knowledge.newest();
    heard.missed = misses.now(|node, partition| newest.is_some_and(|newest| newest.holds(node, partition)));
    judge(&known, heard)
}

/// By how much the clocks of two nodes may differ that work together.
fn clocks_differ_us(coordinator: &Coordinator) -> u64 {
    coordinator.limits.clock_skew_max_ms.saturating_mul(1000)
}

/// The result of everything that was heard.
pub fn judge(known: &Known, heard: Heard) -> Redundancy {
    let Some(newest) = known.peer.knowledge.newest() else {
        return Redundancy {
            nodes: heard.nodes,
            conditions: heard.conditions,
            ..Redundancy::default()
        };
    };
    let below: Vec<UnderReplicated> = newest
        .partitions()
        .filter_map(|partition| below(known, newest, partition, &heard))
        .collect();
    let lacks = lacks(&below, &heard.nodes);
    let holders = heard.nodes.values().filter(|evidence| evidence.partitions > 0);
    let until = holders.map(|evidence| evidence.whole_until_us).min();
    Redundancy {
        layout: newest.version,
        full_until_us: until.filter(|_| lacks.is_empty()),
        lacks,
        partitions: newest.partitions().count() as u64,
        worst_missing: below.iter().map(known_missing).max().unwrap_or(0),
        outdated: below.iter().filter(|below| known_missing(below) == 0).count() as u64,
        below,
        nodes: heard.nodes,
        conditions: heard.conditions,
    }
}

/// The replicas of a partition that do not count; nothing if all do.
pub fn below(known: &Known, newest: &Layout, partition: Partition, heard: &Heard) -> Option<UnderReplicated> {
    let replicas: Vec<(NodeId, Reason, Missing)> = newest
        .replicas(partition)
        .into_iter()
        .filter_map(|node| {
            let why = why_not(heard, newest, node, partition)?;
            Some((node, why, missing(known, node, why, partition, &heard.nodes)))
        })
        .collect();
    (!replicas.is_empty()).then_some(UnderReplicated { partition, replicas })
}

/// Replicas that do not count, but for those that only have not compared: of them nothing is known to be missing.
fn known_missing(below: &UnderReplicated) -> u64 {
    let is_known = |(_, why, _): &&(NodeId, Reason, Missing)| !why.is_only_unseen();
    below.replicas.iter().filter(is_known).count() as u64
}

/// How much a node lacks of a partition, by what others hold of it.
pub fn missing(
    known: &Known,
    node: NodeId,
    why: Reason,
    partition: Partition,
    nodes: &BTreeMap<NodeId, Evidence>,
) -> Missing {
    if why == Reason::Lost {
        let lost = nodes.get(&node).and_then(|evidence| evidence.lost.get(&partition));
        let blocks = Amount {
            blocks: lost.copied().unwrap_or_default(),
            ..Amount::default()
        };
        return Missing {
            at_least: blocks,
            at_most: blocks,
            uncounted: 0,
        };
    }
    let others = || nodes.iter().filter(|(other, _)| **other != node);
    let counted = || others().filter_map(|(_, evidence)| evidence.held.get(&partition));
    let Some(at_most) = counted().map(|held| held.amount).reduce(Amount::max) else {
        return Missing {
            uncounted: 1,
            ..Missing::default()
        };
    };
    // What was written after this node counted is at this node too, as a rule, and not in its count.
    let most_until = |at_us| {
        let before = counted().filter(|held| held.at_us <= at_us);
        before.map(|held| held.amount).reduce(Amount::max).unwrap_or_default()
    };
    let own = nodes.get(&node).and_then(|evidence| evidence.held.get(&partition));
    let newest = known.newest();
    let at_least = match (why, own.filter(|own| own.layout == newest)) {
        (Reason::Syncing, Some(own)) => most_until(own.at_us).beyond(own.amount),
        // What it is only now to begin with.
        (Reason::Syncing, None) if known.peer.knowledge.entered(node, partition) == Some(newest) => at_most,
        // Those that are compared count at the same time, by clocks that may differ.
        (Reason::Comparing | Reason::DiskFull | Reason::Failing | Reason::Clock | Reason::Missed, Some(own)) => {
            most_until(own.at_us.saturating_add(COUNTED_TOGETHER_US)).beyond(own.amount)
        }
        // It may hold everything.
        (
            Reason::Syncing | Reason::Comparing | Reason::DiskFull | Reason::Failing | Reason::Clock | Reason::Missed,
            None,
        ) => Amount::default(),
        (Reason::Away | Reason::OldCopy | Reason::Lost | Reason::Behind | Reason::DiskAway, _) => Amount::default(),
        (Reason::Starting | Reason::Outdated | Reason::DiskStalled, _) => Amount::default(),
    };
    Missing {
        at_least,
        at_most,
        uncounted: 0,
    }
}

pub fn lacks(below: &[UnderReplicated], nodes: &BTreeMap<NodeId, Evidence>) -> Vec<MissingCopies> {
    let mut lacks: BTreeMap<(NodeId, Reason), (u64, Missing)> = BTreeMap::new();
    for (node, why, missing) in below.iter().flat_map(|below| &below.replicas) {
        let (partitions, sum) = lacks.entry((*node, *why)).or_default();
        *partitions += 1;
        *sum = sum.plus(*missing);
    }
    let lack = |((node, why), (partitions, missing))| MissingCopies {
        node,
        partitions,
        why,
        missing,
        left_s: nodes.get(&node).and_then(|evidence| left_s(evidence, why)),
    };
    lacks.into_iter().map(lack).collect()
}

pub fn left_s(evidence: &Evidence, why: Reason) -> Option<u64> {
    match why {
        // Until it comes back, which nobody knows, or hears of it, which is soon.
        Reason::Away | Reason::DiskAway | Reason::DiskStalled | Reason::Behind => None,
        // Until somebody does something.
        Reason::OldCopy | Reason::Lost | Reason::DiskFull | Reason::Failing | Reason::Clock => None,
        // The comparison that would tell waits for somebody.
        Reason::Outdated if !evidence.away.is_empty() => None,
        // What was synced is compared afterwards.
        Reason::Syncing => {
            let left_s = evidence.sync.as_ref()?.seconds_left?;
            Some(left_s.saturating_add(evidence.comparison_left_s.unwrap_or(0)))
        }
        Reason::Comparing | Reason::Starting | Reason::Missed | Reason::Outdated => evidence.comparison_left_s,
    }
}
