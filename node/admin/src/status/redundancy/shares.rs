//! The status of erasure coding and of the witness, with which replicas keep [shares](trellis_spec::share) of blocks
//! instead of copies.
//!
//! A paused conversion is not a problem in itself, because the waiting data is complete. Its cause usually is one.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use trellis_cluster::folder::NodeName;
use trellis_cluster::{Condition, ConversionPause, ConversionReport, LayoutSnapshot, Reason, Redundancy, in_use};
use trellis_env::CollectTree;
use trellis_link::PeerId;
use trellis_spec::layout::{Layout, Partition};
use trellis_spec::quorum::NodeId;
use trellis_spec::share::Share;

use super::completeness::Completeness;
use super::writes::free_for_blocks;
use crate::size::binary_size;
use crate::status::NodeStatus;
use crate::status::verdict::next_step::{Diagnosis, NextStep};
use crate::status::verdict::node_label;
use crate::status::verdict::problem::{Problem, ProblemCode};

/// The state of erasure coding, or of the witness.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SharesStatus {
    /// The erasure code of the latest layout, such as `2+1`. Null if it has none.
    pub code: Option<String>,
    /// The node ID of the witness. Null if the latest layout has none.
    pub witness: Option<String>,
    /// The estimated number of blocks that wait for conversion in either direction, or that the witness holds.
    pub waiting_blocks: u64,
    /// The estimated size of those blocks, as full copies. It is 0 until they have been sampled.
    pub waiting_bytes: u64,
    /// Whether every replica has counted its waiting blocks under the same settings. Otherwise, more may be waiting.
    pub is_counted: bool,
    /// The reasons why conversion is paused.
    pub paused: Vec<String>,
    /// The number of further nodes whose permanent loss converted data survives. Replicas that are offline, or
    /// not known to be complete, count as lost. Null if too few nodes are available to read that data.
    pub tolerated_losses: Option<u64>,
    /// A human-readable description, as lines.
    pub summary: Vec<String>,
}

/// The inputs from which the state of the shares is derived.
pub(crate) struct ShareSurvey<'a> {
    pub snapshot: &'a LayoutSnapshot,
    pub redundancy: &'a Redundancy,
    pub nodes: &'a [NodeStatus],
    /// The nodes that can serve reads.
    pub readers: &'a BTreeSet<PeerId>,
}

impl SharesStatus {
    /// The number of waiting blocks. `None` instead of a zero that not all nodes have confirmed.
    pub(crate) fn known_backlog(&self) -> Option<u64> {
        (self.is_counted || self.waiting_blocks > 0).then_some(self.waiting_blocks)
    }

    /// Adds the number of coded buckets and the size of their objects to the summary.
    pub(crate) fn describe_buckets(&mut self, count: usize, bytes: Option<u64>) {
        let size = bytes.map_or_else(String::new, |bytes| format!(", with {} of objects", binary_size(bytes)));
        let line = match count {
            0 => "no bucket is coded; choose one with `trellis bucket redundancy`".to_owned(),
            1 => format!("1 bucket is coded{size}"),
            _ => format!("{count} buckets are coded{size}"),
        };
        self.summary.push(line);
    }
}

