//! Tracks the writes that this node coordinated and that a majority stored, but some replica did not.
//!
//! That replica is notified of the affected partitions, and repairs them. A record is kept until the replica, after the
//! notification, reports the partition as in sync. The records are lost in a restart, but the other nodes detect the
//! restart ([`crate::inventory::contact`]) and compare their replicas.

use std::collections::BTreeMap;

use trellis_spec::layout::Partition;
use trellis_spec::quorum::NodeId;

use super::repair_state::ReplicaReport;
use crate::sync::{Mutex, MutexGuard, Notify};

/// The reason why a replica missed a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Miss {
    /// It has no free space.
    Full,
    /// It rejected the stamp, because its clock is too far behind this node's.
    Clock,
    /// It had a local error, which it has logged.
    Failed,
    /// It did not reply in time, or had a different view of the layouts.
    NoReply,
}

/// The missed writes, by node and partition.
#[derive(Debug, Default)]
pub(crate) struct Misses {
    table: Mutex<Table>,
    /// Signals a new missed write.
    pub added: Notify,
}

#[derive(Debug, Default)]
struct Table {
    missed: BTreeMap<(NodeId, Partition), MissRecord>,
    /// A logical clock that orders missed writes, notifications and status queries.
    logical_time: u64,
}

#[derive(Debug, Clone, Copy)]
struct MissRecord {
    reason: Miss,
    /// The logical time at which the miss was recorded.
    recorded: u64,
    /// The logical time at which the node was notified.
    notified: Option<u64>,
    /// Whether this node has forwarded the notification to another node, or has received it for forwarding.
    is_forwarded: bool,
}

impl Misses {
    /// Records that a node missed a write.
    pub(crate) fn record(&self, node: NodeId, partition: Partition, reason: Miss) {
        self.insert(node, partition, reason, false);
    }

    /// Records a missed write that another node coordinated, and cannot report itself.
    pub(crate) fn record_forwarded(&self, node: NodeId, partition: Partition) {
        self.insert(node, partition, Miss::NoReply, true);
    }

    fn insert(&self, node: NodeId, partition: Partition, reason: Miss, is_forwarded: bool) {
        {
            let mut table = self.table();
            // This node's own record has the more precise reason.
            let existing = table.missed.get(&(node, partition)).filter(|_| is_forwarded);
            let reason = existing.map_or(reason, |existing| existing.reason);
            let missed = MissRecord { reason, recorded: table.next(), notified: None, is_forwarded };
            table.missed.insert((node, partition), missed);
        }
        self.added.notify_one();
    }

    /// The partitions of which each node must be notified, and the current logical time.
    pub(crate) fn pending_notifications(&self) -> (BTreeMap<NodeId, Vec<Partition>>, u64) {
        let table = self.table();
        let mut pending: BTreeMap<NodeId, Vec<Partition>> = BTreeMap::new();
        for ((node, partition), missed) in &table.missed {
            if missed.notified.is_none() {
                pending.entry(*node).or_default().push(*partition);
            }
        }
        (pending, table.logical_time)
    }

    /// The partitions of which a node must be notified, and whose notification has not been forwarded.
    pub(crate) fn unforwarded(&self, node: NodeId) -> Vec<Partition> {
        let table = self.table();
        let is_due = |missed: &MissRecord| missed.notified.is_none() && !missed.is_forwarded;
        let due = table.missed.iter().filter(|((record_node, _), missed)| *record_node == node && is_due(missed));
        due.map(|((_, partition), _)| *partition).collect()
    }

    /// Records that another node will notify `node` of its misses in these partitions up to the logical time `until`.
    pub(crate) fn record_forwarding(&self, node: NodeId, partitions: &[Partition], until: u64) {
        let mut table = self.table();
        for partition in partitions {
            if let Some(missed) = table.missed.get_mut(&(node, *partition)) {
                missed.is_forwarded |= missed.recorded <= until;
            }
        }
    }

    /// Records that a node was notified of its misses up to the logical time `until`.
    pub(crate) fn record_notification(&self, node: NodeId, until: u64) {
        let mut table = self.table();
        let now = table.next();
        let node_records = table.missed.iter_mut().filter(|((record_node, _), _)| *record_node == node);
        node_records.filter(|(_, missed)| missed.recorded <= until).for_each(|(_, missed)| missed.notified = Some(now));
    }

    /// Advances the logical clock. A report that is requested after this call reflects all earlier notifications.
    pub(crate) fn logical_time(&self) -> u64 {
        self.table().next()
    }

    /// Removes the records that a node's report shows to be repaired. The report was requested at the logical time
    /// `requested`.
    pub(crate) fn on_report(&self, node: NodeId, requested: u64, report: &ReplicaReport) {
        let is_in_sync = |partition: &Partition| {
            ![&report.unsynced, &report.doubtful].iter().any(|partitions| partitions.contains(partition))
        };
        self.table().missed.retain(|(record_node, partition), missed| {
            let has_compared = missed.notified.is_some_and(|notified| notified < requested);
            *record_node != node || !has_compared || !is_in_sync(partition)
        });
    }

    /// The writes that are still missing. Discards the records of nodes that no longer hold the partition.
    pub(crate) fn outstanding(&self, holds: impl Fn(NodeId, Partition) -> bool) -> BTreeMap<(NodeId, Partition), Miss> {
        let mut table = self.table();
        table.missed.retain(|(node, partition), _| holds(*node, *partition));
        table.missed.iter().map(|(key, missed)| (*key, missed.reason)).collect()
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        // Each update affects one entry, so a panic leaves the table consistent.
        self.table.lock()
    }
}

impl Table {
    fn next(&mut self) -> u64 {
        self.logical_time += 1;
        self.logical_time
    }
}
