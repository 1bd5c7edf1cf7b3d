//! The guards of an automatic layout.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::marker::PhantomData;

use super::history::{exclusions, last_role_change};
use super::{Blocker, DiskSpace, Evidence, Observation, Pending, RoleChange};
use crate::flaw::{Flaw, Rules};
use crate::layout::assign::Role;
use crate::layout::{ACTIVE_LAYOUTS_MAX, Layout, Member, Partition, barred, check_candidate, successor};
use crate::quorum::{NodeId, majority};

/// A node that was left out twice within this time is readmitted only by an operator.
pub const FLAPPING_WINDOW_MS: u64 = 30 * 24 * 60 * 60 * 1000;
/// No node is left out unless this percentage of the storage nodes, including the absent ones, still stores data.
pub const KEPT_PERCENT_MIN: usize = 75;
/// A node that receives data must end below this percentage of both its capacity and its disk space.
pub const USED_PERCENT_MAX: u64 = 85;

/// Evaluates the guards on one piece of evidence.
pub(super) struct Guards<'a, R> {
    evidence: &'a Evidence,
    newest: &'a Layout,
    rules: PhantomData<R>,
}

impl<'a, R: Rules> Guards<'a, R> {
    pub(super) fn new(evidence: &'a Evidence) -> Option<Self> {
        Some(Guards { evidence, newest: evidence.knowledge.newest()?, rules: PhantomData })
    }

    /// The members that are heading for this change, with the result of the guards that concern only that member.
    pub(super) fn pending(&self, change: RoleChange) -> Vec<Pending> {
        let members = self.newest.members.iter();
        members
            .filter(|member| RoleChange::of(member, self.evidence.is_online(member.id)) == Some(change))
            .map(|member| Pending {
                node: member.id,
                change,
                remaining_ms: self.remaining_ms(member.id, change),
                blocker: self.check_node(member.id, change).err(),
            })
            .collect()
    }

    /// The optimal layout with this change to these nodes, unless a guard prevents it.
    pub(super) fn plan(&self, change: RoleChange, nodes: &BTreeSet<NodeId>) -> Result<Layout, Blocker> {
        self.check_cluster(change == RoleChange::LeaveOut && self.all_serve_except(nodes))?;
        if change == RoleChange::LeaveOut {
            self.check_sites()?;
        }
        let next = self.successor(change, nodes).ok_or(Blocker::NoPlacement)?;
        if change == RoleChange::LeaveOut {
            self.check_kept_share()?;
        }
        self.check_zones(&next)?;
        self.check_receivers(&next)?;
        Ok(next)
    }

    /// Fails with `blocker`, if there is one and its guard is enabled.
    fn guard(flaw: Flaw, blocker: Option<Blocker>) -> Result<(), Blocker> {
        blocker.filter(|_| !R::has_flaw(flaw)).map_or(Ok(()), Err)
    }