impl ShareSurvey<'_> {
    /// Returns `None` if no active layout has shares, and no conversion remains.
    pub(crate) fn status(&self) -> Option<SharesStatus> {
        let knowledge = &self.snapshot.peer.knowledge;
        let newest = knowledge.newest().filter(|_| knowledge.has_had_shares())?;
        let (waiting_blocks, waiting_bytes) = self.backlog(newest);
        if waiting_blocks == 0 && !in_use(knowledge).any(Layout::has_shares) {
            return None;
        }
        let reports = newest.members.iter().filter_map(|member| self.report(member.id));
        let pauses = reports.filter_map(|report| Some(self.describe_pause(report.paused.as_ref()?)));
        let completeness = Completeness::of(self.redundancy);
        let losses = newest.block_partitions().map(|partition| self.tolerated_losses(partition, &completeness));
        let mut status = SharesStatus {
            code: newest.code().map(|code| code.to_string()),
            witness: newest.witness().map(|witness| self.id(witness)),
            waiting_blocks,
            waiting_bytes,
            is_counted: self.is_counted(newest),
            paused: Vec::from_iter(BTreeSet::from_iter(pauses)),
            tolerated_losses: losses.min().flatten(),
            summary: Vec::new(),
        };
        status.summary = match newest.witness() {
            Some(witness) => self.describe_witness(witness, &status),
            None => describe_coding(&status),
        };
        Some(status)
    }

    /// The owners that cannot sync. A layout with shares replaces its predecessor only when all its owners have synced.
    pub(crate) fn stalls(&self) -> Vec<Diagnosis> {
        let knowledge = &self.snapshot.peer.knowledge;
        let Some(newest) = knowledge.newest().filter(|newest| newest.has_shares()) else {
            return Vec::new();
        };
        let mut stalled = BTreeMap::new();
        for partition in newest.block_partitions().filter(|partition| knowledge.view(*partition).lo < newest.version) {
            let is_unsynced = |node: &NodeId| self.snapshot.synced(partition, *node) < newest.version;
            for node in newest.replicas(partition).into_iter().filter(is_unsynced) {
                // A node that is running may hold the last fragments of the previous layout, and cannot be replaced then.
                let remedy = match self.reason(node, partition) {
                    Some(Reason::DiskFull) => (NextStep::AddDisk.text(), Some(NextStep::AddDisk)),
                    Some(Reason::DiskStalled) => ("repair or replace that node's disk (docs/operate/disks.md)", None),
                    _ if !self.is_available(node) => ("restore or replace that node", None),
                    Some(_) | None => continue,
                };
                stalled.insert(node, remedy);
            }
        }
        let problem = |(node, (remedy, step))| {
            let label = self.label(node);
            let version = newest.version.0;
            let summary = format!(
                "{label} stalls the migration to layout {version}, which needs every replica because of its {}",
                if newest.code().is_some() { "erasure code" } else { "witness" }
            );
            let action = format!("{remedy}, and keep the nodes of the previous layout running");
            let problem = Problem::new(ProblemCode::Migrating, summary, action);
            Diagnosis { problem, step }.on(self.id(node)).about("layout")
        };
        stalled.into_iter().map(problem).collect()
    }

    /// The number and the size of the waiting blocks.
    fn backlog(&self, newest: &Layout) -> (u64, u64) {
        if let Some(witness) = newest.witness() {
            return self.report(witness).map_or((0, 0), |report| (report.waiting_blocks, report.waiting_bytes));
        }
        // Every owner queues a block, so the sum is divided by the average number of owners that have replied.
        let owners = newest.block_partitions().flat_map(|partition| newest.replicas(partition));
        let replies = owners.filter(|node| self.condition(*node).is_some()).count().max(1) as u64;
        let estimate = |field: fn(&ConversionReport) -> u64| {
            let reports = newest.members.iter().filter_map(|member| self.report(member.id));
            let sum = reports.map(field).fold(0, u64::saturating_add);
            sum.saturating_mul(newest.assignment.len() as u64).div_ceil(replies)
        };
        (estimate(|report| report.waiting_blocks), estimate(|report| report.waiting_bytes))
    }

    /// A node that has missed a change of a bucket's setting reports another hash than the node that made the change.
    fn is_counted(&self, newest: &Layout) -> bool {
        let counted_for = |node| self.report(node)?.counted_for;
        if let Some(witness) = newest.witness() {
            return counted_for(witness).is_some();
        }
        let owners = newest.block_partitions().flat_map(|partition| newest.replicas(partition));
        // The change may have been made through a gateway, so its hash is compared too, once it has one.
        let reported = newest.members.iter().filter_map(|member| counted_for(member.id)).map(Some);
        let hashes: BTreeSet<_> = owners.map(counted_for).chain(reported).collect_tree();
        hashes.len() == 1 && !hashes.contains(&None)
    }

    /// Only the owners in the oldest active layout are known to have their shares.
    fn tolerated_losses(&self, partition: Partition, completeness: &Completeness) -> Option<u64> {
        let knowledge = &self.snapshot.peer.knowledge;
        let oldest = knowledge.layout(knowledge.view(partition).lo)?;
        let needed = usize::from(oldest.code().map_or(1, |code| code.data()));
        let holders =
            oldest.shares(partition).filter(|(node, share)| *share != Share::Nothing && self.is_available(*node));
        let holders: Vec<NodeId> = holders.map(|(node, _)| node).collect();
        let complete = holders.iter().filter(|node| completeness.includes(**node, partition));
        (holders.len() >= needed).then_some(complete.count().saturating_sub(needed) as u64)
    }

    fn describe_witness(&self, witness: NodeId, status: &SharesStatus) -> Vec<String> {
        let label = self.label(witness);
        let Some(condition) = self.condition(witness) else {
            return vec![format!("{label} does not respond, so requests need both storage sites")];
        };
        let held = match status.known_backlog() {
            None => "an unknown number of blocks".to_owned(),
            Some(0) => "no blocks".to_owned(),
            Some(_) => waiting_amount(status),
        };
        let space = match free_for_blocks(&condition.disks) {
            Some(0) => "; it is FULL, so uploads need both storage sites".to_owned(),
            Some(free) => format!("; {} free", binary_size(free)),
            None => String::new(),
        };
        let mut lines = vec![format!("{label} holds {held}{space}")];
        lines.extend(status.paused.iter().map(|cause| format!("it keeps new blocks while {cause}")));
        match status.tolerated_losses {
            None => lines.push("large objects are unreadable until a storage node returns".to_owned()),
            Some(0) => lines.push("some data may be on only one storage node".to_owned()),
            Some(_) => {}
        }
        lines
    }

    fn describe_pause(&self, pause: &ConversionPause) -> String {
        match pause {
            ConversionPause::Offline(node) => format!("{} is offline", self.label(*node)),
            ConversionPause::Full(node) => format!("{} has no free space", self.label(*node)),
            ConversionPause::Behind(node) => format!("{} is missing data or has a storage error", self.label(*node)),
            ConversionPause::LayoutChange => "data is migrating to a new layout".to_owned(),
            ConversionPause::Settings => "the settings of the buckets cannot be read".to_owned(),
        }
    }

    fn condition(&self, node: NodeId) -> Option<&Condition> {
        self.redundancy.conditions.get(&node)?.condition()
    }

    fn report(&self, node: NodeId) -> Option<&ConversionReport> {
        self.condition(node)?.conversion.as_ref()
    }

    /// The reason why a replica is not known to be in sync.
    fn reason(&self, node: NodeId, partition: Partition) -> Option<Reason> {
        let affected = &self.redundancy.below;
        let index = affected.binary_search_by_key(&partition, |entry| entry.partition).ok()?;
        let mut replicas = affected[index].replicas.iter();
        replicas.find_map(|(replica, reason, _)| (*replica == node).then_some(*reason))
    }

    fn is_available(&self, node: NodeId) -> bool {
        let is_reader = self.name(node).is_some_and(|name| self.readers.contains(&name.key));
        is_reader && !self.snapshot.peer.knowledge.lost().contains(&node)
    }

    fn name(&self, node: NodeId) -> Option<NodeName> {
        let mut layouts = self.snapshot.peer.knowledge.newest_first();
        layouts.find_map(|layout| layout.member(node)).map(NodeName::of)
    }

    fn id(&self, node: NodeId) -> String {
        self.name(node).map_or_else(|| format!("{:016x}", node.0), |name| name.to_string())
    }

    fn label(&self, node: NodeId) -> String {
        node_label(self.nodes, &self.id(node))
    }
}

