//! Creating layouts: a cluster's first layout, and its successors.
//!
//! Each layout is an optimal placement ([`assign`](super::assign)) and carries a proof, so a node can verify its
//! optimality without a search ([`Layout::check`]). Creation is deterministic, so all nodes of a new cluster derive the
//! same first layout from the same configuration.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use super::assign::{self, AssignError, History, NodeSpec, Placement, Requirements, Violation, ZoneRedundancy};
use super::table::{Layout, LayoutVersion, Member, Partition};
use super::view::{Knowledge, View};
use crate::quorum::NodeId;

/// The requirements for a layout. They omit the number of partitions, because it never changes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LayoutRequirements {
    /// The nodes, in any order.
    pub members: Vec<Member>,
    /// The number of replicas per partition.
    pub replication_factor: u8,
    /// The minimum number of zones per partition.
    pub redundancy: ZoneRedundancy,
}

/// Creates layout 1 on `members`, with each partition in as many zones as possible.
pub fn initial(members: Vec<Member>, replication_factor: u8, partitions: u32) -> Result<Layout, AssignError> {
    let requirements = LayoutRequirements { members, replication_factor, redundancy: ZoneRedundancy::Maximum };
    first(requirements, partitions)
}

/// Creates layout 1.
///
/// Its hash identifies the cluster, and every release derives it from the configuration at each start. The result must
/// therefore never change, and has no [zone limit](assign::zone_limit) unless it has an erasure code.
pub fn first(requirements: LayoutRequirements, partitions: u32) -> Result<Layout, AssignError> {
    let draft = requirements.draft(BTreeMap::new());
    draft.place(partitions, None)
}

/// Creates a candidate for the successor of `newest`, which moves as few replicas as possible. `barred` is the result
/// of [`barred()`].
pub fn successor(
    newest: &Layout,
    requirements: LayoutRequirements,
    barred: BTreeMap<Partition, BTreeSet<NodeId>>,
) -> Result<Layout, AssignError> {
    let draft = requirements.draft_after(newest, barred);
    draft.place(u32::try_from(newest.assignment.len()).unwrap_or(u32::MAX), Some(newest))
}

/// Returns, for each row partition, the nodes to which the next layout must not assign it.
///
/// These nodes have left the partition or its block partition, and [cannot re-enter](super::may_enter) it yet. `lo`
/// returns the oldest layout of a partition that no [`Certificate`](super::Certificate) has retired.
pub fn barred(knowledge: &Knowledge, lo: impl Fn(Partition) -> LayoutVersion) -> BTreeMap<Partition, BTreeSet<NodeId>> {
    let Some(newest) = knowledge.newest() else {
        return BTreeMap::new();
    };
    let barred_nodes = |partition: Partition| {
        if newest.has_shares_in(partition) {
            return BTreeSet::new();
        }
        let view = View { lo: lo(partition), hi: newest.version };
        assign::barred(&knowledge.replicas(partition, view))
    };
    let partition_pairs = newest.row_partitions().zip(newest.block_partitions());
    let barred = partition_pairs.map(|(rows, blocks)| (rows, &barred_nodes(rows) | &barred_nodes(blocks)));
    barred.filter(|(_, nodes)| !nodes.is_empty()).collect()
}

impl LayoutRequirements {
    /// Marks the storage nodes that are offline as absent, so that their replicas move to other nodes. Absent nodes
    /// that are online again become storage nodes. A witness stays, because no storage node can take its place.
    pub fn without_offline(mut self, is_offline: impl Fn(NodeId) -> bool) -> Self {
        for member in &mut self.members {
            member.role = member.role.absent_if(is_offline(member.id) && !member.is_witness());
        }
        self
    }

    /// Returns the successor of `newest` without an assignment.
    pub(super) fn draft_after(self, newest: &Layout, barred: BTreeMap<Partition, BTreeSet<NodeId>>) -> Layout {
        Layout { version: newest.version.next(), previous: newest.hash(), ..self.draft(barred) }
    }

    /// Returns layout 1 without an assignment.
    fn draft(mut self, barred: BTreeMap<Partition, BTreeSet<NodeId>>) -> Layout {
        self.set_code(self.code().filter(|code| code.width() == self.replication_factor));
        let LayoutRequirements { mut members, replication_factor, redundancy } = self;
        members.sort_by_key(|member| member.id);
        Layout {
            version: LayoutVersion(1),
            previous: [0; 32],
            replication_factor,
            redundancy,
            members,
            assignment: Vec::new(),
            barred,
            proof: assign::Proof::default(),
            forced: None,
        }
    }
}