    fn storage_nodes(&self) -> impl Iterator<Item = &'a Member> {
        self.newest.members.iter().filter(|member| member.role.stores())
    }

    /// The observations of the storage nodes that serve.
    fn voters(&self) -> impl Iterator<Item = &'a Observation> {
        let evidence = self.evidence;
        self.storage_nodes().filter_map(move |member| evidence.serving(member.id))
    }

    fn quorum(&self) -> usize {
        majority(self.storage_nodes().count())
    }

    /// The time until a majority of the storage nodes has measured a full period.
    fn remaining_ms(&self, node: NodeId, change: RoleChange) -> u64 {
        if change == RoleChange::Readmit && R::has_flaw(Flaw::ReadmissionWithoutPeriod) {
            return 0;
        }
        let since = last_role_change(&self.evidence.knowledge);
        let timers = self.voters().map(|observation| &observation.timers);
        let current = timers.filter(|timers| timers.since == since);
        let mut elapsed_ms: Vec<u64> = current.map(|timers| timers.of(node)).collect();
        elapsed_ms.sort_unstable();
        let agreed_ms = if R::has_flaw(Flaw::HealingWithoutAgreement) {
            elapsed_ms.last()
        } else {
            elapsed_ms.iter().rev().nth(self.quorum() - 1)
        };
        self.evidence.period_ms.saturating_sub(agreed_ms.copied().unwrap_or(0))
    }

    fn check_node(&self, node: NodeId, change: RoleChange) -> Result<(), Blocker> {
        if change == RoleChange::LeaveOut {
            let mut observations = self.evidence.observations.iter();
            let witness = observations.find(|(_, observation)| observation.connected.contains(&node));
            let blocker = witness.map(|(witness, _)| Blocker::SeenBy(*witness));
            return Self::guard(Flaw::HealingIgnoresWitness, blocker);
        }
        let is_revoked = self.evidence.revoked.contains(&node);
        Self::guard(Flaw::RevokedNodeReadmitted, is_revoked.then_some(Blocker::Revoked))?;
        let is_flapping = self.is_flapping(node);
        Self::guard(Flaw::FlappingNodeReadmitted, is_flapping.then_some(Blocker::Flapping))
    }

    /// Whether the node's last two exclusions were close together, or may have been.
    fn is_flapping(&self, node: NodeId) -> bool {
        let mut dates = exclusions(&self.evidence.knowledge, node).map(|layout| self.evidence.elected_ms.get(&layout));
        match (dates.next(), dates.next()) {
            (Some(Some(last_ms)), Some(Some(earlier_ms))) => last_ms.saturating_sub(*earlier_ms) < FLAPPING_WINDOW_MS,
            (_, earlier) => earlier.is_some(),
        }
    }

    fn all_serve_except(&self, nodes: &BTreeSet<NodeId>) -> bool {
        self.storage_nodes().all(|member| nodes.contains(&member.id) || self.evidence.serving(member.id).is_some())
    }

    /// The guards that do not depend on the placement. `removes_all_failed` is whether the change leaves out every
    /// storage node that does not serve.
    fn check_cluster(&self, removes_all_failed: bool) -> Result<(), Blocker> {
        let evidence = self.evidence;
        let is_held = evidence.due_us < evidence.hold_until_us;
        Self::guard(Flaw::HealingIgnoresHold, is_held.then_some(Blocker::Hold))?;
        let is_minority = self.voters().count() < self.quorum();
        Self::guard(Flaw::HealingWithoutAgreement, is_minority.then_some(Blocker::NoMajority))?;
        let is_stuck = self.newest.row_partitions().any(|rows| !self.has_quorum(rows));
        Self::guard(Flaw::HealingWithoutQuorum, is_stuck.then_some(Blocker::NoQuorum))?;
        let is_migrating = self.newest.partitions().any(|partition| self.is_migrating(partition, removes_all_failed));
        Self::guard(Flaw::HealingDuringMigration, is_migrating.then_some(Blocker::Migration))?;
        let is_reconciling = |node: &NodeId| evidence.serving(*node).is_some_and(|node| node.is_reconciling);
        let unreconciled = self.storage_nodes().map(|member| member.id).find(is_reconciling);
        Self::guard(Flaw::HealingBeforeReconciliation, unreconciled.map(Blocker::Reconciliation))
    }

    /// Whether a majority of the partition's replicas serves. The next layout then has one too, because only healthy
    /// nodes receive replicas.
    fn has_quorum(&self, partition: Partition) -> bool {
        let replicas = self.newest.replicas(partition);
        let serving = replicas.iter().filter(|node| self.evidence.serving(**node).is_some());
        serving.count() >= majority(replicas.len())
    }

    /// Whether an older layout is active, or a replica is still copying. A replica that is down does not count, because
    /// it may never finish.
    fn is_migrating(&self, partition: Partition, removes_all_failed: bool) -> bool {
        let evidence = self.evidence;
        let view = self.evidence.knowledge.view(partition);
        let is_copying =
            |node| evidence.serving(node).is_some() && evidence.announcements.synced(partition, node) < view.hi;
        // With shares, a failed owner keeps the older layout active until another layout replaces it. That one may be
        // the last that can be active, so it must not wait for a failed owner too.
        let can_supersede = self.newest.has_shares_in(partition)
            && removes_all_failed
            && view.hi.next().0 - view.lo.0 < ACTIVE_LAYOUTS_MAX;
        view.lo < view.hi && !can_supersede || self.newest.replicas(partition).into_iter().any(is_copying)
    }

    /// When all nodes of a zone are offline, the cause is probably its power or its uplink, and their data is intact.
    fn check_sites(&self) -> Result<(), Blocker> {
        let is_site_down = |member: &&Member| {
            let members = self.newest.members.iter();
            let mut site = members.filter(|other| other.zone == member.zone && other.role != Role::Gateway);
            site.clone().count() > 1 && site.all(|other| !self.evidence.is_online(other.id))
        };
        let blocker = self.storage_nodes().find(is_site_down);
        Self::guard(Flaw::HealingDuringSiteOutage, blocker.map(|member| Blocker::SiteOutage(member.id)))
    }

    fn check_kept_share(&self) -> Result<(), Blocker> {
        let members = self.newest.members.iter();
        let all = members.filter(|member| member.role != Role::Gateway).count();
        let is_mass_failure = self.voters().count() * 100 < all * KEPT_PERCENT_MIN;
        Self::guard(Flaw::HealingDuringMassFailure, is_mass_failure.then_some(Blocker::MassFailure))
    }

    /// The optimal successor with the same requirements as the newest layout, apart from the roles of these nodes.
    fn successor(&self, change: RoleChange, nodes: &BTreeSet<NodeId>) -> Option<Layout> {
        let knowledge = &self.evidence.knowledge;
        let mut requirements = self.newest.requirements();
        for member in requirements.members.iter_mut().filter(|member| nodes.contains(&member.id)) {
            member.role = member.role.absent_if(change == RoleChange::LeaveOut);
        }
        let oldest_active = |partition| knowledge.view(partition).lo;
        let next = successor(self.newest, requirements, barred(knowledge, oldest_active)).ok()?;
        check_candidate::<R>(knowledge, &next, oldest_active).ok()?;
        Some(next)
    }

    fn check_zones(&self, next: &Layout) -> Result<(), Blocker> {
        let zone_count = |layout: &Layout, partition| {
            let replicas = layout.replicas(partition).into_iter();
            let zones = replicas.filter_map(|node| Some(layout.member(node)?.zone.as_str()));
            zones.collect::<BTreeSet<&str>>().len()
        };
        let is_narrower = |partition| zone_count(next, partition) < zone_count(self.newest, partition);
        let blocker = next.row_partitions().any(is_narrower).then_some(Blocker::FewerZones);
        let zone_loss = (!next.zones_beyond_parity().is_empty()).then_some(Blocker::ZoneLoss);
        Self::guard(Flaw::HealingNarrowsZones, blocker.or(zone_loss))
    }

    fn check_receivers(&self, next: &Layout) -> Result<(), Blocker> {
        let sizes = self.evidence.partition_bytes();
        let mut loads = BTreeMap::<NodeId, Load>::new();
        for partition in next.partitions() {
            let bytes = sizes.get(&partition).copied().unwrap_or(0);
            for node in next.replicas(partition) {
                let is_new = !self.newest.holds(node, partition)
                    && !self.evidence.knowledge.retains_share(next, node, partition);
                let load = loads.entry(node).or_default();
                load.add(bytes, is_new, next.is_block_partition(partition));
            }
        }
        loads.retain(|_, load| load.is_receiver);
        let is_unhealthy = |node: &NodeId| self.evidence.serving(*node).is_none_or(|node| node.row_disk.is_none());
        let unhealthy = loads.keys().copied().find(is_unhealthy);
        Self::guard(Flaw::HealingOntoUnhealthyNode, unhealthy.map(Blocker::UnhealthyReceiver))?;
        let is_uncounted = next.partitions().any(|partition| !sizes.contains_key(&partition));
        Self::guard(Flaw::HealingIgnoresUncounted, is_uncounted.then_some(Blocker::Uncounted))?;
        for (node, load) in loads {
            let capacity_bytes = next.member(node).map_or(0, |member| member.role.capacity_bytes());
            let exceeds_capacity = !is_below_limit(load.total_bytes, capacity_bytes);
            Self::guard(Flaw::HealingIgnoresCapacity, exceeds_capacity.then_some(Blocker::Capacity(node)))?;
            let fills_disk = self.evidence.serving(node).is_some_and(|node| load.fills_disk(node));
            Self::guard(Flaw::HealingIgnoresDiskSpace, fills_disk.then_some(Blocker::DiskSpace(node)))?;
        }
        Ok(())
    }
}