fn waiting_amount(status: &SharesStatus) -> String {
    let blocks = if status.waiting_blocks == 1 { "block" } else { "blocks" };
    match status.waiting_bytes {
        0 => format!("{} {blocks}", status.waiting_blocks),
        bytes => format!("{} {blocks} (about {})", status.waiting_blocks, binary_size(bytes)),
    }
}

fn describe_coding(status: &SharesStatus) -> Vec<String> {
    let Some(code) = &status.code else {
        return vec![match status.waiting_blocks {
            0 => "no code or witness: the migration gives every replica full copies".to_owned(),
            _ => format!("no code or witness: {} waiting for conversion to full copies", waiting_amount(status)),
        }];
    };
    let mut lines = vec![match status.known_backlog() {
        None => format!("{code}: not all nodes have counted their waiting blocks yet"),
        Some(0) => format!("{code}: nothing is waiting for conversion"),
        Some(_) => format!("{code}: {} waiting to be checked or converted", waiting_amount(status)),
    }];
    if !status.paused.is_empty() {
        lines.push(format!("paused: {}; new data stays as full copies", status.paused.join(", and ")));
    }
    lines.push(match status.tolerated_losses {
        None => "some coded data is unreadable until more nodes return; do not erase their disks".to_owned(),
        Some(0) => "coded data may not survive another failure".to_owned(),
        Some(1) => "coded data now survives the loss of 1 node".to_owned(),
        Some(nodes) => format!("coded data now survives the loss of {nodes} nodes"),
    });
    lines
}

#[cfg(test)]
mod tests;