impl Layout {
    /// The requirements for which the layout was created.
    pub fn requirements(&self) -> LayoutRequirements {
        LayoutRequirements {
            members: self.members.clone(),
            replication_factor: self.replication_factor,
            redundancy: self.redundancy,
        }
    }

    /// The requirements of the layout's placement.
    pub fn placement_requirements(&self) -> Requirements {
        self.requirements_for(u32::try_from(self.assignment.len()).unwrap_or(u32::MAX))
    }

    /// The history from which the layout's placement was computed. `before` is the preceding layout, if there is one.
    pub fn placement_history(&self, before: Option<&Layout>) -> History {
        History {
            previous: before
                .map_or_else(Vec::new, |before| before.row_partitions().map(|p| before.replicas(p)).collect()),
            barred: self.barred.clone(),
            pinned: BTreeSet::new(),
        }
    }

    /// The layout's placement, with its proof of optimality.
    pub fn placement(&self) -> Placement {
        Placement {
            replicas: self.row_partitions().map(|partition| self.replicas(partition)).collect(),
            proof: self.proof.clone(),
        }
    }

    /// Verifies from the proof, without a search, that the layout is valid and optimal as the successor of
    /// `before`.
    pub fn check(&self, before: Option<&Layout>) -> Result<(), Violation> {
        self.check_placement(before)?;
        self.check_slots(before)
    }

    /// The usable capacity of the cluster, in bytes before replication.
    pub fn usable_bytes(&self) -> u64 {
        self.proof.partition_bytes.saturating_mul(self.assignment.len() as u64)
    }