/// The data that a layout assigns to one node.
#[derive(Default)]
struct Load {
    total_bytes: u64,
    /// Whether the node gains a partition.
    is_receiver: bool,
    new_row_bytes: u64,
    new_block_bytes: u64,
}

impl Load {
    fn add(&mut self, bytes: u64, is_new: bool, is_blocks: bool) {
        self.total_bytes = self.total_bytes.saturating_add(bytes);
        if is_new {
            let new_bytes = if is_blocks { &mut self.new_block_bytes } else { &mut self.new_row_bytes };
            *new_bytes = new_bytes.saturating_add(bytes);
            self.is_receiver = true;
        }
    }

    /// Whether the new data takes a disk to the limit. Partitions that the node loses are not subtracted, because it
    /// keeps them until the migration has finished.
    fn fills_disk(&self, node: &Observation) -> bool {
        let fills = |disk: DiskSpace, new_bytes: u64| {
            let used_bytes = disk.size_bytes.saturating_sub(disk.free_bytes);
            !is_below_limit(used_bytes.saturating_add(new_bytes), disk.size_bytes)
        };
        node.row_disk.is_some_and(|row_disk| match node.block_disks {
            Some(block_disks) => fills(row_disk, self.new_row_bytes) || fills(block_disks, self.new_block_bytes),
            None => fills(row_disk, self.new_row_bytes.saturating_add(self.new_block_bytes)),
        })
    }
}

