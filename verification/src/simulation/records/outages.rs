//! The faults that can keep a node from reaching a quorum, and when they last applied. Only during such an *outage* may
//! a node serve an *offline read*, which is a read from its own replica without a quorum.
//!
//! A node is in an outage if it is down or restarting, or has bad links, a bad disk or a wrong clock. It is also in one
//! if that applies to so many others that some active layout has no majority. At any other time, a read must satisfy
//! `max_stale_s`.

use std::collections::BTreeMap;
use std::time::Duration;

use trellis_locks::{Mutex, MutexGuard};
use trellis_spec::layout::{Knowledge, LayoutVersion};
use trellis_spec::quorum::{NodeId, majority};

/// A fault, by what it affects. Nodes are identified by their index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Impairment {
    /// Messages between any two nodes are lost or delayed.
    Network,
    /// Some links of a node are cut or delayed.
    Links(usize),
    /// The connections of a node are reset during a request.
    Cut(usize),
    /// A node has just started, so its peers may not have accepted it yet.
    Start(usize),
    /// A disk of a node is full, failing or corrupt.
    Disk(usize),
    /// The clock of a node differs too much from its peers' clocks to be trusted.
    Clock(usize),
    /// A node lacks the cluster secret of its peers.
    Secret(usize),
}

/// The time at which each impairment ended, which is [`Duration::MAX`] while it lasts.
#[derive(Default)]
pub(crate) struct Outages(Mutex<BTreeMap<Impairment, Duration>>);

impl Outages {
    pub(crate) fn begin(&self, impairment: Impairment) {
        self.ends().insert(impairment, Duration::MAX);
    }

    /// Ends the selected impairments, unless they have ended before.
    pub(crate) fn end(&self, now: Duration, is_selected: impl Fn(Impairment) -> bool) {
        for (_, end) in self.ends().iter_mut().filter(|(impairment, _)| is_selected(**impairment)) {
            *end = now.min(*end);
        }
    }

    /// Whether an impairment of this node, or of the whole network, has applied at any time since `since`.
    pub(crate) fn has_impaired(&self, node: usize, since: Duration) -> bool {
        let concerns_node = |impairment: &Impairment| match *impairment {
            Impairment::Network => true,
            Impairment::Links(other) | Impairment::Start(other) | Impairment::Disk(other) => other == node,
            Impairment::Clock(other) | Impairment::Secret(other) | Impairment::Cut(other) => other == node,
        };
        let ends = self.ends();
        ends.iter().any(|(impairment, end)| concerns_node(impairment) && *end >= since)
    }

    /// Whether one of the selected impairments has ever begun.
    pub(crate) fn has_had(&self, is_selected: impl Fn(Impairment) -> bool) -> bool {
        self.ends().keys().copied().any(is_selected)
    }

    /// Whether the clock or the disk of this node has been faulty at any time since `since`.
    pub(crate) fn has_impaired_process(&self, node: usize, since: Duration) -> bool {
        let ends = self.ends();
        let impairments = [Impairment::Clock(node), Impairment::Disk(node)];
        (impairments.iter()).any(|impairment| ends.get(impairment).is_some_and(|end| *end >= since))
    }

    fn ends(&self) -> MutexGuard<'_, BTreeMap<Impairment, Duration>> {
        self.0.lock()
    }
}

/// Whether the available nodes are a majority of the replicas of every partition, and of the storage nodes, in all
/// active layouts.
pub(crate) fn has_majorities(knowledge: &Knowledge, is_available: impl Fn(NodeId) -> bool) -> bool {
    let is_majority =
        |nodes: Vec<NodeId>| nodes.iter().filter(|node| is_available(**node)).count() >= majority(nodes.len());
    knowledge.since(LayoutVersion::default()).all(|layout| {
        let active = layout.partitions();
        let mut active = (active.filter(|partition| knowledge.view(*partition).lo <= layout.version)).peekable();
        let storage = layout.members.iter().filter(|member| member.role.stores());
        active.peek().is_none()
            || is_majority(storage.map(|member| member.id).collect())
                && active.all(|partition| is_majority(layout.replicas(partition)))
    })
}

#[cfg(test)]
mod tests {
    use trellis_spec::layout::{Member, initial};

    use super::*;

    #[test]
    fn an_impairment_concerns_only_its_node_and_its_time() {
        let outages = Outages::default();
        let second = Duration::from_secs(1);
        outages.begin(Impairment::Links(1));
        assert!(outages.has_impaired(1, 9 * second) && !outages.has_impaired(2, Duration::ZERO));
        outages.end(2 * second, |_| true);
        outages.end(5 * second, |_| true);
        assert!(outages.has_impaired(1, 2 * second) && !outages.has_impaired(1, 3 * second));
    }

    #[test]
    fn three_replicas_have_a_majority_without_one_node_but_not_without_two() {
        let member = |byte: u8| Member::storage([byte; 32], [byte; 16], format!("zone-{byte}"), 1 << 40);
        let members = [1, 2, 3].map(member);
        let knowledge = Knowledge::of(initial(members.to_vec(), 3, 4).unwrap());
        assert!(has_majorities(&knowledge, |node| node != members[0].id));
        assert!(!has_majorities(&knowledge, |node| node == members[0].id));
    }
}