    pub(super) fn requirements_for(&self, partitions: u32) -> Requirements {
        Requirements {
            nodes: self.members.iter().map(NodeSpec::from).collect(),
            partitions,
            replication_factor: self.replication_factor,
            redundancy: self.redundancy,
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;
    use alloc::vec;

    use super::*;
    use crate::flaw::Sound;
    use crate::layout::assign::Role;
    use crate::layout::{Epoch, Forced, electors};

    const TIB: u64 = 1 << 40;

    fn member(id: u64, zone: &str, role: Role) -> Member {
        Member { role, ..Member::test(id, zone) }
    }

    fn cluster() -> Vec<Member> {
        let zones = ["a", "a", "b", "b", "c", "c"];
        let storage = Role::Storage { capacity_bytes: TIB };
        (1..).zip(zones).map(|(id, zone)| member(id, zone, storage)).collect()
    }

    fn requirements_of(members: Vec<Member>) -> LayoutRequirements {
        LayoutRequirements { members, replication_factor: 3, redundancy: ZoneRedundancy::Maximum }
    }

    #[test]
    fn absent_node_neither_stores_nor_votes_until_it_returns() {
        let storage = Role::Storage { capacity_bytes: TIB };
        let members = (1..=4).map(|id| member(id, "a", storage)).collect();
        let full = initial(members, 3, 16).unwrap();
        let next = |newest: &Layout, offline| {
            let requirements = newest.requirements().without_offline(|node| Some(node) == offline);
            successor(newest, requirements, BTreeMap::new()).unwrap()
        };
        let votes = |layout: &Layout| electors::<Sound>(layout).members().contains(&NodeId(4));
        let stores = |layout: &Layout| layout.row_partitions().any(|partition| layout.holds(NodeId(4), partition));
        let reduced = next(&full, Some(NodeId(4)));
        let rejoined = next(&reduced, None);
        assert_eq!([&full, &reduced, &rejoined].map(votes), [true, false, true]);
        assert_eq!([&full, &reduced, &rejoined].map(stores), [true, false, true]);
        assert_eq!(rejoined.requirements(), full.requirements());
    }

    #[test]
    fn first_layout_fills_all_nodes_evenly_and_verifies() {
        let layout = initial(cluster(), 3, 256).unwrap();
        assert_eq!(layout.check(None), Ok(()));
        assert_eq!(layout.usable_bytes(), 2 * TIB);
        for node in (1..=6).map(NodeId) {
            let owned = layout.row_partitions().filter(|partition| layout.holds(node, *partition));
            assert_eq!(owned.count(), 128);
        }
        let worse = Layout { assignment: vec![vec![0, 2, 4]; 256], ..layout };
        assert!(matches!(worse.check(None), Err(Violation::TooMuch(_))));
    }

    #[test]
    fn the_order_of_members_does_not_matter() {
        let mut reversed = cluster();
        reversed.reverse();
        assert_eq!(initial(cluster(), 3, 64), initial(reversed, 3, 64));
    }

    #[test]
    fn successor_verifies_only_with_minimal_moves_from_its_predecessor() {
        let layout1 = initial(cluster(), 3, 64).unwrap();
        let mut grown = cluster();
        grown.push(member(7, "a", Role::Gateway));
        grown[0].zone = "d".to_string();
        let layout2 = successor(&layout1, requirements_of(grown), BTreeMap::new()).unwrap();
        assert_eq!((layout2.version, layout2.previous), (LayoutVersion(2), layout1.hash()));
        assert_eq!(layout2.check(Some(&layout1)), Ok(()));
        assert!(layout2.row_partitions().all(|partition| !layout2.holds(NodeId(7), partition)));
        let other = Layout { assignment: first(layout2.requirements(), 64).unwrap().assignment, ..layout2.clone() };
        assert_ne!(other.assignment, layout2.assignment);
        assert!(other.check(Some(&layout1)).is_err());
    }

    #[test]
    fn former_owner_is_barred_until_rows_and_blocks_are_retired() {
        let without = |id| requirements_of(cluster().into_iter().filter(|member| member.id != NodeId(id)).collect());
        let layout1 = initial(cluster(), 3, 4).unwrap();
        let layout2 = successor(&layout1, without(1), BTreeMap::new()).unwrap();
        let mut knowledge = Knowledge::of(layout1.clone());
        knowledge.learn(layout2.clone()).unwrap();
        let owned: BTreeSet<Partition> = layout1.row_partitions().filter(|p| layout1.holds(NodeId(1), *p)).collect();
        let barred_below = |rows: u64, blocks: u64| {
            let lo = |partition: Partition| LayoutVersion(if partition.0 < 4 { rows } else { blocks });
            barred(&knowledge, lo).into_keys().collect::<BTreeSet<Partition>>()
        };
        assert!(!owned.is_empty());
        assert!(barred_below(1, 1).is_superset(&owned) && barred_below(2, 1).is_superset(&owned));
        assert!(barred_below(2, 2).is_empty());
        let rejoined =
            successor(&layout2, requirements_of(cluster()), barred(&knowledge, |_| LayoutVersion(1))).unwrap();
        assert!(owned.iter().all(|partition| !rejoined.holds(NodeId(1), *partition)));
        assert_eq!(rejoined.check(Some(&layout2)), Ok(()));
    }

    #[test]
    fn every_field_is_in_the_hash() {
        let layout = initial(cluster(), 3, 4).unwrap();
        let forced = |epoch, lost, at_risk, without_survivor| {
            Some(Forced {
                epoch: Epoch(epoch),
                lost: BTreeSet::from([NodeId(lost)]),
                doubtful: BTreeSet::from([Partition(at_risk)]),
                gone: BTreeSet::from([Partition(without_survivor)]),
            })
        };
        let forces = [(1, 1, 1, 1), (2, 1, 1, 1), (1, 2, 1, 1), (1, 1, 2, 1), (1, 1, 1, 2)];
        let forces = forces.map(|(epoch, lost, at_risk, without_survivor)| Layout {
            forced: forced(epoch, lost, at_risk, without_survivor),
            ..layout.clone()
        });
        let changes: [fn(&mut Layout); 12] = [
            |layout| layout.version = LayoutVersion(9),
            |layout| layout.previous = [1; 32],
            |layout| layout.replication_factor = 2,
            |layout| layout.redundancy = ZoneRedundancy::AtLeast(3),
            |layout| layout.members[0].zone = "x".to_string(),
            |layout| layout.members[0].role = Role::Gateway,
            |layout| layout.members[0].tags = vec!["x".to_string()],
            |layout| drop(layout.members.pop()),
            |layout| layout.assignment[0].clear(),
            |layout| drop(layout.barred.insert(Partition(0), BTreeSet::from([NodeId(1)]))),
            |layout| layout.proof.partition_bytes = 1,
            |layout| layout.proof.prices.extend([(NodeId(1), 1)]),
        ];
        let hashes = changes.iter().map(|change| {
            let mut changed = layout.clone();
            change(&mut changed);
            changed.hash()
        });
        let forces = forces.iter().map(Layout::hash);
        let distinct: BTreeSet<_> = hashes.chain(forces).chain([layout.hash()]).collect();
        assert_eq!(distinct.len(), changes.len() + 5 + 1);
    }
}