fn is_below_limit(used_bytes: u64, total_bytes: u64) -> bool {
    u128::from(used_bytes) * 100 < u128::from(total_bytes) * u128::from(USED_PERCENT_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flaw::Sound;
    use crate::layout::assign::ZoneRedundancy;
    use crate::layout::{Announcement, Knowledge, LayoutRequirements, View, first};
    use crate::share::Code;

    /// Four nodes with disks of 1,000 bytes, of which the first three store 10 bytes of each partition.
    fn evidence(layout: &Layout, free_bytes: u64) -> Evidence {
        let observation = Observation {
            is_serving: true,
            row_disk: Some(DiskSpace { size_bytes: 1000, free_bytes }),
            partition_bytes: layout.partitions().map(|partition| (partition, 10)).collect(),
            ..Observation::default()
        };
        Evidence {
            knowledge: Knowledge::of(layout.clone()),
            observations: (1..=4).map(|node| (NodeId(node), observation.clone())).collect(),
            ..Evidence::default()
        }
    }

    #[test]
    fn receiver_must_stay_below_the_limit_of_its_disk() {
        let layout = Layout::test(4, 1, &[0, 1, 2]);
        for (free_bytes, expected) in [(500, Ok(())), (155, Err(Blocker::DiskSpace(NodeId(4))))] {
            let evidence = evidence(&layout, free_bytes);
            let guards = Guards::<Sound>::new(&evidence).unwrap();
            assert_eq!(guards.check_receivers(&layout.followed_by(&[1, 2, 3])), expected);
        }
    }

    #[test]
    fn returning_owner_needs_space_for_blocks_only_after_it_has_dropped_them() {
        let first = Layout::test(4, 1, &[0, 1, 2]);
        let second = first.followed_by(&[1, 2, 3]);
        // There is space for the rows, but not for the blocks too.
        let mut evidence = evidence(&first, 165);
        let hi = second.version;
        evidence.knowledge.learn(second.clone()).unwrap();
        for (retired, expected) in [(0, Ok(())), (1, Err(Blocker::DiskSpace(NodeId(1))))] {
            evidence.knowledge.adopt_view(Partition(retired), View { lo: hi, hi });
            let guards = Guards::<Sound>::new(&evidence).unwrap();
            assert_eq!(guards.check_receivers(&second.followed_by(&[0, 1, 2])), expected);
        }
    }

    #[test]
    fn node_is_left_out_only_if_every_zone_stays_within_the_parity() {
        let members = (1..).zip(["a", "a", "a", "b", "b"]).map(|(id, zone)| Member::test(id, zone));
        let mut requirements = LayoutRequirements {
            members: members.collect(),
            replication_factor: 4,
            redundancy: ZoneRedundancy::Maximum,
        };
        requirements.set_code(Some(Code::TwoTwo));
        let evidence = evidence(&first(requirements, 1).unwrap(), 500);
        let guards = Guards::<Sound>::new(&evidence).unwrap();
        for (node, expected) in [(1, Ok(())), (5, Err(Blocker::ZoneLoss))] {
            let next = guards.successor(RoleChange::LeaveOut, &BTreeSet::from([NodeId(node)])).unwrap();
            assert_eq!((next.code(), guards.check_zones(&next)), (Some(Code::TwoTwo), expected));
        }
    }

    /// Evaluates the guards of the cluster for leaving out node 1 of five. The nodes up to `last_failed` have failed,
    /// and the others have synced for the last of `active` coded layouts.
    fn blocker_after_stall(active: u64, last_failed: u64) -> Option<Blocker> {
        let members = (1..).zip(["a", "b", "c", "d", "e"]);
        let mut requirements = LayoutRequirements {
            members: members.map(|(id, zone)| Member::test(id, zone)).collect(),
            replication_factor: 5,
            redundancy: ZoneRedundancy::Maximum,
        };
        requirements.set_code(Some(Code::ThreeTwo));
        let mut layout = first(requirements, 1).unwrap();
        let mut evidence = evidence(&layout, 500);
        for _ in 1..active {
            layout = successor(&layout, layout.requirements(), BTreeMap::new()).unwrap();
            evidence.knowledge.learn(layout.clone()).unwrap();
        }
        let version = layout.version;
        let observation = evidence.observations[&NodeId(1)].clone();
        evidence.observations.clear();
        for node in (last_failed + 1..=5).map(NodeId) {
            evidence.observations.insert(node, observation.clone());
            for partition in layout.partitions() {
                let announcement = Announcement { node, partition, version };
                evidence.announcements.record(&evidence.knowledge, &announcement);
            }
        }
        evidence.knowledge.adopt_view(Partition(0), View { lo: version, hi: version });
        let guards = Guards::<Sound>::new(&evidence).unwrap();
        guards.check_cluster(guards.all_serve_except(&[NodeId(1)].into())).err()
    }

    #[test]
    fn stalled_migration_of_shares_is_superseded_only_by_a_layout_that_can_finish() {
        assert_eq!(blocker_after_stall(2, 1), None);
        assert_eq!(blocker_after_stall(2, 2), Some(Blocker::Migration));
        assert_eq!(blocker_after_stall(ACTIVE_LAYOUTS_MAX, 1), Some(Blocker::Migration));
    }

    #[test]
    fn migration_lasts_until_the_last_serving_replica_is_synced() {
        let first = Layout::test(4, 1, &[0, 1, 2]);
        let mut evidence = evidence(&first, 500);
        let partition = Partition(0);
        let version = first.version.next();
        evidence.knowledge.learn(first.followed_by(&[1, 2, 3])).unwrap();
        evidence.knowledge.adopt_view(partition, View { lo: version, hi: version });
        let is_migrating = [2, 3, 4].map(NodeId).map(|node| {
            let announcement = Announcement { node, partition, version };
            evidence.announcements.record(&evidence.knowledge, &announcement);
            Guards::<Sound>::new(&evidence).unwrap().is_migrating(partition, true)
        });
        assert_eq!(is_migrating, [true, true, false]);
    }
}
